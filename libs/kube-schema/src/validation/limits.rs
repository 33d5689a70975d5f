//! Validation of ResourceQuotas and LimitRanges.

use std::collections::HashSet;

use minipod_proto::{
    names::{self, Check},
    problem::Reason,
    quantity::Quantity,
    resources::is_extended,
};
use serde_json::Value as Json;

use super::{field::Field, formats};
use crate::elements;

const PRIORITY_CLASS: &str = "PriorityClass";
/// The scopes that minipod enforces. Kubernetes also has `VolumeAttributesClass`, but these classes have no effect.
const SCOPES: [&str; 6] =
    ["BestEffort", "NotBestEffort", "Terminating", "NotTerminating", PRIORITY_CLASS, "CrossNamespacePodAffinity"];

/// The resources that a quota with a pod scope can limit, besides the number of pods.
const COMPUTE: [&str; 6] = ["cpu", "memory", "requests.cpu", "requests.memory", "limits.cpu", "limits.memory"];
const STORAGE: [&str; 4] =
    ["ephemeral-storage", "requests.ephemeral-storage", "limits.ephemeral-storage", "requests.storage"];
const COUNTS: [&str; 9] = [
    "configmaps",
    "persistentvolumeclaims",
    "pods",
    "replicationcontrollers",
    "resourcequotas",
    "secrets",
    "services",
    "services.loadbalancers",
    "services.nodeports",
];

fn is_standard(name: &str) -> bool {
    COMPUTE.contains(&name)
        || STORAGE.contains(&name)
        || COUNTS.contains(&name)
        || name.strip_prefix("requests.").unwrap_or(name).starts_with("hugepages-")
}

fn quota_resource(name: &str) -> Check {
    names::qualified_name(name)?;
    if name.contains('/') || is_standard(name) {
        return Ok(());
    }
    Err("must be a standard resource type or fully qualified, such as requests.cpu or count/jobs.batch")
}

fn resource_name(amount: &Field, name: &str, form: fn(&str) -> Check) {
    if let Err(wanted) = form(name) {
        amount.with_reason(Reason::Invalid, format_args!("{name:.100?}: {wanted}"));
    }
}

pub(super) fn quota_amounts(amounts: &Field) {
    for (name, amount) in amounts.entries() {
        resource_name(&amount, name, quota_resource);
        let Some(quantity) = amount.quantity() else { continue };
        amount.check(quantity.sign() >= 0, "must be greater than or equal to 0");
        amount.check(quantity.is_whole_in(1) || !(COUNTS.contains(&name) || is_extended(name)), "must be an integer");
    }
}

pub(super) fn quota(old: &Json, spec: &Field) {
    let hard = spec.get("hard");
    quota_amounts(&hard);
    let list = spec.get("scopes");
    scopes(&list, &list.items(), &hard);
    let set_of = |list: &Json| elements(list).iter().cloned().collect::<HashSet<Json>>();
    if !old.is_null() && set_of(list.in_object(old)) != set_of(list.json) {
        list.immutable();
    }

    let list = spec.get("scopeSelector.matchExpressions");
    let expressions = list.items();
    scopes(&list, &expressions.iter().map(|it| it.get("scopeName")).collect::<Vec<_>>(), &hard);
    for expression in expressions {
        let operator = expression.get("operator");
        let scope = expression.get("scopeName");
        let has_names = scope.is(PRIORITY_CLASS) || scope.is("VolumeAttributesClass");
        operator.check(has_names || operator.is("Exists"), "must be 'Exists' for this scope");
        let values = expression.get("values");
        if operator.is("In") || operator.is("NotIn") {
            values.require("want at least one value for In and NotIn");
        } else {
            values.check(!values.is_set(), "want no values for Exists and DoesNotExist");
        }
    }
}

/// Reports scopes that would have no effect, or a different effect than they suggest.
fn scopes(list: &Field, scopes: &[Field], hard: &Field) {
    for scope in scopes {
        scope.one_of(&SCOPES);
    }

    let has = |name: &str| scopes.iter().any(|scope| scope.is(name));
    let conflicts = (has("BestEffort") && has("NotBestEffort")) || (has("Terminating") && has("NotTerminating"));
    list.check(!conflicts, "conflicting scopes: no pod has both");
    if !SCOPES.into_iter().any(has) {
        return;
    }

    let is_best_effort = has("BestEffort");
    for (name, _) in hard.entries().into_iter().filter(|(name, _)| is_standard(name)) {
        let is_of_scope = name == "pods" || (COMPUTE.contains(&name) && !is_best_effort);
        list.check(is_of_scope, format_args!("unsupported scope applied to resource: move {name} to another quota"));
    }
}

pub(super) fn limit_range(spec: &Field) {
    let mut seen = HashSet::new();
    for item in spec.get("limits").items() {
        let kind = item.get("type");
        kind.unique(&mut seen, kind.text());
        let mut form: fn(&str) -> Check = formats::container_resource;
        match kind.text() {
            "Container" => {}
            "Pod" => {
                item.get("default").forbid("may not be specified when `type` is 'Pod'");
                item.get("defaultRequest").forbid("may not be specified when `type` is 'Pod'");
            }
            other => {
                form = |name| if name == "storage" { Ok(()) } else { quota_resource(name) };
                if other == "PersistentVolumeClaim" {
                    if !item.get("min").entry("storage").is_set() {
                        item.get("max").entry("storage").require("want a minimum or a maximum of storage");
                    }
                } else {
                    let rule = "must be a standard limit type or fully qualified: want Container, Pod or \
                                PersistentVolumeClaim";
                    kind.check(other.contains('/') && names::qualified_name(other).is_ok(), rule);
                }
            }
        }

        for list in ["min", "max", "default", "defaultRequest", "maxLimitRequestRatio"] {
            for (name, amount) in item.get(list).entries() {
                resource_name(&amount, name, form);
            }
        }
        bounds(&item);
    }
}

fn bounds(item: &Field) {
    const ASCENDING: [&str; 4] = ["min", "defaultRequest", "default", "max"];
    let amount_in = |list: &str, name: &str| item.get(list).entry(name).quantity();
    for (position, lower) in ASCENDING.into_iter().enumerate() {
        for (name, amount) in item.get(lower).entries() {
            for upper in &ASCENDING[position + 1..] {
                if let Some(limit) = amount_in(upper, name) {
                    let rule = format!("{lower} value is greater than {upper} value {limit}");
                    amount.check(amount.quantity() <= Some(limit), rule);
                }
            }
        }
    }

    for (name, request) in item.get("defaultRequest").entries() {
        let may_be_lower = !is_extended(name) && !name.starts_with("hugepages-");
        let is_equal = amount_in("default", name).is_none_or(|limit| request.quantity() == Some(limit));
        request.check(may_be_lower || is_equal, "want the value of default, because pods cannot share this resource");
    }

    for (name, field) in item.get("maxLimitRequestRatio").entries() {
        let Some(ratio) = field.quantity() else { continue };
        field.check(ratio >= Quantity::from_units(1), "must be greater than or equal to 1");
        if let (Some(min), Some(max)) = (amount_in("min", name), amount_in("max", name)) {
            let milli = |amount: Quantity| i128::from(amount.milli_value_ceil());
            field.check(milli(ratio) * milli(min) <= milli(max) * 1_000, "must not be greater than max/min");
        }
    }
}
