//! Removes pods from nodes that are lost (unreachable for too long) or tainted. Each call makes one attempt. If the pod
//! or a key in the caller's guards (datastore preconditions) has changed meanwhile, the call writes nothing and returns
//! [`UpdateDecision::Keep`].

use std::sync::Arc;

use minipod_apiserver_cache::entry::CachedObject;
use minipod_apiserver_kinds::{self as kinds, WriteContext};
use minipod_apiserver_storage::{CommitOutcome, Guard, error::ApiError};
use minipod_component_base::trace::{PodName, Span};
use minipod_proto::{
    Kind, Resource,
    disruption::DISRUPTION_TARGET,
    injected_sidecars::Role,
    v1::{Object, Pod, Time},
    volume_data,
};

use super::{Registry, UpdateDecision, delete, evict};

impl Registry {
    /// Replaces a pod with a new one that has no node, and frees its resources on the old node. A pod that is being
    /// deleted gets no successor, unless [`returns_after_eviction`].
    /// Returns the change that was written.
    pub async fn move_pod(&self, entry: &Arc<CachedObject>, guards: &[Guard]) -> Result<UpdateDecision, ApiError> {
        let Some(pod) = entry.object.as_pod().filter(|pod| !pod.is_terminating() || returns_after_eviction(pod)) else {
            return self.attempt(entry, delete::decide(&entry.object, Some(0), self.now())?, guards).await;
        };
        let (new, span) = self.successor_of(pod)?;
        let written = self.attempt(entry, UpdateDecision::put(new), guards).await;
        match &written {
            Ok(UpdateDecision::Keep) => span.fail(&"the pod or its node has changed meanwhile"),
            Ok(_) => {}
            Err(error) => span.fail(error),
        }

        written
    }

    /// The pod that replaces this one. A workload's first pod is older than its host claim, so it gets that now. It would
    /// otherwise start away from its data.
    ///
    /// # Errors
    /// When no uid can be generated.
    pub fn successor_of(&self, pod: &Pod) -> Result<(Object, Span), ApiError> {
        let (mut new, span) = successor(pod, self.now())?;
        if let Some(next) = new.as_pod_mut() {
            minipod_volume_binding::host_claims::admit(next, &*self.cache);
        }

        Ok((new, span))
    }

    /// Removes a pod from a lost node, so that its controller creates a replacement. Returns what was written.
    pub async fn force_remove_pod(
        &self,
        entry: &Arc<CachedObject>,
        guards: &[Guard],
    ) -> Result<UpdateDecision, ApiError> {
        self.attempt(entry, delete::force_remove(&entry.object, Some("its node is lost"), self.now()), guards).await
    }

    /// Deletes a pod with its grace period, because of a taint. Returns what was written.
    pub async fn delete_tainted(
        &self,
        entry: &Arc<CachedObject>,
        message: &str,
        node: Guard,
    ) -> Result<UpdateDecision, ApiError> {
        let decision = evict::delete_with_reason(&entry.object, None, ("DeletionByTaintManager", message), self.now())?;
        self.attempt(entry, decision, &[node]).await
    }

    async fn attempt(
        &self,
        entry: &CachedObject,
        decision: UpdateDecision,
        guards: &[Guard],
    ) -> Result<UpdateDecision, ApiError> {
        let new = match &decision {
            UpdateDecision::Keep => return Ok(decision),
            UpdateDecision::Put(object) => Some(&**object),
            UpdateDecision::Delete => None,
        };
        let mut transaction = self.transaction(Kind::Pod, &entry.key, Some(entry), new, None, None).await?;
        transaction.part.guards.extend_from_slice(guards);
        Ok(match transaction.run(self).await? {
            CommitOutcome::Done { .. } => decision,
            CommitOutcome::Conflict { .. } => UpdateDecision::Keep,
        })
    }
}

/// Whether a pod was evicted so that its volume data can move, and no controller would recreate it.
pub fn returns_after_eviction(pod: &Pod) -> bool {
    let is_for_data =
        pod.condition(DISRUPTION_TARGET).is_some_and(|condition| condition.reason == volume_data::EVICTION_REASON);
    is_for_data && pod.meta().controller().is_none()
}

/// A new pod with the name and the spec of `old`, and the first span of its new trace.
fn successor(old: &Pod, now: Time) -> Result<(Object, Span), ApiError> {
    let span = Span::first("move pod", "");
    span.link(&old.meta().traceparent);
    let mut pod = kinds::pod::as_new(old);
    pod.meta_mut().traceparent = span.traceparent();

    // The pod keeps the injected sidecars (`helpers`) that admission has seen. Their controller brings them up to date.
    pod.spec_mut().helpers.retain(|injected| injected.role() == Role::Current);
    for injected in &mut pod.spec_mut().helpers {
        injected.earlier_restarts = 0;
        injected.previous_run_name.clear();
    }

    let mut object = kinds::ObjectDraft::from(Object::from(pod));
    let context = WriteContext { now, ..WriteContext::default() };
    kinds::set_defaults(&mut object, &context);
    kinds::prepare_create(&mut object, &context)?;
    span.set_pod(PodName { namespace: old.namespace(), name: old.name(), uid: &object.meta().uid });
    Ok((object.into_object(), span))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moved_pod_leaves_its_uid_node_and_trace_behind() {
        let mut pod = Pod::default();
        (pod.meta_mut().uid, pod.meta_mut().traceparent) = ("old".into(), "of the old pod".into());
        pod.spec_mut().node_name = "lost".into();
        let new = Pod::try_from(successor(&pod, Time::default()).expect("a pod").0).expect("a pod");
        assert_ne!(new.uid(), "old");
        assert_eq!((new.node_name(), new.meta().traceparent.as_str()), (None, ""));
    }
}
