//! Keeps a namespace's permissions within the namespace. An *editor* has the role `edit` or `admin` there. Editors can
//! create pods and take over those that run, so a pod beyond the standard `baseline` gives them root on a node.
//!
//! Until an administrator labels a namespace, editors and such pods therefore do not meet: with editors it enforces
//! `baseline`, and with such pods it gets no editor.

use minipod_api_types::ClusterView;
use minipod_apiserver_kinds::ObjectDraft;
use minipod_apiserver_storage::error::ApiError;
use minipod_identity::rbac::RoleRef;
use minipod_proto::{
    Kind, Resource, templates,
    v1::{Object, Pod},
};
use serde::Deserialize;

use crate::{
    pod_security::{Level, Version, evaluate},
    registry::Registry,
};

/// The namespace label with the Pod Security Standard that its pods must meet.
pub const ENFORCE_LABEL: &str = "pod-security.kubernetes.io/enforce";
const EDITOR_ROLES: [&str; 2] = ["edit", "admin"];

/// The part that both kinds of bindings have.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Binding {
    role_ref: RoleRef,
}

impl Binding {
    fn makes_editors(&self) -> bool {
        self.role_ref.kind == Kind::ClusterRole.name() && EDITOR_ROLES.contains(&self.role_ref.name.as_str())
    }
}

/// Whether a binding of this kind makes editors. A ClusterRoleBinding has the empty namespace.
pub fn has_editors(view: &dyn ClusterView, kind: Kind, namespace: &str) -> bool {
    let makes_editors = |object: &Object| {
        object.as_document().and_then(|document| document.read::<Binding>().ok()).is_some_and(|it| it.makes_editors())
    };
    view.list(kind, namespace).iter().any(|binding| makes_editors(binding))
}

/// Whether neither the namespace's label nor the cluster's setting says what its pods may do.
#[must_use]
pub fn is_unlabelled(registry: &Registry, namespace: &Object) -> bool {
    !namespace.meta().labels.contains_key(ENFORCE_LABEL) && registry.settings.get().pod_security == Level::Privileged
}

fn is_unlabelled_with_editors(registry: &Registry, namespace: &Object) -> bool {
    let view = &*registry.cache;
    is_unlabelled(registry, namespace)
        && (has_editors(view, Kind::RoleBinding, &namespace.meta().name)
            || has_editors(view, Kind::ClusterRoleBinding, ""))
}

/// Whether a namespace enforces `baseline` because of its editors.
pub(super) fn confine(registry: &Registry, namespace: &Object) -> bool {
    registry.cache.is_closed_by_default() && is_unlabelled_with_editors(registry, namespace)
}

/// The names of the namespaces that editors confine in a cluster that is closed by default.
#[must_use]
pub fn unlabelled_namespaces(registry: &Registry) -> Vec<String> {
    let mut namespaces = registry.cache.all(Kind::Namespace);
    namespaces.retain(|entry| is_unlabelled_with_editors(registry, &entry.object));
    namespaces.iter().map(|entry| entry.key.clone()).collect()
}

/// Why a pod exceeds `baseline`. `None` if it does not.
pub(super) fn beyond_baseline(pod: &Pod) -> Option<String> {
    evaluate(Level::Baseline, Version::Latest, pod.meta(), pod.spec()).first().map(ToString::to_string)
}

/// Refuses a new binding that would make editors beside a pod or a workload beyond `baseline`.
pub(crate) fn check_binding(registry: &Registry, binding: &ObjectDraft) -> Result<(), ApiError> {
    let view: &dyn ClusterView = &*registry.cache;
    if !view.is_closed_by_default() || !binding.read::<Binding>().is_ok_and(|it| it.makes_editors()) {
        return Ok(());
    }

    let is_open = |object: &Object| {
        view.get(Kind::Namespace, &object.meta().namespace).is_some_and(|namespace| is_unlabelled(registry, &namespace))
    };
    let all =
        templates::KINDS.into_iter().chain([Kind::Pod]).flat_map(|kind| view.list(kind, &binding.meta().namespace));

    for object in all.filter(|object| is_open(object)) {
        let pod = match object.as_pod() {
            Some(pod) => (!pod.is_terminal()).then(|| pod.clone()),
            None => templates::pod_of(&object).filter(|_| templates::is_current(&object)),
        };
        let Some(violation) = pod.as_ref().and_then(beyond_baseline) else { continue };

        let kind = object.kind_of().map_or("", Kind::name);
        return Err(ApiError::Forbidden(format!(
            "this role would give its users root on a node, through the {kind} {}, which has {violation}. If you trust \
             them with that: minictl label namespace {} {ENFORCE_LABEL}=privileged",
            object.key(),
            object.meta().namespace
        )));
    }

    Ok(())
}
