//! The minipod API: its objects, which have the form of Kubernetes v1 objects, and its gRPC services.
//!
//! The same types, [`v1`], are used for gRPC, the datastore and manifests. prost generates them from
//! `proto/minipod/v1/*.proto`. `build.rs` adds serde attributes from the same descriptors, so that JSON and YAML have
//! exactly the Kubernetes form.
//!
//! A new object passes through these modules:
//! 1. [`manifest`] reads it from text, strictly, and reports problems with line numbers.
//! 2. [`defaults`] fills in its defaults. Pods share those in [`pod_defaults`] with templates.
//! 3. [`validate`] checks it. Then the API server stores it.
//!
//! Other modules:
//! - [`unsupported`] lists the Kubernetes fields that minipod rejects.
//! - [`selector`], [`scheduling`] and [`rules`] match pods with nodes and with each other. The API server and the
//!   scheduler share this code.
//! - [`quantity`] and [`resources`] do resource arithmetic, [`resize`] covers in-place pod resizes, and [`disruption`]
//!   disruption budgets.
//! - [`conditions`] merges the conditions that a node reports with those of other writers.
//! - [`container_reasons`] has the reasons why a container waits or has terminated.
//! - [`policies`] keeps the NetworkPolicies in the form that API servers send to nodes.
//! - [`sidecars`] has the kinds Sidecar and ClusterSidecar, and [`injected_sidecars`] the injected sidecars that pods get from
//!   them.
//! - [`silences`] has the annotations that keep problems from alerting.
//! - [`default_tolerations`] and [`token_volume`] have the parts that the API server adds to a new pod.
//! - [`node_loss`] decides what happens to the pods of a lost or tainted node.
//! - [`encryption`] defines the stages of enabling WireGuard, and which nodes may relay traffic for others.
//! - [`annotation_record`] reads and writes the state that minipod stores in annotations.
//! - [`error_reason`] has the machine-readable reasons in gRPC errors.
//! - [`image_pins`] ties image references to exact content.
//! - [`retained_logs`] has the records of deleted pods with retained logs.
//! - [`guarded_rollouts`] has the annotations and the result of guarded rollouts, which observe new pods and roll back on
//!   failure.
//! - [`in_place`] has the records of a pod whose containers such a rollout has replaced.
//! - [`sleep`] has the annotations and conditions of workloads that sleep (scale to zero or pause while idle).
//! - [`sleep_ignore`] has the annotations for the traffic that does not keep them awake.
//! - `claims`, `volume_data`, `volume_work` and `data_kinds` cover PVCs, and moving, replicating and backing up their
//!   data. `data_kinds` has the API kinds for that, such as BackupPlan and VolumeMove.
//! - `alerts` has the kind that configures alert receivers.
//! - `api_level` has the Kubernetes version whose API minipod serves.
//! - `fill` has the annotation that populates a pod's volumes with initial content.
//! - `node_pages` lists the kubelet HTTP endpoints that a node serves.
#![forbid(unsafe_code)]

pub mod accounts;
pub mod alerts;
pub mod annotation_record;
pub mod api_level;
pub mod apparmor;
pub mod autoscaler_v1;
pub mod base64;
pub mod boot_record;
pub mod cidr;
pub mod claim_class;
pub mod claims;
pub mod cluster_ip_sources;
pub mod conditions;
pub mod container_exits;
pub mod container_id;
pub mod container_reasons;
pub mod data_kinds;
pub mod default_tolerations;
pub mod defaults;
pub mod deleted_volumes;
pub mod disruption;
mod documents;
pub mod duration;
pub mod encryption;
pub mod error_reason;
pub mod event_sources;
pub mod features;
pub mod fill;
pub mod guarded_rollouts;
pub mod host_paths;
pub mod image_declarations;
pub mod image_pins;
pub mod images;
pub mod in_place;
pub mod injected_sidecars;
pub mod ipv6_egress;
mod json;
mod kinds;
pub mod manifest;
pub mod names;
pub mod network_names;
pub mod node_loss;
pub mod node_pages;
mod objects;
pub mod planned_gaps;
pub mod pod_defaults;
pub mod policies;
pub mod problem;
mod problems;
pub mod publishing;
pub mod quantity;
pub mod references;
pub mod refused_ports;
pub mod resize;
pub mod resources;
pub mod retained_logs;
pub mod rules;
pub mod runtime;
pub mod runtime_settings;
pub mod scalar;
pub mod scheduling;
pub mod schema;
pub mod selector;
mod shrink;
pub mod sidecars;
pub mod silences;
pub mod sleep;
pub mod sleep_ignore;
pub mod stop_timeout;
pub mod templates;
pub mod token_volume;
pub mod unsupported;
pub mod unwritable;
pub mod validate;
pub mod volume_data;
pub mod volume_transfer;
pub mod volume_work;
mod wake;

#[cfg(test)]
mod examples_tests;

use annotation_record::RecordType;
pub use kinds::Kind;
pub use objects::{DEFAULT_GRACE_SECONDS, Phase, Resource, RestartPolicy};

/// The records that this crate defines, with the kinds that store them.
pub const RECORDS: &[RecordType] = &[
    RecordType::on::<volume_data::DataRecord>(Kind::PersistentVolumeClaim),
    RecordType::on::<data_kinds::CareRecord>(Kind::BackupDestination),
    RecordType::on::<data_kinds::Author>(Kind::BackupPlan),
    RecordType::on::<data_kinds::Author>(Kind::ClusterBackupPlan),
    RecordType::on::<guarded_rollouts::GuardVerdict>(Kind::Deployment),
    RecordType::on::<image_pins::ImagePins>(Kind::Pod),
    RecordType::on::<planned_gaps::PlannedGap>(Kind::EndpointSlice),
    RecordType::on::<sleep::PodSleep>(Kind::Pod),
    RecordType::on::<sleep_ignore::ServiceSleep>(Kind::EndpointSlice),
];

/// The generated types: messages of core.proto and api.proto, and the services' clients and servers.
#[allow(missing_docs, clippy::all, clippy::pedantic, rustdoc::all)]
pub mod v1 {
    tonic::include_proto!("minipod.v1");
}

/// The encoded FileDescriptorSet of core.proto and api.proto, for the reflection service.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));
