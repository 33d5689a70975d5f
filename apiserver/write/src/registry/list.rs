//! Lists objects in pages, and starts watches. gRPC and Kubernetes' HTTP API share this code.

use std::sync::Arc;

use minipod_apiserver_cache::{
    Filter, Subscription, batch_size,
    entry::CachedObject,
    wire::{self, EncodedList},
};
use minipod_apiserver_storage::{self as storage, StoreError, error::ApiError, injected_bugs::Bug, keys};
use minipod_proto::{Kind, names, v1::ListRequest};

use super::Registry;

/// Number of objects in one datastore read, for the later pages of a list.
const READ_AT_ONCE: usize = 500;

impl Registry {
    /// One page of a list, with at most `max_bytes`. It ignores the kind, the namespace and the selectors of `request`.
    ///
    /// # Errors
    /// When the request is invalid, the datastore cannot be read, or the datastore does not keep the list's revision
    /// any more.
    pub async fn list_page(
        &self,
        kind: Kind,
        filter: &Filter,
        request: &ListRequest,
        max_bytes: usize,
    ) -> Result<EncodedList, ApiError> {
        if request.limit < 0 {
            return Err(ApiError::invalid_field(
                "limit",
                format!("{} is negative; 0 stands for everything", request.limit),
            ));
        }

        let limit = if request.limit == 0 { usize::MAX } else { usize::try_from(request.limit).unwrap_or(usize::MAX) };
        let mut page = PageBuilder { items: Vec::new(), limit, bytes_left: max_bytes, full: false };
        if !request.r#continue.is_empty() {
            return self.later_page(kind, filter, &request.r#continue, page).await;
        }

        if !request.allow_stale {
            self.catch_up().await?;
        } else {
            self.cache.wait_until_loaded().await?;
        }

        let cache = &self.cache;
        let (items, revision) = cache.read_unless_locked(kind, &filter.namespace, || cache.list(kind, filter))?;
        let count = items.len();
        for entry in items {
            page.take(entry);
            if page.full {
                cache.paged_revision.fetch_max(revision, std::sync::atomic::Ordering::Relaxed);
                break;
            }
        }

        let remaining = (page.full && !filter.selects()).then(|| count - page.items.len());
        Ok(EncodedList { remaining, ..page.finish(kind, revision) })
    }

    /// Creates the page for a continue token. The first page came from the cache. Later pages come from the datastore,
    /// at the revision of the first page.
    async fn later_page(
        &self,
        kind: Kind,
        filter: &Filter,
        token: &str,
        mut page: PageBuilder,
    ) -> Result<EncodedList, ApiError> {
        let (revision, last_key) = parse_token(token)?;
        let prefix = keys::kind_prefix(kind) + &filter.prefix();
        let store_key = if last_key.is_empty() { prefix.clone().into_bytes() } else { keys::object(kind, last_key) };
        if !store_key.starts_with(prefix.as_bytes()) {
            return Err(ApiError::invalid_field(
                "continue",
                "the token belongs to another list; repeat the list's other parameters",
            ));
        }

        let end = storage::prefix_end(&prefix);
        let mut from = storage::after(&store_key);
        let mut previous = if last_key.is_empty() { filter.prefix() } else { last_key.to_owned() };
        loop {
            let count = batch_size(self.cache.sizes_after(kind, &previous, READ_AT_ONCE), READ_AT_ONCE);
            let read = self.storage.page(from, end.clone(), i64::try_from(count).unwrap_or(1), revision).await;
            let read = read.map_err(|error| match error {
                StoreError::Compacted { .. } => ApiError::Expired(format!(
                    "continue: the list's revision {revision} is no longer kept; list again from the beginning"
                )),
                error => error.into(),
            })?;
            let last = read.items.last().map(|item| item.key.clone());

            for (position, item) in (0..).zip(&read.items) {
                let keys::ParsedKey::Object(_, key) = keys::parse(&item.key) else { continue };
                key.clone_into(&mut previous);

                // An unchanged object needs no second copy.
                let entry = match self.cache.get(kind, key) {
                    Some(cached) if cached.revision == item.revision => cached,
                    _ => Arc::new(CachedObject::decode(kind, key, &item.value, item.revision)?),
                };
                if filter.matches(&entry) {
                    page.take(entry);
                }
                if page.full {
                    let remaining = usize::try_from(read.count - position).ok().filter(|_| !filter.selects());
                    return Ok(EncodedList { remaining, ..page.finish(kind, revision) });
                }
            }

            match last {
                Some(key) if read.more => from = storage::after(&key),
                _ => return Ok(page.finish(kind, revision)),
            }
        }
    }

    /// Starts a watch in the cache.
    ///
    /// # Errors
    /// When the revision is invalid, or the changes since that revision are no longer kept.
    pub async fn subscribe(&self, kind: Kind, filter: Filter, revision: i64) -> Result<Subscription, ApiError> {
        if revision < 0 {
            return Err(ApiError::invalid_field(
                "revision",
                format!("{revision} is negative; 0 begins with what there is"),
            ));
        }
        if let Some(error) = futures_util::FutureExt::now_or_never(self.cache.watchers_disconnected()) {
            return Err(error);
        }

        if revision == 0 {
            self.catch_up().await?;
        } else {
            // A cache that is not loaded would refuse a watch that it can serve a moment later.
            self.cache.wait_until_loaded().await?;
            if self.cache.revision() < revision {
                let now = self.storage.revision().await?;
                // If the client's revision is later than that of the datastore, it comes from a datastore that was
                // lost. A watch on the current datastore would be silent until the datastore reaches that revision.
                if now < revision {
                    return Err(ApiError::Expired(format!(
                        "the datastore is at revision {now}, not at {revision}; list again"
                    )));
                }
            }
        }

        let cache = &self.cache;
        let after = revision + i64::from(revision > 0 && Bug::WatchStartsLate.is_injected());
        cache.read_unless_locked(kind, &filter.namespace, || cache.subscribe(kind, filter.clone(), after))?
    }
}

/// A page of a list while it is filled.
struct PageBuilder {
    items: Vec<Arc<CachedObject>>,
    limit: usize,
    bytes_left: usize,
    /// Whether the page has rejected an item, which means that another page follows.
    full: bool,
}

impl PageBuilder {
    fn take(&mut self, entry: Arc<CachedObject>) {
        let size = wire::listed_len(&entry);
        if self.items.len() >= self.limit || (!self.items.is_empty() && size > self.bytes_left) {
            self.full = true;
            return;
        }
        self.bytes_left = self.bytes_left.saturating_sub(size);
        self.items.push(entry);
    }

    fn finish(self, kind: Kind, revision: i64) -> EncodedList {
        let last = self.items.last().filter(|_| self.full);
        let next = last.map(|entry| format!("{revision}/{}", entry.key)).unwrap_or_default();
        EncodedList { kind, items: self.items, revision, next, remaining: None }
    }
}

/// A continue token has the revision of the list, and the last key of the previous page, for example `42/default/web`.
/// With an empty key, the token gives the first page.
fn parse_token(token: &str) -> Result<(i64, &str), ApiError> {
    let parts = token.split_once('/').and_then(|(revision, key)| Some((revision.parse().ok()?, key)));
    let is_key = |key: &str| key.is_empty() || key.split('/').all(|part| names::path_segment(part).is_ok());
    let wrong = || ApiError::invalid_field("continue", "no token of this server; repeat it as the page before gave it");
    parts.filter(|(revision, key): &(i64, &str)| *revision > 0 && is_key(key)).ok_or_else(wrong)
}
