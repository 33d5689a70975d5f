//! The rules of Kubernetes' kinds that a schema cannot state, such as "the selector selects the pods of the template".

use std::collections::{BTreeMap, HashSet};

use minipod_proto::{
    Kind, manifest, names,
    problem::{Problem, Problems},
    selector::LabelSelector,
    v1::{self, Document, Object},
    validate,
};
use serde_json::{Value as Json, json};

use crate::{Message, Trail, check, elements, text};

/// All problems of a document that has its defaults. `old` is the stored document that it replaces.
#[must_use]
pub fn problems(old: Option<&Document>, new: &Document) -> Vec<Problem> {
    let Some((kind, message)) = new.kind_of().and_then(|kind| Some((kind, Message::of(kind)?))) else {
        return Vec::new();
    };
    let (old, new) = (old.map(Document::to_json), new.to_json());
    let mut trail = Trail::default();
    trail.problems = check::problems(message, &new);
    if !trail.problems.is_empty() {
        return trail.problems;
    }
    for path in fixed_fields(kind).split_whitespace() {
        if old.as_ref().is_some_and(|old| at(old, path) != at(&new, path)) {
            trail.field(path, |trail| trail.problem("does not change after the creation"));
        }
    }
    let spec = &new["spec"];
    // A stored spec stays valid, so that a client can always change the metadata.
    if old.is_none_or(|old| old["spec"] != *spec || spec.is_null()) {
        match kind {
            Kind::Deployment | Kind::ReplicaSet | Kind::StatefulSet | Kind::DaemonSet | Kind::ReplicationController => {
                trail.field("spec", |trail| replicated(trail, kind, spec));
            }
            Kind::Job => trail.field("spec", |trail| job(trail, spec)),
            Kind::CronJob => trail.field("spec.jobTemplate.spec", |trail| job(trail, &spec["jobTemplate"]["spec"])),
            Kind::Service => trail.field("spec", |trail| service(trail, spec)),
            Kind::MutatingWebhookConfiguration | Kind::ValidatingWebhookConfiguration => {
                for (index, hook) in elements(&new["webhooks"]).iter().enumerate() {
                    trail.field("webhooks", |trail| trail.element(index, |trail| webhook(trail, hook)));
                }
            }
            _ => {}
        }
    }
    trail.problems
}

/// The value at a path such as `spec.selector`.
#[must_use]
pub fn at<'a>(json: &'a Json, path: &str) -> &'a Json {
    path.split('.').filter(|name| !name.is_empty()).fold(json, |json, name| &json[name])
}

/// The selector of a workload, or of a webhook.
///
/// # Errors
/// When the value is no valid selector.
pub fn selector(json: &Json) -> Result<LabelSelector, String> {
    let message: v1::LabelSelector = serde_json::from_value(json.clone()).map_err(|error| error.to_string())?;
    LabelSelector::from_message(&message).map_err(|error| error.to_string())
}

/// The selector for the pods of a Deployment, a ReplicationController or a similar object.
///
/// # Errors
/// When it has no valid selector.
pub fn pod_selector(kind: Kind, spec: &Json) -> Result<LabelSelector, String> {
    match kind {
        Kind::ReplicationController | Kind::Service => selector(&json!({"matchLabels": spec["selector"]})),
        _ => selector(&spec["selector"]),
    }
}

/// The fields that cannot change, separated by blanks.
fn fixed_fields(kind: Kind) -> &'static str {
    match kind {
        Kind::Deployment | Kind::ReplicaSet | Kind::DaemonSet => "spec.selector",
        Kind::StatefulSet => "spec.selector spec.serviceName spec.podManagementPolicy spec.volumeClaimTemplates",
        Kind::Job => "spec.selector spec.completionMode spec.template.spec.containers",
        Kind::ControllerRevision => "data",
        Kind::CustomResourceDefinition => "spec.group spec.scope spec.names.plural spec.names.kind",
        Kind::EndpointSlice => "addressType",
        Kind::StorageClass => "provisioner parameters reclaimPolicy volumeBindingMode",
        _ => "",
    }
}

fn counts(trail: &mut Trail, spec: &Json, names: &[&str]) {
    for name in names {
        trail.expect(spec[name].as_i64().is_none_or(|count| count >= 0), name, &spec[name], "0 or more");
    }
}

fn replicated(trail: &mut Trail, kind: Kind, spec: &Json) {
    counts(trail, spec, &["replicas", "minReadySeconds", "revisionHistoryLimit"]);
    let labels = &spec["template"]["metadata"]["labels"];
    match pod_selector(kind, spec) {
        Ok(selector) if selector.is_everything() => {
            trail.expect(false, "selector", &spec["selector"], "at least one label")
        }
        Ok(selector) => {
            let is_selected =
                selector.matches(&serde_json::from_value::<BTreeMap<_, _>>(labels.clone()).unwrap_or_default());
            trail.expect(is_selected, "template.metadata.labels", labels, format_args!("labels that match {selector}"));
        }
        Err(why) => trail.field("selector", |trail| trail.problem(why)),
    }
    let (strategy, update) = (&spec["strategy"], &spec["strategy"]["rollingUpdate"]);
    trail.expect(
        strategy["type"] != "Recreate" || update.is_null(),
        "strategy.rollingUpdate",
        update,
        "none with Recreate",
    );
    template(trail, spec, &["Always"]);
}

fn job(trail: &mut Trail, spec: &Json) {
    counts(trail, spec, &["parallelism", "completions", "backoffLimit", "ttlSecondsAfterFinished"]);
    template(trail, spec, &["Never", "OnFailure"]);
}

/// Checks a template as the pod that it stands for. So the author learns at once of a field that minipod refuses.
fn template(trail: &mut Trail, owner: &Json, restart_policies: &[&str]) {
    let policy = &owner["template"]["spec"]["restartPolicy"];
    trail.expect(
        restart_policies.contains(&text(policy)),
        "template.spec.restartPolicy",
        policy,
        restart_policies.join(" or "),
    );
    for Problem { path, message, .. } in
        pod_of(owner).map_or_else(|problems| problems.list, |pod| validate::create(&pod))
    {
        trail.field("template", |trail| trail.field(&path, |trail| trail.problem(message)));
    }
}

/// A pod as a workload would create it; `None` for a document without a valid template.
#[must_use]
pub fn example_pod(workload: &Document) -> Option<Object> {
    let json =
        workload.kind_of().filter(|kind| *kind != Kind::Custom && kind.is_in_all()).map(|_| workload.to_json())?;
    let owner = json["spec"]["jobTemplate"].get("spec").unwrap_or(&json["spec"]);
    owner.get("template").and_then(|_| pod_of(owner).ok())
}

/// The pod of the template in the spec of a workload.
fn pod_of(owner: &Json) -> Result<Object, Problems> {
    let (meta, mut spec) = (&owner["template"]["metadata"], owner["template"]["spec"].clone());
    let claims: Vec<&Json> =
        elements(&owner["volumeClaimTemplates"]).iter().map(|claim| &claim["metadata"]["name"]).collect();
    if !claims.is_empty() && spec.is_object() {
        let own = elements(&spec["volumes"]).iter().filter(|volume| !claims.contains(&&volume["name"])).cloned();
        let claimed = claims.iter().map(|name| json!({"name": name, "persistentVolumeClaim": {"claimName": name}}));
        spec["volumes"] = own.chain(claimed).collect();
    }
    let meta = json!({"name": "template", "labels": meta["labels"], "annotations": meta["annotations"]});
    let mut pod = manifest::from_value(Kind::Pod, json!({"metadata": meta, "spec": spec}))?;
    minipod_proto::defaults::apply(&mut pod);
    Ok(pod)
}

fn service(trail: &mut Trail, spec: &Json) {
    let ports = elements(&spec["ports"]);
    let needs_ports = spec["type"] != "ExternalName" && spec["clusterIP"] != "None";
    trail.expect(!needs_ports || !ports.is_empty(), "ports", &spec["ports"], "at least one port");
    let mut seen = HashSet::new();
    for (index, port) in ports.iter().enumerate() {
        let (name, number) = (&port["name"], &port["port"]);
        let is_named =
            (ports.len() == 1 && name.is_null()) || (names::dns_label(text(name)).is_ok() && seen.insert(name));
        trail.expect(is_named, &format!("ports[{index}].name"), name, "a DNS label that no other port has");
        let is_port = number.as_u64().is_some_and(|number| (1..=65_535).contains(&number));
        trail.expect(is_port, &format!("ports[{index}].port"), number, "1 to 65535");
    }
}

fn webhook(trail: &mut Trail, hook: &Json) {
    trail.field("clientConfig", |trail| client_config(trail, &hook["clientConfig"]));
    let (effects, versions, seconds) =
        (&hook["sideEffects"], &hook["admissionReviewVersions"], &hook["timeoutSeconds"]);
    trail.expect(matches!(text(effects), "None" | "NoneOnDryRun"), "sideEffects", effects, "None or NoneOnDryRun");
    trail.expect(elements(versions).contains(&"v1".into()), "admissionReviewVersions", versions, "a list with v1");
    trail.expect(
        seconds.as_u64().is_some_and(|seconds| (1..=30).contains(&seconds)),
        "timeoutSeconds",
        seconds,
        "1 to 30",
    );
    for name in ["namespaceSelector", "objectSelector"] {
        selector(&hook[name]).err().into_iter().for_each(|why| trail.field(name, |trail| trail.problem(why)));
    }
}

/// Checks the address of a webhook.
pub fn client_config(trail: &mut Trail, config: &Json) {
    let url = &config["url"];
    if url.is_null() == config["service"].is_null() {
        trail.problem("want either url or service");
    }
    let is_plain =
        text(url).strip_prefix("https://").is_some_and(|rest| !rest.is_empty() && !rest.contains(['@', '?', '#']));
    trail.expect(url.is_null() || is_plain, "url", url, "https://HOST/PATH, without user, query and fragment");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn document(kind: Kind, spec: &str) -> Document {
        let spec = manifest::parse_value(spec).expect("YAML");
        let mut document = Document::from_json(json!({"kind": kind.name(), "spec": spec})).expect("an object");
        crate::defaults::apply(&mut document);
        document
    }

    #[test]
    fn wrong_workloads_are_named() {
        let good = "{selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: d}]}}}";
        let paths = |old: Option<&Document>, new| {
            problems(old, &new).into_iter().map(|one| one.path).collect::<Vec<_>>().join(" ")
        };
        for (kind, from, to, want) in [
            (Kind::Deployment, "", "", ""),
            (Kind::Deployment, "{selector:", "{replicas: -1, selector:", "spec.replicas"),
            (Kind::DaemonSet, "{labels: {a: b}}", "{}", "spec.template.metadata.labels"),
            (Kind::ReplicaSet, "{matchLabels: {a: b}}", "{}", "spec.selector"),
            (Kind::StatefulSet, "name: c", "name: C", "spec.template.spec.containers[0].name"),
            (
                Kind::Deployment,
                "{containers:",
                "{runtimeClassName: x, containers:",
                "spec.template.spec.runtimeClassName",
            ),
            (Kind::Job, "", "", "spec.template.spec.restartPolicy"),
            (
                Kind::Service,
                good,
                "{ports: [{port: 1}, {name: a, port: 70000}]}",
                "spec.ports[0].name spec.ports[1].port",
            ),
        ] {
            assert_eq!(paths(None, document(kind, &good.replacen(from, to, 1))), want, "{kind} {to}");
        }
        let relabelled = document(Kind::Deployment, &good.replace("a: b", "a: c"));
        assert_eq!(paths(Some(&document(Kind::Deployment, good)), relabelled), "spec.selector");
    }
}
