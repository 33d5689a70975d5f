//! The problem rule for clock skew. Nobody can tell which of two clocks is right, and one wrong clock differs from many
//! others. So all differences are one problem.

use minipod_columns::age;
use minipod_proto::{
    Resource,
    v1::{Node, Time},
};

use crate::{Problem, ProblemKind, ProblemObject, evaluation::Evaluation, nodes::is_lost};

/// The difference at which two API servers' clocks count as skewed. The node agents use the same limit.
pub const OFF_SECONDS: i64 = 60;
/// The cause lists at most this many differences.
const NAMED: usize = 3;

pub(super) fn find(evaluation: &mut Evaluation, nodes: &[&Node]) {
    let servers = &evaluation.facts.data.servers;
    let own = servers.first().map_or("", |server| &server.address);
    let mut differences: Vec<(Option<Time>, String)> = Vec::new();
    for server in servers {
        let subject = || format!("the API server at {}", server.address);
        differences.extend(server.clock.map(|(seconds, since)| (Some(since), difference(&subject(), seconds, own))));
    }

    let mut is_hidden = false;
    let mut skewed = Vec::new();
    for node in nodes {
        let Some(offset) = node.status().warnings.as_ref().and_then(|warnings| warnings.clock.as_ref()) else {
            continue;
        };
        if is_lost(evaluation.view, node.name()) {
            is_hidden = true;
        } else {
            skewed.push(ProblemObject::of_cluster("Node", node.name()));
            let server = offset.server.rsplit('/').next().unwrap_or_default();
            differences
                .push((offset.since, difference(&format!("node {}", node.name()), offset.ahead_seconds, server)));
        }
    }

    let named = Vec::from_iter(differences.iter().take(NAMED).map(|(_, sentence)| sentence.as_str()));
    let more = differences.len() - named.len();
    let cause = named.join("; ") + &if more == 0 { String::new() } else { format!("; and {more} more") };
    let object = ProblemObject::of_cluster("Clock", "");
    let mut problem = Problem::new(ProblemKind::ClockOff, object, &cause, "timedatectl set-ntp true".to_owned());
    problem.count = u32::try_from(differences.len()).unwrap_or(u32::MAX);
    problem.relate(skewed);
    if !differences.is_empty() {
        evaluation
            .report(differences.iter().filter_map(|(since, _)| *since).min_by_key(|since| since.seconds), problem);
    } else if is_hidden {
        evaluation.hide(problem.id);
    }
}

fn difference(subject: &str, ahead_seconds: i64, server: &str) -> String {
    let direction = if ahead_seconds < 0 { "behind" } else { "ahead of" };
    let amount = age::human(ahead_seconds.saturating_abs());
    format!("the clock of {subject} is {amount} {direction} that of the API server at {server}")
}
