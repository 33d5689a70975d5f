//! Removes a member from the embedded datastore without losing quorum, for `uninstall`, `join` and `node remove`.

use minipod_client::{Client, ClientError};
use minipod_proto::v1::StoreMember;
use minipod_store::members::host_and_port;

use crate::console::{print, print_warning};
use crate::error::CliError;
use crate::view::text;

/// The default port of an API server.
pub const SECURE_PORT: u16 = 6443;

/// What happens to a member whose API server stops.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberDeparture {
    /// It stays a member, and counts as failed until it returns.
    Stays,
    /// It is removed from the datastore membership.
    Removed,
}

/// Whether a member responds. One that was not queried counts as responsive.
pub fn is_responsive(member: &StoreMember) -> bool {
    member.status.is_some() || member.problem.is_empty()
}

/// The name of the member with this id, or else the id.
pub fn name_of(members: &[StoreMember], id: u64) -> String {
    let member = members.iter().find(|member| member.id == id && !member.name.is_empty());
    member.map_or_else(|| format!("{id:x}"), |member| member.name.clone())
}

/// The voting members, except `leaving`.
pub fn other_voters<'a>(members: &'a [StoreMember], leaving: &StoreMember) -> Vec<&'a StoreMember> {
    members.iter().filter(|member| !member.is_learner && member.id != leaving.id).collect()
}

/// Checks that the datastore keeps its quorum without a member. The error explains why not.
pub fn check_quorum_without(
    members: &[StoreMember],
    leaving: &StoreMember,
    absence: MemberDeparture,
) -> Result<(), String> {
    if leaving.is_learner {
        return Ok(());
    }

    let others = other_voters(members, leaving);
    let majority = |voters: usize| voters / 2 + 1;

    // The current members vote on a removal, including the one that is leaving.
    let has_own_vote = absence == MemberDeparture::Removed && is_responsive(leaving);
    let needed = majority(if has_own_vote { others.len() } else { others.len() + 1 });
    let unreachable: Vec<&str> =
        others.iter().filter(|member| !is_responsive(member)).map(|member| member.name.as_str()).collect();
    let answering = others.len() - unreachable.len();
    if answering >= needed {
        return Ok(());
    }

    let names =
        if unreachable.is_empty() { String::new() } else { format!(" (unreachable: {})", unreachable.join(", ")) };
    Err(format!(
        "without the API server {} the cluster stops: its datastore needs {needed} other members that respond, and has \
         {answering}{names}",
        leaving.name
    ))
}

/// The `HOST:PORT` of the API server that runs the member at `peer_url`. The port is assumed to be that of `client`.
pub fn server_address(peer_url: &str, client: &Client) -> Option<String> {
    let (host, _) = host_and_port(peer_url)?;
    let servers = client.servers();
    let port = servers.split(',').next().and_then(host_and_port).map_or(SECURE_PORT, |(_, port)| port);
    Some(if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") })
}

/// The addresses of the remaining responsive API servers, see [`server_address`].
pub fn staying_servers(members: &[StoreMember], leaving: &StoreMember, client: &Client) -> Vec<String> {
    let staying = other_voters(members, leaving).into_iter().filter(|member| is_responsive(member));
    staying.filter_map(|member| server_address(member.peer_urls.first()?, client)).collect()
}

/// Removes a member through the first of `servers` that can do it, and returns the remaining members. The member's own
/// API server cannot, because it exits when it is removed.
pub async fn remove(servers: &[Client], leaving: &StoreMember) -> Result<Vec<StoreMember>, CliError> {
    let mut errors = Vec::new();
    for server in servers {
        let remaining = match server.remove_store_member(&format!("{:x}", leaving.id)).await {
            Ok(remaining) => Some(remaining),
            Err(error) => {
                errors.push(error);
                // The response can get lost when the removed member was the leader.
                server.store_status().await.ok().map(|status| status.members)
            }
        };
        if let Some(remaining) = remaining.filter(|all| all.iter().all(|member| member.id != leaving.id)) {
            print(&format!("member {} is removed from the datastore\n", text::line(&leaving.name)))?;
            return Ok(remaining);
        }
    }

    let reasons: Vec<String> = errors.iter().map(ClientError::to_string).collect();
    Err(CliError::usage(
        format!("member {} stays in the datastore: {}", leaving.name, reasons.join("; ")),
        format!("run on another API server: minictl store member remove {:x}", leaving.id),
    ))
}

/// Warns if the datastore has exactly two voting members.
pub fn warn_if_two_voters(members: &[StoreMember]) {
    if members.iter().filter(|member| !member.is_learner).count() == 2 {
        print_warning!("the cluster stops when one of two API servers fails; let a third one join");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds members from their names, such as `a -b +c`. `-` marks an unresponsive member, `+` a learner.
    fn members(text: &str) -> Vec<StoreMember> {
        let member = |(id, word): (u64, &str)| StoreMember {
            id,
            name: word.trim_start_matches(['-', '+']).to_owned(),
            is_learner: word.starts_with('+'),
            problem: if word.starts_with('-') { "refused".into() } else { String::new() },
            ..StoreMember::default()
        };
        (1..).zip(text.split(' ')).map(member).collect()
    }

    #[test]
    fn a_member_leaves_only_if_a_quorum_remains() {
        // The first member leaves.
        for (text, may_stay, may_be_removed) in [
            ("a b c", true, true),
            ("-a b c", true, true),
            ("a -b c", false, false),
            ("a b", false, true),
            ("-a b", false, false),
            ("a -b", false, false),
            ("a b +c", false, true),
            ("+a -b", true, true),
            ("a b c -d", false, true),
            ("-a b c -d", false, false),
            ("a b c d -e", true, true),
            ("a b c -d -e", false, false),
        ] {
            let all = members(text);
            let allowed = [MemberDeparture::Stays, MemberDeparture::Removed]
                .map(|absence| check_quorum_without(&all, &all[0], absence).is_ok());
            assert_eq!(allowed, [may_stay, may_be_removed], "{text}");
        }

        let all = members("a -b c");
        let refusal = check_quorum_without(&all, &all[0], MemberDeparture::Removed).expect_err("b is unreachable");
        assert!(refusal.ends_with("needs 2 other members that respond, and has 1 (unreachable: b)"), "{refusal}");
    }
}
