//! Makes the new state of an object from the body of a request, which is the whole object or a patch. The result is
//! checked as strictly as a manifest.

use json_patch::PatchOperation;
use minipod_apiserver_http::{
    Call, Failure,
    body::{self, APPLY},
    notes, operations,
};
use minipod_apiserver_kinds::{Subresource, managed_fields};
use minipod_apiserver_storage::error::ApiError;
use minipod_kube_schema::{
    owners::{Owners, Refusal, Writer},
    strategic,
};
use minipod_proto::v1::Object;
use serde_json::{Value as Json, json};

use crate::{
    Request,
    scope::{FieldValidation, RequestScope},
};

const MERGE: &str = "application/merge-patch+json";
const STRATEGIC: &str = "application/strategic-merge-patch+json";
const OPERATIONS: &str = "application/json-patch+json";

/// A change of an object.
pub enum Edit {
    /// The whole new object.
    Replace(Json),
    /// A JSON merge patch (RFC 7386).
    Merge(Json),
    /// A strategic merge patch.
    Strategic(Json),
    /// A JSON patch (RFC 6902).
    Operations(Vec<PatchOperation>),
    /// The fields of a server-side apply.
    Apply(Json),
}

impl Edit {
    /// Reads the body of an update or a patch. If the body is a whole object, it must be of the kind `kind`.
    pub async fn read(scope: &RequestScope, kind: &str, call: &Call, request: Request) -> Result<Edit, Failure> {
        match (call.verb, body::media_type(request.headers())) {
            ("update", _) => return body::object(request, kind).await.map(Edit::Replace),
            (_, APPLY) => return body::object(request, kind).await.map(Edit::Apply),
            _ => {}
        }
        let (head, body) = request.into_parts();
        let body = body::bytes(body).await?;
        let edit = match body::media_type(&head.headers) {
            MERGE => serde_json::from_slice(&body).map(Edit::Merge),
            OPERATIONS => serde_json::from_slice(&body).map(Edit::Operations),
            STRATEGIC if scope.resource.custom().is_none() => serde_json::from_slice(&body).map(Edit::Strategic),
            STRATEGIC => return Err(Failure::media_type(STRATEGIC, &format!("{MERGE} for a custom resource"))),
            other => return Err(Failure::media_type(other, &format!("{MERGE}, {STRATEGIC}, {OPERATIONS} or {APPLY}"))),
        };
        notes::audit(|facts| facts.sent = facts.wants_sent.then(|| serde_json::from_slice(&body).ok()).flatten());
        edit.map_err(|error| Failure::bad_request(format!("body: {error}: want a patch")))
    }

    /// Applies the edit to the JSON that `old` returns. [`Apply`] carries out a server-side apply.
    pub fn change(&self, scope: &RequestScope, old: impl FnOnce() -> Json) -> Result<Json, ApiError> {
        let new = match self {
            Edit::Replace(object) => Ok(object.clone()),
            Edit::Apply(_) => Err("a server-side apply needs the owners of the fields".into()),
            Edit::Merge(patch) => {
                let mut object = old();
                json_patch::merge(&mut object, patch);
                Ok(object)
            }
            Edit::Strategic(patch) => scope
                .resource
                .built_in_schema()
                .ok_or("this kind takes none".into())
                .and_then(|message| strategic::apply(message, old(), patch.clone())),
            Edit::Operations(list) => operations::run(list, old()),
        };
        new.map_err(|why| ApiError::Invalid(format!("patch: {why}")))
    }

    /// The new state of an object after an update or a patch.
    pub fn update(
        &self,
        scope: &RequestScope,
        call: &Call,
        validation: FieldValidation,
        old: &Object,
    ) -> Result<Object, ApiError> {
        let mut new = self.change(scope, || scope.resource.encode_with_managed_fields(old))?;
        scope.remove_unknown(&mut new, validation, call)?;
        scope.object(new, call)
    }
}

/// A server-side apply.
pub struct Apply<'a> {
    scope: &'a RequestScope,
    call: &'a Call,
    fields: Json,
    writer: Writer,
}

impl<'a> Apply<'a> {
    /// Checks the body of the request, and keeps the part of it that the request can change.
    pub fn new(
        scope: &'a RequestScope,
        call: &'a Call,
        mut fields: Json,
        writer: Writer,
    ) -> Result<Apply<'a>, ApiError> {
        if fields["apiVersion"] != scope.resource.api_version() || fields["kind"] != scope.resource.kind_name() {
            let message = format!(
                "body: want apiVersion {} and kind {}",
                scope.resource.api_version(),
                scope.resource.kind_name()
            );
            return Err(ApiError::Refused { code: 400, message });
        }
        scope.remove_unknown(&mut fields, FieldValidation::Strict, call)?;
        let mut meta = fields["metadata"].as_object().cloned().unwrap_or_default();
        meta.swap_remove("managedFields");
        meta.entry("name").or_insert_with(|| call.name.as_str().into());
        fields["metadata"] = meta.into();
        managed_fields::keep_writable(
            &mut fields,
            scope.resource.kind(),
            Subresource::from_name(call.subresource),
            scope.resource.custom_schema(),
        );
        Ok(Apply { scope, call, fields, writer })
    }

    /// The new state of an object, with the new owners of its fields. `old` is `None` if the object does not exist.
    pub fn onto(&self, old: Option<&Object>) -> Result<Object, ApiError> {
        let Apply { scope, call, fields, writer } = self;
        // Controllers state the uid, so that an apply does not bring back an object that somebody has deleted. But a
        // user may apply the export of another cluster.
        let is_export = writer.manager == "kubectl" && fields["metadata"]["creationTimestamp"].is_string();
        if let Some(uid) =
            fields["metadata"]["uid"].as_str().filter(|uid| old.is_none() && !uid.is_empty() && !is_export)
        {
            return Err(ApiError::Precondition(format!(
                "uid mismatch: the provided object specified uid {uid:.64}, and no existing object was found; leave out \
                 metadata.uid to create a new one"
            )));
        }
        let stored = old.map_or_else(|| json!({}), |old| scope.resource.encode(old));
        let mut record = old.and_then(|old| Owners::parse(&old.meta().managed_fields_json)).unwrap_or_default();
        let merged = record.apply(
            managed_fields::schema(scope.resource.kind(), scope.resource.custom_schema()),
            &stored,
            fields,
            writer,
            call.query.is_on("force"),
        );
        let merged = merged.map_err(|refusal| match refusal {
            Refusal::Conflicts(conflicts) => ApiError::Conflicts(conflicts),
            Refusal::Duplicate(path) => {
                ApiError::Invalid(format!("{}: is in its list twice: want it once", path.trim_start_matches('.')))
            }
        })?;
        let mut object = scope.object(merged, call)?;
        if let Some(meta) = object.meta_mut() {
            meta.managed_fields_json = record.to_text();
        }
        Ok(object)
    }
}
