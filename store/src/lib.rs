//! minipod's datastore: an etcd v3 API server replicated with Raft. It runs embedded in an API server, or standalone as
//! `minipod-store`.
//!
//! Raft decides the order of all commands, and the `store-replica` thread applies them to a state machine
//! ([`machine::Machine`]). The etcd API proposes writes through a [`machine::Replicator`] and reads the state directly.
//!
//! # Modules
//!
//! Startup:
//! - `program`: the `minipod-store` command line.
//! - `service`: the entry point. Opens a data directory, serves clients and peers, and provides an in-process client.
//! - `bootstrap`: determines this member's identity, and whether it creates or joins a cluster.
//! - `first_start`: decides whether an empty data directory belongs to a new cluster or replaces a lost one.
//! - `members`: parses member lists such as `--initial-cluster`.
//!
//! Client API:
//! - `etcdapi`: the gRPC services KV, Watch, Lease, Cluster and Maintenance.
//! - `wire`: zero-copy protobuf encoding of etcd's most frequent messages.
//! - `etcd_error`: etcd's error codes and messages.
//! - `direct`: in-process transactions and reads that bypass the etcd client.
//!
//! State:
//! - `machine`: the traits between Raft and the state machine.
//! - `state`: the state machine, which applies commands.
//! - `mvcc`: the keys and their revision history.
//! - `lease`, `watch`: leases, and delivery of watch events.
//!
//! Replication and persistence:
//! - `replica`: the Raft node and the thread that drives it.
//! - `peer`: the transport between members.
//! - `records`: replication metadata stored in log entries and snapshots.
//! - `wal`, `snapshot`: the write-ahead log (WAL) and snapshot files.
//! - `disk`, `overlay`: a file system trait, and an implementation that keeps writes in memory.
//!
//! Maintenance and testing:
//! - `compactor`: automatic compaction.
//! - `scrub`: rereads the files of a running member, and rewrites damaged ones from memory.
//! - `quota_alarm`: clears etcd's NOSPACE alarm when space is available again.
//! - `metrics`: the datastore's part of `/metrics`.
//! - `admin`: verifies and restores data directories, queries running members, and generates certificates.
//! - `report`: converts member status to minipod API messages.
//! - `injected_bugs`: deliberate bugs that the tests must detect (feature `injected-bugs` only).
//!
//! # Threads
//!
//! - `store-replica` owns the Raft node, the WAL and the state machine, and gets all its work from one input queue.
//! - `store-snapshot` writes one snapshot at a time.
//! - `wal-spare` preallocates the next WAL segment.
//! - `watch-hub` delivers watch events and compresses old versions.
//!
//! Everything else runs in tokio tasks: one for each peer connection, stream and call.
//!
//! # Invariants
//!
//! - A write is acknowledged only after it is durable on a quorum and applied on the responding member.
//! - A proposal takes effect at most once, however often it is retried.
//! - If a WAL write fails, the replica stops without writing anything else.
//! - A start never silently drops a record that the log's end mark covers.

pub mod admin;
mod bootstrap;
pub mod compactor;
pub mod direct;
pub mod disk;
pub mod etcd_error;
pub mod etcdapi;
pub mod first_start;
#[cfg(feature = "injected-bugs")]
pub mod injected_bugs;
pub mod lease;
pub mod machine;
pub mod members;
pub mod metrics;
pub mod mvcc;
pub mod overlay;
pub mod peer;
pub mod program;
pub mod quota_alarm;
pub mod records;
pub mod replica;
mod report;
pub mod scrub;
pub mod service;
pub mod snapshot;
pub mod state;
pub mod wal;
pub mod watch;
pub mod wire;

// Re-exported for minictl and the API server.
pub use admin::{certs, remote};
