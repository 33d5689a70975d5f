//! The table of the apps.

use maud::{Markup, html};

use super::ClusterShare;
use crate::AppRow;
use crate::text::{counted, cut, natural_order};
use crate::widgets::{address, part, section, state, state_of, tally};

const MAX_ROWS: usize = 50;
/// The view of a namespace or a node is the way to the apps that the cluster's view leaves out.
const MAX_FILTERED_ROWS: usize = 300;

pub(super) fn table(share: &ClusterShare) -> Markup {
    let same_command = format!("minictl get all {}", share.namespace_flag());
    section("apps", "Apps", &same_command, part(&share.view.apps, "the apps", |_| rows(share)))
}

fn rows(share: &ClusterShare) -> Markup {
    let mut apps = share.apps.clone();
    apps.sort_by_key(|app| {
        (
            app.health.min(app.backup.health).urgency(),
            &app.name.namespace,
            natural_order(&app.name.name),
            &app.name.kind,
        )
    });

    let (shown, rest) = apps.split_at(apps.len().min(if share.is_filtered() { MAX_FILTERED_ROWS } else { MAX_ROWS }));
    let has_namespaces = share.namespace.is_none() && share.view.only_namespaces.len() != 1;
    let has_urls = shown.iter().any(|app| !app.urls.is_empty());
    let has_sleep = shown.iter().any(|app| !app.sleep.is_empty());
    let has_backups = shown.iter().any(|app| !app.backup.text.is_empty());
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
                        @if has_backups { th { "Backup" } }
                    } }
                    tbody {
                        @for app in shown {
                            tr data-key=(app.name.href()) {
                                th scope="row" {
                                    a href=(app.name.href()) { (app.name.name) } " " small { (app.name.kind) }
                                }
                                @if has_namespaces { td data-label="Namespace" { (app.name.namespace) } }
                                td.lead { (state(app.health, &app.state)) }
                                @if has_urls { td.wide { (first_address(app)) } }
                                @if has_sleep { td data-label="Sleep" { (cut(&app.sleep)) } }
                                @if has_backups { td data-label="Backup" { (state_of(&app.backup)) } }
                            }
                        }
                    }
                }
                @if !rest.is_empty() {
                    p.more {
                        "and " (counted(rest.len(), "more app")) " " (tally(rest.iter().map(|app| app.health)))
                        @if !share.is_filtered() { " Choose a namespace to see them." }
                    }
                }
            }
        }
    }
}

fn first_address(app: &AppRow) -> Markup {
    html! {
        @if let Some((first, others)) = app.urls.split_first() {
            (address(first))
            @if !others.is_empty() { " " small { "and " (others.len()) " more" } }
        }
    }
}
