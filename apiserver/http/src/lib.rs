//! The form of requests and answers in Kubernetes' HTTP API. `minipod_apiserver_auth` uses it to check a request, and
//! `minipod_apiserver_kubernetes` to carry it out.
#![forbid(unsafe_code)]

pub mod accept;
pub mod answer;
pub mod body;
mod call;
mod causes;
mod json;
pub mod notes;
pub mod operations;
mod query;

pub use answer::{Answer, Failure};
pub use call::Call;
pub use query::Query;
