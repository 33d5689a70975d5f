//! Checks the kinds with few rules: ConfigMaps, Secrets, Nodes, PriorityClasses, PodDisruptionBudgets, Events and
//! objects that are stored as JSON (`Document`).
//!
//! Each check adds its problems to a [`Validator`], which knows the path of the current field.

use super::{meta::label_selector, resources::quantities, scheduling::taint, validator::Validator};
use crate::{
    Kind, Resource, cidr,
    disruption::{ALWAYS_ALLOW, Amount, IF_HEALTHY_BUDGET},
    names::config_key,
    quantity::Quantity,
    resources::PODS,
    v1::{ConfigMap, Document, Event, Node, PodDisruptionBudget, PriorityClass, Secret},
};

/// Maximum total size of the values in a ConfigMap or Secret, in bytes. The datastore keeps the whole object under one
/// key.
const MAX_DATA_BYTES: usize = 1 << 20;
/// Largest value of a user's PriorityClass. Larger values are reserved for the system.
const MAX_USER_PRIORITY: i32 = 1_000_000_000;
/// Maximum number of characters in the message of an event that has an `eventTime`.
const MAX_MESSAGE_CHARS: usize = 1024;
/// Maximum number of characters in such an event's reason, action and reporter name.
const MAX_WORD_CHARS: usize = 128;

fn data<'a>(validator: &mut Validator, entries: impl Iterator<Item = (&'a str, &'a String, usize)>) {
    let mut bytes = 0;
    for (field, key, length) in entries {
        bytes += length;
        validator.invalid_unless(field, key, config_key(key));
    }
    if bytes > MAX_DATA_BYTES {
        validator.report("data", format!("has {bytes} bytes, want at most {MAX_DATA_BYTES}"));
    }
}

pub(super) fn config_map(validator: &mut Validator, map: &ConfigMap) {
    let text = map.data.iter().map(|(key, value)| ("data", key, value.len()));
    let binary = map.binary_data.iter().map(|(key, value)| ("binaryData", key, value.len()));
    data(validator, text.chain(binary));
    for key in map.binary_data.keys().filter(|key| map.data.contains_key(*key)) {
        validator.invalid("binaryData", key, "is in data too");
    }
}

pub(super) fn secret(validator: &mut Validator, secret: &Secret) {
    let stored = secret.data.iter().map(|(key, value)| ("data", key, value.len()));
    data(validator, stored.chain(secret.string_data.iter().map(|(key, value)| ("stringData", key, value.len()))));
}

/// Checks that a Secret has the keys that its type requires. Without this check, the mistake would show only much
/// later, when an application uses the Secret.
pub(super) fn secret_type(validator: &mut Validator, secret: &Secret) {
    let value = |key: &str| {
        let text = secret.string_data.get(key).map(|text| text.as_bytes());
        text.or_else(|| secret.data.get(key).map(AsRef::as_ref))
    };

    let mut missing = |key: &str| {
        let found: Vec<&str> = secret.data.keys().chain(secret.string_data.keys()).map(String::as_str).collect();
        let found = if found.is_empty() { "none".to_owned() } else { found.join(", ") };
        validator
            .missing(&format!("data[{key:?}]"), &format!("the type {} needs this key, found {found}", secret.r#type));
    };

    match secret.r#type.as_str() {
        "kubernetes.io/tls" => {
            ["tls.crt", "tls.key"].into_iter().filter(|key| value(key).is_none()).for_each(missing);
        }
        "kubernetes.io/service-account-token" => {
            const ACCOUNT: &str = "kubernetes.io/service-account.name";
            if secret.meta().annotations.get(ACCOUNT).is_none_or(String::is_empty) {
                validator.missing(&format!("metadata.annotations[{ACCOUNT}]"), "want the name of a service account");
            }
        }
        "kubernetes.io/ssh-auth" if value("ssh-privatekey").is_none_or(<[u8]>::is_empty) => missing("ssh-privatekey"),
        "kubernetes.io/basic-auth" if value("username").or(value("password")).is_none() => {
            ["username", "password"].into_iter().for_each(missing);
        }
        kind @ ("kubernetes.io/dockerconfigjson" | "kubernetes.io/dockercfg") => {
            let key = if kind.ends_with("json") { ".dockerconfigjson" } else { ".dockercfg" };
            match value(key).map(serde_json::from_slice::<serde_json::Map<String, serde_json::Value>>) {
                None => missing(key),
                // The value is secret, so the message has only the position of the error.
                Some(Err(error)) => {
                    let line = error.line();
                    let column = error.column();
                    let text = format!("is no JSON object (line {line}, column {column}), the type {kind} needs one");
                    validator.report(&format!("data[{key:?}]"), text);
                }
                Some(Ok(_)) => {}
            }
        }
        _ => {}
    }
}

pub(super) fn node(validator: &mut Validator, node: &Node) {
    validator.if_set("spec", node.spec.as_ref(), |validator, spec| {
        validator.each("taints", &spec.taints, taint);
        let pairs: Vec<String> = spec.taints.iter().map(|one| format!("{}:{}", one.key, one.effect)).collect();
        validator.unique("taints", "", pairs.iter().map(String::as_str));
        for (field, text) in [
            ("podCIDR", Some(&spec.pod_cidr)),
            ("podCIDRs[0]", spec.pod_cidrs.first()),
            ("podCIDRs[1]", spec.pod_cidrs.get(1)),
        ] {
            if let Some(text) = text.filter(|text| !text.is_empty())
                && cidr::parse(text).is_none()
            {
                validator.invalid(field, text, "want a network such as 10.1.2.0/24");
            }
        }
    });
    validator.if_set("status", node.status.as_ref(), |validator, status| {
        for (field, map) in [("capacity", &status.capacity), ("allocatable", &status.allocatable)] {
            quantities(validator, field, map.iter().filter(|(name, _)| *name != PODS));
            if let Some(text) = map.get(PODS)
                && text.parse::<Quantity>().map_or(true, |pods| pods.sign() < 0 || !pods.is_whole_in(1))
            {
                validator.invalid(&format!("{field}.pods"), text, "want a whole number, 0 or more");
            }
        }
    });
}

pub(super) fn priority_class(validator: &mut Validator, class: &PriorityClass) {
    validator.word("preemptionPolicy", &class.preemption_policy, &["PreemptLowerPriority", "Never"]);
    let name = class.metadata.as_ref().map_or("", |meta| meta.name.as_str());
    if class.value > MAX_USER_PRIORITY && !name.starts_with("system-") {
        validator.invalid("value", class.value, format!("want at most {MAX_USER_PRIORITY}, more is for the system"));
    }
}

pub(super) fn budget(validator: &mut Validator, budget: &PodDisruptionBudget) {
    validator.within("spec", |validator| {
        let spec = budget.spec();
        for (field, amount) in [("minAvailable", &spec.min_available), ("maxUnavailable", &spec.max_unavailable)] {
            if let Some(amount) = amount {
                validator.invalid_unless(field, amount, Amount::read(amount).map(drop));
            }
        }

        if let (Some(_), Some(most)) = (&spec.min_available, &spec.max_unavailable) {
            validator.invalid("maxUnavailable", most, "want it or minAvailable, not both");
        }

        label_selector(validator, "selector", spec.selector.as_ref());
        let policy = &spec.unhealthy_pod_eviction_policy;
        validator.word("unhealthyPodEvictionPolicy", policy, &[IF_HEALTHY_BUDGET, ALWAYS_ALLOW]);
    });
}

/// Checks the field names and value types of an object that is stored as JSON. The API server has additional rules for
/// some kinds.
pub(super) fn document(validator: &mut Validator, document: &Document, kind: Kind) {
    match document.fields() {
        Ok(fields) => validator.problems.extend(crate::manifest::problems(kind, fields.into())),
        Err(error) => validator.report("content", format!("is no JSON object: {error}")),
    }
}

/// As in Kubernetes, an event with an `eventTime` follows the rules of `events.k8s.io`.
pub(super) fn event(validator: &mut Validator, event: &Event) {
    let Some(involved) = &event.involved_object else {
        return validator.missing("involvedObject", "want the object that the event is about");
    };
    let has_event_time = event.event_time.is_some();
    let namespace = event.metadata.as_ref().map_or("", |meta| meta.namespace.as_str());
    let is_namespace_valid = match involved.namespace.as_str() {
        "" => namespace == crate::defaults::NAMESPACE || (has_event_time && namespace == "kube-system"),
        other => has_event_time || other == namespace,
    };
    if !is_namespace_valid {
        let wanted = format!("does not match event.namespace: want {namespace}");
        validator.invalid("involvedObject.namespace", &involved.namespace, wanted);
    }
    if !has_event_time {
        return;
    }

    let texts = [
        ("reportingComponent", &event.reporting_component, MAX_MESSAGE_CHARS),
        ("reportingInstance", &event.reporting_instance, MAX_WORD_CHARS),
        ("action", &event.action, MAX_WORD_CHARS),
        ("reason", &event.reason, MAX_WORD_CHARS),
        ("message", &event.message, MAX_MESSAGE_CHARS),
    ];

    for (field, text, max_chars) in texts {
        let length = text.chars().count();
        if length > max_chars {
            validator.invalid(field, text, format!("can have at most {max_chars} characters, but has {length}"));
        } else if length == 0 && field != "message" {
            validator.missing(field, "an event with an eventTime needs it");
        }
    }
}
