//! Validation of status updates.

use std::collections::HashSet;

use minipod_proto::{base64, problem::Reason};
use serde_json::Value as Json;

use super::{field::Field, formats};
use crate::{elements, text};

/// Validates the top-level numbers of a status, which are all counters.
pub(super) fn counters(old: &Json, status: &Field) {
    for (name, _) in status.entries().into_iter().filter(|(_, value)| value.number().is_some()) {
        let count = status.get(name);
        count.at_least(0);
        if name == "collisionCount" {
            count.check(count.number() >= count.in_object(old).as_i64(), "cannot be decremented");
        }
    }
}

pub(super) fn replicas(old: &Json, status: &Field) {
    const PARTS: [&str; 5] =
        ["readyReplicas", "availableReplicas", "updatedReplicas", "currentReplicas", "fullyLabeledReplicas"];
    counters(old, status);
    let all = status.get("replicas").number().unwrap_or(0);
    for (name, _) in status.entries().into_iter().filter(|(name, _)| PARTS.contains(name)) {
        let part = status.get(name);
        part.check(part.number() <= Some(all), "cannot be greater than status.replicas");
    }

    let available = status.get("availableReplicas");
    let ready = status.get("readyReplicas").number().unwrap_or(0);
    available.check(available.number() <= Some(ready), "cannot be greater than readyReplicas");
}

fn has_condition(conditions: &Json, name: &str) -> bool {
    elements(conditions).iter().any(|condition| condition["type"] == name && condition["status"] == "True")
}

/// These rules keep a Job that another controller manages in the states that clients expect.
pub(super) fn job(old: &Json, object: &Field) {
    let status = object.get("status");
    let spec = object.get("spec");
    counters(old, &status);
    let count = |name: &str| status.get(name).number().unwrap_or(0);
    status.get("ready").check(count("ready") <= count("active"), "cannot set more ready pods than active");

    let is_indexed = spec.get("completionMode").is("Indexed");
    for name in ["failed", "succeeded"] {
        // An Indexed Job can be scaled down, and then stops counting the removed indexes.
        let may_shrink = name == "succeeded" && is_indexed;
        let field = status.get(name);
        let is_kept = count(name) >= field.in_object(old).as_i64().unwrap_or(0);
        field.check(is_kept || may_shrink, format_args!("cannot decrease the {name} counter"));
    }

    let completions = spec.get("completions").number().unwrap_or(0);
    let counts_by_index = spec.get("backoffLimitPerIndex").is_set();
    for (name, is_used) in [("completedIndexes", is_indexed), ("failedIndexes", counts_by_index)] {
        let Some(indexes) = status.given(name) else { continue };
        let is_right = is_used && formats::count_indexes(indexes.text(), completions).is_some();
        indexes.check(is_right, "want ascending indexes below completions, and only in a Job that counts them");
    }

    job_conditions(old, &status);
}

fn job_conditions(old: &Json, status: &Field) {
    let conditions = status.get("conditions");
    let has = |name: &str| has_condition(conditions.json, name);
    for name in ["Complete", "Failed", "FailureTarget", "SuccessCriteriaMet"] {
        if has_condition(conditions.in_object(old), name) && !has(name) {
            conditions.with_reason(Reason::Invalid, format_args!("cannot disable the terminal {name}=True condition"));
        }
    }

    for (end, before) in [("Complete", "SuccessCriteriaMet"), ("Failed", "FailureTarget")] {
        if has(end) && !has(before) {
            conditions.with_reason(Reason::Invalid, format_args!("cannot set {end}=True without {before}=True"));
        }
    }

    if (has("Complete") || has("SuccessCriteriaMet")) && (has("Failed") || has("FailureTarget")) {
        conditions.with_reason(Reason::Invalid, "want the conditions of a success or of a failure, not both");
    }

    let completion = status.get("completionTime");
    if has("Complete") {
        completion.require("completionTime is required for Complete jobs");
    } else {
        completion.check(!completion.is_set(), "want it only with the condition Complete");
    }

    let stored = completion.in_object(old);
    if !stored.is_null() && stored != completion.json {
        completion.immutable();
    }

    if has("Complete") || has("Failed") {
        for count in [status.get("active"), status.get("terminating")] {
            count.check(count.number() <= Some(0), "want 0, because the Job has ended");
        }
    }
}

pub(super) fn service(object: &Field) {
    let list = object.get("status.loadBalancer.ingress");
    if !object.get("spec.type").is("LoadBalancer") {
        return list.forbid("may only be used when `spec.type` is 'LoadBalancer'");
    }

    balancer_addresses(&list);
    for entry in list.items() {
        let mode = entry.get("ipMode");
        mode.one_of(&["Proxy", "VIP"]);
        if !entry.get("ip").is_set() {
            mode.forbid("may not be specified when `ip` is not set");
        }
    }
}

pub(super) fn balancer_addresses(list: &Field) {
    for entry in list.items() {
        entry.get("ip").ip();
        entry.get("hostname").form(formats::host_name);
    }
}

pub(super) fn certificate_request(old: &Json, status: &Field) {
    const DECISIONS: [&str; 3] = ["Approved", "Denied", "Failed"];
    let conditions = status.get("conditions");
    let mut seen = HashSet::new();
    for condition in conditions.items() {
        let name = condition.get("type");
        name.require("want a name such as Approved").unique(&mut seen, name.text());
        let allowed: &[&str] = if DECISIONS.contains(&name.text()) { &["True"] } else { &["False", "True", "Unknown"] };
        condition.get("status").one_of(allowed);
    }

    if seen.contains("Approved") && seen.contains("Denied") {
        conditions.with_reason(Reason::Invalid, "Approved and Denied conditions are mutually exclusive");
    }

    for name in DECISIONS.into_iter().filter(|name| has_condition(conditions.in_object(old), name)) {
        if !seen.contains(name) {
            conditions.with_reason(Reason::Forbidden, format_args!("may not remove a condition of type {name:?}"));
        }
    }

    let certificate = status.get("certificate");
    let stored = text(certificate.in_object(old));
    if !stored.is_empty() && stored != certificate.text() {
        certificate.with_reason(Reason::Forbidden, "updates may not modify existing certificate content");
    } else if certificate.is_set() {
        let pem = base64::decode(certificate.text()).unwrap_or_default();
        let is_pem = String::from_utf8_lossy(&pem).contains("-----BEGIN CERTIFICATE-----");
        certificate.check(is_pem, "must contain at least one CERTIFICATE PEM block");
    }
}
