//! Reads a Deployment's [`UNHEALTHY_AFTER`] limits, which fail a rollout before its deadline. The deadline has to allow
//! for a pull and for probes that time out. These limits start with the process, and apply to a probe that answers.

use std::collections::BTreeMap;

use minipod_diagnosis::status::own_containers;
use minipod_proto::{
    guarded_rollouts::UNHEALTHY_AFTER,
    v1::{ContainerStatus, ObjectMeta, Pod, Time, probe_failure::Outcome},
};

/// Seconds by container name.
#[derive(Default)]
pub(super) struct HealthLimits(BTreeMap<String, u32>);

impl HealthLimits {
    /// An invalid annotation sets no limit.
    pub fn of(deployment: &ObjectMeta) -> Self {
        let json = deployment.annotations.get(UNHEALTHY_AFTER);
        Self(json.and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default())
    }

    /// When a starting pod counts as unhealthy, if its probes go on failing. No limit starts before `since`.
    pub fn unhealthy_at(&self, pod: &Pod, since: Time) -> Option<Time> {
        own_containers(pod).filter_map(|(_, status)| self.end_for(status, since)).min_by_key(Time::unix_ms)
    }

    fn end_for(&self, status: &ContainerStatus, since: Time) -> Option<Time> {
        let seconds = *self.0.get(&status.name)?;
        let started = status.state.as_ref()?.running.as_ref()?.started_at?;
        let start = if started.unix_ms() > since.unix_ms() { started } else { since };

        // A node reports a failure only after three in a row.
        let is_failing = !status.ready && status.probe_failure?.outcome() != Outcome::Timeout;
        is_failing.then(|| start.plus_seconds(seconds.into()))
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
        let limits = HealthLimits::of(&ObjectMeta { annotations, ..ObjectMeta::default() });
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
