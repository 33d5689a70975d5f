//! Rust types for the *documents* that minipod acts on or validates, and the [`ClusterView`] through which controllers
//! and admission logic read objects. A document is an object whose content is stored as JSON text. Other objects, such
//! as pods, are protobuf messages.
//!
//! The build script generates the types from Kubernetes' .proto files, and `cargo doc` shows them. `build/choices.rs`
//! lists the kinds and the enums, and says where a type departs from these rules:
//!
//! - A type has all fields of its kind. A field that may be absent is an `Option`, unless 0, false or an empty value
//!   means the same. A method with the field's name gives such a value for an absent field.
//! - Pod templates stay JSON, so that template hashes never change.
//! - An enum has the variant `Unknown` for unrecognized values, and a struct has `other_fields`. So a write keeps what
//!   a later release has stored.
//! - A value of the wrong type reads as its type's default, and leaves a [`ValueTypeError`]. The API server rejects
//!   such values, so only a direct write to the datastore can produce one. The controller of such a workload warns and
//!   changes nothing. Such a NetworkPolicy, quota or LimitRange fails closed. Readers of other kinds continue with the
//!   other fields, so that nodes keep routing to a Service, for example.
//!
//! Some kinds have a hand-written type instead of a generated one. A test in the API server's crate `kinds` compares
//! the fields of these types with the .proto files.
//!
//! - minipod's own kinds are in [`minipod_proto::sidecars`] and [`minipod_proto::data_kinds`], because their types are
//!   part of the client's API.
//! - Roles and their bindings are in `minipod_identity::rbac`. Their types reject unknown fields, because a misspelled
//!   field would grant too much.
//!
//! A [`SharedObject`] parses its content once, and keeps it as long as the cache keeps the object decoded.
//!
//! | module | purpose |
//! |---|---|
//! | `generated`, `value`, `content` | the generated types and their JSON conversion |
//! | `shared`, `view` | cached objects and read access to them |
//! | `namespace`, `network`, `quota`, `storage`, `workload`, `template` | accessors that interpret fields |
//! | `service_cidr`, `service_traffic` | address ranges and traffic rules of Services |
//! | `revision_choice` | the revision that an undo or a restore returns to |
//! | `revision_record` | the revisions of a guarded Deployment, and requests for one |
//! | `rollout_sources` | per-revision copies of a Deployment's ConfigMaps and Secrets |
//! | `image_updates` | the settings and the state of automatic image updates |
//! | `update_trial` | the state of an update that keeps its app closed until the new version is healthy |
#![forbid(unsafe_code)]

mod certificate_request;
mod content;
pub mod image_pins;
pub mod image_updates;
#[macro_use]
mod generated;
pub mod namespace;
mod network;
pub mod quota;
pub mod revision_choice;
pub mod revision_record;
pub mod rollout_sources;
pub mod service_cidr;
pub mod service_traffic;
mod shared;
mod spec_change;
mod storage;
pub mod template;
#[cfg(test)]
mod tests;
pub mod update_trial;
mod value;
mod view;
mod workload;

pub use certificate_request::CLIENT_SIGNER;
pub use content::{KindContent, ParsedContent, SpecAndStatus, UnreadableObjectError};
pub use generated::*;
use minipod_proto::{Kind, annotation_record::RecordType};
pub use shared::{DecodedObject, SharedObject, TypedObject};
pub use spec_change::has_new_spec;
pub use value::{IntOrString, JsonField, OtherFields, ValueTypeError};
pub use view::{ClusterView, top_workload};
pub use workload::{WorkloadFields, WorkloadSelectorError};

/// The records that this crate defines, with the kinds that store them.
pub const RECORDS: &[RecordType] = &[
    RecordType::on::<image_updates::UpdateRecord>(Kind::Deployment),
    RecordType::on::<image_updates::UpdateRecord>(Kind::Sidecar),
    RecordType::on::<image_updates::UpdateRecord>(Kind::ClusterSidecar),
    RecordType::on::<image_updates::UpdateAuthor>(Kind::Deployment),
    RecordType::on::<image_updates::UpdateAuthor>(Kind::Sidecar),
    RecordType::on::<image_updates::UpdateAuthor>(Kind::ClusterSidecar),
    RecordType::on::<image_updates::BackupPurpose>(Kind::BackupPlan),
    RecordType::on::<revision_record::RevisionRequest>(Kind::Deployment),
    RecordType::on::<revision_record::RevisionPins>(Kind::ReplicaSet),
];
