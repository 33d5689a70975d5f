//! Executes a single write for the task that configures the gateway (the built-in ingress proxy), and creates the
//! built-in GatewayClass. The write chain applies admission and validation.

use std::sync::Arc;

use minipod_apiserver_cache::entry::CachedObject;
use minipod_apiserver_kinds::Subresource;
use minipod_apiserver_runtime::retry::retry;
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::{
    chain::WriteChain,
    request::{Operation, WriteRequest},
    resource::ApiResource,
};
use minipod_proto::{
    Kind,
    v1::{Document, Object},
};
use minipod_routing::{
    CLASS, CONTROLLER,
    gateway_api::{ApiKind, GROUP, Source},
};
use serde_json::{Value as Json, json};

/// The name under which the API servers own fields in `managedFields`.
pub(super) const MANAGER: &str = "minipod-gateway";

/// One write to the datastore.
pub(super) enum GatewayWrite {
    /// The status for this version of an object.
    Status(Arc<CachedObject>, Arc<Json>),
    /// The ConfigMap that records the proxy port behind each Gateway listener, or a part of the gateway's own Service.
    Own(Kind, Box<Object>),
    /// The Service or the EndpointSlice of a Gateway.
    Part { kind: Kind, object: Box<Object>, gateway: Arc<CachedObject> },
    /// A Service or EndpointSlice that its Gateway no longer needs.
    Delete { part: Arc<CachedObject>, gateway: Arc<CachedObject> },
}

impl GatewayWrite {
    /// Identifies a write across rounds (reconcile passes): a write with the same subject would fail in the same way.
    pub fn subject(&self) -> String {
        match self {
            GatewayWrite::Status(entry, _) | GatewayWrite::Delete { part: entry, .. } => {
                format!("{} {}", entry.summary.uid, entry.revision)
            }
            GatewayWrite::Own(kind, object) => format!("{kind} {}", object.key()),
            GatewayWrite::Part { kind, gateway, .. } => {
                format!("{} {} {}", kind.name(), gateway.summary.uid, gateway.object.meta().generation)
            }
        }
    }

    pub async fn perform(&self, chain: &WriteChain) -> Result<(), ApiError> {
        match self {
            // The write was based on an outdated Gateway. Its change triggers another round.
            GatewayWrite::Part { gateway, .. } | GatewayWrite::Delete { gateway, .. }
                if !is_current(chain, gateway) =>
            {
                Ok(())
            }
            GatewayWrite::Status(entry, status) => set_status(chain, entry, status).await,
            GatewayWrite::Own(kind, object) => {
                put(chain, WriteRequest::by_server(Operation::Update, *kind), object).await
            }
            // As a controller's write, it counts against the namespace's quota.
            GatewayWrite::Part { kind, object, gateway } => {
                put(chain, WriteRequest::by_controller(Operation::Update, *kind), object).await.inspect_err(|error| {
                    let message = format!("the {} of the Gateway is not written: {error}", kind.name());
                    chain.recorder.of_object(&gateway.object, ("Warning", "AddressNotAssigned", message));
                })
            }
            GatewayWrite::Delete { part: entry, .. } => {
                let request = WriteRequest::by_controller(Operation::Delete, entry.object.stored_kind());
                chain.delete_entry(request, Arc::clone(entry)).await
            }
        }
    }
}

/// Creates the object if it has no resourceVersion, and otherwise replaces that version.
async fn put(chain: &WriteChain, update: WriteRequest<'_>, object: &Object) -> Result<(), ApiError> {
    let update = WriteRequest { field_manager: MANAGER, ..update };
    if object.meta().resource_version.is_empty() {
        let create = WriteRequest { operation: Operation::Create, ..update };
        return unless_outdated(chain.create(&create, object.clone()).await);
    }
    unless_outdated(chain.update(&update, &object.key(), &|_| Ok(object.clone())).await)
}

/// Whether the cache has no newer version of the object.
fn is_current(chain: &WriteChain, entry: &CachedObject) -> bool {
    let now = chain.registry.cache.get(entry.object.stored_kind(), &entry.key);
    now.is_some_and(|now| now.revision == entry.revision)
}

/// A conflict is not a failure, because the object's change triggers another round.
fn unless_outdated<T>(result: Result<T, ApiError>) -> Result<(), ApiError> {
    match result {
        Ok(_)
        | Err(
            ApiError::Stale { .. }
            | ApiError::NotFound { .. }
            | ApiError::Exists { .. }
            | ApiError::Precondition(_)
            | ApiError::NamespaceTerminating { .. },
        ) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Replaces the status of this version of an object.
async fn set_status(chain: &WriteChain, entry: &CachedObject, status: &Json) -> Result<(), ApiError> {
    let kind = entry.object.stored_kind();
    if !is_current(chain, entry) {
        return Ok(());
    }

    let mut new = Object::clone(&entry.object);
    if let Some(document) = new.as_document_mut() {
        let mut fields = document.fields().unwrap_or_default();
        fields.insert("status".to_owned(), status.clone());
        document.set_content(fields.into());
    }

    let request = WriteRequest::by_server(Operation::Update, chain.extensions.resource_of(kind, &entry.key));
    let request = WriteRequest { field_manager: MANAGER, ..request.with_subresource(Subresource::Status) };
    unless_outdated(chain.update(&request, &entry.key, &|_| Ok(new.clone())).await)
}

/// Creates the class `minipod` whenever it is missing while its CRD exists. It cannot take over a Gateway of another
/// controller, because each Gateway specifies its class.
pub(super) async fn create_gateway_class(chain: &WriteChain) {
    let cache = &chain.registry.cache;
    let definition = format!("{}.{GROUP}", ApiKind::GatewayClass.plural());
    let key = Source::new(ApiKind::GatewayClass, "", CLASS).stored_key();
    let change_listener = cache.follow(|kind, _| matches!(kind, Kind::CustomResourceDefinition | Kind::Custom));
    loop {
        let changes = change_listener.next().await;
        let is_concerned = |entry: &Arc<CachedObject>| entry.key == definition || entry.key == key;
        let is_new = changes
            .is_none_or(|all| all.iter().flat_map(|(before, after)| before.iter().chain(after)).any(is_concerned));
        if is_new && cache.has(Kind::CustomResourceDefinition, &definition) && !cache.has(Kind::Custom, &key) {
            retry("the GatewayClass minipod is not there yet", || write_class(chain)).await;
        }
    }
}

async fn write_class(chain: &WriteChain) -> Result<(), ApiError> {
    let kind = ApiKind::GatewayClass;
    let api_version = format!("{GROUP}/v1");
    let served = chain.extensions.custom_version(&api_version, kind.plural()).await?;
    let Some(served) = served.filter(|served| chain.extensions.check_not_terminating(served).is_ok()) else {
        return Ok(());
    };
    let collection = Source::new(kind, "", "").stored_key();
    let mut class = Document { api_version, kind: kind.name().to_owned(), collection, ..Document::default() };
    CLASS.clone_into(&mut class.meta_mut().name);
    class.set_content(json!({"spec": {"controllerName": CONTROLLER}}));
    put(chain, WriteRequest::by_server(Operation::Update, ApiResource::Custom(served)), &class.into()).await
}
