//! The `Objects` gRPC service: create, get, list, update, patch, delete and watch. `minictl apply` arrives here. Writes
//! go through the write chain, which runs admission and validation and then stores the object.

use std::{pin::Pin, sync::Arc};

use futures_util::{
    StreamExt, TryStreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use minipod_apiserver_auth::Caller;
use minipod_apiserver_cache::{
    Delivery, Filter, RoutineChangeFilter, Subscription,
    wire::{self, EncodedEvent, EncodedList, EncodedObject},
};
use minipod_apiserver_kinds::{Subresource, with_stored_metadata};
use minipod_apiserver_storage::{error::ApiError, keys};
use minipod_apiserver_write::{
    chain::WriteChain,
    registry::{CreatedObject, Registry, delete::DeleteOptions},
    request::Operation,
};
use minipod_component_base::grpc_service;
use minipod_proto::{
    Kind, manifest,
    v1::{
        CreateManyRequest, CreateManyResponse, CreateRequest, CreateResult, DeleteRequest, DeleteResponse,
        EvictRequest, GetRequest, ListRequest, ListResponse, Object, PatchRequest, ResizeRequest, UpdateRequest,
        WatchEvent, WatchRequest, objects_server,
    },
};
use tokio_stream::Stream;
use tonic::{Request, Response, Status};

use crate::decode::{self, WriteParams};

/// Maximum size of a list page, in bytes. Clients accept messages of 4 MiB unless they set another limit.
const LIST_LIMIT_BYTES: usize = 3 * 1024 * 1024;

/// Maximum number of objects in one CreateMany. Clients do not put more into a message, and this many easily fit into
/// the server's memory.
const CREATE_LIMIT: usize = 1_000;

/// Maximum number of concurrent writes per CreateMany: about as many as fit into one datastore transaction.
const CREATE_AT_ONCE: usize = 128;

/// The events of a watch.
pub type EventStream = BoxStream<'static, Result<EncodedEvent, Status>>;

/// The `Objects` gRPC service.
pub struct ObjectsApi {
    /// The cluster's objects.
    pub registry: Arc<Registry>,
    /// The write chain, which admits, validates and stores writes.
    pub chain: Arc<WriteChain>,
}

impl ObjectsApi {
    /// Updates one part of an object: its spec, its status or its ephemeral containers.
    async fn update_subresource(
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
        let edit = |old: &Object| Ok(replacement(old, &sent, subresource));
        match self.chain.update(&request, &key, &edit).await {
            // With a uid, NOT_FOUND tells the client that the object which it read has been deleted.
            Err(error) if request.falls_back_to_create(&error) && sent.meta().uid.is_empty() => {}
            updated => return Ok(Response::new(updated?)),
        }

        let created = Box::pin(self.chain.create_missing(&request, sent)).await?;
        Ok(Response::new(created.object()?))
    }

    async fn create_one(&self, object: Object, dry_run: bool, params: &WriteParams) -> Result<CreatedObject, ApiError> {
        let kind = decode::built_in_kind(&object)?;
        let request = params.request(Operation::Create, kind).with_dry_run(dry_run);

        self.chain.create(&request, object).await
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

    /// One page of a list.
    ///
    /// # Errors
    /// When the request is invalid, the datastore cannot be read, or the datastore has compacted the list's revision.
    pub async fn page(&self, request: ListRequest) -> Result<EncodedList, ApiError> {
        let kind = keys::kind(&request.kind)?;
        let filter = Filter::parse(kind, &request.namespace, &request.label_selector, &request.field_selector)?;
        self.registry.list_page(kind, &filter, &request, LIST_LIMIT_BYTES).await
    }

    /// Opens a watch.
    ///
    /// # Errors
    /// When the request is invalid, or the changes since its revision are no longer kept.
    pub async fn open_watch(&self, request: WatchRequest) -> Result<EventStream, ApiError> {
        let kind = keys::kind(&request.kind)?;
        let filter = Filter::parse(kind, &request.namespace, &request.label_selector, &request.field_selector)?;
        let subscription = self.registry.subscribe(kind, filter, request.revision).await?.pausable();

        let cache = Arc::clone(&self.registry.cache);
        let watch = Watch {
            subscription,
            // A routine change is a pod status update that does not affect scheduling.
            routine_filter: request.skip_routine_changes.then(RoutineChangeFilter::default),
            disconnected: Box::pin(async move { cache.watchers_disconnected().await }),
            waiting: Vec::new().into_iter(),
        };
        let deliveries =
            stream::try_unfold(watch, async |mut watch| watch.next().await.map(|next| Some((next, watch))));
        Ok(deliveries.map_ok(move |delivery| EncodedEvent { kind, delivery }).map_err(Status::from).boxed())
    }
}

/// The object that an update wants to store in place of `old`.
fn replacement(old: &Object, sent: &Object, subresource: Subresource) -> Object {
    match subresource {
        // Callers of UpdateStatus need not send the metadata.
        Subresource::Status => with_stored_metadata(old, sent.clone()),
        _ => sent.clone(),
    }
}

fn merge_patched(old: &Object, patch: &PatchRequest) -> Result<Object, ApiError> {
    manifest::merge_patch(old, &patch.merge_patch).map_err(ApiError::Invalid)
}

/// The result for one object of a CreateMany.
fn create_result(stored: Result<CreatedObject, ApiError>) -> CreateResult {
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
            let code = status.code().into();
            let message = status.message().to_owned();
            CreateResult { code, message, ..CreateResult::default() }
        }
    }
}

/// An open watch.
struct Watch {
    subscription: Subscription,
    routine_filter: Option<RoutineChangeFilter>,
    /// See `Cache::watchers_disconnected`.
    disconnected: BoxFuture<'static, ApiError>,
    /// The rest of the current transaction.
    waiting: std::vec::IntoIter<Delivery>,
}

impl Watch {
    async fn next(&mut self) -> Result<Delivery, ApiError> {
        loop {
            if let Some(delivery) = self.waiting.next() {
                self.subscription.note_progress();
                return Ok(delivery);
            }

            // The first transaction may have had an event for every object.
            self.waiting = Vec::new().into_iter();
            // Both arms are cancel safe.
            let mut events = tokio::select! {
                next = self.subscription.next() => next?,
                error = &mut self.disconnected => return Err(error),
            };
            if let Some(routine_filter) = &mut self.routine_filter {
                routine_filter.remove_routine_pod_updates(&mut events);
            }
            self.waiting = events.into_iter();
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
        let created = self.create_encoded(request.into_inner(), &params).await?;

        Ok(Response::new(wire::decoded(&created)?))
    }

    /// Returns a result for each object, in request order. Creates none if there are too many for one call.
    async fn create_many(&self, request: Request<CreateManyRequest>) -> Result<Response<CreateManyResponse>, Status> {
        let params = &WriteParams::of(&request);
        let CreateManyRequest { objects, dry_run } = request.into_inner();
        if objects.len() > CREATE_LIMIT {
            return Err(Status::invalid_argument(format!(
                "objects: there are {} in one call, {CREATE_LIMIT} at the most; make several calls",
                objects.len()
            )));
        }

        let results = stream::iter(objects)
            .map(|object| async move { create_result(self.create_one(object, dry_run, params).await) })
            .buffered(CREATE_AT_ONCE)
            .collect()
            .await;
        Ok(Response::new(CreateManyResponse { results }))
    }

    async fn get(&self, request: Request<GetRequest>) -> Result<Response<Object>, Status> {
        Ok(Response::new(self.registry.get(request.into_inner()).await?))
    }

    async fn list(&self, request: Request<ListRequest>) -> Result<Response<ListResponse>, Status> {
        let page = self.page(request.into_inner()).await?;
        Ok(Response::new(wire::decoded(&page)?))
    }

    async fn update(&self, request: Request<UpdateRequest>) -> Result<Response<Object>, Status> {
        self.update_subresource(request, Subresource::None).await
    }

    async fn update_status(&self, request: Request<UpdateRequest>) -> Result<Response<Object>, Status> {
        self.update_subresource(request, Subresource::Status).await
    }

    async fn update_ephemeral_containers(&self, request: Request<UpdateRequest>) -> Result<Response<Object>, Status> {
        self.update_subresource(request, Subresource::EphemeralContainers).await
    }

    async fn patch(&self, call: Request<PatchRequest>) -> Result<Response<Object>, Status> {
        let params = WriteParams::of(&call);
        let patch = call.into_inner();
        let kind = keys::kind(&patch.kind)?;
        let key = keys::object_key(kind, &patch.namespace, &patch.name)?;

        let subresource = if patch.status { Subresource::Status } else { Subresource::None };
        let request = params.request(Operation::Update, kind).with_subresource(subresource);
        let updated = self.chain.update(&request, &key, &|old| merge_patched(old, &patch)).await?;
        Ok(Response::new(updated))
    }

    async fn resize(&self, call: Request<ResizeRequest>) -> Result<Response<Object>, Status> {
        let params = WriteParams::of(&call);
        let resize = call.into_inner();
        let key = keys::object_key(Kind::Pod, &resize.namespace, &resize.name)?;

        let request = params
            .request(Operation::Update, Kind::Pod)
            .with_subresource(Subresource::Resize)
            .with_dry_run(resize.dry_run);
        let updated = self.chain.update(&request, &key, &|old| decode::resized(old, &resize)).await?;
        Ok(Response::new(updated))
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
