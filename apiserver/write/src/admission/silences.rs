//! Validates the annotations that [silence](minipod_proto::silences) problems. Only new and changed annotations are
//! checked, so that a stored object can always be updated.

use minipod_apiserver_kinds::ObjectDraft;
use minipod_apiserver_problem_rules::ProblemKind;
use minipod_proto::{
    Kind,
    problem::{Problem, near},
    silences::{ALL_KINDS, CLUSTER_NAMESPACE, Silence, SilenceScope, parse_key},
};

/// The templates whose annotations end up on pods and Jobs. The problems of those belong to the workload.
const TEMPLATES: [&str; 3] = ["spec.template", "spec.jobTemplate", "spec.jobTemplate.spec.template"];

/// The validation errors in the silences that a write adds or changes.
pub(crate) fn errors(old: Option<&ObjectDraft>, new: &ObjectDraft) -> Vec<Problem> {
    let kind = new.kind_of().unwrap_or(Kind::Custom);
    let mut errors = Vec::new();
    for (key, value) in &new.meta().annotations {
        let Some((scope, problem_kind)) = parse_key(key) else { continue };
        if old.is_some_and(|old| old.meta().annotations.get(key) == Some(value)) {
            continue;
        }

        let path = format!("metadata.annotations[{key}]");
        if scope == SilenceScope::Cluster && !scope.is_valid_on(kind, new.meta()) {
            errors.push(Problem::forbidden(&path, format!("it belongs on the Namespace {CLUSTER_NAMESPACE}")));
        }
        errors.extend(kind_error(problem_kind).map(|wanted| Problem::found(&path, problem_kind, wanted)));
        errors.extend(Silence::parse(problem_kind, value).err().map(|wanted| Problem::found(&path, value, wanted)));
    }

    if kind != Kind::Custom {
        let is_new = |path: &String| old.is_none_or(|old| !paths_in_templates(old).contains(path));
        let advice = "it has no effect in a template: move it to metadata.annotations of the workload";
        errors.extend(paths_in_templates(new).into_iter().filter(is_new).map(|path| Problem::forbidden(path, advice)));
    }

    errors
}

fn kind_error(problem_kind: &str) -> Option<String> {
    if problem_kind == ALL_KINDS || ProblemKind::from_name(problem_kind).is_some() {
        return None;
    }

    let names = ProblemKind::ALL.iter().map(|kind| kind.name()).chain([ALL_KINDS]);
    let example = near(problem_kind, names).unwrap_or(ProblemKind::PodNotReady.name());
    Some(format!("want a problem kind as minictl problems shows it, such as {example}"))
}

fn paths_in_templates(object: &ObjectDraft) -> Vec<String> {
    let mut paths = Vec::new();
    for path in TEMPLATES {
        let template = path.split('.').fold(object.content(), |parent, field| &parent[field]);
        let annotations = template["metadata"]["annotations"].as_object().into_iter().flatten();
        let silences = annotations.filter(|(key, _)| parse_key(key).is_some());
        paths.extend(silences.map(|(key, _)| format!("{path}.metadata.annotations[{key}]")));
    }

    paths
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::Object;
    use serde_json::{Value as Json, json};

    use super::*;

    fn deployment(annotations: &Json, of_pods: &Json) -> ObjectDraft {
        let content = json!({
            "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web", "annotations": annotations},
            "spec": {"template": {"metadata": {"annotations": of_pods}}},
        });
        Object::from_json(Kind::Deployment, content).expect("a Deployment").into()
    }

    #[test]
    fn an_invalid_silence_is_rejected_unless_it_is_already_stored() {
        let own = |key: &str, value: &str| deployment(&json!({key: value}), &json!({}));
        let key = "silence.minipod.dev/PodNotReady";
        assert_eq!(errors(None, &own(key, r#"{"comment": "a standby"}"#)), []);

        for (object, wanted) in [
            (own("silence.minipod.dev/PodCrashin", "{}"), "such as PodCrashing"),
            (own("silence.minipod.dev/all", "{}"), "want an end time"),
            (own("cluster-silence.minipod.dev/NodeLost", "{}"), "kube-system"),
            (own(key, "false"), "want JSON"),
            (own(key, r#"{"untill": "2027-01-15T10:00:00Z"}"#), "want JSON"),
            (own(key, r#"{"until": "2h"}"#), "want JSON"),
            (own(key, r#"{"from": "2027-01-15T10:00:00Z", "until": "2027-01-15T09:00:00Z"}"#), "after the start"),
            (own(key, r#"{"comment": "a\nb"}"#), "one line"),
            (deployment(&json!({}), &json!({key: "{}"})), "in a template"),
        ] {
            let found = errors(None, &object);
            assert!(found.len() == 1 && found[0].message.contains(wanted), "{wanted}: {found:?}");
            assert_eq!(errors(Some(&object), &object), []);
        }
    }
}
