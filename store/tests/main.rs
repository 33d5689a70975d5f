//! The integration tests of the store. They are modules of one program, because each program takes long to link.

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
mod differential;
mod etcd_api;
mod etcdctl;
mod etcdctl_binary;
mod linearizable;
mod memory;
mod model;
mod probes;
mod replicas;
mod simulation;
mod snapshot;
mod verify;
mod wal;
