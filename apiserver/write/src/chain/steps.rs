//! The admission steps of the API server's write chain (admission pipeline): their order, the operations that they
//! apply to, and the origins (senders) that skip them.

use crate::request::{
    Operation::{self, Connect, Create, Delete, Update},
    Origin::{self, Bookkeeping, Controller, Node, Server, Trial},
    WriteRequest,
};

/// A step of the chain. `run_steps.rs` has its code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Refuses a new object while the datastore is nearly full.
    StoreSpace,
    /// Warns of the fields that minipod stores and does not act on.
    IneffectiveFields,
    /// Sets the defaults of the kind.
    Defaults,
    /// Refuses a new object whose namespace or CRD is being deleted. Creates a well-known namespace.
    Lifecycle,
    /// Records the sender as the owner of the fields that it changes.
    FieldOwners,
    /// Gives a new Ingress the default class.
    IngressClass,
    /// Injects the containers of matching Sidecar objects into a new pod.
    InjectSidecars,
    /// Gives a new pod the default tolerations and the token's volume, for the webhooks.
    EarlyAdditions,
    /// Lets the users' mutating policies and webhooks change the object.
    Mutation,
    /// Gives a new PersistentVolumeClaim (PVC) the default class.
    StorageClass,
    /// Gives a new pod or PVC the defaults of the LimitRanges, and checks their bounds.
    LimitDefaults,
    /// Records how the steps changed newly injected sidecars, and reverts any change to stored ones.
    KeepSidecars,
    /// Gives a new pod the priority of its class.
    Priority,
    /// Gives a new pod its service account.
    ServiceAccount,
    /// Gives a new pod the settings of its RuntimeClass, the default tolerations and the token's volume.
    Additions,
    /// Gives a new pod the PVC that stands for its host paths, if it must stay on their node or wait for their restore.
    HostClaim,
    /// Sets the server-owned fields, and preserves those that the write cannot change.
    Prepare,
    /// Validates the object against its kind's rules.
    Validate,
    /// Refuses the kinds, fields and annotations that need a higher cluster level.
    ClusterLevel,
    /// Refuses a role or a binding that grants permissions which the sender lacks, and external IPs without the
    /// permission.
    Escalation,
    /// Binds a new PVC to its initial node, and admits the host paths that a PVC stands for.
    ClaimPlacement,
    /// Refuses an admission policy or binding whose sender may not read its parameters.
    ParamPermissions,
    /// Rejects approving or signing a CertificateSigningRequest without the permission on its signer.
    Signers,
    /// Checks the addresses and ports of a Service, and chooses the missing ones.
    Addresses,
    /// Adds the markers that the previous release needs.
    Markers,
    /// Checks changed amounts against the LimitRanges.
    LimitBounds,
    /// Rejects a PVC expansion unless its class allows it.
    Expansion,
    /// Refuses a resize that the pod's node can never carry out.
    Resize,
    /// Refuses a new spec for a workload in the trial of an automatic update.
    ClosedApp,
    /// Keeps the users who may edit a namespace apart from workloads that would give them root on a node.
    Editors,
    /// Checks a pod or a template against the Pod Security Standard of its namespace.
    PodSecurity,
    /// Writes CEL type-checking warnings into a ValidatingAdmissionPolicy's status.
    TypeChecking,
    /// Warns about anything in an Ingress or an IngressClass that the gateway does not support.
    IngressAnnotations,
    /// Warns about a misspelled annotation for rollouts or for sleep (pausing or scaling to zero when idle).
    WorkloadAnnotations,
    /// Runs the ValidatingAdmissionPolicies.
    Policies,
    /// Lets the users' webhooks refuse the write.
    ValidatingWebhooks,
    /// Converts a custom resource to the version in which it is stored.
    StorageVersion,
    /// Charges the ResourceQuotas.
    Quota,
}

struct Row {
    step: Step,
    operations: &'static [Operation],
    skipped_by: &'static [Origin],
}

const ALL: &[Operation] = &[Create, Update, Delete, Connect];
const NOBODY: &[Origin] = &[];
/// The pod of a webhook needs a node, a service account and roles. A broken webhook, policy or quota must not keep the
/// cluster from providing these.
const BOOTSTRAP: &[Origin] = &[Node, Server];

const ALL_BUT_CLIENTS: &[Origin] = &[Controller, Bookkeeping, Trial, Node, Server];

const STEPS: &[Row] = &[
    // A node must be able to join even if the datastore is full.
    Row { step: Step::StoreSpace, operations: &[Create, Update], skipped_by: &[Node] },
    // Before the defaults, which drop one such field.
    Row { step: Step::IneffectiveFields, operations: &[Create, Update], skipped_by: ALL_BUT_CLIENTS },
    Row { step: Step::Defaults, operations: &[Create, Update], skipped_by: NOBODY },
    Row { step: Step::Lifecycle, operations: &[Create], skipped_by: NOBODY },
    // Before the webhooks, as in Kubernetes: the sender does not own the fields that they add.
    Row { step: Step::FieldOwners, operations: &[Create, Update], skipped_by: NOBODY },
    Row { step: Step::IngressClass, operations: &[Create], skipped_by: NOBODY },
    // Before the webhooks, so that an injected sidecar gets the same changes in a new pod as in a running one. A
    // `Trial` is the dry-run creation of a running pod with a new sidecar version.
    Row { step: Step::InjectSidecars, operations: &[Create], skipped_by: &[Trial] },
    Row { step: Step::EarlyAdditions, operations: &[Create], skipped_by: &[Trial] },
    // `Bookkeeping` writes change only owners or finalizers. A webhook that restored one would make the controller
    // write endlessly.
    Row { step: Step::Mutation, operations: ALL, skipped_by: &[Bookkeeping, Node, Server] },
    // After the webhooks, which may add containers, or choose the class and the account.
    Row { step: Step::StorageClass, operations: &[Create], skipped_by: NOBODY },
    Row { step: Step::LimitDefaults, operations: &[Create], skipped_by: &[Server] },
    Row { step: Step::KeepSidecars, operations: &[Create, Update], skipped_by: NOBODY },
    // A running pod has its priority and its account, even if these objects have changed.
    Row { step: Step::Priority, operations: &[Create], skipped_by: &[Trial] },
    Row { step: Step::ServiceAccount, operations: &[Create], skipped_by: &[Trial] },
    Row { step: Step::Additions, operations: &[Create], skipped_by: &[Trial] },
    Row { step: Step::HostClaim, operations: &[Create], skipped_by: &[Trial] },
    Row { step: Step::Prepare, operations: &[Create, Update], skipped_by: NOBODY },
    Row { step: Step::Validate, operations: &[Create, Update], skipped_by: NOBODY },
    // After all steps that build the object, because a webhook or a default may add such a field.
    Row { step: Step::ClusterLevel, operations: &[Create, Update], skipped_by: NOBODY },
    // Only clients have roles that they could exceed.
    Row { step: Step::Escalation, operations: &[Create, Update], skipped_by: ALL_BUT_CLIENTS },
    Row { step: Step::ClaimPlacement, operations: &[Create, Update], skipped_by: NOBODY },
    Row { step: Step::ParamPermissions, operations: &[Create, Update], skipped_by: ALL_BUT_CLIENTS },
    Row { step: Step::Signers, operations: &[Create, Update], skipped_by: ALL_BUT_CLIENTS },
    Row { step: Step::Addresses, operations: &[Create, Update], skipped_by: NOBODY },
    // After the addresses, because a health check port needs a marker.
    Row { step: Step::Markers, operations: &[Create, Update], skipped_by: NOBODY },
    Row { step: Step::LimitBounds, operations: &[Update], skipped_by: NOBODY },
    Row { step: Step::Expansion, operations: &[Update], skipped_by: NOBODY },
    Row { step: Step::Resize, operations: &[Update], skipped_by: NOBODY },
    Row { step: Step::ClosedApp, operations: &[Update], skipped_by: ALL_BUT_CLIENTS },
    Row { step: Step::Editors, operations: &[Create, Update], skipped_by: ALL_BUT_CLIENTS },
    Row { step: Step::PodSecurity, operations: &[Create, Update], skipped_by: NOBODY },
    Row { step: Step::TypeChecking, operations: &[Create, Update], skipped_by: ALL_BUT_CLIENTS },
    Row { step: Step::IngressAnnotations, operations: &[Create, Update], skipped_by: ALL_BUT_CLIENTS },
    Row { step: Step::WorkloadAnnotations, operations: &[Create, Update], skipped_by: ALL_BUT_CLIENTS },
    Row { step: Step::Policies, operations: ALL, skipped_by: BOOTSTRAP },
    Row { step: Step::ValidatingWebhooks, operations: ALL, skipped_by: BOOTSTRAP },
    // The garbage collector must finish even if the conversion webhook is uninstalled.
    Row { step: Step::StorageVersion, operations: &[Create, Update], skipped_by: &[Bookkeeping] },
    // Last, so that a refused write is not charged. After a trial only the pod's growth is charged.
    Row { step: Step::Quota, operations: &[Create, Update], skipped_by: &[Trial, Node, Server] },
];

/// The steps of a request, in their order.
pub fn of(request: &WriteRequest) -> impl Iterator<Item = Step> + Send + use<> {
    let WriteRequest { operation, origin, .. } = *request;
    STEPS
        .iter()
        .filter(move |row| row.operations.contains(&operation) && !row.skipped_by.contains(&origin))
        .map(|row| row.step)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Most arms have a guard, so the matches need a wildcard, and the compiler cannot report a missing arm.
    #[test]
    fn each_step_has_a_match_arm() {
        let (_, code) = include_str!("run_steps.rs").split_once("async fn run_steps_on_draft").expect("the function");
        let (arms, _) = code.split_once(" _ => {}").expect("its wildcard");
        let patterns: Vec<&str> = arms.lines().filter_map(|line| line.split_whitespace().next()).collect();
        for Row { step, .. } in STEPS {
            let pattern = format!("Step::{step:?}");
            assert!(patterns.contains(&pattern.as_str()), "run_steps_on_draft has no arm for {pattern}");
        }
    }
}
