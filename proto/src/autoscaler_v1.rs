//! Converts the JSON of a HorizontalPodAutoscaler between `autoscaling/v1` and `autoscaling/v2`, the stored version.
//!
//! Version 1 has a field only for CPU utilization. As in Kubernetes, annotations carry the rest as JSON text, so that a
//! v1 client loses nothing when it writes an object back.

use serde_json::{Map, Value as Json, json};

/// The `apiVersion` of the older version.
pub const API_VERSION: &str = "autoscaling/v1";

const METRICS: &str = "autoscaling.alpha.kubernetes.io/metrics";
const BEHAVIOR: &str = "autoscaling.alpha.kubernetes.io/behavior";
const CURRENT_METRICS: &str = "autoscaling.alpha.kubernetes.io/current-metrics";
const CONDITIONS: &str = "autoscaling.alpha.kubernetes.io/conditions";
const TARGET_CPU: &str = "targetCPUUtilizationPercentage";
const CURRENT_CPU: &str = "currentCPUUtilizationPercentage";

/// A metric source field whose path differs between the two versions.
struct Moved {
    /// The sources that have the field.
    sources: &'static [&'static str],
    /// The name in version 1, in the spec and in the status.
    flat: [&'static str; 2],
    /// The path in version 2. `*` stands for `target` in the spec, and for `current` in the status.
    nested: &'static str,
}

const RESOURCES: &[&str] = &["resource", "containerResource"];
const MOVED: [Moved; 9] = [
    Moved { sources: &["object"], flat: ["target"; 2], nested: "describedObject" },
    Moved { sources: &["object", "pods", "external"], flat: ["metricName"; 2], nested: "metric.name" },
    Moved { sources: &["object", "pods"], flat: ["selector"; 2], nested: "metric.selector" },
    Moved { sources: &["external"], flat: ["metricSelector"; 2], nested: "metric.selector" },
    Moved { sources: &["object", "external"], flat: ["targetValue", "currentValue"], nested: "*.value" },
    Moved { sources: &["object"], flat: ["averageValue"; 2], nested: "*.averageValue" },
    Moved {
        sources: &["pods", "external", "resource", "containerResource"],
        flat: ["targetAverageValue", "currentAverageValue"],
        nested: "*.averageValue",
    },
    Moved {
        sources: RESOURCES,
        flat: ["targetAverageUtilization", "currentAverageUtilization"],
        nested: "*.averageUtilization",
    },
    Moved { sources: RESOURCES, flat: ["name"; 2], nested: "name" },
];

/// Where a list of metrics appears: in the spec or in the status.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    Spec = 0,
    Status = 1,
}

impl Moved {
    fn path(&self, part: Part) -> String {
        self.nested.replace('*', if part == Part::Spec { "target" } else { "current" })
    }
}

/// Converts a v2 object to v1.
pub fn from_v2(object: &mut Json) {
    set(object, "apiVersion", API_VERSION.into());
    let mut others = Vec::new();
    for metric in list(take(object, "spec.metrics")) {
        match cpu_percentage(&metric, "target") {
            Some(percentage) if object["spec"][TARGET_CPU].is_null() => {
                set(object, &format!("spec.{TARGET_CPU}"), percentage);
            }
            _ => others.push(flattened(metric, Part::Spec)),
        }
    }

    let current = list(take(object, "status.currentMetrics"));
    if let Some(percentage) = current.iter().find_map(|metric| cpu_percentage(metric, "current")) {
        set(object, &format!("status.{CURRENT_CPU}"), percentage);
    }

    // Version 1 requires both numbers.
    for path in ["status.currentReplicas", "status.desiredReplicas"] {
        let count = take(object, path);
        set(object, path, if count.is_null() { 0.into() } else { count });
    }

    let current = current.into_iter().map(|metric| flattened(metric, Part::Status)).collect();
    let behavior = take(object, "spec.behavior");
    let conditions = take(object, "status.conditions");
    for (name, value) in
        [(METRICS, others.into()), (BEHAVIOR, behavior), (CURRENT_METRICS, current), (CONDITIONS, conditions)]
    {
        if !value.is_null() && value != json!([]) {
            let mut annotations = take(object, "metadata.annotations").as_object().cloned().unwrap_or_default();
            annotations.insert(name.to_owned(), value.to_string().into());
            set(object, "metadata.annotations", annotations.into());
        }
    }
}

/// Converts a v1 object to v2. As in Kubernetes, an annotation that is not JSON is dropped.
pub fn to_v2(object: &mut Json) {
    set(object, "apiVersion", "autoscaling/v2".into());
    let [metrics, behavior, current, conditions] = [METRICS, BEHAVIOR, CURRENT_METRICS, CONDITIONS].map(|name| {
        let annotations = object.pointer_mut("/metadata/annotations").and_then(Json::as_object_mut);
        let text = annotations.and_then(|all| all.shift_remove(name)).unwrap_or_default();
        serde_json::from_str::<Json>(text.as_str().unwrap_or_default()).unwrap_or_default()
    });

    let mut metrics: Vec<Json> = list(metrics).into_iter().map(|metric| nested(metric, Part::Spec)).collect();
    let percentage = take(object, &format!("spec.{TARGET_CPU}"));
    if !percentage.is_null() {
        let target = json!({"type": "Utilization", "averageUtilization": percentage});
        metrics.push(json!({"type": "Resource", "resource": {"name": "cpu", "target": target}}));
    }

    let mut current: Vec<Json> = list(current).into_iter().map(|metric| nested(metric, Part::Status)).collect();
    let percentage = take(object, &format!("status.{CURRENT_CPU}"));
    if !percentage.is_null() && current.is_empty() {
        let used = json!({"averageUtilization": percentage});
        current.push(json!({"type": "Resource", "resource": {"name": "cpu", "current": used}}));
    }

    for (path, value) in [
        ("spec.metrics", metrics.into()),
        ("spec.behavior", with_lower_case_keys(behavior)),
        ("status.currentMetrics", current.into()),
        ("status.conditions", conditions),
    ] {
        if value != json!([]) {
            set(object, path, value);
        }
    }
}

fn cpu_percentage(metric: &Json, value_field: &str) -> Option<Json> {
    let source = &metric["resource"];
    source[value_field].get("averageUtilization").filter(|_| source["name"] == "cpu").cloned()
}

/// Converts a v2 metric to v1.
fn flattened(mut metric: Json, part: Part) -> Json {
    for (name, source) in sources(&mut metric) {
        let mut flat = json!({});
        set(&mut flat, "container", take(source, "container"));
        for moved in MOVED.iter().filter(|moved| moved.sources.contains(&name.as_str())) {
            set(&mut flat, moved.flat[part as usize], take(source, &moved.path(part)));
        }
        *source = flat;
    }
    metric
}

/// Converts a v1 metric to v2.
fn nested(mut metric: Json, part: Part) -> Json {
    for (name, flat) in sources(&mut metric) {
        let mut source = json!({});
        set(&mut source, "container", take(flat, "container"));
        for moved in MOVED.iter().filter(|moved| moved.sources.contains(&name.as_str())) {
            set(&mut source, &moved.path(part), take(flat, moved.flat[part as usize]));
        }

        if part == Part::Spec {
            let types = [("averageUtilization", "Utilization"), ("averageValue", "AverageValue"), ("value", "Value")];
            let found = types.into_iter().find(|(field, _)| !source["target"][field].is_null());
            // Go writes `value: 0` next to an object metric's average value.
            if found.is_some_and(|(field, _)| field != "value") && source["target"]["value"] == "0" {
                take(&mut source, "target.value");
            }
            set(&mut source, "target.type", found.map(|(_, name)| name).into());
        }
        *flat = source;
    }

    metric
}

fn sources(metric: &mut Json) -> impl Iterator<Item = (&String, &mut Json)> {
    metric.as_object_mut().into_iter().flatten().filter(|(_, source)| source.is_object())
}

/// Kubernetes writes the behavior annotation with capitalized keys, such as `ScaleUp`, and with null values.
fn with_lower_case_keys(value: Json) -> Json {
    let lower = |name: &str| {
        let mut chars = name.chars();
        chars.next().map(|first| first.to_ascii_lowercase()).into_iter().chain(chars).collect::<String>()
    };
    match value {
        Json::Object(fields) => {
            let set = fields.into_iter().filter(|(_, value)| !value.is_null());
            set.map(|(name, value)| (lower(&name), with_lower_case_keys(value))).collect()
        }
        Json::Array(list) => list.into_iter().map(with_lower_case_keys).collect(),
        plain => plain,
    }
}

fn list(value: Json) -> Vec<Json> {
    if let Json::Array(list) = value { list } else { Vec::new() }
}

/// Removes the field at a path such as `spec.metrics`, and returns it; null if it is missing.
fn take(object: &mut Json, path: &str) -> Json {
    match path.split_once('.') {
        Some((first, rest)) => object.get_mut(first).map(|inner| take(inner, rest)),
        None => object.as_object_mut().and_then(|fields| fields.shift_remove(path)),
    }
    .unwrap_or_default()
}

/// Sets the field at a path, unless `value` is null or a parent has the wrong type.
fn set(object: &mut Json, path: &str, value: Json) {
    if value.is_null() {
        return;
    }
    if object.is_null() {
        *object = Map::new().into();
    }

    let Json::Object(fields) = object else { return };
    match path.split_once('.') {
        Some((first, rest)) => set(fields.entry(first).or_insert(Json::Null), rest, value),
        None => drop(fields.insert(path.to_owned(), value)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn yaml(text: &str) -> Json {
        crate::manifest::parse_value(text).expect("YAML")
    }

    #[test]
    fn autoscaling_v1_conversion_is_lossless() {
        let stored = yaml(
            "
            apiVersion: autoscaling/v2
            metadata: {name: a, annotations: {own: b}}
            spec:
              maxReplicas: 3
              behavior: {scaleUp: {policies: [{type: Pods, value: 1, periodSeconds: 9}]}}
              metrics:
              - {type: Pods, pods: {metric: {name: m}, target: {type: AverageValue, averageValue: 1k}}}
              - type: Object
                object:
                  describedObject: {kind: Service, name: s}
                  metric: {name: m, selector: {matchLabels: {a: b}}}
                  target: {type: Value, value: 2k}
              - {type: External, external: {metric: {name: m}, target: {type: AverageValue, averageValue: 3k}}}
              - type: ContainerResource
                containerResource: {name: cpu, container: c, target: {type: Utilization, averageUtilization: 4}}
              - {type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 50}}}
            status:
              currentReplicas: 1
              desiredReplicas: 2
              conditions: [{type: AbleToScale, status: 'True'}]
              currentMetrics:
              - {type: Resource, resource: {name: cpu, current: {averageUtilization: 70, averageValue: 7m}}}",
        );
        let mut object = stored.clone();
        from_v2(&mut object);
        assert_eq!(object["spec"], json!({"maxReplicas": 3, TARGET_CPU: 50}));
        assert_eq!(object["status"], json!({"currentReplicas": 1, "desiredReplicas": 2, CURRENT_CPU: 70}));

        let others = yaml(object["metadata"]["annotations"][METRICS].as_str().expect("an annotation"));
        assert_eq!(others[0], yaml("{type: Pods, pods: {metricName: m, targetAverageValue: 1k}}"));
        to_v2(&mut object);
        assert_eq!(object, stored);
    }

    #[test]
    fn a_manifest_can_use_autoscaling_v1() {
        let manifest = format!(
            "{{apiVersion: autoscaling/v1, kind: HorizontalPodAutoscaler, spec: {{{TARGET_CPU}: 60}}, metadata:
              {{name: a, annotations: {{{BEHAVIOR}: '{{\"ScaleUp\": {{\"SelectPolicy\": \"Min\"}}}}', {METRICS}: x}}}}}}"
        );
        let object = crate::manifest::parse(&manifest).expect("a manifest").remove(0).to_json();
        assert_eq!(object["spec"]["metrics"][0]["resource"]["target"]["averageUtilization"], 60);
        assert_eq!(object["spec"]["behavior"], json!({"scaleUp": {"selectPolicy": "Min"}}));
    }
}
