//! Defaults, status and validation of *documents*: the kinds of objects that are stored as JSON, such as roles and
//! Deployments. The crates minipod-kube-schema and minipod-identity have most of the rules.

use minipod_apiserver_custom::definition;
use minipod_controllers::cron_job;
use minipod_identity::rbac::{ClusterRole, ClusterRoleBinding, Role, RoleBinding, validate};
use minipod_kube_schema::{defaults, quota, rules};
use minipod_proto::{
    Kind,
    problem::Problem,
    v1::{Document, Object, object},
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value as Json, json};

/// Sets the defaults of an object, and brings its content into the form that all objects of the kind have. Objects with
/// invalid content stay as they are, and validation refuses them.
pub(super) fn prepare(object: &mut Object) {
    let kind = object.kind_of();
    let Some(object::Kind::Document(document)) = &mut object.kind else { return };
    match kind {
        Some(Kind::Role) => rewrite(document, |_: &mut Role| {}),
        Some(Kind::ClusterRole) => rewrite(document, |_: &mut ClusterRole| {}),
        Some(Kind::RoleBinding) => rewrite(document, RoleBinding::set_defaults),
        Some(Kind::ClusterRoleBinding) => rewrite(document, ClusterRoleBinding::set_defaults),
        Some(Kind::Custom) => {}
        Some(Kind::ResourceQuota) => {
            defaults::apply(document);
            quota::enforce_scopes(document);
        }
        Some(Kind::ValidatingAdmissionPolicy | Kind::ValidatingAdmissionPolicyBinding) => {
            defaults::apply(document);
            minipod_apiserver_policies::prepare(document);
        }
        Some(kind) if kind.is_open() => defaults::apply(document),
        _ => rewrite(document, |_: &mut Json| {}),
    }
}

/// Sets the fields that the server gives to a new document, which has its name and its uid.
pub(super) fn begin(document: &mut Document) {
    set_own_fields(document, || Json::Null);
}

/// Keeps the fields of a stored document that an update cannot change: the status, the generated selector of a Job, and
/// the addresses of a Service.
pub(super) fn carry_over(old: &Document, new: &mut Document) {
    set_own_fields(new, || status(old));
    if old.kind_of() == Some(Kind::Service) {
        super::addresses::carry_over(old, new);
    }
}

fn set_own_fields(document: &mut Document, status: impl FnOnce() -> Json) {
    let Some(kind) = document.kind_of().filter(|kind| kind.has_status()) else { return };
    set_status(document, status());
    if kind == Kind::Job {
        select_own_pods(document);
    }
}

/// The status of a document; null if it has none.
pub(super) fn status(document: &Document) -> Json {
    document.fields().ok().and_then(|mut fields| fields.swap_remove("status")).unwrap_or_default()
}

/// Replaces the status of a document of one of Kubernetes' kinds.
pub(super) fn set_status(document: &mut Document, status: Json) {
    let Ok(mut json) = document.read::<Json>() else { return };
    json["status"] = status;
    if document.kind_of() == Some(Kind::CustomResourceDefinition) {
        definition::set_status(&mut json);
    }
    document.set_content(json);
    defaults::apply(document);
}

/// Gives a Job a selector that selects only its own pods, and gives its pods the labels for that.
fn select_own_pods(job: &mut Document) {
    const UID: &str = "batch.kubernetes.io/controller-uid";
    let mut json = job.to_json();
    let is_automatic = json["spec"]["manualSelector"] == false;
    let template = json.pointer_mut("/spec/template/metadata").and_then(Json::as_object_mut).filter(|_| is_automatic);
    let Some(Json::Object(labels)) = template.map(|meta| meta.entry("labels").or_insert_with(|| json!({}))) else {
        return;
    };
    let (name, uid) = (job.meta().name.as_str(), job.meta().uid.as_str());
    let own = [(UID, uid), ("controller-uid", uid), ("batch.kubernetes.io/job-name", name), ("job-name", name)];
    labels.extend(own.map(|(key, value)| (key.to_owned(), value.into())));
    json["spec"]["selector"] = json!({"matchLabels": {UID: uid}});
    job.set_content(json);
    defaults::apply(job);
}

fn rewrite<T: Serialize + DeserializeOwned>(document: &mut Document, change: impl FnOnce(&mut T)) {
    let Ok(mut value) = document.read::<T>() else { return };
    change(&mut value);
    if let Ok(Document { content, .. }) = Document::of(&value) {
        document.content = content;
    }
}

/// The problems of an object's content. `old`: the stored object that the new one replaces.
pub(super) fn check(old: Option<&Object>, new: &Object) -> Vec<Problem> {
    let (old, Some(document)) = (old.and_then(Object::as_document), new.as_document()) else { return Vec::new() };
    let problems = match new.kind_of() {
        Some(Kind::Role) => document.read().map(|new| validate::role(&new)),
        Some(Kind::ClusterRole) => document.read().map(|new| validate::cluster_role(&new)),
        Some(Kind::RoleBinding) => {
            document.read().map(|new| validate::role_binding(old.and_then(|old| old.read().ok()).as_ref(), &new))
        }
        Some(Kind::ClusterRoleBinding) => document
            .read()
            .map(|new| validate::cluster_role_binding(old.and_then(|old| old.read().ok()).as_ref(), &new)),
        // A stored document stays valid, so that a client can always change its metadata.
        _ if old.is_some_and(|old| old.content == document.content) => Ok(Vec::new()),
        Some(Kind::CustomResourceDefinition) => Ok(match rules::problems(old, document) {
            none if none.is_empty() => definition::problems(&document.to_json()),
            problems => problems,
        }),
        Some(Kind::CronJob) => Ok(match rules::problems(old, document) {
            none if none.is_empty() => cron_job::problem(&document.to_json()["spec"]).into_iter().collect(),
            problems => problems,
        }),
        Some(Kind::ValidatingAdmissionPolicy | Kind::ValidatingAdmissionPolicyBinding) => {
            Ok(match rules::problems(old, document) {
                none if none.is_empty() => minipod_apiserver_policies::validate(document),
                problems => problems,
            })
        }
        Some(kind) if kind.is_open() => Ok(rules::problems(old, document)),
        _ => Ok(Vec::new()),
    };
    problems.unwrap_or_else(|error| vec![Problem::new("", error.to_string())])
}

#[cfg(test)]
mod tests {
    use minipod_proto::manifest;

    use super::*;

    fn object(manifest: &str) -> Object {
        manifest::parse(manifest).unwrap_or_else(|problems| panic!("{problems}")).remove(0)
    }

    #[test]
    fn bindings_get_defaults_and_keep_their_role() {
        let binding = |role: &str| {
            let mut object = object(&format!(
                "{{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {{name: a, namespace: b}}, \
                 subjects: [{{kind: User, name: eve}}], roleRef: {{kind: Role, name: {role}}}}}"
            ));
            prepare(&mut object);
            object
        };
        let (old, new) = (binding("r"), binding("s"));
        let shown = manifest::to_yaml(&old);
        assert_eq!(shown.matches("apiGroup: rbac.authorization.k8s.io").count(), 2, "{shown}");
        assert_eq!((check(None, &new), check(Some(&old), &old)), (vec![], vec![]));
        assert_eq!(check(Some(&old), &new)[0].path, "roleRef");
    }

    #[test]
    fn invalid_content_is_a_problem() {
        let mut role = Object::empty(Kind::Role);
        let Some(object::Kind::Document(document)) = &mut role.kind else { panic!("a document") };
        document.content = r#"{"rules": 7}"#.into();
        prepare(&mut role);
        assert_eq!(check(None, &role).len(), 1);
    }
}
