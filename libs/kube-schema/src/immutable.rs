//! Finds changes of the fields that are fixed when an object is created.

use minipod_proto::{Kind, problem::Problem};
use serde_json::Value as Json;

use crate::{Message, meaning::is_same_at};

/// The fields of a StatefulSet's spec that may change.
const STATEFUL_SET_FIELDS: &str = "'replicas', 'ordinals', 'template', 'updateStrategy', 'revisionHistoryLimit', \
    'persistentVolumeClaimRetentionPolicy' and 'minReadySeconds'";
/// The parts of a Job's template that a queue may change until the Job starts, as JSON pointers to their parents.
const SCHEDULING_DIRECTIVES: [(&str, &str); 6] = [
    ("/spec/template/metadata", "labels"),
    ("/spec/template/metadata", "annotations"),
    ("/spec/template/spec", "nodeSelector"),
    ("/spec/template/spec", "tolerations"),
    ("/spec/template/spec", "schedulingGates"),
    ("/spec/template/spec/affinity", "nodeAffinity"),
];

/// Finds each immutable field whose meaning differs between `old` and `new`. Both have their defaults.
pub(crate) fn problems(kind: Kind, old: &Json, new: &Json) -> Vec<Problem> {
    let Some(message) = Message::of(kind) else { return Vec::new() };
    let has_changed = |path: &&&str| !is_same_at(message, path, old, new) && !may_change(kind, path, old, new);
    let problem = |path: &&str| match kind {
        // Tools that replace a StatefulSet look for the beginning of this message.
        Kind::StatefulSet => Problem::forbidden(
            "spec",
            format!(
                "updates to statefulset spec for fields other than {STATEFUL_SET_FIELDS} are forbidden: keep {path}, \
                 or delete the StatefulSet with --cascade=orphan and create it again"
            ),
        ),
        _ => Problem::immutable(*path, path.split('.').fold(new, |json, name| &json[name])),
    };
    paths(kind).iter().filter(has_changed).map(problem).collect()
}

fn paths(kind: Kind) -> &'static [&'static str] {
    match kind {
        Kind::Deployment | Kind::ReplicaSet | Kind::DaemonSet => &["spec.selector"],
        Kind::StatefulSet => {
            &["spec.selector", "spec.serviceName", "spec.podManagementPolicy", "spec.volumeClaimTemplates"]
        }
        Kind::Job => &[
            "spec.selector",
            "spec.completionMode",
            "spec.completions",
            "spec.template",
            "spec.podFailurePolicy",
            "spec.successPolicy",
            "spec.backoffLimitPerIndex",
            "spec.managedBy",
        ],
        Kind::IngressClass => &["spec.controller"],
        Kind::IPAddress => &["spec.parentRef"],
        Kind::RuntimeClass => &["handler"],
        Kind::ControllerRevision => &["data"],
        Kind::CustomResourceDefinition => &["spec.group", "spec.scope", "spec.names.plural", "spec.names.kind"],
        Kind::EndpointSlice => &["addressType"],
        Kind::StorageClass => &["provisioner", "parameters", "reclaimPolicy", "volumeBindingMode"],
        _ => &[],
    }
}

/// The exceptions from [`paths`].
fn may_change(kind: Kind, path: &str, old: &Json, new: &Json) -> bool {
    let spec = &new["spec"];
    match (kind, path) {
        // The manifest of Rancher's local-path-provisioner has a class with the name of the built-in one.
        (Kind::StorageClass, _) => {
            old["provisioner"] == minipod_proto::claims::PROVISIONER && new["provisioner"] != old["provisioner"]
        }
        (Kind::Job, "spec.completions") => {
            spec["completionMode"] == "Indexed" && spec["completions"] == spec["parallelism"]
        }
        (Kind::Job, "spec.template") if old["spec"]["suspend"] == true && old["status"]["startTime"].is_null() => {
            Message::of(kind).is_some_and(|job| is_same_at(job, path, &undirected(old), &undirected(new)))
        }
        _ => false,
    }
}

/// A Job without its [`SCHEDULING_DIRECTIVES`].
fn undirected(job: &Json) -> Json {
    let mut job = job.clone();
    for (parent, name) in SCHEDULING_DIRECTIVES {
        if let Some(Json::Object(fields)) = job.pointer_mut(parent) {
            fields.shift_remove(name);
        }
    }
    if let Some(Json::Object(pod)) = job.pointer_mut("/spec/template/spec") {
        pod.retain(|name, value| name != "affinity" || value.as_object().is_none_or(|rest| !rest.is_empty()));
    }
    job
}
