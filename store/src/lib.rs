//! minipod's store: a server for the etcd v3 API, replicated with raft. It runs inside an API server or as a process of
//! its own.
//!
//! Consensus decides the order of all commands. The `store-replica` thread applies them to a [`machine::Machine`],
//! which has the state. The etcd API proposes commands through a [`machine::Replicator`] and reads the state directly.
//!
//! ```text
//! program         the command line of `minipod-store`
//! service         the whole store: opens a directory, serves clients and members, gives a client for this process
//! bootstrap       decides which member this is, and how it starts
//! first_start     decides whether an empty data directory belongs to a new cluster or replaces a lost one
//!
//! etcdapi         the gRPC services KV, Watch, Lease, Cluster and Maintenance
//! wire, refused   the frequent messages of etcd, and its error table
//! direct          transactions of code in this process, without an etcd client
//!
//! machine         the interface between consensus and the state
//! state           the state machine: applies commands
//! mvcc            the keys with their history
//! lease, watch    leases, and the events for clients
//!
//! replica         raft: `core` is one member without threads, `run` its thread, `inbox` the thread's queue
//! peer            the connections to the other members
//! records         the replica's own data in log entries and snapshots
//! wal             the write-ahead log
//! snapshot        the snapshots on disk
//! disk, overlay   file operations behind a trait, and an implementation that writes only to memory
//!
//! compactor       automatic compaction
//! space           clears the alarm of the quota when there is room again
//! metrics         the store's part of /metrics
//! members         lists of members on the command line
//! admin           for operators: check and restore data directories, ask running members, make certificates
//! report          members and their status as messages of minipod's API
//! injected_bugs   deliberate bugs for the tests to find, with the feature `injected-bugs` only
//! ```
//!
//! Threads: `store-replica` owns raft, the log and the state machine, and gets all its work from the inbox.
//! `store-snapshot` writes one snapshot at a time. `wal-spare` preallocates the next file of the log. `watch-hub`
//! delivers events and compresses old versions. Everything else runs in tokio tasks: one for each link, stream and
//! call.
//!
//! These rules always hold:
//! - A write is acknowledged only after it is durable on a quorum and applied on the answering member.
//! - A proposal takes effect at most once, however often it is proposed.
//! - If a write to the log fails, the replica writes nothing more and ends.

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
pub mod service;
pub mod snapshot;
pub mod state;
pub mod wal;
pub mod watch;
pub mod wire;

// minictl and the API server import these modules under these names.
pub use admin::{certs, remote};
