//! The container cards in the dashboard's pod view, with CPU and memory charts.

use maud::{Html, html};

use crate::text::{self, counted, truncate_message};
use crate::widgets::{MAX_ITEMS, more, part, state_of};
use crate::{ContainerCard, PodView};

/// The maximum number of points in a chart. In a longer series, each point is the peak of several samples.
const MAX_POINTS: usize = 120;
/// The y-axis extends to this multiple of the limit or the peak.
const HEADROOM: f64 = 1.1;
/// Without a limit, the y-axis extends to at least these values, so that an idle container does not look busy.
const LOWEST_TOP_MILLIS: u64 = 100;
const LOWEST_TOP_BYTES: u64 = 32 << 20;

pub(super) fn list(view: &PodView) -> Html {
    html! {
        div.card {
            ul.items { @for container in view.containers.iter().take(MAX_ITEMS) { (card(container)) } }
            (more(view.containers.len(), MAX_ITEMS, "container"))
        }
        (part(&view.usage, "the use of CPU and memory", |()| html! {}))
    }
}

fn card(container: &ContainerCard) -> Html {
    let cpu: Vec<_> = container.samples.iter().map(|sample| (sample.at_ms, sample.cpu_millis)).collect();
    let memory: Vec<_> = container.samples.iter().map(|sample| (sample.at_ms, sample.memory_bytes)).collect();
    html! {
        li data-key=(container.name) {
            div.title {
                h3 { (container.name) }
                @if !container.role.is_empty() { span.badge { (container.role) } }
                @if container.restarts > 0 { span.quiet { (counted(container.restarts as usize, "restart")) } }
                (state_of(&container.state))
            }
            p.image { (truncate_message(&container.image)) }
            @if !container.samples.is_empty() {
                div.gauges {
                    (chart("CPU", &cpu, container.cpu_limit_millis, LOWEST_TOP_MILLIS, text::cpu))
                    (chart("Memory", &memory, container.memory_limit_bytes, LOWEST_TOP_BYTES, text::memory))
                }
            }
        }
    }
}

/// `series` has the time and the value of each sample.
fn chart(title: &str, series: &[(u64, u64)], limit: Option<u64>, lowest_top: u64, amount: fn(u64) -> String) -> Html {
    let (Some(&(first_ms, _)), Some(&(last_ms, latest))) = (series.first(), series.last()) else { return html! {} };
    let peak = series.iter().map(|(_, value)| *value).max().unwrap_or_default();
    let top = peak.max(limit.unwrap_or(lowest_top)).max(1) as f64 * HEADROOM;
    let span_ms = last_ms.saturating_sub(first_ms);
    let mut points = Vec::new();
    for samples in series.chunks(series.len().div_ceil(MAX_POINTS)) {
        let (at_ms, value) = samples.iter().copied().max_by_key(|(_, value)| *value).unwrap_or_default();
        let x = (at_ms.saturating_sub(first_ms) as f64 * 100.0 / span_ms.max(1) as f64).min(100.0);
        points.push(format!("{x:.1},{}", height(value, top)));
    }

    points.push(format!("100,{}", height(latest, top)));
    let points = points.join(" ");
    html! {
        div.gauge.chart.full[limit.is_some_and(|limit| latest as f64 >= limit as f64 * 0.9)] {
            p {
                span.quiet { (title) } " "
                span {
                    strong { (amount(latest)) }
                    span.quiet { @if let Some(limit) = limit { ", limit " (amount(limit)) } @else { ", no limit" } }
                }
            }
            svg viewBox="0 0 100 100" preserveAspectRatio="none" aria-hidden="true" {
                polygon points={ "0,100 0," (height(series[0].1, top)) " " (points) " 100,100" } {}
                polyline points={ "0," (height(series[0].1, top)) " " (points) } {}
                @if let Some(y) = limit.map(|limit| height(limit, top)) { line x2="100" y1=(y) y2=(y) {} }
            }
            p.quiet {
                span { @if span_ms > 0 { "last " (text::duration(span_ms as f64)) } @else { "now" } } " "
                span { "peak " (amount(peak)) }
            }
        }
    }
}

/// A value's y coordinate, measured from the top of the chart.
fn height(value: u64, top: f64) -> String {
    format!("{:.1}", 100.0 - value as f64 * 100.0 / top)
}
