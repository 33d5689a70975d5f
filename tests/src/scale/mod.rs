//! The benchmark `apiserver`: one API server with its store carries a large cluster of simulated nodes.
//!
//! - `agent` is a simulated node that connects, reports and reconnects as the real agent does. It uses the agent's own
//!   files for the settings of a connection (`dialer`), for its heartbeats, and for the waits between two sessions
//!   (`rotation`).
//! - `objects` makes the Node objects and the pods' statuses.
//! - `watcher` watches all pods.
//! - [`measure`] fills the cluster and measures it.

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
