//! Collects the dashboard's sites: Ingresses and routes, with their requests in the last hour.

use std::collections::BTreeMap;
use std::rc::Rc;

use minictl_core::error::CliError;
use minipod_dashboard_html::{Health, SiteList, SiteMinute, SiteRow, StateText, ViewPart};
use minipod_proto::Kind;
use minipod_proto::v1::{TrafficMinute, TrafficReport, TrafficRequest};

use super::addresses::AddressIndex;
use super::cache::RefreshPolicy;
use super::links::{AppLinks, ObjectName};
use super::problems::{self, ProblemIndex};
use super::sources::{ViewContext, items_of, map_part};

/// The API server asks every gateway, so each node lengthens the refresh interval by this much.
const INTERVAL_PER_NODE_MS: u64 = 50;

/// The request history of the sites that the user may read. An empty `namespace` means all.
pub async fn traffic(context: &ViewContext<'_>, namespace: &str) -> ViewPart<Rc<TrafficReport>> {
    let nodes = context.objects(&context.caches.nodes, Kind::Node).await;
    let interval_ms = RefreshPolicy::SLOW.interval_ms + INTERVAL_PER_NODE_MS * items_of(&nodes).len() as u64;
    let policy = RefreshPolicy { interval_ms, ..RefreshPolicy::SLOW };

    let client = context.sources.connection.client.clone();
    let request = TrafficRequest { namespace: namespace.to_owned(), ..TrafficRequest::default() };
    let call = async move { client.traffic(request).await.map_err(CliError::from) };
    context.part(context.caches.traffic.fetch(namespace.to_owned(), policy, call).await)
}

/// The sites in `addresses`, and all others that have requests or a problem.
pub fn list(
    traffic: &ViewPart<Rc<TrafficReport>>,
    addresses: &AddressIndex<'_>,
    links: &AppLinks,
    problems: &ProblemIndex,
) -> SiteList {
    let mut sites = BTreeMap::<ObjectName, SiteRow>::new();
    for (name, urls) in addresses.sites() {
        sites.entry(name).or_default().urls = urls;
    }
    for route in traffic.shown().into_iter().flat_map(|report| &report.routes) {
        let name = ObjectName::new(&route.kind, &route.namespace, &route.name);
        sites.entry(name).or_default().minutes = route.minutes.iter().map(site_minute).collect();
    }
    for name in problems.objects().filter(|name| name.is_site()) {
        sites.entry(name.clone()).or_default();
    }

    let is_complete = traffic.shown().is_some_and(|report| report.node_errors.is_empty());
    let rows = sites.into_iter().map(|(name, site)| SiteRow {
        object: name.with_kind(),
        apps: links.apps_of(&name),
        state: problems.worst_of(&name).map_or_else(|| activity(&site.minutes, is_complete), problems::as_state),
        namespace: name.namespace,
        ..site
    });
    SiteList {
        rows: rows.collect(),
        missing_nodes: map_part(traffic, |report| report.node_errors.keys().cloned().collect()),
    }
}

fn site_minute(minute: &TrafficMinute) -> SiteMinute {
    SiteMinute {
        requests: minute.requests,
        errors: minute.server_errors,
        total_latency_micros: minute.total_latency_micros,
        max_latency_micros: minute.max_latency_micros,
    }
}

/// The state of a site without a problem. Only the API server decides whether errors are a fault.
fn activity(minutes: &[SiteMinute], is_complete: bool) -> StateText {
    match minutes.iter().rfind(|minute| minute.requests > 0) {
        Some(latest) if latest.errors < latest.requests => StateText::new(Health::Good, "responding"),
        Some(_) => StateText::new(Health::Neutral, "the latest requests failed"),
        None if is_complete => StateText::new(Health::Neutral, "no recent requests"),
        None => StateText::default(),
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{Problem, ProblemList, RouteTraffic};

    use super::*;

    fn route(name: &str, server_errors: u64) -> RouteTraffic {
        let minutes =
            vec![TrafficMinute { requests: 5, server_errors, ..Default::default() }, TrafficMinute::default()];
        RouteTraffic { kind: "HTTPRoute".into(), name: name.into(), minutes, ..RouteTraffic::default() }
    }

    fn problem(name: &str) -> Problem {
        Problem {
            kind: "RouteFailing".into(),
            object_kind: "HTTPRoute".into(),
            name: name.into(),
            ..Problem::default()
        }
    }

    #[test]
    fn a_site_is_green_only_if_it_responds_and_has_no_problem() {
        let report = TrafficReport { routes: vec![route("a", 1), route("b", 5), route("c", 0)], ..Default::default() };
        let found = ProblemList { problems: vec![problem("c")], pending: vec![problem("d")], ..Default::default() };
        let links = AppLinks::default();
        let problems = ProblemIndex::new(&found, &links);

        let sites = list(&ViewPart::Shown(Rc::new(report)), &AddressIndex::default(), &links, &problems);
        let states = sites.rows.iter().map(|site| (site.object.as_str(), site.state.health, site.state.text.as_str()));
        let expected = [
            ("httproute/a", Health::Good, "responding"),
            ("httproute/b", Health::Neutral, "the latest requests failed"),
            ("httproute/c", Health::Warning, "RouteFailing"),
            ("httproute/d", Health::Warning, "RouteFailing (pending)"),
        ];
        assert_eq!(Vec::from_iter(states), expected);
    }
}
