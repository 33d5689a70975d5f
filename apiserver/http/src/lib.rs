//! The form of requests and answers in Kubernetes' HTTP API. `minipod_apiserver_auth` uses it to check a request, and
//! `minipod_apiserver_kubernetes` to carry it out.
#![forbid(unsafe_code)]

pub mod answer;
pub mod body;
mod call;
pub mod notes;
pub mod operations;
mod query;

pub use answer::{Answer, Failure};
pub use call::Call;
pub use query::Query;
