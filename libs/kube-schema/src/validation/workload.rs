//! Validation of the workloads that keep pods running, and of the templates of all workloads.

use std::collections::BTreeMap;

use minipod_proto::{Kind, defaults, manifest, names, problem::Reason, selector::LabelSelector, unsupported, validate};
use serde_json::{Value as Json, json};

use super::field::Field;
use crate::template::pod_of;

/// Validates a workload's selector and template, so that an unsupported field is rejected when the workload is written,
/// not later when its pods are created.
pub(super) fn pods(kind: Kind, object: &Field) {
    let (spec, restart_policies): (_, &[&str]) = match kind {
        Kind::Deployment | Kind::ReplicaSet | Kind::StatefulSet | Kind::DaemonSet | Kind::ReplicationController => {
            (object.get("spec"), &["Always"])
        }
        Kind::Job => (object.get("spec"), &["OnFailure", "Never"]),
        Kind::CronJob => (object.get("spec.jobTemplate.spec"), &["OnFailure", "Never"]),
        _ => return,
    };

    let template = spec.get("template");
    if !template.require("want the template of the pods").is_set() {
        return;
    }

    if let Some(selector) = selector(kind, &spec) {
        let labels = template.get("metadata.labels");
        let given: BTreeMap<String, String> = serde_json::from_value(labels.json.clone()).unwrap_or_default();
        let rule = format!("`selector` does not match template `labels`: want labels that match {selector}");
        labels.check(selector.matches(&given), rule);
    }

    let policy = template.get("spec.restartPolicy");
    if policy.is("Always") && !restart_policies.contains(&"Always") {
        policy.with_reason(Reason::Required, r#"valid values: "OnFailure", "Never""#);
    } else {
        policy.one_of(restart_policies);
    }

    let claims = if kind == Kind::StatefulSet { spec.get("volumeClaimTemplates").json } else { &Json::Null };
    match template.given("spec.ephemeralContainers") {
        Some(containers) => containers.forbid("ephemeral containers not allowed in pod template"),
        None => template
            .record_below(pod_of(template.json, claims).map_or_else(|wrong| wrong.list, |pod| validate::create(&pod))),
    }
}

/// Checks the selector that the user has chosen, and returns it.
fn selector(kind: Kind, spec: &Field) -> Option<LabelSelector> {
    let field = spec.get("selector");
    match kind {
        Kind::CronJob => None,
        Kind::Job if !spec.get("manualSelector").is_true() => None,
        Kind::Job => field.require("want one, because manualSelector is true").selector(),
        Kind::ReplicationController => {
            field.require("want at least one label").labels();
            let labels = serde_json::from_value(json!({"matchLabels": field.json})).ok()?;
            LabelSelector::from_message(&labels).ok()
        }
        _ => {
            let selector = field.selector()?;
            field.check(!selector.is_everything(), "empty selector is invalid: want at least one label");
            Some(selector)
        }
    }
}

/// A PodTemplate creates no pods, so it may have fields that minipod rejects in a pod.
pub(super) fn pod_template(template: &Field) {
    template.get("spec.ephemeralContainers").forbid("ephemeral containers not allowed in pod template");
    if let Ok(pod) = pod_of(template.json, &Json::Null) {
        let refused = unsupported::check(&pod);
        let mut problems = validate::create(&pod);
        problems.retain(|problem| !refused.contains(problem) && problem.path != "spec.ephemeralContainers");
        template.record_below(problems);
    }
}

/// The rules shared by all workloads except Jobs.
pub(super) fn replicated(kind: Kind, spec: &Field) {
    if kind != Kind::DaemonSet {
        spec.get("replicas").at_least(0);
    }
    spec.get("minReadySeconds").at_least(0);
    let rule = format!("activeDeadlineSeconds in {kind} is not Supported: use a Job for pods that end");
    spec.get("template.spec.activeDeadlineSeconds").forbid(rule);
    runtime_class(spec);
}

/// Pod validation misses an empty `runtimeClassName`, because the typed Pod cannot distinguish it from an absent one.
pub(super) fn runtime_class(spec: &Field) {
    let class = spec.get("template.spec.runtimeClassName");
    class.check(!class.is(""), "want the name of a RuntimeClass, or leave the field out");
}

pub(super) fn deployment(spec: &Field) {
    replicated(Kind::Deployment, spec);
    spec.get("revisionHistoryLimit").at_least(0);
    let deadline = spec.get("progressDeadlineSeconds");
    let ready_s = spec.get("minReadySeconds").number().unwrap_or(0);
    deadline.at_least(0);
    deadline.check(deadline.number() > Some(ready_s), "must be greater than minReadySeconds");

    let rolling = spec.get("strategy.rollingUpdate");
    if spec.get("strategy.type").is("Recreate") {
        return rolling.forbid("may not be specified when strategy `type` is 'Recreate': set it to null");
    }

    let unavailable = rolling.get("maxUnavailable");
    at_most_all(&unavailable);
    if (amount(&unavailable), amount(&rolling.get("maxSurge"))) == (Some(0), Some(0)) {
        unavailable.invalid("may not be 0 when `maxSurge` is 0, or no update could begin");
    }
}

pub(super) fn daemon_set(spec: &Field) {
    replicated(Kind::DaemonSet, spec);
    spec.get("revisionHistoryLimit").at_least(0);
    if !spec.get("updateStrategy.type").is("RollingUpdate") {
        return;
    }

    let unavailable = spec.get("updateStrategy.rollingUpdate.maxUnavailable");
    let surge = spec.get("updateStrategy.rollingUpdate.maxSurge");
    at_most_all(&unavailable);
    at_most_all(&surge);
    match (amount(&unavailable), amount(&surge)) {
        (Some(0), Some(0)) => unavailable.with_reason(Reason::Required, "cannot be 0 when maxSurge is 0"),
        (Some(1..), Some(1..)) => surge.invalid("may not be set when maxUnavailable is non-zero: set that to 0"),
        _ => {}
    }
}

fn percent(field: &Field) -> Option<i64> {
    field.text().strip_suffix('%').filter(|digits| digits.bytes().all(|it| it.is_ascii_digit()))?.parse().ok()
}

/// Checks a number of pods or a percentage, and returns its number.
fn amount(field: &Field) -> Option<i64> {
    field.at_least(0);
    let amount = field.number().or_else(|| percent(field));
    field.check(amount.is_some() || !field.is_set(), "want a number without quotes, or a percentage such as 25%");
    amount
}

fn at_most_all(field: &Field) {
    field.check(percent(field) <= Some(100), "must not be greater than 100%");
}

pub(super) fn stateful_set(object: &Field) {
    // The name is part of each pod's host name.
    object.get("metadata.name").form(names::dns_label);
    let spec = object.get("spec");
    replicated(Kind::StatefulSet, &spec);
    spec.get("ordinals.start").at_least(0);

    let service = spec.get("serviceName");
    if !service.is("") {
        service.form(names::dns_label);
    }

    let rolling = spec.get("updateStrategy.rollingUpdate");
    rolling.get("partition").at_least(0);
    if spec.get("updateStrategy.type").is("OnDelete") {
        rolling.check(!rolling.is_set(), "only allowed for updateStrategy 'RollingUpdate': set it to null");
    }
    for event in ["whenDeleted", "whenScaled"] {
        spec.get("persistentVolumeClaimRetentionPolicy").get(event).one_of(&["Retain", "Delete"]);
    }

    for template in spec.get("volumeClaimTemplates").items() {
        let claim =
            json!({"metadata": {"name": template.get("metadata.name").json}, "spec": template.get("spec").json});
        let checked = manifest::from_value(Kind::PersistentVolumeClaim, claim).map(|mut claim| {
            defaults::apply(&mut claim);
            validate::create(&claim)
        });
        template.record_below(checked.unwrap_or_else(|problems| problems.list));
    }
}

pub(super) fn revision(object: &Field) {
    object.get("data").require("want the state that this revision records");
    object.get("revision").at_least(0);
}
