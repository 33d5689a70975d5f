//! Performs the writes for the Gateway API, and creates the GatewayClass.

use std::sync::Arc;

use minipod_apiserver_cache::entry::CachedObject;
use minipod_apiserver_ingress::gateway_api::status::Status;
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
use serde_json::json;

use super::writer::{self, MANAGER, Write};
use crate::tasks::retry::retry;

pub(super) enum ApiWrite {
    /// The status for this state of an object.
    Status(Arc<CachedObject>, Box<Status>),
    /// The ConfigMap with the inner ports, or a part of the gateway's own Service.
    Own(Kind, Box<Object>),
    /// The Service or the EndpointSlice of a Gateway.
    Part { kind: Kind, object: Box<Object>, gateway: Arc<CachedObject> },
    /// Such an object that its Gateway needs no longer.
    Delete { part: Arc<CachedObject>, gateway: Arc<CachedObject> },
}

impl Write for ApiWrite {
    fn subject(&self) -> String {
        match self {
            ApiWrite::Status(entry, _) | ApiWrite::Delete { part: entry, .. } => writer::state_of(entry),
            ApiWrite::Own(kind, object) => format!("{kind} {}", object.key()),
            ApiWrite::Part { kind, gateway, .. } => {
                format!("{} {} {}", kind.name(), gateway.outline.uid, gateway.object.meta().generation)
            }
        }
    }

    async fn perform(&self, chain: &WriteChain) -> Result<(), ApiError> {
        match self {
            // The plan has compared the newest parts with an older Gateway. The newer one brings another round.
            ApiWrite::Part { gateway, .. } | ApiWrite::Delete { gateway, .. }
                if !writer::is_current(chain, gateway) =>
            {
                Ok(())
            }
            ApiWrite::Status(entry, status) => writer::set_status(chain, entry, json!(status)).await,
            ApiWrite::Own(kind, object) => put(chain, WriteRequest::by_server(Operation::Update, *kind), object).await,
            // As a controller's write, it counts for the quota of the namespace.
            ApiWrite::Part { kind, object, gateway } => {
                put(chain, WriteRequest::by_controller(Operation::Update, *kind), object).await.inspect_err(|error| {
                    let message = format!("the {} of the Gateway is not written: {error}", kind.name());
                    chain.recorder.of_object(&gateway.object, ("Warning", "AddressNotAssigned", message));
                })
            }
            ApiWrite::Delete { part: entry, .. } => {
                let request = WriteRequest::by_controller(Operation::Delete, entry.object.stored_kind());
                chain.delete_entry(request, Arc::clone(entry)).await
            }
        }
    }
}

/// Creates an object without a resourceVersion, and replaces that version of any other.
async fn put(chain: &WriteChain, update: WriteRequest<'_>, object: &Object) -> Result<(), ApiError> {
    let update = WriteRequest { field_manager: MANAGER, ..update };
    if object.meta().resource_version.is_empty() {
        let create = WriteRequest { operation: Operation::Create, ..update };
        return writer::unless_outdated(chain.create(&create, object.clone()).await);
    }
    writer::unless_outdated(chain.update(&update, &object.key(), &|_| Ok(object.clone())).await)
}

/// Creates the class `minipod` whenever it is missing while its definition exists. It takes no Gateway of another
/// controller, because each Gateway names its class.
pub(super) async fn create_class(chain: &WriteChain) {
    let cache = &chain.registry.cache;
    let definition = format!("{}.{GROUP}", ApiKind::GatewayClass.plural());
    let key = Source::new(ApiKind::GatewayClass, "", CLASS).stored_key();
    let follower = cache.follow(|kind, _| matches!(kind, Kind::CustomResourceDefinition | Kind::Custom));
    loop {
        let changes = follower.next().await;
        let is_concerned = |entry: &Arc<CachedObject>| entry.key == definition || entry.key == key;
        let is_new = changes
            .is_none_or(|all| all.iter().flat_map(|(before, after)| before.iter().chain(after)).any(is_concerned));
        if is_new && cache.has(Kind::CustomResourceDefinition, &definition) && !cache.has(Kind::Custom, &key) {
            retry("the GatewayClass minipod is not there yet", || write_class(chain)).await;
        }
    }
}

async fn write_class(chain: &WriteChain) -> Result<(), ApiError> {
    let (kind, api_version) = (ApiKind::GatewayClass, format!("{GROUP}/v1"));
    let served = chain.extensions.custom_version(&api_version, kind.plural()).await?;
    let Some(served) = served.filter(|served| chain.extensions.check_open(served).is_ok()) else { return Ok(()) };
    let collection = Source::new(kind, "", "").stored_key();
    let mut class = Document { api_version, kind: kind.name().to_owned(), collection, ..Document::default() };
    CLASS.clone_into(&mut class.meta_mut().name);
    class.set_content(json!({"spec": {"controllerName": CONTROLLER}}));
    put(chain, WriteRequest::by_server(Operation::Update, ApiResource::Custom(served)), &class.into()).await
}
