//! The delete path of the API server's write chain (admission pipeline): deletes and evicts objects, and runs admission
//! for other requests that store nothing, such as exec.

use std::{sync::Arc, time::Instant};

use futures_util::future::BoxFuture;
use minipod_apiserver_cache::entry::CachedObject;
use minipod_apiserver_http::notes;
use minipod_apiserver_kinds::{ObjectDraft, Subresource};
use minipod_apiserver_storage::{error::ApiError, keys};
use minipod_decisions::consumers;
use minipod_identity::User;
use minipod_proto::{
    Kind, Resource,
    v1::{DeleteResponse, EvictRequest, Object},
};
use serde_json::{Value as Json, json};

use super::{CONFLICT_TIMEOUT, WriteChain, conflict_timeout};
use crate::{
    extensions::Payload,
    registry::{
        EVICTION_MESSAGE, EVICTION_REASON, check_preconditions,
        delete::{DeleteOptions, ORPHAN_GRACE},
    },
    request::{Operation, WriteRequest},
};

impl WriteChain {
    /// Removes an object, or marks it for deletion if finalizers or cleanup are pending.
    ///
    /// # Errors
    /// When the object does not exist or does not meet the preconditions, or a step refuses the deletion.
    pub fn delete<'a>(
        &'a self,
        request: &'a WriteRequest<'_>,
        key: &'a str,
        options: &'a DeleteOptions,
    ) -> BoxFuture<'a, Result<DeleteResponse, ApiError>> {
        Box::pin(async move {
            let deleted = self.delete_with_retries(request, key, options).await?;
            minipod_apiserver_auth::deletion_warning::warn(&deleted);
            self.warn_of_stopped_holder(&deleted);
            self.until_in_effect(request).await;

            if deleted.gone
                && !request.dry_run
                && let Some(node) = deleted.object.as_ref().and_then(Object::as_node)
            {
                let seconds = ORPHAN_GRACE.as_secs();
                let message = format!("the Node object was deleted; its pods are removed after {seconds} s");
                self.recorder.of_node(node.meta(), ("Warning", "NodeDeleted", message));
            }

            Ok(deleted)
        })
    }

    /// Warns if a workload that is scaled to zero blocks the removal of a deleted PersistentVolumeClaim (PVC), because
    /// no pod would show that.
    fn warn_of_stopped_holder(&self, deleted: &DeleteResponse) {
        if deleted.gone {
            return;
        }
        let Some(claim) = deleted.object.as_ref().and_then(Object::as_claim) else { return };
        let Some(holder) = consumers::stopped_holder(&*self.registry.cache, claim) else { return };

        let warning = format!(
            "{holder} cannot wake with the deleted PVC {}. The PVC and its data stay until you \
             delete that workload, scale it to 0, or turn its sleep off",
            claim.name()
        );
        notes::add(|notes| notes.warnings.push(warning));
    }

    /// Deletes the object of a cache entry, but not a newer object with the same name. Succeeds if the object is
    /// already gone.
    ///
    /// # Errors
    /// When a step refuses the deletion, or the datastore cannot be written.
    pub async fn delete_entry(&self, request: WriteRequest<'_>, entry: Arc<CachedObject>) -> Result<(), ApiError> {
        let options =
            DeleteOptions { uid: entry.object.peek_metadata().meta().uid.clone(), ..DeleteOptions::default() };
        match self.delete(&request, &entry.key, &options).await {
            Ok(_) | Err(ApiError::NotFound { .. } | ApiError::Precondition(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Deletes only the state that the webhooks and policies have seen, and runs them again for a newer one.
    async fn delete_with_retries(
        &self,
        request: &WriteRequest<'_>,
        key: &str,
        options: &DeleteOptions,
    ) -> Result<DeleteResponse, ApiError> {
        let kind = request.resource.kind();
        let deadline = Instant::now() + CONFLICT_TIMEOUT;

        while Instant::now() < deadline {
            let Some(resource_version) = self.admit_deletion(request, key, options).await? else {
                return self.registry.delete(kind, key, options, request.dry_run).await;
            };

            let of_reviewed_state = DeleteOptions { resource_version, ..options.clone() };
            match self.registry.delete(kind, key, &of_reviewed_state, request.dry_run).await {
                Err(ApiError::Stale { .. }) => {}
                result => return result,
            }
        }

        Err(conflict_timeout(kind, key))
    }

    /// Runs admission for a deletion without committing it. Preemption and taint eviction commit on their own. Returns
    /// the resourceVersion that webhooks or policies have seen; `None` if none has a rule for the request.
    ///
    /// # Errors
    /// Same as [`WriteChain::delete`].
    pub fn admit_deletion<'a>(
        &'a self,
        request: &'a WriteRequest<'_>,
        key: &'a str,
        options: &'a DeleteOptions,
    ) -> BoxFuture<'a, Result<Option<String>, ApiError>> {
        Box::pin(async move {
            if !self.has_admission_rules(request).await? {
                return Ok(None);
            }

            let old = self.registry.get_by_key(request.resource.kind(), key).await?;
            check_preconditions(&old, &options.uid, &options.resource_version)?;

            let old = ObjectDraft::from(old);
            self.run_steps_without_object(request, Payload::Deletion { old: &old, options }).await?;
            Ok(Some(old.meta().resource_version.clone()))
        })
    }

    /// Deletes a pod if its disruption budgets allow that.
    ///
    /// # Errors
    /// Same as [`WriteChain::delete`], and [`ApiError::Budget`].
    pub fn evict<'a>(
        &'a self,
        user: &'a User,
        eviction: EvictRequest,
    ) -> BoxFuture<'a, Result<DeleteResponse, ApiError>> {
        let request = WriteRequest::by_client(user, Operation::Create, Kind::Pod);
        Box::pin(self.evict_as(request, eviction, (EVICTION_REASON, EVICTION_MESSAGE)))
    }

    /// Evicts a pod so that the data of its PVCs can be moved or replaced. If it has no controller, it is recreated.
    ///
    /// # Errors
    /// Same as [`WriteChain::evict`].
    pub fn evict_for_data(&self, eviction: EvictRequest) -> BoxFuture<'_, Result<DeleteResponse, ApiError>> {
        let why = (minipod_proto::volume_data::EVICTION_REASON, "the data of its PVCs is being moved or restored");
        Box::pin(self.evict_as(WriteRequest::by_controller(Operation::Create, Kind::Pod), eviction, why))
    }

    async fn evict_as(
        &self,
        request: WriteRequest<'_>,
        eviction: EvictRequest,
        why: (&str, &str),
    ) -> Result<DeleteResponse, ApiError> {
        let request = request.with_subresource(Subresource::Action("eviction")).with_dry_run(eviction.dry_run);
        let key = keys::object_key(Kind::Pod, &eviction.namespace, &eviction.pod)?;

        let metadata = json!({"namespace": eviction.namespace, "name": eviction.pod});
        let body = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": metadata});
        self.admit_action(&request, &key, &body).await?;

        self.registry.evict(eviction, why).await
    }

    /// Performs the steps of a request such as exec on the object `key`. Webhooks and policies get `body`.
    ///
    /// # Errors
    /// When a step refuses the request.
    pub fn admit_action<'a>(
        &'a self,
        request: &'a WriteRequest<'_>,
        key: &'a str,
        body: &'a Json,
    ) -> BoxFuture<'a, Result<(), ApiError>> {
        Box::pin(async move {
            if !self.has_admission_rules(request).await? {
                return Ok(());
            }

            let target = self.registry.get_by_key(request.resource.kind(), key).await?;
            self.run_steps_without_object(request, Payload::Action { target: &target.into(), body }).await
        })
    }
}
