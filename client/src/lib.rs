//! The minipod API client: typed calls, a cache of objects, and a work queue. A *list-watch* keeps the cache up to
//! date: it lists all objects once and then watches for changes. The list-watch resumes after errors.
//!
//! - [`Client`]: typed calls over [`minipod_proto::Resource`]. It uses one of several API servers, and fails over to
//!   the next one when that server cannot be reached. It starts no task.
//! - [`reflector`]: the list-watch as a state machine without I/O. Its states determine the next call, and it
//!   interprets the response.
//! - [`cache::Reflector`]: one task that drives the state machine. Only this task writes to its [`cache::Cache`]. It
//!   sends the changes to a subscriber through a bounded channel. The task stops when the last handle of the cache and
//!   the subscription are dropped.
//! - [`queue::WorkQueue`]: keys of objects that need work. At most one worker holds a key at a time. The queue has no
//!   task: an idle worker sleeps until the earliest key is due.
//!
//! The task and its channels:
//!
//! ```text
//! API server ──list, watch──▶ Reflector ──swap──▶ Cache ◀──get, list── readers
//!                                 └─Delta (bounded, the reflector waits)──▶ subscribers ──key──▶ WorkQueue ──▶ workers
//! ```
#![forbid(unsafe_code)]

mod access;
mod alerts;
pub mod cache;
mod calls;
mod client;
mod cluster_images;
mod cluster_keys;
mod containers;
mod credentials;
pub mod daemon;
mod discovery;
mod encryption;
mod error;
#[cfg(any(test, feature = "fake"))]
pub mod fake;
mod gateway;
mod host_paths;
mod http;
mod identities;
mod image_usage;
mod inspections;
mod open_ports;
mod options;
mod orphans;
mod previous_release;
mod problems;
pub mod queue;
pub mod reflector;
mod response_stream;
mod restores;
mod retained_logs;
mod scrubbing;
mod servers;
mod store;
#[cfg(test)]
mod tests;
mod transport;
mod upgrades;
mod volume_data;
mod volume_transfer;
mod watch;
mod workloads;

pub use access::{
    Copy, CopySender, Exec, ExecOutput, ExecStdin, ExecTerminal, ImageArchive, ImagePull, Logs, PortEvent, PortReader,
    PortWriter,
};
pub use calls::{Created, DeleteOptions, EvictOptions, List, Objects, Query};
pub use client::Client;
pub use cluster_images::ClusterImageLoad;
pub use credentials::{
    KUBECONFIG_VARIABLE, LOCAL_ADMIN, config_path, find as find_login, find_context, local_server, local_servers,
};
pub use error::{ClientError, Operation};
pub use http::HttpRequest;
pub use minipod_identity::credentials::Credentials;
pub use minipod_identity::kubeconfig::{Impersonation, Kubeconfig, KubeconfigError, Login, ResolvedContext};
pub use minipod_identity::proxy::Proxy;
pub use options::{DEFAULT_SERVER, Options, SERVER_VARIABLE, TokenSource};
pub use servers::Servers;
pub use store::StoreSnapshot;
pub use volume_transfer::VolumeTransfer;
pub use watch::{Change, ChangeKind, ObjectChange, Watch};
