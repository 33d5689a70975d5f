//! Moves a running pod to another revision [in place](minipod_proto::in_place), for the ReplicaSet controller.
//!
//! As for a new version of an injected sidecar, the result must pass admission as a new pod, because many policies
//! check only creations.

use futures_util::future::BoxFuture;
use minipod_apiserver_kinds::pod::as_new;
use minipod_apiserver_storage::error::{ApiError, ignore_not_found};
use minipod_decisions::in_place::{FixedField, PodRevision};
use minipod_proto::{
    Kind, Resource,
    v1::{Object, Pod},
};

use super::{WriteChain, sidecars::is_active_target};
use crate::registry::UpdateDecision;

/// The result of [`WriteChain::revise_pod`].
#[derive(Debug, PartialEq, Eq)]
pub enum RevisionOutcome {
    /// The pod has moved, or has meanwhile ended or got another owner.
    Done,
    /// Only a new pod can have the revision. The text says why.
    NeedsNewPod(String),
}

impl WriteChain {
    /// `admitted` is the revision's new pod as admission leaves it.
    ///
    /// # Errors
    /// When the datastore or a webhook is unavailable.
    pub fn revise_pod<'a>(
        &'a self,
        revision: &'a PodRevision,
        admitted: &'a Pod,
    ) -> BoxFuture<'a, Result<RevisionOutcome, ApiError>> {
        Box::pin(async move {
            let registry = &*self.registry;
            let key = &revision.target.key;

            let cached = registry.cache.get(Kind::Pod, key);
            let Some(pod) = cached.as_ref().and_then(|entry| movable_pod(&entry.object, revision)) else {
                return Ok(RevisionOutcome::Done);
            };
            let candidate = match revision.apply(pod, admitted, registry.now()) {
                Ok(candidate) => candidate,
                Err(FixedField(field)) => {
                    return Ok(RevisionOutcome::NeedsNewPod(format!("admission gives a new pod another {field}")));
                }
            };

            match self.trial(as_new(&candidate), "").await {
                Ok(_) => {}
                Err(error @ (ApiError::Store(_) | ApiError::Unavailable(_))) => return Err(error),
                Err(refusal) => {
                    return Ok(RevisionOutcome::NeedsNewPod(format!("it cannot change in place: {refusal}")));
                }
            }

            let decide = |stored: &Object| {
                let revised = movable_pod(stored, revision).map(|pod| revision.apply(pod, admitted, registry.now()));
                Ok(revised.and_then(Result::ok).map_or(UpdateDecision::Keep, UpdateDecision::put))
            };
            ignore_not_found(registry.modify_without_admission(Kind::Pod, key, decide).await.map(drop))?;
            Ok(RevisionOutcome::Done)
        })
    }
}

/// The pod, if it is still as the controller has seen it.
fn movable_pod<'a>(object: &'a Object, revision: &PodRevision) -> Option<&'a Pod> {
    object.as_pod().filter(|pod| {
        is_active_target(pod, &revision.target)
            && pod.meta().controller().is_some_and(|owner| owner.uid == revision.owner)
    })
}
