//! The disk usage of PVCs in the dashboard's cluster view.

use std::cmp::Reverse;

use maud::{Html, html};

use super::FilteredCluster;
use crate::VolumeRow;
use crate::text::{natural_order, truncate_message};
use crate::widgets::{more_to_search, section, state_of, volume_gauge};

const MAX_VOLUMES: usize = 12;
const MAX_FILTERED_VOLUMES: usize = 100;

/// Renders the PVCs, the unhealthy and the fullest first. The section is omitted if there are none.
pub(super) fn list(filtered: &FilteredCluster) -> Html {
    let mut volumes = filtered.volumes.clone();
    if volumes.is_empty() {
        return html! {};
    }

    volumes.sort_by_key(|volume| {
        (volume.state.health.urgency(), Reverse(used_percent(volume)), &volume.namespace, natural_order(&volume.name))
    });
    let limit = if filtered.is_filtered() { MAX_FILTERED_VOLUMES } else { MAX_VOLUMES };
    let body = html! {
        div.card {
            ul.volumes { @for volume in volumes.iter().take(limit) { (row(volume)) } }
            (more_to_search(volumes.len(), limit, "volume"))
        }
    };
    section("volumes", "Volumes", &format!("minictl volume list {}", filtered.namespace_flag()), body)
}

fn used_percent(volume: &VolumeRow) -> Option<u64> {
    volume.used_bytes?.saturating_mul(100).checked_div(volume.size_bytes)
}

fn row(volume: &VolumeRow) -> Html {
    let title = truncate_message(if volume.title.is_empty() { &volume.name } else { &volume.title });

    html! {
        li data-key={ (volume.namespace) " " (volume.name) } {
            p.title {
                strong {
                    @if let Some(app) = &volume.app { a href=(app.href()) { (title) } } @else { (title) }
                }
                " " span.quiet { "in " @if volume.is_of_project { "project " } (volume.namespace) } " "
                (state_of(&volume.state))
            }
            (volume_gauge(volume.used_bytes, volume.size_bytes))
        }
    }
}
