//! Collects the recent requests of Ingresses and routes from the nodes' gateways (ingress proxies), and sums them.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::{StreamExt, stream};
use minipod_apiserver_gateway_rules::explain::{self, ExplanationInputs, MatchedRule, subject_of};
use minipod_apiserver_tunnels::Tunnels;
use minipod_proto::v1::{ProblemSubject, RouteTraffic, TrafficMinute, TrafficReport, route_explanation::Step};
use minipod_routing::{
    control::GatewayQuery,
    traffic::{FailureStreak, GatewayTraffic, HISTORY_MINUTES, MAX_REPORTED_ROUTES, RequestCounts},
};
use tokio::time::Instant;

use super::nodes::{GatewayNode, NODES_AT_ONCE};

/// Timeout for querying all nodes. A node that hangs must not hold up the dashboard or `minictl why`.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of failure streaks that are kept of all nodes. Only a few are shown.
const MAX_STREAKS: usize = 10_000;

/// The sum of the gateways' reports.
#[derive(Default)]
pub(super) struct ClusterTraffic {
    /// By source. The oldest minute is first.
    minutes: BTreeMap<String, Vec<RequestCounts>>,
    streaks: Vec<FailureStreak>,
    node_errors: BTreeMap<String, String>,
}

impl ClusterTraffic {
    /// Queries the nodes for the traffic of these sources.
    pub async fn collect(
        tunnels: &Arc<Tunnels>,
        nodes: Vec<GatewayNode>,
        sources: &BTreeSet<String>,
    ) -> ClusterTraffic {
        let mut traffic = ClusterTraffic::default();
        let Some(prefix) = common_prefix(sources) else { return traffic };

        let start = Instant::now();
        let mut queries = Vec::new();
        for node in nodes {
            let query = GatewayQuery::Traffic { prefix: prefix.clone() };
            let tunnels = Arc::clone(tunnels);
            queries.push(async move {
                let response = node.query(&tunnels, &query, start, TIMEOUT).await;
                (node.name, response)
            });
        }

        let mut responses = stream::iter(queries).buffer_unordered(NODES_AT_ONCE);
        while let Some((node, response)) = responses.next().await {
            match response.and_then(|json| parse_report(&json)) {
                Ok(report) => traffic.include(report, sources),
                Err(error) => drop(traffic.node_errors.insert(node, error)),
            }
        }
        traffic
    }

    fn include(&mut self, report: GatewayTraffic, sources: &BTreeSet<String>) {
        for route in report.routes.into_iter().filter(|route| sources.contains(&route.source)) {
            let minutes =
                self.minutes.entry(route.source).or_insert_with(|| vec![RequestCounts::default(); HISTORY_MINUTES]);
            for (age, counts) in route.minutes.iter().filter(|(age, _)| *age < HISTORY_MINUTES) {
                minutes[HISTORY_MINUTES - 1 - age].merge(counts);
            }
        }

        self.streaks.extend(report.streaks.into_iter().filter(|streak| sources.contains(&streak.source)));
        self.streaks.truncate(MAX_STREAKS);
    }

    /// The `responses` steps of an explanation. See [`FailureStreak::is_current`] for `haste`.
    pub fn steps(&self, facts: &ExplanationInputs, rules: &[MatchedRule], haste: u32) -> Vec<Step> {
        let mut steps = Vec::new();
        for matched in rules {
            let streaks = self.streaks.iter().filter(|streak| matched.covers(streak) && streak.is_current(haste));
            let minutes = self.minutes.get(&matched.source).map_or(&[][..], Vec::as_slice);
            steps.extend(explain::responses(facts, minutes, streaks.collect()));
        }

        if let Some((node, error)) = self.node_errors.first_key_value() {
            let others = match self.node_errors.len() - 1 {
                0 => String::new(),
                count => format!(" and {count} more"),
            };
            let text = format!("the requests at node {node}{others} are not known: {error}");
            steps.push(Step { name: "responses".to_owned(), text, is_warning: true, ..Step::default() });
        }
        steps
    }

    /// The response to `Gateway.Traffic`, with the busiest routes first.
    pub fn into_report(self) -> TrafficReport {
        let mut all = Vec::from_iter(self.minutes);
        all.sort_by_cached_key(|(_, minutes)| {
            Reverse(minutes.iter().map(|minute| minute.requests).fold(0, u64::saturating_add))
        });

        let routes = all.iter().take(MAX_REPORTED_ROUTES).map(|(source, minutes)| {
            let ProblemSubject { kind, namespace, name } = subject_of(source);
            RouteTraffic { kind, namespace, name, minutes: minutes.iter().map(to_message).collect() }
        });
        TrafficReport { routes: routes.collect(), node_errors: self.node_errors }
    }
}

fn parse_report(json: &[u8]) -> Result<GatewayTraffic, String> {
    serde_json::from_slice(json).map_err(|_| "its response is not a traffic report".to_owned())
}

fn to_message(counts: &RequestCounts) -> TrafficMinute {
    TrafficMinute {
        requests: counts.requests,
        client_errors: counts.client_errors,
        server_errors: counts.server_errors.saturating_add(counts.grpc_errors),
        total_latency_micros: counts.total_latency_us,
        max_latency_micros: counts.max_latency_us,
    }
}

/// `None` without any source.
fn common_prefix(sources: &BTreeSet<String>) -> Option<String> {
    let pairs = sources.first()?.chars().zip(sources.last()?.chars());
    Some(pairs.map_while(|(first, last)| (first == last).then_some(first)).collect())
}

#[cfg(test)]
mod tests {
    use minipod_routing::traffic::RouteHistory;

    use super::*;

    #[test]
    fn the_report_sums_the_nodes_and_has_only_the_permitted_routes() {
        let permitted = BTreeSet::from(["a/HTTPRoute/api".to_owned(), "a/shop".to_owned()]);
        assert_eq!(common_prefix(&permitted).as_deref(), Some("a/"));

        let mut traffic = ClusterTraffic::default();
        for max_latency_us in [9, 5] {
            let counts = RequestCounts { requests: 2, max_latency_us, ..RequestCounts::default() };
            let minutes = vec![(0, counts), (59, counts), (usize::MAX, counts)];
            let routes = ["a/HTTPRoute/api", "a/secret", "b/shop"]
                .map(|source| RouteHistory { source: source.to_owned(), minutes: minutes.clone() });
            let streaks = vec![FailureStreak { source: "b/shop".to_owned(), ..FailureStreak::default() }];
            traffic.include(GatewayTraffic { routes: routes.into(), streaks }, &permitted);
        }
        assert!(traffic.streaks.is_empty());

        let report = traffic.into_report();
        let [route] = &report.routes[..] else { panic!("{report:?}") };
        assert_eq!([&route.kind, &route.namespace, &route.name], ["HTTPRoute", "a", "api"]);
        assert_eq!([0, 1, 59].map(|index| route.minutes[index].requests), [4, 0, 4]);
        assert_eq!(route.minutes[59].max_latency_micros, 9);
    }
}
