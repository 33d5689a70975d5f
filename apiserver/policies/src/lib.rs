//! Evaluates and validates admission policies and their bindings. The crate does no I/O: the caller supplies the
//! request, the parameters and the namespace, and carries out the [`AdmissionDecision`] or the [`Patch`].
//!
//! | file | what it does |
//! |---|---|
//! | `types.rs` | parses a policy, a binding and a webhook |
//! | `rules.rs` | decides which requests a policy, a binding or a webhook matches |
//! | `evaluate.rs` | runs the expressions of a validating policy or a webhook |
//! | `mutate.rs` | runs the expressions of a mutating policy |
//! | `validation.rs` | validates a policy or a binding that a client writes |
//! | `webhook_validation.rs` | the same for a webhook configuration |
//! | `checks.rs` | the checks that these two share |
//! | `typing.rs` | checks the variables and the type of an expression |
#![forbid(unsafe_code)]

mod checks;
mod evaluate;
mod mutate;
mod rules;
#[cfg(test)]
mod tests;
mod types;
mod typing;
mod validation;
mod webhook_validation;

pub use evaluate::{AUDIT_KEY, AdmissionDecision, Denial, Input};
pub use mutate::Patch;
pub use rules::{Attributes, Labels, RequestFilter};
pub use types::{Binding, MutatingPolicy, Policy, Webhook};
pub use typing::{CheckedKind, ExpressionWarning, type_warnings};
pub use validation::validate;
pub use webhook_validation::validate_webhooks;
