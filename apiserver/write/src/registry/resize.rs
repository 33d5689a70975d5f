//! Changes the CPU and memory of an existing pod. The new resources are always written into the spec. If they fit on
//! the node, the same transaction *grants* them: it records them in the node's *ledger* of used resources.
//! Otherwise the resize waits. The task that serves the node's agent calls `grant_resize` when the node has enough free
//! resources.

use futures_util::future::BoxFuture;
use minipod_apiserver_cache::entry::CachedObject;
use minipod_apiserver_storage::error::ApiError;
use minipod_proto::{
    Kind, resize,
    v1::{Object, Pod, Time},
};

use super::{Registry, UpdateDecision};

impl Registry {
    /// Same as [`Registry::replace`], for a pod with new resources. It writes the decision into the status of `new`. If
    /// the resources do not fit, that is not an error: the pod gets a condition. A dry run assumes that they fit.
    pub(crate) async fn replace_resized(
        &self,
        old: &CachedObject,
        new: &mut Object,
        dry_run: bool,
    ) -> Result<Option<i64>, ApiError> {
        let (Some(old_pod), Some(requested)) = (old.object.as_pod(), new.as_pod().cloned()) else {
            return Err(ApiError::invalid_request("only a pod can be resized"));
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
    /// When the datastore cannot be read or written.
    pub fn grant_resize<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<bool, ApiError>> {
        Box::pin(async move {
            let granted = self.modify_without_admission(Kind::Pod, key, |old| {
                let Some(pod) = old.as_pod().filter(|pod| resize::is_deferred(pod) && !pod.is_terminal()) else {
                    return Ok(UpdateDecision::Keep);
                };
                let mut pod = pod.clone();
                allocate(&mut pod, self.now());
                Ok(UpdateDecision::put(pod))
            });
            match granted.await {
                Ok(_) | Err(ApiError::NotFound { .. }) => Ok(true),
                Err(ApiError::NoRoom { .. }) => Ok(false),
                Err(error) => Err(error),
            }
        })
    }
}

/// Grants the resources in the pod's spec. The pod keeps a resize condition until they are in force, because clients
/// treat its absence as completion.
fn allocate(pod: &mut Pod, now: Time) {
    let granted = pod.clone();
    let status = pod.status_mut();
    status.conditions.retain(|condition| condition.r#type != resize::PENDING);
    resize::set_allocated(status, &granted);
    pod.set_condition(resize::IN_PROGRESS, "True", "", "", now);
}

/// The pod with its new resources granted. Only a bound pod has allocated resources.
///
/// Clients expect the response to a resize to show the old amounts in the status. So `allocatedResources` changes with
/// the node's next report. The ledger does not wait for it: without a pending resize, the spec counts too.
fn granted(old: &Pod, mut new: Pod, now: Time) -> Pod {
    if old.node_name().is_none() {
        return new;
    }

    if resize::pending(old).is_some() {
        allocate(&mut new, now);
    } else if old.spec != new.spec {
        resize::set_allocated(new.status_mut(), old);
        new.set_condition(resize::IN_PROGRESS, "True", "", "", now);
    }

    new
}

/// The pod with a condition that says why its new resources are not granted.
fn deferred(old: &Pod, mut new: Pod, reason: &str, message: &str, now: Time) -> Pod {
    resize::hold_allocated(new.status_mut(), old);
    new.set_condition(resize::PENDING, "True", reason, message, now);
    new
}

#[cfg(test)]
mod tests {
    use minipod_proto::manifest;

    use super::*;

    /// A bound pod that requests this much CPU, with the status of `previous`.
    fn pod(cpu: &str, previous: Option<&Pod>) -> Pod {
        let text = format!(
            "{{apiVersion: v1, kind: Pod, metadata: {{name: p}}, spec: {{nodeName: node-a, \
             containers: [{{name: a, image: x, resources: {{requests: {{cpu: '{cpu}'}}}}}}]}}}}"
        );
        let mut pod = Pod::try_from(manifest::parse(&text).expect("a manifest").remove(0)).expect("a pod");
        pod.status = previous.and_then(|previous| previous.status.clone());
        pod
    }

    /// The CPU that the container's status shows as allocated, and the millicores that the ledger counts.
    fn amounts(pod: &Pod) -> String {
        let counted = resize::bound_requests(pod).expect("valid amounts").cpu_milli;
        format!("{} {counted}", pod.status().container_statuses[0].allocated_resources["cpu"])
    }

    #[test]
    fn a_grant_counts_at_once_and_shows_with_the_next_report() {
        let now = Time::default();
        for (cpu, at_once, after_report) in [("3", "2 3000", "3 3000"), ("1", "2 2000", "1 2000")] {
            let old = pod("2", None);
            let response = granted(&old, pod(cpu, Some(&old)), now);
            assert_eq!(amounts(&response), at_once);
            assert!(response.condition_true(resize::IN_PROGRESS));

            let mut reported = response.clone();
            resize::keep_decision(&response, reported.status_mut());
            assert_eq!(amounts(&reported), after_report);

            let waiting = deferred(&response, pod("9", Some(&response)), resize::DEFERRED, "", now);
            assert_eq!(amounts(&waiting), after_report, "a later request must not take the grant back");
        }
    }
}
