//! Finds the objects that a request is about (its *targets*), for the audit log. This file decides whether the content
//! of a request or a response may reach the log, and keeps Secrets out.

use minipod_proto::{
    Kind,
    v1::{CreateManyRequest, CreateRequest, EvictRequest, Object, PatchRequest, ResizeRequest, UpdateRequest},
};
use prost::Message;
use serde_json::Value as Json;

use crate::permissions::{Permission, of_object};

/// An object that a request is about.
#[derive(Default)]
pub struct Target {
    /// The permission that the request needs, which identifies the verb and the object. `None`: the request is not
    /// about objects.
    pub permission: Option<Permission>,
    pub is_dry_run: bool,
    object: Option<Object>,
    patch: Option<Json>,
}

impl Target {
    /// Whether the request and response bodies of a Kubernetes HTTP API call may be logged. Such a call reads its body
    /// only if the resource exists.
    pub fn may_show_content(&self) -> bool {
        self.permission.as_ref().is_some_and(|permission| permission.resource != Kind::Secret.plural())
    }

    /// The object or the patch that the caller has sent, if it may be logged.
    pub fn sent(&self) -> Option<Json> {
        self.object.as_ref().and_then(loggable_json).or_else(|| self.patch.clone())
    }
}

/// Creates one target for each permission that a request needs. Without permissions, it returns one empty target.
pub fn of_permissions(permissions: Vec<Permission>) -> Vec<Target> {
    if permissions.is_empty() {
        return vec![Target::default()];
    }
    permissions.into_iter().map(|permission| Target { permission: Some(permission), ..Target::default() }).collect()
}

/// Reads the targets from a request message of the `Objects` gRPC service. `permission` is the first one that the call
/// needs. `None` if the message adds nothing to [`of_permissions`].
pub fn of_message(call: &str, message: &[u8], permission: &Permission) -> Option<Vec<Target>> {
    let target_with_object = |object: Object, is_dry_run| {
        let permission = Permission {
            name: object.meta().name.clone(),
            ..of_object(permission.verb, permission.subresource, &object)
        };
        Target { permission: Some(permission), is_dry_run, object: Some(object), patch: None }
    };

    let target_by_name = |is_dry_run| Target { permission: Some(permission.clone()), is_dry_run, ..Target::default() };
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
pub fn loggable_json(object: &Object) -> Option<Json> {
    may_log(object.kind_of()).then(|| serde_json::to_value(object).ok()).flatten()
}

/// Whether the content of objects of this kind may be logged. Secrets may not. Neither may an unknown kind, which could
/// be a misspelt `Secret`.
fn may_log(kind: Option<Kind>) -> bool {
    kind.is_some_and(|kind| kind != Kind::Secret)
}
