//! Finds the hostPath volumes that no backup saves. A backup has a host path only if a PVC
//! *stands for* it, see [`minipod_proto::host_paths`].

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use minipod_identity::rbac::shell_quote;
use minipod_proto::{
    Kind, Resource, claims,
    host_paths::{ANNOTATION, HostPaths, INITIAL_NODE},
    v1::{PersistentVolumeClaim as Claim, Pod, recovery_gap::Effect, recovery_part},
};
use minipod_volume_binding::writers::may_have_data;
use serde_json::json;

use crate::{
    apps::{App, PROJECT_KIND},
    commands::{free_name, minictl},
    context::Context,
    need::{Content, Need},
    report::{Gap, GapReason, Part},
};

/// A hostPath volume that may have data.
pub struct HostPathUse<'a> {
    /// The path on the node.
    pub path: &'a str,
    /// Whether a container mounts it for writing.
    pub is_written: bool,
}

/// The hostPath volumes of a pod that none of these PVCs stands for. A PVC counts only if the pod refers to it, because
/// the pod may otherwise be on another node.
#[must_use]
pub fn uncovered<'a>(pod: &'a Pod, all_claims: &[Claim]) -> Vec<HostPathUse<'a>> {
    let own = all_claims.iter().filter(|claim| claims::of_pod(pod).contains(claim.name()));
    let mut covering = Vec::new();
    for claim in own {
        // A PVC with an unreadable record is not backed up, so it covers nothing.
        if let Ok(Some(paths)) = claim.host_paths() {
            covering.push(paths);
        }
    }

    let mut uses = Vec::new();
    for volume in &pod.spec().volumes {
        if let Some(source) = volume.host_path.as_ref().filter(|source| may_have_data(source))
            && !covering.iter().any(|paths| paths.covers(&source.path))
        {
            let mut mounts = pod.spec().all_containers().flat_map(|container| &container.volume_mounts);
            let is_written = mounts.any(|mount| mount.name == volume.name && !mount.read_only);
            uses.push(HostPathUse { path: &source.path, is_written });
        }
    }

    uses
}

/// How the pods of an app use one path.
#[derive(Default)]
struct PathUsers<'a> {
    nodes: BTreeSet<&'a str>,
    is_written: bool,
}

/// One part for each uncovered path. The covered ones are assessed with their PVC.
pub(crate) fn assess(context: &Context<'_>, app: &App) -> Vec<Part> {
    let mut paths = BTreeMap::<&str, PathUsers<'_>>::new();
    for pod in app.pods() {
        for used in uncovered(pod, &app.claims) {
            let users = paths.entry(used.path).or_default();
            users.nodes.extend(pod.node_name());
            users.is_written |= used.is_written;
        }
    }

    let mut claim_names: Vec<String> = app.claims.iter().map(|claim| claim.name().to_owned()).collect();
    let mut parts = Vec::new();
    for (path, users) in paths {
        let taken: Vec<&str> = claim_names.iter().map(String::as_str).collect();
        let claim_name = free_name(&format!("{}-paths", app.subject.name), &taken);

        parts.push(assess_path(context, app, path, &users, &claim_name));
        claim_names.push(claim_name);
    }

    parts
}

fn assess_path(context: &Context<'_>, app: &App, path: &str, users: &PathUsers<'_>, claim_name: &str) -> Part {
    let node = if users.nodes.len() == 1 { users.nodes.first().copied() } else { None };
    let label = format!("host path {path}");
    let need =
        Need { content: Content::Objects, label: &label, namespace: app.namespace(), created: app.created, node };
    let reason = GapReason::HostPathNotBackedUp;

    let gap = if users.nodes.len() > 1 || app.subject.kind == Kind::DaemonSet.name() {
        let cause = format!("backups leave out {label}, which each node has for itself; protect it with other tools");
        Gap::new(Effect::Unknown, reason, cause, Vec::new())
    } else {
        let (advice, mut commands) = coverage(app, path, node, claim_name);
        commands.extend(context.backup_commands(&need));

        if users.is_written {
            let cause = format!("backups leave out {label}{advice}");
            Gap::new(Effect::Loss, reason, cause, commands).despite(context.plan_that_ran(&need))
        } else {
            Gap::new(Effect::Unknown, reason, format!("backups leave out the read-only {label}{advice}"), commands)
        }
    };

    Part { gaps: vec![gap], ..Part::new(recovery_part::Kind::HostPath, path, node) }
}

/// The manual step, if any, and the commands that make a PVC stand for a path.
fn coverage(app: &App, path: &str, node: Option<&str>, claim_name: &str) -> (String, Vec<String>) {
    let namespace = app.namespace();
    let kind = app.subject.kind.as_str();
    if kind == PROJECT_KIND {
        let advice = "; add it to x-minipod.data.backup in the compose file".to_owned();
        return (advice, vec![minictl(&["compose", "up"])]);
    }

    let manifest = claim_manifest(claim_name, Path::new(path), node.unwrap_or("NODE"));
    let create = format!("echo {} | minictl apply -n {namespace} -f -", shell_quote(&manifest));
    if ![Kind::Deployment.name(), Kind::StatefulSet.name()].contains(&kind) {
        return (format!("; create the PVC {claim_name}, and add it to the pod's volumes"), vec![create]);
    }

    let volume = json!({"name": claim_name.replace('.', "-"), "persistentVolumeClaim": {"claimName": claim_name}});
    let patch = json!({"spec": {"template": {"spec": {"volumes": [volume]}}}}).to_string();
    let refer = minictl(&["patch", &kind.to_lowercase(), &app.subject.name, "-n", namespace, "-p", &patch]);
    (String::new(), vec![create, refer])
}

fn claim_manifest(name: &str, path: &Path, node: &str) -> String {
    let paths = HostPaths {
        root: path.parent().unwrap_or(path).to_string_lossy().into_owned(),
        entries: vec![path.file_name().unwrap_or_default().to_string_lossy().into_owned()],
    };

    // A YAML string in single quotes needs no backslashes, which the `echo` of some shells would interpret.
    format!(
        "{{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: {name}, annotations: {{{INITIAL_NODE}: \
         {node}, {ANNOTATION}: '{}'}}}}, spec: {{storageClassName: {}, accessModes: [ReadWriteOnce], resources: \
         {{requests: {{storage: 1Mi}}}}}}}}",
        paths.to_annotation().replace('\'', "''"),
        claims::CLASS
    )
}
