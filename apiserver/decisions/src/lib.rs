//! The decisions that several parts of the API server share: admission, the APIs, the nodes' control streams, and the
//! controllers. All functions are pure, and read the cluster through a [`ClusterView`].
//!
//! The workload controllers are in a crate above this one, so that editing them recompiles little else.
//!
//! | module | what it decides |
//! |---|---|
//! | [`exposure`] | which Service first requested a port on the nodes or at an external IP |
//! | [`restrictions`] | which restrictions of published ports cannot hold |
//! | [`service_ranges`] | which ServiceCIDRs allocate addresses to Services |
//! | [`service_selection`] | which Services select a pod or a workload |
//! | [`quota`], [`limits`] | whether a namespace admits a new object |
//! | [`sidecar`] | the injected sidecars of a pod |
//! | [`in_place`] | which containers of a pod a new revision replaces |
//! | [`rollout_analysis`] | whether a new version works, and how many pods may get it at a time |
//! | [`closed_apps`] | which pods admit no client, because an automatic update is on trial |
//! | [`dependencies`] | which workloads need each other, and in which order their pods stop |
//! | [`target_ports`] | at which port a Service reaches the pods of an earlier revision |
//! | [`route_fault`] | why requests to a route or a Service fail |
//! | [`sleep`] | the effects of a workload's sleep (pause or scale to zero), and which connection wakes it |
//! | [`consumers`] | who uses a PVC or an image, including workloads scaled to zero |
//! | [`cluster_images`] | which nodes hold an image from `minictl image load`, and which versions it has |
//! | [`volumes`] | which PersistentVolumes a PVC has or may get |
//! | [`policies`] | the NetworkPolicies in the form that nodes need |
//! | [`shared_networks`] | which pods are on a network that Compose projects share |
//! | [`timetable`] | the run times of a cron schedule |
//! | [`autoscaler`] | the scale of a workload, and the queries to metrics adapters |
//! | [`needed_config`], [`jobs`] | the progress of a Job, and why a pod does not start |
//! | [`node_queries`], [`pull_secrets`] | what a controller asks of a node, and with which registry credentials |
//! | [`owner`], [`pods`] | the objects that a workload owns |
#![forbid(unsafe_code)]

pub mod autoscaler;
pub mod closed_apps;
pub mod cluster_images;
mod conditions;
pub mod consumers;
mod context;
pub mod dependencies;
pub mod exposure;
pub mod fake;
pub mod in_place;
pub mod jobs;
pub mod limits;
pub mod needed_config;
pub mod node_queries;
pub mod owner;
mod plan;
pub mod pods;
pub mod policies;
pub mod pull_secrets;
pub mod quota;
pub mod restrictions;
pub mod rollout_analysis;
pub mod route_fault;
pub mod service_ranges;
pub mod service_selection;
pub mod shared_networks;
pub mod sidecar;
pub mod sleep;
mod sums;
pub mod target_ports;
pub mod timetable;
pub mod volumes;

pub use conditions::Conditions;
pub use context::PlanContext;
use minipod_api_types::{ClusterView, SharedObject};
pub use plan::{ControllerPlan, FOREGROUND, MetadataChange, ORPHAN, ObjectRef, PlannedWrite, Propagation};
