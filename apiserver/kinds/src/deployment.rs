//! The write rules (strategy) for Deployments, including the annotations for guarded rollouts, which observe new pods
//! and roll back on failure. The annotations call such a rollout a `release`. Those for `sleep` pause an idle
//! Deployment or scale it to zero.

use minipod_api_types::{
    revision_record::{self, DESIRED, PINS, REQUEST, RevisionRequest, SERVED, SUPERSEDED},
    rollout_sources::{self, COPIES},
};
use minipod_cluster_images::is_digest;
use minipod_decisions::target_ports::TARGET_PORTS;
use minipod_proto::{
    Kind,
    annotation_record::AnnotationRecord,
    guarded_rollouts::{self, GuardSettings, IGNORES, READY_LIMIT, RECORD, RELEASE, SETTINGS},
    in_place::POD_POOL,
    names,
    problem::{Problem, near},
};
use minipod_volume_binding::{host_claims::SHARED_HOST_PATHS, writers::ALLOW_OVERLAP};

use crate::{Generation, KindProperties, MetadataField, ObjectDraft, WriteContext, strategy::Strategy};

pub struct DeploymentStrategy;

impl Strategy for DeploymentStrategy {
    type Resource = ObjectDraft;
    const PROPERTIES: KindProperties = KindProperties {
        // A Deployment passes its annotations on to its newest ReplicaSet.
        generation: Generation::CountsSpecAndAnnotations,
        immutable: &["spec.selector"],
        status_metadata: &[MetadataField::Annotations, MetadataField::Finalizers],
        // `kubectl rollout undo` sends the server-managed annotations of a ReplicaSet too.
        server_annotations: &[RECORD, READY_LIMIT, COPIES, DESIRED, PINS, SERVED, TARGET_PORTS, POD_POOL],
        ..KindProperties::DEFAULT
    };

    fn prepare_write(&self, old: Option<&ObjectDraft>, new: &mut ObjectDraft, context: &WriteContext) {
        crate::shared::image_updates::set_author(old, new, context);
        prepare_revision_request(old, new);
    }
}

fn template_of(deployment: &ObjectDraft) -> &serde_json::Value {
    &deployment.content()["spec"]["template"]
}

fn prepare_revision_request(old: Option<&ObjectDraft>, new: &mut ObjectDraft) {
    // An undo sends a ReplicaSet's template with the controller's mark, which names that ReplicaSet.
    let marked_set = template_of(new)["metadata"]["annotations"][SUPERSEDED].as_str().map(str::to_owned);
    if marked_set.is_some() {
        new.edit_content(|content| revision_record::set_superseded(&mut content["spec"]["template"], false));
    }

    // A new template overtakes a request that the controller has not taken up yet.
    if let Some(old) = old
        && let Some(pending) = old.meta().annotations.get(REQUEST)
        && new.meta().annotations.get(REQUEST) == Some(pending)
        && template_of(old) != template_of(new)
    {
        new.meta_mut().annotations.remove(REQUEST);
    }

    // `kubectl rollout undo` sends no request. A mark that is already stored selects no revision.
    if let Some(set) = marked_set
        && old.is_some_and(|old| !revision_record::is_superseded(template_of(old)))
    {
        RevisionRequest::Revision(set).write(new.meta_mut());
    }
}

fn request_problem(text: &str) -> Option<Problem> {
    let path = guarded_rollouts::path_of(REQUEST);
    match serde_json::from_str(text) {
        Ok(RevisionRequest::Revision(_)) => None,
        Ok(RevisionRequest::Content { pins, .. }) => {
            let wrong = pins.keys().find(|key| !is_digest(key))?;
            Some(Problem::invalid(path, wrong, "want a digest: sha256: and 64 hexadecimal digits"))
        }
        Err(_) => Some(Problem::invalid(path, text, r#"want JSON such as {"revision":"NAME-OF-A-REPLICA-SET"}"#)),
    }
}

/// Validates the rollout annotations. An invalid one that is already stored is tolerated, so that the object can still
/// be updated.
pub(crate) fn rollout_problems(old: Option<&ObjectDraft>, new: &ObjectDraft) -> Vec<Problem> {
    let mut problems = all_rollout_problems(new);
    if !problems.is_empty() {
        let stored = old.map(all_rollout_problems).unwrap_or_default();
        problems.retain(|problem| !stored.contains(problem));
    }
    problems
}

fn all_rollout_problems(object: &ObjectDraft) -> Vec<Problem> {
    let meta = object.meta();
    let mut shared = meta.annotations.get(SHARED_HOST_PATHS).into_iter().flat_map(|paths| paths.split(','));
    if let Some(wrong) = shared.find(|path| !path.trim().starts_with('/')) {
        let wanted = "want absolute paths such as /mnt/nas,/srv/cache";
        return vec![Problem::invalid(guarded_rollouts::path_of(SHARED_HOST_PATHS), wrong, wanted)];
    }

    match object.kind_of() {
        Some(Kind::Deployment) => {}
        // The owner of such a workload would rely on a safeguard that does not exist.
        Some(Kind::StatefulSet | Kind::DaemonSet) if meta.annotations.contains_key(RELEASE) => {
            return vec![Problem::forbidden(
                guarded_rollouts::path_of(RELEASE),
                "only Deployments have guarded rollouts",
            )];
        }
        _ => return Vec::new(),
    }

    let mut problems = GuardSettings::problems(&meta.annotations);
    problems.extend(meta.annotations.get(REQUEST).and_then(|text| request_problem(text)));
    if let Some(value) = meta.annotations.get(ALLOW_OVERLAP).filter(|value| !matches!(value.as_str(), "true" | "false"))
    {
        problems.push(Problem::invalid(guarded_rollouts::path_of(ALLOW_OVERLAP), value, r#"want "true" or "false""#));
    }

    let wrong = rollout_sources::ignored(meta).find_map(|entry| match entry {
        Ok(source) => names::dns_subdomain(&source.name).is_err().then(|| source.to_string()),
        Err(text) => Some(text.to_owned()),
    });

    let wanted = "want a list such as Secret/tls,ConfigMap/flags";
    problems.extend(wrong.map(|entry| Problem::found(guarded_rollouts::path_of(IGNORES), entry, wanted)));
    let of_pods = &object.content()["spec"]["template"]["metadata"]["annotations"];
    problems.extend(settings().filter(|name| !of_pods[name].is_null()).map(|name| {
        let path = format!("spec.template.metadata.annotations[{name}]");
        Problem::forbidden(path, "it has no effect on pods: move it to metadata.annotations of the Deployment")
    }));
    problems
}

/// The annotations with which a user configures a Deployment's rollouts.
fn settings() -> impl Iterator<Item = &'static str> + Clone {
    SETTINGS.into_iter().chain([ALLOW_OVERLAP, SHARED_HOST_PATHS])
}

/// A warning for each annotation of a Deployment that looks like a misspelled rollout annotation.
#[must_use]
pub fn misspelled_rollout_annotations(object: &ObjectDraft) -> Vec<String> {
    let is_deployment = object.kind_of() == Some(Kind::Deployment);
    let names =
        object.meta().annotations.keys().filter(|name| is_deployment && !settings().any(|known| known == *name));
    let warning = |name: &String| {
        let meant = near(name, settings())?;
        Some(format!("metadata.annotations[{name}] has no effect: did you mean {meant}?"))
    };
    names.filter_map(warning).collect()
}
