//! The wake-related conditions that a sleeping (scaled to zero or paused) workload can have besides `Sleeping`. Each
//! exists only while it is true. Conditions have no field for a client or a duration, so these are encoded in the
//! message and the reason.

use serde_json::Value as Json;

use crate::{sleep::WOKEN_BY, v1::Time};

/// The default duration of a keep-awake request ([`Hold`]).
pub const DEFAULT_HOLD_S: u32 = 60;
/// The maximum duration of a [`Hold`].
pub const MAX_HOLD_S: u32 = 86_400;

/// A request that keeps a workload awake even without traffic.
#[derive(Debug, Clone, PartialEq)]
pub struct Hold {
    /// The time of the request, or of the first ready pod after it. In whole seconds.
    pub since: Time,
    /// The duration. Conditions have no field for it, so it is encoded in the reason.
    pub seconds: u32,
    /// The user or operation that requested it.
    pub by: String,
}

impl Hold {
    /// The type of the condition.
    pub const CONDITION: &str = "KeptAwake";
    const BY: &str = "kept awake by ";

    /// Finds the condition in the status of a workload.
    #[must_use]
    pub fn of(status: &Json) -> Option<Hold> {
        let (reason, since, message) = find(status, Hold::CONDITION)?;
        Hold::decode(reason, message, since)
    }

    /// The expiry time. One second is added, because `since` is rounded down.
    #[must_use]
    pub fn until(&self) -> Time {
        self.since.plus_seconds(i64::from(self.seconds) + 1)
    }

    /// The reason of the condition, such as `For60Seconds`.
    #[must_use]
    pub fn reason(&self) -> String {
        format!("For{}Seconds", self.seconds)
    }

    /// The message of the condition.
    #[must_use]
    pub fn message(&self) -> String {
        format!("{}{}", Hold::BY, self.by)
    }

    /// Reverses [`Self::reason`] and [`Self::message`].
    fn decode(reason: &str, message: &str, since: Time) -> Option<Hold> {
        let seconds: u32 = reason.strip_prefix("For")?.strip_suffix("Seconds")?.parse().ok()?;
        let by = message.strip_prefix(Hold::BY).unwrap_or(message).to_owned();
        Some(Hold { since, seconds: seconds.min(MAX_HOLD_S), by })
    }
}

/// The message of a condition that says who woke a pod or workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WakeMessage<'a> {
    /// The client, user or operation.
    pub by: &'a str,
}

impl<'a> WakeMessage<'a> {
    const BEFORE_FAILURE: &'static str = ", but ";

    /// The stored message.
    #[must_use]
    pub fn encode(self) -> String {
        format!("{WOKEN_BY}{}", self.by)
    }

    /// The stored message of a wake that has failed.
    #[must_use]
    pub fn encode_failed(self, failure: &str) -> String {
        format!("{}{}{failure}", self.encode(), Self::BEFORE_FAILURE)
    }

    /// Reverses [`Self::encode`]. `None` for any other message.
    #[must_use]
    pub fn decode(message: &'a str) -> Option<Self> {
        message.strip_prefix(WOKEN_BY).map(|by| Self { by })
    }

    /// Reverses [`Self::encode_failed`]. `None` for any other message.
    #[must_use]
    pub fn decode_failed(message: &'a str) -> Option<Self> {
        let (wake, _) = message.rsplit_once(Self::BEFORE_FAILURE)?;
        Self::decode(wake)
    }
}

/// What prevents new pods from running.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Obstacle {
    /// A PVC is missing, lost or being deleted.
    Claim,
    /// A ConfigMap, a Secret or one of their keys is missing.
    Config,
    /// The pod fits on no node.
    Node,
    /// The image cannot be pulled, and no node has it.
    Image,
    /// The API server rejects the pod, for example because of a quota.
    Admission,
    /// No pod became ready in time after a wake-up.
    NoReadyPod,
}

impl Obstacle {
    const ALL: [Obstacle; 6] =
        [Obstacle::Claim, Obstacle::Config, Obstacle::Node, Obstacle::Image, Obstacle::Admission, Obstacle::NoReadyPod];

    /// The reason of the condition.
    #[must_use]
    pub fn reason(self) -> &'static str {
        match self {
            Obstacle::Claim => "ClaimUnusable",
            Obstacle::Config => "ConfigMissing",
            Obstacle::Node => "NoNode",
            Obstacle::Image => "ImageMissing",
            Obstacle::Admission => "PodRefused",
            Obstacle::NoReadyPod => "NoReadyPod",
        }
    }
}

/// Why a workload that was scaled to zero cannot get a ready pod.
#[derive(Debug, Clone, PartialEq)]
pub struct CannotWake {
    /// The failure category.
    pub cause: Obstacle,
    /// When the API server noticed the failure.
    pub since: Time,
    /// Such as `the ConfigMap app does not exist`.
    pub message: String,
}

impl CannotWake {
    /// The type of the condition, and the reason of its event.
    pub const CONDITION: &str = "CannotWake";

    /// Finds the condition in the status of a workload.
    #[must_use]
    pub fn of(status: &Json) -> Option<CannotWake> {
        let (reason, since, message) = find(status, CannotWake::CONDITION)?;
        let cause = Obstacle::ALL.into_iter().find(|cause| cause.reason() == reason)?;
        Some(CannotWake { cause, since, message: message.to_owned() })
    }
}

/// A recent connection that was not allowed to wake a stopped workload.
#[derive(Debug, Clone, PartialEq)]
pub struct DeniedWake {
    /// The time of the connection.
    pub since: Time,
    /// Identifies the client and the cause.
    pub message: String,
}

impl DeniedWake {
    /// The type of the condition.
    pub const CONDITION: &str = "WakeDenied";

    /// Finds the condition in the status of a workload.
    #[must_use]
    pub fn of(status: &Json) -> Option<DeniedWake> {
        find(status, DeniedWake::CONDITION).map(|(_, since, message)| DeniedWake { since, message: message.to_owned() })
    }
}

/// A condition's reason, transition time and message.
pub(crate) fn find<'a>(status: &'a Json, kind: &str) -> Option<(&'a str, Time, &'a str)> {
    let condition = status["conditions"].as_array()?.iter().find(|it| it["type"] == kind)?;
    let since = condition["lastTransitionTime"].as_str()?.parse().ok()?;
    Some((condition["reason"].as_str()?, since, condition["message"].as_str().unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wake_keeps_its_stored_format() {
        let wake = WakeMessage { by: "Ann, but late" };

        assert_eq!(wake.encode_failed("no pod"), "woken by Ann, but late, but no pod");
        assert_eq!(WakeMessage::decode(&wake.encode()), Some(wake));
        assert_eq!(WakeMessage::decode_failed(&wake.encode_failed("no pod")), Some(wake));
        assert_eq!(WakeMessage::decode("it sleeps"), None);
    }

    #[test]
    fn a_hold_keeps_its_stored_format() {
        let hold = Hold { since: Time::default(), seconds: 60, by: "Ann".into() };

        assert_eq!([hold.reason(), hold.message()], ["For60Seconds", "kept awake by Ann"]);
        assert_eq!(Hold::decode(&hold.reason(), &hold.message(), hold.since), Some(hold));
    }
}
