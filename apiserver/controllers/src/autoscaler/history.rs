//! Applies a HorizontalPodAutoscaler's stabilization windows and rate limits to its recommendations.

use minipod_api_types::{HPAScalingPolicy, HorizontalPodAutoscalerBehavior, ScalingPolicySelect, ScalingPolicyType};
use minipod_proto::v1::Time;

use super::{PERIOD_S, meter::UsageMeter};

/// The default stabilization window for scaling down. The replica count does not fall below the highest recommendation
/// within this window.
const DOWN_WINDOW_S: i64 = 300;
/// How long `ScalingHistory` keeps its entries. This is the longest window or period that `behavior` may have.
const RETENTION_S: i64 = 3_600;

/// An autoscaler's past decisions. They exist only in memory, as in Kubernetes.
#[derive(Debug, Default)]
pub struct ScalingHistory {
    /// The replica counts that the metrics recommended, with their timestamps.
    recommendations: Vec<(Time, i64)>,
    /// The time of each scaling, and the number of replicas before it.
    pub(super) changes: Vec<(Time, i64)>,
    pub(super) meter: UsageMeter,
}

/// A recommended replica count after `behavior` is applied.
#[derive(Clone, Copy)]
pub(super) struct Smoothed {
    /// After the stabilization windows.
    pub steady: i64,
    /// After the rate limits too.
    pub allowed: i64,
}

impl ScalingHistory {
    /// Records `recommendation`, and returns the number of replicas that the stabilization windows and the rate limits
    /// of `behavior` allow for it.
    pub(super) fn smooth(
        &mut self,
        behavior: Option<&HorizontalPodAutoscalerBehavior>,
        present: i64,
        recommendation: i64,
        now: Time,
    ) -> Smoothed {
        let within = |list: &[(Time, i64)], seconds: i64| -> Vec<(Time, i64)> {
            list.iter().filter(|(time, _)| (0..seconds).contains(&(now.seconds - time.seconds))).copied().collect()
        };

        // Without recent recommendations, another API server may have run this autoscaler until now, so treat the
        // current replica count as a recommendation.
        if within(&self.recommendations, 4 * PERIOD_S).is_empty() {
            self.recommendations.push((now, present));
        }

        (self.recommendations, self.changes) =
            (within(&self.recommendations, RETENTION_S), within(&self.changes, RETENTION_S));
        let up_window_s = behavior.and_then(|behavior| behavior.scale_up.stabilization_window_seconds).unwrap_or(0);
        let down_window_s =
            behavior.and_then(|behavior| behavior.scale_down.stabilization_window_seconds).unwrap_or(DOWN_WINDOW_S);
        let recommendations =
            |seconds: i64| within(&self.recommendations, seconds).into_iter().map(|(_, recommendation)| recommendation);
        let floor = recommendations(up_window_s).fold(recommendation, i64::min);
        let ceiling = recommendations(down_window_s).fold(recommendation, i64::max);
        let steady = present.max(floor).min(ceiling);
        self.recommendations.push((now, recommendation));

        let Some(behavior) = behavior else { return Smoothed { steady, allowed: steady.min((2 * present).max(4)) } };
        let (rules, sign) = if steady > present { (&behavior.scale_up, 1) } else { (&behavior.scale_down, -1) };
        let step = |policy: &HPAScalingPolicy| {
            let start = within(&self.changes, policy.period_seconds).first().map_or(present, |(_, before)| *before);
            let allowed =
                if policy.r#type == ScalingPolicyType::Pods { policy.value } else { (start * policy.value + 99) / 100 };
            (allowed - sign * (present - start)).max(0)
        };
        let steps = rules.policies.iter().map(step);
        let step = match rules.select_policy {
            ScalingPolicySelect::Disabled => Some(0),
            ScalingPolicySelect::Min => steps.min(),
            _ => steps.max(),
        };
        Smoothed { steady, allowed: present + sign * (steady - present).abs().min(step.unwrap_or(i64::MAX)) }
    }
}
