//! The Deployment controller: moves pods from the old ReplicaSets to the *new* ReplicaSet, which has the Deployment's
//! current template.
//!
//! The annotations and conditions are those that `kubectl rollout` reads. The `guarded` module adds guarded rollouts
//! (`release` in the API), which observe each new pod and roll back automatically. A guarded Deployment's revisions
//! also include its *sources*: the ConfigMaps and Secrets that its pods reference.

mod guarded;
mod scaling;
mod status;
#[cfg(test)]
mod tests;

use std::{cmp::Reverse, collections::BTreeMap};

use guarded::GuardedRollout;
pub(crate) use guarded::WatchedSets;
use minipod_api_types::{
    Deployment, DeploymentStrategyType, KindContent, ReplicaSet, ReplicaSetSpec,
    rollout_sources::{COPIES, PINNED_IMAGES},
    template,
};
use minipod_proto::{
    Kind,
    releases::{self, ReleasePhase, ReleaseVerdict},
    silences,
    v1::ObjectMeta,
};
use scaling::{Limits, PodCounts, Size};
use serde_json::{Value as Json, json};

use crate::{
    ClusterView, ControllerPlan, ObjectRef, PlanContext, PlannedWrite, Propagation,
    owner::{count_to_usize, created_ms, document, hash_for_name, name_with_suffix},
    pods, sleep,
    sources::{WantedSources, note_pins},
    workload::ReconciledObject,
};

type StoredDeployment = ReconciledObject<Deployment>;
type StoredReplicaSet = ReconciledObject<ReplicaSet>;

/// The label that distinguishes the pods of different ReplicaSets.
const HASH: &str = "pod-template-hash";
/// The prefix of the annotations that this controller writes.
const ANNOTATION_PREFIX: &str = "deployment.kubernetes.io/";
const REVISION: &str = "deployment.kubernetes.io/revision";
const HISTORY: &str = "deployment.kubernetes.io/revision-history";
/// The annotation with the Deployment's replicas at the time when the ReplicaSet was last scaled.
const DESIRED: &str = "deployment.kubernetes.io/desired-replicas";
/// The annotation with the value of `DESIRED` plus the allowed surge.
const MAX: &str = "deployment.kubernetes.io/max-replicas";
/// Maximum number of former revisions that a ReplicaSet lists in [`HISTORY`].
const HISTORY_LENGTH: usize = 100;
/// The annotations that a Deployment does not pass on to its new ReplicaSet, besides [`ANNOTATION_PREFIX`].
const NOT_PASSED_ON: [&str; 6] = [
    "kubectl.kubernetes.io/last-applied-configuration",
    releases::RECORD,
    releases::ENFORCED,
    guarded::FAILED_AS,
    COPIES,
    PINNED_IMAGES,
];

/// The ReplicaSet for the Deployment's current template.
enum NewSet {
    /// The ReplicaSet with this index has the template.
    Equal(usize),
    /// The ReplicaSet with this index was created for the template, but its own template has since been modified.
    Altered(usize),
    /// The ReplicaSet must be created, with this hash in its name.
    Missing(String),
}

/// The state of a rollout in one plan.
struct RolloutState<'a> {
    deployment: &'a StoredDeployment,
    limits: Limits,
    /// `None` if the Deployment is not guarded.
    release: Option<GuardedRollout>,
    sources: WantedSources,
    view: &'a dyn ClusterView,
}

impl RolloutState<'_> {
    fn counts(&self, sets: &[StoredReplicaSet], index: usize) -> PodCounts {
        self.release.as_ref().map_or_else(|| PodCounts::of(sets[index].status()), |rollout| rollout.counts[index])
    }
}

pub(crate) fn plan(deployment: &StoredDeployment, context: &PlanContext, plan: &mut ControllerPlan) {
    let Some(owned) = deployment.adopt_children((context.view, Kind::ReplicaSet), |_| true, plan) else { return };
    let Some(mut sets) = StoredReplicaSet::read_all(owned, plan) else { return };
    // The pods of the last good revision are deleted last.
    let stable = ReleaseVerdict::of(deployment.meta()).map(|verdict| verdict.stable).unwrap_or_default();
    sets.sort_by_key(|set| (set.name() == stable, created_ms(&set.object)));
    let spec = deployment.spec();
    let mut newest_first: Vec<&StoredReplicaSet> = sets.iter().collect();
    newest_first.sort_by_key(|set| Reverse(number(set, REVISION)));
    let sources = WantedSources::of(deployment, newest_first.iter().map(|set| set.meta()), context.view);
    let found = find_new(deployment, &sets, &sources, context);
    let new = match found {
        NewSet::Equal(index) | NewSet::Altered(index) => Some(index),
        NewSet::Missing(_) => None,
    };
    let begins_rollout = new.is_none_or(|new| sets[new].name() != newest_first[0].name());
    if begins_rollout && sources.waits_for_debounce(deployment, sets.is_empty(), context, plan) {
        return;
    }
    let old = || sets.iter().enumerate().filter(|(index, _)| Some(*index) != new).map(|(_, set)| set);
    let next_revision = old().map(|set| number(set, REVISION)).max().unwrap_or(0).saturating_add(1);
    let revision = new.map(|new| number(&sets[new], REVISION).max(next_revision));
    let wanted = || match &found {
        NewSet::Equal(index) | NewSet::Altered(index) => sets[*index].name().to_owned(),
        NewSet::Missing(hash) => set_name(deployment, hash),
    };
    let release = GuardedRollout::of(deployment, &sets, wanted, context, plan);
    let rollout = RolloutState { deployment, limits: Limits::of(spec), release, sources, view: context.view };
    let limits = &rollout.limits;
    let release = rollout.release.as_ref();
    let alteration = new.filter(|_| matches!(found, NewSet::Altered(_))).map(|index| {
        format!(
            "a mutating webhook or policy, or a user, has changed the template of replica set {}: the pods get that \
             template",
            sets[index].name()
        )
    });
    let is_complete = status::write(&rollout, &sets, new.zip(revision), alteration.as_deref(), context, plan);
    // Warn only together with a new status, so that an unchanged Deployment writes no events.
    if let Some(message) = alteration
        && !plan.writes.is_empty()
    {
        plan.warning.get_or_insert((status::TEMPLATE_CHANGED, message));
    }
    if release.is_some_and(GuardedRollout::is_unsaved) {
        return;
    }
    // The next step depends on the counts in the ReplicaSets' statuses. So wait until each status reflects the latest
    // spec of its ReplicaSet.
    let is_seen = |set: &StoredReplicaSet| set.status().observed_generation >= set.meta().generation;
    if deployment.is_terminating() || !sets.iter().filter(|set| !set.is_terminating()).all(is_seen) {
        return;
    }

    let mut sizes: Vec<Size> = (0..sets.len()).map(|index| size(&sets[index], rollout.counts(&sets, index))).collect();
    let recreates = spec.strategy.r#type == DeploymentStrategyType::Recreate;
    let is_rescaled = |set: &StoredReplicaSet| {
        set.spec().replicas > 0
            && set.meta().annotations.get(DESIRED).is_some_and(|was| *was != limits.replicas.to_string())
    };
    let rollback_target = release.and_then(|release| release.rollback_target(&sets, spec.paused));
    let is_left = |index: &usize| Some(*index) != rollback_target.or(new);
    let left = || (0..sets.len()).filter(is_left);
    if rollback_target.is_none() && (spec.paused || sets.iter().any(is_rescaled)) {
        scaling::rescale(&mut sizes, new, limits, recreates);
    } else if recreates && left().any(|index| sizes[index].replicas > 0 || has_pods(&sets[index], context)) {
        left().for_each(|index| sizes[index].replicas = 0);
    } else if let Some(stable) = rollback_target {
        scaling::roll_back(&mut sizes, stable, limits);
    } else if let Some(new) = new {
        scaling::roll(&mut sizes, new, limits);
    } else if let NewSet::Missing(hash) = &found {
        let template = without_hash(deployment.template());
        let same_template_set = newest_first.iter().copied().find(|set| without_hash(set.template()) == template);
        return create(
            &rollout,
            hash,
            same_template_set,
            next_revision,
            scaling::allowed_scale_up(&sizes, 0, limits),
            plan,
        );
    }
    for (index, (set, size)) in sets.iter().zip(&sizes).enumerate() {
        update(&rollout, set, size.replicas, revision.filter(|_| Some(index) == new), plan);
    }
    if is_complete || spec.paused || release.is_some_and(|release| release.phase() == ReleasePhase::RolledBack) {
        let history = old().filter(|set| !release.is_some_and(|release| release.is_stable(set)));
        // Helm 3 treats the oldest ReplicaSet with the Deployment's template as the new one, whatever its sources are.
        let released = new.map(|new| &sets[new]).filter(|new| release.is_some_and(|release| release.is_stable(new)));
        let (same_template_sets, history) =
            history.partition(|set| released.is_some_and(|new| has_same_template(new, set)));
        delete_history(same_template_sets, 0, plan);
        delete_history(history, spec.revision_history_limit(), plan);
    }
}

/// Finds the new ReplicaSet by an equal template, by name, or by a semantically equal template. Without the lookup by
/// name, a webhook that mutates every ReplicaSet's template would make the Deployment create ReplicaSets forever.
fn find_new(
    deployment: &StoredDeployment,
    sets: &[StoredReplicaSet],
    sources: &WantedSources,
    context: &PlanContext,
) -> NewSet {
    let template = deployment.template();
    let wanted = without_hash(template);
    let candidates = || (0..sets.len()).filter(|index| sources.are_in(sets[*index].meta()));
    let mut equal = candidates().filter(|index| without_hash(sets[*index].template()) == wanted);

    // Revisions that differ only in sources share a template. Keep the running one, even if guarded rollouts are turned
    // off.
    let has_sources =
        |set: &StoredReplicaSet| [COPIES, PINNED_IMAGES].iter().any(|name| set.meta().annotations.contains_key(*name));
    let rank = |index: &usize| (sets[*index].spec().replicas > 0, number(&sets[*index], REVISION));
    if let Some(index) = if sets.iter().any(has_sources) { equal.max_by_key(rank) } else { equal.next() } {
        return NewSet::Equal(index);
    }

    // A ReplicaSet of another owner may already have the name.
    let mut attempt = 0_u64;
    loop {
        let hash = hash_for_name(&format!("{template}{}{attempt}", sources.record()), 10);
        let name = set_name(deployment, &hash);
        if let Some(index) = candidates().find(|index| sets[*index].name() == name) {
            return NewSet::Altered(index);
        } else if context.view.get(Kind::ReplicaSet, &deployment.key_of(&name)).is_none() {
            let meaning = pods::normalized_template(&wanted);
            let equal =
                candidates().find(|index| pods::normalized_template(&without_hash(sets[*index].template())) == meaning);
            return equal.map_or(NewSet::Missing(hash), NewSet::Equal);
        }
        attempt += 1;
    }
}

fn set_name(deployment: &StoredDeployment, hash: &str) -> String {
    name_with_suffix(deployment.name(), hash, 253)
}

fn has_same_template(left: &StoredReplicaSet, right: &StoredReplicaSet) -> bool {
    without_hash(left.template()) == without_hash(right.template())
}

/// A Deployment's template has the label too if a user has copied the labels of a pod.
fn without_hash(template: &Json) -> Json {
    let mut template = template.clone();
    if let Some(meta) = template.get_mut("metadata").and_then(Json::as_object_mut)
        && let Some(labels) = meta.get_mut("labels").and_then(Json::as_object_mut)
    {
        labels.swap_remove(HASH);
        if labels.is_empty() {
            meta.swap_remove("labels");
        }
    }

    template
}

/// The number in an annotation; 0 if there is none.
fn number(set: &StoredReplicaSet, annotation: &str) -> i64 {
    set.meta().annotations.get(annotation).and_then(|text| text.parse().ok()).unwrap_or(0)
}

fn size(set: &StoredReplicaSet, counts: PodCounts) -> Size {
    let replicas = set.spec().replicas;
    // The status of a ReplicaSet still counts the pods that it is about to delete.
    let available = counts.available.min(replicas);
    Size { replicas, available, former_max: i32::try_from(number(set, MAX)).map_or(0, i64::from) }
}

/// Whether processes of a ReplicaSet may still run.
fn has_pods(set: &StoredReplicaSet, context: &PlanContext) -> bool {
    set.children(context.view, Kind::Pod).iter().any(|pod| pod.as_pod().is_some_and(|pod| !pod.is_terminal()))
}

fn note_size(annotations: &mut BTreeMap<String, String>, limits: &Limits) {
    annotations.insert(DESIRED.to_owned(), limits.replicas.to_string());
    annotations.insert(MAX.to_owned(), limits.max().to_string());
}

/// Gives the new ReplicaSet its revision, and the user's annotations such as the cause of the change.
fn note_revision(annotations: &mut BTreeMap<String, String>, deployment: &StoredDeployment, revision: i64) {
    let is_copied = |name: &str| !name.starts_with(ANNOTATION_PREFIX) && !NOT_PASSED_ON.contains(&name);
    annotations.extend(deployment.meta().annotations.clone().into_iter().filter(|(name, _)| is_copied(name)));
    if let Some(former) = annotations.insert(REVISION.to_owned(), revision.to_string())
        && former != revision.to_string()
    {
        let history = annotations.remove(HISTORY).unwrap_or_default();
        let all: Vec<&str> = history.split(',').filter(|entry| !entry.is_empty()).chain([former.as_str()]).collect();
        annotations.insert(HISTORY.to_owned(), all[all.len().saturating_sub(HISTORY_LENGTH)..].join(","));
    }
}

/// `kubectl rollout undo` replaces the Deployment's annotations by those of an old ReplicaSet. The settings for sleep
/// (pausing or scaling to zero while idle), guarded rollouts and silences are not part of a revision, so every
/// ReplicaSet has the current settings.
fn note_settings(annotations: &mut BTreeMap<String, String>, deployment: &StoredDeployment) {
    let is_setting = |name: &str| {
        sleep::is_setting(name) || releases::SETTINGS.contains(&name) || silences::parse_key(name).is_some()
    };
    annotations.retain(|name, _| !is_setting(name));
    let present = deployment.meta().annotations.iter().filter(|(name, _)| is_setting(name));
    annotations.extend(present.map(|(name, value)| (name.clone(), value.clone())));
}

/// `same_template_set` is the newest ReplicaSet with the same template. Its pinned image versions are carried over, so
/// that changing a ConfigMap or Secret does not roll out a new image.
fn create(
    rollout: &RolloutState,
    hash: &str,
    same_template_set: Option<&StoredReplicaSet>,
    revision: i64,
    replicas: i64,
    plan: &mut ControllerPlan,
) {
    let RolloutState { deployment, limits, release, sources, view } = rollout;
    let mut template = deployment.template().clone();
    let mut selector = deployment.spec().selector().clone();
    let mut labels = template::labels(&template);
    let mut hashed = labels.clone();
    hashed.insert(HASH.to_owned(), hash.to_owned());

    // If the user's selector requires a different value of the label, the Deployment would not select its own
    // ReplicaSet. Then only owner references distinguish the pods of two ReplicaSets.
    if deployment.selector().is_some_and(|selector| selector.matches(&hashed)) {
        template["metadata"]["labels"][HASH] = hash.into();
        selector.match_labels.insert(HASH.to_owned(), hash.to_owned());
        labels = hashed;
    }

    let mut meta = ObjectMeta { name: set_name(deployment, hash), labels, ..deployment.child_metadata() };
    note_revision(&mut meta.annotations, deployment, revision);
    note_size(&mut meta.annotations, limits);
    guarded::note_ready_limit(release.as_ref(), &meta.name, limits, &mut meta.annotations);
    sources.note_copies(&mut meta);
    if let Some(pins) =
        same_template_set.and_then(|same_template_set| same_template_set.meta().annotations.get(PINNED_IMAGES))
    {
        meta.annotations.insert(PINNED_IMAGES.to_owned(), pins.clone());
    }

    note_pins(&mut meta, &template, release.is_some(), *view);
    let message = format!("created replica set {} with {replicas} replicas", meta.name);
    plan.events.push(scaling_event(&meta.name, 0, replicas, message));
    let min_ready_seconds = deployment.spec().min_ready_seconds;
    let spec = ReplicaSetSpec { replicas, min_ready_seconds, selector: Some(selector), template, ..Default::default() };
    plan.writes.push(PlannedWrite::Create(document(Kind::ReplicaSet, meta, json!({"spec": spec}))));
}

/// The scaling event for a ReplicaSet. If the size changes, Kubernetes' wording precedes `message`.
fn scaling_event(set: &str, before: i64, after: i64, message: String) -> (&'static str, String) {
    let direction = if after > before { "up" } else { "down" };
    let scaled = format!("Scaled {direction} replica set {set} from {before} to {after} - {message}");
    ("ScalingReplicaSet", if after == before { message } else { scaled })
}

/// Plans to write the replicas, annotations and `minReadySeconds` of a ReplicaSet, if they have changed. `revision` is
/// given only for the new ReplicaSet.
fn update(
    rollout: &RolloutState,
    set: &StoredReplicaSet,
    replicas: i64,
    revision: Option<i64>,
    plan: &mut ControllerPlan,
) {
    let RolloutState { deployment, limits, release, sources, view } = rollout;
    let mut meta = set.meta().clone();
    let before = set.spec().replicas;
    if replicas != before || replicas > 0 {
        note_size(&mut meta.annotations, limits);
    }

    revision.into_iter().for_each(|revision| note_revision(&mut meta.annotations, deployment, revision));
    note_settings(&mut meta.annotations, deployment);
    guarded::note_ready_limit(release.as_ref(), set.name(), limits, &mut meta.annotations);
    guarded::note_failure(release.as_ref(), set.name(), &mut meta.annotations);
    if revision.is_some() {
        sources.note_copies(&mut meta);
    }
    if revision.is_some() || replicas > 0 {
        note_pins(&mut meta, set.template(), release.is_some(), *view);
    }

    let min_ready_s =
        if revision.is_some() { deployment.spec().min_ready_seconds } else { set.spec().min_ready_seconds };
    if replicas == before && meta == *set.meta() && min_ready_s == set.spec().min_ready_seconds {
        return;
    }
    if replicas != before {
        let message = format!("scaled replica set {} from {before} to {replicas}", set.name());
        plan.events.push(scaling_event(set.name(), before, replicas, message));
    }

    let mut next = ReplicaSet::clone(&set.typed);
    (next.spec.replicas, next.spec.min_ready_seconds) = (replicas, min_ready_s);
    plan.writes.push(PlannedWrite::Update(next.to_document(meta).into()));
}

/// Keeps the `limit` newest of the old ReplicaSets, and deletes the others if they have no replicas.
fn delete_history(mut old: Vec<&StoredReplicaSet>, limit: i64, plan: &mut ControllerPlan) {
    old.retain(|set| !set.is_terminating());
    old.sort_by_key(|set| number(set, REVISION));
    for set in &old[..old.len().saturating_sub(count_to_usize(limit))] {
        if set.spec().replicas == 0 && set.status().replicas == 0 {
            plan.writes.push(PlannedWrite::Delete(ObjectRef::unchanged(&set.object), Propagation::Background));
        }
    }
}
