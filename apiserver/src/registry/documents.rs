//! Defaults and validation for *documents*: the kinds of objects that are stored as JSON, such as roles. This file has
//! the rules that are specific to a kind. `minipod_proto::validate` checks fields and types against documents.proto.

use minipod_identity::rbac::{ClusterRole, ClusterRoleBinding, Role, RoleBinding, validate};
use minipod_proto::{
    Kind,
    problem::Problem,
    v1::{Document, Object, object},
};
use serde::{Serialize, de::DeserializeOwned};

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
        _ => rewrite(document, |_: &mut serde_json::Value| {}),
    }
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
    let Some(object::Kind::Document(document)) = &new.kind else { return Vec::new() };
    let old = old.and_then(|old| match &old.kind {
        Some(object::Kind::Document(old)) => Some(old),
        _ => None,
    });
    let problems = match new.kind_of() {
        Some(Kind::Role) => document.read().map(|new| validate::role(&new)),
        Some(Kind::ClusterRole) => document.read().map(|new| validate::cluster_role(&new)),
        Some(Kind::RoleBinding) => {
            document.read().map(|new| validate::role_binding(old.and_then(|old| old.read().ok()).as_ref(), &new))
        }
        Some(Kind::ClusterRoleBinding) => document
            .read()
            .map(|new| validate::cluster_role_binding(old.and_then(|old| old.read().ok()).as_ref(), &new)),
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
