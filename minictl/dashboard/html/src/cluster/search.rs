//! The results of the dashboard's search box. The search filters all objects before any list is cut to its limit.

use maud::{Html, html};

use super::{FilteredCluster, apps, ports, volumes};
use crate::text::{counted, natural_order};
use crate::widgets::{MAX_ITEMS, more, node_link, part, section, state_of};
use crate::{ClusterView, NodeBox, PageFrame, ProblemRow, ViewPart, app, frame, problems};

/// The words of a search, in lowercase.
struct SearchTerms(Vec<String>);

impl SearchTerms {
    /// A slash separates words too, so `deployment/web` and `shop/web` both find the app.
    fn new(query: &str) -> SearchTerms {
        SearchTerms(query.to_lowercase().replace('/', " ").split_whitespace().map(str::to_owned).collect())
    }

    /// The items in whose text every word occurs.
    fn select<'a, T>(&self, items: Option<&'a Vec<T>>, text_of: impl Fn(&T) -> String) -> Vec<&'a T> {
        items.into_iter().flatten().filter(|item| self.are_all_in(&text_of(item).to_lowercase())).collect()
    }

    fn are_all_in(&self, text: &str) -> bool {
        self.0.iter().all(|term| text.contains(term))
    }
}

pub(super) fn results(frame: &PageFrame, view: &ClusterView, query: &str) -> String {
    let terms = SearchTerms::new(query);
    let found = filter(view, &terms);
    let nodes = terms.select(view.nodes.shown(), |node| format!("node {} {}", node.name, node.state.text));
    let problems = terms.select(view.problems.shown().map(|report| &report.rows), problem_text);
    let objects = found.sites.len() + found.apps.len() + found.pods.len() + nodes.len() + found.volumes.len();
    let count = problems.len() + objects + found.ports.len();

    let pods_command = format!("minictl get pods -o wide {}", found.namespace_flag());
    let content = html! {
        div.head id="head" {
            div {
                h1 { "Search" }
                p.census role="status" { (counted(count, "result")) " for “" (query) "”" }
            }
        }
        @if !problems.is_empty() { (section("problems", "Problems", "minictl problems", problems::list(problems, 0))) }
        (found.site_list())
        @if !found.apps.is_empty() { (apps::table(&found)) }
        @if !nodes.is_empty() { (section("nodes", "Nodes", "minictl get nodes", node_list(nodes))) }
        @if !found.pods.is_empty() {
            (section("pods", "Pods", &pods_command, app::pod_table(found.pods.clone(), true)))
        }
        (volumes::list(&found))
        @if !found.ports.is_empty() { (ports::table(&found)) }
        (unsearched(&view.problems, "the problems"))
        (unsearched(&view.apps, "the apps"))
        (unsearched(&view.pods, "the pods"))
        (unsearched(&view.nodes, "the nodes"))
    };
    frame::framed(frame, "Search", &[], content)
}

fn filter<'a>(view: &'a ClusterView, terms: &SearchTerms) -> FilteredCluster<'a> {
    FilteredCluster {
        view,
        namespace: None,
        node: None,
        is_search: true,
        pods: terms.select(view.pods.shown(), |pod| {
            format!("pod {} {} {} {}", pod.namespace, pod.name, pod.node, pod.state.text)
        }),
        apps: terms.select(view.apps.shown(), |app| {
            format!("{} {} {} {} {}", app.name.kind, app.name.namespace, app.name.name, app.state, app.urls.join(" "))
        }),
        sites: terms.select(Some(&view.sites.rows), |site| {
            format!("{} {} {} {}", site.object, site.namespace, site.state.text, site.urls.join(" "))
        }),
        volumes: terms.select(Some(&view.volumes), |volume| {
            format!("pvc {} {} {} {} {}", volume.namespace, volume.name, volume.title, volume.node, volume.state.text)
        }),
        ports: terms.select(view.ports.shown().map(|list| &list.rows), |port| {
            format!("port {} {} {} {} {} {}", port.port, port.address, port.scope, port.node, port.via, port.owner)
        }),
    }
}

fn problem_text(row: &ProblemRow) -> String {
    format!("{} {} {} {}", row.kind, row.namespace, row.object, row.cause)
}

/// Says why a list could not be searched.
fn unsearched<T>(list: &ViewPart<T>, subject: &str) -> Html {
    part(list, subject, |_| html! {})
}

fn node_list(mut nodes: Vec<&NodeBox>) -> Html {
    nodes.sort_by_key(|node| natural_order(&node.name));
    html! {
        div.card {
            ul.items {
                @for node in nodes.iter().take(MAX_ITEMS) {
                    li data-key=(node.name) { div.title { h3 { (node_link(&node.name)) } (state_of(&node.state)) } }
                }
            }
            (more(nodes.len(), MAX_ITEMS, "node"))
        }
    }
}
