//! The integration tests of whole clusters. They are modules of one program, because each program takes long to link.

// Helpers.
mod support;

// Tests.
mod access;
mod bad_input;
mod check;
mod claim_data;
mod clocks;
mod examples;
mod floors;
mod gangs_and_preemption;
mod gateway;
mod local_network;
mod logins;
mod lost_claims;
mod lost_nodes;
mod manual;
mod nfs;
mod no_nodes;
mod node_pages;
mod recovery;
mod replicas;
mod resize;
mod schedule_e2e;
mod schedulers;
mod secrets;
mod secure_etcd;
mod shutdown;
mod sidecars;
mod sleep;
mod storage;
mod store;
mod top;
mod tracing;
mod workloads;
