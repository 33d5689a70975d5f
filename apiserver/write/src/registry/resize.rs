//! Changes the CPU and memory of an existing pod. The new resources are always written into the spec. If they fit on
//! the node, the same transaction *grants* them: it records them as allocated in the pod's status, and in the node's
//! *ledger* of used resources. Otherwise the resize waits. The task that serves the node's agent calls `grant_resize`
//! when the node has enough free resources.

use futures_util::future::BoxFuture;
use minipod_apiserver_cache::entry::CachedObject;
use minipod_apiserver_storage::error::ApiError;
use minipod_proto::{
    Kind, resize,
    v1::{Object, Pod, Time},
};

use super::{Registry, Verdict};

impl Registry {
    /// As [`Registry::replace`], for a pod with new resources. It writes the decision into the status of `new`. If the
    /// resources do not fit, that is no error: the pod gets a condition. A dry run assumes that they fit.
    pub(crate) async fn replace_resized(
        &self,
        old: &CachedObject,
        new: &mut Object,
        dry_run: bool,
    ) -> Result<Option<i64>, ApiError> {
        let (Some(old_pod), Some(requested)) = (old.object.as_pod(), new.as_pod().cloned()) else {
            return Err(ApiError::Invalid("only a pod can be resized".into()));
        };
        *new = granted(old_pod, requested.clone(), self.now()).into();
        if dry_run {
            return Ok(Some(old.revision));
        }
        let mut written = self.replace_unless_equal(old, new).await;
        if let Err(ApiError::NoRoom { .. }) = written {
            // The ledger may have come from a cache that was behind, and enough resources may be free now.
            self.catch_up().await?;
            written = self.replace_unless_equal(old, new).await;
        }
        let Err(ApiError::NoRoom { node, short, never }) = written else { return written };
        let (reason, message) = if never {
            (resize::INFEASIBLE, format!("node {node} is too small: {short}"))
        } else {
            (resize::DEFERRED, format!("node {node} has no room now: {short}"))
        };
        *new = deferred(old_pod, requested, reason, &message, self.now()).into();
        self.replace_unless_equal(old, new).await
    }

    async fn replace_unless_equal(&self, old: &CachedObject, new: &Object) -> Result<Option<i64>, ApiError> {
        if *old.object == *new { Ok(Some(old.revision)) } else { self.replace(old, Some(new)).await }
    }

    /// Grants a deferred resize if it fits now. Returns `false` if the resize still has to wait, and `true` if it was
    /// granted or there is nothing to grant.
    ///
    /// # Errors
    /// When the store cannot be read or written.
    pub fn grant_resize<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<bool, ApiError>> {
        Box::pin(async move {
            let granted = self.modify_without_admission(Kind::Pod, key, |old| {
                let Some(pod) = old.as_pod().filter(|pod| resize::is_deferred(pod) && !pod.is_terminal()) else {
                    return Ok(Verdict::Keep);
                };
                let mut pod = pod.clone();
                allocate(&mut pod, self.now());
                Ok(Verdict::put(pod))
            });
            match granted.await {
                Ok(_) | Err(ApiError::NotFound { .. }) => Ok(true),
                Err(ApiError::NoRoom { .. }) => Ok(false),
                Err(error) => Err(error),
            }
        })
    }
}

/// Grants the resources in the pod's spec. The pod is never without a condition before they are in force, because
/// clients take that as the end of the resize.
fn allocate(pod: &mut Pod, now: Time) {
    let granted = pod.clone();
    let status = pod.status_mut();
    status.conditions.retain(|condition| condition.r#type != resize::PENDING);
    resize::set_allocated(status, &granted);
    pod.set_condition(resize::IN_PROGRESS, "True", "", "", now);
}

/// The pod with its new resources granted. Only a bound pod has allocated resources. Its status continues to show the
/// old resources as being in effect until the node reports the new ones.
fn granted(old: &Pod, mut new: Pod, now: Time) -> Pod {
    let is_pending = resize::pending(old).is_some();
    if old.node_name().is_some() && (is_pending || old.spec != new.spec) {
        if !is_pending {
            resize::set_allocated(new.status_mut(), old);
        }
        allocate(&mut new, now);
    }
    new
}

/// The pod with a condition that says why its new resources are not granted.
fn deferred(old: &Pod, mut new: Pod, reason: &str, message: &str, now: Time) -> Pod {
    resize::hold_allocated(new.status_mut(), old);
    new.set_condition(resize::PENDING, "True", reason, message, now);
    new
}
