//! Decides what the nodes need to know about Services. It does no I/O: `minipod_apiserver_network` supplies the
//! objects, and sends the results to the nodes.
//!
//! | module | purpose |
//! |---|---|
//! | [`services`] | turns a Service and its EndpointSlices into addresses and ports |
//! | [`short_names`] | decides which pods know a Compose service by which names |
//! | [`lost_pods`] | finds the pods whose connections the nodes must reset |
//! | [`address_pool`] | allocates virtual IPs to LoadBalancers |
#![forbid(unsafe_code)]

pub mod address_pool;
pub mod lost_pods;
pub mod services;
pub mod short_names;

use minipod_proto::{Kind, annotation_record::RecordType};

/// The records in annotations that this crate reads.
pub const RECORDS: &[RecordType] = &[RecordType::on::<short_names::NamesByLabel>(Kind::Service)];
