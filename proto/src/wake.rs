//! The wake-related conditions that a sleeping (scaled to zero or paused) workload can have besides `Sleeping`. Each
//! exists only while it is true.

use serde_json::Value as Json;

use crate::v1::Time;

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
