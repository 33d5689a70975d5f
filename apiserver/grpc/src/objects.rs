//! The service Objects: create, get, list, change, delete and watch.

use std::{pin::Pin, sync::Arc};

use futures_util::StreamExt;
use minipod_apiserver_auth::Caller;
use minipod_apiserver_cache::{
    Cache, Filter, Skipping, Subscription,
    entry::Entry,
    wire::{self, EncodedEvent, EncodedList, EncodedObject},
};
use minipod_apiserver_kinds::{Subresource, with_stored_metadata};
use minipod_apiserver_storage::{self as storage, StoreError, error::ApiError, keys, planted::Bug};
use minipod_apiserver_write::{
    chain::WriteChain,
    registry::{Registry, Stored, delete::DeleteOptions},
    request::Operation,
};
use minipod_component_base::grpc_service;
use minipod_proto::{
    Kind, manifest, names,
    v1::{
        CreateManyRequest, CreateManyResponse, CreateRequest, CreateResult, DeleteRequest, DeleteResponse,
        EvictRequest, GetRequest, ListRequest, ListResponse, Object, PatchRequest, ResizeRequest, UpdateRequest,
        WatchEvent, WatchRequest, objects_server,
    },
};
use tokio::sync::mpsc;
use tokio_stream::{Stream, wrappers::ReceiverStream};
use tonic::{Request, Response, Status};

use crate::decode::{self, WriteParams};

/// Maximum number of bytes of one page of a list. Clients accept messages of 4 MiB unless they set another limit.
const LIST_LIMIT_BYTES: usize = 3 * 1024 * 1024;

/// Maximum number of objects in one CreateMany. Clients do not put more into a message, and this many easily fit into
/// the server's memory.
const CREATE_LIMIT: usize = 1_000;

/// Maximum number of objects of one CreateMany that are written at the same time: about as many as fit into one
/// transaction of the store.
const CREATE_AT_ONCE: usize = 128;

/// Maximum number of encoded events that wait for a connection. It is small, so that the cache's queue sets the limit
/// for a slow watcher.
const READY_EVENTS: usize = 32;

/// Number of objects in one read of the store, for the later pages of a list.
const READ_AT_ONCE: i64 = 500;

/// The events of a watch.
pub type EventStream = ReceiverStream<Result<EncodedEvent, Status>>;

/// The service Objects.
pub struct ObjectsApi {
    registry: Arc<Registry>,
    chain: Arc<WriteChain>,
}

impl ObjectsApi {
    /// Makes the service.
    pub fn new(registry: Arc<Registry>, chain: Arc<WriteChain>) -> ObjectsApi {
        ObjectsApi { registry, chain }
    }

    /// Updates one part of an object: its spec, its status or its ephemeral containers.
    async fn update_part(
        &self,
        call: Request<UpdateRequest>,
        subresource: Subresource,
    ) -> Result<Response<Object>, Status> {
        let params = WriteParams::of(&call);
        let UpdateRequest { object, dry_run } = call.into_inner();
        let mut sent = object.unwrap_or_default();
        let kind = decode::built_in_kind(&sent)?;
        let key = decode::complete_key(kind, &mut sent)?;
        let request = params.request(Operation::Update, kind).with_subresource(subresource).with_dry_run(dry_run);
        let edit = |old: &Object| match subresource {
            // The callers of UpdateStatus need not send the metadata.
            Subresource::Status => Ok(with_stored_metadata(old, sent.clone())),
            _ => Ok(sent.clone()),
        };
        match self.chain.update(&request, &key, &edit).await {
            // Clients of earlier versions learn from NOT_FOUND that the object which they have read is deleted.
            Err(error) if request.creates_after(&error) && sent.meta().uid.is_empty() => {}
            updated => return Ok(Response::new(updated?)),
        }
        Ok(Response::new(Box::pin(self.chain.create_missing(&request, sent)).await?.object()?))
    }

    async fn create_one(&self, object: Object, dry_run: bool, params: &WriteParams) -> Result<Stored, ApiError> {
        let request = params.request(Operation::Create, decode::built_in_kind(&object)?);
        self.chain.create(&request.with_dry_run(dry_run), object).await
    }

    /// Creates an object.
    pub(crate) async fn create_encoded(
        &self,
        request: CreateRequest,
        params: &WriteParams,
    ) -> Result<EncodedObject, ApiError> {
        let stored = self.create_one(request.object.unwrap_or_default(), request.dry_run, params).await?;
        Ok(EncodedObject { kind: stored.kind, inner: stored.inner() })
    }

    /// Creates many objects. Returns a result for each, in their order.
    ///
    /// # Errors
    /// When there are too many objects for one call. Then none is created.
    async fn create_each(
        &self,
        request: CreateManyRequest,
        params: &WriteParams,
    ) -> Result<CreateManyResponse, ApiError> {
        let CreateManyRequest { objects, dry_run } = request;
        if objects.len() > CREATE_LIMIT {
            return Err(ApiError::Invalid(format!(
                "objects: there are {} in one call, {CREATE_LIMIT} at the most; make several calls",
                objects.len()
            )));
        }
        let results = futures_util::stream::iter(objects)
            .map(|object| async move { created(self.create_one(object, dry_run, params).await) });
        Ok(CreateManyResponse { results: results.buffered(CREATE_AT_ONCE).collect().await })
    }

    /// One page of a list.
    ///
    /// # Errors
    /// When the request is invalid, the store cannot be read, or the store does not keep the list's revision any more.
    pub async fn page(&self, request: ListRequest) -> Result<EncodedList, ApiError> {
        let kind = keys::kind(&request.kind)?;
        let filter = Filter::parse(kind, &request.namespace, &request.label_selector, &request.field_selector)?;
        self.page_of(kind, &filter, &request, LIST_LIMIT_BYTES).await
    }

    /// Like [`ObjectsApi::page`], with a limit on the bytes of the page. Uses `kind` and `filter`, and ignores the
    /// kind, the namespace and the selectors of `request`.
    pub async fn page_of(
        &self,
        kind: Kind,
        filter: &Filter,
        request: &ListRequest,
        max_bytes: usize,
    ) -> Result<EncodedList, ApiError> {
        if request.limit < 0 {
            return Err(ApiError::Invalid(format!("limit: {} is negative; 0 stands for everything", request.limit)));
        }
        let limit = if request.limit == 0 { usize::MAX } else { usize::try_from(request.limit).unwrap_or(usize::MAX) };
        let mut page = PageBuilder { items: Vec::new(), limit, bytes_left: max_bytes, full: false };
        if !request.r#continue.is_empty() {
            let token = Token::parse(&request.r#continue)?;
            return self.later_page(kind, filter, &token, page).await;
        }
        if !request.allow_stale {
            let now = self.registry.storage.revision().await?;
            self.registry.cache.reach(now).await?;
        } else if self.registry.cache.revision() == 0 {
            self.registry.cache.reach(1).await?;
        }
        let cache = &self.registry.cache;
        let (items, revision) = cache.completely(kind, &filter.namespace, || cache.list(kind, filter))?;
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

    /// Makes the page for a continue token. The first page came from the cache. Later pages come from the store, at the
    /// revision of the first page.
    async fn later_page(
        &self,
        kind: Kind,
        filter: &Filter,
        token: &Token,
        mut page: PageBuilder,
    ) -> Result<EncodedList, ApiError> {
        let prefix = keys::kind_prefix(kind) + &filter.prefix();
        let store_key = if token.key.is_empty() { prefix.clone().into_bytes() } else { keys::object(kind, &token.key) };
        if !store_key.starts_with(prefix.as_bytes()) {
            return Err(ApiError::Invalid(
                "continue: the token belongs to another list; repeat the list's other parameters".into(),
            ));
        }
        let (end, mut from) = (storage::prefix_end(&prefix), storage::after(&store_key));
        loop {
            let read = self.registry.storage.page(from, end.clone(), READ_AT_ONCE, token.revision).await;
            let read = read.map_err(|error| match error {
                StoreError::Compacted { .. } => ApiError::Expired(format!(
                    "continue: the list's revision {} is no longer kept; list again from the beginning",
                    token.revision
                )),
                error => error.into(),
            })?;
            let last = read.items.last().map(|item| item.key.clone());
            for (position, item) in (0..).zip(&read.items) {
                let keys::Parsed::Object(_, key) = keys::parse(&item.key) else { continue };
                let entry = Arc::new(Entry::decode(kind, key, &item.value, item.revision)?);
                if filter.matches(&entry) {
                    page.take(entry);
                }
                if page.full {
                    let remaining = usize::try_from(read.count - position).ok().filter(|_| !filter.selects());
                    return Ok(EncodedList { remaining, ..page.finish(kind, token.revision) });
                }
            }
            match last {
                Some(key) if read.more => from = storage::after(&key),
                _ => return Ok(page.finish(kind, token.revision)),
            }
        }
    }

    /// Opens a watch.
    ///
    /// # Errors
    /// When the request is invalid, or the changes since its revision are no longer kept.
    pub async fn open_watch(&self, request: WatchRequest) -> Result<EventStream, ApiError> {
        let kind = keys::kind(&request.kind)?;
        let filter = Filter::parse(kind, &request.namespace, &request.label_selector, &request.field_selector)?;
        let subscription = self.subscribe(kind, filter, request.revision).await?;
        let (sender, receiver) = mpsc::channel(READY_EVENTS);
        let skipping = request.skip_routine_changes.then(Skipping::default);
        tokio::spawn(forward(kind, Arc::clone(&self.registry.cache), (subscription, skipping), sender));
        Ok(ReceiverStream::new(receiver))
    }

    /// Begins a watch in the cache.
    pub async fn subscribe(&self, kind: Kind, filter: Filter, revision: i64) -> Result<Subscription, ApiError> {
        if revision < 0 {
            return Err(ApiError::Invalid(format!("revision: {revision} is negative; 0 begins with what there is")));
        }
        if let Some(error) = futures_util::FutureExt::now_or_never(self.registry.cache.until_left()) {
            return Err(error);
        }
        if revision == 0 {
            let now = self.registry.storage.revision().await?;
            self.registry.cache.reach(now).await?;
        } else {
            // Wait until the cache has loaded the store for the first time. Before that, it would refuse a watch that
            // it can serve a moment later.
            self.registry.cache.reach(1).await?;
            if self.registry.cache.revision() < revision {
                let now = self.registry.storage.revision().await?;
                // If the client's revision is later than that of the store, it comes from a store that was lost. A
                // watch on the present store would be silent until the store reaches that revision.
                if now < revision {
                    return Err(ApiError::Expired(format!(
                        "the store is at revision {now}, not at {revision}; list again"
                    )));
                }
            }
        }
        let cache = &self.registry.cache;
        let after = revision + i64::from(revision > 0 && Bug::WatchStartsLate.is_planted());
        cache.completely(kind, &filter.namespace, || cache.subscribe(kind, filter.clone(), after))?
    }
}

/// The result for one object of a CreateMany.
fn created(stored: Result<Stored, ApiError>) -> CreateResult {
    match stored {
        Ok(stored) => {
            let (namespace, name) = stored.key.rsplit_once('/').unwrap_or(("", &stored.key));
            CreateResult {
                namespace: namespace.to_owned(),
                name: name.to_owned(),
                resource_version: stored.resource_version(),
                uid: stored.uid,
                ..CreateResult::default()
            }
        }
        Err(error) => {
            let status = Status::from(error);
            let (code, message) = (status.code().into(), status.message().to_owned());
            CreateResult { code, message, ..CreateResult::default() }
        }
    }
}

async fn forward(
    kind: Kind,
    cache: Arc<Cache>,
    (mut subscription, mut skipping): (Subscription, Option<Skipping>),
    out: mpsc::Sender<Result<EncodedEvent, Status>>,
) {
    let mut left = std::pin::pin!(cache.until_left());
    loop {
        // All arms are cancel safe. The second one ends the watch of a closed connection even if there are no events.
        let next = tokio::select! {
            next = subscription.next() => next.map_err(ApiError::from),
            () = out.closed() => return,
            error = &mut left => Err(error),
        };
        let mut deliveries = match next {
            Ok(deliveries) => deliveries,
            Err(error) => {
                // This fails if the client is gone, which is no problem.
                let _ = out.send(Err(error.into())).await;
                return;
            }
        };
        if let Some(skipping) = &mut skipping {
            skipping.thin_out(&mut deliveries);
        }
        for delivery in deliveries {
            if out.send(Ok(EncodedEvent { kind, delivery })).await.is_err() {
                return;
            }
        }
    }
}

/// A page of a list while it is filled.
struct PageBuilder {
    items: Vec<Arc<Entry>>,
    limit: usize,
    bytes_left: usize,
    /// Whether the page has rejected an item, which means that another page follows.
    full: bool,
}

impl PageBuilder {
    fn take(&mut self, entry: Arc<Entry>) {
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
        let next = last.map(|entry| Token { revision, key: entry.key.clone() }.text()).unwrap_or_default();
        EncodedList { kind, items: self.items, revision, next, remaining: None }
    }
}

/// The content of a continue token: the revision of the list, and the last key of the previous page, for example
/// `42/default/web`. With an empty key, the token gives the first page.
struct Token {
    revision: i64,
    key: String,
}

impl Token {
    fn text(&self) -> String {
        format!("{}/{}", self.revision, self.key)
    }

    fn parse(text: &str) -> Result<Token, ApiError> {
        let parts = text.split_once('/').and_then(|(revision, key)| Some((revision.parse::<i64>().ok()?, key)));
        match parts {
            Some((revision, key))
                if revision > 0 && (key.is_empty() || key.split('/').all(|part| names::path_segment(part).is_ok())) =>
            {
                Ok(Token { revision, key: key.to_owned() })
            }
            _ => {
                Err(ApiError::Invalid("continue: no token of this server; repeat it as the page before gave it".into()))
            }
        }
    }
}

type WatchStream = Pin<Box<dyn Stream<Item = Result<WatchEvent, Status>> + Send>>;

grpc_service! {
    impl objects_server::Objects for ObjectsApi {
        type WatchStream;
        fn create(CreateRequest) -> Object;
        fn create_many(CreateManyRequest) -> CreateManyResponse;
        fn get(GetRequest) -> Object;
        fn list(ListRequest) -> ListResponse;
        fn update(UpdateRequest) -> Object;
        fn update_status(UpdateRequest) -> Object;
        fn update_ephemeral_containers(UpdateRequest) -> Object;
        fn patch(PatchRequest) -> Object;
        fn resize(ResizeRequest) -> Object;
        fn delete(DeleteRequest) -> DeleteResponse;
        fn evict(EvictRequest) -> DeleteResponse;
        fn watch(WatchRequest) -> WatchStream;
    }
}

impl ObjectsApi {
    async fn create(&self, request: Request<CreateRequest>) -> Result<Response<Object>, Status> {
        let params = WriteParams::of(&request);
        Ok(Response::new(wire::decoded(&self.create_encoded(request.into_inner(), &params).await?)?))
    }

    async fn create_many(&self, request: Request<CreateManyRequest>) -> Result<Response<CreateManyResponse>, Status> {
        let params = WriteParams::of(&request);
        Ok(Response::new(self.create_each(request.into_inner(), &params).await?))
    }

    async fn get(&self, request: Request<GetRequest>) -> Result<Response<Object>, Status> {
        Ok(Response::new(self.registry.get(request.into_inner()).await?))
    }

    async fn list(&self, request: Request<ListRequest>) -> Result<Response<ListResponse>, Status> {
        Ok(Response::new(wire::decoded(&self.page(request.into_inner()).await?)?))
    }

    async fn update(&self, request: Request<UpdateRequest>) -> Result<Response<Object>, Status> {
        self.update_part(request, Subresource::None).await
    }

    async fn update_status(&self, request: Request<UpdateRequest>) -> Result<Response<Object>, Status> {
        self.update_part(request, Subresource::Status).await
    }

    async fn update_ephemeral_containers(&self, request: Request<UpdateRequest>) -> Result<Response<Object>, Status> {
        self.update_part(request, Subresource::EphemeralContainers).await
    }

    async fn patch(&self, call: Request<PatchRequest>) -> Result<Response<Object>, Status> {
        let params = WriteParams::of(&call);
        let patch = call.into_inner();
        let kind = keys::kind(&patch.kind)?;
        let key = keys::object_key(kind, &patch.namespace, &patch.name)?;
        let subresource = if patch.status { Subresource::Status } else { Subresource::None };
        let request = params.request(Operation::Update, kind).with_subresource(subresource);
        let edit = |old: &Object| {
            manifest::merge_patch(old, &patch.merge_patch).map_err(|problems| ApiError::Invalid(problems.to_string()))
        };
        Ok(Response::new(self.chain.update(&request, &key, &edit).await?))
    }

    async fn resize(&self, call: Request<ResizeRequest>) -> Result<Response<Object>, Status> {
        let params = WriteParams::of(&call);
        let resize = call.into_inner();
        let key = keys::object_key(Kind::Pod, &resize.namespace, &resize.name)?;
        let request = params
            .request(Operation::Update, Kind::Pod)
            .with_subresource(Subresource::Resize)
            .with_dry_run(resize.dry_run);
        Ok(Response::new(self.chain.update(&request, &key, &|old| decode::resized(old, &resize)).await?))
    }

    async fn delete(&self, call: Request<DeleteRequest>) -> Result<Response<DeleteResponse>, Status> {
        let params = WriteParams::of(&call);
        let DeleteRequest { kind, namespace, name, grace_period_seconds, uid, resource_version } = call.into_inner();
        let kind = keys::kind(&kind)?;
        let key = keys::object_key(kind, &namespace, &name)?;
        let options = DeleteOptions { grace_period_seconds, uid, resource_version, ..DeleteOptions::default() };
        let request = params.request(Operation::Delete, kind);
        Ok(Response::new(self.chain.delete(&request, &key, &options).await?))
    }

    async fn evict(&self, request: Request<EvictRequest>) -> Result<Response<DeleteResponse>, Status> {
        let user = Caller::of(&request).user;
        Ok(Response::new(self.chain.evict(&user, request.into_inner()).await?))
    }

    async fn watch(&self, request: Request<WatchRequest>) -> Result<Response<WatchStream>, Status> {
        let events = self.open_watch(request.into_inner()).await?;
        Ok(Response::new(Box::pin(events.map(|event| wire::decoded(&event?)))))
    }
}
