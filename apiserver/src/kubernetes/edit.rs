//! Makes the new state of an object from the body of a request, which is the whole object or a patch. The result is
//! checked as strictly as a manifest.

use json_patch::PatchOperation;
use minipod_kube_schema::{Message, strategic};
use minipod_proto::{
    Kind,
    manifest::{self, MAX_BYTES, MAX_DEPTH},
    v1::Object,
};
use serde_json::Value as Json;

use super::Request;
use crate::{
    error::ApiError,
    rest::{Call, Failure, body},
};

const MERGE: &str = "application/merge-patch+json";
const STRATEGIC: &str = "application/strategic-merge-patch+json";
const OPERATIONS: &str = "application/json-patch+json";
const APPLY: &str = "application/apply-patch+yaml";
/// Maximum number of operations in a JSON patch, as in Kubernetes.
const MAX_OPERATIONS: usize = 10_000;

/// A change of an object.
pub enum Edit {
    /// The whole new object.
    Replace(Box<Object>),
    /// A JSON merge patch (RFC 7386).
    Merge(Json),
    /// A strategic merge patch.
    Strategic(Json),
    /// A JSON patch (RFC 6902).
    Operations(Vec<PatchOperation>),
}

impl Edit {
    /// Reads the body of an update or a patch.
    pub async fn read(kind: Kind, call: &Call, request: Request) -> Result<Edit, Failure> {
        if call.verb == "update" {
            return Ok(Edit::Replace(Box::new(read_object(kind, call, request).await?)));
        }
        let (head, body) = request.into_parts();
        let body = body::bytes(body).await?;
        let edit = match body::media_type(&head.headers) {
            MERGE => serde_json::from_slice(&body).map(Edit::Merge),
            STRATEGIC => serde_json::from_slice(&body).map(Edit::Strategic),
            OPERATIONS => serde_json::from_slice(&body).map(Edit::Operations),
            APPLY => return Err(Failure::media_type(APPLY, "another patch: minipod has no server-side apply")),
            other => return Err(Failure::media_type(other, &format!("{MERGE}, {STRATEGIC} or {OPERATIONS}"))),
        };
        edit.map_err(|error| Failure::bad_request(format!("body: {error}: want a patch")))
    }

    /// The new state of an object.
    pub fn apply(&self, kind: Kind, old: &Object) -> Result<Object, ApiError> {
        let old = || serde_json::to_value(old).map_err(|error| error.to_string());
        let new = match self {
            Edit::Replace(object) => return Ok(Object::clone(object)),
            Edit::Merge(patch) => old().map(|mut object| {
                json_patch::merge(&mut object, patch);
                object
            }),
            Edit::Strategic(patch) => old().and_then(|object| {
                let message = Message::of_kind(kind.api_version(), kind.name()).ok_or("this kind takes none")?;
                strategic::apply(message, object, patch.clone())
            }),
            Edit::Operations(operations) => old().and_then(|object| run(operations, object)),
        };
        checked(kind, new.map_err(|why| ApiError::Invalid(format!("patch: {why}")))?)
    }
}

/// Reads the object in the body of a request. It gets the namespace of the URL, and must not name another one.
pub async fn read_object(kind: Kind, call: &Call, request: Request) -> Result<Object, Failure> {
    let json = body::object(request, kind.name()).await?;
    let name = json["metadata"]["name"].as_str().unwrap_or(&call.name).chars().take(253).collect::<String>();
    let mut object = checked(kind, json).map_err(|error| Failure::of_write(error, kind, &name))?;
    if let Some(meta) = object.meta_mut() {
        if kind.namespaced() && !meta.namespace.is_empty() && meta.namespace != call.namespace {
            return Err(Failure::found(
                "metadata.namespace",
                &meta.namespace,
                format!("{}, as in the URL", call.namespace),
            ));
        }
        if !call.name.is_empty() && meta.name != call.name {
            return Err(Failure::found("metadata.name", &meta.name, format!("{}, as in the URL", call.name)));
        }
        meta.namespace.clone_from(&call.namespace);
    }
    Ok(object)
}

/// The object of this JSON, in which apiVersion and kind may be absent.
fn checked(kind: Kind, mut json: Json) -> Result<Object, ApiError> {
    let fields = json.as_object_mut().ok_or_else(|| ApiError::Invalid("patch: its result is no object".into()))?;
    for (name, wanted) in [("apiVersion", kind.api_version()), ("kind", kind.name())] {
        if fields.insert(name.into(), wanted.into()).is_some_and(|found| !found.is_null() && found != wanted) {
            return Err(ApiError::Invalid(format!("{name}: want {wanted}")));
        }
    }
    let objects = manifest::parse(&json.to_string()).map_err(|mut problems| {
        // The lines are not those of the user's file.
        problems.list.iter_mut().for_each(|problem| problem.line = 0);
        ApiError::Invalid(problems.to_string())
    });
    objects?.pop().ok_or_else(|| ApiError::Invalid("body: want an object".into()))
}

/// Runs the operations of a JSON patch. A few that copy or move could make a huge or a very deep object, so each is
/// measured first.
fn run(operations: &[PatchOperation], mut object: Json) -> Result<Json, String> {
    if operations.len() > MAX_OPERATIONS {
        return Err(format!("it has {} operations: want at most {MAX_OPERATIONS}", operations.len()));
    }
    let mut bytes = 0;
    for (number, operation) in (1..).zip(operations) {
        let placed = match operation {
            PatchOperation::Add(add) => Some(&add.value),
            PatchOperation::Replace(replace) => Some(&replace.value),
            PatchOperation::Copy(copy) => object.pointer(copy.from.as_str()),
            PatchOperation::Move(moved) => object.pointer(moved.from.as_str()),
            PatchOperation::Remove(_) | PatchOperation::Test(_) => None,
        };
        bytes += placed.map_or(0, |value| value.to_string().len());
        if bytes > MAX_BYTES || operation.path().count() + placed.map_or(0, depth) > MAX_DEPTH {
            return Err(format!("operation {number} makes the object too large or too deep"));
        }
        let done = json_patch::patch_unsafe(&mut object, std::slice::from_ref(operation));
        done.map_err(|error| format!("operation {number} at {:?}: {}", error.path.as_str(), error.kind))?;
    }
    Ok(object)
}

fn depth(value: &Json) -> usize {
    let children =
        value.as_array().into_iter().flatten().chain(value.as_object().into_iter().flat_map(|map| map.values()));
    children.map(|child| 1 + depth(child)).max().unwrap_or(0)
}
