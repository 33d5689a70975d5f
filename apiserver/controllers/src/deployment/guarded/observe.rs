//! Interprets one pod's status for a guarded rollout (one that rolls back automatically if new pods fail). No message
//! here includes container output, because users who may not read logs can read Deployments.

pub(super) use super::pod_stage::PodStage;
use super::pod_stage::stage_of;
use minipod_diagnosis::{
    Context, crash_of,
    status::{has_begun, own_containers},
};
use minipod_proto::{
    Kind,
    disruption::DISRUPTION_TARGET,
    in_place, node_loss,
    v1::{Container, Pod, Time},
};

use crate::{ClusterView, PlanContext, rollout_analysis::seconds_to_fail};

/// The status reason of a pod that its node evicted, for example because a volume was full.
const EVICTED: &str = "Evicted";

/// A pod whose status is evidence about the health of its revision.
pub(super) struct ObservedPod<'a> {
    pub pod: &'a Pod,
    pub stage: PodStage,
    /// The container that `why` is about.
    pub container: &'a str,
    /// A description of the stage.
    pub why: String,
    /// When the pod or its node last changed state.
    pub since_ms: i64,
}

impl<'a> ObservedPod<'a> {
    /// `None` for a pod that is deleted or whose node is unavailable, since the rollout is not to blame for that. Each
    /// container may have exited `allowed_exits` times.
    pub fn of(pod: &'a Pod, allowed_exits: i64, context: &PlanContext) -> Option<ObservedPod<'a>> {
        let ready = pod.condition("Ready");
        let is_disrupted = pod.condition_true(DISRUPTION_TARGET) && pod.status().reason != EVICTED;
        let shuts_down = ready.is_some_and(|ready| ready.reason == node_loss::SHUTDOWN);
        if pod.is_terminating() || is_disrupted || shuts_down || node_loss::has_stale_status(pod) {
            return None;
        }

        let node_since = match pod.node_name() {
            Some(node) => node_ready_since(node, context.view)?,
            None => Time::default(),
        };

        let created = pod.metadata.as_ref().and_then(|meta| meta.creation_timestamp);
        let updated = pod.spec().in_place_update().and_then(|update| update.time);
        let times = [created, updated, ready.and_then(|ready| ready.last_transition_time), Some(node_since)];
        let since_ms = times.into_iter().flatten().filter(|time| !context.is_ahead(*time)).map(|time| time.unix_ms());
        let (stage, container, why) = stage_of(pod, allowed_exits, context.view)?;

        Some(ObservedPod { pod, stage, container, why, since_ms: since_ms.max().unwrap_or(0) })
    }

    /// Whether the pod serves, or has done its work.
    pub fn is_good(&self) -> bool {
        matches!(self.stage, PodStage::Ready | PodStage::Completed)
    }

    /// Counts an exit with 0 as a crash, because the pod replaces one that was running.
    pub fn reject_completion(&mut self) {
        if self.stage == PodStage::Completed {
            self.stage = PodStage::Crashed;
            self.why = format!(
                "container {} has exited with code 0, but the last good revision was running; if that is intended, \
                 stop the workload first",
                self.container
            );
        }
    }

    /// Counts a pod that is not ready as crashed, if a container has exited more often than this.
    pub fn limit_exits(&mut self, allowed: i64) {
        let exits = self.most_exits();
        if self.stage == PodStage::Starting && exits > allowed {
            self.stage = PodStage::Crashed;
            self.why = format!("it has exited {exits} times: {}", self.why);
        }
    }

    /// Whether the failure came from a running process. Otherwise the pod could not start.
    pub fn has_run(&self) -> bool {
        !in_place::is_pending(self.pod)
            && own_containers(self.pod).any(|(_, status)| status.name == self.container && has_begun(status))
    }

    /// The highest exit count among the containers.
    pub fn most_exits(&self) -> i64 {
        own_containers(self.pod)
            .filter_map(|(spec, status)| crash_of(self.pod, spec, status, &Context::default()))
            .map(|(crash, _)| crash.exits)
            .max()
            .unwrap_or(0)
    }

    /// A string that changes when a container restarts, or the pod is unready for a moment.
    pub fn fingerprint(&self) -> String {
        let restarts: i64 = own_containers(self.pod).map(|(_, status)| i64::from(status.restart_count)).sum();
        let ready_ms =
            self.pod.condition("Ready").and_then(|ready| ready.last_transition_time).map(|time| time.unix_ms());
        let uid = self.pod.metadata.as_ref().map_or("", |meta| &meta.uid);
        format!("{uid} {restarts} {};", ready_ms.unwrap_or(0))
    }

    /// The longest time from a failure until a liveness probe has killed its container. The container stays ready while
    /// it ignores SIGTERM, so the time includes the grace period.
    pub fn seconds_to_be_killed(&self) -> i64 {
        let spec = self.pod.spec();
        let needs = |container: &Container| {
            let grace_s = container.liveness_probe.as_ref()?.termination_grace_period_seconds;
            Some(seconds_to_fail([container]) + grace_s.unwrap_or(spec.grace_seconds()).clamp(0, i32::MAX.into()))
        };
        spec.all_containers().filter_map(needs).max().unwrap_or(0)
    }
}

/// `None` if the node is gone or not ready.
fn node_ready_since(name: &str, view: &dyn ClusterView) -> Option<Time> {
    let object = view.get(Kind::Node, name)?;
    let node = object.as_node().filter(|node| node.is_ready())?;
    Some(node.condition("Ready")?.last_transition_time.unwrap_or_default())
}
