//! Checks that the pod of a new ReplicaSet could start, before the pod that it replaces stops: admission accepts it,
//! its configuration and PVCs exist, a node has room for it, and that node has pulled its images.
//!
//! The pod is not created. So it needs no quota, capacity, host port or volume that the old pod still holds.

use std::collections::BTreeSet;

use minipod_decisions::{
    cluster_images::is_fetchable,
    node_queries::{AdmittedPod, NodeQueryErrorKind, NodeRequest, NodeResponse, WantedImage},
};
use minipod_proto::{Kind, guarded_rollouts::FailureKind, images, injected_sidecars, sleep::Obstacle, v1::Pod};

use super::{
    StoredDeployment, StoredReplicaSet,
    guarded::{MAX_TARGETS, PullTargets, may_find_capacity, wanted_images},
};
use crate::{
    ClusterView, ControllerPlan, PlanContext, SharedObject, one_writer,
    owner::StoredDocument,
    pods,
    sources::CopiesOfSet,
    wake_check::{find_obstacle, next_pod_of, present_pods, refused},
};

/// How often an obstacle is checked again, since its removal need not trigger the Deployment.
const RECHECK_INTERVAL_S: u32 = 2;
/// The longest delay between two dry runs of admission, which may call webhooks.
const MAX_DRY_RUN_DELAY_S: u32 = 10;
/// The back-off of a failed pull doubles between these limits, as on a node.
const MIN_PULL_DELAY_S: u32 = 5;
const MAX_PULL_DELAY_S: u32 = 300;

/// The result of the check so far.
pub(super) enum PreflightState {
    /// `pulled_on` is the node that has pulled the images, if the scheduler could choose another one.
    Passed {
        pulled_on: Option<String>,
    },
    /// The text says what is being done.
    Running(String),
    Blocked(PreflightObstacle),
}

/// Why the pod could not start.
pub(super) struct PreflightObstacle {
    pub kind: FailureKind,
    pub message: String,
    /// Whether it concerns the cluster and not the revision, as a cordoned node does.
    pub is_temporary: bool,
}

fn blocked(kind: FailureKind, message: String) -> PreflightState {
    PreflightState::Blocked(PreflightObstacle { kind, message, is_temporary: false })
}

/// The inputs of the check.
pub(super) struct Preflight<'a> {
    pub deployment: &'a StoredDeployment,
    /// The new ReplicaSet.
    pub set: &'a StoredReplicaSet,
    /// `false` if the caller has the images pulled.
    pub pulls_images: bool,
    pub context: &'a PlanContext<'a>,
}

impl Preflight<'_> {
    pub fn run(&self, plan: &mut ControllerPlan) -> PreflightState {
        let state = self.check(plan);
        if matches!(state, PreflightState::Blocked(_)) {
            plan.wake_at(self.context.now.plus_seconds(RECHECK_INTERVAL_S.into()));
        }
        state
    }

    fn check(&self, plan: &mut ControllerPlan) -> PreflightState {
        let view = self.context.view;
        let copies = CopiesOfSet::of(self.set, view);
        if let Some(missing) = copies.missing_config(view) {
            return blocked(FailureKind::Misconfigured, missing);
        }
        if copies.has_pending_copy() {
            let message = "the copies of its ConfigMaps and Secrets do not exist; quotas and policies must allow them";
            return blocked(FailureKind::AdmissionRejected, message.to_owned());
        }

        let request = NodeRequest::AdmitPod(self.set.object.key());
        let admitted = match self.context.poll_node("", &request, |count, _| Some(count.min(MAX_DRY_RUN_DELAY_S)), plan)
        {
            Some(Ok(NodeResponse::Admitted(admitted))) => admitted,
            Some(Err(error)) if error.kind == NodeQueryErrorKind::AccessDenied => {
                return blocked(FailureKind::AdmissionRejected, refused(&error.message).1);
            }
            _ => return PreflightState::Running("admission checks it".to_owned()),
        };

        match self.obstacle(admitted) {
            Some(obstacle) => PreflightState::Blocked(obstacle),
            None if self.pulls_images => self.pull(admitted, plan),
            None => PreflightState::Passed { pulled_on: None },
        }
    }

    fn obstacle(&self, AdmittedPod { pod, full_nodes }: &AdmittedPod) -> Option<PreflightObstacle> {
        let view = self.context.view;
        let has_capacity = |node: &str, _: &Pod, _: &[SharedObject]| !full_nodes.contains(node);
        let (obstacle, message) = find_obstacle(self.deployment, std::slice::from_ref(pod), true, view, &has_capacity)?;

        let kind = match obstacle {
            Obstacle::Admission => FailureKind::AdmissionRejected,
            Obstacle::Config => FailureKind::Misconfigured,
            // A node's list of images may be outdated, and the pull shows the truth.
            Obstacle::Image => return None,
            Obstacle::Claim | Obstacle::Node | Obstacle::NoReadyPod => FailureKind::Unschedulable,
        };
        let is_temporary = kind == FailureKind::Unschedulable && may_find_capacity(pod, view);
        Some(PreflightObstacle { kind, message, is_temporary })
    }

    /// Has the pod's most likely node pull the images. That is the old pod's node, if the new pod fits there.
    fn pull(&self, AdmittedPod { pod, full_nodes }: &AdmittedPod, plan: &mut ControllerPlan) -> PreflightState {
        let view = self.context.view;
        let present = present_pods(self.deployment, view);
        let old_nodes: BTreeSet<String> = pods::pods(&present)
            .filter(|(_, old)| !old.is_terminal())
            .filter_map(|(_, old)| old.node_name().map(str::to_owned))
            .collect();

        let targets = PullTargets::choose(pod, i64::try_from(MAX_TARGETS).unwrap_or(i64::MAX), &old_nodes, view);
        let Some(target) = targets.chosen.iter().min_by_key(|target| full_nodes.contains(&target.node)) else {
            return blocked(FailureKind::Unschedulable, "no node for it is ready".to_owned());
        };

        // Injected sidecars have their own rollout, and their own pull Secrets.
        let mut own = pod.clone();
        if let Err(error) = injected_sidecars::hide(&mut own) {
            return blocked(FailureKind::Misconfigured, error.to_string());
        }

        // Every image is requested in every plan, because a query that a plan omits is cancelled.
        let mut state = PreflightState::Passed { pulled_on: (targets.eligible > 1).then(|| target.node.clone()) };
        for image in wanted_images(&own, view) {
            let unfinished = self.pull_image(&target.node, &image, plan);
            if !matches!(state, PreflightState::Blocked(_)) {
                state = unfinished.unwrap_or(state);
            }
        }

        state
    }

    /// `None` if the node has the image.
    fn pull_image(&self, node: &str, image: &WantedImage, plan: &mut ControllerPlan) -> Option<PreflightState> {
        let reference = &image.reference;
        let needs_registry = needs_registry(node, image, self.context.view);
        let request = NodeRequest::ProvideImage(image.clone(), None);
        let outcome = self.context.poll_node(
            node,
            &request,
            |count, outcome| pull_delay_s(outcome.as_ref().err()?.kind, count, needs_registry),
            plan,
        );

        match outcome {
            None => Some(PreflightState::Running(format!("node {node} pulls the image {reference}"))),
            Some(Err(error)) => {
                let message = format!("node {node} cannot get the image {reference}: {}", error.message);
                Some(blocked(FailureKind::ImageUnavailable, message))
            }
            Some(_) => None,
        }
    }
}

/// `false` once a user has loaded the image, which ends the back-off of a failed pull.
fn needs_registry(node: &str, image: &WantedImage, view: &dyn ClusterView) -> bool {
    let stored = view.get(Kind::Node, node);
    let is_at_hand = stored
        .as_ref()
        .and_then(|object| object.as_node())
        .is_some_and(|node| images::is_on(node, &image.reference) || is_fetchable(view, node, &image.reference));

    image.pull_policy == "Always" || (image.pull_policy != "Never" && !is_at_hand)
}

/// The delay before the next pull, after `failures` attempts.
fn pull_delay_s(error: NodeQueryErrorKind, failures: u32, needs_registry: bool) -> Option<u32> {
    let back_off_s = MIN_PULL_DELAY_S.saturating_mul(2_u32.saturating_pow(failures - 1)).min(MAX_PULL_DELAY_S);
    match error {
        NodeQueryErrorKind::NodeUnreachable => Some(RECHECK_INTERVAL_S),
        _ if !needs_registry => Some(RECHECK_INTERVAL_S),
        NodeQueryErrorKind::RateLimited { retry_after_s } => Some(back_off_s.max(retry_after_s)),
        _ => Some(back_off_s),
    }
}

/// The subject of [`NodeRequest::AdmitPod`].
pub struct NextPod {
    /// The pod as its ReplicaSet would create it.
    pub pod: Pod,
    /// The Deployment's pods, whose capacity it will take over.
    pub leaving: Vec<SharedObject>,
}

impl NextPod {
    /// `None` if the ReplicaSet with this key, or its Deployment, is gone.
    #[must_use]
    pub fn of(set: &str, view: &dyn ClusterView) -> Option<NextPod> {
        let set = StoredDocument::of(view.get(Kind::ReplicaSet, set)?)?;
        let deployment = one_writer::deployment_of(&set, view)?;
        Some(NextPod { pod: next_pod_of(&set, view)?, leaving: present_pods(&deployment, view) })
    }
}
