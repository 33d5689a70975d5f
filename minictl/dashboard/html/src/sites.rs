//! The dashboard's list of sites (Ingresses and routes), with graphs of their requests, errors and latency.

use std::fmt::Write as _;

use maud::{Html, html};

use crate::text::{self, counted, natural_order};
use crate::widgets::{first_address, more_to_search, part, section, state_of};
use crate::{SiteList, SiteMinute, SiteRow};

/// A graph has one bar, one unit wide, for each minute.
const MINUTES: usize = 60;
/// A graph's height in SVG units, each about one pixel.
const HEIGHT: u64 = 28;
/// The height of the lowest bar, so that one error among many requests is visible.
const MIN_BAR_HEIGHT: u64 = 2;
/// The request axis extends to at least this value, so that a single visit does not look like full load.
const MIN_REQUEST_AXIS: u64 = 5;
/// The latency axis extends to at least this value, so that a fast site does not look slow.
const MIN_LATENCY_AXIS_MICROS: u64 = 50_000;

/// Renders at most `limit` of `rows`, unhealthy sites first. The section is omitted if there are none.
pub(crate) fn list(sites: &SiteList, mut rows: Vec<&SiteRow>, limit: usize, same_command: &str) -> Html {
    if rows.is_empty() {
        return html! {};
    }

    rows.sort_by_key(|site| {
        (site.state.health.urgency(), site.minutes.is_empty(), &site.namespace, natural_order(&site.object))
    });
    let has_graphs = rows.iter().any(|site| !site.minutes.is_empty());
    let body = html! {
        div.card {
            ul { @for site in rows.iter().take(limit) { (row(site)) } }
            (more_to_search(rows.len(), limit, "site"))
        }
        @if has_graphs {
            p.note { "The graphs show the last hour, with a bar for each minute. Errors are 5xx responses." }
        }
        (part(&sites.missing_nodes, "the request history", |nodes| missing_nodes_note(nodes)))
    };
    section("sites", "Sites", same_command, body)
}

fn missing_nodes_note(nodes: &[String]) -> Html {
    html! {
        @if let Some((first, others)) = nodes.split_first() {
            p.note {
                "Requests through node " (first)
                @if !others.is_empty() { " and " (counted(others.len(), "other node")) }
                " could not be read, and are not counted."
            }
        }
    }
}

fn row(site: &SiteRow) -> Html {
    html! {
        li.site data-key={ (site.namespace) " " (site.object) } {
            div {
                h3 { @if site.urls.is_empty() { (site.object) } @else { (first_address(&site.urls)) } }
                p.origin {
                    (state_of(&site.state)) " "
                    span.quiet {
                        @if let [app] = site.apps.as_slice() {
                            a href=(app.href()) title={ "Show the app " (app.name) } { (site.object) }
                        } @else {
                            (site.object)
                        }
                        " in " (site.namespace)
                    }
                }
            }
            @if !site.minutes.is_empty() { (graphs(&site.minutes[site.minutes.len().saturating_sub(MINUTES)..])) }
        }
    }
}

fn graphs(minutes: &[SiteMinute]) -> Html {
    let requests = Vec::from_iter(minutes.iter().map(|minute| minute.requests));
    let request_count = sum(requests.iter().copied());
    let peak_requests = requests.iter().copied().max().unwrap_or_default();
    let request_axis = peak_requests.max(MIN_REQUEST_AXIS);
    let request_graph = Graph {
        title: "Requests",
        class: "requests",
        figure: text::compact_number(request_count),
        description: format!("{request_count} in the last hour, at most {peak_requests} in a minute"),
        bars: bars(&requests, request_axis),
    };

    // Errors share the axis of the requests, so an outage has the same shape in both graphs.
    let errors = Vec::from_iter(minutes.iter().map(|minute| minute.errors));
    let error_count = sum(errors.iter().copied());
    let error_graph = Graph {
        title: "Errors",
        class: "errors",
        figure: text::format_percentage(error_count, request_count),
        description: match errors.iter().rev().position(|count| *count > 0) {
            None => "none in the last hour".to_owned(),
            Some(0) => format!("{error_count} in the last hour, the latest in this minute"),
            Some(age) => format!("{error_count} in the last hour, the latest {} ago", counted(age, "minute")),
        },
        bars: bars(&errors, request_axis),
    };

    let means = Vec::from_iter(minutes.iter().map(|minute| minute.total_latency_micros / minute.requests.max(1)));
    let mean = latency(sum(minutes.iter().map(|minute| minute.total_latency_micros)) / request_count.max(1));
    let slowest = latency(minutes.iter().map(|minute| minute.max_latency_micros).max().unwrap_or_default());
    let latency_graph = Graph {
        title: "Latency",
        class: "latency",
        description: format!("{mean} on average in the last hour, at most {slowest}"),
        figure: mean,
        bars: bars(&means, means.iter().copied().fold(MIN_LATENCY_AXIS_MICROS, u64::max)),
    };

    html! { div.graphs { (request_graph.render()) (error_graph.render()) (latency_graph.render()) } }
}

struct Graph {
    title: &'static str,
    class: &'static str,
    /// The value for the whole hour.
    figure: String,
    /// The graph in words, for the tooltip and for screen readers.
    description: String,
    /// SVG path data.
    bars: String,
}

impl Graph {
    fn render(&self) -> Html {
        let label = format!("{}: {}", self.title, self.description);
        html! {
            div.gauge.graph.(self.class) title=(label) {
                p { span.quiet { (self.title) } " " strong { (self.figure) } }
                svg viewBox={ "-.5 0 " (MINUTES) " " (HEIGHT) } preserveAspectRatio="none"
                    role="img" aria-label=(label) {
                    path d=(self.bars) {}
                }
            }
        }
    }
}

/// A vertical line for each value above zero. The last value is at the right edge, and `top` fills the height.
fn bars(values: &[u64], top: u64) -> String {
    let mut path = String::new();
    for (position, value) in (MINUTES - values.len()..).zip(values).filter(|(_, value)| **value > 0) {
        let height = (value.saturating_mul(HEIGHT) / top.max(1)).clamp(MIN_BAR_HEIGHT, HEIGHT);
        let _ = write!(path, "M{position} {HEIGHT}v-{height}");
    }
    path
}

fn sum(values: impl Iterator<Item = u64>) -> u64 {
    values.fold(0, u64::saturating_add)
}

fn latency(micros: u64) -> String {
    text::duration(micros as f64 / 1_000.0)
}
