//! Finds the objects that a request is about (its *targets*), for the audit log. This file decides whether the
//! content of a request or an answer may reach the log, and keeps Secrets out.

use minipod_proto::{
    Kind,
    v1::{CreateManyRequest, CreateRequest, EvictRequest, Object, PatchRequest, ResizeRequest, UpdateRequest},
};
use prost::Message;
use serde_json::Value as Json;

use crate::table::{Right, of_object};

/// An object that a request is about.
#[derive(Default)]
pub struct Target {
    /// The right that the request needs, which names the verb and the object. `None`: the request is not about objects.
    pub right: Option<Right>,
    pub is_dry_run: bool,
    object: Option<Object>,
    patch: Option<Json>,
}

impl Target {
    /// Whether the bodies of a call of Kubernetes' HTTP API may be logged. Such a call reads its body only if the
    /// resource exists.
    pub fn may_show_content(&self) -> bool {
        self.right.as_ref().is_some_and(|right| right.resource != Kind::Secret.plural())
    }

    /// The object or the patch that the caller has sent, if it may be logged.
    pub fn sent(&self) -> Option<Json> {
        self.object.as_ref().and_then(shown).or_else(|| self.patch.clone())
    }
}

/// Makes one target for each right that a request needs. Without rights, it makes one empty target.
pub fn of_rights(rights: Vec<Right>) -> Vec<Target> {
    if rights.is_empty() {
        return vec![Target::default()];
    }
    rights.into_iter().map(|right| Target { right: Some(right), ..Target::default() }).collect()
}

/// Reads the targets from the message of a call of the service Objects. `right` is the first right that the call needs.
/// `None` if the message adds nothing to [`of_rights`].
pub fn of_message(call: &str, message: &[u8], right: &Right) -> Option<Vec<Target>> {
    let target_with_object = |object: Object, is_dry_run| {
        let right = Right { name: object.meta().name.clone(), ..of_object(right.verb, right.subresource, &object) };
        Target { right: Some(right), is_dry_run, object: Some(object), patch: None }
    };

    let target_by_name = |is_dry_run| Target { right: Some(right.clone()), is_dry_run, ..Target::default() };
    Some(match call {
        "Create" => {
            let request = CreateRequest::decode(message).ok()?;
            vec![target_with_object(request.object?, request.dry_run)]
        }
        "CreateMany" => {
            let request = CreateManyRequest::decode(message).ok()?;
            request.objects.into_iter().map(|object| target_with_object(object, request.dry_run)).collect()
        }
        "Update" | "UpdateStatus" | "UpdateEphemeralContainers" => {
            let request = UpdateRequest::decode(message).ok()?;
            vec![target_with_object(request.object?, request.dry_run)]
        }
        "Patch" => {
            let request =
                PatchRequest::decode(message).ok().filter(|request| may_log(Kind::from_name(&request.kind)))?;
            vec![Target { patch: serde_json::from_slice(&request.merge_patch).ok(), ..target_by_name(false) }]
        }
        "Resize" => vec![target_by_name(ResizeRequest::decode(message).ok()?.dry_run)],
        "Evict" => vec![target_by_name(EvictRequest::decode(message).ok()?.dry_run)],
        _ => return None,
    })
}

/// An object as JSON, if its content may be logged.
pub fn shown(object: &Object) -> Option<Json> {
    may_log(object.kind_of()).then(|| serde_json::to_value(object).ok()).flatten()
}

/// Whether the content of objects of this kind may be logged. Secrets may not. Neither may an unknown kind, which could
/// be a misspelt `Secret`.
fn may_log(kind: Option<Kind>) -> bool {
    kind.is_some_and(|kind| kind != Kind::Secret)
}
