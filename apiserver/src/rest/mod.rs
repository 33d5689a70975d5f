//! The form of requests and answers in Kubernetes' HTTP API. [`crate::auth`] uses it to check a request, and
//! [`crate::kubernetes`] to carry it out.

pub mod answer;
pub mod body;
mod call;
pub mod operations;
mod query;

pub use answer::{Answer, Failure};
pub use call::Call;
pub use query::Query;
