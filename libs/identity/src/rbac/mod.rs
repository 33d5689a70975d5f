//! Kubernetes-compatible RBAC: roles, bindings and authorization decisions.
//!
//! - [`types`]: Role, ClusterRole, RoleBinding and ClusterRoleBinding, as in `rbac.authorization.k8s.io/v1`.
//! - [`validate`]: whether such an object may be stored.
//! - [`policy`]: [`Policy`], a snapshot of all these objects that authorizes requests.
//! - [`escalation`]: whether a user may write a role or a binding. Nobody grants more than they have.
//! - [`aggregate`](mod@aggregate): the rules of cluster roles that aggregate the rules of others.
//! - [`defaults`](mod@defaults): the roles and bindings that every cluster has. A table there says which role has which
//!   of minipod's own resources.
//! - [`reconcile`](mod@reconcile): which default objects a cluster lacks.
//!
//! Everything here is pure. The API server reads the objects, builds a new [`Policy`] whenever an object changes, and
//! evaluates it for each request.

pub mod aggregate;
pub mod defaults;
mod denial;
pub mod escalation;
mod migrate;
pub mod policy;
pub mod reconcile;
mod rule;
pub mod types;
pub mod validate;

#[cfg(test)]
mod random_tests;
#[cfg(test)]
mod testing;

pub use aggregate::aggregate;
pub use defaults::defaults;
pub use denial::shell_quote;
pub use escalation::EscalationError;
pub use migrate::{applicable_defaults, external_ips_for_all};
pub use policy::{Decision, PathRequest, Policy, Request};
pub use reconcile::{Changes, reconcile};
pub use types::{
    AggregationRule, ClusterObjects, ClusterRole, ClusterRoleBinding, Objects, PolicyRule, Role, RoleBinding, RoleRef,
    Subject,
};
