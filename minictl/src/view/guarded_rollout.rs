//! Describes a guarded rollout (a "release" in the API): a Deployment update that observes each new pod and rolls back
//! on failure. Its *sources* are the ConfigMaps and Secrets that are versioned with the pod template.

use minipod_api_types::rollout_sources::{self, SourceName, SourceTable};
use minipod_api_types::{Deployment, DeploymentCondition};
use minipod_proto::releases::{self, ReleasePhase, ReleaseVerdict};
use minipod_proto::v1::{Object, ObjectMeta};

use super::images::short_digest;

fn condition(deployment: &Object, kind: &str) -> Option<DeploymentCondition> {
    Deployment::of(deployment).status.conditions.into_iter().find(|condition| condition.r#type == kind)
}

/// The resourceVersions of the ConfigMaps and Secrets that the controller has seen. A missing one has an empty string.
pub fn seen_sources(deployment: &Object) -> SourceTable {
    let settled = condition(deployment, rollout_sources::CONDITION);
    settled.map(|settled| SourceTable::parse(&settled.message)).unwrap_or_default()
}

/// Whether the Deployment controller has seen this version of a ConfigMap or a Secret, or a later one. Always true for
/// an object that is not part of the Deployment's revisions.
pub fn has_seen(deployment: &Object, source: &Object) -> bool {
    let Some(kind) = source.kind_of() else { return true };
    let name = SourceName { kind, name: source.meta().name.clone() };
    let number = |version: &String| version.parse::<i64>().ok();
    seen_sources(deployment).0.get(&name).is_none_or(|seen| number(seen) >= number(&source.meta().resource_version))
}

/// Whether the controller is waiting for more changes before it starts a rollout. The rest of the status is then about
/// the previous rollout.
pub fn awaits_changes(deployment: &Object) -> bool {
    condition(deployment, rollout_sources::CONDITION).is_some_and(|settled| settled.status == "False")
}

/// Why the rollout has failed, where the pods are now, and what to do. `None` unless it has failed.
pub fn failure(deployment: &Object) -> Option<String> {
    let verdict = ReleaseVerdict::of(deployment.meta()).filter(|verdict| verdict.phase.has_failed())?;
    Some(condition(deployment, releases::CONDITION).map_or(verdict.cause, |released| released.message))
}

/// Whether the guarded rollout of the current revision has neither succeeded nor failed yet.
pub fn is_undecided(deployment: &ObjectMeta) -> bool {
    releases::is_guarded(deployment)
        && ReleaseVerdict::of(deployment).is_none_or(|verdict| verdict.phase == ReleasePhase::Watching)
}

/// The sources whose contents differ between two ReplicaSets, each with the name of its per-revision copy in `old`.
pub fn changed_sources(old: &ObjectMeta, new: &ObjectMeta) -> Vec<(SourceName, String)> {
    let later = SourceTable::copies_of(new).0;
    let mut changed = Vec::new();
    for (source, suffix) in SourceTable::copies_of(old).0 {
        if later.get(&source).is_some_and(|other| *other != suffix) {
            let copy = source.copy_name(&suffix);
            changed.push((source, copy));
        }
    }
    changed
}

/// The images from `minictl image load` whose versions differ between two ReplicaSets, each with a message.
pub fn changed_images<'a>(old: &'a ObjectMeta, new: &ObjectMeta) -> Vec<(&'a str, String)> {
    let mut changed = Vec::new();
    for (image, earlier) in rollout_sources::pinned_images(old) {
        if let Some((_, id)) = rollout_sources::pinned_images(new).find(|(name, id)| *name == image && *id != earlier) {
            let earlier = short_digest(earlier);
            let id = short_digest(id);
            changed.push((image, format!("the loaded image {image} has changed from {earlier} to {id}")));
        }
    }
    changed
}

/// Says where the earlier contents of these [`changed_sources`] are.
pub fn earlier_contents(changed: &[(SourceName, String)]) -> String {
    let describe_source = |(source, copy): &(SourceName, String)| match copy.ends_with(rollout_sources::ABSENT) {
        true => format!("{source} did not exist"),
        false => format!("the earlier content of {source} is in {}/{copy}", source.kind.name()),
    };
    changed.iter().map(describe_source).collect::<Vec<_>>().join("; ")
}
