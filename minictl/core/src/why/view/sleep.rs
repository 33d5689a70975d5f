//! `minictl why` for a workload that sleeps (scales to zero or freezes) when idle, and for its Services and pods.

use minipod_columns::sleep::status_summary;
use minipod_proto::sleep::{CannotWake, DeniedWake, Depth, FAILED, Hold, Obstacle, POD_CONDITION, Sleeping, State};
use minipod_proto::sleep_ignore::{CLIENTS, PATHS, PORTS};
use minipod_proto::v1::{Pod, PodClient, PodUse, Time};
use serde_json::Value as Json;

use crate::view::age;

/// The sleep details from a workload's status. The first entry is its state, phrased to follow the workload's name.
pub fn of_workload(status: &Json, now: Time) -> Vec<String> {
    let Some(sleeping) = Sleeping::of(status) else { return Vec::new() };
    let mut facts = match CannotWake::of(status) {
        None => vec![state(&sleeping, now)],
        Some(it) if !sleeping.state.is_down() => {
            vec![format!("it stays awake, because it could not wake again: {}", it.message)]
        }
        Some(it) if it.cause == Obstacle::NoReadyPod => vec![format!("cannot wake: {}", sleeping.message)],
        Some(it) => {
            let attempt = format!("since {}: {}", sleeping.since, sleeping.message);
            vec![format!("cannot wake: {}", it.message), attempt]
        }
    };
    facts.extend(Hold::of(status).map(|hold| format!("{} until {}", hold.message(), hold.until())));

    let denial = |it: DeniedWake| format!("a wake was denied {} ago: {}", age::since(Some(it.since), now), it.message);
    facts.extend(DeniedWake::of(status).map(denial));
    facts
}

fn state(sleeping: &Sleeping, now: Time) -> String {
    let Sleeping { state, message, .. } = sleeping;
    let brief = status_summary(sleeping, now).unwrap_or_default();
    match state {
        State::Frozen => format!("{brief}: {message}. The next packet wakes it"),
        State::Stopped => format!("{brief}: {message}. The next connection to one of its Services wakes it"),
        State::FallingAsleep => format!("{brief}: {message}"),
        State::Waking => format!("{brief}, and connections wait for its first ready pod"),
        State::Woken => brief,
        State::Refused | State::RollingOut | State::Awake | State::WakeFailed => message.clone(),
    }
}

/// Says which clients keep some pods awake. `responses` has each pod's name with its node's usage report.
pub(crate) fn describe_active_clients(responses: &[(&str, PodUse)], namespace: &str) -> Vec<String> {
    let mut lines = Vec::new();
    for (pod, response) in responses {
        let visits = response.visits.iter().map(|visit| format!("{visit}, which still runs"));
        let mut users: Vec<String> = visits.chain(response.clients.iter().map(client)).collect();
        users.extend((response.more_clients > 0).then(|| format!("and {} more", response.more_clients)));
        if !response.node_problem.is_empty() {
            lines.push(format!("the clients of pod {pod} are unknown: {}", response.node_problem));
        } else if !users.is_empty() {
            lines.push(format!("pod {pod} is kept awake by:"));
            lines.extend(users.iter().map(|user| format!("  {user}")));
        } else if let Some(unused_ms) = response.unused_ms.filter(|_| response.is_watched) {
            lines.push(format!("pod {pod} has had no use for {}", span(unused_ms)));
        }
    }

    let clients = || responses.iter().flat_map(|(_, response)| &response.clients);
    if clients().any(|client| client.is_gateway) {
        let ingress = crate::view::text::in_namespace("ingress/NAME", namespace);
        lines.push(format!("minictl logs {ingress} has the gateway's visitors; {PATHS} leaves a path out"));
    }
    if clients().any(|client| !client.is_gateway) {
        lines.push(format!("the annotations {PORTS} and {CLIENTS} leave a port or a client out"));
    }

    lines
}

/// Such as `the pod web at port 5432, 2 open connections`.
fn client(client: &PodClient) -> String {
    let mut text = client.name.clone();
    text.extend((client.port != 0).then(|| format!(" at port {}", client.port)));
    text.extend(match client.open_connections {
        0 => client.last_seen_ms.map(|ago_ms| format!(", last connection {} ago", span(ago_ms))),
        1 => Some(", 1 open connection".to_owned()),
        count => Some(format!(", {count} open connections")),
    });
    text
}

fn span(ms: u64) -> String {
    age::human((ms / 1_000).try_into().unwrap_or(i64::MAX))
}

/// The line for a pod that is or was idle.
pub(crate) fn of_pod(pod: &Pod, now: Time) -> Option<String> {
    let condition = pod.condition(POD_CONDITION)?;
    let age = age::since(condition.last_transition_time, now);
    if Depth::Freeze.is_reached_by(pod) {
        let since = condition.last_transition_time?;
        Some(format!("sleeping since {since}: its processes are frozen until the next packet"))
    } else if Depth::Stop.is_reached_by(pod) {
        Some("unused: it ends when all pods of its workload are unused".to_owned())
    } else {
        failure(pod).or_else(|| Some(format!("{} {age} ago", condition.message)))
    }
}

/// Why the node cannot put the pod to sleep.
pub(crate) fn failure(pod: &Pod) -> Option<String> {
    let condition = pod.condition(POD_CONDITION).filter(|it| it.reason == FAILED)?;
    Some(format!("the node {} cannot let pods sleep: {}", pod.node_name()?, condition.message))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_condition_has_its_line() {
        let condition = |kind: &str, reason: &str, message: &str| {
            let since = "1970-01-01T00:00:10Z";
            json!({"type": kind, "reason": reason, "message": message, "lastTransitionTime": since})
        };
        for (state, kind, reason, expected) in [
            ("Stopped", "CannotWake", "NoNode", "cannot wake: X|since 1970-01-01T00:00:10Z: state"),
            ("WakeFailed", "CannotWake", "NoReadyPod", "cannot wake: state"),
            ("Awake", "CannotWake", "NoNode", "it stays awake, because it could not wake again: X"),
            ("Awake", "KeptAwake", "For60Seconds", "state|kept awake by X until 1970-01-01T00:01:11Z"),
            ("Stopped", "WakeDenied", "Policy", "wakes it|a wake was denied 50s ago: X"),
        ] {
            let status = json!({"conditions": [condition("Sleeping", state, "state"), condition(kind, reason, "X")]});
            let text = of_workload(&status, Time::from_unix(60, 0)).join("|");
            assert!(text.ends_with(expected), "{text}");
        }
    }

    #[test]
    fn the_clients_of_each_pod_are_named() {
        let name = "the pod web".to_owned();
        let pool =
            PodClient { name, port: 5432, open_connections: 2, last_seen_ms: Some(3_500), ..PodClient::default() };
        let responses = [
            ("a", PodUse { clients: vec![pool], more_clients: 4, visits: vec!["exec".into()], ..PodUse::default() }),
            ("b", PodUse { is_watched: true, unused_ms: Some(7_000), ..PodUse::default() }),
            ("c", PodUse { node_problem: "its node is unreachable".into(), ..PodUse::default() }),
        ];

        let expected = "\
pod a is kept awake by:
  exec, which still runs
  the pod web at port 5432, 2 open connections
  and 4 more
pod b has had no use for 7s
the clients of pod c are unknown: its node is unreachable
the annotations minipod.dev/sleep-ignore-ports and minipod.dev/sleep-ignore-clients leave a port or a client out";
        assert_eq!(describe_active_clients(&responses, "shop").join("\n"), expected);
    }
}
