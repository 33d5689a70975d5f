//! Parses `spec.rollout` of a Sidecar (an object that injects a container into pods) into rollout steps and settings.

use minipod_proto::{
    sidecars::{Rollout, Sidecar},
    v1::{IntOrString, int_or_string::Value},
};

use crate::rollout_analysis::RolloutRules;

/// How many pods have the new revision after a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StepSize {
    /// A number of pods.
    Pods(usize),
    /// A percentage of the pods, rounded up.
    Percent(usize),
}

impl StepSize {
    const ALL: StepSize = StepSize::Percent(100);

    /// `None` unless the step is a positive number, or 1% to 100%.
    pub fn parse(step: &IntOrString) -> Option<StepSize> {
        match step.value.as_ref()? {
            Value::Int(count) => usize::try_from(*count).ok().filter(|count| *count > 0).map(StepSize::Pods),
            Value::Str(text) => text
                .strip_suffix('%')?
                .parse()
                .ok()
                .filter(|percent| (1..=100).contains(percent))
                .map(StepSize::Percent),
        }
    }

    /// The number of pods in this step, out of a total of `pods`.
    pub fn of(self, pods: usize) -> usize {
        match self {
            StepSize::Pods(count) => count.min(pods),
            StepSize::Percent(percent) => (pods * percent).div_ceil(100),
        }
    }
}

/// The settings for the rollout analysis.
pub fn rules(sidecar: &Sidecar) -> RolloutRules {
    let rollout = &sidecar.spec.rollout;
    let status = &sidecar.status;
    RolloutRules {
        subject: "the sidecar",
        pause_s: rollout.pause_seconds,
        deadline_s: rollout.deadline_seconds,
        has_predecessor: status.find(status.stable_revision).is_some_and(|stable| stable.released),
    }
}

/// The steps of a rollout. Only the last one is 100%.
pub fn of(rollout: &Rollout) -> Vec<StepSize> {
    rollout
        .steps
        .iter()
        .filter_map(StepSize::parse)
        .take_while(|share| *share != StepSize::ALL)
        .chain([StepSize::ALL])
        .collect()
}
