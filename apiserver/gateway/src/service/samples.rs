//! Collects the sampled requests of some Services from the nodes' gateways (ingress proxies), for guarded rollouts.

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt, stream};
use minipod_api_types::ClusterView;
use minipod_apiserver_gateway_rules::table::GatewayTable;
use minipod_apiserver_nodes::gateway::GatewayTables;
use minipod_apiserver_tunnels::Tunnels;
use minipod_decisions::node_queries::SampledRequests;
use minipod_proto::v1::Time;
use minipod_routing::{control::GatewayQuery, samples::EndpointSamples, table::BACKEND_PREFIX};
use tokio::time::Instant;

use super::nodes::{self, NODES_AT_ONCE};

/// Timeout for querying all nodes. The verdict does without a node that hangs.
const TIMEOUT: Duration = Duration::from_secs(2);
/// A gateway reads at most 4 KiB of a query, and a backend's name has up to 191 bytes.
const MAX_BACKENDS: usize = 20;
/// The samples of all nodes together: about 1 MB of JSON.
const MAX_SAMPLES: usize = 20_000;

/// What the gateways have sampled for these Services since a time. No node is asked unless a route leads to one of
/// them. A node that does not respond is left out.
pub async fn sample_requests(
    tables: &GatewayTables,
    view: &(impl ClusterView + Sync),
    tunnels: &Arc<Tunnels>,
    services: &[String],
    since_ms: i64,
) -> SampledRequests {
    let taken_ms = Time::from(minipod_clock::now()).unix_ms();
    let mut sampled = SampledRequests { taken_ms, endpoints: Vec::new() };
    let Some(table) = tables.borrow().clone() else { return sampled };
    let backends = backends_of(&table, services);
    if backends.is_empty() {
        return sampled;
    }

    let nodes = nodes::with_gateway(view, &table);
    drop(table);
    let query = GatewayQuery::Samples {
        backends,
        max_age_ms: u64::try_from(taken_ms.saturating_sub(since_ms)).unwrap_or(0),
        limit: MAX_SAMPLES / nodes.len().max(1),
    };

    let start = Instant::now();
    let mut queries = Vec::new();
    for node in nodes {
        let query = query.clone();
        let tunnels = Arc::clone(tunnels);
        queries.push(async move {
            let json = node.query(&tunnels, &query, start, TIMEOUT).await.ok()?;
            serde_json::from_slice::<Vec<EndpointSamples>>(&json).ok()
        });
    }

    let mut reports = stream::iter(queries).buffer_unordered(NODES_AT_ONCE);
    while let Some(report) = reports.next().await {
        sampled.endpoints.extend(report.unwrap_or_default());
    }
    sampled
}

/// The names of the backends for the ports of these Services.
fn backends_of(table: &GatewayTable, services: &[String]) -> Vec<String> {
    let mut backends = Vec::new();
    for service in services {
        let prefix: Arc<str> = format!("{BACKEND_PREFIX}{service}:").into();
        let keys = table.rows.range(Arc::clone(&prefix)..).map(|(key, _)| key);
        let of_service = keys.take_while(|key| key.starts_with(&*prefix));
        backends.extend(of_service.map(|key| key[BACKEND_PREFIX.len()..].to_owned()));
    }

    backends.truncate(MAX_BACKENDS);
    backends
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn only_the_ports_of_the_named_services_are_sampled() {
        let mut table = GatewayTable::default();
        for name in ["a/web:80", "a/web:grpc", "a/web-2:80", "a/website:80", "b/web:80"] {
            table.set_row(format!("{BACKEND_PREFIX}{name}").into(), Some(&Bytes::new()));
        }

        assert_eq!(backends_of(&table, &["a/db".to_owned(), "a/web".to_owned()]), ["a/web:80", "a/web:grpc"]);
    }
}
