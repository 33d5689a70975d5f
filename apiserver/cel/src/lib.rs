//! Compiles and runs expressions in CEL, the Common Expression Language, as Kubernetes does. The crate does no I/O
//! except for reading time zones.
//!
//! The CEL library provides the parser, arithmetic and Kubernetes' functions. The evaluator is our own, because the
//! library's has no limits, and differs from Kubernetes in errors, optional values and equality.
//!
//! - [`Expression`] is a compiled expression. A [`Run`] evaluates expressions within one budget.
//! - `evaluate.rs` walks the tree, `macros.rs` has the loops, and `functions.rs` the functions.
//! - `value.rs` has the values that the library lacks, and `json.rs` converts from and to JSON.
//! - `messages.rs` has the values that a MutatingAdmissionPolicy constructs.
//! - `quantity.rs` implements quantity arithmetic, and `url.rs` parses URLs.
//! - `checker.rs` type-checks an expression, with `types.rs` and `signatures.rs`. `cost.rs` estimates the cost.
//! - [`pattern`] compiles regular expressions in Go's syntax.
#![forbid(unsafe_code)]

mod authorizer;
mod budget;
mod checker;
mod cost;
mod evaluate;
mod expression;
mod functions;
mod json;
mod macros;
mod messages;
pub mod pattern;
mod quantity;
mod run;
mod signatures;
#[cfg(test)]
mod tests;
mod types;
mod url;
mod value;

pub use authorizer::{AccessRequest, Decision};
pub use budget::{TIME_LIMIT, cpu_time};
pub use checker::Declaration;
pub use expression::{Expression, on_large_stack};
pub use json::is_duration;
pub use run::{Run, Variable};
pub use url::is_url;
