//! The questions that an agent asks its gateway. The agent connects to a unix socket, sends one question as a line of
//! JSON, and reads the answer until the gateway closes the connection.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// A question for a gateway.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum GatewayQuery {
    /// The answer is text in the format of Prometheus.
    Metrics,
    /// The answer has the new lines for the file with all requests. The gateway gives each line once.
    LogLines,
    /// The answer says why the gateway does not follow its table's file. It is empty while the gateway does.
    Problem,
    /// The answer is an [`AccessLog`] as JSON.
    AccessLog {
        /// `NAMESPACE/NAME` of an Ingress.
        source: String,
        /// The cursor of an earlier answer. With an empty one, or one of another process, the answer has all entries.
        cursor: String,
    },
}

/// The newest requests for one Ingress.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct AccessLog {
    /// In the order in which the answers have begun.
    pub entries: Vec<AccessLogEntry>,
    /// The cursor for the next question.
    pub cursor: String,
}

/// One request. Its texts come from the client, so they must be escaped for a terminal.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct AccessLogEntry {
    /// The time at which the answer has begun, in milliseconds since 1970.
    pub time_ms: u64,
    /// The node of the gateway. The API server fills it in.
    pub node: String,
    /// The client's address. Behind a trusted proxy it is the one that the proxy names.
    pub client: Option<IpAddr>,
    /// The method.
    pub method: String,
    /// The host, without a port.
    pub host: String,
    /// The path, cut at 200 bytes. The query is left out, because it often has tokens.
    pub path: String,
    /// The status of the answer.
    pub status: u16,
    /// The time from the request's head to the answer's head, in microseconds.
    pub duration_us: u64,
    /// The endpoint that has answered; empty if the gateway has answered itself.
    pub endpoint: String,
    /// Why the gateway has answered itself.
    pub reason: String,
    /// The header `X-Request-ID` that the backend has got.
    pub request_id: String,
}
