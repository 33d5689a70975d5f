//! Validation of HorizontalPodAutoscalers.

use minipod_proto::names;

use super::{field::Field, formats};

/// The types of metrics, each with the field that describes it.
const SOURCES: [(&str, &str); 5] = [
    ("ContainerResource", "containerResource"),
    ("External", "external"),
    ("Object", "object"),
    ("Pods", "pods"),
    ("Resource", "resource"),
];

pub(super) fn autoscaler(spec: &Field) {
    let least = spec.get("minReplicas");
    let most = spec.get("maxReplicas");
    least.at_least(1);
    most.check(most.number() >= least.number().max(Some(1)), "must be greater than or equal to `minReplicas` and 1");
    let target = spec.get("scaleTargetRef");
    reference(&target);

    let version = target.get("apiVersion");
    let has_group = version.text().split_once('/').is_some_and(|(group, _)| !group.is_empty());
    let is_core = target.get("kind").is("ReplicationController");
    version.check(has_group || is_core, "apiVersion must specify API group, as in apps/v1");
    for one in spec.get("metrics").items() {
        metric(&one);
    }
    for direction in ["behavior.scaleUp", "behavior.scaleDown"] {
        scaling_rules(&spec.get(direction));
    }
}

fn reference(reference: &Field) {
    reference.get("kind").form(names::path_segment);
    reference.get("name").form(names::path_segment);
    let version = reference.get("apiVersion");
    version.check(version.text().matches('/').count() <= 1, "want a group and a version, as in apps/v1");
}

fn metric(metric: &Field) {
    let kind = metric.get("type");
    kind.one_of(&SOURCES.map(|(kind, _)| kind));
    for (name, field) in SOURCES {
        let source = metric.get(field);
        if !kind.is(name) {
            source.forbid(format_args!("want it only with the type {name}"));
        } else if source.require("must populate information for the given metric source").is_set() {
            metric_source(name, &source);
        }
    }
}

fn metric_source(kind: &str, source: &Field) {
    let target = source.get("target");
    let target_type = target.get("type");
    let is_known = matches!(target_type.text(), "Utilization" | "Value" | "AverageValue");
    target_type.check(is_known, "must be either Utilization, Value, or AverageValue");
    let utilization = target.get("averageUtilization");
    let value = target.get("value");
    let average = target.get("averageValue");
    utilization.positive();
    for amount in [&value, &average] {
        amount.check(amount.quantity().is_none_or(|amount| amount.sign() > 0), "must be positive");
    }
    if matches!(kind, "External" | "Object" | "Pods") {
        source.get("metric.name").form(names::path_segment);
    }
    if kind == "ContainerResource" {
        source.get("name").form(formats::container_resource);
        source.get("container").form(names::dns_label);
    }
    if kind == "Object" {
        reference(&source.get("describedObject"));
    }

    match (kind, average.is_set()) {
        ("Resource" | "ContainerResource", true) => utilization.forbid("want it or averageValue, not both"),
        ("Resource" | "ContainerResource", false) => {
            utilization.require("want averageUtilization or averageValue");
        }
        ("External", true) => value.forbid("want it or averageValue, not both"),
        ("External" | "Object", false) if !value.is_set() => {
            average.require("want value or averageValue");
        }
        ("Pods", false) => {
            average.require("want the target for each pod");
        }
        _ => {}
    }
}

fn scaling_rules(rules: &Field) {
    rules.get("stabilizationWindowSeconds").between(0..=3_600);
    rules.get("selectPolicy").one_of(&["Disabled", "Max", "Min"]);
    let tolerance = rules.get("tolerance");
    tolerance.check(tolerance.quantity().is_none_or(|it| it.sign() >= 0), "must be greater than or equal to 0");
    for policy in rules.get("policies").items() {
        policy.get("type").one_of(&["Percent", "Pods"]);
        policy.get("value").positive();
        policy.get("periodSeconds").between(1..=1_800);
    }
}
