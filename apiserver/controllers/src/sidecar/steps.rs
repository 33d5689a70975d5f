//! Reads `rollout.steps`.

use minipod_proto::{
    sidecars::Rollout,
    v1::{IntOrString, int_or_string::Value},
};

/// How many pods have the new revision after a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Share {
    /// A number of pods.
    Pods(usize),
    /// A percentage of the pods, rounded up.
    Percent(usize),
}

impl Share {
    const ALL: Share = Share::Percent(100);

    /// `None` unless the step is a positive number, or 1% to 100%.
    pub fn parse(step: &IntOrString) -> Option<Share> {
        match step.value.as_ref()? {
            Value::Int(count) => usize::try_from(*count).ok().filter(|count| *count > 0).map(Share::Pods),
            Value::Str(text) => {
                text.strip_suffix('%')?.parse().ok().filter(|percent| (1..=100).contains(percent)).map(Share::Percent)
            }
        }
    }

    pub(super) fn of(self, pods: usize) -> usize {
        match self {
            Share::Pods(count) => count.min(pods),
            Share::Percent(percent) => (pods * percent).div_ceil(100),
        }
    }
}

/// The steps of a release. Only the last one is 100%.
pub(super) fn of(rollout: &Rollout) -> Vec<Share> {
    rollout.steps.iter().filter_map(Share::parse).take_while(|share| *share != Share::ALL).chain([Share::ALL]).collect()
}
