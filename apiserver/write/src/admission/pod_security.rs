//! Checks new and changed pods against the Pod Security Standard of their namespace. Also reports the pod templates
//! of workloads, and validates the Pod Security labels of namespaces.

use std::collections::BTreeSet;

use minipod_apiserver_cache::Filter;
use minipod_apiserver_http::notes::{self, Violation};
use minipod_apiserver_kinds::ObjectDraft;
use minipod_apiserver_storage::error::ApiError;
use minipod_decisions::consumers;
use minipod_proto::{
    Kind, Resource,
    v1::{Object, ObjectMeta, Pod},
};

use super::editors;
use crate::pod_security::{
    HostCall, Level, PodSecurityDecision, Policy, Version, decide_with_stored, evaluate, host_calls, is_significant,
    node_privilege, refuse_host_calls, warn_of_existing,
};
use crate::registry::Registry;

/// Maximum number of pods that are checked against their namespace's new standard. The request waits while they are
/// decoded.
const CHECKED_PODS: usize = 3_000;

/// The level of namespaces without the label `pod-security.kubernetes.io/enforce`.
fn default_level(registry: &Registry) -> Level {
    registry.settings.get().pod_security
}

/// The level that this namespace enforces.
///
/// # Errors
/// When the datastore cannot be read.
pub(crate) async fn enforced_level(registry: &Registry, namespace: &str) -> Result<Level, ApiError> {
    registry.settings.known().await?;
    let default = default_level(registry);
    let namespace = registry.cached_or_stored(Kind::Namespace, namespace).await?;
    let Some(namespace) = namespace else { return Ok(default) };

    let is_confined =
        editors::is_unlabelled(registry, &namespace.object) && editors::is_confined(registry, &namespace.object);
    let default = if is_confined { Level::Baseline } else { default };
    Ok(Policy::of(&namespace.object.meta().labels, default).0.enforce.level)
}

/// The policy that applies to a pod. Only one beyond `baseline` needs the search for editors.
fn policy_for(registry: &Registry, namespace: &Object, pod: &Pod) -> Policy {
    let is_confined = editors::is_unlabelled(registry, namespace)
        && !evaluate(Level::Baseline, Version::Latest, pod.meta(), pod.spec()).is_empty()
        && editors::is_confined(registry, namespace);

    Policy::of(&namespace.meta().labels, if is_confined { Level::Baseline } else { default_level(registry) }).0
}

/// Checks a new object: a pod against the standard of its namespace, and a namespace for invalid labels.
///
/// # Errors
/// [`ApiError::Refused`] for a pod that its namespace does not allow, [`ApiError::Invalid`] for invalid labels.
pub async fn check_create(registry: &Registry, object: &ObjectDraft) -> Result<(), ApiError> {
    if object.kind_of() == Some(Kind::Namespace) {
        return ApiError::unless_valid(Policy::of(&object.meta().labels, default_level(registry)).1);
    }

    let example = template_of(object);
    if object.as_pod().is_none() && example.is_none() {
        return Ok(());
    }

    // A server that has just started must use the cluster's settings, not its own flags.
    registry.settings.known().await?;

    // A missing namespace is not an error here, because the creation of the object will report it.
    let Some(namespace) = registry.cached_or_stored(Kind::Namespace, &object.meta().namespace).await? else {
        return Ok(());
    };

    if let Some(example) = &example {
        check_template(registry, &namespace.object, object, example, None)?;
    }

    object
        .as_pod()
        .map_or(Ok(()), |pod| check_in(registry, &namespace.object, pod, &calls_of_owner(registry, object, pod)))
}

/// Checks a change of an object: a pod with a new image or a new ephemeral container, and a namespace with new labels.
///
/// # Errors
/// Same as [`check_create`]. Invalid labels that the namespace had before are tolerated.
pub fn check_update(registry: &Registry, old: &ObjectDraft, new: &ObjectDraft) -> Result<(), ApiError> {
    if new.kind_of() == Some(Kind::Namespace) {
        let wrong = |object: &ObjectDraft| Policy::of(&object.meta().labels, default_level(registry)).1;
        let known = wrong(old);
        ApiError::unless_valid(wrong(new).into_iter().filter(|problem| !known.contains(problem)).collect())?;
        return check_existing_pods(registry, old, new);
    }

    if old.meta().generation != new.meta().generation
        && let Some(example) = template_of(new)
        && let Some(namespace) = registry.cache.get(Kind::Namespace, &new.meta().namespace)
    {
        check_template(registry, &namespace.object, new, &example, Some(old))?;
    }

    let (Some(old), Some(new)) = (old.as_pod(), new.as_pod()) else { return Ok(()) };
    if !is_significant(old.spec(), new.spec()) {
        return Ok(());
    }

    let namespace = registry.cache.get(Kind::Namespace, new.namespace());
    namespace.map_or(Ok(()), |namespace| check_in(registry, &namespace.object, new, &host_calls(old.spec())))
}

/// Warns of the pods that violate the standard which a namespace begins to enforce. These pods keep running, so their
/// users would otherwise learn of it only when a controller cannot replace one.
fn check_existing_pods(registry: &Registry, old: &ObjectDraft, new: &ObjectDraft) -> Result<(), ApiError> {
    let enforced_by = |namespace: &ObjectDraft| Policy::of(&namespace.meta().labels, default_level(registry)).0.enforce;
    let enforced = enforced_by(new);
    if enforced.level == Level::Privileged || enforced == enforced_by(old) {
        return Ok(());
    }

    let (entries, _) = registry.cache.list(Kind::Pod, &Filter::parse(Kind::Pod, &new.meta().name, "", "")?);
    let pods = entries.iter().take(CHECKED_PODS).filter_map(|entry| entry.object.as_pod());
    let placeholders = consumers::placeholder_pods(&*registry.cache, &new.meta().name);
    let warning = warn_of_existing(enforced, pods.chain(&placeholders));
    notes::add(|notes| notes.warnings.extend(warning));
    if entries.len() > CHECKED_PODS {
        let warning = format!("only {CHECKED_PODS} of {} pods were compared with the new standard", entries.len());
        notes::add(|notes| notes.warnings.push(warning));
    }

    Ok(())
}

/// Warns the user and annotates the audit log if a workload's pods would violate a standard. A controller creates these
/// pods, so the violation would otherwise go unnoticed.
///
/// Rejects new probes and lifecycle hooks that call other hosts, because pods may keep the calls that their stored
/// workload's template has.
fn check_template(
    registry: &Registry,
    namespace: &Object,
    workload: &ObjectDraft,
    example: &Pod,
    old: Option<&ObjectDraft>,
) -> Result<(), ApiError> {
    let policy = policy_for(registry, namespace, example);
    let mut stored = calls_of_owner(registry, workload, example);
    if !host_calls(example.spec()).is_empty() {
        stored.extend(old.into_iter().flat_map(calls_of_template));
    }
    if let Some(why) = refuse_host_calls(policy.enforce, example.spec(), &stored) {
        return Err(ApiError::Forbidden(format!("the pod template of {:?} {why}", workload.meta().name)));
    }

    let PodSecurityDecision { refuse, warnings, audit } = decide_with_stored(&policy, example, &stored);
    if let Some(kind) = workload.kind_of() {
        note_violations(kind, workload.meta(), audit);
    }

    let refusal = refuse.map(|why| format!("its pods are refused: {why}"));
    notes::add(|notes| notes.warnings.extend(warnings.into_iter().chain(refusal)));
    Ok(())
}

/// The calls to other hosts in the template of an object's controller. `pod` is the object or its template. If that
/// makes no such call, the controller is not read.
fn calls_of_owner(registry: &Registry, object: &ObjectDraft, pod: &Pod) -> BTreeSet<HostCall> {
    if host_calls(pod.spec()).is_empty() {
        return BTreeSet::new();
    }
    let meta = object.meta();
    let owner = meta.controller().and_then(|owner| {
        let key = format!("{}/{}", meta.namespace, owner.name);
        registry.cache.get(Kind::from_name(&owner.kind)?, &key).filter(|stored| stored.object.meta().uid == owner.uid)
    });
    owner.map(|owner| calls_of_template(&ObjectDraft::from(Object::clone(&owner.object)))).unwrap_or_default()
}

fn check_in(registry: &Registry, namespace: &Object, pod: &Pod, stored: &BTreeSet<HostCall>) -> Result<(), ApiError> {
    let policy = policy_for(registry, namespace, pod);
    let outcome = decide_with_stored(&policy, pod, stored);
    note_violations(Kind::Pod, pod.meta(), outcome.audit);
    notes::add(|notes| notes.warnings.extend(outcome.warnings));
    let Some(why) = outcome.refuse else { return Ok(()) };

    let mut message = format!("pods {:?} is forbidden: {why}", pod.name());
    if node_privilege(pod).is_some() && editors::is_confined(registry, namespace) {
        message = format!("{message}; {}", editors::advice(pod.namespace()));
    }
    Err(ApiError::Refused { code: 403, message })
}

/// A pod as a workload would create it; `None` for other objects.
pub(super) fn template_of(object: &ObjectDraft) -> Option<Box<Pod>> {
    object.kind_of().filter(|kind| kind.is_in_all())?;
    let example = minipod_kube_schema::rules::example_pod(&object.content()["spec"])?;
    Pod::try_from(example).ok().map(Box::new)
}

fn calls_of_template(workload: &ObjectDraft) -> BTreeSet<HostCall> {
    template_of(workload).map(|example| host_calls(example.spec())).unwrap_or_default()
}

fn note_violations(kind: Kind, meta: &ObjectMeta, texts: Vec<String>) {
    let violation = |text| Violation { kind, namespace: meta.namespace.clone(), name: meta.name.clone(), text };
    notes::audit(|details| details.violations.extend(texts.into_iter().map(violation)));
}
