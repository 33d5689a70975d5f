//! Client calls for objects, scheduling and its explanations, pod startup timelines, resource usage, versions and
//! adopting nodes. Most calls for objects exist in two forms: for a type such as `Pod`, and for a [`Kind`] that is
//! known only at run time.
//!
//! Every call can fail with `Unreachable`, `Unavailable`, `Timeout` or `Denied`, among others; see [`ClientError`].

// The private functions behind the most used calls return boxed futures. Otherwise each crate that awaits such a call
// would compile the gRPC client and the retries again.

use futures_util::future::BoxFuture;
use minipod_proto::error_reason::ErrorReason;
use minipod_proto::v1::explaining_client::ExplainingClient;
use minipod_proto::v1::inspections_client::InspectionsClient;
use minipod_proto::v1::objects_client::ObjectsClient;
use minipod_proto::v1::scheduling_client::SchedulingClient;
use minipod_proto::v1::store_admin_client::StoreAdminClient;
use minipod_proto::v1::versions_client::VersionsClient;
use minipod_proto::v1::{
    AcceptNodeRequest, BindBatchRequest, BindBatchResponse, CreateManyRequest, CreateRequest, CreateResult,
    DeleteRequest, EvictRequest, ExplainRequest, Explanation, FitRequest, FitResponse, GetRequest, ListRequest, Object,
    PatchRequest, Pod, PodUse, PodUseRequest, PreemptRequest, PreemptResponse, ReportUnschedulableRequest,
    ResizeRequest, SchedulerMessage, SchedulerQuestion, Timeline, TimelineRequest, UpdateRequest, UsageReport,
    UsageRequest, VersionRequest,
};
use minipod_proto::{Kind, Resource};
use prost::Message;
use tonic::{Code, Response, Status};

use crate::client::{Client, MAX_MESSAGE_BYTES};
use crate::error::{ClientError, Operation};
use crate::servers::Retry;
use crate::transport::Transport;

/// Selects the objects of a list or a watch.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Query {
    /// Empty: all namespaces.
    pub namespace: String,
    /// A label selector such as `app=web,tier in (a,b)`; empty: all objects.
    pub labels: String,
    /// A field selector such as `spec.nodeName=node-a`; empty: all objects.
    pub fields: String,
    /// Whether lists may come from a cache that is not up to date.
    pub allow_stale: bool,
}

impl Query {
    /// All objects, in all namespaces.
    #[must_use]
    pub fn all() -> Query {
        Query::default()
    }

    /// All objects of one namespace.
    pub fn namespace(namespace: impl Into<String>) -> Query {
        Query { namespace: namespace.into(), ..Query::default() }
    }

    /// Sets the label selector.
    #[must_use]
    pub fn with_labels(mut self, selector: impl Into<String>) -> Query {
        self.labels = selector.into();
        self
    }

    /// Sets the field selector.
    #[must_use]
    pub fn with_fields(mut self, selector: impl Into<String>) -> Query {
        self.fields = selector.into();
        self
    }
}

/// Objects of one kind, as they were at one revision.
#[derive(Debug, Clone, PartialEq)]
pub struct List<K> {
    /// The objects.
    pub items: Vec<K>,
    /// The datastore revision of the list. A watch can continue from here.
    pub revision: i64,
}

/// Objects of a kind that is only known at run time.
pub type Objects = List<Object>;

/// One page of a list.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Page {
    pub(crate) items: Vec<Object>,
    pub(crate) revision: i64,
    /// Token of the next page; empty after the last page.
    pub(crate) next: String,
}

/// An object that [`Client::create_many`] has created.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Created {
    /// Empty for cluster-scoped kinds.
    pub namespace: String,
    /// The given name, or the name that the server generated from metadata.generateName.
    pub name: String,
    /// The object's metadata.uid.
    pub uid: String,
    /// The object's metadata.resourceVersion; empty in a dry run.
    pub resource_version: String,
}

/// Options of [`Client::delete`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DeleteOptions {
    /// Seconds between SIGTERM and SIGKILL; `None`: the grace period in the pod's spec. With 0 the API server removes
    /// the object immediately, even if its node does not respond.
    pub grace_seconds: Option<i64>,
    /// Delete the object only if it has this uid; empty: any.
    pub uid: String,
    /// Delete the object only if it has this resourceVersion; empty: any.
    pub resource_version: String,
}

/// Options of [`Client::evict`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EvictOptions {
    /// Seconds between SIGTERM and SIGKILL; `None`: the grace period in the pod's spec.
    pub grace_seconds: Option<i64>,
    /// Evict the pod only if it has this uid; empty: any.
    pub uid: String,
    /// Whether to only check that the eviction is allowed, and not evict the pod.
    pub dry_run: bool,
}

/// Maximum number of objects in one page of a list. With pods of a few kilobytes, a page is a few megabytes.
const PAGE: i64 = 500;
/// Maximum number of objects, and of bytes, in one call of `create_many`. The server's limits are 1,000 objects and 4
/// MiB for a message.
const CREATE_OBJECTS: usize = 500;
const CREATE_BYTES: usize = 3 << 20;
/// Maximum number of times that a list starts over because the datastore has compacted its revision.
const LIST_RESTARTS: usize = 3;

impl Client {
    // ------------------------------------------------------------------------------------------------ typed objects

    /// Reads an object.
    ///
    /// # Errors
    /// `NotFound`, and the errors common to all calls.
    pub async fn get<K: Resource>(&self, namespace: &str, name: &str) -> Result<K, ClientError> {
        let object = self.get_object(K::KIND, namespace, name).await?;
        typed(object, || Operation::new("get", subject(K::KIND, namespace, name)))
    }

    /// Lists objects. Reads all pages, which together show the state at one revision.
    ///
    /// # Errors
    /// `Invalid` for a bad selector, and the errors common to all calls.
    pub async fn list<K: Resource>(&self, query: &Query) -> Result<List<K>, ClientError> {
        let list = self.list_objects(K::KIND, query).await?;
        let items = list.items.into_iter().map(|object| typed(object, || listing(K::KIND, query)));
        Ok(List { items: items.collect::<Result<_, _>>()?, revision: list.revision })
    }

    /// Creates an object and returns it as stored.
    ///
    /// # Errors
    /// `AlreadyExists`, `Invalid`, and the errors common to all calls.
    pub async fn create<K: Resource>(&self, object: K) -> Result<K, ClientError> {
        let operation = Operation::new("create", subject_of_meta(K::KIND, object.meta()));
        typed(self.create_object(object.into(), false).await?, || operation)
    }

    /// Replaces everything but the status. If the object has a resourceVersion, the call fails when another client has
    /// changed the object since that revision.
    ///
    /// # Errors
    /// `NotFound`, `Conflict`, `Refused`, `Invalid`, and the errors common to all calls.
    pub async fn update<K: Resource>(&self, object: K) -> Result<K, ClientError> {
        let operation = Operation::new("update", subject_of_meta(K::KIND, object.meta()));
        typed(self.update_object(object.into(), false).await?, || operation)
    }

    /// Replaces the status and nothing else.
    ///
    /// # Errors
    /// As [`Client::update`].
    pub async fn update_status<K: Resource>(&self, object: K) -> Result<K, ClientError> {
        let operation = Operation::new("update the status of", subject_of_meta(K::KIND, object.meta()));
        let request = UpdateRequest { object: Some(object.into()), dry_run: false };
        let call = |mut api: ObjectsClient<Transport>, request| async move { api.update_status(request).await };
        let object = self.objects(operation.clone(), Retry::NeverSent, request, call).await?;
        typed(object, || operation)
    }

    /// Adds debug containers to a pod and changes nothing else. The pod must contain the existing debug containers,
    /// unchanged.
    ///
    /// # Errors
    /// As [`Client::update`].
    pub async fn update_ephemeral_containers(&self, pod: Pod) -> Result<Pod, ClientError> {
        let operation = Operation::new("add a debug container to", subject_of_meta(Kind::Pod, pod.meta()));
        let request = UpdateRequest { object: Some(pod.into()), dry_run: false };
        let call =
            |mut api: ObjectsClient<Transport>, request| async move { api.update_ephemeral_containers(request).await };
        let object = self.objects(operation.clone(), Retry::NeverSent, request, call).await?;
        typed(object, || operation)
    }

    /// Applies a JSON merge patch (RFC 7386) of the Kubernetes JSON form to everything but the status.
    ///
    /// # Errors
    /// As [`Client::update`].
    pub async fn patch<K: Resource>(&self, namespace: &str, name: &str, merge_patch: &str) -> Result<K, ClientError> {
        let object = self.patch_object(K::KIND, namespace, name, merge_patch).await?;
        typed(object, || Operation::new("patch", subject(K::KIND, namespace, name)))
    }

    /// Changes CPU and memory of a pod's containers in place. If the node lacks the capacity, the returned pod has the
    /// condition `PodResizePending`.
    ///
    /// # Errors
    /// `NotFound`, `Conflict`, `Refused` if the uid does not match, `Invalid`, and the errors common to all calls.
    pub async fn resize(&self, request: ResizeRequest) -> Result<Pod, ClientError> {
        let operation = Operation::new("resize", subject(Kind::Pod, &request.namespace, &request.name));
        let call = |mut api: ObjectsClient<Transport>, request| async move { api.resize(request).await };
        let object = self.objects(operation.clone(), Retry::NeverSent, request, call).await?;
        typed(object, || operation)
    }

    /// Deletes an object. Returns its last state, and whether the object is gone already. An object that is not gone is
    /// only marked for deletion.
    ///
    /// # Errors
    /// `NotFound`, `Refused` if the uid does not match, `Conflict` if the resourceVersion does not match, and the
    /// errors common to all calls.
    pub async fn delete<K: Resource>(
        &self,
        namespace: &str,
        name: &str,
        options: &DeleteOptions,
    ) -> Result<(K, bool), ClientError> {
        let (object, gone) = self.delete_object(K::KIND, namespace, name, options).await?;
        let object = typed(object, || Operation::new("delete", subject(K::KIND, namespace, name)))?;
        Ok((object, gone))
    }

    /// Deletes a pod if its disruption budgets allow that now. Returns the pod's last state, and whether the pod is
    /// gone already.
    ///
    /// # Errors
    /// `Budget` when the budgets do not allow the eviction; otherwise as [`Client::delete`].
    pub async fn evict(&self, namespace: &str, pod: &str, options: &EvictOptions) -> Result<(Pod, bool), ClientError> {
        let operation = Operation::new("evict", subject(Kind::Pod, namespace, pod));
        let request = EvictRequest {
            namespace: namespace.to_owned(),
            pod: pod.to_owned(),
            grace_period_seconds: options.grace_seconds,
            uid: options.uid.clone(),
            resource_version: String::new(),
            dry_run: options.dry_run,
        };
        let call = |mut api: ObjectsClient<Transport>, request| async move { api.evict(request).await };
        let response = self.objects(operation.clone(), Retry::NeverSent, request, call).await;
        let response = response.map_err(|error| match (error.reason(), error) {
            // A full datastore gives the same gRPC code.
            (Some(ErrorReason::DisruptionBudget), ClientError::TooLarge { operation, message }) => {
                ClientError::Budget { operation, message }
            }
            (_, error) => error,
        })?;
        let missing = || ClientError::Answer { operation: operation.clone(), message: "it has no object".to_owned() };
        Ok((typed(response.object.ok_or_else(missing)?, || operation)?, response.gone))
    }

    /// Fetches the timestamps of a pod's startup stages. The pod's status lacks these times.
    ///
    /// # Errors
    /// `NotFound`, `Refused` if the uid does not match, and the errors common to all calls.
    pub async fn timeline(&self, request: TimelineRequest) -> Result<Timeline, ClientError> {
        let operation = Operation::new("get the timeline of", subject(Kind::Pod, &request.namespace, &request.pod));
        let call = |channel| async { InspectionsClient::new(channel).pod_timeline(request.clone()).await };
        self.call(operation, Retry::Always, call).await
    }

    /// Queries a pod's node for the clients whose traffic keeps the pod from being paused or scaled to zero as idle.
    ///
    /// # Errors
    /// `NotFound`, and the errors common to all calls.
    pub async fn pod_use(&self, request: PodUseRequest) -> Result<PodUse, ClientError> {
        let operation = Operation::new("get the clients of", subject(Kind::Pod, &request.namespace, &request.pod));
        let call = |channel| async { InspectionsClient::new(channel).get_pod_use(request.clone()).await };
        self.call(operation, Retry::Always, call).await
    }

    /// Measures CPU and memory usage: of nodes if `kind` is [`Kind::Node`], else of pods. This takes half a second.
    ///
    /// # Errors
    /// `NotFound`, and the errors common to all calls.
    pub async fn usage(&self, kind: Kind, request: UsageRequest) -> Result<UsageReport, ClientError> {
        let operation = Operation::new("measure", subject(kind, &request.namespace, &request.name));
        let call = |channel| {
            let request = request.clone();
            let mut api = InspectionsClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
            async move { if kind == Kind::Node { api.node_usage(request).await } else { api.pod_usage(request).await } }
        };
        self.call(operation, Retry::Always, call).await
    }

    /// The version of the API server, with the git commit if the server knows it.
    ///
    /// # Errors
    /// The errors common to all calls.
    pub async fn server_version(&self) -> Result<String, ClientError> {
        let call = |channel| async move { VersionsClient::new(channel).get(VersionRequest {}).await };
        Ok(self.call(Operation::new("get the version of", "the API server"), Retry::Always, call).await?.version)
    }

    /// Adopts a node that still has pods from another cluster. The node terminates those of its pods that do not exist
    /// in this cluster.
    ///
    /// # Errors
    /// `Refused` when the node belongs to this cluster already, and the errors common to all calls.
    pub async fn accept_node(&self, name: &str) -> Result<(), ClientError> {
        let request = AcceptNodeRequest { node: name.to_owned() };
        let call = |channel| async { StoreAdminClient::new(channel).accept_node(request.clone()).await };
        self.call(Operation::new("accept", subject(Kind::Node, "", name)), Retry::NeverSent, call).await.map(drop)
    }

    // ---------------------------------------------------------------------------------- objects of kinds at run time

    /// Like [`Client::get`], for a kind that is known at run time.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn get_object(&self, kind: Kind, namespace: &str, name: &str) -> Result<Object, ClientError> {
        self.send_get(kind, namespace, name).await
    }

    fn send_get<'a>(
        &'a self,
        kind: Kind,
        namespace: &'a str,
        name: &'a str,
    ) -> BoxFuture<'a, Result<Object, ClientError>> {
        Box::pin(async move {
            let operation = Operation::new("get", subject(kind, namespace, name));
            let request =
                GetRequest { kind: kind.name().to_owned(), namespace: namespace.to_owned(), name: name.to_owned() };
            self.objects(operation, Retry::Always, request, |mut api, request| async move { api.get(request).await })
                .await
        })
    }

    /// Like [`Client::list`], for a kind that is known at run time.
    ///
    /// # Errors
    /// As [`Client::list`].
    pub async fn list_objects(&self, kind: Kind, query: &Query) -> Result<Objects, ClientError> {
        let mut restarts = 0;
        let mut items = Vec::new();
        let mut token = String::new();
        loop {
            match self.list_page(kind, query, &token).await {
                Ok(page) => {
                    items.extend(page.items);
                    if page.next.is_empty() {
                        return Ok(List { items, revision: page.revision });
                    }
                    token = page.next;
                }
                Err(error) if error.is_expired() && !token.is_empty() && restarts < LIST_RESTARTS => {
                    restarts += 1;
                    items.clear();
                    token.clear();
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Like [`Client::create`], for a kind that is known at run time; `dry_run` stores nothing.
    ///
    /// # Errors
    /// As [`Client::create`].
    pub async fn create_object(&self, object: Object, dry_run: bool) -> Result<Object, ClientError> {
        self.send_create(object, dry_run).await
    }

    fn send_create(&self, object: Object, dry_run: bool) -> BoxFuture<'_, Result<Object, ClientError>> {
        Box::pin(async move {
            let operation = Operation::new("create", subject_of_object(&object));
            let request = CreateRequest { object: Some(object), dry_run };
            let call = |mut api: ObjectsClient<Transport>, request| async move { api.create(request).await };
            self.objects(operation, Retry::NeverSent, request, call).await
        })
    }

    /// Creates many objects with few calls. Returns one result for each object, in the same order. The server creates
    /// the objects in any order, so they must not depend on each other. `dry_run` stores nothing.
    ///
    /// # Errors
    /// For each object as [`Client::create`]. If a whole call fails, all its objects get the error.
    pub async fn create_many(&self, objects: Vec<Object>, dry_run: bool) -> Vec<Result<Created, ClientError>> {
        let mut results = Vec::with_capacity(objects.len());
        let mut objects = objects.into_iter().peekable();
        while objects.peek().is_some() {
            let mut batch = Vec::new();
            let mut bytes = 0;
            while let Some(next) = objects.next_if(|next| {
                bytes += next.encoded_len();
                batch.is_empty() || (batch.len() < CREATE_OBJECTS && bytes <= CREATE_BYTES)
            }) {
                batch.push(next);
            }
            results.extend(self.create_batch(batch, dry_run).await);
        }

        results
    }

    /// Creates objects with one call.
    fn create_batch(&self, objects: Vec<Object>, dry_run: bool) -> BoxFuture<'_, Vec<Result<Created, ClientError>>> {
        Box::pin(async move {
            let operations: Vec<Operation> =
                objects.iter().map(|object| Operation::new("create", subject_of_object(object))).collect();
            let request = CreateManyRequest { objects, dry_run };
            let call = |mut api: ObjectsClient<Transport>, request| async move { api.create_many(request).await };
            let all = Operation::new("create", format!("{} objects", operations.len()));

            match self.objects(all, Retry::NeverSent, request, call).await {
                Ok(response) => {
                    let mut results = response.results.into_iter();
                    let creation_outcome = |operation| match results.next() {
                        Some(result) => creation_outcome(operation, result),
                        None => {
                            let message = "the server has not said what became of it".to_owned();
                            Err(ClientError::Server { operation, code: Code::Internal, message })
                        }
                    };
                    operations.into_iter().map(creation_outcome).collect()
                }
                Err(error) => operations.iter().map(|_| Err(error.clone())).collect(),
            }
        })
    }

    /// Like [`Client::update`], for a kind that is known at run time; `dry_run` stores nothing.
    ///
    /// # Errors
    /// As [`Client::update`].
    pub async fn update_object(&self, object: Object, dry_run: bool) -> Result<Object, ClientError> {
        self.send_update(object, dry_run).await
    }

    fn send_update(&self, object: Object, dry_run: bool) -> BoxFuture<'_, Result<Object, ClientError>> {
        Box::pin(async move {
            let operation = Operation::new("update", subject_of_object(&object));
            let request = UpdateRequest { object: Some(object), dry_run };
            let call = |mut api: ObjectsClient<Transport>, request| async move { api.update(request).await };
            self.objects(operation, Retry::NeverSent, request, call).await
        })
    }

    /// Like [`Client::patch`], for a kind that is known at run time.
    ///
    /// # Errors
    /// As [`Client::patch`].
    pub async fn patch_object(
        &self,
        kind: Kind,
        namespace: &str,
        name: &str,
        merge_patch: &str,
    ) -> Result<Object, ClientError> {
        self.send_patch(kind, namespace, name, merge_patch, false).await
    }

    /// Like [`Client::patch_object`], for the object's status.
    ///
    /// # Errors
    /// As [`Client::patch`].
    pub async fn patch_status(
        &self,
        kind: Kind,
        namespace: &str,
        name: &str,
        merge_patch: &str,
    ) -> Result<Object, ClientError> {
        self.send_patch(kind, namespace, name, merge_patch, true).await
    }

    fn send_patch<'a>(
        &'a self,
        kind: Kind,
        namespace: &'a str,
        name: &'a str,
        merge_patch: &'a str,
        status: bool,
    ) -> BoxFuture<'a, Result<Object, ClientError>> {
        Box::pin(async move {
            let operation = Operation::new("patch", subject(kind, namespace, name));
            let request = PatchRequest {
                kind: kind.name().to_owned(),
                namespace: namespace.to_owned(),
                name: name.to_owned(),
                merge_patch: merge_patch.as_bytes().to_vec().into(),
                status,
            };
            let call = |mut api: ObjectsClient<Transport>, request| async move { api.patch(request).await };
            self.objects(operation, Retry::NeverSent, request, call).await
        })
    }

    /// Like [`Client::delete`], for a kind that is known at run time.
    ///
    /// # Errors
    /// As [`Client::delete`].
    pub async fn delete_object(
        &self,
        kind: Kind,
        namespace: &str,
        name: &str,
        options: &DeleteOptions,
    ) -> Result<(Object, bool), ClientError> {
        self.send_delete(kind, namespace, name, options).await
    }

    fn send_delete<'a>(
        &'a self,
        kind: Kind,
        namespace: &'a str,
        name: &'a str,
        options: &'a DeleteOptions,
    ) -> BoxFuture<'a, Result<(Object, bool), ClientError>> {
        Box::pin(async move {
            let operation = Operation::new("delete", subject(kind, namespace, name));
            let request = DeleteRequest {
                kind: kind.name().to_owned(),
                namespace: namespace.to_owned(),
                name: name.to_owned(),
                grace_period_seconds: options.grace_seconds,
                uid: options.uid.clone(),
                resource_version: options.resource_version.clone(),
            };
            let call = |mut api: ObjectsClient<Transport>, request| async move { api.delete(request).await };
            let response = self.objects(operation.clone(), Retry::NeverSent, request, call).await?;
            let missing = || ClientError::Answer { operation, message: "it has no object".to_owned() };
            Ok((response.object.ok_or_else(missing)?, response.gone))
        })
    }

    /// Reads one page of a list. `token`: the token of the page; empty for the first page.
    pub(crate) fn list_page<'a>(
        &'a self,
        kind: Kind,
        query: &'a Query,
        token: &'a str,
    ) -> BoxFuture<'a, Result<Page, ClientError>> {
        Box::pin(async move {
            let request = ListRequest {
                kind: kind.name().to_owned(),
                namespace: query.namespace.clone(),
                label_selector: query.labels.clone(),
                field_selector: query.fields.clone(),
                limit: PAGE,
                r#continue: token.to_owned(),
                allow_stale: query.allow_stale,
            };
            let call = |mut api: ObjectsClient<Transport>, request| async move { api.list(request).await };
            let response = self.objects(listing(kind, query), Retry::Always, request, call).await?;
            Ok(Page { items: response.items, revision: response.revision, next: response.r#continue })
        })
    }

    // --------------------------------------------------------------------------------------------------- scheduling

    /// Binds pods to nodes. Returns one result for each item, in order. After an error, each pod may or may not be
    /// bound. A watch of the pods shows which are bound.
    ///
    /// # Errors
    /// The errors common to all calls. Per-pod failures are reported in the results.
    pub async fn bind_batch(&self, request: BindBatchRequest) -> Result<BindBatchResponse, ClientError> {
        let item_count = request.items.len();
        let operation = Operation::new("bind", format!("{item_count} pods"));
        let api = |channel| SchedulingClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
        let call = |channel| async { api(channel).bind_batch(request.clone()).await };
        let response = self.call(operation.clone(), Retry::NeverSent, call).await?;
        if response.results.len() != item_count {
            let message = format!("{} results for {item_count} items", response.results.len());
            return Err(ClientError::Answer { operation, message });
        }

        Ok(response)
    }

    /// Reports why pods stay pending.
    ///
    /// # Errors
    /// The errors common to all calls.
    pub async fn report_unschedulable(&self, request: ReportUnschedulableRequest) -> Result<(), ClientError> {
        let operation = Operation::new("report", format!("{} unschedulable pods", request.items.len()));
        let call = |channel| async { SchedulingClient::new(channel).report_unschedulable(request.clone()).await };
        // The server writes nothing if a report changes nothing. So a retry is harmless.
        self.call(operation, Retry::Always, call).await.map(drop)
    }

    /// Terminates pods, with their own grace periods, to free their resources for a pod of higher priority.
    ///
    /// # Errors
    /// The errors common to all calls. The response lists pods that could not be terminated.
    pub async fn preempt(&self, request: PreemptRequest) -> Result<PreemptResponse, ClientError> {
        let operation = Operation::new("end", format!("{} pods for {}", request.victims.len(), request.preemptor));
        let call = |channel| async { SchedulingClient::new(channel).preempt(request.clone()).await };
        // A second call has no effect on pods that are terminating already.
        self.call(operation, Retry::Always, call).await
    }

    // --------------------------------------------------------------------------------------------------- explaining

    /// Asks a pod's scheduler why the pod is unscheduled.
    ///
    /// # Errors
    /// `NotFound`; `Unavailable` when the pod's scheduler has no stream to the server; and the errors common to all
    /// calls.
    pub async fn explain(&self, namespace: &str, pod: &str) -> Result<Explanation, ClientError> {
        let operation = Operation::new("explain", subject(Kind::Pod, namespace, pod));
        let request = ExplainRequest { namespace: namespace.to_owned(), pod: pod.to_owned() };
        let call = |channel| async { explaining_client(channel).explain(request.clone()).await };
        self.call(operation, Retry::Always, call).await
    }

    /// Asks a scheduler on which nodes it would place pods. The pods do not exist, and the call does not create them.
    ///
    /// # Errors
    /// `Invalid`; `Unavailable` when the pods' scheduler has no stream to the server; and the errors common to all
    /// calls.
    pub async fn fit(&self, request: FitRequest) -> Result<FitResponse, ClientError> {
        let operation = Operation::new("fit", format!("{} pods", request.pods.len()));
        let call = |channel| async { explaining_client(channel).fit(request.clone()).await };
        self.call(operation, Retry::Always, call).await
    }

    /// Opens the stream on which a scheduler receives queries from the current server and responds to them. A scheduler
    /// needs a stream to each server, so it uses the clients of [`Client::each`].
    ///
    /// # Errors
    /// The errors common to all calls.
    pub async fn answer(
        &self,
        answers: impl tokio_stream::Stream<Item = SchedulerMessage> + Send + 'static,
    ) -> Result<tonic::Streaming<SchedulerQuestion>, ClientError> {
        let operation = || Operation::new("open", "the stream of questions");
        let mut api = explaining_client(self.channel());
        let opened = tokio::time::timeout(self.request_timeout(), api.answer(answers)).await;
        let seconds = self.request_timeout().as_secs();
        let opened = opened.map_err(|_| ClientError::Timeout { operation: operation(), seconds })?;
        opened.map(Response::into_inner).map_err(|status| self.failure(operation(), status))
    }
}

fn explaining_client(channel: Transport) -> ExplainingClient<Transport> {
    ExplainingClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES)
}

/// Kind and name of an object, for messages.
pub(crate) fn subject(kind: Kind, namespace: &str, name: &str) -> String {
    if namespace.is_empty() { format!("{kind} {name}") } else { format!("{kind} {namespace}/{name}") }
}

fn subject_of_meta(kind: Kind, meta: &minipod_proto::v1::ObjectMeta) -> String {
    let name = if meta.name.is_empty() { format!("{}…", meta.generate_name) } else { meta.name.clone() };
    subject(kind, &meta.namespace, &name)
}

fn creation_outcome(operation: Operation, result: CreateResult) -> Result<Created, ClientError> {
    let CreateResult { code, message, namespace, name, uid, resource_version } = result;
    match Code::from(code) {
        Code::Ok => Ok(Created { namespace, name, uid, resource_version }),
        code => Err(ClientError::from_status(operation, &Status::new(code, message))),
    }
}

fn subject_of_object(object: &Object) -> String {
    object.kind_of().map_or_else(|| "object of unknown kind".to_owned(), |kind| subject_of_meta(kind, object.meta()))
}

pub(crate) fn listing(kind: Kind, query: &Query) -> Operation {
    let scope = if query.namespace.is_empty() { String::new() } else { format!(" of namespace {}", query.namespace) };
    Operation::new("list", format!("{}{scope}", kind.plural()))
}

pub(crate) fn typed<K: Resource>(object: Object, operation: impl FnOnce() -> Operation) -> Result<K, ClientError> {
    K::try_from(object).map_err(|other| {
        let found = other.kind_of().map_or("an object of unknown kind", Kind::name);
        ClientError::Answer { operation: operation(), message: format!("{found} instead of {}", K::KIND) }
    })
}
