//! Creates the namespace `default`. When a namespace or a CustomResourceDefinition is marked for deletion, this task
//! deletes its objects, and then removes the namespace or the definition itself.
//!
//! The pods of a namespace are deleted first, because a running pod relies on the NetworkPolicies, Secrets and roles in
//! its namespace. A definition is removed only after the dependents of its objects, because the garbage collector needs
//! it to find them.

mod cleanup_delay;
mod remaining_content;
#[cfg(test)]
mod tests;
mod waiting_definitions;

use std::{
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use cleanup_delay::CleanupDelay;
use futures_util::{StreamExt, stream};
use minipod_api_types::namespace::waits_for_finalizers;
use minipod_apiserver_cache::{Cache, Filter, entry::CachedObject};
use minipod_apiserver_kinds::needs_cleanup;
use minipod_apiserver_runtime::{Controller, ObjectChange, TaskOutcome, TaskQueue, retry::retry};
use minipod_apiserver_storage::error::{ApiError, ignore_not_found};
use minipod_apiserver_write::{
    chain::WriteChain,
    registry::UpdateDecision,
    request::{Operation, WriteRequest},
};
use minipod_component_base::lock;
use minipod_controllers::JOB_TRACKING;
use minipod_proto::{Kind, defaults, v1::Object};
use remaining_content::RemainingContent;

/// Changes to the remaining objects within this window are batched into one run, which reads all of them.
const DEBOUNCE: Duration = Duration::from_millis(250);
/// The polling interval while the garbage collector deletes the dependents of a definition's objects. They may be of
/// any kind.
const COLLECTOR_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum number of concurrent deletions: about as many as fit into one datastore transaction.
const CONCURRENT_DELETIONS: usize = 128;

/// Returns when the namespace `default` exists.
pub async fn create_default(chain: Arc<WriteChain>) {
    retry("the namespace default is not there yet", || chain.ensure_well_known_namespace(defaults::NAMESPACE)).await;
}

/// Empties and removes the namespaces and CustomResourceDefinitions that are marked for deletion. `chain` runs the
/// deletions through admission.
pub(crate) struct NamespaceController {
    chain: Arc<WriteChain>,
    pause: Mutex<CleanupDelay>,
}

impl NamespaceController {
    pub fn new(chain: Arc<WriteChain>) -> NamespaceController {
        NamespaceController { chain, pause: Mutex::default() }
    }
}

impl Controller for NamespaceController {
    type Key = (Kind, String);

    const NAME: &'static str = "namespaces";
    const WARNING: Option<&'static str> = Some("an object that is deleted cannot be emptied yet");

    fn watches(kind: Kind) -> bool {
        matches!(kind, Kind::Namespace | Kind::CustomResourceDefinition)
    }

    fn watches_while_busy(_: Kind) -> bool {
        true
    }

    /// A slow webhook for one namespace must not delay the others.
    fn max_running(&self) -> usize {
        usize::MAX
    }

    fn on_change(&self, change: &ObjectChange, queue: &mut TaskQueue<Self::Key>) {
        let changed = change.last;
        if change.before.is_some_and(|before| !before.summary.is_terminating)
            && change.after.is_none_or(|after| after.summary.is_terminating)
        {
            lock(&self.pause).note_deletion(change.kind, &changed.key, Instant::now());
        }

        if Self::watches(change.kind) {
            // The task's own status writes must not trigger it.
            if pending_finalizers(change.before) != pending_finalizers(change.after) {
                queue.push((change.kind, changed.key.clone()));
            }
            return;
        }

        let mut parts = changed.key.split('/');
        let definition = parts.next().zip(parts.next()).filter(|_| change.kind == Kind::Custom);
        let definition =
            definition.map(|(group, plural)| (Kind::CustomResourceDefinition, format!("{plural}.{group}")));
        for task in definition.into_iter().chain([(Kind::Namespace, changed.namespace().to_owned())]) {
            if queue.has(&task) {
                queue.push_after(task, DEBOUNCE);
            }
        }
    }

    async fn reconcile(&self, (kind, name): &Self::Key, _: Option<String>) -> Result<TaskOutcome, ApiError> {
        if let Some(marked) = self.chain.registry.cache.get(*kind, name).filter(|entry| entry.summary.is_terminating) {
            if *kind == Kind::Namespace {
                let again_at = lock(&self.pause).waits_until(name, Instant::now());
                if again_at.is_some() {
                    return Ok(TaskOutcome::Done { again_at });
                }
            }
            return empty(&self.chain, *kind, &marked).await;
        }

        if *kind == Kind::CustomResourceDefinition {
            waiting_definitions::retry(&self.chain, name).await;
        }
        Ok(TaskOutcome::DONE)
    }
}

/// Whether a marked object has finalizers in its metadata, and in its spec. `None` if it is not marked for deletion.
fn pending_finalizers(state: Option<&Arc<CachedObject>>) -> Option<(bool, bool)> {
    let marked = &state.filter(|entry| entry.summary.is_terminating)?.object;
    Some((!marked.meta().finalizers.is_empty(), waits_for_finalizers(marked)))
}

/// The objects in the namespace `name`, or the custom resources of the definition `name`.
fn contents(cache: &Cache, kind: Kind, name: &str) -> Result<Vec<Arc<CachedObject>>, ApiError> {
    if kind == Kind::CustomResourceDefinition {
        let (plural, group) = name.split_once('.').unwrap_or_default();
        let filter = Filter { collection: format!("{group}/{plural}/"), ..Filter::everything(Kind::Custom)? };
        return Ok(cache.list(Kind::Custom, &filter).0);
    }
    Ok(cache.in_namespace(name).into_iter().flat_map(|(_, entries)| entries).collect())
}

/// Whether the other objects of a namespace must wait for this pod. They do not wait for a pod that has stopped and is
/// kept only for its Job, because the Job may keep the pod until its own deletion.
fn goes_first(pod: &Object) -> bool {
    let meta = pod.meta();
    meta.deletion_timestamp.is_none() || needs_cleanup(pod) || meta.finalizers != [JOB_TRACKING]
}

/// The objects to delete next: the pods, or all objects once no pod has to be deleted first.
fn next_to_go(mut left: Vec<Arc<CachedObject>>) -> Vec<Arc<CachedObject>> {
    let is_pod = |entry: &Arc<CachedObject>| entry.object.stored_kind() == Kind::Pod;
    if left.iter().any(|entry| is_pod(entry) && goes_first(&entry.object.peek())) {
        left.retain(is_pod);
    }
    left.retain(|entry| !entry.summary.is_terminating);
    left
}

/// Deletes the objects that are due. A failed deletion does not stop the others, but makes this return an error.
async fn delete_contents(chain: &WriteChain, kind: Kind, marked: &CachedObject) -> Result<(), ApiError> {
    let cache = &chain.registry.cache;
    loop {
        let next = next_to_go(contents(cache, kind, &marked.key)?);

        // Another API server may have finished the deletion, and a user may have reused the name. This check comes
        // after the listing, so that it covers every listed object.
        let is_same = cache.get(kind, &marked.key).is_some_and(|present| present.summary.uid == marked.summary.uid);
        if next.is_empty() || !is_same {
            return Ok(());
        }

        let delete = |entry: Arc<CachedObject>| {
            let resource = chain.extensions.resource_of(entry.object.stored_kind(), &entry.key);
            chain.delete_entry(WriteRequest::by_controller(Operation::Delete, resource), entry)
        };
        let at_once =
            minipod_apiserver_cache::batch_size(next.iter().map(|entry| entry.inner.len()), CONCURRENT_DELETIONS);
        let results: Vec<_> = stream::iter(next).map(delete).buffer_unordered(at_once).collect().await;
        // The same errors must give the same status, in whichever order they come.
        if let Some(error) = results.into_iter().filter_map(Result::err).min_by_key(ToString::to_string) {
            return Err(error);
        }
        chain.registry.catch_up().await?;
    }
}

async fn empty(chain: &WriteChain, kind: Kind, marked: &CachedObject) -> Result<TaskOutcome, ApiError> {
    // The creation of an object fails if its namespace has changed meanwhile, so no object appears after the namespace
    // is marked for deletion. A cache that shows the deletion timestamp therefore shows all objects of the namespace.
    chain.registry.cache.wait_for_revision(marked.revision).await?;
    let deleted = delete_contents(chain, kind, marked).await;
    chain.registry.catch_up().await?;

    let mut left = contents(&chain.registry.cache, kind, &marked.key)?;
    let mut outcome = TaskOutcome::Waiting;

    // With the controllers disabled, minipod's garbage collector would not remove the dependents.
    if left.is_empty()
        && kind == Kind::CustomResourceDefinition
        && chain.registry.settings.known().await?.has_controllers
    {
        let cache = &*chain.registry.cache;
        let needs_it = |object: &_| minipod_controllers::collector::needs_definition(cache, object, &marked.key);
        outcome = TaskOutcome::again_after(COLLECTOR_POLL_INTERVAL);
        let dependents = cache.owned_where(needs_it);
        left = dependents;
    }

    let is_in_use = !left.is_empty() || (kind == Kind::Namespace && chain.registry.cache.namespace_in_use(&marked.key));
    let mut remaining = RemainingContent::default();
    left.iter()
        .for_each(|entry| remaining.add(entry.object.stored_kind(), &entry.key, entry.object.peek_metadata().meta()));
    remaining.failure = deleted.as_ref().err().map(ToString::to_string);
    let now = chain.registry.now();
    let written = chain.registry.modify_without_admission(kind, &marked.key, |object| {
        Ok(if object.meta().uid != marked.object.meta().uid {
            UpdateDecision::Keep
        } else if !is_in_use && object.meta().finalizers.is_empty() && !waits_for_finalizers(object) {
            UpdateDecision::Delete
        } else {
            remaining.object_with_conditions(object, now).map_or(UpdateDecision::Keep, UpdateDecision::put)
        })
    });
    ignore_not_found(written.await).and(deleted).map(|()| outcome)
}
