//! Changes existing objects. The spec and the status change by separate requests.

use minipod_apiserver_storage::{error::ApiError, keys};
use minipod_kube_schema::meaning::keep_spelling;
use minipod_proto::{
    Kind, defaults, node_loss,
    v1::{NodeStatus, Object, Time, UpdateRequest, object},
};

use super::{Changed, MayWrite, Registry, Verdict, Written, admission, documents, owners};

impl Registry {
    /// Replaces everything except the status. If the given object has a resourceVersion, it must equal that of the
    /// stored object.
    ///
    /// # Errors
    /// When the given object is invalid, or the object does not exist or has changed.
    pub async fn update(&self, request: UpdateRequest, may_write: MayWrite<'_>) -> Result<Object, ApiError> {
        let (kind, key, given) = target(request.object)?;
        self.rewrite((kind, &key, Changed::Spec), (request.dry_run, may_write), |_| Ok(given.clone())).await
    }

    /// Calls `edit` with the stored object, and takes `part` (such as the spec or the status) from the result. If the
    /// stored object changes meanwhile, `edit` is called again.
    ///
    /// # Errors
    /// When `edit` fails, its result is invalid, or the object does not exist.
    pub async fn rewrite(
        &self,
        (kind, key, part): (Kind, &str, Changed),
        (dry_run, may_write): (bool, MayWrite<'_>),
        edit: impl Fn(&Object) -> Result<Object, ApiError>,
    ) -> Result<Object, ApiError> {
        self.change(kind, key, (dry_run, may_write), |old| {
            let new = edit(old)?;
            if new.kind_of() != Some(kind) || new.key() != key {
                return Err(ApiError::Invalid(format!(
                    "the patch makes {kind} {key} another object ({}); name, namespace and kind stay",
                    new.key()
                )));
            }
            match part {
                Changed::Spec => with_new_spec(old, new, self.now()),
                Changed::Status => with_new_status(old, new),
                Changed::DebugContainers => with_new_debug_containers(old, new),
            }
        })
        .await
    }

    async fn change(
        &self,
        kind: Kind,
        key: &str,
        (dry_run, may_write): (bool, MayWrite<'_>),
        decide: impl Fn(&Object) -> Result<Verdict, ApiError>,
    ) -> Result<Object, ApiError> {
        let decide = |old: &Object| {
            let verdict = decide(old)?;
            if let Verdict::Put(new) = &verdict {
                may_write(Some(old), new)?;
                self.check_exposure(Some(old), new)?;
                self.check_pod_security_change(old, new)?;
            }
            Ok(verdict)
        };
        if dry_run {
            let old = self.read(kind, key).await?.ok_or(ApiError::NotFound { kind, key: key.to_owned() })?;
            return Ok(match decide(&old.object)? {
                Verdict::Put(new) => *new,
                Verdict::Keep | Verdict::Remove => old.object.into_object(),
            });
        }
        let Written { mut object, gone, .. } = self.modify(kind, key, decide).await?;
        // An update removes an object only when it deletes the last finalizer. `object` is the last stored state, which
        // still has that finalizer.
        object.meta_mut().into_iter().filter(|_| gone).for_each(|meta| meta.finalizers.clear());
        Ok(object)
    }
}

/// Returns the kind and the key of the object in a request, and the object. An empty namespace becomes `default` if the
/// kind has namespaces.
pub fn target(object: Option<Object>) -> Result<(Kind, String, Object), ApiError> {
    let mut object = object.ok_or_else(|| ApiError::Invalid("object: missing".into()))?;
    let kind = object.kind_of().filter(|kind| *kind != Kind::Custom);
    let kind = kind.ok_or_else(|| ApiError::Invalid("object: of a kind that is not known here".into()))?;
    if kind.namespaced()
        && let Some(meta) = object.meta_mut()
        && meta.namespace.is_empty()
    {
        meta.namespace = "default".into();
    }
    let key = keys::object_key(kind, &object.meta().namespace, &object.meta().name)?;
    Ok((kind, key, object))
}

/// Checks the uid and resourceVersion of a given object against the stored one.
pub fn check_stated(old: &Object, given: &Object) -> Result<(), ApiError> {
    let (old, stated) = (old, given.meta());
    check_preconditions(old, &stated.uid, &stated.resource_version)
}

/// Checks the uid and resourceVersion of a request. Empty ones are not compared.
///
/// # Errors
/// When one of them is different from the object's.
pub(super) fn check_preconditions(object: &Object, uid: &str, revision: &str) -> Result<(), ApiError> {
    let meta = object.meta();
    let kind = object.kind_of().unwrap_or(Kind::Pod);
    if !uid.is_empty() && uid != meta.uid {
        return Err(ApiError::Precondition(format!(
            "metadata.uid: {kind} {} has the uid {}, not {uid}: it is another object of the same name",
            object.key(),
            meta.uid
        )));
    }
    if !revision.is_empty() && revision != meta.resource_version {
        let detail = format!("it is at revision {}, not {revision}", meta.resource_version);
        return Err(ApiError::Stale { kind, key: object.key(), detail });
    }
    Ok(())
}

/// Takes the status from `old`, and everything else from `new`.
fn with_new_spec(old: &Object, mut new: Object, now: Time) -> Result<Verdict, ApiError> {
    check_stated(old, &new)?;
    admission::set_defaults(&mut new);
    keep_metadata(old, &mut new);
    match (&old.kind, &mut new.kind) {
        (Some(object::Kind::Pod(old)), Some(object::Kind::Pod(new))) => {
            new.status = old.status.clone();
            let (stored, spec) = (old.spec(), new.spec_mut());
            // A client that sends its manifest again need not repeat the fields that the server has set.
            if spec.node_name.is_empty() {
                spec.node_name.clone_from(&stored.node_name);
            }
            if spec.ephemeral_containers.is_empty() {
                spec.ephemeral_containers.clone_from(&stored.ephemeral_containers);
            }
            minipod_proto::accounts::carry_over(stored, spec);
            spec.priority = spec.priority.or(stored.priority);
            if spec.priority_class_name.is_empty() {
                spec.priority_class_name.clone_from(&stored.priority_class_name);
            }
            if spec.preemption_policy.is_empty() {
                spec.preemption_policy.clone_from(&stored.preemption_policy);
            }
            if spec.scheduling_gates.is_empty()
                && let Some(status) = &mut new.status
            {
                status.conditions.retain(|one| one.r#type != "PodScheduled" || one.reason != admission::GATED.0);
            }
        }
        (Some(object::Kind::Node(old)), Some(object::Kind::Node(new))) => {
            new.status = old.status.clone();
            let stored = old.spec();
            new.spec_mut().pod_cidr.clone_from(&stored.pod_cidr);
            new.spec_mut().pod_cidrs.clone_from(&stored.pod_cidrs);
            node_loss::date_taints(new, &stored.taints, now);
        }
        (Some(object::Kind::Namespace(old)), Some(object::Kind::Namespace(new))) => new.status = old.status.clone(),
        (Some(object::Kind::PodDisruptionBudget(old)), Some(object::Kind::PodDisruptionBudget(new))) => {
            new.status = old.status.clone();
        }
        // Keep the annotations that say where the claim's data is. A manifest that a client sends again lacks them.
        (Some(object::Kind::PersistentVolumeClaim(old)), Some(object::Kind::PersistentVolumeClaim(new))) => {
            new.keep_place_of(old);
        }
        (Some(object::Kind::Document(old)), Some(object::Kind::Document(new))) => documents::carry_over(old, new),
        _ => {}
    }
    keep_spelling(old, &mut new);
    check_finalizers(old, &new)?;
    admission::validate_update(old, &new)?;
    check_immutable(old, &new)?;
    if content_differs(old, &new)
        && let Some(meta) = new.meta_mut()
    {
        meta.generation = old.meta().generation.saturating_add(1);
    }
    let finalizers_removed = !old.meta().finalizers.is_empty() && new.meta().finalizers.is_empty();
    if finalizers_removed && old.meta().deletion_timestamp.is_some() && !super::delete::goes_last(old) {
        return Ok(Verdict::Remove);
    }
    Ok(put_if_changed(old, new))
}

/// Refuses a new finalizer on an object that is being deleted, as Kubernetes does.
fn check_finalizers(old: &Object, new: &Object) -> Result<(), ApiError> {
    let old = old.meta();
    match new.meta().finalizers.iter().find(|name| !old.finalizers.contains(name)) {
        Some(name) if old.deletion_timestamp.is_some() => Err(ApiError::Invalid(format!(
            "metadata.finalizers: found {name:?}: want no new one, the object is being deleted"
        ))),
        _ => Ok(()),
    }
}

fn put_if_changed(old: &Object, new: Object) -> Verdict {
    if owners::is_same_but_for_times(old, &new) { Verdict::Keep } else { Verdict::put(new) }
}

/// Takes the debug containers from `given`, and everything else from `old`.
fn with_new_debug_containers(old: &Object, mut given: Object) -> Result<Verdict, ApiError> {
    check_stated(old, &given)?;
    defaults::apply(&mut given);
    let (Some(object::Kind::Pod(stored)), Some(object::Kind::Pod(given))) = (&old.kind, given.kind) else {
        let kind = old.kind_of().map_or("this kind", Kind::name);
        return Err(ApiError::Invalid(format!("a {kind} has no ephemeral containers")));
    };
    let phase = stored.status().phase.as_str();
    if old.meta().deletion_timestamp.is_some() || matches!(phase, "Succeeded" | "Failed") {
        return Err(ApiError::Precondition(format!(
            "pod {} has ended or is ending: nothing is added to it",
            old.key()
        )));
    }
    let mut new = old.clone();
    if let Some(object::Kind::Pod(pod)) = &mut new.kind {
        pod.spec_mut().ephemeral_containers = given.spec.unwrap_or_default().ephemeral_containers;
    }
    keep_spelling(old, &mut new);
    admission::validate_ephemeral(old, &new)?;
    if *old == new {
        return Ok(Verdict::Keep);
    }
    if let Some(meta) = new.meta_mut() {
        meta.generation = old.meta().generation.saturating_add(1);
    }
    Ok(Verdict::put(new))
}

/// Takes the status from `new`, and everything else from `old`.
fn with_new_status(old: &Object, new: Object) -> Result<Verdict, ApiError> {
    check_stated(old, &new)?;
    let mut object = old.clone();
    if let Some(meta) = object.meta_mut() {
        meta.managed_fields_json = owners::replacing(old.meta(), new.meta());
    }
    let kind = old.kind_of().unwrap_or(Kind::Custom);
    match (&mut object.kind, new.kind) {
        (Some(object::Kind::Pod(pod)), Some(object::Kind::Pod(new))) => {
            pod.status = Some(super::merge_status(pod, new.status.unwrap_or_default()));
        }
        (Some(object::Kind::Node(node)), Some(object::Kind::Node(new))) => {
            // JSON lacks this field, and the agent reports it only when it changes.
            let refused_ports = node.status().refused_ports.clone();
            node.status = new.status.map(|status| NodeStatus { refused_ports, ..status });
        }
        // The caller has already merged the new status into the stored content, because only the caller knows the
        // kind's definition.
        (Some(object::Kind::Document(stored)), Some(object::Kind::Document(new))) if kind == Kind::Custom => {
            (stored.api_version, stored.content) = (new.api_version, new.content);
        }
        (Some(object::Kind::Document(stored)), Some(object::Kind::Document(new))) if kind.has_status() => {
            // The annotations are taken too, because the controller of Deployments writes its revision annotation
            // together with the status.
            stored.meta_mut().annotations.clone_from(&new.meta().annotations);
            documents::set_status(stored, documents::status(&new));
            admission::validate_update(old, &object)?;
        }
        _ => return Err(ApiError::Invalid(format!("a {kind} has no status that could be written"))),
    }
    Ok(put_if_changed(old, object))
}

/// Keeps the metadata that only the server changes.
fn keep_metadata(old: &Object, new: &mut Object) {
    let stored = old.meta();
    if let Some(meta) = new.meta_mut() {
        meta.uid.clone_from(&stored.uid);
        meta.resource_version.clone_from(&stored.resource_version);
        meta.generate_name.clone_from(&stored.generate_name);
        meta.creation_timestamp = stored.creation_timestamp;
        meta.deletion_timestamp = stored.deletion_timestamp;
        meta.deletion_grace_period_seconds = stored.deletion_grace_period_seconds;
        meta.generation = stored.generation;
        meta.traceparent.clone_from(&stored.traceparent);
        meta.managed_fields_json = owners::replacing(stored, meta);
    }
}

fn content_differs(old: &Object, new: &Object) -> bool {
    let mut new = new.clone();
    if let Some(meta) = new.meta_mut() {
        meta.clone_from(old.meta());
    }
    *old != new
}

fn check_immutable(old: &Object, new: &Object) -> Result<(), ApiError> {
    let is_immutable = match &old.kind {
        Some(object::Kind::ConfigMap(map)) => map.immutable == Some(true),
        Some(object::Kind::Secret(secret)) => secret.immutable == Some(true),
        _ => false,
    };
    if is_immutable && content_differs(old, new) {
        return Err(ApiError::Invalid(format!(
            "immutable: {} is immutable: its data cannot change; make one of another name, and name that in your pods",
            old.key()
        )));
    }
    Ok(())
}
