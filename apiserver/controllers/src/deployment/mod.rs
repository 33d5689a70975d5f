//! The Deployment controller: moves pods from the old ReplicaSets to the *new* ReplicaSet, which has the Deployment's
//! current template.
//!
//! The annotations and conditions are those that `kubectl rollout` reads. The `guarded` module adds guarded rollouts
//! (`release` in the API), which observe each new pod and roll back automatically. A guarded Deployment's revisions
//! also include its *sources*: the ConfigMaps and Secrets that its pods reference, and its images. The `desired`
//! module chooses among such revisions. `handover` stops the old pod first if it shares a volume with the new one.
//! `port_record` keeps the old pods reachable when a Service's target port changes together with the template.
//! `in_place` decides whether the pods stay, and only their changed containers are replaced.

mod desired;
mod guarded;
mod handover;
mod history;
mod in_place;
mod port_record;
mod preflight;
mod records;
mod scaling;
mod status;
#[cfg(test)]
mod tests;

use std::{
    cmp::{Ordering, Reverse},
    collections::BTreeMap,
};

use desired::{DesiredRevision, RevisionChooser};
use guarded::GuardedRollout;
pub(crate) use guarded::wanted_images;
pub(crate) use guarded::{
    FINAL_STATUS, MAX_WEIGHT, WatchedSets, prefer_nodes, prefer_pulled_nodes, release_final_status,
};
use handover::Handover;
use in_place::UpdateMethod;
use minipod_api_types::{
    Deployment, DeploymentStrategyType, KindContent, ReplicaSet, ReplicaSetSpec,
    image_pins::ImagePins,
    image_updates,
    revision_record::{self, HASH_LABEL, RevisionRequest, is_superseded, plain_template, set_superseded},
    rollout_sources::{COPIES, SourceTable},
    template,
};
use minipod_decisions::target_ports::TARGET_PORTS;
use minipod_proto::{
    Kind,
    annotation_record::AnnotationRecord,
    guarded_rollouts::{self, RolloutPhase},
    in_place::POD_POOL,
    silences,
    v1::ObjectMeta,
};
use minipod_volume_binding::writers::ALLOW_OVERLAP;
use port_record::PortRecorder;
pub(crate) use port_record::PortTriggers;
pub use preflight::NextPod;
pub use records::RECORDS;
use records::{DeploymentRecords, StoredReplicaSet};
use scaling::{Limits, PodCounts, Size};
use serde_json::json;

use crate::{
    ClusterView, ControllerPlan, PlanContext, PlannedWrite,
    owner::{StoredDocument, created_ms, document, hash_for_name, name_with_suffix},
    pods, previous_release, sleep,
    sources::{TemplateImages, WantedSources, write_pins},
    workload::ReconciledObject,
};

type StoredDeployment = ReconciledObject<Deployment>;

/// The prefix of the annotations that this controller writes.
const ANNOTATION_PREFIX: &str = "deployment.kubernetes.io/";
const REVISION: &str = revision_record::NUMBER;
const HISTORY: &str = revision_record::HISTORY;
/// The annotation with the Deployment's replicas at the time when the ReplicaSet was last scaled.
const DESIRED: &str = "deployment.kubernetes.io/desired-replicas";
/// The annotation with the value of `DESIRED` plus the allowed surge.
const MAX: &str = "deployment.kubernetes.io/max-replicas";
/// Maximum number of former revisions that a ReplicaSet lists in [`HISTORY`].
const HISTORY_LENGTH: usize = 100;
/// The annotations that a Deployment does not pass on to its new ReplicaSet, besides [`ANNOTATION_PREFIX`].
const NOT_PASSED_ON: &[&str] = &[
    "kubectl.kubernetes.io/last-applied-configuration",
    guarded_rollouts::RECORD,
    previous_release::GUARD_MARKER,
    image_updates::AUTHOR,
    image_updates::RECORD,
    revision_record::FAILED_AS,
    revision_record::DESIRED,
    revision_record::PINS,
    revision_record::REQUEST,
    revision_record::SERVED,
    COPIES,
    TARGET_PORTS,
    POD_POOL,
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

impl NewSet {
    fn index(&self) -> Option<usize> {
        match self {
            NewSet::Equal(index) | NewSet::Altered(index) => Some(*index),
            NewSet::Missing(_) => None,
        }
    }

    fn name(&self, deployment: &StoredDeployment, sets: &[StoredReplicaSet]) -> String {
        match self {
            NewSet::Equal(index) | NewSet::Altered(index) => sets[*index].name().to_owned(),
            NewSet::Missing(hash) => set_name(deployment, hash),
        }
    }
}

/// The state of a rollout in one plan.
struct RolloutState<'a> {
    deployment: &'a StoredDeployment,
    limits: Limits,
    /// `None` if the Deployment is not guarded.
    release: Option<GuardedRollout>,
    /// `None` if the Deployment is not guarded.
    desired: Option<DesiredRevision>,
    sources: WantedSources,
    handover: Handover,
    method: UpdateMethod,
    /// The number of the last good revision of a guarded Deployment.
    stable_number: Option<i64>,
    view: &'a dyn ClusterView,
}

impl RolloutState<'_> {
    fn counts(&self, sets: &[StoredReplicaSet], index: usize) -> PodCounts {
        self.release.as_ref().map_or_else(|| PodCounts::of(sets[index].status()), |rollout| rollout.counts[index])
    }
}

pub(crate) fn plan(deployment: &StoredDeployment, context: &PlanContext, plan: &mut ControllerPlan) {
    let Some(owned) = deployment.adopt_children((context.view, Kind::ReplicaSet), |_| true, plan) else { return };
    let Some(sets) = ReconciledObject::read_all(owned, plan) else { return };
    let records = plan.require(DeploymentRecords::read(deployment.meta()));
    let Some((records, pins)) = records.zip(plan.require(StoredReplicaSet::read_pins(&sets))) else {
        return status::write_counts(deployment, &sets, context, plan);
    };

    let mut sets = StoredReplicaSet::all(sets, pins);
    let DeploymentRecords { verdict, rollout: record, desired: stored, request } = records;
    let spec = deployment.spec();
    let view = context.view;

    // The pods of the last good revision are deleted last.
    sets.sort_by_key(|set| (set.name() == verdict.stable, created_ms(&set.object)));
    let mut newest_first: Vec<&StoredReplicaSet> = sets.iter().collect();
    newest_first.sort_by_key(|set| Reverse(number(set, REVISION)));

    let mut known_copies = Vec::from_iter(stored.as_ref().map(|stored| stored.sources.clone()));
    known_copies.extend(newest_first.iter().map(|set| SourceTable::copies_of(set.meta())));
    let sources = WantedSources::of(deployment, &known_copies, view);

    let chooser = RevisionChooser { deployment, sets: &newest_first, sources: &sources, verdict: &verdict, view };
    let by_template = || find_new(deployment, &sets, &sources, context);
    let mut desired = guarded_rollouts::is_guarded(deployment.meta()).then(|| match &stored {
        Some(stored) => chooser.next(stored, request.as_ref()),
        None => chooser.adopt(&by_template().name(deployment, &sets), request.as_ref()),
    });
    let found = desired.as_ref().map_or_else(by_template, |desired| desired.locate(deployment, &sets));
    let new = found.index();

    // An undo is complete in itself, and would override the changes that it waited for.
    let is_undo = matches!(request, Some(RevisionRequest::Revision(_)));
    let begins_rollout = new.is_none_or(|new| sets[new].name() != newest_first[0].name());
    if begins_rollout && !is_undo && sources.waits_for_debounce(deployment, sets.is_empty(), context, plan) {
        return;
    }

    let old = sets.iter().enumerate().filter(|(index, _)| Some(*index) != new);
    let next_revision = old.map(|(_, set)| number(set, REVISION)).max().unwrap_or(0).saturating_add(1);
    let revision = new.map(|new| number(&sets[new], REVISION).max(next_revision));
    let release = desired.as_mut().and_then(|desired| {
        let wanted = || desired.target().set.clone();
        let mut release = GuardedRollout::of(deployment, &sets, record, request.as_ref(), wanted, context, plan)?;
        desired.conclude_fallback(&mut release);
        Some(release)
    });
    let stable_number = sets.iter().find(|set| set.name() == verdict.stable).map(|set| number(set, REVISION));
    let target = release.as_ref().and_then(|release| release.complete_target(&sets, new, spec.paused));
    let method = UpdateMethod::of(deployment, &sets, target, view);
    // In place, the node stops the old container first, and no pod is added.
    let handover = if method.is_in_place() {
        Handover::default()
    } else {
        Handover::of(deployment, &sets, new, release.as_ref(), context, plan)
    };
    let limits = release.as_ref().map_or_else(|| Limits::of(spec), |release| release.limits(deployment));
    let rollout = RolloutState { deployment, limits, release, desired, sources, handover, method, stable_number, view };
    let release = rollout.release.as_ref();

    let alteration = describe_alteration(&found, &sets);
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

    match next_step(&rollout, &sets, &found, context) {
        RolloutStep::Create { hash, replicas } => create(&rollout, &sets, hash, next_revision, replicas, plan),
        RolloutStep::Resize(sizes) => {
            let ports = PortRecorder::new(deployment, sets.iter().find(|set| set.name() == verdict.stable), context);
            for (index, (set, size)) in sets.iter().zip(&sizes).enumerate() {
                let revision = if Some(index) == new { revision } else { None };
                update(&rollout, set, size.replicas, revision, &ports, plan);
            }
        }
    }

    if let Some(new) = new {
        history::record_overridden_sources(&rollout, &sets[new], plan);
    }

    let has_rolled_back = release.is_some_and(|release| release.phase() == RolloutPhase::RolledBack);
    history::prune(&rollout, &sets, new, is_complete || spec.paused || has_rolled_back, plan);
}

/// The pins of a guarded rollout that has not begun to replace pods, and can be given up without a risk to volumes.
pub(crate) fn unstarted_pins(document: &StoredDocument, view: &dyn ClusterView) -> Option<ImagePins> {
    let meta = document.meta();
    let deployment = document.object.content::<Deployment>()?;
    let DeploymentRecords { verdict, desired, request, .. } = DeploymentRecords::read(meta).ok()?;
    let is_observed = deployment.status.observed_generation >= meta.generation && request.is_none();
    if !is_observed || verdict.set == verdict.stable || !guarded::can_withdraw(meta) {
        return None;
    }

    for set in document.children(view, Kind::ReplicaSet) {
        let has_replicas = set.content::<ReplicaSet>()?.spec.replicas > 0;
        let should_serve = set.meta().name == verdict.stable && deployment.spec.replicas > 0;
        if has_replicas != should_serve {
            return None;
        }
    }

    Some(desired?.revision.pins)
}

fn describe_alteration(found: &NewSet, sets: &[StoredReplicaSet]) -> Option<String> {
    let NewSet::Altered(index) = found else { return None };
    Some(format!(
        "a mutating webhook or policy, or a user, has changed the template of replica set {}: the pods get that template",
        sets[*index].name()
    ))
}

/// What one plan does to the ReplicaSets.
enum RolloutStep<'a> {
    Create { hash: &'a str, replicas: i64 },
    Resize(Vec<Size>),
}

fn next_step<'a>(
    rollout: &RolloutState,
    sets: &[StoredReplicaSet],
    found: &'a NewSet,
    context: &PlanContext,
) -> RolloutStep<'a> {
    let spec = rollout.deployment.spec();
    let in_place_limits = rollout.method.limits(&rollout.limits);
    let limits = in_place_limits.as_ref().unwrap_or(&rollout.limits);
    let release = rollout.release.as_ref();
    let new = found.index();

    let mut sizes: Vec<Size> = (0..sets.len()).map(|index| size(&sets[index], rollout.counts(sets, index))).collect();
    let recreates = spec.strategy.r#type == DeploymentStrategyType::Recreate && !rollout.method.is_in_place();
    let stops_first = recreates || rollout.handover.stops_first || release.is_some_and(|release| release.stops_first);
    let rollback_target = release.and_then(|release| release.rollback_target(sets, spec.paused));
    let awaits_images =
        rollback_target.is_none() && release.is_some_and(|release| release.awaits_images || new.is_none());
    let left = || (0..sets.len()).filter(|index| Some(*index) != rollback_target.or(new));

    if rollback_target.is_none() && (spec.paused || sets.iter().any(|set| is_rescaled(set, limits))) {
        scaling::rescale(&mut sizes, new, limits, recreates);
        if awaits_images && let Some(new) = new {
            sizes[new].replicas = sizes[new].replicas.min(sets[new].spec().replicas);
        }
    } else if awaits_images || rollout.handover.keeps_old_pods {
        // No pod starts or stops until the new ReplicaSet has its pins, and its pods could start on their nodes.
        if let NewSet::Missing(hash) = found {
            return RolloutStep::Create { hash, replicas: 0 };
        }
    } else if stops_first && left().any(|index| sizes[index].replicas > 0 || has_pods(&sets[index], context)) {
        left().for_each(|index| sizes[index].replicas = 0);
    } else if let Some(stable) = rollback_target {
        scaling::roll_back(&mut sizes, stable, limits);
    } else if let Some(new) = new {
        scaling::roll(&mut sizes, new, limits);
    } else if let NewSet::Missing(hash) = found {
        return RolloutStep::Create { hash, replicas: scaling::allowed_scale_up(&sizes, 0, limits) };
    }

    if let Some(release) = release {
        release.hold_for_final_statuses(sets, &mut sizes);
    }
    RolloutStep::Resize(sizes)
}

/// Whether the Deployment's replicas have changed since an active ReplicaSet was last scaled.
fn is_rescaled(set: &StoredReplicaSet, limits: &Limits) -> bool {
    set.spec().replicas > 0
        && set.meta().annotations.get(DESIRED).is_some_and(|was| *was != limits.replicas.to_string())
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
    let wanted = plain_template(template);
    let candidates = || (0..sets.len()).filter(|index| sources.are_in(sets[*index].meta()));
    let mut equal = candidates().filter(|index| plain_template(sets[*index].template()) == wanted);

    // Revisions that differ only in sources share a template. Keep the running one, even if guarded rollouts are turned
    // off.
    let has_sources = |set: &StoredReplicaSet| {
        [COPIES, revision_record::PINS].iter().any(|name| set.meta().annotations.contains_key(*name))
    };
    let rank = |index: &usize| (sets[*index].spec().replicas > 0, number(&sets[*index], REVISION));
    if let Some(index) = if sets.iter().any(has_sources) { equal.max_by_key(rank) } else { equal.next() } {
        return NewSet::Equal(index);
    }

    // A ReplicaSet of another owner may already have the name.
    let mut attempt = 0_u64;
    loop {
        let hash = hash_for_name(&format!("{template}{}{attempt}", sources.copies), 10);
        let name = set_name(deployment, &hash);
        if let Some(index) = candidates().find(|index| sets[*index].name() == name) {
            return NewSet::Altered(index);
        } else if context.view.get(Kind::ReplicaSet, &deployment.key_of(&name)).is_none() {
            let meaning = pods::normalized_template(&wanted);
            let equal = candidates()
                .find(|index| pods::normalized_template(&plain_template(sets[*index].template())) == meaning);
            return equal.map_or(NewSet::Missing(hash), NewSet::Equal);
        }
        attempt += 1;
    }
}

fn set_name(deployment: &StoredDeployment, hash: &str) -> String {
    name_with_suffix(deployment.name(), hash, 253)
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
/// (pausing or scaling to zero while idle), guarded rollouts, overlap and silences are not part of a revision, so
/// every ReplicaSet has the current settings.
fn note_settings(annotations: &mut BTreeMap<String, String>, deployment: &StoredDeployment) {
    let is_setting = |name: &str| {
        sleep::is_setting(name)
            || name == ALLOW_OVERLAP
            || guarded_rollouts::SETTINGS.contains(&name)
            || image_updates::SETTINGS.contains(&name)
            || silences::parse_key(name).is_some()
    };

    annotations.retain(|name, _| !is_setting(name));
    let present = deployment.meta().annotations.iter().filter(|(name, _)| is_setting(name));
    annotations.extend(present.map(|(name, value)| (name.clone(), value.clone())));
}

/// Records the content of a guarded Deployment's revision. `stored` has its pins so far, and `resolved` new ones.
fn note_content(rollout: &RolloutState, set: &mut ObjectMeta, stored: &ImagePins, resolved: &ImagePins) {
    let Some(desired) = &rollout.desired else {
        set.annotations.remove(revision_record::REQUEST);
        set.annotations.remove(revision_record::SERVED);
        set.annotations.remove(revision_record::PINS);
        return;
    };

    if desired.target().set == set.name {
        set.annotations.entry(COPIES.to_owned()).or_insert_with(|| desired.target().copies.to_string());
        write_pins(set, stored, resolved, rollout.view);
    } else {
        write_pins(set, stored, &ImagePins::default(), rollout.view);
    }

    RevisionRequest::Revision(set.name.clone()).write(set);
}

/// Whether a ReplicaSet's template must differ from the Deployment's. Helm 3 waits for the oldest ReplicaSet with an
/// equal template, and `kubectl rollout undo` refuses to return to one.
fn needs_superseded_mark(rollout: &RolloutState, set: &StoredReplicaSet, is_new: bool) -> bool {
    let is_marked = is_superseded(set.template());
    match &rollout.desired {
        None => is_marked && !is_new,
        Some(desired) if desired.revision.set == set.name() => false,
        Some(_) => is_marked || plain_template(set.template()) == plain_template(rollout.deployment.template()),
    }
}

/// The object that has the template for the new ReplicaSet.
fn template_owner<'a>(rollout: &RolloutState<'a>, sets: &'a [StoredReplicaSet]) -> &'a StoredDocument {
    if rollout.desired.as_ref().is_some_and(DesiredRevision::is_falling_back)
        && let Some(release) = &rollout.release
        && let Some(stable) = sets.iter().find(|set| release.is_stable(set))
    {
        return stable;
    }

    rollout.deployment
}

fn create(
    rollout: &RolloutState,
    sets: &[StoredReplicaSet],
    hash: &str,
    revision: i64,
    replicas: i64,
    plan: &mut ControllerPlan,
) {
    let RolloutState { deployment, limits, release, desired, view, .. } = rollout;
    let origin = template_owner(rollout, sets);
    let mut template = origin.template().clone();
    set_superseded(&mut template, false);

    let mut selector = deployment.spec().selector().clone();
    let mut labels = template::labels(&template);
    let mut hashed = labels.clone();
    hashed.insert(HASH_LABEL.to_owned(), hash.to_owned());

    // If the user's selector requires a different value of the label, the Deployment would not select its own
    // ReplicaSet. Then only owner references distinguish the pods of two ReplicaSets.
    if deployment.selector().is_some_and(|selector| selector.matches(&hashed)) {
        template["metadata"]["labels"][HASH_LABEL] = hash.into();
        selector.match_labels.insert(HASH_LABEL.to_owned(), hash.to_owned());
        labels = hashed;
    }

    let mut meta = ObjectMeta { name: set_name(deployment, hash), labels, ..deployment.child_metadata() };
    note_revision(&mut meta.annotations, deployment, revision);
    note_size(&mut meta.annotations, limits);
    guarded::note_ready_limit(release.as_ref(), &meta.name, limits, &mut meta.annotations);
    if let Some(desired) = desired {
        let pins = TemplateImages::of(&origin.object).with_newest_loads(&desired.target().pins, *view);
        note_content(rollout, &mut meta, &ImagePins::default(), &pins);
        meta.annotations.insert(revision_record::SERVED.to_owned(), false.to_string());
    }

    plan.events.push(scaling_event(&meta.name, 0, replicas));
    let min_ready_seconds = deployment.spec().min_ready_seconds;
    let spec = ReplicaSetSpec { replicas, min_ready_seconds, selector: Some(selector), template, ..Default::default() };
    plan.writes.push(PlannedWrite::Create(document(Kind::ReplicaSet, meta, json!({"spec": spec}))));
}

/// The event for a new size of a ReplicaSet, in Kubernetes' wording.
fn scaling_event(set: &str, before: i64, after: i64) -> (&'static str, String) {
    let message = match after.cmp(&before) {
        Ordering::Greater => format!("Scaled up replica set {set} from {before} to {after}"),
        Ordering::Less => format!("Scaled down replica set {set} from {before} to {after}"),
        Ordering::Equal => format!("Created replica set {set} with {after} replicas"),
    };
    ("ScalingReplicaSet", message)
}

/// Plans to write the replicas, annotations and `minReadySeconds` of a ReplicaSet, if they have changed. `revision` is
/// given only for the new ReplicaSet.
fn update(
    rollout: &RolloutState,
    set: &StoredReplicaSet,
    replicas: i64,
    revision: Option<i64>,
    ports: &PortRecorder,
    plan: &mut ControllerPlan,
) {
    let RolloutState { deployment, limits, release, .. } = rollout;
    let mut meta = set.meta().clone();
    let before = set.spec().replicas;
    if replicas != before || replicas > 0 {
        note_size(&mut meta.annotations, limits);
    }

    if let Some(revision) = revision {
        note_revision(&mut meta.annotations, deployment, revision);
    } else if let Some(stable_number) = rollout.stable_number {
        history::restore_number(set, stable_number, &mut meta.annotations);
    }

    note_settings(&mut meta.annotations, deployment);
    ports.note(set, &mut meta, plan);
    if release.as_ref().is_some_and(|release| release.must_stop_pods_of(set)) {
        meta.annotations.remove(POD_POOL);
    } else {
        rollout.method.note_pool(limits.replicas, &mut meta.annotations);
    }
    guarded::note_ready_limit(release.as_ref(), set.name(), limits, &mut meta.annotations);
    match release {
        Some(release) => guarded::note_pulled_nodes(release, set.name(), &mut meta.annotations),
        None => rollout.handover.note_pulled_node(set, revision.is_some(), &mut meta.annotations),
    }
    guarded::note_failure(release.as_ref(), set.name(), &mut meta.annotations);

    let resolved = release.as_ref().map(|release| release.resolved_pins.clone()).unwrap_or_default();
    note_content(rollout, &mut meta, &set.pins, &resolved);
    if release.as_ref().is_some_and(|release| release.is_stable(set)) {
        meta.annotations.insert(revision_record::SERVED.to_owned(), true.to_string());
    }

    let superseded = needs_superseded_mark(rollout, set, revision.is_some());
    let min_ready_s =
        if revision.is_some() { deployment.spec().min_ready_seconds } else { set.spec().min_ready_seconds };
    let has_same_spec = replicas == before
        && min_ready_s == set.spec().min_ready_seconds
        && superseded == is_superseded(set.template());
    if has_same_spec && meta == *set.meta() {
        return;
    }
    if replicas != before {
        plan.events.push(scaling_event(set.name(), before, replicas));
    }

    let mut next = ReplicaSet::clone(&set.typed);
    (next.spec.replicas, next.spec.min_ready_seconds) = (replicas, min_ready_s);
    if superseded {
        next.spec.template["metadata"]["annotations"][revision_record::SUPERSEDED] = set.name().into();
    } else {
        set_superseded(&mut next.spec.template, false);
    }

    plan.writes.push(PlannedWrite::Update(next.to_document(meta).into()));
}
