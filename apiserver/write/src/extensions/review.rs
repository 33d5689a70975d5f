//! Builds Kubernetes' `AdmissionRequest`, the description of a write that webhooks and policies get.

use std::borrow::Cow;

use minipod_apiserver_kinds::{ObjectDraft, Subresource};
use minipod_apiserver_policies::Labels;
use minipod_apiserver_storage::error::{ApiError, Denial};
use minipod_decisions::Propagation;
use minipod_kube_schema::{
    go_empty_members::{AddedMembers, add_empty_members},
    text,
};
use minipod_proto::Kind;
use serde_json::{Value as Json, json};

use super::{Extensions, scale};
use crate::{
    registry::delete::DeleteOptions,
    request::{Operation, WriteRequest},
    resource::{ApiResource, with_managed_fields},
};

/// The objects of a write.
#[derive(Clone, Copy)]
pub(crate) enum Payload<'a> {
    /// A creation or an update.
    Object {
        old: Option<&'a ObjectDraft>,
        new: &'a ObjectDraft,
    },
    Deletion {
        old: &'a ObjectDraft,
        options: &'a DeleteOptions,
    },
    /// A request such as exec. Webhooks get its `body`, and their selectors look at its `target`.
    Action {
        target: &'a ObjectDraft,
        body: &'a Json,
    },
}

impl<'a> Payload<'a> {
    /// The newest state of the object.
    pub(super) fn object(self) -> &'a ObjectDraft {
        match self {
            Payload::Object { new: object, .. }
            | Payload::Deletion { old: object, .. }
            | Payload::Action { target: object, .. } => object,
        }
    }

    /// The labels that an `objectSelector` is matched against: those of the new and the old state.
    pub(super) fn labels(self) -> Vec<&'a Labels> {
        let old = if let Payload::Object { old, .. } = self { old } else { None };
        old.into_iter().chain([self.object()]).map(|state| &state.meta().labels).collect()
    }
}

/// An `AdmissionRequest`.
pub(super) struct Review {
    pub request: Json,
    /// The members that `request.object` has only because Go would write them.
    pub added: AddedMembers,
}

impl Extensions {
    /// The labels that a `namespaceSelector` is matched against: those of the object's namespace, or of the object
    /// itself if it is a Namespace. `None` for other cluster-scoped objects.
    pub(super) async fn namespace_labels(&self, object: &ObjectDraft) -> Result<Option<Labels>, ApiError> {
        match object.meta().namespace.as_str() {
            "" => Ok((object.kind_of() == Some(Kind::Namespace)).then(|| object.meta().labels.clone())),
            name => Ok(Some(self.registry.get_by_key(Kind::Namespace, name).await?.meta().labels.clone())),
        }
    }

    /// The `AdmissionRequest` for a webhook or policy that wants the objects in the version `resource`.
    pub(super) async fn admission_request(
        &self,
        request: &WriteRequest<'_>,
        resource: &ApiResource,
        payload: Payload<'_>,
    ) -> Result<Review, ApiError> {
        let encode_for_review = |object| self.encode_for_review(resource, request.subresource, object);
        let old_object = match payload {
            Payload::Object { old: Some(old), .. } | Payload::Deletion { old, .. } => encode_for_review(old).await?.0,
            _ => Json::Null,
        };

        let (object, added) = match payload {
            Payload::Object { new, .. } => encode_for_review(new).await?,
            Payload::Action { body, .. } => (body.clone(), AddedMembers::default()),
            Payload::Deletion { .. } => Default::default(),
        };

        let has_own_kind = matches!(request.subresource, Subresource::Scale | Subresource::Action(_));
        let kind_in = |resource: &ApiResource| match has_own_kind {
            true => group_version_kind(text(&object["apiVersion"]), text(&object["kind"])),
            false => group_version_kind(resource.api_version(), resource.kind_name()),
        };

        let meta = payload.object().meta();
        let namespace = if resource.kind() == Kind::Namespace { &meta.name } else { &meta.namespace };
        let user = request.user;
        let user_info = json!({"username": user.name, "uid": user.uid, "groups": user.groups, "extra": user.extra});
        let mut review = without_unset(json!({
            "kind": kind_in(resource),
            "resource": group_version_resource(resource),
            "subResource": request.subresource.name(),
            "requestKind": kind_in(&request.resource),
            "requestResource": group_version_resource(&request.resource),
            "requestSubResource": request.subresource.name(),
            "namespace": namespace,
            "operation": request.operation.name(),
            "userInfo": without_unset(user_info),
            "dryRun": request.dry_run,
        }));
        review["name"] = meta.name.as_str().into();
        review["options"] = options(request, payload);
        review["object"] = object;
        review["oldObject"] = old_object;
        Ok(Review { request: review, added })
    }

    async fn encode_for_review(
        &self,
        resource: &ApiResource,
        subresource: Subresource,
        object: &ObjectDraft,
    ) -> Result<(Json, AddedMembers), ApiError> {
        let mut object = Cow::Borrowed(object);
        if let Some(custom) = resource.custom() {
            self.convert_draft(custom, object.to_mut()).await?;
        }
        if subresource == Subresource::Scale {
            return Ok((scale::of_json(object.to_json(), resource), AddedMembers::default()));
        }

        let mut json = with_managed_fields(resource.encode_json(object.to_json()), object.meta());
        let added = resource.built_in_schema().map(|schema| add_empty_members(schema, &mut json));
        Ok((json, added.unwrap_or_default()))
    }
}

/// The rejection of a request about the object `name`, in Kubernetes' form.
pub(super) fn forbidden(request: &WriteRequest, name: &str, code: u16, reason: &str, why: &str) -> ApiError {
    let group = request.resource.group();
    let plural = request.resource.plural();
    let dot = if group.is_empty() { "" } else { "." };
    let details = json!({"name": name, "group": group, "kind": plural, "causes": [{"message": why}]});
    ApiError::Denied(Box::new(Denial {
        code,
        reason: reason.to_owned(),
        message: format!("{plural}{dot}{group} {name:?} is forbidden: {why}"),
        details_json: without_unset(details).to_string(),
    }))
}

/// The `CreateOptions`, `UpdateOptions` or `DeleteOptions` of a request.
fn options(request: &WriteRequest, payload: Payload) -> Json {
    let mut options = match (payload, request.operation) {
        (Payload::Deletion { options, .. }, _) => {
            let policy = match options.propagation {
                Propagation::Background => "Background",
                Propagation::Foreground => "Foreground",
                Propagation::Orphan => "Orphan",
            };

            let preconditions = json!({"uid": options.uid, "resourceVersion": options.resource_version});
            json!({
                "kind": "DeleteOptions",
                "gracePeriodSeconds": options.grace_period_seconds,
                "propagationPolicy": policy,
                "preconditions": without_unset(preconditions),
            })
        }
        (_, Operation::Create) => json!({"kind": "CreateOptions", "fieldManager": request.field_manager}),
        (_, Operation::Update) => json!({"kind": "UpdateOptions", "fieldManager": request.field_manager}),
        _ => return Json::Null,
    };
    options["apiVersion"] = "meta.k8s.io/v1".into();
    if request.dry_run {
        options["dryRun"] = json!(["All"]);
    }

    without_unset(options)
}

fn group_version_kind(api_version: &str, kind: &str) -> Json {
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    json!({"group": group, "version": version, "kind": kind})
}

fn group_version_resource(resource: &ApiResource) -> Json {
    json!({"group": resource.group(), "version": resource.version(), "resource": resource.plural()})
}

/// Removes the members that Go leaves out: null, the empty string and the empty map.
pub(super) fn without_unset(mut json: Json) -> Json {
    if let Some(fields) = json.as_object_mut() {
        fields.retain(|_, value| !value.is_null() && value != "" && *value != json!({}));
    }
    json
}
