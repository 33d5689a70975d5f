//! Decodes gRPC requests, and converts those of the `Objects` service into input for the write chain (admission,
//! validation and storage).

use std::sync::Arc;

use minipod_apiserver_auth::Caller;
use minipod_apiserver_storage::{error::ApiError, keys};
use minipod_apiserver_write::request::{Operation, WriteRequest};
use minipod_component_base::trace;
use minipod_identity::{FIELD_MANAGER, User};
use minipod_proto::{
    Kind, Resource, defaults, resize,
    v1::{Object, ResizeRequest},
    validate,
};
use tonic::Request;

/// The write parameters that come from the request headers.
pub struct WriteParams {
    user: Arc<User>,
    /// The W3C trace context of the call; empty if it has none.
    traceparent: String,
    field_manager: Option<String>,
}

impl WriteParams {
    pub fn of<T>(call: &Request<T>) -> WriteParams {
        WriteParams {
            user: Caller::of(call).user,
            traceparent: header(call, trace::HEADER).unwrap_or_default().to_owned(),
            field_manager: header(call, FIELD_MANAGER).map(str::to_owned),
        }
    }

    pub fn request(&self, operation: Operation, kind: Kind) -> WriteRequest<'_> {
        let request = WriteRequest::by_client(&self.user, operation, kind);
        let field_manager = self.field_manager.as_deref().unwrap_or(request.field_manager);
        WriteRequest { traceparent: &self.traceparent, field_manager, ..request }
    }
}

/// The value of a request header, unless it is missing, empty or not UTF-8.
fn header<'a, T>(call: &'a Request<T>, name: &str) -> Option<&'a str> {
    let value = call.metadata().get(name)?;
    std::str::from_utf8(value.as_bytes()).ok().filter(|text| !text.is_empty())
}

/// The kind of an object. Only Kubernetes' HTTP API serves custom kinds.
pub fn built_in_kind(object: &Object) -> Result<Kind, ApiError> {
    object
        .kind_of()
        .filter(|kind| *kind != Kind::Custom)
        .ok_or_else(|| ApiError::invalid_field("object", "missing, or of a kind that is not known here"))
}

/// Gives an object the default namespace if it needs one, and returns its key.
pub fn complete_key(kind: Kind, object: &mut Object) -> Result<String, ApiError> {
    if let Some(meta) = object.meta_mut().filter(|meta| kind.namespaced() && meta.namespace.is_empty()) {
        meta.namespace = defaults::NAMESPACE.into();
    }
    keys::object_key(kind, &object.meta().namespace, &object.meta().name)
}

/// The pod with the request's resources and preconditions applied.
pub fn resized(old: &Object, request: &ResizeRequest) -> Result<Object, ApiError> {
    let mut pod = old.as_pod().cloned().unwrap_or_default();
    ApiError::unless_valid(validate::resize_request(&pod, request))?;

    pod.meta_mut().uid.clone_from(&request.uid);
    pod.meta_mut().resource_version.clone_from(&request.resource_version);
    resize::merge_request(pod.spec_mut(), request);
    Ok(pod.into())
}
