//! The request and response formats of Kubernetes' HTTP API. `minipod_apiserver_auth` uses them to authorize a request,
//! and `minipod_apiserver_kubernetes` to serve it.
//!
//! | module | purpose |
//! |---|---|
//! | `resource_request`, `query` | parse the method and the URL |
//! | `accept` | content negotiation |
//! | `body`, `json` | decode request bodies |
//! | `operations` | JSON Patch |
//! | `response`, `causes` | responses, and errors as `Status` objects |
//! | `notes` | warnings and audit details that are collected during a request |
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
