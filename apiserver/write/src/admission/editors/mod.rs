//! Keeps a namespace's permissions within the namespace. An *editor* is a user who may run code in its pods, as with
//! the role `edit` (see `roles.rs`). A pod beyond the standard `baseline` would give an editor root on a node.
//!
//! Until an administrator labels a namespace `privileged`, editors and such pods therefore do not meet. With editors it
//! accepts no such pod or template, and with such pods it gets no editor. Where they have met before, only an
//! administrator enters the pod. Nor does it get both an editor and an operator, whose ServiceAccount they could use.

mod roles;

use std::collections::BTreeSet;

use minipod_api_types::{ClusterView, SharedObject};
use minipod_apiserver_auth::{permissions::Permission, roles::KINDS as ROLE_KINDS, tokens::is_user_account};
use minipod_apiserver_kinds::ObjectDraft;
use minipod_apiserver_storage::error::ApiError;
use minipod_identity::User;
use minipod_proto::{
    Kind, Resource,
    sidecars::Sidecar,
    templates,
    v1::{Object, Pod},
};

use self::roles::{CHANGE_VERBS, Grant, Holder, Roles};
use super::pod_security::template_of;
use crate::{
    chain::WriteChain,
    pod_security::{Level, Policy, node_privilege},
    registry::Registry,
};

/// The namespace label with the Pod Security Standard that its pods must meet.
pub const ENFORCE_LABEL: &str = "pod-security.kubernetes.io/enforce";

/// What a namespace with editors begins to refuse when its cluster becomes closed by default.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NewRefusal {
    /// New pods and templates beyond `baseline`, and entering the pods that run.
    PodsAndEntry,
    /// Entering its pods beyond `baseline`. It has a standard that refuses new ones already.
    Entry,
}

/// The command with which an administrator trusts a namespace's editors with root on the nodes.
#[must_use]
pub fn trust_command(namespace: &str) -> String {
    format!("minictl label namespace {namespace} --overwrite {ENFORCE_LABEL}=privileged")
}

fn is_trusted(namespace: &Object) -> bool {
    namespace.meta().labels.get(ENFORCE_LABEL).is_some_and(|level| level.parse() == Ok(Level::Privileged))
}

/// Whether neither the namespace's label nor the cluster's setting says what its pods may do.
pub(super) fn is_unlabelled(registry: &Registry, namespace: &Object) -> bool {
    !namespace.meta().labels.contains_key(ENFORCE_LABEL) && registry.settings.get().pod_security == Level::Privileged
}

/// Whether a namespace has editors who must not get root on a node.
pub(super) fn is_confined(registry: &Registry, namespace: &Object) -> bool {
    registry.cache.is_closed_by_default()
        && !is_trusted(namespace)
        && Roles::stored(&*registry.cache).has_editors(&namespace.meta().name)
}

/// The unlabelled namespaces that have editors through a RoleBinding.
#[must_use]
pub fn namespaces_to_label(registry: &Registry) -> Vec<SharedObject> {
    let view: &dyn ClusterView = &*registry.cache;
    let names = Roles::stored(view).namespaces_with_editors();

    let namespaces = names.iter().filter_map(|name| view.get(Kind::Namespace, name));
    namespaces.filter(|namespace| is_unlabelled(registry, namespace)).collect()
}

/// The names of the namespaces that change when the cluster becomes closed by default, each with its change.
#[must_use]
pub fn new_refusals(registry: &Registry) -> Vec<(String, NewRefusal)> {
    let view: &dyn ClusterView = &*registry.cache;
    let with_editors = Roles::stored(view).namespaces_with_editors();

    let mut refusals = Vec::new();
    for namespace in view.list(Kind::Namespace, "") {
        let name = &namespace.meta().name;
        if is_trusted(&namespace) || !(with_editors.contains(name) || with_editors.contains("")) {
            continue;
        }

        if is_unlabelled(registry, &namespace) {
            refusals.push((name.clone(), NewRefusal::PodsAndEntry));
        } else if find_privileged(registry, &namespace).is_some() {
            refusals.push((name.clone(), NewRefusal::Entry));
        }
    }

    refusals
}

/// Explains a refusal in a namespace that [`is_confined`].
pub(super) fn advice(namespace: &str) -> String {
    format!(
        "the users who may edit namespace {namespace} would get root on a node. An administrator who trusts them with \
         that runs: {}",
        trust_command(namespace)
    )
}

/// Refuses a client's write that would bring together an editor and a workload beyond `baseline`.
pub(crate) async fn check(registry: &Registry, old: Option<&ObjectDraft>, new: &ObjectDraft) -> Result<(), ApiError> {
    let Some(kind) = new.kind_of() else { return Ok(()) };
    let is_new_person = kind == Kind::ServiceAccount
        && is_user_account(new.meta())
        && !old.is_some_and(|old| is_user_account(old.meta()));
    let may_add_editors = is_new_person || (ROLE_KINDS.contains(&kind) && old != Some(new));
    let has_containers = kind == Kind::Sidecar || templates::KINDS.contains(&kind);
    let is_new_spec = has_containers && old.is_none_or(|old| new.has_new_spec(old));
    if !(may_add_editors || is_new_spec) || !registry.cache.is_closed_by_default() {
        return Ok(());
    }

    registry.settings.known().await?;
    if !may_add_editors {
        return check_template(registry, kind, old, new).await;
    }

    // The pod or the label may have been written just before.
    registry.catch_up().await?;
    check_new_editors(registry, new)?;
    check_new_operators(&*registry.cache, new)
}

/// Refuses to give a ServiceAccount the pods or Secrets of other namespaces while a person may act as it.
fn check_new_operators(view: &dyn ClusterView, written: &ObjectDraft) -> Result<(), ApiError> {
    let roles = Roles::after_write(view, written);
    let added = &roles.operators() - &Roles::stored(view).operators();

    for operator in added.iter().filter(|operator| !roles.is_own_account(operator)) {
        let Some(namespace) = operator.home() else { continue };
        if view.get(Kind::Namespace, namespace).is_some_and(|stored| !is_trusted(&stored))
            && let Some(editor) = roles.local_person(namespace)
        {
            return Err(ApiError::Forbidden(format!(
                "this would give {} the pods or Secrets of other namespaces, because they may act as {}. Use \
                 a namespace without editors for it. An administrator who trusts them with that runs: {}",
                editor.name(),
                operator.name(),
                trust_command(namespace)
            )));
        }
    }

    Ok(())
}

/// Kubernetes only warns of such a template. A stored one may stay, so that its workload can be scaled down.
async fn check_template(
    registry: &Registry,
    kind: Kind,
    old: Option<&ObjectDraft>,
    new: &ObjectDraft,
) -> Result<(), ApiError> {
    let Some(pod) = example_pod(new) else { return Ok(()) };
    let Some(violation) = node_privilege(&pod) else { return Ok(()) };
    if old.and_then(example_pod).is_some_and(|stored| stored.spec() == pod.spec()) {
        return Ok(());
    }

    let meta = new.meta();
    match registry.cached_or_stored(Kind::Namespace, &meta.namespace).await? {
        Some(namespace) if is_confined(registry, &namespace.object) => Err(ApiError::Forbidden(format!(
            "the pods of {kind} {:?} would violate PodSecurity \"baseline\": {violation}; {}",
            meta.name,
            advice(&meta.namespace)
        ))),
        _ => Ok(()),
    }
}

/// A pod of a workload, or one with only the container and the volumes of a Sidecar.
fn example_pod(object: &ObjectDraft) -> Option<Box<Pod>> {
    if object.kind_of() != Some(Kind::Sidecar) {
        return template_of(object);
    }

    let Sidecar { spec, .. } = object.read().ok()?;
    let mut pod = Box::<Pod>::default();
    pod.spec_mut().containers.push(spec.template.container);
    pod.spec_mut().volumes = spec.template.volumes;
    Some(pod)
}

/// `written` is a role, a binding or a ServiceAccount.
fn check_new_editors(registry: &Registry, written: &ObjectDraft) -> Result<(), ApiError> {
    let view: &dyn ClusterView = &*registry.cache;
    let is_local = matches!(written.kind_of(), Some(Kind::Role | Kind::RoleBinding));
    let scope = if is_local { written.meta().namespace.as_str() } else { "" };

    // An administrator's grants count as stored, so that a write can always take that status away.
    let stored = Roles::stored(view).grants(scope);
    let roles = Roles::after_write(view, written);
    let mut added: BTreeSet<Grant> = &roles.grants(scope) - &stored;
    added.retain(|grant| !roles.is_administrator(&grant.holder));
    if added.is_empty() {
        return Ok(());
    }

    let operators = roles.operators();
    for namespace in view.list(Kind::Namespace, "").iter().filter(|namespace| !is_trusted(namespace)) {
        let name = &namespace.meta().name;
        if let Some(grant) = added.iter().find(|grant| grant.namespace.is_empty() || grant.namespace == *name)
            && let Some(found) =
                find_privileged(registry, namespace).or_else(|| find_operator(view, &roles, grant, &operators))
        {
            return Err(ApiError::Forbidden(format!(
                "this would give {} {found}. An administrator who trusts them with that \
                 runs: {}",
                grant.holder.name(),
                trust_command(name)
            )));
        }
    }

    Ok(())
}

/// Says what an editor would get through a pod beyond `baseline`, or through a workload that can create one.
fn find_privileged(registry: &Registry, namespace: &Object) -> Option<String> {
    let (policy, _) = Policy::of(&namespace.meta().labels, registry.settings.get().pod_security);
    let workload_kinds = if policy.enforce.level == Level::Privileged { &templates::KINDS[..] } else { &[] };

    find_in_pods(&*registry.cache, &namespace.meta().name, workload_kinds, |source, pod| {
        Some(format!("root on a node, through the {source}, which has {}", node_privilege(pod)?))
    })
}

/// Says what an editor would get through one of the `operators`. A person can create its tokens. For a chart's account
/// with the role `edit`, only an operator with a pod or workload counts. A grant for all namespaces has no namespace to
/// leave.
fn find_operator(view: &dyn ClusterView, roles: &Roles, grant: &Grant, operators: &BTreeSet<Holder>) -> Option<String> {
    if grant.namespace.is_empty() {
        return None;
    }

    let running = find_in_pods(view, &grant.namespace, &templates::KINDS, |source, pod| {
        let name = &pod.spec().service_account_name;
        let account = User::service_account(&grant.namespace, if name.is_empty() { "default" } else { name });
        let account = Holder::User(account.name);

        let is_other_operator = operators.contains(&account) && account != grant.holder;
        is_other_operator.then(|| format!("the {source}, which runs as {}", account.name()))
    });

    let mut neighbours = operators.iter().filter(|operator| operator.home() == Some(grant.namespace.as_str()));
    let idle = neighbours.find(|operator| roles.is_person(&grant.holder) && !roles.is_own_account(operator));

    let way = running.or_else(|| Some(idle?.name().to_owned()))?;
    Some(format!("the pods or Secrets of other namespaces, through {way}"))
}

/// Searches a namespace's current templates of these kinds, and its active pods. `describe` gets each with the kind and
/// key of its object.
fn find_in_pods(
    view: &dyn ClusterView,
    namespace: &str,
    workload_kinds: &[Kind],
    describe: impl Fn(&str, &Pod) -> Option<String>,
) -> Option<String> {
    let kinds = workload_kinds.iter().copied().chain([Kind::Pod]);
    kinds.flat_map(|kind| view.list(kind, namespace)).find_map(|object| {
        let source = format!("{} {}", object.kind_of()?, object.key());
        match object.as_pod() {
            Some(pod) if !pod.is_terminal() => describe(&source, pod),
            None if templates::is_current(&object) => describe(&source, &templates::pod_of(&object)?),
            _ => None,
        }
    })
}

impl WriteChain {
    /// Checks that a user may run commands in a pod, or copy its files. A pod beyond `baseline` can be older than the
    /// restriction of its namespace. An editor can act as any ServiceAccount there, so only administrators may.
    ///
    /// # Errors
    /// [`ApiError::Forbidden`] if not.
    pub fn check_entry(&self, user: &User, pod: &Pod) -> Result<(), ApiError> {
        let Some(violation) = node_privilege(pod) else { return Ok(()) };
        let may_label = CHANGE_VERBS.into_iter().any(|verb| {
            let permission = Permission::new(verb, "", Kind::Namespace.plural());
            self.access.check(user, &[Permission { name: pod.namespace().to_owned(), ..permission }]).is_ok()
        });

        match self.registry.cache.get(Kind::Namespace, pod.namespace()) {
            Some(namespace) if !may_label && is_confined(&self.registry, &namespace.object) => {
                Err(ApiError::Forbidden(format!(
                    "only an administrator may enter pod {}, which has {violation}; otherwise {}",
                    pod.key(),
                    advice(pod.namespace())
                )))
            }
            _ => Ok(()),
        }
    }
}
