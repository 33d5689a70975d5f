//! Converts datastore members and their status to minipod API messages. The API server sends them to `minictl store`,
//! and minictl builds the same messages itself when it queries members directly.

use crate::remote::{MemberInfo, MemberStatus};
use minipod_proto::v1::{StoreAlarm, StoreMember, StoreMemberStatus};

impl From<MemberInfo> for StoreMember {
    /// The member without its status. The API's message has no field for the client addresses.
    fn from(member: MemberInfo) -> Self {
        let MemberInfo { id, name, is_learner, peer_urls, client_urls: _ } = member;
        Self { id, name, is_learner, peer_urls, status: None, problem: String::new() }
    }
}

impl From<MemberStatus> for StoreMemberStatus {
    /// The status without the member's id, which is in [`StoreMember`].
    fn from(status: MemberStatus) -> Self {
        let alarms = status.alarms.into_iter();
        Self {
            leader_id: status.leader_id,
            version: status.version,
            term: status.term,
            applied_index: status.applied_index,
            revision: status.revision,
            size_bytes: status.size_bytes,
            used_bytes: status.used_bytes,
            quota_bytes: status.quota_bytes,
            alarms: alarms.map(|alarm| StoreAlarm { member_id: alarm.member_id, kind: alarm.kind }).collect(),
            problems: status.problems,
            machine_addresses: Vec::new(),
        }
    }
}
