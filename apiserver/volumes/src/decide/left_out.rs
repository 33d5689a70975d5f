//! Finds the data of a namespace that no backup can save: host paths that no PVC stands for,
//! and volumes on network storage. Unless the plan excludes such data, its backups are incomplete.

use std::collections::{BTreeMap, BTreeSet};

use minipod_api_types::ClusterView;
use minipod_apiserver_recovery::host_paths::uncovered;
use minipod_proto::{
    Kind, Resource, claims,
    data_kinds::PlanSpec,
    host_paths::is_within,
    injected_sidecars, templates,
    v1::{PersistentVolumeClaim as Claim, Pod},
};
use minipod_volume_binding::{
    host_claims::{HostClaim, is_unused, show_use},
    removal::is_scratch,
    writers::{self, Storage},
};

/// Maximum number of paths in a backup's manifest.
const NAMED_PATHS: usize = 50;

/// The data of one namespace that a plan leaves out without excluding it.
#[derive(Default)]
pub struct LeftOutData {
    /// What pods can write: a sentence for each PVC's name, and for keys such as `host path /srv`.
    pub written: BTreeMap<String, String>,
    /// A sentence about the host paths that pods only read.
    pub note: Option<String>,
}

impl LeftOutData {
    /// `all_claims` are the PVCs of the namespace.
    pub fn of(view: &dyn ClusterView, spec: &PlanSpec, namespace: &str, all_claims: &[Claim]) -> LeftOutData {
        let mut host_claims = HostClaim::list(view, namespace);
        host_claims.retain(|own| !is_unused(&own.claim));
        let pods = present_and_future_pods(view, namespace, &host_claims);
        let patterns = spec.excluded_paths(namespace, "");
        let is_included = |path: &str| !patterns.iter().any(|pattern| is_within(path, pattern));

        let mut written = BTreeMap::new();
        let mut read = BTreeSet::new();
        for pod in &pods {
            for used in uncovered(pod, all_claims).into_iter().filter(|used| is_included(used.path)) {
                let path = used.path.trim_end_matches('/');
                if used.is_written {
                    let why = "it is shared, or its pods have not run on exactly one node";
                    written.insert(format!("host path {path}"), lacks_path(namespace, "host path", path, why));
                } else {
                    read.insert(path);
                }
            }

            for path in written_shares(pod).filter(|path| is_included(path)) {
                let sentence = lacks_path(namespace, "NFS share", path, "it is on network storage");
                written.insert(format!("NFS share {}", path.trim_end_matches('/')), sentence);
            }
        }

        let mut written: BTreeMap<String, String> = written.into_iter().take(NAMED_PATHS).collect();
        for claim in all_claims.iter().filter(|claim| !spec.excludes(namespace, claim.name())) {
            if is_on_other_storage(claim, &host_claims) && !is_only_read(claim, &pods) {
                written.insert(claim.name().to_owned(), lacks_claim(claim));
            }
        }

        let named = Vec::from_iter(read.into_iter().take(NAMED_PATHS)).join(", ");
        let note = (!named.is_empty())
            .then(|| format!("read-only host paths of namespace {namespace} are not saved: {named}"));
        LeftOutData { written, note }
    }
}

fn lacks_path(namespace: &str, kind: &str, path: &str, why: &str) -> String {
    format!(
        "the {kind} {path} of namespace {namespace} is not saved, because {why}. Protect it with other tools, and add \
         --exclude-path {path}"
    )
}

fn lacks_claim(claim: &Claim) -> String {
    format!(
        "PVC {} is no directory of a node, so the backup lacks its data. Protect it with other tools, and add \
         --exclude-claim {}",
        claim.key(),
        claim.name()
    )
}

/// Each refers to its host claim, and has no injected sidecars.
fn present_and_future_pods(view: &dyn ClusterView, namespace: &str, host_claims: &[HostClaim]) -> Vec<Pod> {
    let stored = view.list(Kind::Pod, namespace);
    let present = stored.iter().filter_map(|object| object.as_pod());
    let mut pods: Vec<Pod> = present.filter(|pod| !pod.is_terminal() && !pod.is_terminating()).cloned().collect();

    let workloads = templates::KINDS.into_iter().flat_map(|kind| view.list(kind, namespace));
    let current = workloads.filter(|workload| templates::is_current(workload));
    pods.extend(current.filter_map(|workload| templates::first_pod_of(&workload)));

    for pod in &mut pods {
        injected_sidecars::edit(pod, Vec::clear);
        show_use(pod, host_claims, view);
    }
    pods
}

fn written_shares(pod: &Pod) -> impl Iterator<Item = &str> {
    let written = pod.spec().volumes.iter().filter(|volume| writers::is_mounted_writable(pod, &volume.name));
    written.filter_map(|volume| volume.nfs.as_ref()).filter(|share| !share.read_only).map(|share| share.path.as_str())
}

fn is_on_other_storage(claim: &Claim, host_claims: &[HostClaim]) -> bool {
    !claim.is_directory()
        && claim.is_bound()
        && !is_scratch(claim)
        && HostClaim::of_local_claim(host_claims, claim).is_none()
}

/// A PVC without any pod may have data that one has written.
fn is_only_read(claim: &Claim, pods: &[Pod]) -> bool {
    let mut users = pods.iter().filter(|pod| claims::of_pod(pod).contains(claim.name())).peekable();
    let writes = |pod: &Pod| writers::written_by(pod).any(|(_, storage)| storage == Storage::Claim(claim.name()));

    users.peek().is_some() && !users.any(writes)
}
