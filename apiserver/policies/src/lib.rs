//! The decisions of ValidatingAdmissionPolicies and their bindings. The crate does no I/O: the caller supplies the
//! request, the parameters and the namespace, and carries out the [`Verdict`].
//!
//! | file | what it does |
//! |---|---|
//! | `types.rs` | the specs of a policy and of a binding |
//! | `rules.rs` | decides which requests a policy, a binding or a webhook is about |
//! | `evaluate.rs` | runs the expressions of a policy |
//! | `validation.rs` | finds the problems of a policy or a binding that a client writes |
//! | `webhook_validation.rs` | the same for a webhook configuration |
//! | `checks.rs` | the checks that these two share |
//! | `typing.rs` | checks the variables and the type of an expression |
#![forbid(unsafe_code)]

mod checks;
mod evaluate;
mod rules;
#[cfg(test)]
mod tests;
mod types;
mod typing;
mod validation;
mod webhook_validation;

pub use evaluate::{AUDIT_KEY, Denial, Input, Verdict, conditions_hold};
pub use rules::{Attributes, Labels, MatchPolicy, MatchResources, Rule, Selector};
pub use types::{Binding, Named, NotFoundAction, ParamKind, ParamRef, Policy};
pub use typing::{CheckedKind, ExpressionWarning, type_warnings};
pub use validation::{prepare, validate};
pub use webhook_validation::validate_webhooks;
