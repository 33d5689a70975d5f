//! Collects the newest access log entries for one Ingress from the nodes' gateways (ingress proxies), and merges them
//! by time.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_tunnels::Tunnels;
use minipod_proto::v1::AccessLogResponse;
use minipod_routing::control::{AccessLog, AccessLogEntry, GatewayQuery};
use tokio::time::Instant;

use super::nodes::{GatewayNode, NODES_AT_ONCE};

/// Timeout for querying all nodes. It is shorter than the client timeout.
const TIMEOUT: Duration = Duration::from_secs(8);
/// Maximum total size of the entries in the merged response, in bytes. gRPC limits a message to 4 MiB.
const MAX_RESPONSE_BYTES: usize = 2 << 20;
/// Maximum length of a cursor, in bytes. The cursor travels on the node agent's control stream, which a large message
/// would break.
const CURSOR_BYTES: usize = 200;

/// Queries the nodes for the log entries after their cursors. `source` identifies the object that defines the routes.
pub(super) async fn collect(
    tunnels: &Arc<Tunnels>,
    nodes: Vec<GatewayNode>,
    source: &str,
    mut cursors: BTreeMap<String, String>,
) -> Result<AccessLogResponse, ApiError> {
    if let Some(long) = cursors.values().find(|cursor| cursor.len() > CURSOR_BYTES) {
        return Err(ApiError::invalid_field(
            "cursors",
            format!("one has {} bytes, want at most {CURSOR_BYTES}", long.len()),
        ));
    }

    let start = Instant::now();
    let mut queries = Vec::new();
    for node in nodes {
        let cursor = cursors.get(&node.name).cloned().unwrap_or_default();
        let query = GatewayQuery::AccessLog { source: source.to_owned(), cursor };
        let tunnels = Arc::clone(tunnels);
        queries.push(async move {
            let response = node.query(&tunnels, &query, start, TIMEOUT).await.and_then(|json| parse_log(&json));
            (node.name, response)
        });
    }

    let mut responses = stream::iter(queries).buffer_unordered(NODES_AT_ONCE);
    let mut newest = NewestEntries::default();
    let mut problems = BTreeMap::new();
    while let Some((node, response)) = responses.next().await {
        match response {
            Ok(log) => {
                newest.add(&node, log.entries, MAX_RESPONSE_BYTES);
                cursors.insert(node, log.cursor);
            }
            Err(problem) => drop(problems.insert(node, problem)),
        }
    }

    for (node, count) in newest.left_out {
        problems.insert(node, format!("{count} of its older requests do not fit into the response"));
    }
    Ok(AccessLogResponse { entries: newest.entries.into_values().collect(), cursors, problems })
}

fn parse_log(json: &[u8]) -> Result<AccessLog, String> {
    match serde_json::from_slice::<AccessLog>(json) {
        Ok(log) if log.cursor.len() <= CURSOR_BYTES => Ok(log),
        _ => Err("its response is not an access log".to_owned()),
    }
}

/// The newest entries of several nodes, as JSON.
#[derive(Default)]
struct NewestEntries {
    /// Keyed by time, node, and position in the node's response.
    entries: BTreeMap<(u64, Arc<str>, usize), Bytes>,
    bytes: usize,
    /// The number of entries that were too old to fit, by node.
    left_out: BTreeMap<String, usize>,
}

impl NewestEntries {
    fn add(&mut self, node: &str, entries: Vec<AccessLogEntry>, max_bytes: usize) {
        let shared: Arc<str> = node.into();
        for (position, entry) in entries.into_iter().enumerate() {
            let key = (entry.time_ms, Arc::clone(&shared), position);
            // A node must not attribute entries to another node.
            let json = serde_json::to_vec(&AccessLogEntry { node: node.to_owned(), ..entry }).unwrap_or_default();
            self.bytes += json.len();
            self.entries.insert(key, json.into());

            while self.bytes > max_bytes
                && let Some(((_, owner, _), oldest)) = self.entries.pop_first()
            {
                self.bytes -= oldest.len();
                *self.left_out.entry(owner.to_string()).or_default() += 1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_entries_of_all_nodes_stay_in_the_order_of_time() {
        let entry = |time_ms| AccessLogEntry { time_ms, node: "x".into(), ..AccessLogEntry::default() };
        let max_bytes = 4 * serde_json::to_vec(&entry(1)).expect("JSON").len();
        let mut newest = NewestEntries::default();
        newest.add("b", [1, 4, 4].map(entry).into(), max_bytes);
        newest.add("a", [2, 3, 5].map(entry).into(), max_bytes);
        let read =
            newest.entries.values().map(|json| serde_json::from_slice::<AccessLogEntry>(json).expect("an entry"));
        let shown: Vec<String> = read.map(|entry| format!("{}{}", entry.node, entry.time_ms)).collect();
        assert_eq!(shown, ["a3", "b4", "b4", "a5"]);
        assert_eq!(newest.left_out, [("a".to_owned(), 1), ("b".to_owned(), 1)].into());
    }
}
