//! Problem rules for objects that cannot work because something that they depend on is missing. No pod need show that.
//!
//! | file | covers |
//! |---|---|
//! | `autoscalers.rs` | HorizontalPodAutoscalers without a workload or without metrics, or at their maximum |
//! | `claims.rs` | PersistentVolumeClaims without a volume |
//! | `load_balancers.rs` | LoadBalancer Services without an address |
//! | `webhooks.rs` | admission webhooks without a backend |

mod autoscalers;
mod claims;
mod load_balancers;
mod webhooks;

use minipod_proto::Kind;

use crate::evaluation::Evaluation;

/// The kinds that these rules read, apart from workloads, nodes and PVCs.
pub(crate) const KINDS: [Kind; 7] = [
    Kind::HorizontalPodAutoscaler,
    Kind::PersistentVolume,
    Kind::StorageClass,
    Kind::Service,
    Kind::EndpointSlice,
    Kind::MutatingWebhookConfiguration,
    Kind::ValidatingWebhookConfiguration,
];

/// Applies these rules. They run after the rules for pods.
pub(crate) fn find(evaluation: &mut Evaluation) {
    autoscalers::find(evaluation);
    claims::find(evaluation);
    load_balancers::find(evaluation);
    webhooks::find(evaluation);
}
