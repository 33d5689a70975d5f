//! Takes pods from nodes that are lost (silent for too long) or tainted. Each call makes one attempt. If the pod or a
//! key in the caller's guards has changed meanwhile, it writes nothing and returns [`Verdict::Keep`].

use minipod_proto::{
    Kind, Resource,
    v1::{Object, Pod, Time},
};

use super::{Registry, Verdict, admission, delete, evict};
use crate::{
    entry::Entry,
    error::ApiError,
    storage::{Guard, Outcome},
};

impl Registry {
    /// Replaces a pod by a new one without a node, and frees its resources on the old node. A pod that is being deleted
    /// gets no successor. Returns the change that it has written.
    pub(crate) async fn move_pod(&self, entry: &Entry, guards: &[Guard]) -> Result<Verdict, ApiError> {
        let verdict = match entry.object.as_pod().filter(|pod| !pod.is_terminating()) {
            Some(pod) => Verdict::put(successor(pod, self.now())?),
            None => delete::decide(&entry.object, Some(0), self.now())?,
        };
        self.attempt(entry, verdict, guards).await
    }

    /// Deletes a pod with its grace period, because of a taint. Returns what was written.
    pub(crate) async fn end_tainted(&self, entry: &Entry, message: &str, node: Guard) -> Result<Verdict, ApiError> {
        let verdict = evict::delete_with_reason(&entry.object, false, ("DeletionByTaintManager", message), self.now())?;
        self.attempt(entry, verdict, &[node]).await
    }

    async fn attempt(&self, entry: &Entry, verdict: Verdict, guards: &[Guard]) -> Result<Verdict, ApiError> {
        let new = match &verdict {
            Verdict::Keep => return Ok(verdict),
            Verdict::Put(object) => Some(&**object),
            Verdict::Remove => None,
        };
        let mut transaction = self.transaction(Kind::Pod, &entry.key, Some(entry), new, None, None).await?;
        transaction.part.guards.extend_from_slice(guards);
        Ok(match transaction.run(self).await? {
            Outcome::Done { .. } => verdict,
            Outcome::Lost { .. } => Verdict::Keep,
        })
    }
}

/// A new pod with the name and the spec of `pod`.
fn successor(pod: &Pod, now: Time) -> Result<Object, ApiError> {
    let mut pod = pod.clone();
    pod.meta_mut().resource_version.clear();
    pod.spec_mut().node_name.clear();
    pod.spec_mut().ephemeral_containers.clear();
    let mut object = Object::from(pod);
    admission::prepare(&mut object, now)?;
    Ok(object)
}
