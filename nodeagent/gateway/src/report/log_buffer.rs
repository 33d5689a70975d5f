//! Buffers lines for the node's access log file. The node agent fetches and writes them, so the proxy never blocks on
//! disk I/O and needs no writable file.

use std::{
    net::{IpAddr, SocketAddr},
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering},
    },
};

use http::{HeaderName, Version, header, request::Parts};
use jiff::Timestamp;
use minipod_component_base::lock;
use minipod_routing::table::LogFormat;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use serde::Serialize;

use super::stats::RequestRecord;

/// The buffer size: about 20,000 lines.
const MAX_BUFFERED_BYTES: usize = 8 << 20;
/// The maximum length of a header value in a line, in bytes.
const HEADER_BYTES: usize = 300;
/// The characters with which a client could terminate a field or a line.
const IN_QUOTES: &AsciiSet = &CONTROLS.add(b'"').add(b'\\');

/// The request details that appear only in the access log file.
#[derive(Default)]
pub struct LogDetails {
    version: Option<Version>,
    referer: String,
    user_agent: String,
    /// The length of the response's body, if its head states one.
    pub bytes: Option<u64>,
}

impl LogDetails {
    /// Reads a request head. The query of the referring page is left out, because it often has tokens.
    pub fn of(head: &Parts) -> LogDetails {
        let text = |name: HeaderName| {
            let bytes = head.headers.get(name).map_or(&[][..], |value| value.as_bytes());
            String::from_utf8_lossy(&bytes[..bytes.len().min(HEADER_BYTES)]).into_owned()
        };
        let referer = text(header::REFERER).split('?').take(1).collect();
        LogDetails { version: Some(head.version), referer, user_agent: text(header::USER_AGENT), bytes: None }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Line<'a> {
    time: String,
    client: IpAddr,
    status: u16,
    #[serde(skip_serializing_if = "Option::is_none")]
    grpc_status: Option<u8>,
    method: &'a str,
    host: &'a str,
    path: &'a str,
    protocol: String,
    bytes: Option<u64>,
    duration_us: u128,
    route: &'a str,
    endpoint: Option<SocketAddr>,
    reason: &'a str,
    request_id: &'a str,
    referer: &'a str,
    user_agent: &'a str,
}

impl Line<'_> {
    fn combined(&self, time: Timestamp) -> String {
        let field = |text: &str| utf8_percent_encode(if text.is_empty() { "-" } else { text }, IN_QUOTES).to_string();
        let endpoint = self.endpoint.map(|endpoint| endpoint.to_string()).unwrap_or_default();
        let grpc = self.grpc_status.map(|status| format!(" grpc-status={status}")).unwrap_or_default();
        format!(
            r#"{} - - [{}] "{}" {} {} "{}" {} "{}"{grpc}"#,
            self.client,
            time.strftime("%d/%b/%Y:%H:%M:%S +0000"),
            [self.method, self.path, &self.protocol].map(field).join(" "),
            self.status,
            self.bytes.unwrap_or(0),
            [self.referer, self.user_agent].map(field).join(r#"" ""#),
            [self.host, self.route, &endpoint, &self.duration_us.to_string(), self.request_id].map(field).join(" "),
            field(self.reason),
        )
    }
}

/// The lines that the agent has not fetched yet.
#[derive(Default)]
pub struct LogBuffer {
    waiting: Mutex<Vec<u8>>,
    /// The number of lines dropped because the buffer was full.
    pub lost: AtomicU64,
}

impl LogBuffer {
    /// Adds the line for a request. `route` identifies the Ingress or Gateway API route that it matched.
    pub fn add(&self, format: LogFormat, route: &str, record: &RequestRecord<'_>, details: &LogDetails) {
        let time = Timestamp::try_from(minipod_clock::now()).unwrap_or_default();
        let [method, host, path] = record.short_texts();
        let line = Line {
            time: format!("{time:.3}"),
            client: record.client,
            status: record.outcome.status,
            grpc_status: record.outcome.grpc_status,
            method,
            host,
            path,
            protocol: details.version.map(|version| format!("{version:?}")).unwrap_or_default(),
            bytes: details.bytes,
            duration_us: record.duration.as_micros(),
            route,
            endpoint: record.outcome.endpoint,
            reason: record.outcome.reason,
            request_id: record.id,
            referer: &details.referer,
            user_agent: &details.user_agent,
        };
        self.push(&match format {
            LogFormat::Combined => line.combined(time),
            LogFormat::Json => serde_json::to_string(&line).unwrap_or_default(),
        });
    }

    fn push(&self, line: &str) {
        let mut waiting = lock(&self.waiting);
        if waiting.len() + line.len() >= MAX_BUFFERED_BYTES {
            self.lost.fetch_add(1, Ordering::Relaxed);
            return;
        }
        waiting.extend_from_slice(line.as_bytes());
        waiting.push(b'\n');
    }

    /// Takes all lines.
    pub fn take(&self) -> Vec<u8> {
        std::mem::take(&mut lock(&self.waiting))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_an_agent_whole_lines_are_lost_and_counted() {
        let lines = LogBuffer::default();
        let line = "a".repeat(MAX_BUFFERED_BYTES / 4 - 1);
        (0..6).for_each(|_| lines.push(&line));
        assert_eq!((lines.take().len(), lines.lost.load(Ordering::Relaxed)), (MAX_BUFFERED_BYTES, 2));
        lines.push("b");
        assert_eq!(lines.take(), b"b\n");
    }
}
