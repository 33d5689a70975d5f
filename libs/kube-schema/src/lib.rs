//! The schema of the objects of Kubernetes, and the functions that need it. All functions are pure.
//!
//! The build script makes a table of all fields from the official .proto files, which the Kubernetes authors publish
//! under the Apache License 2.0. `build/newer.rs` adds the changes since the release of those files. The table has
//! every field of Kubernetes, including those that minipod refuses.
//! `facts.txt` adds the defaults, the allowed values and the required fields. `facts.py` generates that file from a
//! real Kubernetes API server. The folder `own` describes minipod's own kinds in the same notation.
//!
//! - [`protobuf`] turns the protobuf body of a request into JSON.
//! - [`defaults`] sets an object's defaults, and removes its unset fields.
//! - [`decodable`] finds the values that Go's types cannot decode.
//! - [`check`] finds unknown fields and wrong values. [`rules`] finds the problems that are specific to a kind.
//! - [`semantic_equality`] keeps the stored spelling of what an update does not change. [`timestamps`] mends stored times.
//! - [`review`] chooses the version of a webhook's request. [`go_compat`] adds the empty members that webhooks expect.
//! - [`ineffective`] warns of the fields that minipod stores and does not act on.
//! - [`selection`] says whether a Service selects the pods of a workload.
//! - [`strategic`] applies strategic merge patches. [`three_way`] makes the patch of `kubectl apply`.
//! - [`managed_fields`] carries out server-side apply. It also serves custom resources, through [`Schema`].
//! - [`openapi`] describes objects for `kubectl explain`, and [`inlined`] for the type checks of policies.
#![forbid(unsafe_code)]

pub mod check;
pub mod decodable;
pub mod defaults;
mod facts;
pub mod go_compat;
pub mod ineffective;
pub mod inlined;
mod json_names;
pub mod managed_fields;
pub mod openapi;
mod problem_collector;
pub mod protobuf;
pub mod review;
mod rule_error;
pub mod rules;
mod schema;
pub mod selection;
pub mod semantic_equality;
pub mod strategic;
mod table;
mod template;
pub mod three_way;
pub mod timestamps;
mod validation;

pub use problem_collector::ProblemCollector;
pub use rule_error::RuleError;
pub use schema::Schema;
pub use table::Message;

/// The annotation that names the class of an Ingress, from the time before `spec.ingressClassName`.
pub const INGRESS_CLASS_ANNOTATION: &str = "kubernetes.io/ingress.class";

/// The elements of a JSON list. Any other value gives an empty slice.
pub fn elements(list: &serde_json::Value) -> &[serde_json::Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// The text of a JSON string. Any other value gives the empty text.
pub fn text(value: &serde_json::Value) -> &str {
    value.as_str().unwrap_or_default()
}
