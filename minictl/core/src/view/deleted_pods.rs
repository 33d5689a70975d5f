//! The output of `minictl logs` about deleted pods (`RetainedPod`), whose logs the nodes retain for a while.

use minipod_proto::v1::{RetainedPod, RetainedPodList, Time};

use super::age;
use super::table::Table;

/// The length of the uid prefix that distinguishes pods with the same name.
const UID_CHARS: usize = 8;
/// A warning lists at most this many nodes.
const NAMED_NODES: usize = 5;
/// A hint lists at most this many uids.
const NAMED_UIDS: usize = 10;

fn short_uid(pod: &RetainedPod) -> String {
    pod.uid.chars().take(UID_CHARS).collect()
}

fn ended(pod: &RetainedPod, now: Time) -> String {
    age::human(now.unix_ms().saturating_sub(pod.ended_ms()).max(0) / 1000)
}

/// A table of the pods, in the given order.
pub fn table(pods: &[RetainedPod], now: Time) -> Table {
    let mut table = Table::new(&["POD", "UID", "WORKLOAD", "NODE", "ENDED", "FAILED", "RESULT"]);
    for pod in pods {
        table.row([
            pod.name.clone(),
            short_uid(pod),
            pod.workloads.first().map_or_else(|| "<none>".to_owned(), |workload| workload.to_lowercase()),
            pod.node.clone(),
            format!("{} ago", ended(pod, now)),
            if pod.has_failed { "yes" } else { "no" }.to_owned(),
            pod.ending(),
        ]);
    }

    table
}

/// When, where and how a pod terminated.
pub fn termination(pod: &RetainedPod, now: Time) -> String {
    let RetainedPod { name, node, message, .. } = pod;
    let ago = ended(pod, now);
    let at = Time::from_unix_ms(pod.ended_ms());
    let message = if message.is_empty() { String::new() } else { format!(". {}", message.trim_end()) };
    format!("pod {name} is gone. It ended {ago} ago ({at}) on node {node}: {}{message}", pod.ending())
}

/// The flags that would show a failed container run, if the run that the user just viewed did not fail.
pub fn flags_for_failure(pod: &RetainedPod, container: &str, previous: bool) -> Option<String> {
    if pod.container(container)?.run(previous)?.has_failed {
        return None;
    }
    let mut runs = pod.containers.iter().flat_map(|container| [(container, false), (container, true)]);
    let (failed, previous) =
        runs.find(|(container, previous)| container.run(*previous).is_some_and(|run| run.has_failed))?;
    Some(format!("-c {}{}", failed.name, if previous { " -p" } else { "" }))
}

/// The ("silent") nodes that did not respond to a search, with the first one's reason.
pub fn unreachable_nodes(list: &RetainedPodList) -> Option<String> {
    let (first, reason) = list.silent_nodes.first_key_value()?;
    let names: Vec<&str> = list.silent_nodes.keys().take(NAMED_NODES).map(String::as_str).collect();
    Some(match list.silent_nodes.len() {
        1 => format!("the deleted pods of node {first} are missing: {reason}"),
        count => {
            let more = if count > NAMED_NODES { format!(" and {} more", count - NAMED_NODES) } else { String::new() };
            format!("the deleted pods of the nodes {}{more} are missing; {first}: {reason}", names.join(", "))
        }
    })
}

/// The message and hint for a search with no results. `others` are the pods that `--uid` or `--since` filtered out.
/// `scope` describes the target and the namespace.
pub fn no_results(list: &RetainedPodList, others: &[RetainedPod], scope: &str, uid: &str) -> (String, String) {
    let (kept, hint) = if others.is_empty() {
        (format!("logs of deleted pods{scope}"), limits(list))
    } else if others.iter().any(|pod| pod.uid.starts_with(uid)) {
        let hint = "earlier pods match; leave out --since and --since-time to find them";
        (format!("logs of pods{scope} that have ended since then"), hint.to_owned())
    } else {
        let uids: Vec<String> = others.iter().take(NAMED_UIDS).map(short_uid).collect();
        let more = if others.len() > NAMED_UIDS { " and more; --list without --uid shows them" } else { "" };
        let hint = format!("the deleted pods have the uids {}{more}", uids.join(", "));
        (format!("logs of a pod with the uid {uid:?}{scope}"), hint)
    };

    let unknown = format!("it is unknown whether a node keeps {kept}");
    match list.silent_nodes.len() {
        // The nodes omitted their oldest pods from the lists, and one of those may have the UID.
        0 if list.omitted > 0 && !uid.is_empty() => {
            (format!("{unknown}: {} older pods are left out", list.omitted), format!("name the pod; {hint}"))
        }
        0 => (format!("no node keeps {kept}"), hint),
        count => {
            let again = "try again when all nodes answer; `minictl get nodes` shows their state";
            let hint = if others.is_empty() { again.to_owned() } else { format!("{hint}; or {again}") };
            (format!("{unknown}: {count} of the nodes did not respond"), hint)
        }
    }
}

/// Why the nodes may have retained no logs.
fn limits(list: &RetainedPodList) -> String {
    let usual = "a healthy pod without any output leaves no logs; a node keeps the others for a day by default, and \
                 only while its disk has room";
    match list.nodes_without_keeping {
        0 => usual.to_owned(),
        count => format!("{count} of the nodes keep none, because of --kept-logs-time=0s; {usual}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_without_a_result_says_only_what_is_known() {
        let pods = ["5b1f9c02-long", "77aa"].map(|uid| RetainedPod { uid: uid.into(), ..RetainedPod::default() });
        for (is_silent, omitted, others, uid, sentence, hint) in [
            (false, 0, &[][..], "", "no node keeps logs of deleted pods for a", "a healthy pod without any output"),
            (true, 0, &[], "", "unknown whether a node keeps logs of deleted pods for a: 1 of the nodes", "try again"),
            (false, 0, &pods, "9", "no node keeps logs of a pod with the uid \"9\" for a", "uids 5b1f9c02, 77aa"),
            (true, 0, &pods, "9", "unknown whether a node keeps logs of a pod with the uid", "77aa; or try again"),
            (false, 3, &pods, "9", "for a: 3 older pods are left out", "name the pod"),
            (false, 3, &pods, "", "no node keeps logs of pods for a that have ended since then", "leave out --since"),
        ] {
            let silent_nodes = is_silent.then(|| ("node-b".to_owned(), String::new())).into_iter().collect();
            let said = no_results(
                &RetainedPodList { silent_nodes, omitted, ..RetainedPodList::default() },
                others,
                " for a",
                uid,
            );
            assert!(said.0.contains(sentence) && said.1.contains(hint), "{said:?}");
        }
    }
}
