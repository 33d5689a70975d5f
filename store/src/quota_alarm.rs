//! Clears etcd's NOSPACE alarm automatically. A member raises it when the state reaches the quota, and the datastore
//! then refuses to add data. The alarm is cleared when the state is far enough below the quota again, or when the
//! member that raised it was removed. [`to_clear`] chooses the alarms, and [`run_alarm_clearing_loop`] clears them. (In
//! etcd an operator has to run `alarm disarm`, which works here too.)

use crate::machine::{ProposeError, Replicator};
use crate::state::{CommandKind, SharedState, number_command};
use std::sync::Arc;
use std::time::Duration;

/// etcd's alarm type NOSPACE: the quota is exceeded.
pub const NO_SPACE: i32 = 1;

/// How often to check the alarms.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// A member's alarm is cleared when 1/20 of the quota is free again. Without this margin, the alarm could flap with
/// every write.
const FREE_QUOTA_DIVISOR: u64 = 20;

/// The input of [`to_clear`].
#[derive(Debug, Clone, Copy)]
pub struct SpaceState<'a> {
    /// This member's id.
    pub me: u64,
    /// Whether this member is the leader.
    pub is_leader: bool,
    /// The ids of all members.
    pub members: &'a [u64],
    /// The active alarms, as (member id, type).
    pub alarms: &'a [(u64, i32)],
    /// The size of the state, in bytes.
    pub bytes: u64,
    /// The quota, in bytes; 0 for no limit.
    pub quota_bytes: u64,
}

/// The members whose quota alarm has to be cleared. Each member clears its own alarm when enough of the quota is free
/// again. The leader also clears the alarms of removed members.
#[must_use]
pub fn to_clear(state: &SpaceState<'_>) -> Vec<u64> {
    let has_capacity = state.quota_bytes == 0
        || state.bytes <= state.quota_bytes.saturating_sub(state.quota_bytes / FREE_QUOTA_DIVISOR);
    let can_clear = |member: u64| {
        if member == state.me { has_capacity } else { state.is_leader && !state.members.contains(&member) }
    };
    let raised = state.alarms.iter().filter(|(_, kind)| *kind == NO_SPACE);
    raised.map(|(member, _)| *member).filter(|member| can_clear(*member)).collect()
}

/// Clears alarms until the replica stops.
pub async fn run_alarm_clearing_loop<R: Replicator>(replicator: R, shared: Arc<SharedState>, quota_bytes: u64) {
    let mut tick = tokio::time::interval(CHECK_INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        let alarms: Vec<(u64, i32)> = shared.read().alarms().collect();
        if alarms.is_empty() {
            continue;
        }

        let status = replicator.status();
        let members: Vec<u64> = replicator.members().iter().map(|member| member.id).collect();
        let state = SpaceState {
            me: status.member_id,
            is_leader: status.leader_id == status.member_id,
            members: &members,
            alarms: &alarms,
            // This includes compacted versions whose memory has not been freed yet. A later check sees the smaller
            // size.
            bytes: shared.bytes(),
            quota_bytes,
        };

        for member in to_clear(&state) {
            match replicator.propose(number_command(CommandKind::Alarm, [0, member as i64, i64::from(NO_SPACE)])).await
            {
                Ok(_) => tracing::info!(
                    member = format!("{member:x}"),
                    bytes = state.bytes,
                    quota_bytes,
                    "cleared the alarm of the quota: there is room again, or its member is gone"
                ),
                Err(ProposeError::Stopped) => return,
                // The next check tries again.
                Err(error) => tracing::debug!(%error, "clear the alarm of the quota"),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_alarm_clears_when_space_is_freed_or_its_member_is_removed() {
        for (what, is_leader, alarms, bytes, quota_bytes, cleared) in [
            ("still full", true, &[(1, 1)][..], 1_000, 1_000, &[][..]),
            ("only a little room", true, &[(1, 1)], 951, 1_000, &[]),
            ("room again", true, &[(1, 1)], 950, 1_000, &[1]),
            ("a follower clears its own too", false, &[(1, 1)], 10, 1_000, &[1]),
            ("no quota any more", true, &[(1, 1)], 5_000, 0, &[1]),
            ("a larger quota", true, &[(1, 1)], 1_000, 2_000, &[1]),
            ("another member clears its own", true, &[(2, 1)], 10, 1_000, &[]),
            ("the leader clears those of members that are gone", true, &[(7, 1)], 1_000, 1_000, &[7]),
            ("a follower leaves that to it", false, &[(7, 1)], 10, 1_000, &[]),
            ("corruption does not go by itself", true, &[(1, 2), (7, 2)], 10, 1_000, &[]),
        ] {
            let state = SpaceState { me: 1, is_leader, members: &[1, 2, 3], alarms, bytes, quota_bytes };
            assert_eq!(to_clear(&state), cleared, "{what}");
        }
    }
}
