//! Formats the output of `minictl store status`. A report merges what several servers say about the datastore's members
//! (replicas). No I/O.

use minipod_proto::quantity::Quantity;
use minipod_proto::v1::{StoreAlarm, StoreMember};
use serde_json::{Value, json};

use crate::error::CliError;
use crate::members::name_of;
use crate::view::table::Table;
use crate::view::text;

/// Advice for a full datastore.
const ADVICE: &str = "delete what is not needed and wait for the history to be compacted (the API server's \
    --keep-history), or give the datastore more room (--store-quota of the API server, --quota-bytes of minipod-store)";

/// Advice for a full etcd. A full etcd raises an alarm, and until the alarm is disarmed, not even a pod can be deleted.
/// So deleting objects is the last step.
const ETCD_ADVICE: &str = "wait until the API server has compacted the history (its --keep-history), run `etcdctl defrag` for each member, then \
     `etcdctl alarm disarm`, and delete what is not needed; or give each member a larger --quota-backend-bytes";

/// The status of the datastore.
#[derive(Debug, Default)]
pub struct StoreReport {
    /// `embedded`, `minipod-store` or `etcd`.
    pub kind: String,
    /// The members. An entry with the id 0 is a server that did not respond. The name of such an entry is the server's
    /// address, or empty.
    members: Vec<StoreMember>,
}

impl StoreReport {
    /// An empty report for this kind of datastore.
    pub fn new(kind: &str) -> StoreReport {
        StoreReport { kind: kind.to_owned(), members: Vec::new() }
    }

    /// Adds a response about a member. Responses about the same member are merged into one entry.
    pub fn add(&mut self, member: StoreMember) {
        match self.members.iter_mut().find(|known| known.id == member.id && known.id != 0) {
            Some(known) if known.status.is_none() && member.status.is_some() => {
                // The member itself has responded, so an earlier failure to reach it does not matter.
                (known.status, known.problem) = (member.status, member.problem);
            }
            Some(known) if known.status.is_none() && known.problem.is_empty() => known.problem = member.problem,
            Some(_) => {}
            None => self.members.push(member),
        }
    }

    /// The id of the leader, or 0 if no leader is known.
    fn leader(&self) -> u64 {
        // Raft's term grows with each election, so the member with the highest term has the newest information about
        // the leader.
        let statuses = self.members.iter().filter_map(|member| member.status.as_ref());
        statuses.max_by_key(|status| (status.term, status.leader_id != 0)).map_or(0, |status| status.leader_id)
    }

    fn alarms(&self) -> Vec<StoreAlarm> {
        let statuses = self.members.iter().filter_map(|member| member.status.as_ref());
        let mut alarms: Vec<StoreAlarm> = statuses.flat_map(|status| status.alarms.clone()).collect();
        alarms.sort_by(|a, b| (a.member_id, &a.kind).cmp(&(b.member_id, &b.kind)));
        alarms.dedup();
        alarms
    }

    /// All problems, one sentence each.
    fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        for alarm in self.alarms() {
            let member = name_of(&self.members, alarm.member_id);
            problems.push(match alarm.kind.as_str() {
                "NOSPACE" => {
                    let advice = if self.kind == "etcd" { ETCD_ADVICE } else { ADVICE };
                    format!("alarm NOSPACE of {member}: the quota is used up and nothing is written; {advice}")
                }
                kind => format!(
                    "alarm {kind} of {member}: its state differs from the others'; remove the member, empty its data directory and join it again"
                ),
            });
        }

        for member in &self.members {
            let name = if member.id == 0 { member.name.clone() } else { name_of(&self.members, member.id) };
            let prefix = if name.is_empty() { String::new() } else { format!("{name}: ") };
            if !member.problem.is_empty() {
                problems.push(format!("{prefix}{}", member.problem));
            }
            let reported = member.status.iter().flat_map(|status| &status.problems);
            problems.extend(reported.map(|problem| format!("{prefix}{problem}")));
        }

        problems
    }

    /// A table with one row per member, and the problems below it.
    pub fn table(&self) -> String {
        let mut table =
            Table::new(&["MEMBER", "NAME", "ROLE", "REVISION", "APPLIED", "TERM", "SIZE", "USED", "QUOTA", "VERSION"]);
        let leader = self.leader();
        for member in self.members.iter().filter(|member| member.id != 0) {
            let role = if member.status.is_none() && !member.problem.is_empty() {
                "unreachable"
            } else if member.is_learner {
                "learner"
            } else if member.id == leader {
                "leader"
            } else {
                "follower"
            };

            let cell = |text: String| if member.status.is_some() { text } else { "-".to_owned() };
            let status = member.status.clone().unwrap_or_default();
            let quota = if status.quota_bytes == 0 { "-".to_owned() } else { size(status.quota_bytes) };
            table.row([
                format!("{:x}", member.id),
                if member.name.is_empty() { "-".to_owned() } else { member.name.clone() },
                role.to_owned(),
                cell(status.revision.to_string()),
                cell(status.applied_index.to_string()),
                cell(status.term.to_string()),
                cell(size(status.size_bytes)),
                cell(size(status.used_bytes)),
                cell(quota),
                cell(status.version),
            ]);
        }

        let mut text = if table.is_empty() { String::new() } else { table.render(true) };
        for problem in self.problems() {
            text.push_str(&text::block(&problem));
            text.push('\n');
        }
        text
    }

    /// The whole status as JSON.
    pub fn json(&self) -> String {
        let leader = self.leader();
        let member = |member: &StoreMember| {
            let status = member.status.as_ref().map(|status| {
                json!({
                    "revision": status.revision,
                    "appliedIndex": status.applied_index,
                    "term": status.term,
                    "sizeBytes": status.size_bytes,
                    "usedBytes": status.used_bytes,
                    "quotaBytes": status.quota_bytes,
                    "version": status.version,
                    "problems": status.problems,
                })
            });
            json!({
                "id": format!("{:x}", member.id),
                "name": member.name,
                "isLearner": member.is_learner,
                "isLeader": member.id != 0 && member.id == leader,
                "status": status,
                "problem": member.problem,
            })
        };
        let members: Vec<Value> = self.members.iter().map(member).collect();
        let alarm = |alarm: &StoreAlarm| json!({ "member": format!("{:x}", alarm.member_id), "kind": alarm.kind });
        let alarms: Vec<Value> = self.alarms().iter().map(alarm).collect();
        format!("{:#}\n", json!({ "kind": self.kind, "members": members, "alarms": alarms }))
    }

    /// Fails if no member has responded.
    pub fn result(&self) -> Result<(), CliError> {
        if self.members.iter().any(|member| member.status.is_some()) {
            return Ok(());
        }
        Err(CliError::PartlyFailed { failed: self.members.len(), all: self.members.len() })
    }
}

/// Formats a size for a table column, rounded down to whole KiB or MiB.
fn size(bytes: u64) -> String {
    let rounded = match bytes {
        0..1_024 => bytes,
        1_024..1_048_576 => bytes >> 10 << 10,
        _ => bytes >> 20 << 20,
    };
    Quantity::from_size(rounded).to_string()
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::StoreMemberStatus;

    use super::*;

    fn member(id: u64, name: &str, status: Option<StoreMemberStatus>) -> StoreMember {
        StoreMember { id, name: name.into(), status, ..StoreMember::default() }
    }

    fn status(leader_id: u64, term: u64) -> StoreMemberStatus {
        let size_bytes = 64 << 20;
        let used_bytes = 3 << 20;
        let quota_bytes = 2 << 30;
        let version = "3.5.13+minipod".to_owned();
        StoreMemberStatus {
            leader_id,
            term,
            size_bytes,
            used_bytes,
            quota_bytes,
            version,
            ..StoreMemberStatus::default()
        }
    }

    #[test]
    fn member_statuses_from_all_servers_are_merged_into_one_table() {
        let mut report = StoreReport::new("embedded");
        // Each API server knows all members, but only the status of its own.
        for own in 1..=2 {
            for id in 1..=3 {
                report.add(member(id, ["a", "b", "c"][id as usize - 1], (id == own).then(|| status(2, 7))));
            }
        }

        report.add(StoreMember { problem: "http://c:1 does not respond: refused".into(), ..member(3, "c", None) });
        let table = report.table();
        let lines: Vec<Vec<&str>> = table.lines().map(|line| line.split_whitespace().collect()).collect();
        assert_eq!(lines[1], ["1", "a", "follower", "0", "0", "7", "64Mi", "3Mi", "2Gi", "3.5.13+minipod"]);
        assert_eq!(lines[2][..3], ["2", "b", "leader"]);
        assert_eq!(lines[3], ["3", "c", "unreachable", "-", "-", "-", "-", "-", "-", "-"]);
        assert_eq!(table.lines().nth(4), Some("c: http://c:1 does not respond: refused"));
        assert!(report.result().is_ok());

        let parsed: Value = serde_json::from_str(&report.json()).expect("JSON");
        assert_eq!(parsed["members"][1]["isLeader"], true);
        assert_eq!(parsed["members"][2]["status"], Value::Null);

        // With --endpoints, each member reports its own status. Its response clears the problem.
        report.add(member(3, "c", Some(status(2, 7))));
        assert!(report.problems().is_empty() && !report.table().contains("unreachable"), "{}", report.table());
    }

    #[test]
    fn a_full_store_and_a_missing_leader_are_reported_with_advice() {
        let mut full = status(0, 3);
        full.alarms = vec![StoreAlarm { member_id: 1, kind: "NOSPACE".into() }];
        full.problems = vec!["etcdserver: no leader".into()];
        let report = StoreReport { kind: String::new(), members: vec![member(1, "a", Some(full))] };
        let table = report.table();
        assert!(
            table.contains("alarm NOSPACE of a: the quota is used up") && table.contains("--store-quota"),
            "{table}"
        );
        assert!(table.contains("a: etcdserver: no leader"), "{table}");

        let nobody = StoreReport { kind: String::new(), members: vec![member(0, "h:1", None)] };
        assert!(nobody.result().is_err());
    }
}
