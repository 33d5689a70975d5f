//! The dashboard's overview of the cluster, a namespace or a node. It shows problems, sites (Ingresses and routes), the
//! node map (a box of pod tiles for each node), apps (top-level workloads), volumes and open ports.

mod apps;
mod node_map;
mod ports;
mod search;
mod tiles;
mod volumes;

use std::collections::BTreeSet;

use maud::{Html, html};

use crate::text::{self, counted, shell_safe_name, truncate_message};
use crate::widgets::{MAX_ITEMS, command, health_counts, more, part, section, state};
use crate::{
    AppName, AppRow, ClusterView, Health, PageFrame, PageRoute, PodTile, PortRow, ProblemReport, ProblemRow, SiteRow,
    ViewPart, VolumeRow, frame, problems, sites,
};

/// With more namespaces than this, the filter becomes a menu.
const NAMESPACES_IN_A_ROW: usize = 6;
const MAX_NAMESPACES: usize = 300;
const MAX_SITES: usize = 8;

/// The objects of a [`ClusterView`] that match the route's namespace, node or search.
struct FilteredCluster<'a> {
    view: &'a ClusterView,
    namespace: Option<&'a str>,
    node: Option<&'a str>,
    is_search: bool,
    pods: Vec<&'a PodTile>,
    apps: Vec<&'a AppRow>,
    sites: Vec<&'a SiteRow>,
    volumes: Vec<&'a VolumeRow>,
    ports: Vec<&'a PortRow>,
}

impl<'a> FilteredCluster<'a> {
    fn new(view: &'a ClusterView, route: &'a PageRoute) -> FilteredCluster<'a> {
        let (namespace, node) = match route {
            PageRoute::Namespace(namespace) => (Some(namespace.as_str()), None),
            PageRoute::Node(node) => (None, Some(node.as_str())),
            _ => (None, None),
        };

        let mut pods: Vec<&PodTile> = view.pods.shown().into_iter().flatten().collect();
        pods.retain(|pod| namespace.is_none_or(|wanted| pod.namespace == wanted));
        pods.retain(|pod| node.is_none_or(|wanted| pod.node == wanted));
        let mut apps: Vec<&AppRow> = view.apps.shown().into_iter().flatten().collect();
        apps.retain(|app| namespace.is_none_or(|wanted| app.name.namespace == wanted));
        let mut sites: Vec<&SiteRow> = view.sites.rows.iter().collect();
        sites.retain(|site| namespace.is_none_or(|wanted| site.namespace == wanted));
        let mut volumes: Vec<&VolumeRow> = view.volumes.iter().collect();
        volumes.retain(|volume| namespace.is_none_or(|wanted| volume.namespace == wanted));
        let mut ports: Vec<&PortRow> = view.ports.shown().into_iter().flat_map(|list| &list.rows).collect();
        ports.retain(|port| namespace.is_none_or(|wanted| port.namespace == wanted));

        if let Some(node) = node {
            let on_node: BTreeSet<&AppName> = pods.iter().filter_map(|pod| pod.app.as_ref()).collect();
            apps.retain(|app| on_node.contains(&app.name));
            sites.retain(|site| site.apps.iter().any(|app| on_node.contains(app)));
            volumes.retain(|volume| volume.node == node);
            ports.retain(|port| port.node == node);
        }

        FilteredCluster { view, namespace, node, is_search: false, pods, apps, sites, volumes, ports }
    }

    fn is_filtered(&self) -> bool {
        self.namespace.is_some() || self.node.is_some() || self.is_search
    }

    fn site_list(&self) -> Html {
        let limit = if self.is_filtered() { MAX_ITEMS } else { MAX_SITES };
        let same_command = format!("minictl get ingresses {}", self.namespace_flag());
        sites::list(&self.view.sites, self.sites.clone(), limit, &same_command)
    }

    /// The namespace flag for a command that lists these objects. A command accepts only one of the user's namespaces.
    fn namespace_flag(&self) -> String {
        let namespace = self.namespace.or(self.view.only_namespaces.first().map(String::as_str));
        namespace.map_or_else(|| "-A".to_owned(), |namespace| format!("-n {}", shell_safe_name(namespace)))
    }

    /// A cluster-scoped problem matches every filter, unless it belongs to another node.
    fn problems(&self, report: &'a ProblemReport) -> Vec<&'a ProblemRow> {
        let mut routes = BTreeSet::new();
        if let Some(node) = self.node {
            routes.insert(PageRoute::Node(node.to_owned()));
            routes.extend(self.pods.iter().map(|pod| PageRoute::pod(&pod.namespace, &pod.name)));
            routes.extend(self.apps.iter().map(|app| PageRoute::App(app.name.clone())));
        }

        let mut rows: Vec<&ProblemRow> = report.rows.iter().collect();
        rows.retain(|row| row.namespace.is_empty() || self.namespace.is_none_or(|wanted| row.namespace == wanted));
        rows.retain(|row| self.node.is_none() || row.route.as_ref().is_none_or(|route| routes.contains(route)));
        rows
    }

    /// Whether the node map shows an unhealthy pod or node that no listed problem links to.
    fn has_unlisted_failure(&self, rows: &[&ProblemRow]) -> bool {
        let listed: BTreeSet<&PageRoute> = rows.iter().filter_map(|row| row.route.as_ref()).collect();
        let has_node = |name: &str| listed.contains(&PageRoute::Node(name.to_owned()));
        let has_pod = |pod: &PodTile| {
            has_node(&pod.node)
                || listed.contains(&PageRoute::pod(&pod.namespace, &pod.name))
                || pod.app.clone().is_some_and(|app| listed.contains(&PageRoute::App(app)))
        };

        let is_shown = |name: &str| !self.is_filtered() || self.node == Some(name);
        let mut nodes = self.view.nodes.shown().into_iter().flatten();
        nodes.any(|node| node.state.health == Health::Failing && is_shown(&node.name) && !has_node(&node.name))
            || self.pods.iter().any(|pod| pod.state.health.is_unhealthy() && !has_pod(pod))
    }
}

/// Renders the cluster view, filtered by namespace, node or search if the route specifies one.
pub fn cluster_view(frame: &PageFrame, view: &ClusterView, route: &PageRoute) -> String {
    if let PageRoute::Search(query) = route {
        return search::results(frame, view, query);
    }

    let filtered = FilteredCluster::new(view, route);
    let (kind, title) = match (filtered.namespace, filtered.node) {
        (Some(namespace), _) => ("namespace", namespace),
        (_, Some(node)) => ("node", node),
        _ if view.only_namespaces.is_empty() => ("", "Cluster"),
        _ if view.only_namespaces.len() == 1 => ("namespace", view.only_namespaces[0].as_str()),
        _ => ("", "Your namespaces"),
    };

    let is_known = view.pods.shown().is_some() && view.apps.shown().is_some();
    let is_empty = is_known && filtered.node.is_none() && filtered.pods.is_empty() && filtered.apps.is_empty();
    let problems_command =
        filtered.namespace.map(|namespace| format!(" -n {}", shell_safe_name(namespace))).unwrap_or_default();
    let problems = part(&view.problems, "the problems", |report| problem_summary(frame, &filtered, report));
    let content = html! {
        div.head id="head" {
            div {
                h1 { (title) @if !kind.is_empty() { " " small { (kind) } } }
                @if !filtered.pods.is_empty() {
                    p.census {
                        strong { (counted(filtered.pods.len(), "pod")) } " "
                        (health_counts(filtered.pods.iter().map(|pod| pod.state.health)))
                    }
                }
            }
            @if filtered.node.is_none() { (namespace_filter(&filtered)) }
        }
        (section("problems", "Problems", &format!("minictl problems{problems_command}"), problems))
        @if is_empty { (first_steps(&filtered)) }
        (filtered.site_list())
        (node_map::nodes(&filtered))
        @if !is_empty { (apps::table(&filtered)) }
        (volumes::list(&filtered))
        (ports::table(&filtered))
    };
    frame::framed(frame, title, &[], content)
}

/// Renders the problems, and a hint if no alert receiver (`AlarmTarget`) exists. The view reports no problems only if
/// that is certain: `caveats` lists reasons why the report may be incomplete.
fn problem_summary(frame: &PageFrame, filtered: &FilteredCluster, report: &ProblemReport) -> Html {
    let rows = filtered.problems(report);
    let (elsewhere, left_out) = match filtered.is_filtered() {
        true => ((report.rows.len() - rows.len()).saturating_add(report.left_out), 0),
        false => (0, report.left_out),
    };
    let is_certain = frame.outage.is_none() && report.caveats.is_empty() && report.left_out == 0;
    let is_whole = !filtered.is_filtered() && filtered.view.only_namespaces.is_empty();
    let delay = (report.left_out == 0 && filtered.has_unlisted_failure(&rows))
        .then_some("A fault of a pod or a node becomes a problem only when it lasts.");
    html! {
        @if !rows.is_empty() {
            (problems::list(rows, left_out))
            @if let Some(delay) = delay { p.note { (delay) } }
        } @else {
            @if is_certain {
                p.card.all-well {
                    (state(Health::Good, if is_whole { "No problems" } else { "No problems here" }))
                    @if let Some(delay) = delay { " " span.quiet { (delay) } }
                }
            }
            // The CSS shows this sentence instead of the one above while minictl is unreachable.
            p.absent.if-stale[is_certain] { "It is not known whether there are problems now." }
        }
        @for caveat in report.caveats.iter().take(MAX_ITEMS) {
            p.note { (state(Health::Warning, &format!("The list may be incomplete: {}", truncate_message(caveat)))) }
        }
        @if elsewhere > 0 { p.note { a href="/" { "The cluster has " (counted(elsewhere, "other problem")) } } }
        @if report.lacks_alert_target && is_whole {
            p.note { "The cluster sends no alerts yet. " (command("minictl alerts add NAME URL")) }
        }
    }
}

fn namespace_filter(filtered: &FilteredCluster) -> Html {
    let view = filtered.view;
    let mut namespaces: BTreeSet<&String> = view.only_namespaces.iter().collect();
    namespaces.extend(view.pods.shown().into_iter().flatten().map(|pod| &pod.namespace));
    namespaces.extend(view.apps.shown().into_iter().flatten().map(|app| &app.name.namespace));
    let mut namespaces = Vec::from_iter(namespaces);
    namespaces.sort_by_key(|namespace| text::natural_order(namespace));

    let links = html! {
        a href="/" aria-current=[filtered.namespace.is_none().then_some("page")] { "All" }
        @for namespace in namespaces.iter().take(MAX_NAMESPACES) {
            @let current = (filtered.namespace == Some(namespace.as_str())).then_some("page");
            @let href = PageRoute::Namespace((*namespace).clone()).href();
            a href=(href) aria-current=[current] data-key=(namespace) title=(namespace) { (namespace) }
        }
    };
    html! {
        @if namespaces.len() > NAMESPACES_IN_A_ROW {
            details.menu id="namespaces" {
                summary { (text::number(namespaces.len())) " namespaces" }
                nav.card aria-label="Namespaces" { (links) (more(namespaces.len(), MAX_NAMESPACES, "namespace")) }
            }
        } @else if namespaces.len() > 1 || filtered.namespace.is_some() {
            nav.tabs aria-label="Namespaces" { (links) }
        }
    }
}

fn first_steps(filtered: &FilteredCluster) -> Html {
    let flag = filtered.namespace_flag();
    let flag = if flag == "-A" { String::new() } else { format!(" {flag}") };
    let steps = [
        ("Start a web server", format!("minictl create deployment web --image=nginx{flag}")),
        ("Apply Kubernetes' manifests", format!("minictl apply -f app.yaml{flag}")),
        ("Run a compose file", format!("minictl compose up{flag}")),
    ];

    let lacks_nodes = matches!(&filtered.view.nodes, ViewPart::Shown(nodes) if nodes.is_empty());
    html! {
        section.card.welcome id="welcome" aria-labelledby="welcome-title" {
            h2 id="welcome-title" { "Nothing runs here yet" }
            p.quiet {
                @if lacks_nodes { "Add a node first. Then start an app" } @else { "Start an app" }
                " in a terminal, and its pods appear on this page."
            }
            ul { @for (title, step) in &steps { li { h3 { (title) } (command(step)) } } }
        }
    }
}
