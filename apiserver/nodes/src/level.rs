//! Raises the cluster's level once all daemons support it, and keeps pods off nodes that do not. See
//! docs/design/levels.md.

use std::collections::BTreeMap;

use minipod_apiserver_storage::{CommitOutcome, Guard, error::ApiError, keys, level};
use minipod_apiserver_tunnels::{
    servers::{ServerRelease, releases},
    sessions::Identity,
};
use minipod_apiserver_write::registry::Registry;
use minipod_proto::{
    Kind, Resource,
    encryption::is_absent,
    v1::{Node, RaiseClusterLevelRequest, StoreMember, Time},
};

/// Maximum number of nodes that an error message lists.
const MAX_NAMED: usize = 5;

/// Raises the cluster's level, and returns the level afterwards. `members` are those of an embedded datastore, each of
/// which is an API server.
///
/// # Errors
/// When the level is below the present one, a daemon does not support it, or the datastore cannot be written.
pub async fn raise(
    registry: &Registry,
    own: &Identity,
    members: &[StoreMember],
    request: RaiseClusterLevelRequest,
) -> Result<i32, ApiError> {
    loop {
        registry.catch_up().await?;
        let present = registry.cache.level();

        let entries = registry.cache.all(Kind::Node);
        let nodes: Vec<&Node> = entries.iter().filter_map(|entry| entry.object.as_node()).collect();
        let daemons = Daemons { servers: &releases(own, &registry.cache), members, nodes: &nodes };
        if let Some(refusal) = refusal(present.level, request, &daemons) {
            return Err(ApiError::Precondition(refusal));
        }
        if request.dry_run || request.level == present.level {
            return Ok(present.level);
        }

        let unchanged = Guard::new(keys::LEVEL, present.revision);
        let outcome = registry.storage.txn(vec![unchanged], vec![level::write(request.level)]).await?;
        if matches!(outcome, CommitOutcome::Done { .. }) {
            tracing::info!(from = present.level, to = request.level, "the cluster's level has been raised");
            return Ok(request.level);
        }
    }
}

/// Everything that must support a new level.
struct Daemons<'a> {
    /// By address.
    servers: &'a BTreeMap<String, ServerRelease>,
    members: &'a [StoreMember],
    nodes: &'a [&'a Node],
}

/// Everything that blocks the request, with remedies; `None` if it is allowed.
fn refusal(present: i32, request: RaiseClusterLevelRequest, daemons: &Daemons<'_>) -> Option<String> {
    let wanted = request.level;
    if wanted == present {
        return None;
    }
    if wanted < present {
        return Some(format!(
            "the cluster is at level {present}, and cannot return to level {wanted}: only a snapshot from before \
             `minictl upgrade finish` has that level"
        ));
    }

    let mut reasons = server_blockers(wanted, daemons.servers);
    reasons.extend(member_blockers(daemons));

    let counted = daemons.nodes.iter().filter(|node| !(request.ignores_absent_nodes && is_absent(node)));
    let blockers: Vec<String> = counted.filter_map(|node| node_blocker(wanted, node)).collect();
    let more = blockers.len().saturating_sub(MAX_NAMED);
    reasons.extend(blockers.into_iter().take(MAX_NAMED));
    reasons.extend((more > 0).then(|| format!("further nodes that block it: {more}")));

    (!reasons.is_empty()).then(|| format!("the cluster cannot reach level {wanted}: {}", reasons.join("; ")))
}

fn server_blockers(wanted: i32, servers: &BTreeMap<String, ServerRelease>) -> Vec<String> {
    servers
        .iter()
        .filter(|(_, server)| !server.levels.supports(wanted))
        .map(|(address, ServerRelease { version, levels, .. })| {
            format!("the API server at {address} runs {version}, which supports only {levels}: upgrade it")
        })
        .collect()
}

/// A stopped server leaves no summary, but its member still votes when it returns, with whatever release it has.
fn member_blockers(daemons: &Daemons<'_>) -> Vec<String> {
    let away: Vec<String> = daemons.members.iter().filter(|member| member.status.is_none()).map(away).collect();
    let members = daemons.members.len();
    let running = daemons.servers.values().filter(|server| server.is_running).count();

    if away.is_empty() && running < members {
        return vec![format!(
            "the datastore has {members} members, but only {running} of their API servers have reported a release: \
             see `minictl store status`, and try again"
        )];
    }
    away
}

fn away(member: &StoreMember) -> String {
    let name = if member.name.is_empty() { format!("{:x}", member.id) } else { member.name.clone() };
    format!("the datastore's member {name} does not respond, so its release is unknown: start it, or remove it")
}

fn node_blocker(wanted: i32, node: &Node) -> Option<String> {
    let name = node.name();
    let levels = level::from_api(node.status().levels);

    // The last report of an absent node does not count, because it may have switched back since.
    if is_absent(node) {
        Some(format!("node {name} is unreachable: start it, delete it, or use --ignore-absent-nodes"))
    } else if !node.has_agent() || levels.supports(wanted) {
        None
    } else {
        Some(format!("the agent of node {name} supports only {levels}: upgrade it"))
    }
}

/// Refuses an agent that reports no levels. It would misread what this server sends, and not hold back by itself.
pub(crate) fn check_agent(node: &Node) -> Result<(), ApiError> {
    if node.has_agent() {
        return Ok(());
    }

    Err(ApiError::Precondition(format!(
        "the agent of node {} reports no levels, so this cluster does not support its release: install the cluster's \
         release on that machine with install.sh",
        node.name()
    )))
}

/// Marks a registering node as not ready if its agent does not support the level, which it may not know yet.
pub(crate) fn mark_if_unsupported(node: &mut Node, cluster_level: i32, now: Time) {
    let levels = level::from_api(node.status().levels);
    if let Err(error) = levels.check(cluster_level) {
        node.status_mut().set_condition("Ready", "False", level::UNSUPPORTED_LEVEL, &error.to_string(), now);
    }
}

#[cfg(test)]
mod tests {
    use minipod_apiserver_storage::level::Levels;
    use minipod_proto::v1::StoreMemberStatus;

    use super::*;

    /// The levels in a shorthand such as `12` or `away-11`. A Node without an agent has `none`.
    fn levels(word: &str) -> Option<Levels> {
        let number: i32 = word.trim_start_matches("away-").parse().ok()?;
        Some(Levels { lowest: number / 10, highest: number % 10 })
    }

    fn server((index, word): (usize, &str)) -> (String, ServerRelease) {
        let server = ServerRelease {
            version: "1.0.0".to_owned(),
            levels: levels(word).expect("levels"),
            is_running: !word.starts_with("away"),
        };
        (format!("s{index}"), server)
    }

    fn member((index, word): (usize, &str)) -> StoreMember {
        let status = (word == "up").then(StoreMemberStatus::default);
        StoreMember { name: format!("m{index}"), status, ..StoreMember::default() }
    }

    fn node((index, word): (usize, &str)) -> Node {
        let mut node = Node::default();
        node.meta_mut().name = format!("n{index}");
        node.status_mut().levels = levels(word).map(level::to_api);
        if word.starts_with("away") {
            node.status_mut().set_condition("Ready", "Unknown", "", "", Time::default());
        }
        node
    }

    #[test]
    fn a_level_needs_every_server_member_and_node() {
        for (present, level, servers, members, nodes, ignores_absent_nodes, expected) in [
            (1, 2, "12 12 12", "up up up", "12 23", false, ""),
            (1, 1, "11 11", "up away", "11 away-11", false, ""),
            (2, 1, "12", "", "", true, "is at level 2, and cannot return to level 1"),
            (1, 3, "12", "", "", false, "s0 runs 1.0.0, which supports only levels 1 to 2"),
            (1, 2, "12 away-11", "", "", true, "s1 runs 1.0.0, which supports only level 1"),
            (1, 2, "12 away-12", "", "", false, ""),
            (1, 2, "12 12", "up up away", "", true, "member m2 does not respond"),
            (1, 2, "12 12 12", "up up away", "", true, "member m2 does not respond"),
            (1, 2, "12 12 away-12", "up up up", "", true, "has 3 members, but only 2 of their API servers"),
            (1, 2, "12", "up", "12 11", true, "the agent of node n1 supports only level 1"),
            (1, 2, "12", "up", "none", true, ""),
            (1, 2, "12", "up", "34", true, "the agent of node n0 supports only levels 3 to 4"),
            (
                1,
                2,
                "12",
                "up",
                "away-12",
                false,
                "n0 is unreachable: start it, delete it, or use --ignore-absent-nodes",
            ),
            (1, 2, "12", "up", "12 away-11 away-none", true, ""),
            (1, 2, "12", "up", "11 11 11 11 11 11 11", false, "further nodes that block it: 2"),
        ] {
            let case = format!("{present} to {level}: {servers}; {members}; {nodes}");
            let servers = servers.split_whitespace().enumerate().map(server).collect();
            let members: Vec<StoreMember> = members.split_whitespace().enumerate().map(member).collect();
            let nodes: Vec<Node> = nodes.split_whitespace().enumerate().map(node).collect();
            let daemons = Daemons { servers: &servers, members: &members, nodes: &Vec::from_iter(&nodes) };

            let request =
                RaiseClusterLevelRequest { level, ignores_absent_nodes, ..RaiseClusterLevelRequest::default() };
            let found = refusal(present, request, &daemons).unwrap_or_default();
            assert!(found.contains(expected) && found.is_empty() == expected.is_empty(), "{case}: {found}");
        }
    }
}
