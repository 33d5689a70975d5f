//! The `scale` subresource: reads and sets the replica count of a workload or custom resource. Updates go through the
//! normal write pipeline (`chain`).

use minipod_apiserver_http::{HttpError, HttpResponse, ResourceRequest, response};
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::{extensions::scale, request::Operation};
use minipod_kube_schema::text;
use minipod_proto::v1::Object;
use serde_json::{Value as Json, json};

use crate::{KubernetesApi, Request, edit::Edit, scope::RequestScope, write::WriteParams};

impl KubernetesApi {
    pub(super) async fn scale(
        &self,
        scope: &RequestScope,
        call: &ResourceRequest,
        request: Request,
    ) -> Result<HttpResponse, HttpError> {
        let object = if call.verb == "get" {
            self.read(scope, call).await?
        } else {
            let params = WriteParams::read(call, &request)?;
            let (edit, _) = Edit::read(scope, "Scale", call, request).await?;
            self.set_replicas(scope, call, &params, &edit).await.map_err(|error| scope.failure(error, &call.name))?
        };
        Ok(response::json(200, &scale::of(&object, &scope.resource)))
    }

    async fn set_replicas(
        &self,
        scope: &RequestScope,
        call: &ResourceRequest,
        params: &WriteParams,
        edit: &Edit,
    ) -> Result<Object, ApiError> {
        if let Edit::Apply(applied) = edit {
            let (_, object) = self.apply(scope, call, params, as_fields_of_object(scope, applied)?).await?;
            return Ok(object);
        }

        let scaled = |old: &Object| {
            let wanted = edit.change(scope, || scale::of(old, &scope.resource))?;
            let mut new = scale::with_replicas(old, &scope.resource, scale::replicas(&wanted)?);
            if let Some(meta) = new.meta_mut() {
                text(&wanted["metadata"]["uid"]).clone_into(&mut meta.uid);
                text(&wanted["metadata"]["resourceVersion"]).clone_into(&mut meta.resource_version);
            }
            Ok(new)
        };
        self.chain.update(&params.request(Operation::Update, scope), &scope.key(call)?, &scaled).await
    }
}

/// Converts a server-side apply of a `Scale` into an apply of the object's own replica field, so that field ownership
/// is respected.
fn as_fields_of_object(scope: &RequestScope, applied: &Json) -> Result<Json, ApiError> {
    let mut fields = match applied["spec"]["replicas"] {
        Json::Null => json!({}),
        _ => scale::patch(&scope.resource, scale::replicas(applied)?),
    };
    fields["apiVersion"] = scope.resource.api_version().into();
    fields["kind"] = scope.resource.kind_name().into();

    let mut metadata = applied["metadata"].as_object().cloned().unwrap_or_default();
    metadata.retain(|name, _| name == "uid" || name == "resourceVersion");
    fields["metadata"] = metadata.into();
    Ok(fields)
}
