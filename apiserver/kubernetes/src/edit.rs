//! Computes an object's new state from a request body, which is a whole object or a patch. The result is checked as
//! strictly as a manifest.

use minipod_apiserver_http::{
    HttpError, ResourceRequest,
    body::{self, APPLY},
    operations,
};
use minipod_apiserver_kinds::{Subresource, managed_fields};
use minipod_apiserver_storage::error::ApiError;
use minipod_kube_schema::{
    decodable,
    go_empty_members::{AddedMembers, add_empty_members},
    managed_fields::{ApplyError, FieldManager, ManagedFields},
    strategic,
};
use minipod_proto::{
    problem::{Problem, Reason},
    v1::{Object, ObjectMeta},
};
use serde_json::{Value as Json, json};

use crate::{
    Request,
    decoding::{BodyValidator, bad_request},
    options,
    scope::RequestScope,
};

const MERGE: &str = "application/merge-patch+json";
const STRATEGIC: &str = "application/strategic-merge-patch+json";
const OPERATIONS: &str = "application/json-patch+json";

/// A change to an object.
pub enum Edit {
    /// The whole new object.
    Replace(Json),
    /// A JSON merge patch (RFC 7386).
    Merge(Json),
    /// A strategic merge patch.
    Strategic(Json),
    /// A JSON patch (RFC 6902).
    Operations(Vec<Json>),
    /// The fields of a server-side apply.
    Apply(Json),
}

impl Edit {
    /// Reads the body of an update or a patch. If the body is a whole object, it must be of the kind `kind`.
    pub async fn read(
        scope: &RequestScope,
        kind: &str,
        call: &ResourceRequest,
        request: Request,
    ) -> Result<(Edit, BodyValidator), HttpError> {
        let media_type = body::media_type(request.headers());
        let edit: fn(Json) -> Result<Edit, HttpError> = match media_type {
            _ if call.verb == "update" => |json| Ok(Edit::Replace(json)),
            APPLY => |json| Ok(Edit::Apply(json)),
            MERGE => |json| Ok(Edit::Merge(json)),
            OPERATIONS => |json| match json {
                Json::Array(list) => Ok(Edit::Operations(list)),
                _ => Err(HttpError::bad_request("body: it is no list of operations: want a patch")),
            },
            STRATEGIC if scope.resource.custom().is_none() => |json| Ok(Edit::Strategic(json)),
            STRATEGIC => return Err(HttpError::media_type(STRATEGIC, &format!("{MERGE} for a custom resource"))),
            other => {
                return Err(HttpError::media_type(other, &format!("{MERGE}, {STRATEGIC}, {OPERATIONS} or {APPLY}")));
            }
        };

        if call.verb == "patch" {
            options::check_patch(&call.query, media_type == APPLY)?;
        }

        let sent = if call.verb == "update" || media_type == APPLY {
            body::sent_object(request, kind).await?
        } else {
            body::patch(request.into_body()).await?
        };
        let (json, decoding) = BodyValidator::of(sent, call)?;
        Ok((edit(json)?, decoding))
    }

    /// Applies the edit to the JSON that `old` returns. [`Apply`] performs a server-side apply.
    pub fn change(&self, scope: &RequestScope, old: impl FnOnce() -> Json) -> Result<Json, ApiError> {
        let new = match self {
            Edit::Replace(object) => Ok(object.clone()),
            Edit::Apply(_) => Err("a server-side apply needs the owners of the fields".into()),
            Edit::Merge(patch) => {
                let mut object = old();
                json_patch::merge(&mut object, patch);
                Ok(object)
            }
            Edit::Strategic(patch) => match scope.resource.built_in_schema() {
                Some(message) => strategic::apply(message, old(), patch.clone()),
                None => Err("this kind takes none".into()),
            },
            Edit::Operations(list) => operations::parse(list.clone()).and_then(|list| operations::run(&list, old())),
        };
        new.map_err(|why| ApiError::invalid_field("patch", why))
    }

    /// The new state of an object after an update or a patch.
    pub fn update(
        &self,
        scope: &RequestScope,
        call: &ResourceRequest,
        decoding: &BodyValidator,
        old: &Object,
    ) -> Result<Object, ApiError> {
        let mut added = AddedMembers::default();
        let mut new = self.change(scope, || {
            let mut json = scope.resource.encode_with_managed_fields(old);
            // JSON patch paths rely on the empty fields that Kubernetes objects always have.
            if let (Edit::Operations(_), Some(schema)) = (self, scope.resource.built_in_schema()) {
                added = add_empty_members(schema, &mut json);
            }
            json
        })?;
        added.remove_unused(&mut new);
        decoding.check(&scope.resource, &mut new, Some(old))?;

        let new = scope.object(new, call)?;
        let ObjectMeta { uid, deletion_timestamp, .. } = new.meta();

        // In a whole object the uid is a precondition, which is checked later in the write pipeline.
        if !matches!(self, Edit::Replace(_)) && !uid.is_empty() && *uid != old.meta().uid {
            return Err(ApiError::invalid([Problem::immutable("metadata.uid", uid)]));
        }
        if call.subresource.is_empty() && deletion_timestamp.is_some() && old.meta().deletion_timestamp.is_none() {
            let rule = "field is immutable: only a deletion sets it";
            return Err(ApiError::invalid([Problem::invalid("metadata.deletionTimestamp", deletion_timestamp, rule)]));
        }

        Ok(new)
    }
}

/// A server-side apply.
pub struct Apply<'a> {
    scope: &'a RequestScope,
    call: &'a ResourceRequest,
    fields: Json,
    writer: FieldManager,
}

impl<'a> Apply<'a> {
    /// Checks the body of the request, and keeps the part of it that the request can change.
    pub fn new(
        scope: &'a RequestScope,
        call: &'a ResourceRequest,
        mut fields: Json,
        writer: FieldManager,
    ) -> Result<Apply<'a>, ApiError> {
        let resource = &scope.resource;
        let api_version = resource.api_version();
        let kind = resource.kind_name();
        if fields["apiVersion"] != api_version || fields["kind"] != kind {
            return Err(bad_request(format!("body: want apiVersion {api_version} and kind {kind}")));
        }
        if !fields["metadata"]["managedFields"][0].is_null() && !is_export(&fields, &writer) {
            return Err(bad_request("metadata.managedFields must be nil: leave it out of an apply".into()));
        }

        let mut meta = fields["metadata"].as_object().cloned().unwrap_or_default();
        meta.swap_remove("managedFields");
        meta.entry("name").or_insert_with(|| call.name.as_str().into());
        fields["metadata"] = meta.into();
        let subresource = Subresource::from_name(call.subresource);
        managed_fields::keep_writable(&mut fields, resource.kind(), subresource, resource.custom_schema());
        if let Some(version) = scope.resource.custom_schema() {
            ApiError::unless_valid(decodable::null_scalars(&version.schema, &fields))?;
        }

        Ok(Apply { scope, call, fields, writer })
    }

    /// The object's new state, with updated field ownership. `old` is `None` if the object does not exist.
    pub fn apply_to_object(&self, old: Option<&Object>) -> Result<Object, ApiError> {
        let Apply { scope, call, fields, writer } = self;
        // Controllers specify the uid, so that an apply does not recreate a deleted object.
        let is_export = is_export(fields, writer);
        if let Some(uid) =
            fields["metadata"]["uid"].as_str().filter(|uid| old.is_none() && !uid.is_empty() && !is_export)
        {
            return Err(ApiError::Precondition(format!(
                "uid mismatch: the provided object specified uid {uid:.64}, and no existing object was found; leave out \
                 metadata.uid to create a new one"
            )));
        }

        let stored = old.map_or_else(|| json!({}), |old| scope.resource.encode(old));
        let mut record = old.and_then(|old| ManagedFields::parse(&old.meta().managed_fields_json)).unwrap_or_default();
        let schema = managed_fields::schema(scope.resource.kind(), scope.resource.custom_schema());
        let merged = record.apply(schema, &stored, fields, writer, call.query.is_on("force"));
        let merged = merged.map_err(|refusal| match refusal {
            ApplyError::Conflicts(conflicts) => ApiError::Conflicts(conflicts),
            ApplyError::Duplicate(path) => ApiError::invalid([Problem::with_reason(
                path.trim_start_matches('.'),
                Reason::Duplicate,
                "is in its list twice: want it once",
            )]),
        })?;
        let mut object = scope.object(merged, call)?;
        if let Some(meta) = object.meta_mut() {
            meta.managed_fields_json = record.to_text();
        }

        Ok(object)
    }
}

/// Whether the applied manifest was exported from another cluster, and still has that cluster's metadata.
fn is_export(fields: &Json, writer: &FieldManager) -> bool {
    writer.manager == "kubectl" && fields["metadata"]["creationTimestamp"].is_string()
}
