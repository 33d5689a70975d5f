//! Tracks failures of the subsystems that pods depend on. While one is broken, the node is not ready, and its `Ready`
//! condition says why.
//!
//! A subsystem that has not worked since the agent started counts as broken at its first failure, so that the node gets
//! no pods. One that has worked must fail for some time, so that a transient failure changes nothing.

use std::collections::BTreeMap;
use std::sync::Mutex;

use tokio::sync::Notify;

use super::lock;
use crate::clock::boot_ms;

use crate::api::cluster::NotReadyReason;

/// How long a previously working subsystem must keep failing before the node becomes not ready.
const FAILURE_TOLERANCE_MS: u64 = 10_000;
/// The maximum length of a cause in the node's status, in characters. An nft error can quote a rule of any size.
const MAX_CAUSE_CHARS: usize = 300;

/// A subsystem that pods need. The `Ready` message lists them in this order: causes come before their effects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subsystem {
    /// The file systems of the data directory and of the volumes.
    Disk,
    /// The system calls and the file system that containers need.
    Kernel,
    /// The cgroups of pods.
    Cgroups,
    /// IP forwarding and the pod network's firewall rules.
    Firewall,
    /// The WireGuard device, in a cluster whose nodes send only through it.
    Encryption,
    /// The nftables rules for Services.
    Services,
    /// The nftables rules for NetworkPolicies.
    Policies,
    /// The DNS server, and the file from which it reads the names.
    Dns,
}

impl Subsystem {
    /// The reason of the `Ready` condition, and the start of its message.
    fn words(self) -> (&'static str, &'static str) {
        match self {
            Self::Disk => (minipod_proto::unwritable::REASON, "a disk has failed"),
            Self::Kernel => (minipod_proto::conditions::KERNEL_UNUSABLE, "containers cannot start"),
            Self::Cgroups => ("CgroupsUnusable", "pods cannot get cgroups"),
            Self::Firewall => ("PacketRulesFailed", "the pod network lacks its firewall rules"),
            Self::Encryption => ("EncryptionFailed", "packets to other nodes cannot be encrypted"),
            Self::Services => ("ServiceRulesFailed", "Services do not work"),
            Self::Policies => ("PolicyRulesFailed", "NetworkPolicies are not enforced"),
            Self::Dns => ("DNSFailed", "the names of Services do not work"),
        }
    }
}

/// The state of a subsystem that has been tried.
#[derive(Debug, Clone, PartialEq, Eq)]
enum State {
    Healthy,
    /// Failing since this time on the boot clock, but not yet long enough to count as broken.
    Failing {
        since_ms: u64,
    },
    Broken {
        cause: String,
    },
}

impl State {
    fn after(before: Option<&Self>, outcome: Result<(), String>, now_ms: u64) -> Self {
        let Err(cause) = outcome else { return Self::Healthy };
        match before {
            Some(Self::Healthy) => Self::Failing { since_ms: now_ms },
            Some(&Self::Failing { since_ms }) if now_ms < since_ms + FAILURE_TOLERANCE_MS => Self::Failing { since_ms },
            _ => Self::broken(&cause),
        }
    }

    fn broken(cause: &str) -> Self {
        let plain = cause.chars().map(|character| if character.is_control() { ' ' } else { character });
        Self::Broken { cause: plain.take(MAX_CAUSE_CHARS).collect() }
    }

    fn is_broken(&self) -> bool {
        matches!(self, Self::Broken { .. })
    }
}

/// The problems of this node.
#[derive(Debug, Default)]
pub struct ReadinessProblems {
    parts: Mutex<BTreeMap<Subsystem, State>>,
    changed: Notify,
}

impl ReadinessProblems {
    /// Records the outcome of an attempt, and logs when a subsystem breaks or recovers. The caller must retry a failing
    /// subsystem every few seconds, and record each outcome.
    pub fn record(&self, part: Subsystem, outcome: Result<(), String>) {
        let error = outcome.as_ref().err().cloned();
        self.change(part, error, |before| State::after(before, outcome, boot_ms()));
    }

    /// As [`ReadinessProblems::record`], for a caller that has already ruled out a transient failure. `None` means that
    /// the subsystem works.
    pub fn set_broken(&self, part: Subsystem, cause: Option<String>) {
        let state = cause.as_deref().map_or(State::Healthy, State::broken);
        self.change(part, cause, |_| state);
    }

    fn change(&self, part: Subsystem, error: Option<String>, next: impl FnOnce(Option<&State>) -> State) {
        let mut parts = lock(&self.parts);
        let now = next(parts.get(&part));
        let before = parts.insert(part, now.clone()).unwrap_or(State::Healthy);
        if before == now {
            return;
        }

        match error {
            Some(error) if now.is_broken() => tracing::error!(error, "the node is not ready: {}", part.words().1),
            Some(error) => tracing::warn!(error, ?part, "a part of the node has failed; the agent tries again"),
            None => tracing::info!(?part, "a part of the node works again"),
        }

        if before.is_broken() || now.is_broken() {
            self.changed.notify_one();
        }
    }

    /// Whether the subsystem's last attempt failed.
    #[must_use]
    pub fn fails(&self, part: Subsystem) -> bool {
        lock(&self.parts).get(&part).is_some_and(|state| *state != State::Healthy)
    }

    /// Why the node is not ready; `None` if it has no problem.
    #[must_use]
    pub fn not_ready_reason(&self) -> Option<NotReadyReason> {
        let mut reason = None;
        let mut messages = Vec::new();
        for (part, state) in &*lock(&self.parts) {
            if let State::Broken { cause } = state {
                let (word, effect) = part.words();
                reason = reason.or(Some(word));
                messages.push(format!("{effect}: {cause}"));
            }
        }

        Some(NotReadyReason { reason: reason?, message: messages.join("; ") })
    }

    /// Waits until `not_ready_reason` has changed. Cancel safe.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transient_failure_does_not_count() {
        // The time in seconds and the success of each attempt; then whether the subsystem is broken after the last one.
        let cases: [(&[(u64, bool)], bool); 7] = [
            (&[(0, false)], true),
            (&[(0, false), (1, true)], false),
            (&[(0, true), (60, false)], false),
            (&[(0, true), (60, false), (65, false), (69, false)], false),
            (&[(0, true), (60, false), (65, false), (70, false)], true),
            (&[(0, true), (60, false), (65, true), (70, false)], false),
            (&[(0, true), (60, false), (70, false), (71, false)], true),
        ];

        for (attempts, is_broken) in cases {
            let mut state = None;
            for &(second, works) in attempts {
                let outcome = if works { Ok(()) } else { Err("no".to_owned()) };
                state = Some(State::after(state.as_ref(), outcome, second * 1000));
            }
            assert_eq!(state.is_some_and(|state| state.is_broken()), is_broken, "{attempts:?}");
        }
    }

    #[test]
    fn the_message_has_all_problems_on_one_line() {
        let problems = ReadinessProblems::default();
        assert_eq!(problems.not_ready_reason(), None);
        problems.record(Subsystem::Dns, Err("x".repeat(5000)));
        problems.record(Subsystem::Services, Err("nft:\n\u{1b}no".to_owned()));
        let not_ready_reason = problems.not_ready_reason().expect("two problems");
        assert_eq!(not_ready_reason.reason, "ServiceRulesFailed");

        let cut = "x".repeat(MAX_CAUSE_CHARS);
        assert_eq!(
            not_ready_reason.message,
            format!("Services do not work: nft:  no; the names of Services do not work: {cut}")
        );
        problems.record(Subsystem::Dns, Ok(()));
        problems.record(Subsystem::Services, Ok(()));
        assert_eq!(problems.not_ready_reason(), None);
    }
}
