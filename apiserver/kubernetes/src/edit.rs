//! Makes the new state of an object from the body of a request, which is the whole object or a patch. The result is
//! checked as strictly as a manifest.

use json_patch::PatchOperation;
use minipod_apiserver_http::{
    Call, Failure,
    body::{self, APPLY},
    notes, operations,
};
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::registry::{Changed, owners};
use minipod_kube_schema::{
    owners::{Owners, Refusal, Writer},
    strategic,
};
use minipod_proto::v1::Object;
use serde_json::{Value as Json, json};

use crate::{
    Request,
    target::{Target, Unknown},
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
    pub async fn read(target: &Target, kind: &str, call: &Call, request: Request) -> Result<Edit, Failure> {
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
            STRATEGIC if target.served.is_none() => serde_json::from_slice(&body).map(Edit::Strategic),
            STRATEGIC => return Err(Failure::media_type(STRATEGIC, &format!("{MERGE} for a custom resource"))),
            other => return Err(Failure::media_type(other, &format!("{MERGE}, {STRATEGIC}, {OPERATIONS} or {APPLY}"))),
        };
        notes::audit(|facts| facts.sent = facts.wants_sent.then(|| serde_json::from_slice(&body).ok()).flatten());
        edit.map_err(|error| Failure::bad_request(format!("body: {error}: want a patch")))
    }

    /// Applies the edit to the JSON that `old` returns. A server-side apply is treated as a merge patch here, which is
    /// correct only for scalar fields.
    pub fn change(&self, target: &Target, old: impl FnOnce() -> Json) -> Result<Json, ApiError> {
        let new = match self {
            Edit::Replace(object) => Ok(object.clone()),
            Edit::Merge(patch) | Edit::Apply(patch) => {
                let mut object = old();
                json_patch::merge(&mut object, patch);
                Ok(object)
            }
            Edit::Strategic(patch) => target
                .message()
                .ok_or("this kind takes none".into())
                .and_then(|message| strategic::apply(message, old(), patch.clone())),
            Edit::Operations(list) => operations::run(list, old()),
        };
        new.map_err(|why| ApiError::Invalid(format!("patch: {why}")))
    }

    /// The new state of an object after an update or a patch.
    pub fn update(&self, target: &Target, call: &Call, unknown: Unknown, old: &Object) -> Result<Object, ApiError> {
        let with_owners = || {
            let mut json = target.json(old);
            if let Ok(record) = serde_json::from_str(&old.meta().managed_fields_json) {
                json["metadata"]["managedFields"] = record;
            }
            json
        };
        let mut new = self.change(target, with_owners)?;
        target.remove_unknown(&mut new, unknown, call)?;
        target.object(new, call)
    }
}

/// A server-side apply.
pub struct Apply<'a> {
    target: &'a Target,
    call: &'a Call,
    fields: Json,
    writer: Writer,
}

impl<'a> Apply<'a> {
    /// Checks the body of the request, and keeps the part of it that the request can change.
    pub fn new(target: &'a Target, call: &'a Call, body: &Json, writer: Writer) -> Result<Apply<'a>, ApiError> {
        let mut fields = body.clone();
        if fields["apiVersion"] != target.api_version() || fields["kind"] != target.name() {
            let message = format!("body: want apiVersion {} and kind {}", target.api_version(), target.name());
            return Err(ApiError::Refused { code: 400, message });
        }
        target.remove_unknown(&mut fields, Unknown::Refuse, call)?;
        let mut meta = fields["metadata"].as_object().cloned().unwrap_or_default();
        let part = Changed::by(call.subresource);
        meta.retain(|name, _| {
            name != "managedFields"
                && (part != Changed::Status || matches!(name.as_str(), "name" | "uid" | "resourceVersion"))
        });
        meta.entry("name").or_insert_with(|| call.name.as_str().into());
        owners::keep_part(&mut fields, part, target.custom());
        fields["metadata"] = meta.into();
        Ok(Apply { target, call, fields, writer })
    }

    /// The new state of an object, with the new owners of its fields. `old` is `None` if the object does not exist.
    pub fn onto(&self, old: Option<&Object>) -> Result<Object, ApiError> {
        let Apply { target, call, fields, writer } = self;
        let stored = old.map_or_else(|| json!({}), |old| target.json(old));
        let mut record = old.and_then(|old| Owners::parse(&old.meta().managed_fields_json)).unwrap_or_default();
        let merged = record.apply(
            owners::schema(target.kind, target.custom()),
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
        let mut object = target.object(merged, call)?;
        object.meta_mut().into_iter().for_each(|meta| meta.managed_fields_json = record.to_text());
        Ok(object)
    }
}
