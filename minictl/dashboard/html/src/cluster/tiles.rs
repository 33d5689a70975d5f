//! Renders the pods inside one box of the dashboard's node map.
//!
//! An unhealthy pod gets a line with its name. The others are tiles, grouped by app (top-level workload). If there are
//! too many, one *stack* represents all pods of an app that have the same state.
//!
//! The Tab key skips an app's tiles, because the app view links to each of its pods.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use maud::{Html, html};

use crate::text::{self, counted, natural_order, truncate_message};
use crate::{AppName, Health, PageRoute, PodTile};

/// The memory thresholds for tile sizes, in MiB. There is a CSS class for each size.
const SIZE_STEPS_MIB: [u64; 6] = [32, 128, 256, 512, 1_024, 4_096];

/// Display limits for one node's box.
#[derive(Clone, Copy)]
pub(super) struct TileLimits {
    /// The maximum number of pods that get their own line.
    pub named: usize,
    /// The maximum number of other pods that get their own tile. Beyond that, the box shows stacks.
    pub single: usize,
    /// The maximum number of per-app stacks. The remaining pods share one stack per state.
    pub stacks: usize,
}

/// Shows each pod once. With `names_all`, healthy pods get a line too.
pub(super) fn pods(pods: &[&PodTile], limits: TileLimits, names_all: bool) -> Html {
    let mut pods = pods.to_vec();
    pods.sort_by_key(|pod| {
        (pod.state.health.urgency(), &pod.namespace, pod.app.as_ref().map(app_order), natural_order(&pod.name))
    });
    let named = pods.iter().take(limits.named).take_while(|pod| names_all || pod.state.health.is_unhealthy()).count();
    let (named, rest) = pods.split_at(named);
    html! {
        @if !named.is_empty() { ul.named data-key="named" { @for pod in named { (named_pod(pod)) } } }
        @if rest.len() > limits.single {
            ul.groups data-key="stacks" { (stacks(rest, limits.stacks)) }
        } @else if !rest.is_empty() {
            ul.groups data-key="groups" {
                @for group in rest.chunk_by(|one, next| one.app.is_some() && one.app == next.app) { (app_group(group)) }
            }
        }
    }
}

/// The sort key of the app table.
fn app_order(app: &AppName) -> (&str, (&str, usize, &str), &str) {
    (&app.namespace, natural_order(&app.name), &app.kind)
}

fn href(pod: &PodTile) -> String {
    PageRoute::pod(&pod.namespace, &pod.name).href()
}

fn size(pod: &PodTile) -> usize {
    SIZE_STEPS_MIB.iter().filter(|step| pod.memory_bytes >> 20 >= **step).count()
}

fn description(pod: &PodTile) -> String {
    let memory = if pod.memory_bytes > 0 { format!(", {}", text::memory(pod.memory_bytes)) } else { String::new() };
    format!("{} in {}: {}{memory}", pod.name, pod.namespace, truncate_message(&pod.state.text))
}

fn tile(pod: &PodTile, is_tab_stop: bool) -> Html {
    let href = href(pod);
    let description = description(pod);
    html! {
        a.tile.(pod.state.health.class()) data-size=(size(pod)) href=(href) data-key=(pod.name) title=(description)
            aria-label=(description) tabindex=[(!is_tab_stop).then_some(-1)] {
            // Abbreviated, as in `1.5G`, because the full unit does not fit.
            @if size(pod) >= 2 { span { (text::memory(pod.memory_bytes).replace(' ', "").trim_end_matches("iB")) } }
        }
    }
}

fn named_pod(pod: &PodTile) -> Html {
    html! {
        li.(pod.state.health.class()) data-key=(href(pod)) {
            (tile(pod, false))
            p {
                a href=(href(pod)) title=(description(pod)) { (pod.name) } " "
                span {
                    strong { (truncate_message(&pod.state.text)) }
                    @if pod.restarts > 0 { ", " (counted(pod.restarts as usize, "restart")) }
                }
            }
        }
    }
}

/// The pods of one app, or one pod without an app.
fn app_group(pods: &[&PodTile]) -> Html {
    let Some(first) = pods.first() else { return html! {} };
    let (name, href) = first.app.as_ref().map_or_else(|| (&first.name, href(first)), |app| (&app.name, app.href()));
    html! {
        li data-key={ (href) " " (first.state.health.urgency().class()) } {
            a.label href=(href) title={ (name) " in " (first.namespace) } tabindex="-1" { (name) }
            div { @for pod in pods { (tile(pod, pod.app.is_none())) } }
        }
    }
}

fn stacks(pods: &[&PodTile], limit: usize) -> Html {
    let mut counts = BTreeMap::<(Option<&AppName>, Health), usize>::new();
    for pod in pods {
        *counts.entry((pod.app.as_ref(), pod.state.health)).or_default() += 1;
    }

    let mut stacks = Vec::from_iter(counts);
    stacks.sort_by_key(|((app, health), count)| (app.is_none(), health.urgency(), Reverse(*count), app.map(app_order)));
    let of_apps = stacks.iter().take(limit).take_while(|((app, _), _)| app.is_some()).count();
    let mut others = BTreeMap::<Health, usize>::new();
    for ((_, health), count) in stacks.split_off(of_apps) {
        *others.entry(health).or_default() += count;
    }

    stacks.extend(others.into_iter().map(|(health, count)| ((None, health), count)));
    stacks.sort_by_key(|((_, health), _)| health.urgency());
    let node = PageRoute::Node(pods.first().map(|pod| pod.node.clone()).unwrap_or_default()).href();
    html! {
        @for ((app, health), count) in stacks {
            @let (name, href) = app.map_or_else(|| ("others", node.clone()), |app| (&app.name, app.href()));
            @let description = format!("{name}: {} {}", counted(count, "pod"), health.words());
            li data-key={ (href) " " (health.class()) } {
                span.label aria-hidden="true" title=(name) { (name) }
                div {
                    a.tile.stack.(health.class()) href=(href) title=(description) aria-label=(description)
                        tabindex="-1" { "×" (text::number(count)) }
                }
            }
        }
    }
}
