//! Finds the objects that a request is about. Content of requests and answers gets into the log only through this file.

use minipod_proto::{
    Kind,
    v1::{CreateManyRequest, CreateRequest, EvictRequest, Object, PatchRequest, ResizeRequest, UpdateRequest},
};
use prost::Message;
use serde_json::Value as Json;

use crate::auth::table::{Right, of_object};

/// An object that a request is about.
#[derive(Default)]
pub struct Target {
    /// `None` for a request that is not about objects.
    pub right: Option<Right>,
    pub is_dry_run: bool,
    object: Option<Object>,
    patch: Option<Json>,
}

impl Target {
    /// The object or the patch that the caller has sent, if the log may have it.
    pub fn sent(&self) -> Option<Json> {
        self.object.as_ref().and_then(shown).or_else(|| self.patch.clone())
    }
}

/// The targets of a request by its rights alone. There is at least one.
pub fn of_rights(rights: Vec<Right>) -> Vec<Target> {
    if rights.is_empty() {
        return vec![Target::default()];
    }
    rights.into_iter().map(|right| Target { right: Some(right), ..Target::default() }).collect()
}

/// The targets of a call of the service Objects, if its message says more than its rights. `right`: the first of these.
pub fn of_message(call: &str, message: &[u8], right: &Right) -> Option<Vec<Target>> {
    let whole = |object: Object, is_dry_run| {
        let right = Right { name: object.meta().name.clone(), ..of_object(right.verb, right.subresource, &object) };
        Target { right: Some(right), is_dry_run, object: Some(object), patch: None }
    };
    let named = |is_dry_run| Target { right: Some(right.clone()), is_dry_run, ..Target::default() };
    Some(match call {
        "Create" => {
            let request = CreateRequest::decode(message).ok()?;
            vec![whole(request.object?, request.dry_run)]
        }
        "CreateMany" => {
            let request = CreateManyRequest::decode(message).ok()?;
            request.objects.into_iter().map(|object| whole(object, request.dry_run)).collect()
        }
        "Update" | "UpdateStatus" | "UpdateEphemeralContainers" => {
            let request = UpdateRequest::decode(message).ok()?;
            vec![whole(request.object?, request.dry_run)]
        }
        "Patch" => {
            let request =
                PatchRequest::decode(message).ok().filter(|request| is_shown(Kind::from_name(&request.kind)))?;
            vec![Target { patch: serde_json::from_slice(&request.merge_patch).ok(), ..named(false) }]
        }
        "Resize" => vec![named(ResizeRequest::decode(message).ok()?.dry_run)],
        "Evict" => vec![named(EvictRequest::decode(message).ok()?.dry_run)],
        _ => return None,
    })
}

/// An object as JSON, if the log may have it.
pub fn shown(object: &Object) -> Option<Json> {
    is_shown(object.kind_of()).then(|| serde_json::to_value(object).ok()).flatten()
}

/// An unknown kind may be a misspelt Secret.
fn is_shown(kind: Option<Kind>) -> bool {
    kind.is_some_and(|kind| kind != Kind::Secret)
}
