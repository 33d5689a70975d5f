//! Deletes objects. An object that cannot be removed at once is only *marked*: it gets a `metadata.deletionTimestamp`.
//! For example, a running pod is marked with the end of its grace period, and removed when its node has stopped it.

use std::borrow::Cow;

use minipod_apiserver_cache::entry::CachedObject;
use minipod_apiserver_kinds as kinds;
use minipod_apiserver_storage::{
    Guard,
    error::{ApiError, ignore_not_found},
    keys,
};
use minipod_decisions::{FOREGROUND, ORPHAN, Propagation};
use minipod_proto::{
    Kind, Phase, Resource,
    disruption::DISRUPTION_TARGET,
    v1::{DeleteResponse, Object, Time},
};

use super::{MAX_WRITE_ATTEMPTS, Registry, UpdateDecision, WriteResult, check_preconditions};

/// A pod is removed this long after its Node object was deleted. Kubernetes' pod garbage collector waits as long.
pub const ORPHAN_GRACE: std::time::Duration = std::time::Duration::from_secs(40);

/// The options of a deletion.
#[derive(Debug, Clone, Default)]
pub struct DeleteOptions {
    /// The time between SIGTERM and SIGKILL; `None`: the pod's own grace period.
    pub grace_period_seconds: Option<i64>,
    /// The uid that the object must have; empty: any.
    pub uid: String,
    /// The resourceVersion that the object must have; empty: any.
    pub resource_version: String,
    /// Tells the garbage collector how to treat the object's dependents.
    pub propagation: Propagation,
    /// Whether the client has chosen `propagation`. Then it replaces the policy that the object's finalizers have.
    pub is_propagation_chosen: bool,
}

impl Registry {
    /// Removes an object, or marks it for deletion if finalizers or cleanup are pending.
    ///
    /// # Errors
    /// When the object does not exist, or does not have the uid and resourceVersion of the request.
    pub(crate) async fn delete(
        &self,
        kind: Kind,
        key: &str,
        options: &DeleteOptions,
        dry_run: bool,
    ) -> Result<DeleteResponse, ApiError> {
        let now = self.now();
        if !dry_run {
            let written = self
                .modify_for_deletion(kind, key, |object, lacks_node| {
                    decide_with_options(object, options, lacks_node, now)
                })
                .await?;
            return Ok(DeleteResponse { object: Some(written.object), gone: written.gone });
        }

        let object = self.get_by_key(kind, key).await?;
        Ok(match decide_with_options(&object, options, false, now)? {
            UpdateDecision::Put(marked) => DeleteResponse { object: Some(*marked), gone: false },
            UpdateDecision::Keep => DeleteResponse { object: Some(object), gone: false },
            UpdateDecision::Delete => DeleteResponse { object: Some(object), gone: true },
        })
    }

    /// Removes a pod whose node was deleted. If the node exists again, the pod stays.
    ///
    /// # Errors
    /// When the datastore cannot be read or written.
    pub async fn remove_without_node(&self, pod: &CachedObject) -> Result<(), ApiError> {
        let now = self.now();
        let result = self
            .modify_for_deletion(Kind::Pod, &pod.key, |object, lacks_node| {
                if lacks_node && object.meta().uid == pod.object.meta().uid {
                    Ok(force_remove(object, Some("its node was deleted"), now))
                } else {
                    Ok(UpdateDecision::Keep)
                }
            })
            .await;
        ignore_not_found(result)
    }

    /// Same as [`Registry::modify_without_admission`], for the deletion of an object. The second argument of `decide`
    /// says whether the object is a pod whose node does not exist, so that no agent will stop it.
    ///
    /// A lagging cache may lack a node that exists. So this call confirms the absence in the datastore, and the write
    /// fails if the node exists by then.
    ///
    /// # Errors
    /// Same as [`Registry::modify_without_admission`].
    pub(super) async fn modify_for_deletion<F>(
        &self,
        kind: Kind,
        key: &str,
        mut decide: F,
    ) -> Result<WriteResult, ApiError>
    where
        F: FnMut(&Object, bool) -> Result<UpdateDecision, ApiError>,
    {
        let mut absent_node: Option<String> = None;
        for _ in 0..MAX_WRITE_ATTEMPTS {
            let mut node_to_check = None;
            let absence_guard = absent_node.as_ref().map(|node| Guard::new(keys::object(Kind::Node, node), 0));
            let written = self
                .modify_without_admission_while(kind, key, absence_guard.as_ref(), |object| {
                    let node = self.unknown_node(object);
                    node_to_check = if node == absent_node { None } else { node.clone() };
                    match &node_to_check {
                        Some(node) => Err(ApiError::Unavailable(format!("whether node {node} is gone is not known"))),
                        None => decide(object, node.is_some()),
                    }
                })
                .await;

            if matches!(written, Err(ApiError::Overtaken(_))) {
                // The node exists again.
                absent_node = None;
                continue;
            }

            let Some(node) = node_to_check else { return written };
            match self.read(Kind::Node, &node).await? {
                Some(entry) => self.cache.wait_for_revision(entry.revision).await?,
                None => absent_node = Some(node),
            }
        }

        let detail = format!("its node came and went {MAX_WRITE_ATTEMPTS} times meanwhile");
        Err(ApiError::Stale { kind, key: key.to_owned(), detail })
    }

    /// The node of a bound pod, if the cache does not have that node.
    pub(super) fn unknown_node(&self, object: &Object) -> Option<String> {
        object
            .as_pod()
            .and_then(|pod| pod.node_name())
            .filter(|node| self.cache.get(Kind::Node, node).is_none())
            .map(str::to_owned)
    }
}

/// Decides what a delete request does to an object. A pod whose node does not exist gets no grace period.
fn decide_with_options(
    object: &Object,
    options: &DeleteOptions,
    lacks_node: bool,
    now: Time,
) -> Result<UpdateDecision, ApiError> {
    check_preconditions(object, &options.uid, &options.resource_version)?;

    let with_policy = with_propagation(object, options);
    let grace = if lacks_node { Some(0) } else { options.grace_period_seconds };
    let decision = decide(&with_policy, grace, now)?;

    Ok(match (decision, with_policy) {
        // The object is already marked for deletion, and only its propagation policy changes.
        (UpdateDecision::Keep, Cow::Owned(changed)) => UpdateDecision::put(changed),
        (decision, _) => decision,
    })
}

/// The object with the finalizer that represents the deletion's propagation policy. As in Kubernetes, the latest policy
/// that a client has chosen wins. A default policy leaves such a finalizer alone.
fn with_propagation<'a>(object: &'a Object, options: &DeleteOptions) -> Cow<'a, Object> {
    let is_policy = |name: &String| name == FOREGROUND || name == ORPHAN;
    let wanted = match options.propagation {
        Propagation::Background => None,
        Propagation::Foreground => Some(FOREGROUND),
        Propagation::Orphan => Some(ORPHAN),
    };

    let present = || object.meta().finalizers.iter().filter(|name| is_policy(name)).map(String::as_str);
    let has_policy = present().next().is_some() || object.meta().deletion_timestamp.is_some();
    if present().eq(wanted) || (has_policy && !options.is_propagation_chosen) {
        return Cow::Borrowed(object);
    }

    let mut object = object.clone();
    if let Some(meta) = object.meta_mut() {
        meta.finalizers.retain(|name| !is_policy(name));
        meta.finalizers.extend(wanted.map(str::to_owned));
    }
    Cow::Owned(object)
}

/// Decides what a deletion does. `grace` is the requested grace period in seconds, which only a pod can have.
pub(super) fn decide(object: &Object, grace: Option<i64>, now: Time) -> Result<UpdateDecision, ApiError> {
    let mut must_wait = kinds::needs_cleanup(object);
    let mut grace_seconds = 0;
    if must_wait && let Some(pod) = object.as_pod() {
        let grace = grace.or_else(|| minipod_proto::stop_timeout::seconds(object.meta()));
        let requested = grace.unwrap_or_else(|| pod.spec().grace_seconds());
        grace_seconds = if requested < 0 { 1 } else { requested };
        must_wait = grace_seconds > 0;
    }

    if !must_wait && object.meta().finalizers.is_empty() {
        return Ok(UpdateDecision::Delete);
    }

    let mut decision = mark(object, grace_seconds, now);
    if let UpdateDecision::Put(marked) = &mut decision {
        kinds::prepare_delete(marked)?;
    }
    Ok(decision)
}

/// Decides to remove a pod without waiting for its node. If a finalizer keeps the pod, a pod that has not terminated
/// gets the phase `Failed`, so that its owner can count it. `disruption` is the message of the `DisruptionTarget`
/// condition, if something outside the pod has caused its termination.
pub fn force_remove(object: &Object, disruption: Option<&str>, now: Time) -> UpdateDecision {
    if object.meta().finalizers.is_empty() {
        return UpdateDecision::Delete;
    }
    let Some(mut pod) = object.as_pod().cloned() else {
        return UpdateDecision::Delete;
    };

    if !pod.is_terminal() {
        pod.status_mut().phase = Phase::Failed.as_str().to_owned();
        if let Some(message) = disruption {
            pod.set_condition(DISRUPTION_TARGET, "True", "DeletionByPodGC", message, now);
        }
    }

    pod.meta_mut().deletion_timestamp.get_or_insert(now);
    pod.meta_mut().deletion_grace_period_seconds = Some(0);

    if object.as_pod() == Some(&pod) { UpdateDecision::Keep } else { UpdateDecision::put(pod) }
}

/// Marks an object for deletion. If the object is marked already, its deadline can only move earlier.
fn mark(object: &Object, grace: i64, now: Time) -> UpdateDecision {
    let deadline = now.plus_seconds(grace);
    let old_deadline = object.meta().deletion_timestamp;
    if old_deadline.is_some_and(|old_deadline| old_deadline.unix_ms() <= deadline.unix_ms()) {
        return UpdateDecision::Keep;
    }

    let mut object = object.clone();
    if let Some(meta) = object.meta_mut() {
        meta.deletion_timestamp = Some(deadline);
        meta.deletion_grace_period_seconds = Some(grace);
        if meta.generation > 0 {
            meta.generation = meta.generation.saturating_add(1);
        }
    }

    UpdateDecision::put(object)
}

#[cfg(test)]
mod tests {
    use super::*;
    use minipod_proto::v1::Pod;

    fn pod(node: &str, phase: &str, marked_s: Option<i64>) -> Object {
        let mut pod = Pod::default();
        pod.spec_mut().node_name = node.into();
        pod.status_mut().phase = phase.into();
        let mut object = Object::from(pod);
        let meta = object.meta_mut().expect("a pod");
        meta.name = "p".into();
        meta.generation = 1;
        meta.deletion_timestamp = marked_s.map(|s| Time::from_unix(s, 0));
        object
    }

    #[test]
    fn the_latest_chosen_policy_wins() {
        use Propagation::{Background, Foreground, Orphan};
        for (before, marked_s, propagation, is_propagation_chosen, want) in [
            (None, None, Orphan, false, Some(ORPHAN)),
            (None, Some(1), Orphan, true, Some(ORPHAN)),
            (None, Some(1), Foreground, false, None),
            (Some(FOREGROUND), Some(1), Orphan, true, Some(ORPHAN)),
            (Some(FOREGROUND), Some(1), Background, true, None),
            (Some(ORPHAN), None, Background, false, Some(ORPHAN)),
            (Some(ORPHAN), None, Foreground, false, Some(ORPHAN)),
        ] {
            let finalizers = |policy: Option<&str>| -> Vec<String> {
                ["example.com/own"].into_iter().chain(policy).map(str::to_owned).collect()
            };
            let mut object = pod("n", "Running", marked_s);
            object.meta_mut().expect("a pod").finalizers = finalizers(before);

            let options = DeleteOptions { propagation, is_propagation_chosen, ..DeleteOptions::default() };
            assert_eq!(
                with_propagation(&object, &options).meta().finalizers,
                finalizers(want),
                "{before:?} {options:?}"
            );
        }
    }

    #[test]
    fn grace() {
        let now = Time::from_unix(1_000, 0);
        for (object, grace, want) in [
            (pod("", "Pending", None), None, "remove"),
            (pod("", "Pending", None), Some(60), "remove"),
            (pod("n", "Running", None), None, "at 1030 grace 30"),
            (pod("n", "Running", None), Some(5), "at 1005 grace 5"),
            (pod("n", "Running", None), Some(-7), "at 1001 grace 1"),
            (pod("n", "Running", None), Some(0), "remove"),
            (pod("n", "Succeeded", None), None, "remove"),
            (pod("n", "Failed", None), Some(30), "remove"),
            (pod("n", "Running", Some(1_010)), None, "keep"),
            (pod("n", "Running", Some(1_010)), Some(3), "at 1003 grace 3"),
            (pod("n", "Running", Some(1_010)), Some(0), "remove"),
        ] {
            let shown = match decide(&object, grace, now).expect("allowed") {
                UpdateDecision::Keep => "keep".to_owned(),
                UpdateDecision::Delete => "remove".to_owned(),
                UpdateDecision::Put(object) => {
                    let meta = object.meta();
                    assert_eq!(meta.generation, 2);
                    format!(
                        "at {} grace {}",
                        meta.deletion_timestamp.map_or(0, |t| t.seconds),
                        meta.deletion_grace_period_seconds.unwrap_or(-1)
                    )
                }
            };
            assert_eq!(shown, want, "{:?} grace {grace:?}", object.as_pod().map(|pod| pod.phase()));
        }
    }
}
