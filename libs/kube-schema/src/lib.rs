//! The schema of Kubernetes objects, and the defaulting, validation and patching built on it. All functions are pure.
//!
//! The build script generates a table of all fields from the official .proto files, which the Kubernetes authors
//! publish under the Apache License 2.0. `build/newer.rs` adds the changes since those files were released. The table
//! has every Kubernetes field, including those that minipod rejects. `facts.txt` adds defaults, allowed values and
//! required fields; `facts.py` generates it from a real Kubernetes API server. The `own` directory describes minipod's
//! own kinds in the same notation.
//!
//! - [`protobuf`] converts a protobuf request body to JSON.
//! - [`defaults`] sets an object's defaults and removes its unset fields.
//! - [`decodable`] finds values that Go's types cannot decode. [`timestamps`] repairs such values in stored objects.
//! - [`check`] validates against the schema, and [`rules`] adds the validation specific to each kind.
//! - [`semantic_equality`] keeps the stored representation of values that an update does not really change.
//! - [`review`] chooses the review version for a webhook. [`go_empty_members`] adds the empty fields that webhooks expect.
//! - [`ineffective`] warns about fields that minipod stores but does not act on.
//! - [`selection`] checks whether a Service selects the pods of a workload.
//! - [`strategic`] applies strategic merge patches. [`three_way`] computes the patch of `kubectl apply`.
//! - [`managed_fields`] implements server-side apply, also for custom resources through [`Schema`].
//! - [`openapi`] describes objects for `kubectl explain`, and [`inlined`] for CEL type checking.
#![forbid(unsafe_code)]

pub mod check;
pub mod decodable;
pub mod defaults;
mod facts;
pub mod go_empty_members;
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

/// The legacy annotation for an Ingress's class, which predates `spec.ingressClassName`.
pub const INGRESS_CLASS_ANNOTATION: &str = "kubernetes.io/ingress.class";

/// The elements of a JSON list. Any other value gives an empty slice.
pub fn elements(list: &serde_json::Value) -> &[serde_json::Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// The value of a JSON string, or the empty string for any other type.
pub fn text(value: &serde_json::Value) -> &str {
    value.as_str().unwrap_or_default()
}
