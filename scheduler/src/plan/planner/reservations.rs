//! Decides when the planner (the scheduling queue) starts, moves and releases a node reservation. A reservation
//! prevents starvation: it keeps new pods off some nodes until they have drained for its *owner*, a long-waiting pod or
//! gang (pods that must start together). There is one reservation at a time. `core`, the in-memory model of the
//! cluster, chooses the nodes (see `plan/reservation.rs`).

use std::sync::Arc;

use super::{Planner, QueuePosition, gang, queue_position};
use crate::plan::PodId;

/// Maximum duration of a reservation, in milliseconds. After that, another pod or gang can become the owner.
const MAX_RESERVATION_MS: i64 = 10 * 60_000;
/// The interval between searches for an owner, in milliseconds.
const RESERVATION_CHECK_MS: i64 = 1_000;
/// Maximum number of pods and gangs that one search considers. The first of them that a reservation can help becomes
/// the owner.
const CANDIDATES: usize = 16;
/// A search checks each candidate pod against each node. If it finds no owner, the next search is delayed by 1 ms per
/// this many checks. So searches take about a tenth of the scheduler's time, even with large gangs.
const NODE_CHECKS_PER_MS: usize = 500;

impl Planner {
    /// Starts, moves or releases the reservation.
    pub(super) fn manage_reservation(&mut self, now_ms: i64) {
        if now_ms < self.reservation_check_ms {
            return;
        }

        self.reservation_check_ms = now_ms + RESERVATION_CHECK_MS;
        let reservation_owners: Vec<Arc<str>> = self.core.reservation_owners().to_vec();
        if !reservation_owners.is_empty() {
            let still_waiting = reservation_owners.iter().any(|uid| {
                self.core.pod_id(uid).is_some_and(|pod| self.core.node_of(pod).is_none() && !self.is_gated(pod))
            });
            let is_over =
                !still_waiting || now_ms >= self.reservation_until_ms || self.check_reservation_useless(now_ms);
            if !is_over {
                self.move_reservation(now_ms);
                return;
            }

            // Reset the former owner's waiting time, so that other pods and gangs get the next reservation.
            self.requeue_gangs(&reservation_owners, now_ms);
            for uid in reservation_owners {
                self.waits_since.entry(uid).and_modify(|since| *since = now_ms);
            }

            self.core.release_reservation();
            self.changed = true;
        }

        self.start_reservation(now_ms);
    }

    /// Reserves nodes for the first long-waiting pod or gang that a reservation can help.
    fn start_reservation(&mut self, now_ms: i64) {
        let waiters = self.long_waiters(now_ms);
        // The next search begins after these candidates, so that candidates that no reservation can help do not block
        // the rest.
        let last = waiters.get(CANDIDATES - 1).and_then(|pods| pods.first());
        self.reservation_search_cursor = last.and_then(|pod| self.core.pod(*pod)).map(queue_position);

        let mut node_checks = 0;
        for pods in waiters {
            // Preemption is already freeing capacity for these pods.
            if pods.iter().any(|pod| self.core.node_of(*pod).is_some()) {
                continue;
            }

            if self.core.reserve_nodes_for(&pods) {
                self.reservation_until_ms = now_ms + MAX_RESERVATION_MS;
                self.reservation_progress = self.core.reservation_progress();
                self.reservation_progress_ms = now_ms;
                self.reservation_free_ms = None;
                self.reservation_search_cursor = None;
                self.changed = true;
                return;
            }
            node_checks += pods.len() * self.core.node_count();
        }

        self.reservation_check_ms += (node_checks / NODE_CHECKS_PER_MS) as i64;
    }

    /// Checks whether the owners are still pending even though they were retried after the reserved nodes had drained
    /// enough. If so, they lack something else, such as a pod that their affinity requires, and the reservation may
    /// even be blocking that pod. Also records when the resources became free.
    fn check_reservation_useless(&mut self, now_ms: i64) -> bool {
        if !self.core.is_reservation_free() {
            self.reservation_free_ms = None;
            return false;
        }

        let Some(since_ms) = self.reservation_free_ms else {
            // Try the owners once more before releasing the reservation.
            self.reservation_free_ms = Some(now_ms);
            self.changed = true;
            return false;
        };

        !self.core.reservation_owners().iter().any(|uid| self.awaits_attempt(uid, since_ms))
    }

    /// Whether the pod is queued or backing off, or its gang has not been tried since `since_ms`.
    fn awaits_attempt(&self, uid: &str, since_ms: i64) -> bool {
        let delayed = self.delayed.get(uid).is_some_and(|delayed| delayed.until_ms != i64::MAX);
        let info = self.core.pod_by_uid(uid);
        let gang = info.and_then(gang::key).and_then(|key| self.gangs.get(&key));
        let is_ready = info.is_some_and(|info| self.ready.contains(&queue_position(info)));
        delayed || is_ready || gang.is_some_and(|gang| !gang.was_tried_since(since_ms))
    }

    /// Reserves other nodes if the reserved ones have not drained any further for `reserve_after_ms`.
    fn move_reservation(&mut self, now_ms: i64) {
        let progress = self.core.reservation_progress();
        if progress > self.reservation_progress {
            self.reservation_progress = progress;
            self.reservation_progress_ms = now_ms;
        } else if now_ms - self.reservation_progress_ms >= self.settings.reserve_after_ms {
            self.core.reserve_other_nodes();
            self.reservation_progress = self.core.reservation_progress();
            self.reservation_progress_ms = now_ms;
            self.changed = true;
        }
    }

    /// Up to `CANDIDATES` pods and gangs that have waited long enough for a reservation, in queue order. The list
    /// begins after the candidates of the last search. Each entry has one pod, or the pending members of one gang.
    fn long_waiters(&self, now_ms: i64) -> Vec<Vec<PodId>> {
        let has_waited_long = |since: i64| since.saturating_add(self.settings.reserve_after_ms) <= now_ms;
        let gangs = self
            .gangs
            .values()
            .filter(|gang| gang.is_complete() && gang.waits_since_ms.is_some_and(has_waited_long))
            .filter_map(|gang| Some((gang.pending.first()?, gang.pending.iter().collect::<Vec<_>>())));
        let singles = self.waiting.values().filter_map(|waiting| {
            let first = waiting.queue.first()?;
            has_waited_long(*self.waits_since.get(&first.uid)?).then(|| (first, vec![first]))
        });

        let is_next =
            |position: &QueuePosition| self.reservation_search_cursor.as_ref().is_none_or(|cursor| position > cursor);
        let mut waiters: Vec<_> = gangs.chain(singles).filter(|(position, _)| is_next(position)).collect();
        waiters.sort_by_key(|(position, _)| *position);

        waiters
            .into_iter()
            .take(CANDIDATES)
            .map(|(_, positions)| {
                positions.into_iter().filter_map(|QueuePosition { uid, .. }| self.core.pod_id(uid)).collect()
            })
            .collect()
    }
}
