//! The write rules (strategy) for Sidecars and ClusterSidecars, which inject a container into the pods that they
//! select.

use std::collections::BTreeSet;

use minipod_api_types::image_updates::SIDECAR_UNDO;
use minipod_decisions::sidecar::{record_spec, steps::StepSize, versions::used_volumes};
use minipod_kube_schema::rules::Rules;
use minipod_proto::{
    Kind, defaults,
    disruption::Amount,
    manifest, names,
    problem::Problem,
    selector::LabelSelector,
    sidecars::{Rollout, Sidecar, Template},
    v1::{Container, Object, Pod, Volume},
    validate,
};
use serde_json::json;

use crate::{
    Generation, KindProperties, ObjectDraft, WriteContext,
    shared::{image_updates, validation::check_by_schema},
    strategy::Strategy,
};

/// Each pod has a copy of the template, and two during a rollout.
const MAX_TEMPLATE_BYTES: usize = 128 << 10;
/// Each file is a mount.
const MAX_FILES: usize = 100;
const MAX_STEPS: usize = 100;
const WANT_SHARE: &str = "want a number of pods from 1 without quotes, or a percentage from 1% to 100%";

pub struct SidecarStrategy;

impl Strategy for SidecarStrategy {
    type Resource = ObjectDraft;
    const PROPERTIES: KindProperties = KindProperties { generation: Generation::CountsSpec, ..KindProperties::DEFAULT };

    /// Records a new revision in the status. An invalid spec gets none, so that its errors are not reported twice.
    fn prepare_write(&self, old: Option<&ObjectDraft>, new: &mut ObjectDraft, context: &WriteContext) {
        if let Some(old) = old {
            // A different representation of the same template is not a new revision.
            new.preserve_stored_representation(old);
        }
        image_updates::set_author(old, new, context);

        if let Some(mut sidecar) = read(new).filter(|_| check_by_schema(Rules::All, old, new).is_ok()) {
            record_spec(&mut sidecar, old.and_then(read).map(|old| old.spec).as_ref(), context.now);
            new.set_status(json!(sidecar.status));
        }
        new.meta_mut().annotations.remove(SIDECAR_UNDO);
    }

    fn validate(&self, old: Option<&ObjectDraft>, new: &ObjectDraft) -> Vec<Problem> {
        let sidecar = match new.read::<Sidecar>() {
            Ok(sidecar) => sidecar,
            Err(error) => return unsupported_fields(new).unwrap_or_else(|| vec![Problem::new("", error.to_string())]),
        };
        if old.and_then(read).is_some_and(|old| old.spec == sidecar.spec) {
            return Vec::new();
        }

        let template = &sidecar.spec.template;
        let bytes = serde_json::to_vec(template).map_or(0, |json| json.len());
        if bytes > MAX_TEMPLATE_BYTES {
            let advice = format!("want at most {MAX_TEMPLATE_BYTES}; put large files into the image or a ConfigMap");
            return vec![Problem::new("spec", format!("the sidecar has {bytes} bytes with its files: {advice}"))];
        }

        let mut problems = problems_in_a_pod(template);
        check_scope(&sidecar, &mut problems);
        check_container(template, &mut problems);
        check_files(template, &mut problems);
        check_rollout(&sidecar.spec.rollout, &mut problems);
        problems
    }
}

fn read(sidecar: &ObjectDraft) -> Option<Sidecar> {
    sidecar.read().ok()
}

/// Translates the field path of a validation error in the sample pod to the corresponding path in the Sidecar.
fn at_sidecar(problem: Problem) -> Problem {
    Problem { path: problem.path.replacen("spec.initContainers[0]", "spec.container", 1), ..problem }
}

/// The fields that Kubernetes has and minipod lacks, with the advice that a pod would get.
fn unsupported_fields(sidecar: &ObjectDraft) -> Option<Vec<Problem>> {
    let spec = &sidecar.content()["spec"];
    let pod = json!({"spec": {"initContainers": [spec["container"]], "volumes": spec["volumes"]}});
    Some(manifest::from_value(Kind::Pod, pod).err()?.list.into_iter().map(at_sidecar).collect())
}

/// The validation errors that the injected sidecar (a `helper` in the API types) would cause in any pod.
fn problems_in_a_pod(template: &Template) -> Vec<Problem> {
    let injected = Container { restart_policy: "Always".to_owned(), ..template.container.clone() };
    let mut of_pod: BTreeSet<&String> = used_volumes(&template.container).collect();
    of_pod.retain(|name| names::dns_label(name).is_ok() && template.volumes.iter().all(|own| own.name != **name));
    let mut pod = Pod::default();
    pod.spec_mut().init_containers.push(injected);
    pod.spec_mut().volumes.clone_from(&template.volumes);
    pod.spec_mut().volumes.extend(of_pod.into_iter().map(|name| Volume { name: name.clone(), ..Volume::default() }));

    let mut pod = Object::from(pod);
    defaults::apply(&mut pod);
    let is_of_sidecar =
        |problem: &Problem| problem.path.starts_with("spec.initContainers") || problem.path.starts_with("spec.volumes");
    validate::create(&pod).into_iter().filter(is_of_sidecar).map(at_sidecar).collect()
}

/// Validates the fields that select pods and namespaces.
fn check_scope(sidecar: &Sidecar, problems: &mut Vec<Problem>) {
    let spec = &sidecar.spec;
    let own = &sidecar.metadata.namespace;
    if spec.selector.is_none() {
        problems.push(Problem::missing("spec.selector", "want the labels of the pods, or {} for all pods"));
    }
    if spec.namespace_selector.is_some() && !own.is_empty() {
        let advice = "want none: a Sidecar is for its own namespace, and a ClusterSidecar for several";
        problems.push(Problem::new("spec.namespaceSelector", advice));
    }

    for (path, selector) in [("spec.selector", &spec.selector), ("spec.namespaceSelector", &spec.namespace_selector)] {
        if let Some(Err(error)) = selector.as_ref().map(LabelSelector::from_message) {
            problems.push(Problem::new(path, error.to_string()));
        }
    }

    for (index, secret) in spec.template.image_pull_secrets.iter().enumerate() {
        let path = |field: &str| format!("spec.imagePullSecrets[{index}].{field}");
        if names::dns_subdomain(&secret.name).is_err() {
            problems.push(Problem::found(path("name"), &secret.name, "want the name of a Secret"));
        }

        if own.is_empty() && names::dns_label(&secret.namespace).is_err() {
            problems.push(Problem::found(path("namespace"), &secret.namespace, "want the namespace of the Secret"));
        } else if !own.is_empty() && !secret.namespace.is_empty() && secret.namespace != *own {
            let advice = "want none: a Sidecar uses only the Secrets of its own namespace";
            problems.push(Problem::found(path("namespace"), &secret.namespace, advice));
        }
    }
}

/// Rejects settings through which an injected sidecar would affect the app.
fn check_container(template: &Template, problems: &mut Vec<Problem>) {
    let Container { restart_policy, restart_policy_rules, .. } = &template.container;
    let always = "want none: a sidecar always starts again, and alone";
    if !matches!(restart_policy.as_str(), "" | "Always") {
        problems.push(Problem::found("spec.container.restartPolicy", restart_policy, always));
    }
    if !restart_policy_rules.is_empty() {
        problems.push(Problem::new("spec.container.restartPolicyRules", always));
    }

    for (index, volume) in template.volumes.iter().enumerate() {
        if volume.persistent_volume_claim.is_some() {
            let advice = "want none, because a PVC ties a pod to one node; mount the pod's own volume by its name";
            problems.push(Problem::new(format!("spec.volumes[{index}].persistentVolumeClaim"), advice));
        }

        let of_storage =
            [("ephemeral", volume.ephemeral.is_some()), ("nfs", volume.nfs.is_some()), ("csi", volume.csi.is_some())];
        for (source, _) in of_storage.into_iter().filter(|(_, is_set)| *is_set) {
            let advice = "want none, because the pod's node may be unable to mount it; mount the pod's own volume";
            problems.push(Problem::new(format!("spec.volumes[{index}].{source}"), advice));
        }

        let mut sources = volume.projected.iter().flat_map(|projected| &projected.sources);
        if !template.service_account_token && sources.any(|source| source.service_account_token.is_some()) {
            let advice = "has a token: want spec.serviceAccountToken: true";
            problems.push(Problem::new(format!("spec.volumes[{index}].projected"), advice));
        }
    }
}

fn check_files(template: &Template, problems: &mut Vec<Problem>) {
    let files = &template.files;
    if files.len() > MAX_FILES {
        return problems.push(Problem::new("spec.files", format!("has {}, want at most {MAX_FILES}", files.len())));
    }

    let is_name =
        |name: &str| !matches!(name, "" | "." | "..") && name.len() <= 255 && !name.contains(char::is_control);
    let mounts = || template.container.volume_mounts.iter().map(|mount| &mount.mount_path);

    // A relative `mountPath` begins at the root.
    let rooted = |path: &str| std::path::Path::new("/").join(path);
    let contains = |outer: &str, inner: &str| rooted(inner).starts_with(rooted(outer));
    for path in files.keys() {
        let mut others = files.keys().filter(|other| *other != path).chain(mounts());
        if !path.strip_prefix('/').is_some_and(|names| names.split('/').all(is_name)) {
            let advice = "want the absolute path of a file, such as /etc/app.conf";
            problems.push(Problem::found("spec.files", path, advice));
        } else if let Some(other) = others.find(|other| contains(path, other) || contains(other, path)) {
            // The mount point of a file would be written into the volume, which may be the app's.
            let advice = format!("want a path that is not at, above or below the file or mount {other:?}");
            problems.push(Problem::found("spec.files", path, advice));
        }
    }
}

fn check_rollout(rollout: &Rollout, problems: &mut Vec<Problem>) {
    let Rollout { steps, pause_seconds, deadline_seconds, .. } = rollout;
    for (field, seconds, least) in [("pauseSeconds", pause_seconds, 0), ("deadlineSeconds", deadline_seconds, 1)] {
        if *seconds < least {
            let path = format!("spec.rollout.{field}");
            problems.push(Problem::found(path, seconds.to_string(), format!("want {least} or more")));
        }
    }

    if let Some(limit) = rollout.max_unavailable.as_ref()
        && !matches!(Amount::read(limit), Ok(Amount::Count(1..) | Amount::Percent(1..)))
    {
        problems.push(Problem::found("spec.rollout.maxUnavailable", limit.to_string(), WANT_SHARE));
    }

    if let Some(Err(error)) = rollout.first.as_ref().map(LabelSelector::from_message) {
        problems.push(Problem::new("spec.rollout.first", error.to_string()));
    }
    if steps.len() > MAX_STEPS {
        let message = format!("has {}, want at most {MAX_STEPS}", steps.len());
        return problems.push(Problem::new("spec.rollout.steps", message));
    }

    let mut before = None;
    for (index, step) in steps.iter().enumerate() {
        let share = StepSize::parse(step);
        let advice = match (std::mem::replace(&mut before, share), share) {
            (_, None) => WANT_SHARE,
            (Some(StepSize::Percent(100)), _) => "want no step after 100%",
            (Some(StepSize::Pods(earlier)), Some(StepSize::Pods(later)))
            | (Some(StepSize::Percent(earlier)), Some(StepSize::Percent(later)))
                if later <= earlier =>
            {
                "want more than the step before: each step names the total that it reaches"
            }
            _ => continue,
        };
        problems.push(Problem::found(format!("spec.rollout.steps[{index}]"), step.to_string(), advice));
    }
}
