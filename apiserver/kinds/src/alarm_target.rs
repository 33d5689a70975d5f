//! The write rules (strategy) for AlarmTargets, the receivers of alerts.

use std::ops::RangeInclusive;

use minipod_proto::{
    alerts::{AlarmTargetSpec, AlertFormat, GROUP_SECONDS, HEARTBEAT_SECONDS, MinSeverity},
    names::{dns_label, dns_subdomain},
    problem::Problem,
};

use crate::{ObjectDraft, storage::name, strategy::Strategy, volume_data::spec_problems};

/// The cluster name appears in the title of each alert.
const MAX_CLUSTER_NAME_CHARS: usize = 63;

pub struct AlarmTargetStrategy;

impl Strategy for AlarmTargetStrategy {
    type Resource = ObjectDraft;

    fn validate(&self, old: Option<&ObjectDraft>, new: &ObjectDraft) -> Vec<Problem> {
        spec_problems(old, new, problems)
    }
}

fn seconds(path: &str, value: Option<u32>, allowed: &RangeInclusive<u32>) -> Option<Problem> {
    let wrong = value.filter(|value| !allowed.contains(value))?;
    Some(Problem::invalid(path, wrong, format!("want {} to {} seconds", allowed.start(), allowed.end())))
}

fn problems(spec: &AlarmTargetSpec) -> Vec<Problem> {
    let mut found = Vec::new();
    if spec.secret_name.contains("://") {
        // The response must not repeat the URL, because the audit log records responses.
        found.push(Problem::new("spec.secretName", "want the name of a Secret of kube-system that has the URL"));
    } else {
        found.extend(name("spec.secretName", &spec.secret_name, dns_subdomain));
    }

    let cluster = &spec.cluster_name;
    if cluster.chars().count() > MAX_CLUSTER_NAME_CHARS || cluster.contains(char::is_control) {
        let wanted = format!("want one line of at most {MAX_CLUSTER_NAME_CHARS} characters");
        found.push(Problem::invalid("spec.clusterName", cluster, wanted));
    }
    for (index, namespace) in spec.namespaces.iter().enumerate() {
        found.extend(name(format!("spec.namespaces[{index}]"), namespace, dns_label));
    }

    found.extend(seconds("spec.groupSeconds", spec.group_seconds, &GROUP_SECONDS));
    found.extend(seconds("spec.heartbeatSeconds", spec.heartbeat_seconds, &HEARTBEAT_SECONDS));
    if spec.format == AlertFormat::Heartbeat {
        let for_messages = [
            ("spec.namespaces", !spec.namespaces.is_empty()),
            ("spec.minSeverity", spec.min_severity != MinSeverity::Warning),
            ("spec.withLogs", spec.with_logs),
            ("spec.groupSeconds", spec.group_seconds.is_some()),
        ];
        let set = for_messages.into_iter().filter(|(_, is_set)| *is_set);
        found.extend(set.map(|(path, _)| Problem::forbidden(path, "a Heartbeat gets no messages about problems")));
    } else if spec.heartbeat_seconds.is_some() {
        found.push(Problem::forbidden("spec.heartbeatSeconds", "only the format Heartbeat has regular calls"));
    }

    found
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_target_with_a_wrong_field_is_refused() {
        for (change, wanted) in [
            (json!({"namespaces": ["shop"], "groupSeconds": 60, "clusterName": "Büro <1>"}), ""),
            (json!({"format": "Heartbeat", "heartbeatSeconds": 300}), ""),
            (json!({"secretName": ""}), "spec.secretName"),
            (json!({"secretName": "https://ntfy.sh/hidden"}), "spec.secretName"),
            (json!({"clusterName": "a\nb", "namespaces": ["Shop"]}), "spec.clusterName spec.namespaces[0]"),
            (json!({"groupSeconds": 0}), "spec.groupSeconds"),
            (json!({"heartbeatSeconds": 60}), "spec.heartbeatSeconds"),
            (json!({"format": "Heartbeat", "heartbeatSeconds": 0}), "spec.heartbeatSeconds"),
            (json!({"format": "Heartbeat", "withLogs": true, "namespaces": ["a"]}), "spec.namespaces spec.withLogs"),
        ] {
            let mut spec = json!({"secretName": "alarm-a"});
            spec.as_object_mut().expect("a map").extend(change.as_object().expect("a map").clone());
            let found = problems(&serde_json::from_value(spec).expect("a spec"));
            assert_eq!(found.iter().map(|problem| &*problem.path).collect::<Vec<_>>().join(" "), wanted, "{change}");
            assert!(!format!("{found:?}").contains("hidden"));
        }
    }
}
