//! The update path of the API server's write chain (admission pipeline): runs the admission steps on the changed
//! object, commits it, and retries after a conflict.

use std::{
    borrow::Cow,
    time::{Duration, Instant},
};

use futures_util::future::BoxFuture;
use minipod_apiserver_cache::entry::CachedObject;
use minipod_apiserver_kinds::{self as kinds, Subresource, managed_fields};
use minipod_apiserver_storage::error::ApiError;
use minipod_component_base::backoff::Backoff;
use minipod_proto::{Kind, v1::Object};

use super::{CONFLICT_TIMEOUT, WriteChain, conflict_timeout, run_steps::Admission};
use crate::{
    admission::quota,
    registry::{self, check_preconditions},
    request::WriteRequest,
};

/// Creates the new state of an object from the stored one.
type Edit<'a> = &'a (dyn Fn(&Object) -> Result<Object, ApiError> + Sync);

impl WriteChain {
    /// Changes an object, or the subresource that the request specifies. `edit` gets the stored object and returns the
    /// new one. If the object changes meanwhile, `edit` is called again. All these objects have the request's API
    /// version.
    ///
    /// # Errors
    /// When the object does not exist, `edit` or a step fails, or the result of `edit` has a uid or resourceVersion
    /// that differs from the stored one.
    pub fn update<'a>(
        &'a self,
        request: &'a WriteRequest<'_>,
        key: &'a str,
        edit: Edit<'a>,
    ) -> BoxFuture<'a, Result<Object, ApiError>> {
        Box::pin(async move {
            let admission = Admission::begin(self, request).await?;
            let mut update = Update { chain: self, request, key, edit, admission };

            let written = match update.try_cached_state().await? {
                Some(written) => written,
                None => Box::pin(update.retry_with_stored_state()).await?,
            };

            self.until_in_effect(request).await;
            self.extensions.convert_one(request.resource.custom(), written).await
        })
    }
}

/// One call of [`WriteChain::update`].
struct Update<'a> {
    chain: &'a WriteChain,
    request: &'a WriteRequest<'a>,
    key: &'a str,
    edit: Edit<'a>,
    admission: Admission<'a>,
}

impl Update<'_> {
    /// The fast path, which starts from the cached object and saves a datastore read. The cache may lag, and only a
    /// write detects that. So any outcome other than a write returns `None`, and no webhook or quota sees a cached
    /// state.
    async fn try_cached_state(&mut self) -> Result<Option<Object>, ApiError> {
        let cache = &self.chain.registry.cache;
        let kind = self.request.resource.kind();
        let Some(cached) = cache.get(kind, self.key) else { return Ok(None) };

        let may_write_nothing = self.request.dry_run || self.request.subresource == Subresource::Resize;
        if may_write_nothing
            || self.admission.has_admission_rules
            || !quota::quotas_for(cache, kind, cached.namespace()).is_empty()
        {
            return Ok(None);
        }

        match self.admit(&cached).await {
            Ok(Some(new)) => self.commit(&cached, new).await,
            // A conversion webhook or the datastore has failed, and a second attempt would wait as long again.
            Err(error @ (ApiError::Refused { code: 500, .. } | ApiError::Store(_))) => Err(error),
            Ok(None) | Err(_) => Ok(None),
        }
    }

    async fn retry_with_stored_state(&mut self) -> Result<Object, ApiError> {
        let registry = &self.chain.registry;
        let kind = self.request.resource.kind();
        let deadline = Instant::now() + CONFLICT_TIMEOUT;
        let mut backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(50));
        let mut conflict_lock = None;

        while Instant::now() < deadline {
            let stored = registry
                .read(kind, self.key)
                .await?
                .ok_or_else(|| ApiError::NotFound { kind, key: self.key.to_owned() })?;
            let Some(new) = self.admit(&stored).await? else { return Ok(stored.object.into_object()) };
            if let Some(written) = self.commit(&stored, new).await? {
                return Ok(written);
            }

            // The losers of a conflict take turns, so that n writers of one object need n attempts and not n².
            match conflict_lock {
                None => conflict_lock = Some(registry.write_locks.lock(&format!("{kind} {}", self.key)).await),
                Some(_) => tokio::time::sleep(backoff.next_wait()).await,
            }
        }

        Err(conflict_timeout(kind, self.key))
    }

    /// The object that replaces `stored`; `None` if the update changes nothing.
    async fn admit(&mut self, stored: &CachedObject) -> Result<Option<Object>, ApiError> {
        let Update { request, key, .. } = *self;
        let old = match request.resource.custom() {
            None => Cow::Borrowed(&*stored.object),
            custom => Cow::Owned(self.chain.extensions.convert_one(custom, stored.object.clone()).await?),
        };
        let mut new = (self.edit)(&old)?;
        let kind = request.resource.kind();

        if new.kind_of() != Some(kind) || new.key() != key {
            let other = new.key();
            return Err(ApiError::invalid_request(format!(
                "the patch makes {kind} {key} another object ({other}); name, namespace and kind stay"
            )));
        }

        check_preconditions(&old, &new.meta().uid, &new.meta().resource_version)?;
        self.admission.run_steps(Some(&old), &mut new).await?;

        // A deferred resize may fit by now, so its commit decides again.
        let is_needed =
            request.subresource == Subresource::Resize || !managed_fields::is_same_but_for_times(&stored.object, &new);
        Ok(is_needed.then_some(new))
    }

    /// Returns the written object; `None` after a conflict.
    async fn commit(&self, stored: &CachedObject, mut new: Object) -> Result<Option<Object>, ApiError> {
        let registry = &self.chain.registry;
        let revision = if self.request.subresource == Subresource::Resize {
            Box::pin(registry.replace_resized(stored, &mut new, self.request.dry_run)).await?
        } else if self.request.dry_run {
            // The encoding checks the size.
            registry::encode(self.request.resource.kind(), self.key, &new)?;
            Some(stored.revision)
        } else if completes_deletion(&stored.object, &new) {
            registry.replace(stored, None).await?
        } else if self.request.resource.kind() == Kind::Service {
            Box::pin(registry.write_service(Some(stored), &new, &self.admission.addresses)).await?
        } else {
            registry.replace(stored, Some(&new)).await?
        };

        let Some(revision) = revision else { return Ok(None) };
        registry::set_resource_version(&mut new, revision);
        Ok(Some(new))
    }
}

/// Whether an update removes the last finalizer of a deleted object that waits for nothing else.
fn completes_deletion(old: &Object, new: &Object) -> bool {
    let loses_finalizers = !old.meta().finalizers.is_empty() && new.meta().finalizers.is_empty();
    loses_finalizers && old.meta().deletion_timestamp.is_some() && !kinds::needs_cleanup(old)
}
