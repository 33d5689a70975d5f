//! The table and the notes of `minictl logs` about pods that are gone.

use minipod_proto::v1::{GonePod, GonePodList, Time};

use super::age;
use super::table::Table;

/// So many characters of a uid tell the pods of one name apart.
const UID_CHARS: usize = 8;
/// A warning names at most this many nodes.
const NAMED_NODES: usize = 5;

fn ended(pod: &GonePod, now: Time) -> String {
    age::human(now.unix_ms().saturating_sub(pod.ended_ms()).max(0) / 1000)
}

/// The pods, in their order.
pub fn table(pods: &[GonePod], now: Time) -> Table {
    let mut table = Table::new(&["POD", "UID", "WORKLOAD", "NODE", "ENDED", "FAILED", "RESULT"]);
    for pod in pods {
        table.row([
            pod.name.clone(),
            pod.uid.chars().take(UID_CHARS).collect(),
            pod.workloads.first().map_or_else(|| "<none>".to_owned(), |workload| workload.to_lowercase()),
            pod.node.clone(),
            format!("{} ago", ended(pod, now)),
            if pod.has_failed { "yes" } else { "no" }.to_owned(),
            pod.ending(),
        ]);
    }
    table
}

/// When, where and how a pod has ended.
pub fn end(pod: &GonePod, now: Time) -> String {
    let GonePod { name, node, message, .. } = pod;
    let (ago, at) = (ended(pod, now), Time::from_unix_ms(pod.ended_ms()));
    let message = if message.is_empty() { String::new() } else { format!(". {}", message.trim_end()) };
    format!("pod {name} is gone. It ended {ago} ago ({at}) on node {node}: {}{message}", pod.ending())
}

/// The flags that print a failed run, if the run that the user has read has not failed.
pub fn flags_for_failure(pod: &GonePod, container: &str, previous: bool) -> Option<String> {
    if pod.container(container)?.run(previous)?.has_failed {
        return None;
    }
    let mut runs = pod.containers.iter().flat_map(|container| [(container, false), (container, true)]);
    let (failed, previous) =
        runs.find(|(container, previous)| container.run(*previous).is_some_and(|run| run.has_failed))?;
    Some(format!("-c {}{}", failed.name, if previous { " -p" } else { "" }))
}

/// The nodes that did not answer a search, with the first one's reason.
pub fn silent_nodes(list: &GonePodList) -> Option<String> {
    let (first, reason) = list.silent_nodes.first_key_value()?;
    let names: Vec<&str> = list.silent_nodes.keys().take(NAMED_NODES).map(String::as_str).collect();
    Some(match list.silent_nodes.len() {
        1 => format!("the gone pods of node {first} are missing: {reason}"),
        count => {
            let more = if count > NAMED_NODES { format!(" and {} more", count - NAMED_NODES) } else { String::new() };
            format!("the gone pods of the nodes {}{more} are missing; {first}: {reason}", names.join(", "))
        }
    })
}

/// Why a search may have found nothing.
pub fn limits(list: &GonePodList) -> String {
    match list.nodes_without_keeping {
        0 => "a node keeps them for a day by default, and only while its disk has room".to_owned(),
        count => format!("{count} of the nodes keep none, because of --kept-logs-time=0s or an older agent"),
    }
}
