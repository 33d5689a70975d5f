//! The write rules (strategy) for Pods, and the merging of status updates from nodes and clients.

use minipod_kube_schema::RuleError;
use minipod_proto::{
    Resource, node_loss,
    problem::Problems,
    resources,
    sleep::OF_POD,
    v1::{Pod, PodStatus},
    validate,
};

use crate::{
    Generation, KindProperties, Subresource, WriteContext,
    strategy::{Strategy, SubresourceWrite},
};

/// The reason of the condition PodScheduled while a pod has scheduling gates, as in Kubernetes.
const GATED_REASON: &str = "SchedulingGated";
const GATED_MESSAGE: &str = "Scheduling is blocked due to non-empty scheduling gates";

pub(crate) struct PodStrategy;

impl Strategy for PodStrategy {
    type Resource = Pod;
    const PROPERTIES: KindProperties = KindProperties {
        generation: Generation::CountsSpec,
        subresources: &[
            Subresource::Action("attach"),
            Subresource::Action("binding"),
            Subresource::EphemeralContainers,
            Subresource::Action("eviction"),
            Subresource::Action("exec"),
            Subresource::Action("log"),
            Subresource::Action("portforward"),
            Subresource::Action("proxy"),
            Subresource::Resize,
            Subresource::Status,
        ],
        server_annotations: &[OF_POD, "minipod.dev/successor-waits", minipod_volume_binding::writers::SOLE_WRITER_OF],
        has_field_owners: false,
        returns_deleted_object: true,
        ..KindProperties::DEFAULT
    };

    fn prepare_create(&self, pod: &mut Pod, context: &WriteContext) {
        let qos_class = resources::qos_class(pod.spec()).map(|class| class.as_str().to_owned()).unwrap_or_default();
        pod.status = Some(PodStatus { phase: "Pending".into(), qos_class, ..PodStatus::default() });

        if pod.node_name().is_some() {
            pod.set_condition("PodScheduled", "True", "", "", context.now);
        } else if !pod.spec().scheduling_gates.is_empty() {
            pod.set_condition("PodScheduled", "False", GATED_REASON, GATED_MESSAGE, context.now);
        }

        // This is not part of defaulting, because stored pods and templates keep a negative value.
        if let Some(seconds @ ..0) = &mut pod.spec_mut().termination_grace_period_seconds {
            *seconds = 1;
        }

        node_loss::admit(pod, context.now);
    }

    fn prepare_update(&self, old: &Pod, new: &mut Pod, _: &WriteContext) {
        new.status.clone_from(&old.status);

        if new.spec().scheduling_gates.is_empty()
            && let Some(status) = &mut new.status
        {
            status
                .conditions
                .retain(|condition| condition.r#type != "PodScheduled" || condition.reason != GATED_REASON);
        }
    }

    fn prepare_subresource(&self, write: SubresourceWrite<Pod>, new: &mut Pod) -> Result<(), RuleError> {
        match write.subresource {
            Subresource::EphemeralContainers if new.is_terminating() || new.is_terminal() => {
                let key = new.key();
                return Err(RuleError::Precondition(format!(
                    "pod {key} has ended or is ending: nothing is added to it"
                )));
            }
            Subresource::EphemeralContainers => {
                new.spec_mut().ephemeral_containers.clone_from(&write.sent.spec().ephemeral_containers);
            }
            // Validation rejects all changes except those to resources.
            Subresource::Resize => new.spec.clone_from(&write.sent.spec),
            _ => {
                // Only the node reports the status of injected sidecars (`helpers`), and the diagnostics.
                let mut sent = PodStatus { helpers: new.status().helpers.clone(), ..write.sent.status().clone() };
                sent.copy_diagnostics(new.status());
                new.status = Some(merge_status(new, sent));
            }
        }

        Ok(())
    }

    /// Containers may be running on a node. Unless the deletion is forced, the pod stays until the node's agent reports
    /// that they have stopped.
    fn needs_cleanup(&self, pod: &Pod) -> bool {
        let is_forced = pod.meta().deletion_grace_period_seconds == Some(0);
        pod.node_name().is_some() && !pod.is_terminal() && !is_forced
    }
}

/// Checks the rules that apply only to pods created by clients, not by controllers.
///
/// # Errors
/// When the pod breaks one.
pub fn check_pod_of_client(pod: &Pod) -> Result<(), Problems> {
    Problems::from(validate::pod_of_client(pod)).into_result()
}

/// A copy of a pod without the fields that were set after its creation.
pub fn as_new(pod: &Pod) -> Pod {
    let mut new = Pod { status: None, ..pod.clone() };
    new.meta_mut().resource_version.clear();
    new.spec_mut().node_name.clear();
    new.spec_mut().ephemeral_containers.clear();
    new
}

/// Merges a node's report into the status of a pod. It works like [`merge_status`], but accepts only those conditions
/// that the node owns. The node's copies of the other conditions, such as readiness gates, may be outdated.
pub fn merge_report(pod: &Pod, mut reported: PodStatus) -> PodStatus {
    reported.conditions = minipod_proto::conditions::after_report(&pod.status().conditions, reported.conditions);

    // As in Kubernetes, the condition of a bound pod has the generation that its node has seen.
    if let Some(scheduled) = reported.conditions.iter_mut().find(|condition| condition.r#type == "PodScheduled") {
        scheduled.observed_generation = scheduled.observed_generation.max(reported.observed_generation);
    }

    merge_status(pod, reported)
}

/// Merges a new status into the status of a pod. A terminal phase never changes, and values that only the API server
/// knows are kept.
fn merge_status(pod: &Pod, mut reported: PodStatus) -> PodStatus {
    let old = pod.status();
    let phase = minipod_proto::Phase::from(reported.phase.as_str());
    if pod.is_terminal() && phase != pod.phase() {
        reported.phase.clone_from(&old.phase);
        reported.reason.clone_from(&old.reason);
        reported.message.clone_from(&old.message);
    }

    if reported.phase.is_empty() {
        reported.phase.clone_from(&old.phase);
    }
    if reported.qos_class.is_empty() {
        reported.qos_class.clone_from(&old.qos_class);
    }

    // Only the API server knows that a pod is bound, and that somebody has chosen to terminate it. A status without
    // these conditions does not remove them.
    for kind in [minipod_proto::disruption::DISRUPTION_TARGET, "PodScheduled"] {
        if let Some(ours) = pod.condition(kind)
            && !reported.conditions.iter().any(|condition| condition.r#type == kind)
        {
            reported.conditions.insert(0, ours.clone());
        }
    }

    // No status update may change the condition that says whether the pod can move to another node. It is set when the
    // pod is created, and the node's agent relies on it.
    let movable = minipod_proto::node_loss::MOVABLE;
    reported.conditions.retain(|condition| condition.r#type != movable);
    reported.conditions.extend(pod.condition(movable).cloned());

    minipod_proto::resize::keep_decision(pod, &mut reported);
    reported
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::Time;

    use super::*;

    fn created(edit: impl FnOnce(&mut Pod)) -> Pod {
        let mut pod = Pod::default();
        pod.meta_mut().generation = 1;
        edit(&mut pod);
        let context = WriteContext { now: Time::default(), client: None, custom_version: None };
        PodStrategy.prepare_create(&mut pod, &context);
        pod
    }

    #[test]
    fn a_new_pod_has_no_negative_grace_period() {
        for (sent, stored) in [(-1, 1), (0, 0), (5, 5)] {
            let pod = created(|pod| pod.spec_mut().termination_grace_period_seconds = Some(sent));
            assert_eq!(pod.spec().termination_grace_period_seconds, Some(stored));
        }
    }

    #[test]
    fn the_condition_scheduled_follows_the_generation_that_the_node_reports() {
        let generation = |pod: &Pod| pod.condition("PodScheduled").map(|condition| condition.observed_generation);
        assert_eq!(generation(&created(|pod| pod.spec_mut().scheduling_gates.push(Default::default()))), Some(1));
        let mut pod = created(|pod| pod.spec_mut().node_name = "n".into());
        for (observed_generation, want) in [(0, 1), (3, 3), (2, 3)] {
            pod.status = Some(merge_report(&pod, PodStatus { observed_generation, ..PodStatus::default() }));
            assert_eq!(generation(&pod), Some(want));
        }
    }
}
