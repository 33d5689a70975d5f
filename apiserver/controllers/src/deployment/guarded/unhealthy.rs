//! Reads a Deployment's [`UNHEALTHY_AFTER`] limits, which fail a rollout before its deadline. The deadline has to allow
//! for a pull and for probes that time out. These limits start with the process, and apply to a probe that answers.
//!
//! A container that is replaced in place has a default limit, because nothing serves in its stead while it fails.

use std::collections::BTreeMap;

use minipod_diagnosis::status::own_containers;
use minipod_proto::{
    guarded_rollouts::UNHEALTHY_AFTER,
    v1::{Container, ContainerStatus, ObjectMeta, Pod, Time, probe_failure::Outcome},
};

/// The default limit in place, after the probe's initial delay.
const IN_PLACE_LIMIT_S: i64 = 60;

/// How long a container may run without becoming ready.
#[derive(Default)]
pub(super) struct HealthLimits {
    /// Seconds by container name.
    stated: BTreeMap<String, u32>,
    /// Whether a failure would bring back the containers that were replaced in place.
    can_return: bool,
}

impl HealthLimits {
    /// An invalid annotation sets no limit.
    pub fn of(deployment: &ObjectMeta, can_return: bool) -> Self {
        let json = deployment.annotations.get(UNHEALTHY_AFTER);
        Self { stated: json.and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default(), can_return }
    }

    /// When a starting pod counts as unhealthy, if its probes go on failing. No limit starts before `since`.
    pub fn unhealthy_at(&self, pod: &Pod, since: Time) -> Option<Time> {
        own_containers(pod)
            .filter_map(|(container, status)| Self::end_for(status, self.seconds_for(pod, container)?, since))
            .min_by_key(Time::unix_ms)
    }

    /// The end of a failure's message, if the user has not chosen the limit.
    pub fn remedy(&self) -> String {
        if self.stated.is_empty() {
            format!("; in place it has {IN_PLACE_LIMIT_S} s to become ready, unless it has a startupProbe")
        } else {
            String::new()
        }
    }

    fn seconds_for(&self, pod: &Pod, container: &Container) -> Option<i64> {
        if let Some(seconds) = self.stated.get(&container.name) {
            return Some((*seconds).into());
        }

        let is_replaced = pod.spec().in_place_update()?.changes(&container.name);
        let delay_s = i64::from(container.readiness_probe.as_ref()?.initial_delay_seconds);
        (self.can_return && is_replaced && container.startup_probe.is_none()).then_some(delay_s + IN_PLACE_LIMIT_S)
    }

    fn end_for(status: &ContainerStatus, seconds: i64, since: Time) -> Option<Time> {
        let started = status.state.as_ref()?.running.as_ref()?.started_at?;
        let start = if started.unix_ms() > since.unix_ms() { started } else { since };

        // A node reports a failure only after three in a row.
        let is_failing = !status.ready && status.probe_failure?.outcome() != Outcome::Timeout;
        is_failing.then(|| start.plus_seconds(seconds))
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::ProbeFailure;
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_probe_that_answers_with_a_failure_has_a_limit() {
        let annotations = BTreeMap::from([(UNHEALTHY_AFTER.to_owned(), r#"{"db": 12}"#.to_owned())]);
        let limits = HealthLimits::of(&ObjectMeta { annotations, ..ObjectMeta::default() }, false);
        let epoch = Time::default();

        for (name, outcome, since_s, expected_s) in [
            ("db", Some(Outcome::ExitCode), 0, Some(72)),
            ("db", Some(Outcome::ExitCode), 100, Some(112)),
            ("db", Some(Outcome::Timeout), 0, None),
            ("db", None, 0, None),
            ("web", Some(Outcome::ExitCode), 0, None),
        ] {
            let state = json!({"running": {"startedAt": "1970-01-01T00:01:00Z"}});
            let pod = json!({
                "spec": {"containers": [{"name": name}]},
                "status": {"containerStatuses": [{"name": name, "state": state}]},
            });
            let mut pod: Pod = serde_json::from_value(pod).expect("a pod");
            pod.status_mut().container_statuses[0].probe_failure =
                outcome.map(|outcome| ProbeFailure { outcome: outcome.into(), ..ProbeFailure::default() });

            let end = limits.unhealthy_at(&pod, epoch.plus_seconds(since_s));
            assert_eq!(end, expected_s.map(|seconds| epoch.plus_seconds(seconds)), "{name} {outcome:?}");
        }
    }
}
