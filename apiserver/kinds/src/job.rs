//! The write rules (strategy) for Jobs.

use std::collections::BTreeMap;

use minipod_kube_schema::{elements, rules, semantic_equality::is_same_at};
use minipod_proto::{Kind, problem::Problem};
use serde_json::{Value as Json, json};

use crate::{Generation, KindProperties, ObjectDraft, WriteContext, strategy::Strategy};

const TEMPLATE: &str = "spec.template";
const UID: &str = "batch.kubernetes.io/controller-uid";
const OLD_UID: &str = "controller-uid";
/// A job queue controller may change these parts of a suspended Job's template, and the resources of its containers.
/// Each part has a JSON pointer to its parent.
const SCHEDULING_DIRECTIVES: [(&str, &str); 6] = [
    ("/spec/template/metadata", "labels"),
    ("/spec/template/metadata", "annotations"),
    ("/spec/template/spec", "nodeSelector"),
    ("/spec/template/spec", "tolerations"),
    ("/spec/template/spec", "schedulingGates"),
    ("/spec/template/spec/affinity", "nodeAffinity"),
];

pub struct JobStrategy;

impl Strategy for JobStrategy {
    type Resource = ObjectDraft;
    const PROPERTIES: KindProperties = KindProperties {
        generation: Generation::CountsSpec,
        immutable: &[
            "spec.selector",
            "spec.completionMode",
            "spec.completions",
            "spec.template",
            "spec.podFailurePolicy",
            "spec.successPolicy",
            "spec.backoffLimitPerIndex",
            "spec.managedBy",
        ],
        orphans_by_default: true,
        ..KindProperties::DEFAULT
    };

    fn prepare_create(&self, job: &mut ObjectDraft, context: &WriteContext) {
        // A selector or labels that a client has set are left for validation to reject. A stored CronJob may have them
        // in its template.
        if context.client.is_none() || conflicting_selection(job).is_empty() {
            select_own_pods(job);
        }
    }

    fn prepare_update(&self, _: &ObjectDraft, new: &mut ObjectDraft, _: &WriteContext) {
        select_own_pods(new);
    }

    fn validate(&self, old: Option<&ObjectDraft>, new: &ObjectDraft) -> Vec<Problem> {
        if old.is_none() { conflicting_selection(new) } else { Vec::new() }
    }

    fn refuse_change(&self, path: &str, old: &Json, new: &Json) -> Option<Problem> {
        let spec = &new["spec"];
        let may_change = match path {
            "spec.completions" => spec["completionMode"] == "Indexed" && spec["completions"] == spec["parallelism"],
            TEMPLATE => return template_rule(old, new).map(|rule| Problem::invalid(path, rules::at(new, path), rule)),
            _ => false,
        };
        (!may_change).then(|| Problem::immutable(path, rules::at(new, path)))
    }
}

/// The rule that a change of the template breaks; `None` if the change is allowed.
fn template_rule(old: &Json, new: &Json) -> Option<String> {
    let old_fixed = fixed_part(old);
    let new_fixed = fixed_part(new);
    if !is_same_at(Kind::Job, TEMPLATE, &old_fixed, &new_fixed) {
        let field = changed_field(&old_fixed, &new_fixed);
        return Some(format!(
            "field is immutable: keep {field}, or delete the Job and create it again. A suspended Job can change only \
             the resources of its containers, and its pods' labels, annotations and scheduling"
        ));
    }

    if is_fully_suspended(old) {
        return None;
    }

    let field = changed_field(old, new);
    let advice = if ["Complete", "Failed", "SuccessCriteriaMet", "FailureTarget"].iter().any(|it| has(old, it)) {
        "delete the Job and create it again, because it has its result"
    } else if old["spec"]["suspend"] == true {
        "wait until the suspended Job has no active pods"
    } else {
        "suspend the Job first"
    };
    Some(format!("field is immutable: to change {field}, {advice}"))
}

/// The path of the first field in which the templates of two Jobs differ.
fn changed_field(old: &Json, new: &Json) -> String {
    for part in ["spec.template.spec", "spec.template.metadata"] {
        let fields = [old, new].into_iter().filter_map(|job| rules::at(job, part).as_object()).flatten();
        let mut paths = fields.map(|(name, _)| format!("{part}.{name}"));
        if let Some(path) = paths.find(|path| !is_same_at(Kind::Job, path, old, new)) {
            return path;
        }
    }
    TEMPLATE.to_owned()
}

/// Whether a Job's condition of this type is true.
fn has(job: &Json, wanted: &str) -> bool {
    let conditions = elements(&job["status"]["conditions"]);
    conditions.iter().any(|condition| condition["type"] == wanted && condition["status"] == "True")
}

/// Whether a Job is suspended, and its controller has no pod with the current template left to stop.
fn is_fully_suspended(job: &Json) -> bool {
    let status = &job["status"];
    job["spec"]["suspend"] == true
        && (has(job, "Suspended") || status["startTime"].is_null())
        && status["active"].as_i64().unwrap_or(0) == 0
}

/// A Job without its [`SCHEDULING_DIRECTIVES`] and without the resources of its containers.
fn fixed_part(job: &Json) -> Json {
    let mut job = job.clone();
    for (parent, name) in SCHEDULING_DIRECTIVES {
        if let Some(Json::Object(fields)) = job.pointer_mut(parent) {
            fields.shift_remove(name);
        }
    }

    if let Some(Json::Object(pod)) = job.pointer_mut("/spec/template/spec") {
        pod.retain(|name, value| name != "affinity" || value.as_object().is_none_or(|rest| !rest.is_empty()));
        for list in ["containers", "initContainers"] {
            let containers = pod.get_mut(list).and_then(Json::as_array_mut).into_iter().flatten();
            for container in containers.filter_map(Json::as_object_mut) {
                container.shift_remove("resources");
            }
        }
    }

    job
}

fn own_labels(job: &ObjectDraft) -> [(String, String); 4] {
    let name = &job.meta().name;
    let uid = &job.meta().uid;
    let labels = [(UID, uid), (OLD_UID, uid), ("batch.kubernetes.io/job-name", name), ("job-name", name)];
    labels.map(|(key, value)| (key.to_owned(), value.clone()))
}

/// Finds a selector or labels that [`select_own_pods`] would overwrite. Those of an exported Job do not count, so that
/// a user can create it again.
fn conflicting_selection(job: &ObjectDraft) -> Vec<Problem> {
    let spec = &job.content()["spec"];
    let selector = &spec["selector"];
    let is_exported = [UID, OLD_UID].iter().any(|key| !selector["matchLabels"][key].is_null());
    if spec["manualSelector"] == true || is_exported {
        return Vec::new();
    }

    let own = BTreeMap::from(own_labels(job));
    let mut problems = Vec::new();
    if !selector.is_null() && !rules::selector(selector).is_ok_and(|selector| selector.matches(&own)) {
        let rule = "`selector` not auto-generated: leave it out, or set manualSelector: true";
        problems.push(Problem::invalid("spec.selector", selector, rule));
    }

    for (key, value) in &own {
        if let Some(given) = spec["template"]["metadata"]["labels"].get(key).filter(|given| *given != value) {
            let path = format!("spec.template.metadata.labels[{key}]");
            problems.push(Problem::invalid(path, given, "the server sets this label: leave it out"));
        }
    }

    problems
}

/// Gives a Job a selector that selects only its own pods, and gives its pods the labels for that.
fn select_own_pods(job: &mut ObjectDraft) {
    let mut json = job.content().clone();
    let is_automatic = json["spec"]["manualSelector"] == false;
    let template = json.pointer_mut("/spec/template/metadata").and_then(Json::as_object_mut).filter(|_| is_automatic);
    let Some(Json::Object(labels)) = template.map(|meta| meta.entry("labels").or_insert_with(|| json!({}))) else {
        return;
    };

    labels.extend(own_labels(job).into_iter().map(|(key, value)| (key, value.into())));
    json["spec"]["selector"] = json!({"matchLabels": {UID: job.meta().uid}});
    job.set_content(json);
    job.set_schema_defaults();
}

#[cfg(test)]
mod tests {
    use minipod_proto::manifest;

    use super::*;

    const SPEC: &str = "initContainers: [{name: i, image: a}], containers: [{name: a, image: a}]";

    fn may_change(suspend: bool, status: &str, from: &str, to: &str) -> bool {
        refusal(suspend, status, from, to).is_none()
    }

    fn refusal(suspend: bool, status: &str, from: &str, to: &str) -> Option<Problem> {
        let job = |spec: &str| {
            let text =
                format!("{{spec: {{suspend: {suspend}, template: {{spec: {{{spec}}}}}}}, status: {{{status}}}}}");
            manifest::parse_value(&text).expect("YAML")
        };
        JobStrategy.refuse_change("spec.template", &job(SPEC), &job(&SPEC.replace(from, to)))
    }

    #[test]
    fn a_template_changes_only_while_the_job_is_fully_suspended() {
        let started = "startTime: '2030-01-01T00:00:00Z'";
        let condition = |status: &str| format!("{started}, conditions: [{{type: Suspended, status: '{status}'}}]");
        for (suspend, status, want) in [
            (true, String::new(), true),
            (false, String::new(), false),
            (true, started.to_owned(), false),
            (true, condition("True"), true),
            (true, condition("False"), false),
            (false, condition("True"), false),
            (true, format!("active: 1, {}", condition("True")), false),
            (true, "active: 1".to_owned(), false),
        ] {
            for (from, to) in [
                ("name: a", "name: a, resources: {requests: {cpu: 200m}}"),
                ("name: i", "name: i, resources: {limits: {example.com/gpu: '1'}}"),
                ("initContainers", "nodeSelector: {a: b}, initContainers"),
            ] {
                assert_eq!(may_change(suspend, &status, from, to), want, "{suspend} {status}: {to}");
            }
        }
    }

    #[test]
    fn the_rest_of_a_suspended_template_is_fixed() {
        for (from, to) in [
            ("name: a", "name: b, resources: {requests: {cpu: 200m}}"),
            ("image: a", "image: b"),
            ("{name: a, image: a}", "{name: a, image: a}, {name: b, image: a}"),
            ("initContainers", "resources: {requests: {cpu: 200m}}, initContainers"),
        ] {
            assert!(!may_change(true, "", from, to), "{to}");
        }
    }

    #[test]
    fn a_refusal_names_the_field_and_what_helps() {
        let of_container = ("name: a", "name: a, resources: {requests: {cpu: 200m}}");
        let of_pod = ("initContainers", "resources: {requests: {cpu: 200m}}, initContainers");
        let complete = "conditions: [{type: Complete, status: 'True'}]";
        for (suspend, status, (from, to), want) in [
            (false, "", of_container, "to change spec.template.spec.containers, suspend the Job first"),
            (true, "active: 1", of_container, "to change spec.template.spec.containers, wait until"),
            (false, complete, of_container, "to change spec.template.spec.containers, delete the Job"),
            (true, "", of_pod, "keep spec.template.spec.resources, or delete the Job"),
            (false, "", of_pod, "keep spec.template.spec.resources, or delete the Job"),
        ] {
            let message = refusal(suspend, status, from, to).expect(to).message;
            assert!(message.contains(&format!("field is immutable: {want}")), "{message}");
        }
    }
}
