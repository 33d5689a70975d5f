//! Keeps a slow API server from starving on conflict keys.
//!
//! A *conflict key* is a datastore key that serializes the bindings affected by an inter-pod rule, such as
//! anti-affinity. A binding transaction writes the keys of its rules, and fails if one is newer than the server's watch
//! cache shows.
//!
//! If another server writes the same key constantly, a server with a lagging cache always fails: the next write happens
//! before its cache shows the previous one. So after [`CONFLICTS_BEFORE_RESERVING`] failures, it *reserves* the keys by
//! writing its id into them. Other servers then wait for up to [`RESERVATION_TTL`], which is enough if the lag is
//! shorter. The time limit also covers an owner that has crashed. Metrics call a reservation a `hold`.
//!
//! Reservations only provide fairness. The key comparison enforces the rules, so ignoring a reservation is safe.

use std::time::{Duration, Instant};

use super::{Binder, rule_snapshot::RuleSnapshot};
use minipod_apiserver_cache::{
    RuleKeys,
    rules::registered_rules::{self, ConflictKeys},
};
use minipod_apiserver_storage::{CommitOutcome, Guard, Item, KeyWrite, StoreError, keys};

/// Number of failed transactions after which a server reserves the conflict keys.
const CONFLICTS_BEFORE_RESERVING: u32 = 3;

/// How long other servers wait, from when they see the reservation.
const RESERVATION_TTL: Duration = Duration::from_secs(2);

/// The failed transactions (`losses`) and the reservation of one batch of bindings.
#[derive(Debug, Default)]
pub(super) struct Contention {
    losses: u32,
    /// The conflict keys that are reserved for the batch, and the revision at which the reservation was written.
    reserved: Option<(ConflictKeys, i64)>,
}

impl Contention {
    /// Records that the batch's transaction has written these keys, which releases their reservation.
    pub(super) fn note_written(&mut self, conflict_keys: ConflictKeys) {
        self.reserved = self
            .reserved
            .map(|(reserved, reservation_revision)| (reserved & !conflict_keys, reservation_revision))
            .filter(|(reserved, _)| *reserved != 0);
    }
}

impl Binder {
    /// Waits while another server has reserved one of these conflict keys. Returns whether it had to wait.
    pub(super) async fn wait_for_reservations(&self, rule_keys: &RuleKeys, conflict_keys: ConflictKeys) -> bool {
        let mut rule_keys = rule_keys.clone();
        let mut has_waited = false;
        while let Some(until) = reserved_until(&rule_keys, conflict_keys, self.id.as_bytes(), Instant::now()) {
            has_waited = true;
            // Cancel safe. A reservation expires after `RESERVATION_TTL`, even if it is still stored.
            let _ =
                tokio::time::timeout_at(until.into(), self.registry.cache.wait_past_revision(rule_keys.revision)).await;
            rule_keys = self.registry.cache.rule_keys();
        }
        has_waited
    }

    /// Counts a transaction that failed because of conflict keys, and reserves these keys after
    /// [`CONFLICTS_BEFORE_RESERVING`] failures. `present` holds the current values of the compared keys,
    /// [`RuleSnapshot::guards`]. Returns the revision of the new reservation, which the cache must reach before the
    /// next attempt; 0 without a new reservation.
    pub(super) async fn handle_conflict(
        &self,
        contention: &mut Contention,
        rule_snapshot: &RuleSnapshot,
        present: &[Option<Item>],
    ) -> Result<i64, StoreError> {
        contention.losses += 1;
        contention.reserved = None;
        let conflict_keys = rule_snapshot.conflict_keys;

        // The first entry of `present` is the list of all rules. It is not a conflict key, so it is skipped.
        let foreign = |item: &Item| !item.value.is_empty() && item.value != self.id.as_bytes();
        let is_reserved = present.iter().skip(1).flatten().any(foreign);

        // A server never replaces another server's reservation.
        if contention.losses < CONFLICTS_BEFORE_RESERVING || conflict_keys == 0 || is_reserved {
            return Ok(0);
        }

        // The write is unconditional, so it cannot conflict. Other servers' transactions that compare one of these keys
        // fail once.
        let reservation_revision =
            self.registry.storage.put(write_conflict_keys(conflict_keys, self.id.as_bytes())).await?;
        self.note_written(conflict_keys, reservation_revision);
        self.reservations.increment();
        tracing::debug!(
            conflict_keys,
            revision = reservation_revision,
            "conflict keys are held for bindings that came too late again and again"
        );
        contention.reserved = Some((conflict_keys, reservation_revision));
        Ok(reservation_revision)
    }

    /// Releases the keys that are still reserved when the batch is done.
    pub(super) async fn release(&self, contention: Contention) {
        let Some((conflict_keys, reservation_revision)) = contention.reserved else { return };
        let guard = |conflict_key| Guard::new(keys::conflict_key(conflict_key), reservation_revision);
        let guards = registered_rules::numbers(conflict_keys).map(guard).collect();
        match self.registry.storage.txn(guards, write_conflict_keys(conflict_keys, b"")).await {
            Ok(CommitOutcome::Done { revision }) => self.note_written(conflict_keys, revision),
            // Another server has written one of the keys. The remaining reservations expire after `RESERVATION_TTL`.
            Ok(CommitOutcome::Conflict { .. }) => {}
            Err(error) => tracing::debug!(%error, "conflict keys are not freed"),
        }
    }
}

/// The writes for these conflict keys. `holder` is the id of the server that reserves them, or empty.
pub(super) fn write_conflict_keys(conflict_keys: ConflictKeys, holder: &[u8]) -> Vec<KeyWrite> {
    let write = |conflict_key| KeyWrite::Put(keys::conflict_key(conflict_key), holder.to_vec());
    registered_rules::numbers(conflict_keys).map(write).collect()
}

/// When all other servers' reservations of these keys will have expired; `None` if none is active.
fn reserved_until(rule_keys: &RuleKeys, conflict_keys: ConflictKeys, own_id: &[u8], now: Instant) -> Option<Instant> {
    let reserved = registered_rules::numbers(conflict_keys)
        .filter_map(|conflict_key| rule_keys.reserved.get(conflict_key)?.as_ref());
    reserved
        .filter(|reserved| *reserved.by != *own_id)
        .map(|reserved| reserved.seen + RESERVATION_TTL)
        .filter(|until| *until > now)
        .max()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use minipod_apiserver_cache::{ConflictKeyReservation, rules::registered_rules::CONFLICT_KEYS};

    #[test]
    fn a_server_waits_for_other_reservations_until_they_expire() {
        let start = Instant::now();
        let mut reserved: [Option<ConflictKeyReservation>; CONFLICT_KEYS] = Default::default();
        reserved[3] = Some(ConflictKeyReservation { by: (*b"other").into(), seen: start });
        reserved[5] = Some(ConflictKeyReservation { by: (*b"own").into(), seen: start });
        let rule_keys = RuleKeys {
            revision: 9,
            registered_rules: Arc::default(),
            registered_at: 0,
            conflict_keys: [0; CONFLICT_KEYS],
            reserved,
        };
        let until = |conflict_keys, after: Duration| reserved_until(&rule_keys, conflict_keys, b"own", start + after);
        assert_eq!(until(1 << 3, Duration::ZERO), Some(start + RESERVATION_TTL));
        assert_eq!(until(1 << 3 | 1 << 5, RESERVATION_TTL / 2), Some(start + RESERVATION_TTL));
        assert_eq!(until(1 << 3, RESERVATION_TTL), None, "its server has had its time");
        assert_eq!(until(1 << 5, Duration::ZERO), None, "its own");
        assert_eq!(until(1 << 4, Duration::ZERO), None, "another key");
    }

    #[test]
    fn writing_a_conflict_key_releases_its_reservation() {
        let mut contention = Contention { losses: CONFLICTS_BEFORE_RESERVING, reserved: Some((0b110, 7)) };
        contention.note_written(0b010);
        assert_eq!(contention.reserved, Some((0b100, 7)));
        contention.note_written(0b100);
        assert_eq!(contention.reserved, None);
    }
}
