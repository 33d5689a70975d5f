//! The result of a diagnosis, and the questions that its readers ask.

use std::fmt;

use minipod_proto::{
    Resource,
    v1::{Pod, Time},
};
use serde::{Serialize, Serializer, ser::SerializeMap};

use crate::{Cause, RootCause, messages};

/// Why a pod or one of its containers is in its current state.
#[derive(Debug, Clone, PartialEq)]
pub struct Diagnosis {
    /// The pod's namespace.
    pub namespace: String,
    /// The pod's name.
    pub pod: String,
    /// `None` if the cause concerns the whole pod.
    pub container: Option<String>,
    /// The object that has injected the container, such as `Sidecar/logs`.
    pub sidecar: Option<String>,
    /// What the pod's status shows.
    pub cause: Cause,
    /// The cause behind it, if one is known.
    pub root: Option<RootCause>,
    /// When the state began. It may come from the node's clock.
    pub since: Option<Time>,
    /// When progress turns into a fault. `None` for steps that may take any time, such as an image pull.
    pub overdue_at: Option<Time>,
}

/// Whether a cause needs attention.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub enum State {
    /// It serves.
    Ready,
    /// It is paused while idle.
    Asleep,
    /// It has finished its work.
    Done,
    /// Healthy pods pass through this state.
    Progress,
    /// Something has failed.
    Fault,
}

impl Diagnosis {
    pub(crate) fn new(pod: &Pod, cause: Cause, since: Option<Time>) -> Diagnosis {
        Diagnosis {
            namespace: pod.namespace().to_owned(),
            pod: pod.name().to_owned(),
            container: None,
            sidecar: None,
            cause,
            root: None,
            since,
            overdue_at: None,
        }
    }

    /// The state, however long it has lasted.
    #[must_use]
    pub fn state(&self) -> State {
        match self.cause {
            Cause::Ready => State::Ready,
            Cause::Asleep => State::Asleep,
            Cause::Succeeded => State::Done,
            Cause::Terminating { .. }
            | Cause::SchedulingGated { .. }
            | Cause::AwaitingScheduler { .. }
            | Cause::NodeShutdown { .. }
            | Cause::AwaitingTurn
            | Cause::Creating { .. }
            | Cause::AwaitingUpload { .. }
            | Cause::InitRunning
            | Cause::Starting
            | Cause::Working
            | Cause::PlannedRestart { .. }
            | Cause::Stopped
            | Cause::NotReady { .. } => State::Progress,
            Cause::Failed { .. }
            | Cause::Unschedulable { .. }
            | Cause::NodeNotReady { .. }
            | Cause::NoLongerReady
            | Cause::ImageMissing { .. }
            | Cause::Misconfigured { .. }
            | Cause::CannotStart
            | Cause::Crashed(_) => State::Fault,
        }
    }

    /// Whether something has failed.
    #[must_use]
    pub fn is_fault(&self) -> bool {
        self.state() == State::Fault
    }

    /// Whether something has failed, or takes too long.
    #[must_use]
    pub fn is_fault_at(&self, now: Time) -> bool {
        self.is_fault() || self.overdue_at.is_some_and(|overdue| overdue.unix_ms() <= now.unix_ms())
    }

    /// The most specific cause as a stable code, such as `ConfigMapMissing`.
    #[must_use]
    pub fn reason(&self) -> &'static str {
        self.root.as_ref().and_then(RootCause::reason).unwrap_or_else(|| self.cause.reason())
    }

    /// The cause as a sentence without a period. It may contain user-supplied text.
    #[must_use]
    pub fn message(&self) -> String {
        messages::cause(self)
    }

    /// What to change. `None` if that is unknown, or if the message implies it.
    #[must_use]
    pub fn remedy(&self) -> Option<String> {
        messages::remedy(self)
    }

    /// The image that is unavailable. A single failed pull does not count.
    #[must_use]
    pub fn missing_image(&self) -> Option<&str> {
        match &self.cause {
            Cause::ImageMissing { image, reason, .. } if reason.lacks_image() => Some(image),
            _ => None,
        }
    }

    /// Whether the node has retried in vain to run the container or to get its image.
    #[must_use]
    pub fn keeps_failing(&self) -> bool {
        matches!(&self.cause, Cause::Crashed(crash) if crash.is_backing_off) || self.missing_image().is_some()
    }

    /// Whether a container has failed, and Docker's restart policy leaves it exited.
    #[must_use]
    pub fn stays_exited(&self) -> bool {
        matches!(&self.cause, Cause::Crashed(crash) if crash.stays_exited)
    }

    /// Whether the pod cannot start until somebody fixes its spec, or provides an object.
    #[must_use]
    pub fn is_blocked(&self) -> bool {
        matches!(self.cause, Cause::Misconfigured { .. })
            || matches!(self.root, Some(RootCause::ObjectMissing { .. } | RootCause::KeyMissing { .. }))
    }
}

impl fmt::Display for Diagnosis {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.message())
    }
}

impl Serialize for Diagnosis {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("namespace", &self.namespace)?;
        map.serialize_entry("pod", &self.pod)?;
        map.serialize_entry("container", &self.container)?;
        map.serialize_entry("sidecar", &self.sidecar)?;
        map.serialize_entry("state", &self.state())?;
        map.serialize_entry("reason", self.reason())?;
        map.serialize_entry("message", &self.message())?;
        map.serialize_entry("remedy", &self.remedy())?;
        map.serialize_entry("cause", &self.cause)?;
        map.serialize_entry("root", &self.root)?;
        map.serialize_entry("since", &self.since)?;
        map.serialize_entry("overdueAt", &self.overdue_at)?;
        map.end()
    }
}
