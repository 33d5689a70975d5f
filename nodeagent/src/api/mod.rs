//! The node agent's client side of the API. Over one long-lived gRPC stream, the *session*, it receives pods and other
//! objects from an API server and sends back status reports.

pub mod cluster;
pub mod dialer;
pub mod events;
mod forward;
mod heartbeats;
pub mod history;
mod idle_timeout;
pub mod image_blobs;
pub mod leases;
pub mod level;
pub mod outbox;
mod rotation;
pub mod routes;
pub mod servers;
pub mod session;
pub mod sources;
pub mod start_ids;
pub mod tokens;

use minipod_proto::v1::Time;

/// Converts milliseconds since the Unix epoch to an API timestamp. JSON shows whole seconds.
#[must_use]
pub fn time(wall_ms: u64) -> Time {
    Time::from_unix_ms(i64::try_from(wall_ms).unwrap_or(i64::MAX))
}
