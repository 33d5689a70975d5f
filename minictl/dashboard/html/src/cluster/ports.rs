//! The table of open ports in the dashboard's cluster view.

use maud::{Html, html};

use super::FilteredCluster;
use crate::text::{counted, shell_safe_name, truncate_message};
use crate::widgets::{MAX_ITEMS, more, node_link, part, section, state};
use crate::{Health, PortList, PortRow, ViewPart};

const MAX_ROWS: usize = 12;
const MAX_FILTERED_ROWS: usize = 100;

/// Renders the ports, the unprotected ones first. The section is omitted if there are none, or if the user may not
/// read them.
pub(super) fn table(filtered: &FilteredCluster) -> Html {
    let is_omitted = match &filtered.view.ports {
        ViewPart::Shown(list) => filtered.ports.is_empty() && list.omitted == 0,
        ViewPart::NotAllowed => true,
        ViewPart::Loading | ViewPart::Failed(_) => false,
    };
    if is_omitted {
        return html! {};
    }

    let node_flag = filtered.node.map(|node| format!(" --node {}", shell_safe_name(node))).unwrap_or_default();
    let body = part(&filtered.view.ports, "the open ports", |list| rows(filtered, list));
    section("ports", "Open ports", &format!("minictl network ports{node_flag}"), body)
}

fn rows(filtered: &FilteredCluster, list: &PortList) -> Html {
    let mut ports = filtered.ports.clone();
    ports.sort_by_key(|port| !port.is_unprotected);

    let limit = if filtered.is_filtered() { MAX_FILTERED_ROWS } else { MAX_ROWS };
    html! {
        div.card {
            table.rows {
                thead { tr {
                    th { "Address" } th { "Port" } th { "Node" } th { "Owner" } th { "Host firewall" } th { "Clients" }
                } }
                tbody { @for port in ports.iter().take(limit) { (row(port)) } }
            }
            (more(ports.len(), limit, "port"))
        }
        @if list.omitted > 0 { p.note { "The list is too long, and lacks " (counted(list.omitted, "port")) "." } }
        @for caveat in list.caveats.iter().take(MAX_ITEMS) {
            p.note { (state(Health::Warning, &format!("The list may be incomplete: {caveat}"))) }
        }
    }
}

fn row(port: &PortRow) -> Html {
    let health = if port.is_unprotected { Health::Warning } else { Health::Neutral };
    html! {
        tr data-key={ (port.node) " " (port.address) " " (port.port) " " (port.owner) } {
            th scope="row" { (port.address) " " small { (port.scope) } }
            td.lead { (port.port) }
            td data-label="Node" { (node_link(&port.node)) }
            td.wide { (port.owner) " " small { (port.via) } }
            td data-label="Host firewall" { (state(health, &port.firewall)) }
            td data-label="Clients" { (truncate_message(&port.clients)) }
        }
    }
}
