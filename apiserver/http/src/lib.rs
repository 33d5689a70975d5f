//! The form of requests and answers in Kubernetes' HTTP API. `minipod_apiserver_auth` uses it to check a request, and
//! `minipod_apiserver_kubernetes` to carry it out.
#![forbid(unsafe_code)]

pub mod accept;
pub mod body;
mod causes;
mod json;
pub mod notes;
pub mod operations;
mod query;
mod resource_request;
pub mod response;

pub use query::Query;
pub use resource_request::ResourceRequest;
pub use response::{HttpError, HttpResponse};
