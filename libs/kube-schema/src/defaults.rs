//! Normalizes an object to the form in which Kubernetes stores it: defaults applied and unset fields removed. So an
//! object is the same whether a client has sent it as JSON or as protobuf.
//!
//! Constant defaults come from `facts.txt`, a table of field properties generated from a real API server. Values of the
//! wrong type are left alone. [`crate::check`] reports them.

use minipod_proto::{
    Kind,
    defaults::pull_policy,
    quantity::{self, Quantity},
    v1::{Document, MicroTime, ObjectMeta, Time},
};
use serde_json::{Map, Value as Json, json};

use crate::{
    elements,
    table::{Field, Message, OBJECT_META, Shape, Type},
    text,
};

type Fields = Map<String, Json>;

/// Sets the defaults and removes the unset fields in a JSON-encoded object of a built-in kind. Idempotent.
pub fn apply(document: &mut Document) {
    let Some(kind) = document.kind_of().filter(|kind| *kind != Kind::Custom) else { return };
    let Ok(fields) = document.fields() else { return };
    let mut content = Json::Object(fields);
    apply_to_json(kind, document.meta_mut(), &mut content);
    document.set_content(content);
}

/// As [`apply`], for a parsed object. `content` has the object's fields without apiVersion, kind and metadata.
pub fn apply_to_json(kind: Kind, meta: &mut ObjectMeta, content: &mut Json) {
    let Some(message) = Message::of(kind) else { return };
    normalize(message, content, true);
    if matches!(kind, Kind::Job | Kind::ReplicationController) && meta.labels.is_empty() {
        let labels = content["spec"]["template"]["metadata"]["labels"].clone();
        meta.labels = serde_json::from_value(labels).unwrap_or_default();
    }
}

/// Removes the fields that are not set: null, empty lists and maps, and zero values (`0`, `""`, `false`) that mean the
/// same as an absent field.
pub(crate) fn remove_unset(message: &'static Message, json: &mut Json) {
    normalize(message, json, false);
}

fn normalize(message: &'static Message, json: &mut Json, sets_defaults: bool) {
    let Json::Object(fields) = json else { return };
    fields.retain(|name, value| !message.field(name).is_some_and(|field| is_unset(field, value)));
    if sets_defaults {
        computed(message.short_name(), fields);
        for field in message.members.iter().filter(|field| !field.facts.default.is_empty()) {
            fields.entry(field.name).or_insert_with(|| serde_json::from_str(field.facts.default).unwrap_or_default());
        }
    }

    for (name, value) in fields {
        let Some(field) = message.field(name) else { continue };
        field.each_value(value, |value| match (field.message(), field.value, &*value) {
            (Some(inner), ..) => normalize(inner, value, sets_defaults),
            (_, Type::Quantity, Json::String(text)) => *value = quantity::canonical(text).into(),
            (_, Type::Quantity, Json::Number(number)) => *value = quantity::canonical(&number.to_string()).into(),
            (_, Type::MicroTime, Json::String(text)) => {
                if let Ok(time) = text.parse::<MicroTime>() {
                    *value = time.to_string().into();
                }
            }
            // The metadata of a template stays as it is, because it is part of the template's hash.
            (_, Type::Time, Json::String(text)) if message.name != OBJECT_META => {
                if let Ok(time) = text.parse::<Time>() {
                    *value = time.to_string().into();
                }
            }
            // As in Kubernetes, null in a map or list of strings becomes the empty string.
            (_, Type::String, Json::Null) => *value = "".into(),
            _ => {}
        });
    }
}

pub(crate) fn is_unset(field: &Field, value: &Json) -> bool {
    match (field.shape, field.value, value) {
        (.., Json::Null) => true,
        (Shape::List, _, Json::Array(list)) => list.is_empty(),
        (Shape::Map, _, Json::Object(map)) => map.is_empty(),
        (Shape::One, ..) if field.facts.keeps_zero => false,
        (Shape::One, Type::String | Type::Bytes, _) => value == "",
        (Shape::One, Type::Int32 | Type::Int64, _) => value == 0,
        (Shape::One, Type::Bool, _) => value == false,
        _ => false,
    }
}

/// Sets the defaults that depend on other fields. It runs before the constant defaults of the message are set.
fn computed(message: &str, fields: &mut Fields) {
    let get = |name: &str| fields.get(name).unwrap_or(&Json::Null);
    let defaults = match message {
        "Container" | "EphemeralContainer" => json!({"imagePullPolicy": pull_policy(text(get("image")))}),
        "ImageVolumeSource" => json!({"pullPolicy": pull_policy(text(get("reference")))}),
        "Volume" if fields.keys().all(|name| name == "name") => json!({"emptyDir": {}}),
        "PodSpec" => {
            let account = fields.get("serviceAccountName").or(fields.get("serviceAccount")).cloned();
            fields.extend(account.clone().map(|account| ("serviceAccount".to_owned(), account)));
            json!({"serviceAccountName": account})
        }
        "DeploymentStrategy" | "DaemonSetUpdateStrategy" if matches!(text(get("type")), "" | "RollingUpdate") => {
            json!({"rollingUpdate": {}})
        }
        "ResourceRequirements" => return round_cpu(fields),
        "LimitRangeItem" if get("type") == "Container" => return container_limits(fields),
        "SessionAffinityConfig" => json!({"clientIP": {}}),
        "ClientIPConfig" => json!({"timeoutSeconds": 10_800}),
        "StatefulSetUpdateStrategy" if get("type").is_null() => json!({"rollingUpdate": {}}),
        "Job" | "ReplicationController" => return workload(message, fields),
        // Kubernetes sets this default in a Job, but not in a CronJob's template, from which `facts.txt` is generated.
        "PodFailurePolicyOnPodConditionsPattern" if get("status").is_null() || get("status") == "" => {
            fields.insert("status".into(), "True".into());
            return;
        }
        "ServiceSpec" => service(fields),
        "ServicePort" if get("targetPort").is_null() || get("targetPort") == 0 || get("targetPort") == "" => {
            fields.insert("targetPort".into(), get("port").as_i64().unwrap_or(0).into());
            return;
        }
        "NetworkPolicySpec" if get("egress").is_null() => json!({"policyTypes": ["Ingress"]}),
        "NetworkPolicySpec" => json!({"policyTypes": ["Ingress", "Egress"]}),
        "HorizontalPodAutoscalerSpec" => {
            let target = json!({"type": "Utilization", "averageUtilization": 80});
            json!({"metrics": [{"type": "Resource", "resource": {"name": "cpu", "target": target}}]})
        }
        "HorizontalPodAutoscalerBehavior" => return behavior(fields),
        "ExactDeviceRequest" | "DeviceSubRequest" if get("allocationMode") != "All" => json!({"count": 1}),
        "CustomResourceConversion" => json!({"strategy": "None"}),
        "CustomResourceDefinitionNames" if !text(get("kind")).is_empty() => {
            let kind = text(get("kind"));
            json!({"singular": kind.to_ascii_lowercase(), "listKind": format!("{kind}List")})
        }
        _ => return,
    };
    add_missing(fields, defaults);
}

/// Adds each field of `defaults` that is not null and that `fields` lacks.
fn add_missing(fields: &mut Fields, defaults: Json) {
    let Json::Object(defaults) = defaults else { return };
    for (name, value) in defaults.into_iter().filter(|(_, value)| !value.is_null()) {
        let field = fields.entry(name).or_insert(Json::Null);
        if field.is_null() {
            *field = value;
        }
    }
}

/// The object in the field `name`. The function creates the object if the field is absent, and returns `None` if the
/// field has another type.
fn below<'a>(fields: &'a mut Fields, name: &str) -> Option<&'a mut Fields> {
    fields.entry(name).or_insert_with(|| json!({})).as_object_mut()
}

/// Sets the defaults of a Job or a ReplicationController. The Job template in a CronJob does not get these defaults.
fn workload(kind: &str, fields: &mut Fields) {
    let Some(spec) = below(fields, "spec") else { return };
    let labels = spec.get("template").map(|template| template["metadata"]["labels"].clone());
    let has = |name: &str| spec.get(name).is_some_and(|value| !value.is_null());
    let defaults = match kind {
        "Job" => json!({
            "completions": (!has("parallelism")).then_some(1),
            "parallelism": 1,
            "backoffLimit": if has("backoffLimitPerIndex") { i32::MAX } else { 6 },
            "completionMode": "NonIndexed",
            "suspend": false,
            "manualSelector": false,
            "podReplacementPolicy": if has("podFailurePolicy") { "Failed" } else { "TerminatingOrFailed" },
        }),
        _ => json!({"selector": labels}),
    };
    add_missing(spec, defaults);
}

/// Rounds CPU quantities up to millicores. Other quantities keep their fractions, which are part of a template's hash.
fn round_cpu(resources: &mut Fields) {
    for amount in resources.values_mut().filter_map(|amounts| amounts.get_mut("cpu")) {
        let given = amount.as_str().map_or_else(|| amount.to_string(), str::to_owned);
        if let Some(cpu) = given.parse::<Quantity>().ok().filter(|cpu| !cpu.is_whole_in(1_000)) {
            *amount = Quantity::from_milli(cpu.milli_value_ceil()).to_string().into();
        }
    }
}

/// Derives the default limits and requests of containers from the other quantities of a LimitRange.
fn container_limits(item: &mut Fields) {
    for (list, source) in [("default", "max"), ("defaultRequest", "default"), ("defaultRequest", "min")] {
        if let Some(amounts) = item.get(source).cloned()
            && let Some(list) = below(item, list)
        {
            add_missing(list, amounts);
        }
    }
}

/// Removes the fields that do not apply to this Service, and returns its defaults.
fn service(spec: &mut Fields) -> Json {
    let has_affinity = spec.get("sessionAffinity").is_some_and(|affinity| affinity == "ClientIP");
    if !has_affinity {
        spec.shift_remove("sessionAffinityConfig");
    }

    let mut defaults = json!({
        "clusterIPs": spec.get("clusterIP").map(|address| [address]),
        "sessionAffinityConfig": has_affinity.then(|| json!({})),
    });
    if spec.get("type").is_some_and(|kind| kind == "ExternalName") {
        spec.shift_remove("internalTrafficPolicy");
        return defaults;
    }

    let get = |name: &str| spec.get(name).unwrap_or(&Json::Null);
    let kind = text(get("type"));
    let is_external = matches!(kind, "NodePort" | "LoadBalancer") || !elements(get("externalIPs")).is_empty();

    // The endpoints of a headless Service without a selector are user-managed, and may use both IP families.
    let has_both_families = get("clusterIP") == "None"
        && get("selector").is_null()
        && get("ipFamilyPolicy") != "SingleStack"
        && elements(get("ipFamilies")).len() != 1;

    defaults["internalTrafficPolicy"] = "Cluster".into();
    defaults["ipFamilies"] = if has_both_families { json!(["IPv4", "IPv6"]) } else { json!(["IPv4"]) };
    defaults["ipFamilyPolicy"] = if has_both_families { "RequireDualStack" } else { "SingleStack" }.into();
    defaults["externalTrafficPolicy"] = is_external.then_some("Cluster").into();
    defaults["allocateLoadBalancerNodePorts"] = (kind == "LoadBalancer").then_some(true).into();
    defaults
}

/// Sets the default rates at which an autoscaler adds and removes pods.
fn behavior(fields: &mut Fields) {
    let policy = |kind: &str, value: u32| json!({"type": kind, "value": value, "periodSeconds": 15});
    let up = json!({"stabilizationWindowSeconds": 0, "policies": [policy("Pods", 4), policy("Percent", 100)]});
    for (name, defaults) in [("scaleUp", up), ("scaleDown", json!({"policies": [policy("Percent", 100)]}))] {
        if let Some(rules) = below(fields, name) {
            add_missing(rules, defaults);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zeros_stay_only_where_they_have_a_meaning() {
        let container =
            json!({"name": "a", "image": "b:1", "tty": false, "args": [], "resources": {"limits": {"cpu": 0.5}}});
        let spec = json!({"replicas": 0, "paused": false, "template": {"spec": {"containers": [container]}}});
        let mut document =
            Document::from_json(json!({"apiVersion": "apps/v1", "kind": "Deployment", "spec": spec})).expect("JSON");
        apply(&mut document);

        let once = document.clone();
        let spec = document.to_json()["spec"].take();
        assert_eq!((&spec["replicas"], spec.get("paused")), (&json!(0), None));
        assert_eq!(spec["strategy"]["rollingUpdate"]["maxSurge"], "25%");

        let container = json!({
            "name": "a", "image": "b:1", "imagePullPolicy": "IfNotPresent", "resources": {"limits": {"cpu": "500m"}},
            "terminationMessagePath": "/dev/termination-log", "terminationMessagePolicy": "File",
        });
        assert_eq!(spec["template"]["spec"]["containers"][0], container);

        apply(&mut document);
        assert_eq!(document, once);
    }

    #[test]
    fn times_are_in_utc_and_whole_seconds() {
        let job = json!({"kind": "Job", "status": {"startTime": "2030-01-01t02:00:00.5+02:00"}});
        let mut job = Document::from_json(job).expect("JSON");
        apply(&mut job);
        assert_eq!(job.to_json()["status"]["startTime"], "2030-01-01T00:00:00Z");
    }

    #[test]
    fn a_rule_for_a_pod_condition_needs_no_status() {
        let patterns = json!([{"type": "a"}, {"type": "b", "status": ""}, {"type": "c", "status": "False"}]);
        let job = json!({"podFailurePolicy": {"rules": [{"action": "Ignore", "onPodConditions": patterns}]}});
        for (kind, spec) in [("Job", job.clone()), ("CronJob", json!({"jobTemplate": {"spec": job}}))] {
            let mut document = Document::from_json(json!({"kind": kind, "spec": spec})).expect("JSON");
            apply(&mut document);
            let spec = document.to_json()["spec"].take();
            let job = spec["jobTemplate"].get("spec").unwrap_or(&spec);
            let patterns = elements(&job["podFailurePolicy"]["rules"][0]["onPodConditions"]);
            assert_eq!(patterns.iter().map(|it| text(&it["status"])).collect::<Vec<_>>(), ["True", "True", "False"]);
        }
    }
}

#[cfg(test)]
#[path = "pod_defaults_tests.rs"]
mod pod_tests;
