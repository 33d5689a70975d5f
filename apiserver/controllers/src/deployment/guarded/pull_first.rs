//! The first step of a guarded rollout: one node resolves each tag to a *pin*, the exact content, and then the nodes
//! that will run the new pods pull that content. No old pod stops before this has succeeded, or while a ConfigMap
//! or Secret that they need is missing. Under the one-writer rule, the new pod must also pass its preflight check.

use std::collections::{BTreeMap, BTreeSet};

use minipod_api_types::{
    DeploymentStrategyType, ServiceAccount,
    image_pins::{ImagePin, ImagePins, is_pinnable, without_digest},
};
use minipod_decisions::node_queries::{NodeQueryError, NodeQueryErrorKind, NodeRequest, NodeResponse, WantedImage};
use minipod_proto::{
    Kind, Resource,
    accounts::DEFAULT_ACCOUNT,
    defaults,
    guarded_rollouts::FailureKind,
    images, templates,
    v1::{Pod, Time},
};

use super::{
    super::{
        StoredReplicaSet,
        handover::rival_sets,
        preflight::{Preflight, PreflightState},
        scaling::Limits,
    },
    evaluation::{BLOCKED_TIMEOUT_S, RolloutFailure},
    phases::PhaseInputs,
    pull_targets::{MAX_TARGETS, PullTarget, PullTargets},
    queries::{QuerySchedule, QueryState},
    record::{RolloutRecord, timer_start},
};
use crate::{ClusterView, ControllerPlan, PlanContext, owner::count_to_usize, pods, sources::CopiesOfSet};

/// How often a request is sent before the rollout fails. This bridges the restart of an agent.
const ATTEMPTS: i64 = 4;
/// A short progress deadline is meant for the app. After a restart of the API server, the step also has to wait for the
/// leader election and for the agents to reconnect.
const MIN_PULL_TIMEOUT_S: i64 = 30;
/// How long the step waits for nodes that it does not need.
const SPARE_TIMEOUT_S: i64 = 3;
/// How long a rollout without old pods waits for its pins. Its pods then get their images by tag.
const RESOLVE_TIMEOUT_S: i64 = 10;
/// How often the nodes are chosen again, since a change of a Node triggers no Deployment.
const RECHECK_INTERVAL_S: i64 = 5;

/// The state of the step.
pub(super) enum PullState {
    /// Nodes are working, or these new pins must first be stored on the ReplicaSet.
    Pending(ImagePins),
    /// The new pods could not start, for example without a Secret. An operator may be about to change that.
    Blocked,
    /// Pods may be replaced. They should prefer these nodes; the list is empty if any node will do.
    Finished(Vec<String>),
    Failed(RolloutFailure),
}

/// The result of a request. `Ok(None)`: there is none yet.
type Polled<T> = Result<Option<T>, RolloutFailure>;

/// Advances the step for the new ReplicaSet `set`.
pub(super) fn advance(
    inputs: &PhaseInputs,
    set: &StoredReplicaSet,
    record: &RolloutRecord,
    plan: &mut ControllerPlan,
) -> PullState {
    let old_pods = OldPods::of(inputs, set);
    let state = pull(inputs, set, &old_pods, record, plan);
    if !matches!(state, PullState::Finished(_)) || !inputs.has_pods_to_protect(record) || !shares_storage(inputs, set) {
        return state;
    }

    // Admission sees the pod only now, because a policy may require the digests of its pins.
    let PhaseInputs { deployment, context, .. } = *inputs;
    let pulls_images = old_pods.have_renamed_images;
    let deadline_s = deployment.spec().progress_deadline_seconds();
    match (Preflight { deployment, set, pulls_images, context }).run(plan) {
        PreflightState::Passed { pulled_on: Some(node) } => PullState::Finished(vec![node]),
        PreflightState::Passed { pulled_on: None } => state,
        PreflightState::Running(_) => PullState::Pending(ImagePins::default()),
        PreflightState::Blocked(obstacle) => {
            let timeout_s = if obstacle.is_temporary { deadline_s } else { BLOCKED_TIMEOUT_S };
            wait_or_fail(obstacle.kind, &obstacle.message, timeout_s, record, context, plan)
        }
    }
}

fn pull(
    inputs: &PhaseInputs,
    set: &StoredReplicaSet,
    old_pods: &OldPods,
    record: &RolloutRecord,
    plan: &mut ControllerPlan,
) -> PullState {
    let context = inputs.context;
    let Some(pod) = templates::pod_of(&set.object) else { return PullState::Finished(Vec::new()) };
    let targets = PullTargets::choose(&pod, inputs.replicas(), &old_pods.nodes, context.view);
    let protects_pods = inputs.has_pods_to_protect(record);
    let stops_first = stops_first(inputs, set);
    if protects_pods
        && stops_first
        && let Some(missing) = CopiesOfSet::of(set, context.view).missing_config(context.view)
    {
        return wait_or_fail(FailureKind::Misconfigured, &missing, BLOCKED_TIMEOUT_S, record, context, plan);
    }

    let lacks_nodes = targets.chosen.is_empty() && (old_pods.nodes.is_empty() || !protects_pods);
    if lacks_nodes || old_pods.have_renamed_images {
        return PullState::Finished(Vec::new());
    }

    let mut images = wanted_images(&pod, context.view);
    for image in &mut images {
        image.pull_secrets.extend(old_pods.added_pull_secrets.iter().cloned());
    }

    let start = Time::from_unix_ms(record.progress.since_ms);
    let pull = Pull {
        inputs,
        images,
        pins: set.pins.clone(),
        targets,
        needed_nodes: old_pods.nodes.len().max(1),
        protects_pods,
        stops_first,
        schedule: QuerySchedule { start, attempts: if protects_pods { ATTEMPTS } else { 1 } },
    };
    let state = pull.run(plan).unwrap_or_else(PullState::Failed);
    if !matches!(state, PullState::Pending(_)) {
        return state;
    }

    let deadline_s = inputs.deployment.spec().progress_deadline_seconds();
    let timeout_s = if protects_pods { deadline_s.max(MIN_PULL_TIMEOUT_S) } else { RESOLVE_TIMEOUT_S };
    if !context.is_due_or_requeue(timer_start(start.unix_ms(), context).plus_seconds(timeout_s), plan) {
        plan.wake_at(context.now.plus_seconds(RECHECK_INTERVAL_S));
        state
    } else if protects_pods {
        let problem = match pull.targets.chosen.is_empty() {
            true => "no node for its pods is ready to pull the images",
            false => "the nodes have not pulled its images",
        };
        let cause = format!("{problem} after {timeout_s} s");
        PullState::Failed(RolloutFailure::new(FailureKind::ImageUnavailable, &cause, None))
    } else {
        PullState::Finished(Vec::new())
    }
}

/// Whether an old pod may stop before its replacement has started.
fn stops_first(inputs: &PhaseInputs, set: &StoredReplicaSet) -> bool {
    let spec = inputs.deployment.spec();
    spec.strategy.r#type == DeploymentStrategyType::Recreate
        || Limits::of(spec).unavailable > 0
        || shares_storage(inputs, set)
}

/// Whether the one-writer rule keeps the pod of `set` from running beside an old one.
fn shares_storage(inputs: &PhaseInputs, set: &StoredReplicaSet) -> bool {
    !rival_sets(inputs.deployment, inputs.sets, Some(set), inputs.context).is_empty()
}

/// Waits for the end of an obstacle, until `timeout_s` after the start of the attempt.
fn wait_or_fail(
    kind: FailureKind,
    obstacle: &str,
    timeout_s: i64,
    record: &RolloutRecord,
    context: &PlanContext,
    plan: &mut ControllerPlan,
) -> PullState {
    let deadline = timer_start(record.progress.since_ms, context).plus_seconds(timeout_s);
    if context.is_due_or_requeue(deadline, plan) {
        return PullState::Failed(RolloutFailure::new(kind, &format!("its pods cannot start: {obstacle}"), None));
    }

    plan.wake_at(context.now.plus_seconds(RECHECK_INTERVAL_S));
    PullState::Blocked
}

/// What the pods of the other ReplicaSets show about the new ones.
#[derive(Default)]
struct OldPods {
    nodes: BTreeSet<String>,
    /// Whether admission changes image names, for example to a mirror. The template's names may then be unusable.
    have_renamed_images: bool,
    /// The pull Secrets that their templates lack. A webhook that has added them will give them to the new pods too.
    added_pull_secrets: BTreeSet<String>,
}

impl OldPods {
    fn of(inputs: &PhaseInputs, new: &StoredReplicaSet) -> OldPods {
        let mut old_pods = OldPods::default();
        for set in inputs.sets.iter().filter(|set| set.name() != new.name() && set.spec().replicas > 0) {
            let Some(template) = templates::pod_of(&set.object) else { continue };
            let written_secrets = pull_secrets(&template, inputs.context.view);
            let owned = set.children(inputs.context.view, Kind::Pod);
            for (_, pod) in pods::pods(&owned).filter(|(_, pod)| pods::is_active(pod)) {
                let secrets = pod.spec().image_pull_secrets.iter().map(|secret| set.key_of(&secret.name));
                old_pods.added_pull_secrets.extend(secrets.filter(|key| !written_secrets.contains(key)));
                old_pods.nodes.extend(pod.node_name().map(str::to_owned));
                old_pods.have_renamed_images |= template.spec().all_containers().any(|written| {
                    let admitted = pod.spec().container(&written.name);
                    admitted.is_some_and(|admitted| without_digest(&admitted.image) != without_digest(&written.image))
                });
            }
        }

        old_pods
    }
}

/// The inputs of the requests.
struct Pull<'a> {
    inputs: &'a PhaseInputs<'a>,
    images: Vec<WantedImage>,
    /// The pins that the ReplicaSet has stored.
    pins: ImagePins,
    targets: PullTargets,
    /// How many nodes with the images are enough.
    needed_nodes: usize,
    /// Whether old pods are at stake. Otherwise the new pods do the pulling: they show an error, and keep trying.
    protects_pods: bool,
    stops_first: bool,
    schedule: QuerySchedule,
}

impl Pull<'_> {
    fn run(&self, plan: &mut ControllerPlan) -> Result<PullState, RolloutFailure> {
        let mut resolved = ImagePins::default();
        if self.targets.chosen.is_empty() {
            return Ok(PullState::Pending(resolved));
        }

        let mut is_resolving = false;
        for image in &self.images {
            if !is_pinnable(&image.reference) || self.pins.0.contains_key(&image.reference) {
                continue;
            }

            match self.resolve(image, plan) {
                Ok(pin) => {
                    is_resolving = true;
                    resolved.0.extend(pin.map(|pin| (image.reference.clone(), pin)));
                }
                Err(failure) if self.protects_pods => return Err(failure),
                Err(_) => {}
            }
        }

        if is_resolving {
            Ok(PullState::Pending(resolved))
        } else if self.protects_pods {
            Ok(self.provide(plan)?.map_or(PullState::Pending(resolved), PullState::Finished))
        } else {
            Ok(PullState::Finished(Vec::new()))
        }
    }

    /// Asks one node after the other.
    fn resolve(&self, image: &WantedImage, plan: &mut ControllerPlan) -> Polled<ImagePin> {
        let request = NodeRequest::ResolveImage(image.clone());
        let mut failed_architectures = BTreeSet::new();
        let mut failure = None;

        for target in &self.targets.chosen {
            if failed_architectures.contains(&target.architecture) {
                continue;
            }

            let error = match self.schedule.query(&target.node, &request, self.inputs.context, plan) {
                QueryState::Finished(Ok(NodeResponse::Image(pin))) => return Ok(Some(pin.clone())),
                QueryState::Finished(Err(error)) => error,
                _ => return Ok(None),
            };
            match error.kind {
                NodeQueryErrorKind::NodeUnreachable => failure = failure.or(Some(failure_of(target, image, error))),
                NodeQueryErrorKind::RateLimited { .. } => return Err(failure_of(target, image, error)),
                _ if target.has_old_pod => return Err(failure_of(target, image, error)),
                _ => {
                    failed_architectures.insert(&target.architecture);
                    failure = Some(failure_of(target, image, error));
                }
            }
        }

        failure.map_or(Ok(Some(ImagePin::default())), Err)
    }

    /// Has all targets pull. Returns the nodes that the new pods should prefer.
    fn provide(&self, plan: &mut ControllerPlan) -> Polled<Vec<String>> {
        let mut supplied = Vec::new();
        let mut pending: Vec<&PullTarget> = Vec::new();
        let mut failure = None;
        for target in &self.targets.chosen {
            match self.provide_to(target, plan) {
                Ok(Some(())) => supplied.push(target.node.clone()),
                Ok(None) => pending.push(target),
                Err(error) if target.has_old_pod && error.kind != FailureKind::NodeUnreachable => return Err(error),
                Err(error) => failure = failure.or(Some(error)),
            }
        }

        if !pending.is_empty() {
            let has_enough = supplied.len() >= self.needed_nodes && pending.iter().all(|target| !target.has_old_pod);
            let spare_deadline = self.schedule.start.plus_seconds(SPARE_TIMEOUT_S);
            if !has_enough || !self.inputs.context.is_due_or_requeue(spare_deadline, plan) {
                return Ok(None);
            }
        }

        match failure {
            Some(failure) if supplied.is_empty() => Err(failure),
            _ if self.needs_steering(supplied.len(), failure.is_some()) => Ok(Some(supplied)),
            _ => Ok(Some(Vec::new())),
        }
    }

    fn provide_to(&self, target: &PullTarget, plan: &mut ControllerPlan) -> Polled<()> {
        let mut is_pending = false;
        let mut failure = None;

        // Returning early would cancel the node's other queries.
        for image in &self.images {
            let pin = self.pins.get(&image.reference).filter(|pin| !pin.is_empty());
            let request = NodeRequest::ProvideImage(image.clone(), pin.cloned());
            match self.schedule.query(&target.node, &request, self.inputs.context, plan) {
                QueryState::Finished(Err(error)) => {
                    failure = Some(failure_of(target, image, error));
                }
                QueryState::Finished(_) => {}
                QueryState::Sent | QueryState::Retrying => is_pending = true,
            }
        }

        failure.map_or(Ok((!is_pending).then_some(())), Err)
    }

    /// Whether it matters that the new pods get one of the `supplied` nodes. If each old pod outlives the start of its
    /// replacement, the scheduler's choice is better. So it is if more pods need spreading than nodes have pulled.
    fn needs_steering(&self, supplied: usize, has_failed_node: bool) -> bool {
        let spec = self.inputs.deployment.spec();
        let spread = count_to_usize(spec.replicas).min(self.targets.eligible);
        (self.stops_first || has_failed_node) && supplied < self.targets.eligible && spread <= MAX_TARGETS
    }
}

fn failure_of(target: &PullTarget, image: &WantedImage, error: &NodeQueryError) -> RolloutFailure {
    let kind = match error.kind {
        NodeQueryErrorKind::ImageNotFound | NodeQueryErrorKind::AccessDenied | NodeQueryErrorKind::InvalidImage => {
            FailureKind::ImageRejected
        }
        NodeQueryErrorKind::NodeUnreachable => FailureKind::NodeUnreachable,
        NodeQueryErrorKind::Unavailable | NodeQueryErrorKind::RateLimited { .. } => FailureKind::ImageUnavailable,
    };

    let cause = format!("node {} cannot get the image {}: {}", target.node, image.reference, error.message);
    let mut failure = RolloutFailure::new(kind, &cause, None);
    if let NodeQueryErrorKind::RateLimited { retry_after_s } = error.kind {
        failure.retry_after_s = retry_after_s;
    }
    failure
}

/// The distinct images of a template, as its pods would request them.
pub(crate) fn wanted_images(pod: &Pod, view: &dyn ClusterView) -> Vec<WantedImage> {
    let mut policies: BTreeMap<&str, &str> = BTreeMap::new();
    for (reference, policy) in images::of_spec(pod.spec()) {
        let policy = if policy.is_empty() { defaults::pull_policy(reference) } else { policy };
        // Containers with the same reference share a pin, so the policy that pulls most applies.
        let chosen = policies.entry(reference).or_insert(policy);
        if policy == "Always" || *chosen == "Never" {
            *chosen = policy;
        }
    }

    let pull_secrets = pull_secrets(pod, view);
    policies
        .into_iter()
        .map(|(reference, policy)| WantedImage {
            reference: reference.to_owned(),
            pull_policy: policy.to_owned(),
            pull_secrets: pull_secrets.clone(),
        })
        .collect()
}

/// As in admission, a pod without pull Secrets gets those of its service account.
fn pull_secrets(pod: &Pod, view: &dyn ClusterView) -> Vec<String> {
    let spec = pod.spec();
    let key_of = |name: &str| format!("{}/{name}", pod.namespace());
    let mut secrets = spec.image_pull_secrets.clone();

    if secrets.iter().all(|secret| secret.name.is_empty()) {
        let name = [&spec.service_account_name, &spec.service_account].into_iter().find(|name| !name.is_empty());
        let account = view.get_typed::<ServiceAccount>(&key_of(name.map_or(DEFAULT_ACCOUNT, String::as_str)));
        secrets = account.map(|account| account.image_pull_secrets.clone()).unwrap_or_default();
    }

    secrets.iter().filter(|secret| !secret.name.is_empty()).map(|secret| key_of(&secret.name)).collect()
}
