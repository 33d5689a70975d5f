//! The dashboard view of an app, which is a workload that no other workload owns.
//!
//! Among its sections, "Sleep" shows whether the app is paused or scaled to zero when idle, "Data" its PVCs, and
//! "Recovery" what would remain of it after the loss of a machine.

use maud::{Html, html};

use crate::text::{self, natural_order, shell_safe_name, truncate_message};
use crate::widgets::{self, MAX_ITEMS, address, facts, health_counts, more, node_link, part, section, state_of};
use crate::{
    AppAddress, AppClaim, AppView, DeletedPod, LabeledValue, PageFrame, PageRoute, PodTile, RecoveryItem, ViewPart,
    frame, problems, sites,
};

/// Renders the view of an app.
pub fn app_view(frame: &PageFrame, view: &AppView) -> String {
    let app = &view.name;
    let target = view.name.in_command();
    let namespace = shell_safe_name(&app.namespace);
    let history = match app.kind.as_str() {
        "deployment" | "statefulset" | "daemonset" => format!("minictl rollout history {target}"),
        _ => format!("minictl describe {target}"),
    };

    let addresses_command = format!("minictl get ingresses,services -n {namespace}");
    let sites_command = format!("minictl get ingresses -n {namespace}");
    let sidecars = format!("minictl get sidecars -n {namespace}");
    let pods = part(&view.pods, "the pods", |pods| pod_table(pods.iter().collect(), false));
    let content = html! {
        div.head id="head" {
            div {
                h1 { (app.name) " " small { @if view.is_service { "service of project " (app.namespace) } @else { (app.kind) } } }
                p.census { (state_of(&view.state)) }
            }
            (widgets::command(&format!("minictl describe {target}")))
        }
        (problems::of_object(&view.problems, &app.namespace))
        (sites::list(&view.sites, view.sites.rows.iter().collect(), MAX_ITEMS, &sites_command))
        div.columns id="columns" {
            div {
                (widgets::why(&view.why, &target))
                (optional("urls", "Addresses", &addresses_command, &view.addresses, addresses))
                (section("pods", "Pods", &format!("minictl get pods -o wide -n {namespace}"), pods))
                (optional("gone", "Deleted pods", &format!("minictl logs {target} --list"), &view.deleted_pods, |pods| {
                    deleted_pod_table(pods, &app.namespace)
                }))
            }
            div {
                (optional("rollout", "Rollout", &history, &view.rollout, facts_card))
                (optional("sidecars", "Sidecars", &sidecars, &view.sidecars, facts_card))
                (optional("sleep", "Sleep", &format!("minictl why {target}"), &view.sleep, sentences))
                (optional("claims", "Data", &format!("minictl volume list -n {namespace}"), &view.claims, claims))
                (optional("recovery", "Recovery", &format!("minictl backup status {target}"), &view.recovery, recovery))
            }
        }
    };
    frame::framed(frame, &app.name, &[(PageRoute::Namespace(app.namespace.clone()), &app.namespace)], content)
}

/// A section that is omitted if its list is empty.
fn optional<T>(
    id: &str,
    title: &str,
    same_command: &str,
    items: &ViewPart<Vec<T>>,
    content: impl FnOnce(&[T]) -> Html,
) -> Html {
    if items.shown().is_some_and(Vec::is_empty) {
        return html! {};
    }
    let subject = format!("the {}", title.to_lowercase());
    section(id, title, same_command, part(items, &subject, |items| content(items)))
}

fn facts_card(lines: &[LabeledValue]) -> Html {
    html! { div.card.padded { (facts(lines)) } }
}

fn sentences(lines: &[String]) -> Html {
    html! {
        div.card.answer {
            @for line in lines.iter().take(MAX_ITEMS) { p { (truncate_message(line)) } }
            (more(lines.len(), MAX_ITEMS, "line"))
        }
    }
}

fn addresses(addresses: &[AppAddress]) -> Html {
    html! {
        div.card {
            ul.items {
                @for app_address in addresses.iter().take(MAX_ITEMS) {
                    li {
                        p.title { (address(&app_address.url)) " " small { (app_address.source) } }
                        @if !app_address.certificate.text.is_empty() {
                            p.certificate { span.quiet { "Certificate" } " " (state_of(&app_address.certificate)) }
                        }
                    }
                }
            }
            (more(addresses.len(), MAX_ITEMS, "line"))
        }
    }
}

fn claims(claims: &[AppClaim]) -> Html {
    html! {
        div.card {
            ul.items {
                @for claim in claims.iter().take(MAX_ITEMS) {
                    @let title = if claim.title.is_empty() { &claim.name } else { &claim.title };
                    li data-key=(claim.name) {
                        div.title { h3 { (truncate_message(title)) } (state_of(&claim.state)) }
                        (widgets::volume_gauge(claim.used_bytes, claim.size_bytes))
                        (facts(&claim.facts))
                    }
                }
            }
            (more(claims.len(), MAX_ITEMS, "volume"))
        }
    }
}

fn recovery(items: &[RecoveryItem]) -> Html {
    html! {
        div.card {
            ul.items {
                @for item in items.iter().take(MAX_ITEMS) {
                    li {
                        div.title { h3 { (truncate_message(&item.title)) } (state_of(&item.state)) }
                        (facts(&item.facts))
                        @for command in item.commands.iter().take(MAX_ITEMS) { p { (widgets::command(command)) } }
                    }
                }
            }
            (more(items.len(), MAX_ITEMS, "line"))
        }
    }
}

pub(crate) fn pod_table(mut pods: Vec<&PodTile>, has_namespaces: bool) -> Html {
    pods.sort_by_key(|pod| (pod.state.health.urgency(), natural_order(&pod.name)));
    let (shown, rest) = pods.split_at(pods.len().min(MAX_ITEMS));
    html! {
        @if shown.is_empty() {
            p.absent { "The app has no pods now." }
        } @else {
            div.card {
                table.rows {
                    thead { tr {
                        th { "Pod" } th { "State" } th { "Node" } th.figure { "Restarts" } th.figure { "Age" }
                    } }
                    tbody {
                        @for pod in shown {
                            tr data-key={ (pod.namespace) " " (pod.name) } {
                                th scope="row" {
                                    a href=(PageRoute::pod(&pod.namespace, &pod.name).href()) { (pod.name) }
                                    @if has_namespaces { " " small { "in " (pod.namespace) } }
                                }
                                td.lead { (state_of(&pod.state)) }
                                td data-label="Node" { (node_link(&pod.node)) }
                                td.figure data-label="Restarts" { (pod.restarts) }
                                td.figure data-label="Age" { (pod.age) }
                            }
                        }
                    }
                }
                @if !rest.is_empty() {
                    p.more {
                        "and " (text::counted(rest.len(), "more pod")) " "
                        (health_counts(rest.iter().map(|pod| pod.state.health)))
                    }
                }
            }
        }
    }
}

fn deleted_pod_table(pods: &[DeletedPod], namespace: &str) -> Html {
    html! {
        div.card {
            table.rows {
                thead { tr { th { "Log of pod" } th { "End" } th { "Node" } th.figure { "Deleted" } } }
                tbody {
                    @for pod in pods.iter().take(MAX_ITEMS) {
                        @let route = PageRoute::deleted_pod(namespace, &pod.name, &pod.uid);
                        tr data-key=(pod.uid) {
                            th scope="row" { a href=(route.href()) { (pod.name) } }
                            td.lead { (state_of(&pod.state)) }
                            td data-label="Node" { (node_link(&pod.node)) }
                            td.figure data-label="Deleted" { @if !pod.age.is_empty() { (pod.age) " ago" } }
                        }
                    }
                }
            }
            (more(pods.len(), MAX_ITEMS, "pod"))
        }
    }
}
