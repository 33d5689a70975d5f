//! The table of apps (top-level workloads) in the dashboard's cluster view. The sleep column says when an idle app is
//! paused or scaled to zero.

use maud::{Html, html};

use super::FilteredCluster;
use crate::text::{counted, natural_order, truncate_message};
use crate::widgets::{first_address, health_counts, part, section, state, state_of};

const MAX_ROWS: usize = 50;
/// Namespace and node views show more rows, because they are how users reach the apps that the cluster view omits.
const MAX_FILTERED_ROWS: usize = 300;

pub(super) fn table(filtered: &FilteredCluster) -> Html {
    let same_command = format!("minictl get all {}", filtered.namespace_flag());
    section("apps", "Apps", &same_command, part(&filtered.view.apps, "the apps", |_| rows(filtered)))
}

fn rows(filtered: &FilteredCluster) -> Html {
    let mut apps = filtered.apps.clone();
    apps.sort_by_key(|app| {
        (
            app.health.min(app.recoverable.health).urgency(),
            &app.name.namespace,
            natural_order(&app.name.name),
            &app.name.kind,
        )
    });

    let (shown, rest) =
        apps.split_at(apps.len().min(if filtered.is_filtered() { MAX_FILTERED_ROWS } else { MAX_ROWS }));
    let has_namespaces = filtered.namespace.is_none() && filtered.view.only_namespaces.len() != 1;
    let has_urls = shown.iter().any(|app| !app.urls.is_empty());
    let has_sleep = shown.iter().any(|app| !app.sleep.is_empty());
    let has_recovery = shown.iter().any(|app| !app.recoverable.text.is_empty());
    html! {
        @if shown.is_empty() {
            p.absent { "No Deployment, StatefulSet, DaemonSet or Job is here." }
        } @else {
            div.card {
                table.rows {
                    thead { tr {
                        th { "App" }
                        @if has_namespaces { th { "Namespace" } }
                        th { "State" }
                        @if has_urls { th { "Address" } }
                        @if has_sleep { th { "Sleep" } }
                        @if has_recovery { th { "Recoverable" } }
                    } }
                    tbody {
                        @for app in shown {
                            tr data-key=(app.name.href()) {
                                th scope="row" {
                                    a href=(app.name.href()) { (app.name.name) } " " small { (app.name.kind) }
                                }
                                @if has_namespaces { td data-label="Namespace" { (app.name.namespace) } }
                                td.lead { (state(app.health, &app.state)) }
                                @if has_urls { td.wide { (first_address(&app.urls)) } }
                                @if has_sleep { td data-label="Sleep" { (truncate_message(&app.sleep)) } }
                                @if has_recovery { td data-label="Recoverable" { (state_of(&app.recoverable)) } }
                            }
                        }
                    }
                }
                @if !rest.is_empty() {
                    p.more {
                        "and " (counted(rest.len(), "more app")) " " (health_counts(rest.iter().map(|app| app.health)))
                        @if !filtered.is_filtered() { " Search, or choose a namespace to see them." }
                    }
                }
            }
        }
    }
}
