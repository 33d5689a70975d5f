//! The input and output of the replica calculation, shared by all autoscaler metric types.

use std::ops::RangeInclusive;

use minipod_api_types::{HPAScalingRules, HorizontalPodAutoscalerBehavior, MetricValueStatus};
use minipod_decisions::autoscaler::Scale;
use minipod_proto::{quantity::Quantity, selector::LabelSelector, v1::Pod};

/// By default, the replicas change only if a metric differs from its target by more than this fraction.
const TOLERANCE: f64 = 0.1;

/// The state of a workload.
pub(super) struct WorkloadState<'a> {
    pub scale: &'a Scale,
    pub selector: &'a LabelSelector,
    /// The selected pods that have neither terminated nor been deleted.
    pub pods: Vec<&'a Pod>,
    pub tolerated: RangeInclusive<f64>,
}

impl WorkloadState<'_> {
    /// Whether this ratio of a metric to its target leaves the replicas as they are.
    pub fn tolerates(&self, ratio: f64) -> bool {
        self.tolerated.contains(&ratio)
    }
}

pub(super) fn tolerated_ratios(behavior: Option<&HorizontalPodAutoscalerBehavior>) -> RangeInclusive<f64> {
    let tolerance = |rules: Option<&HPAScalingRules>| {
        let given = rules.and_then(|rules| rules.tolerance().parse::<Quantity>().ok());
        given.map_or(TOLERANCE, |given| given.milli_value_ceil() as f64 / 1e3)
    };
    1.0 - tolerance(behavior.map(|behavior| &behavior.scale_down))
        ..=1.0 + tolerance(behavior.map(|behavior| &behavior.scale_up))
}

/// The replica count that one metric proposes.
pub(super) struct Proposal {
    pub replicas: i64,
    /// The metric's current value, for `status.currentMetrics`.
    pub current: MetricValueStatus,
}

/// Why a metric gives no proposal, with the message for the user.
pub(super) enum MetricError {
    /// No pod has measurements. Every new autoscaler starts like this, so it is not worth a warning.
    NotMeasuredYet(String),
    /// The metric cannot be read.
    Failed(String),
}
