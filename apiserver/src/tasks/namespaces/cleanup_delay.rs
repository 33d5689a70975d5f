//! Delays the emptying of a deleted namespace while a client is still deleting objects. `kubectl delete -f` often
//! begins with the namespace, and fails if a later object in its file has already been deleted.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use minipod_proto::Kind;

/// The emptying begins after this time without a deletion. Between two deletions, kubectl may have to parse a
/// CustomResourceDefinition of a megabyte.
const QUIET_PERIOD: Duration = Duration::from_secs(1);
/// The maximum delay before emptying begins. Kubernetes always waits this long.
const MAX_DELAY: Duration = Duration::from_secs(5);

/// The times of the recent deletions that this server has seen.
#[derive(Default)]
pub(super) struct CleanupDelay {
    /// When each namespace that still waits was marked for deletion.
    marked_at: HashMap<String, Instant>,
    last_deletion: Option<Instant>,
}

impl CleanupDelay {
    /// Records that an object was removed, or marked for deletion. The object's namespace does not matter, because a
    /// manifest file also has cluster-wide objects and those of other namespaces.
    pub fn note_deletion(&mut self, kind: Kind, key: &str, now: Instant) {
        // Pods and events are deleted constantly without any client being involved.
        if !matches!(kind, Kind::Pod | Kind::Event) {
            self.last_deletion = Some(now);
        }
        if kind == Kind::Namespace {
            self.marked_at.retain(|_, marked_at| now < *marked_at + MAX_DELAY);
            self.marked_at.insert(key.to_owned(), now);
        }
    }

    /// The time until which the namespace must wait. After the first `None`, no deletion delays the namespace again.
    pub fn waits_until(&mut self, namespace: &str, now: Instant) -> Option<Instant> {
        let end = (*self.marked_at.get(namespace)? + MAX_DELAY).min(self.last_deletion? + QUIET_PERIOD);
        if now < end {
            return Some(end);
        }
        self.marked_at.remove(namespace);
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_waits_while_a_client_deletes_but_at_most_five_seconds() {
        let start = Instant::now();
        let at = |ms: u64| start + Duration::from_millis(ms);

        // The kind and number of subsequent deletions, one every 900 ms, and when the delay expires.
        for (kind, count, end_ms) in [
            (Kind::Secret, 0, 1_000),
            (Kind::Secret, 2, 2_800),
            (Kind::CustomResourceDefinition, 2, 2_800),
            (Kind::Secret, 5, 5_000),
            (Kind::Pod, 1, 1_000),
        ] {
            let mut delay = CleanupDelay::default();
            delay.note_deletion(Kind::Namespace, "team", start);
            for number in 1..=count {
                delay.note_deletion(kind, "a", at(number * 900));
            }

            assert_eq!(delay.waits_until("other", start), None);
            assert_eq!(delay.waits_until("team", at(end_ms - 1)), Some(at(end_ms)), "{kind} {count}");
            assert_eq!(delay.waits_until("team", at(end_ms)), None, "{kind} {count}");

            delay.note_deletion(Kind::Secret, "team/a", at(end_ms));
            assert_eq!(delay.waits_until("team", at(end_ms)), None, "the emptying must not delay itself");
        }
    }
}
