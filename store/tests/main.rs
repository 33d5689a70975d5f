//! The datastore's integration tests. They are modules of one test binary, because linking each binary is slow.

// Helpers.
mod common;
mod faults;
#[path = "../../tests/src/port.rs"]
mod port;
#[path = "processes/server.rs"]
mod server;
mod sim;
mod support;

// Tests.
mod certificates;
mod crash;
mod damage;
mod differential;
mod etcd_api;
mod etcdctl;
mod etcdctl_binary;
mod feed;
mod linearizable;
mod memory;
mod model;
mod probes;
mod replicas;
mod simulation;
mod snapshot;
mod verify;
mod wal;
