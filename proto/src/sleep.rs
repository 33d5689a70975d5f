//! The annotations and conditions of workloads that sleep (scale to zero or pause) while they are idle.
//! `docs/guides/sleep.md` describes them for users.
//!
//! The user writes [`Settings`] on a workload. Its controller gives each pod a [`PodSleep`]. The node reports
//! [`POD_CONDITION`], and the controller turns these reports into the workload's [`State`].

use std::{collections::BTreeMap, ops::RangeInclusive};

use serde::{Deserialize, Serialize};

pub use crate::wake::{CannotWake, DEFAULT_HOLD_S, DeniedWake, Hold, MAX_HOLD_S, Obstacle, WakeMessage};
use crate::{
    annotation_record::{AnnotationRecord, RecordError},
    duration,
    problem::Problem,
    sleep_ignore::Ignored,
    v1::{ObjectMeta, Pod, Time},
};

/// Workload annotation: the idle time after which it sleeps.
pub const AFTER: &str = "minipod.dev/sleep-after";
/// Workload annotation: the sleep mode, a [`Depth`].
pub const DEPTH: &str = "minipod.dev/sleep-depth";
/// Workload annotation: how long a connection waits for a pod. It is copied to the EndpointSlices of the workload's
/// Services.
pub const WAKE_TIMEOUT: &str = "minipod.dev/wake-timeout";
/// Pod annotation that holds its [`PodSleep`].
pub const OF_POD: &str = "minipod.dev/sleep";

/// The workload condition. Its reason is a [`State`].
pub const CONDITION: &str = "Sleeping";
/// The pod condition. While it is true, its reason is [`Depth::pod_reason`].
pub const POD_CONDITION: &str = "minipod.dev/Sleeping";
/// The reason of [`POD_CONDITION`] and of an event, if the node cannot put the idle pod to sleep.
pub const FAILED: &str = "SleepFailed";
/// The prefix of a message that says who woke a pod or workload.
pub const WOKEN_BY: &str = "woken by ";

/// The maximum value of [`AFTER`].
pub const MAX_AFTER_S: u32 = 7 * 86_400;
/// The maximum value of [`WAKE_TIMEOUT`]. A client on Linux gives up after 127 s.
pub const MAX_WAKE_TIMEOUT_S: u32 = 120;
const DEFAULT_WAKE_TIMEOUT_S: u32 = 60;

/// The sleep mode: what happens to idle pods.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Depth {
    /// The processes stay in memory, and do not run.
    #[default]
    Freeze,
    /// The pods are deleted.
    Stop,
}

impl Depth {
    /// The reason of [`POD_CONDITION`] while the pod is idle.
    #[must_use]
    pub fn pod_reason(self) -> &'static str {
        match self {
            Depth::Freeze => "Frozen",
            Depth::Stop => "Unused",
        }
    }

    /// Whether the pod's node reports that the pod is idle in this mode.
    #[must_use]
    pub fn is_reached_by(self, pod: &Pod) -> bool {
        pod.condition(POD_CONDITION).is_some_and(|it| it.status == "True" && it.reason == self.pod_reason())
    }
}

/// A workload's parsed sleep annotations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Settings {
    /// [`AFTER`], rounded up.
    pub after_s: u32,
    /// [`DEPTH`].
    pub depth: Depth,
    /// [`WAKE_TIMEOUT`], rounded up.
    pub wake_timeout_s: u32,
}

impl Settings {
    /// `None` without [`AFTER`].
    ///
    /// # Errors
    /// The first annotation with an invalid value.
    pub fn read(annotations: &BTreeMap<String, String>) -> Result<Option<Settings>, Problem> {
        let after_s = seconds(annotations, AFTER, 1..=MAX_AFTER_S, "from 1s to 7d, such as 10m")?;
        let timeout_s = seconds(annotations, WAKE_TIMEOUT, 1..=MAX_WAKE_TIMEOUT_S, "from 1s to 2m, such as 30s")?;
        let depth = match annotations.get(DEPTH).map(String::as_str) {
            None | Some("Freeze") => Depth::Freeze,
            Some("Stop") => Depth::Stop,
            Some(other) => return Err(Problem::not_supported(path_of(DEPTH), other, &["Freeze", "Stop"])),
        };
        let wake_timeout_s = timeout_s.unwrap_or(DEFAULT_WAKE_TIMEOUT_S);
        Ok(after_s.map(|after_s| Settings { after_s, depth, wake_timeout_s }))
    }
}

/// The [`WAKE_TIMEOUT`] of an EndpointSlice, in seconds.
#[must_use]
pub fn wake_timeout_of(slice: &ObjectMeta) -> Option<u32> {
    seconds(&slice.annotations, WAKE_TIMEOUT, 1..=MAX_WAKE_TIMEOUT_S, "").ok()?
}

fn seconds(
    annotations: &BTreeMap<String, String>,
    name: &str,
    allowed: RangeInclusive<u32>,
    in_words: &str,
) -> Result<Option<u32>, Problem> {
    let Some(text) = annotations.get(name) else { return Ok(None) };
    let time = duration::parse(text).ok().filter(|time| time.as_secs() >= u64::from(*allowed.start()));
    match time.and_then(|time| u32::try_from(time.as_millis().div_ceil(1000)).ok()) {
        Some(seconds) if allowed.contains(&seconds) => Ok(Some(seconds)),
        _ => Err(Problem::invalid(path_of(name), text, format_args!("want a duration {in_words}"))),
    }
}

fn path_of(annotation: &str) -> String {
    format!("metadata.annotations[{annotation}]")
}

/// The sleep settings that a node applies to one pod.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PodSleep {
    /// Seconds without activity after which the pod counts as idle. `None` during a rollout.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after_seconds: Option<u32>,
    /// With [`Depth::Stop`] the node only reports that the pod is unused.
    pub depth: Depth,
    /// A new pod is ready only when it accepts connections on these ports, because clients may already be waiting for
    /// it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<u16>,
    /// Traffic that does not count as activity.
    #[serde(skip_serializing_if = "Ignored::is_empty")]
    pub ignored: Ignored,
}

impl AnnotationRecord for PodSleep {
    const KEY: &'static str = OF_POD;

    fn defect(&self) -> Option<String> {
        let wrong = self.after_seconds.filter(|after_s| !(1..=MAX_AFTER_S).contains(after_s))?;
        Some(format!("found afterSeconds {wrong}: want 1 to {MAX_AFTER_S}"))
    }
}

impl PodSleep {
    /// Reads the annotation of a pod.
    ///
    /// # Errors
    /// If the record is unreadable.
    pub fn of(pod: &Pod) -> Result<Option<PodSleep>, RecordError> {
        pod.metadata.as_ref().map_or(Ok(None), PodSleep::read)
    }
}

/// The reason of a workload's [`CONDITION`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    /// The workload cannot sleep with its settings.
    Refused,
    /// The workload stays awake until its rollout is done.
    RollingOut,
    /// The workload has not slept since its last rollout.
    Awake,
    /// All pods are frozen.
    Frozen,
    /// All pods are idle and have been removed from the endpoints. They are deleted if they stay idle.
    FallingAsleep,
    /// The pods are deleted.
    Stopped,
    /// A connection waits for the first pod.
    Waking,
    /// No pod was ready within [`WAKE_TIMEOUT`]. The pods continue starting.
    WakeFailed,
    /// The workload is awake again.
    Woken,
}

impl State {
    const NAMES: [(State, &str); 9] = [
        (State::Refused, "Refused"),
        (State::RollingOut, "RollingOut"),
        (State::Awake, "Awake"),
        (State::Frozen, "Frozen"),
        (State::FallingAsleep, "FallingAsleep"),
        (State::Stopped, "Stopped"),
        (State::Waking, "Waking"),
        (State::WakeFailed, "WakeFailed"),
        (State::Woken, "Woken"),
    ];

    /// The state with this reason.
    #[must_use]
    pub fn parse(reason: &str) -> Option<State> {
        State::NAMES.into_iter().find(|(_, name)| *name == reason).map(|(state, _)| state)
    }

    /// The reason of the condition.
    #[must_use]
    pub fn reason(self) -> &'static str {
        State::NAMES.into_iter().find(|(state, _)| *state == self).map_or("", |(_, name)| name)
    }

    /// Whether the condition is true.
    #[must_use]
    pub fn is_asleep(self) -> bool {
        matches!(self, State::Frozen | State::Stopped)
    }

    /// Whether the pods are deleted, or about to be.
    #[must_use]
    pub fn is_stopping(self) -> bool {
        matches!(self, State::FallingAsleep | State::Stopped)
    }

    /// Whether the workload has stopped, and has had no ready pod since then.
    #[must_use]
    pub fn is_down(self) -> bool {
        matches!(self, State::Stopped | State::Waking | State::WakeFailed)
    }
}

/// The [`CONDITION`] of a workload.
#[derive(Debug, Clone, PartialEq)]
pub struct Sleeping {
    /// Its reason.
    pub state: State,
    /// When the state was entered, in whole seconds.
    pub since: Time,
    /// Its message.
    pub message: String,
}

impl Sleeping {
    /// Finds the condition in the status of a workload.
    #[must_use]
    pub fn of(status: &serde_json::Value) -> Option<Sleeping> {
        let (reason, since, message) = crate::wake::find(status, CONDITION)?;
        Some(Sleeping { state: State::parse(reason)?, since, message: message.to_owned() })
    }

    /// A workload's conditions after it is woken. `None` unless its pods are stopped or about to stop.
    #[must_use]
    pub fn conditions_after_wake(status: &serde_json::Value, message: &str, now: Time) -> Option<serde_json::Value> {
        Sleeping::of(status).filter(|stored| stored.state.is_stopping())?;
        let mut conditions = status["conditions"].clone();
        *conditions.as_array_mut()?.iter_mut().find(|it| it["type"] == CONDITION)? = serde_json::json!({
            "type": CONDITION,
            "status": "False",
            "reason": State::Waking.reason(),
            "message": message,
            "lastTransitionTime": now,
        });
        Some(conditions)
    }
}

impl CannotWake {
    /// Like [`CannotWake::of`], but `None` for a workload that still has its pods.
    #[must_use]
    pub fn while_down(status: &serde_json::Value) -> Option<CannotWake> {
        CannotWake::of(status).filter(|_| Sleeping::of(status).is_some_and(|it| it.state.is_down()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(words: &str) -> Result<Option<(u32, Depth, u32)>, String> {
        let pairs = words.split(' ').filter_map(|word| word.split_once('='));
        let annotations = pairs.map(|(name, value)| (format!("minipod.dev/{name}"), value.to_owned())).collect();
        let settings = Settings::read(&annotations).map_err(|problem| format!("{}: {}", problem.path, problem.message));
        Ok(settings?.map(|it| (it.after_s, it.depth, it.wake_timeout_s)))
    }

    #[test]
    fn settings_have_defaults_and_limits() {
        assert_eq!(read("sleep-depth=Stop"), Ok(None));
        assert_eq!(read("sleep-after=10m"), Ok(Some((600, Depth::Freeze, 60))));
        assert_eq!(read("sleep-after=1.5s sleep-depth=Stop wake-timeout=2m"), Ok(Some((2, Depth::Stop, 120))));

        for (words, want) in [
            ("sleep-after=soon", r#"[minipod.dev/sleep-after]: Invalid value: "soon": want a duration from 1s to 7d"#),
            ("sleep-after=0", "from 1s to 7d"),
            ("sleep-after=500ms", "from 1s to 7d"),
            ("sleep-after=8d", "from 1s to 7d"),
            ("sleep-after=", "from 1s to 7d"),
            ("sleep-after=1m wake-timeout=3m", "from 1s to 2m"),
            ("sleep-depth=stop", r#""stop": supported values: "Freeze", "Stop""#),
        ] {
            let error = read(words).expect_err(words);
            assert!(error.contains(want), "{error}");
        }
    }
}
