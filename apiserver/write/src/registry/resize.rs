//! Changes the CPU and memory of an existing pod. The new resources are always written into the spec. If they fit on
//! the node, the same transaction *grants* them: it records them as allocated in the pod's status, and in the node's
//! *ledger* of used resources. Otherwise the resize waits. The task that serves the node's agent calls `grant_resize`
//! when the node has enough free resources.

use minipod_apiserver_storage::{error::ApiError, keys};
use minipod_proto::{
    Kind, resize,
    v1::{Object, Pod, ResizeRequest, Time},
    validate,
};

use super::{Registry, Verdict, Written, admission, update::check_preconditions};

impl Registry {
    /// Resizes a pod's containers.
    ///
    /// # Errors
    /// When the request is invalid, or the pod does not exist or has changed. If the new resources do not fit, that is
    /// no error: the pod gets a condition.
    pub async fn resize(&self, request: ResizeRequest) -> Result<Object, ApiError> {
        let key = keys::object_key(Kind::Pod, &request.namespace, &request.name)?;
        if request.dry_run {
            let old = self.read(Kind::Pod, &key).await?.ok_or(ApiError::NotFound { kind: Kind::Pod, key })?;
            return Ok(match decide_grant(&old.object, &request)? {
                Verdict::Put(new) => *new,
                Verdict::Keep | Verdict::Remove => old.object.into_object(),
            });
        }
        let first = self.modify(Kind::Pod, &key, |old| decide_grant(old, &request)).await;
        let second = match first {
            // The ledger may have come from a cache that was behind, and enough resources may be free now.
            Err(ApiError::NoRoom { .. }) => {
                let now = self.storage.revision().await?;
                self.cache.reach(now).await?;
                self.modify(Kind::Pod, &key, |old| decide_grant(old, &request)).await
            }
            done => done,
        };
        let written = match second {
            Err(ApiError::NoRoom { node, short, never }) => {
                let (reason, message) = if never {
                    (resize::INFEASIBLE, format!("node {node} is too small: {short}"))
                } else {
                    (resize::DEFERRED, format!("node {node} has no room now: {short}"))
                };
                let now = self.now();
                self.modify(Kind::Pod, &key, |old| decide_deferral(old, &request, (reason, &message), now)).await
            }
            done => done,
        };
        written.map(|Written { object, .. }| object)
    }

    /// Grants a deferred resize if it fits now. Returns `false` if the resize still has to wait, and `true` if it was
    /// granted or there is nothing to grant.
    ///
    /// # Errors
    /// When the store cannot be read or written.
    pub async fn grant_resize(&self, key: &str) -> Result<bool, ApiError> {
        let granted = self.modify(Kind::Pod, key, |old| {
            let Some(pod) = old.as_pod().filter(|pod| resize::is_deferred(pod) && !pod.is_terminal()) else {
                return Ok(Verdict::Keep);
            };
            let mut pod = pod.clone();
            allocate(&mut pod);
            Ok(Verdict::put(pod))
        });
        match granted.await {
            Ok(_) | Err(ApiError::NotFound { .. }) => Ok(true),
            Err(ApiError::NoRoom { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }
}

/// The pod with the requested resources, validated.
fn with_requested_resources(old: &Object, request: &ResizeRequest) -> Result<Option<Pod>, ApiError> {
    check_preconditions(old, &request.uid, &request.resource_version)?;
    let Some(pod) = old.as_pod() else { return Ok(None) };
    let mut new = pod.clone();
    let spec = new.spec_mut();
    for container in spec.init_containers.iter_mut().chain(&mut spec.containers) {
        let change = request.containers.iter().find(|one| one.name == container.name);
        if let Some(resources) = change.and_then(|one| one.resources.as_ref()) {
            resize::merge(container, resources);
        }
    }
    let mut object = Object::from(new);
    // The defaults turn a limit without a request into a request too, and give quantities their canonical form.
    minipod_proto::defaults::apply(&mut object);
    let Some(new) = object.as_pod() else { return Ok(None) };
    admission::problems(&validate::resize(pod, new, request))?;
    let mut new = new.clone();
    if new.spec != pod.spec
        && let Some(meta) = &mut new.metadata
    {
        meta.generation = meta.generation.saturating_add(1);
    }
    Ok(Some(new))
}

/// Grants the resources in the pod's spec.
fn allocate(pod: &mut Pod) {
    let granted = pod.clone();
    let status = pod.status_mut();
    status.conditions.retain(|condition| condition.r#type != resize::PENDING);
    resize::set_allocated(status, &granted);
}

/// Puts the new resources into the pod's spec, and grants them if the pod is bound. The write of such a pod fails with
/// [`ApiError::NoRoom`] if they do not fit on the node.
fn decide_grant(old: &Object, request: &ResizeRequest) -> Result<Verdict, ApiError> {
    let Some(mut new) = with_requested_resources(old, request)? else { return Ok(Verdict::Keep) };
    // Only a bound pod has allocated resources. Its status continues to show the old resources as being in effect until
    // the node reports the new ones.
    if let Some(old_pod) = old.as_pod().filter(|pod| pod.node_name().is_some()) {
        let status = new.status_mut();
        if resize::pending(old_pod).is_none() {
            resize::set_allocated(status, old_pod);
        }
        allocate(&mut new);
    }
    let new = Object::from(new);
    Ok(if new == *old { Verdict::Keep } else { Verdict::put(new) })
}

/// Puts the new resources into the pod's spec without granting them, and sets a condition with the reason.
fn decide_deferral(
    old: &Object,
    request: &ResizeRequest,
    (reason, message): (&str, &str),
    now: Time,
) -> Result<Verdict, ApiError> {
    let Some(mut new) = with_requested_resources(old, request)? else { return Ok(Verdict::Keep) };
    let Some(old_pod) = old.as_pod() else { return Ok(Verdict::Keep) };
    let generation = new.metadata.as_ref().map_or(0, |meta| meta.generation);
    let status = new.status_mut();
    resize::hold_allocated(status, old_pod);
    status.set_condition(resize::PENDING, "True", reason, message, now);
    if let Some(condition) = status.conditions.iter_mut().find(|one| one.r#type == resize::PENDING) {
        condition.observed_generation = generation;
    }
    let new = Object::from(new);
    Ok(if new == *old { Verdict::Keep } else { Verdict::put(new) })
}
