//! Reads the messages of releases up to 05f262cb, which have no typed data beside them.

use std::collections::BTreeSet;

/// The error in the event about a controller's rejected write.
pub fn write_error(message: &str) -> &str {
    message.trim_start_matches("Error creating: ")
}

/// Whether all nodes in an agent's NetworkUnavailable message are among `nodes`, which has names and addresses. The
/// message contains `from COUNT nodes: `, and then `NAME:` or the address of each.
pub fn names_only(message: &str, nodes: &BTreeSet<&str>) -> bool {
    let Some((head, list)) = message.split_once(" nodes: ") else { return false };

    let peers = list.split([' ', ',', ';']).filter(|word| word.ends_with(':') || word.contains('.'));
    let named = peers.filter(|peer| nodes.contains(peer.trim_end_matches(':'))).count();
    head.rsplit(' ').next().and_then(|count| count.parse::<usize>().ok()).is_some_and(|count| count <= named)
}

/// A quota error has Kubernetes' wording first, and then the same in plain words. Keeps only the latter.
///
/// Clients rely on both halves, and the error is stored in conditions such as ReplicaFailure, which have no field for a
/// short form. So this also applies to the current release.
pub fn without_repetition(text: &str) -> String {
    let shortened = ["exceeded quota: ", "failed quota: "].into_iter().find_map(|start| {
        let (head, rest) = text.split_once(start)?;
        Some(format!("{head}{start}{}", rest.split_once(&format!(" - {start}"))?.1))
    });
    shortened.unwrap_or_else(|| text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_agent_names_its_peers_in_the_message() {
        let nodes = BTreeSet::from(["a", "10.0.0.1"]);

        for (message, expected) in [
            ("from 1 nodes: a: it may be down", true),
            ("from 1 nodes: 10.9.1.1 of the node at 10.0.0.1; advice", true),
            ("from 1 nodes: b: a firewall is closed", false),
            ("from 2 nodes: a: it may be down", false),
            ("this node cannot encrypt", false),
        ] {
            assert_eq!(names_only(message, &nodes), expected, "{message}");
        }
    }

    #[test]
    fn an_old_event_loses_its_prefix() {
        assert_eq!(write_error("Error creating: exceeded quota"), "exceeded quota");
    }
}
