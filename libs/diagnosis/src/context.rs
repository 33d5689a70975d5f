//! What a caller may know besides the pod. All of it is optional.

use std::collections::BTreeSet;

use minipod_proto::{
    Kind, Resource,
    v1::{Event, Object, Pod, Time, object},
};

/// The event reasons when a node cannot start or stop a pod. The pod's status does not show these failures.
pub const NODE_WARNINGS: [&str; 6] =
    ["FailedMount", "FailedAttachVolume", "FailedCreatePodSandBox", "FailedSync", "FailedKillPod", "FailedUnmount"];
/// The event reasons that show that the node has got past an earlier warning.
const NODE_PROGRESS: [&str; 2] = ["Created", "Started"];

/// Finds an object by its name in the pod's namespace.
pub type LookupFn<'a> = &'a dyn Fn(Kind, &str) -> Lookup;

/// The default diagnoses from the pod alone.
#[derive(Default, Clone, Copy)]
pub struct Context<'a> {
    /// The result of [`node_warning`].
    pub warning: Option<&'a str>,
    /// Finds the objects in [`crate::references()`].
    pub lookup: Option<LookupFn<'a>>,
    /// Shortens the built-in times by this factor, for `MINIPOD_PROBLEM_HASTE`. 0 counts as 1.
    pub time_divisor: u32,
}

impl Context<'_> {
    pub(crate) fn scaled_ms(&self, seconds: i64) -> i64 {
        seconds * 1_000 / i64::from(self.time_divisor.max(1))
    }

    /// The end of a built-in time that begins at `start`.
    pub(crate) fn after(&self, start: Time, seconds: i64) -> Time {
        Time::from_unix_ms(start.unix_ms().saturating_add(self.scaled_ms(seconds)))
    }
}

/// What the caller knows about an object that a pod references.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Lookup {
    /// Nothing, for example because it lacks the permission.
    Unknown,
    /// The object does not exist.
    Missing,
    /// The object exists.
    Exists {
        /// The keys of a ConfigMap or a Secret.
        keys: BTreeSet<String>,
    },
}

impl Lookup {
    /// The result of a successful read.
    #[must_use]
    pub fn of(object: Option<&Object>) -> Lookup {
        let Some(object) = object else { return Lookup::Missing };
        let keys = match &object.kind {
            Some(object::Kind::ConfigMap(map)) => map.data.keys().chain(map.binary_data.keys()).cloned().collect(),
            Some(object::Kind::Secret(secret)) => secret.data.keys().cloned().collect(),
            _ => BTreeSet::new(),
        };
        Lookup::Exists { keys }
    }
}

/// The message of the pod's newest event in [`NODE_WARNINGS`], unless a container has started since.
pub fn node_warning<'a>(pod: &Pod, events: impl IntoIterator<Item = &'a Event>) -> Option<&'a str> {
    let is_warning = |event: &Event| NODE_WARNINGS.contains(&event.reason.as_str());
    let newest = events
        .into_iter()
        .filter(|event| event.involved_object.as_ref().is_some_and(|involved| involved.uid == pod.uid()))
        .filter(|event| is_warning(event) || NODE_PROGRESS.contains(&event.reason.as_str()))
        .max_by_key(|event| event.meta().resource_version.parse::<i64>().ok())?;
    is_warning(newest).then_some(newest.message.as_str())
}
