//! Creates the Deployment or Job for a group of Compose services that share a pod. The workload is named after the
//! group's leader, the service that owns the network.
//!
//! Deployments use guarded rollouts (the `RELEASE` annotation), which roll back automatically unless each new pod stays
//! healthy for an observation period (`WATCH`). The `sleep` annotations pause an idle service or scale it to zero.

use std::{collections::BTreeMap, time::Duration};

use minipod_api_types::update_trial::DEPENDS_ON;
use minipod_compose_file::RestartRule;
use minipod_proto::{
    Kind, fill,
    guarded_rollouts::{BACK_WITH_CLAIMS, GUARDED, IN_PLACE, RELEASE, RESTARTS_WITH, WATCH},
    sleep::{self, Depth},
};
use serde_json::{Value, json};
use sha2::Digest;

use crate::{
    draft::{PodDraft, PodMember, ProjectDraft},
    groups::ServiceGroup,
    health,
    plan::{FINGERPRINT_ANNOTATION, PROJECT_LABEL, SERVICE_LABEL},
    updates,
};

/// The time that a rollout allows for pulling an image and starting a pod, in addition to the healthcheck time.
const PULL_TIME: Duration = Duration::from_secs(300);
/// The same allowance when the image is already loaded into the cluster.
const START_TIME: Duration = Duration::from_secs(60);
/// The longest time for which a rollout may observe a new pod.
const MAX_OBSERVATION_PERIOD: Duration = Duration::from_secs(3_600);
/// The default `backoffLimit` of a one-off service, as in Kubernetes.
const DEFAULT_BACKOFF_LIMIT: u32 = 6;

pub(crate) fn kind_of(group: &ServiceGroup) -> Kind {
    if group.is_one_off { Kind::Job } else { Kind::Deployment }
}

/// Adds the workload and returns a hash of its pods' configuration. `is_loaded` means that no image needs a pull.
pub(crate) fn add(
    draft: &mut ProjectDraft,
    group: &ServiceGroup,
    mut pod: PodDraft,
    is_loaded: bool,
    depends_on: Option<String>,
) -> String {
    let leader = group.leader();
    pod.labels.insert(PROJECT_LABEL.to_owned(), draft.namespace.clone());
    pod.labels.insert(SERVICE_LABEL.to_owned(), leader.id.clone());
    if !pod.fill.is_empty() {
        pod.annotations.insert(fill::ANNOTATION.to_owned(), json!(pod.fill).to_string());
    }

    // A Docker container gets neither cluster credentials nor service-link environment variables.
    (pod.spec.automount_service_account_token, pod.spec.enable_service_links) = (Some(false), Some(false));
    if group.is_one_off {
        pod.spec.restart_policy = "Never".to_owned();
    }

    let mut template = json!({"metadata": {"labels": pod.labels}, "spec": pod.spec});
    if !pod.annotations.is_empty() {
        template["metadata"]["annotations"] = json!(pod.annotations);
    }

    let fingerprint = hex::encode(&pod.contents.clone().chain_update(template.to_string()).finalize()[..8]);
    if let Some(mode) = leader.service.deploy.mode.as_ref().filter(|mode| !mode.value.starts_with("replicated")) {
        draft.diagnostics.want(
            mode,
            leader.key("deploy.mode"),
            "replicated. For a pod on each node, write a DaemonSet",
        );
    }

    let mut fields = match group.is_one_off {
        true => job(draft, leader, &fingerprint),
        false => deployment(draft, group, &pod, is_loaded),
    };
    let depends_on = depends_on.map(|list| (DEPENDS_ON, list));
    for (annotation, value) in updates::annotations(draft, group).into_iter().chain(depends_on) {
        fields["metadata"]["annotations"][annotation] = value.into();
    }

    fields["spec"]["template"] = template;
    draft.add_service_object(leader, kind_of(group), &leader.id, (&leader.service.location, ""), fields);
    draft.objects.add_users(kind_of(group), &leader.id, &group.names());
    fingerprint
}

fn job(draft: &mut ProjectDraft, member: &PodMember, fingerprint: &str) -> Value {
    let service = member.service;
    if let Some((after, _)) = &member.extension.sleep {
        draft.diagnostics.refuse(
            &after.location,
            member.key("x-minipod.sleep"),
            "a one-off service cannot sleep: remove it",
        );
    }

    let repeats = match service.restart.as_ref().map(|restart| restart.value) {
        None | Some(RestartRule::No) => 0,
        Some(RestartRule::OnFailure { max_retries: Some(repeats @ 1..) }) => repeats,
        Some(_) => DEFAULT_BACKOFF_LIMIT,
    };

    let always = [RestartRule::Always, RestartRule::UnlessStopped];
    if let Some(restart) = service.restart.as_ref().filter(|restart| always.contains(&restart.value)) {
        draft.diagnostics.note(
            &restart.location,
            member.key("restart"),
            "a one-off service starts again only after a failure",
        );
    }

    let mut spec = json!({"backoffLimit": repeats});
    let mut fingerprint = fingerprint.to_owned();
    if let Some(replicas) = service.replicas.as_ref().filter(|replicas| replicas.value != 1) {
        (spec["completions"], spec["parallelism"]) = (replicas.value.into(), replicas.value.into());
        fingerprint = format!("{fingerprint}-{}", replicas.value);
    }

    json!({"metadata": {"annotations": {FINGERPRINT_ANNOTATION: fingerprint}}, "spec": spec})
}

fn deployment(draft: &mut ProjectDraft, group: &ServiceGroup, pod: &PodDraft, is_loaded: bool) -> Value {
    let leader = group.leader();
    let service = leader.service;
    let deploy = &leader.service.deploy;

    let mut annotations = BTreeMap::from([(RELEASE, GUARDED.to_owned())]);
    annotations.extend(health::unhealthy_after(draft, group));
    // As in Docker, a change to one service leaves the others of its pod running.
    let starts_first = deploy.update_order.as_ref().is_some_and(|order| order.value == "start-first");
    if group.members.len() > 1 && (!starts_first || pod.is_exclusive) {
        annotations.insert(IN_PLACE, "true".to_owned());
        annotations.extend(restart_rules(group).map(|rules| (RESTARTS_WITH, rules)));
    }

    let asks_for_rollback = deploy.update_failure_action.as_ref().is_some_and(|action| action.value == "rollback");
    let only_reads_host_paths =
        !pod.has_data && !pod.claims.is_empty() && !draft.facts.workloads_with_unproven_data.contains(&leader.id);
    if leader.extension.rollback.unwrap_or(asks_for_rollback) || only_reads_host_paths {
        annotations.insert(BACK_WITH_CLAIMS, "true".to_owned());
    }
    if leader.extension.rollback == Some(false) && (pod.claims.is_empty() || only_reads_host_paths) {
        let reason = "a service without volumes always rolls back";
        draft.diagnostics.without_effect(&service.location, leader.key("x-minipod.rollback"), reason);
    }

    let watch =
        deploy.update_monitor.as_ref().map_or(Duration::ZERO, |monitor| monitor.value.min(MAX_OBSERVATION_PERIOD));
    if !watch.is_zero() {
        annotations.insert(WATCH, format!("{}s", health::whole_seconds(watch)));
    }

    if let Some((after, depth)) = &leader.extension.sleep {
        if pod.spec.host_network {
            draft.diagnostics.refuse(
                &after.location,
                leader.key("x-minipod.sleep"),
                "remove it, or `network_mode: host`",
            );
        }
        annotations.insert(sleep::AFTER, after.value.clone());
        annotations.extend((*depth == Depth::Stop).then(|| (sleep::DEPTH, "Stop".to_owned())));
    }

    let mut spec =
        json!({"selector": {"matchLabels": {SERVICE_LABEL: leader.id}}, "strategy": strategy(draft, leader, pod)});

    // Without the field, `minictl compose up` keeps the replica count that `minictl scale` or an autoscaler has set.
    if let Some(replicas) = &service.replicas {
        spec["replicas"] = replicas.value.into();
    }

    let time_until_unhealthy =
        group.members.iter().map(|member| health::time_until_unhealthy(draft, member)).max().unwrap_or_default();
    if !time_until_unhealthy.is_zero() || !watch.is_zero() {
        let deadline = time_until_unhealthy.saturating_add(watch + if is_loaded { START_TIME } else { PULL_TIME });
        // `i32::MAX` would mean no deadline.
        spec["progressDeadlineSeconds"] = health::whole_seconds(deadline).min(i32::MAX - 1).into();
    }

    json!({"metadata": {"annotations": annotations}, "spec": spec})
}

/// The entries of `depends_on` with `restart: true` that are about services of the same pod. An implied entry does
/// not count: the shared namespaces belong to the pod, and outlast their service.
fn restart_rules(group: &ServiceGroup) -> Option<String> {
    let mut rules = Vec::new();
    for member in &group.members {
        let causes = group.members.iter().filter(|other| {
            member
                .service
                .depends_on
                .get(other.name)
                .is_some_and(|entry| entry.value.restart && !entry.value.is_implied)
        });
        rules.extend(causes.map(|cause| format!("{}={}", member.id, cause.id)));
    }

    (!rules.is_empty()).then(|| rules.join(","))
}

fn strategy(draft: &mut ProjectDraft, leader: &PodMember, pod: &PodDraft) -> Value {
    let deploy = &leader.service.deploy;
    if pod.is_exclusive {
        const REASON: &str = "the old pods of this service end before new ones start";
        if let Some(order) = deploy.update_order.as_ref().filter(|order| order.value == "start-first") {
            draft.diagnostics.without_effect(&order.location, leader.key("deploy.update_config.order"), REASON);
        }
        if let Some(count) = &deploy.update_parallelism {
            draft.diagnostics.without_effect(&count.location, leader.key("deploy.update_config.parallelism"), REASON);
        }
        return json!({"type": "Recreate"});
    }

    let surge = match deploy.update_parallelism.as_ref().map(|count| count.value) {
        None => json!("25%"),
        Some(0) => json!("100%"),
        Some(count) => json!(count),
    };
    json!({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": surge, "maxUnavailable": 0}})
}
