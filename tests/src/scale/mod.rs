//! The `apiserver` benchmark: one API server and its datastore serve a large cluster of simulated nodes.
//!
//! - `agent` is a simulated node that connects, reports and reconnects like the real node agent. It shares the agent's
//!   source files for connection settings (`dialer`), heartbeats, and reconnect back-off (`rotation`).
//! - `objects` builds the Node objects and pod statuses.
//! - `watcher` watches all pods.
//! - [`measure`] populates the cluster and measures it.

mod agent;
#[expect(dead_code, reason = "a simulated node opens no tunnels")]
#[path = "../../../nodeagent/src/api/dialer.rs"]
mod dialer;
#[path = "../../../nodeagent/src/api/heartbeats.rs"]
mod heartbeats;
pub mod measure;
mod objects;
#[expect(dead_code, reason = "a simulated node knows only one API server")]
#[path = "../../../nodeagent/src/api/rotation.rs"]
mod rotation;
mod watcher;
