//! Shows a new pod to the mutating webhooks as Kubernetes does: with its priority, and without a status.
//!
//! The priority is reverted afterwards, so that a webhook can choose another class without having to correct it.

use minipod_proto::v1::{Pod, PodStatus};

use crate::{admission::priority, registry::Registry};

/// The fields that the priority class decides.
struct Priority {
    class: String,
    value: Option<i32>,
    preemption_policy: String,
}

impl Priority {
    fn of(pod: &Pod) -> Priority {
        let spec = pod.spec();
        Priority {
            class: spec.priority_class_name.clone(),
            value: spec.priority,
            preemption_policy: spec.preemption_policy.clone(),
        }
    }
}

/// The changes that a pod has only while the webhooks see it.
pub(super) struct PodPreview {
    sent: Priority,
    shown: Priority,
    status: Option<PodStatus>,
}

impl PodPreview {
    pub async fn begin(registry: &Registry, pod: &mut Pod) -> PodPreview {
        let sent = Priority::of(pod);
        // A webhook may correct an invalid class. If none does, the step after the webhooks refuses the pod.
        let _ = priority::resolve(registry, pod).await;
        PodPreview { sent, shown: Priority::of(pod), status: pod.status.take() }
    }

    /// Reverts the changes, but keeps those of the webhooks.
    pub fn end(self, pod: &mut Pod) {
        let PodPreview { sent, shown, status } = self;
        pod.status = status;

        let spec = pod.spec_mut();
        if spec.priority_class_name == shown.class {
            spec.priority_class_name = sent.class;
        }
        if spec.priority == shown.value {
            spec.priority = sent.value;
        }
        if spec.preemption_policy == shown.preemption_policy {
            spec.preemption_policy = sent.preemption_policy;
        }
    }
}
