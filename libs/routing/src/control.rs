//! The control protocol between a node agent and its gateway process (the node's ingress proxy). The agent connects to
//! a Unix socket, sends one query as a line of JSON, and reads the response until the gateway closes the connection.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// The response to [`GatewayQuery::Ping`].
pub const PONG: &str = "pong";

/// A query for a gateway.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum GatewayQuery {
    /// Returns metrics in the Prometheus text format.
    Metrics,
    /// Returns the new lines for the access log file. Each line is returned once.
    LogLines,
    /// Returns why the gateway cannot apply its routing table file; empty if it can.
    Problem,
    /// Returns [`PONG`] once each worker thread has handled a message.
    Ping,
    /// Waits until the gateway has loaded the current file of its routing table. The response is empty.
    AwaitTable,
    /// The response is an [`AccessLog`] as JSON.
    AccessLog {
        /// `NAMESPACE/NAME` of an Ingress.
        source: String,
        /// The cursor from an earlier response. An empty cursor, or one from another process, returns all entries.
        cursor: String,
    },
    /// The response is a [`GatewayTraffic`](crate::traffic::GatewayTraffic) as JSON.
    Traffic {
        /// Only the Ingresses and routes whose source begins with this.
        prefix: String,
    },
    /// The response is a JSON list of all [`FailureStreak`](crate::traffic::FailureStreak)s.
    FailureStreaks,
    /// The response is a JSON list of [`EndpointSamples`](crate::samples::EndpointSamples). It includes endpoints that
    /// have recently left their backend.
    Samples {
        /// The names of the [`Backend`](crate::table::Backend)s.
        backends: Vec<String>,
        /// Older samples are left out.
        max_age_ms: u64,
        /// About how many samples the response may have. The endpoints share this equally.
        limit: usize,
    },
}

/// The newest requests for one Ingress.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct AccessLog {
    /// Ordered by [`AccessLogEntry::time_ms`].
    pub entries: Vec<AccessLogEntry>,
    /// The cursor for the next query.
    pub cursor: String,
}

/// One request. Its strings come from the client, so they must be escaped for a terminal.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct AccessLogEntry {
    /// When the response started or the gRPC call ended, in milliseconds since 1970.
    pub time_ms: u64,
    /// The node of the gateway. The API server fills it in.
    pub node: String,
    /// The client's address. Behind a trusted proxy it is the one that the proxy reports.
    pub client: Option<IpAddr>,
    /// The method.
    pub method: String,
    /// The host, without a port.
    pub host: String,
    /// The path, truncated to 200 bytes. The query is left out, because it often contains tokens.
    pub path: String,
    /// The status of the response.
    pub status: u16,
    /// The `grpc-status` with which the endpoint has ended a gRPC call.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grpc_status: Option<u8>,
    /// The time from the request headers to the response headers, in microseconds.
    pub duration_us: u64,
    /// The endpoint that responded; empty if the gateway generated the response.
    pub endpoint: String,
    /// Why the gateway generated the response itself.
    pub reason: String,
    /// The `X-Request-ID` header sent to the backend.
    pub request_id: String,
}
