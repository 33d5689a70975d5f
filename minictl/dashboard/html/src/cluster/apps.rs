//! The table of apps in the dashboard's cluster view. Each Compose project or namespace has a line with its status, and
//! then a row for each of its top-level workloads. The sleep column says when an idle one is paused or scaled to zero.

use maud::{Html, html};

use super::FilteredCluster;
use crate::text::{counted, natural_order, truncate_message};
use crate::widgets::{first_address, health_counts, part, section, state, state_of};
use crate::{AppGroup, AppRow, PageRoute};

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
    let columns = Columns {
        has_urls: shown.iter().any(|app| !app.urls.is_empty()),
        has_sleep: shown.iter().any(|app| !app.sleep.is_empty()),
        has_recovery: shown.iter().any(|app| !app.recoverable.text.is_empty()),
    };
    html! {
        @if shown.is_empty() {
            p.absent { "No Deployment, StatefulSet, DaemonSet or Job is here." }
        } @else {
            div.card {
                table.rows {
                    thead { tr {
                        th { "Service or workload" }
                        th { "State" }
                        @if columns.has_urls { th { "Address" } }
                        @if columns.has_sleep { th { "Sleep" } }
                        @if columns.has_recovery { th { "Recoverable" } }
                    } }
                    @for members in grouped(shown) { (group(&members, &filtered.view.groups, columns)) }
                }
                @if !rest.is_empty() {
                    p.more {
                        "and " (counted(rest.len(), "more workload")) " "
                        (health_counts(rest.iter().map(|app| app.health)))
                        @if !filtered.is_filtered() { " Search, or choose a namespace to see them." }
                    }
                }
            }
        }
    }
}

/// The optional columns.
#[derive(Clone, Copy)]
struct Columns {
    has_urls: bool,
    has_sleep: bool,
    has_recovery: bool,
}

impl Columns {
    fn count(self) -> usize {
        2 + usize::from(self.has_urls) + usize::from(self.has_sleep) + usize::from(self.has_recovery)
    }
}

/// The namespace of a row, and whether it belongs to the project there.
fn group_key(app: &AppRow) -> (&str, bool) {
    (&app.name.namespace, app.is_service)
}

/// The groups are in the order of their first rows, so one with an unhealthy workload comes first.
fn grouped<'a>(apps: &[&'a AppRow]) -> Vec<Vec<&'a AppRow>> {
    let mut groups: Vec<Vec<&AppRow>> = Vec::new();
    for &app in apps {
        match groups.iter_mut().find(|members| group_key(members[0]) == group_key(app)) {
            Some(members) => members.push(app),
            None => groups.push(vec![app]),
        }
    }

    groups
}

fn group(members: &[&AppRow], statuses: &[AppGroup], columns: Columns) -> Html {
    let (namespace, is_project) = group_key(members[0]);
    let kind = if is_project { "project" } else { "namespace" };
    let status = statuses.iter().find(|status| status.namespace == namespace && status.is_project == is_project);

    html! {
        tbody data-key={ (kind) " " (namespace) } {
            tr.group {
                th scope="rowgroup" colspan=(columns.count()) {
                    p {
                        span {
                            a href=(PageRoute::Namespace(namespace.to_owned()).href()) { (namespace) } " "
                            small { (kind) }
                        }
                        @if let Some(status) = status { " " (status_line(status)) }
                    }
                }
            }
            @for app in members { (row(app, columns)) }
        }
    }
}

fn status_line(status: &AppGroup) -> Html {
    html! {
        (state_of(&status.state)) " "
        @if !status.versions.is_empty() { span.quiet { "runs " (truncate_message(&status.versions)) } " " }
        (state(status.recoverable.health, &format!("recoverable: {}", status.recoverable.text)))
    }
}

fn row(app: &AppRow, columns: Columns) -> Html {
    html! {
        tr data-key=(app.name.href()) {
            th scope="row" {
                a href=(app.name.href()) { (app.name.name) } " "
                small { @if app.is_service { "service" } @else { (app.name.kind) } }
            }
            td.lead { (state(app.health, &app.state)) }
            @if columns.has_urls { td.wide { (first_address(&app.urls)) } }
            @if columns.has_sleep { td data-label="Sleep" { (truncate_message(&app.sleep)) } }
            @if columns.has_recovery { td data-label="Recoverable" { (state_of(&app.recoverable)) } }
        }
    }
}
