//! Determines from the status reports of the datastore's members which of them are unavailable.

use minipod_apiserver_problem_rules::data::{OngoingFailure, StoreMemberFacts};
use minipod_proto::v1::{StoreMember, Time};
use tonic::codegen::http::Uri;

/// The state of all members; empty if all are healthy. `before` is the previous result.
pub(super) fn facts(report: &[StoreMember], before: &[StoreMemberFacts], now: Time) -> Vec<StoreMemberFacts> {
    // An unresponsive etcd endpoint that no member advertises has no id. It represents a member that was not queried.
    let mut nameless = report.iter().filter(|member| member.id == 0);

    // Without a leader, as during an election, the members that respond are not to blame.
    let has_leader = report.iter().filter_map(|member| member.status.as_ref()).any(|status| status.leader_id != 0);
    let mut all = Vec::new();
    for member in report.iter().filter(|member| member.id != 0) {
        let is_asked = member.status.is_some() || !member.problem.is_empty();
        let asked = if is_asked { member } else { nameless.next().unwrap_or(member) };
        let name = if asked.name.is_empty() { format!("{:x}", member.id) } else { asked.name.clone() };
        let reason = match &asked.status {
            Some(status) => (has_leader && status.leader_id == 0).then(|| "it knows no leader".to_owned()),
            None => Some(asked.problem.clone()).filter(|problem| !problem.is_empty()),
        };

        let known = before.iter().find(|known| known.name == name).and_then(|known| known.absence.as_ref());
        all.push(StoreMemberFacts {
            absence: OngoingFailure::after(known, reason, now),
            name,
            address: member.peer_urls.first().and_then(|url| url.parse::<Uri>().ok()?.host()?.parse().ok()),
            is_voter: !member.is_learner,
        });
    }

    if all.iter().all(|member| member.absence.is_none()) { Vec::new() } else { all }
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::StoreMemberStatus;

    use super::*;

    fn member(id: u64, name: &str, leader_id: Option<u64>, problem: &str) -> StoreMember {
        let status = leader_id.map(|leader_id| StoreMemberStatus { leader_id, ..StoreMemberStatus::default() });
        StoreMember { id, name: name.into(), status, problem: problem.into(), ..StoreMember::default() }
    }

    #[test]
    fn only_an_unreachable_or_partitioned_member_is_unavailable() {
        let leader = || member(1, "a", Some(1), "");
        let not_asked = || member(2, "b", None, "");
        for (report, want) in [
            (vec![leader(), member(2, "b", Some(1), "")], ""),
            (vec![leader(), not_asked()], ""),
            (vec![leader(), member(2, "b", None, "no response")], "a; b: no response since 5"),
            (vec![leader(), member(2, "", Some(0), "")], "a; 2: it knows no leader since 5"),
            (vec![member(1, "a", Some(0), ""), member(2, "b", Some(0), "")], ""),
            (vec![member(1, "a", Some(0), ""), member(2, "b", None, "no response")], "a; b: no response since 5"),
            (vec![leader(), not_asked(), member(0, "x:1", None, "no response")], "a; x:1: no response since 5"),
        ] {
            let first = facts(&report, &[], Time::from_unix(5, 0));
            let words = facts(&report, &first, Time::from_unix(9, 0)).into_iter().map(|member| match member.absence {
                Some(absence) => format!("{}: {} since {}", member.name, absence.reason, absence.since.seconds),
                None => member.name,
            });
            assert_eq!(Vec::from_iter(words).join("; "), want);
        }
    }
}
