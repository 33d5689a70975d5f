//! Reads, creates and patches one object for `apply`: over gRPC if minictl has a type for its kind, and otherwise
//! through Kubernetes' HTTP API.

use minipod_client::{ClientError, HttpRequest, Operation};
use minipod_proto::v1::Object;
use minipod_proto::{Kind, defaults, manifest};
use serde_json::{Value, json};

use super::prepared::PreparedManifest;
use crate::connection::Connection;
use crate::error::CliError;
use crate::objects;
use crate::resources::{self, HttpResource};

/// An object as it currently exists on the server.
#[derive(Clone)]
pub struct LiveObject {
    pub object: Object,
    pub json: Value,
}

impl LiveObject {
    fn from_object(object: Object) -> LiveObject {
        LiveObject { json: objects::json(&object), object }
    }

    fn from_json(json: Value) -> Result<LiveObject, CliError> {
        Ok(LiveObject { object: resources::object(&json)?, json })
    }
}

/// The API through which an object is applied.
pub enum Api {
    Grpc(Kind),
    Http(HttpResource),
}

/// Sends the API requests for one object.
pub struct Transport<'a> {
    pub connection: &'a Connection,
    pub field_manager: &'a str,
    pub dry_run: bool,
    pub api: Api,
    pub namespace: &'a str,
    pub name: &'a str,
}

impl Transport<'_> {
    /// The object; `None` if it does not exist.
    pub async fn get(&self) -> Result<Option<LiveObject>, CliError> {
        let live = match &self.api {
            Api::Grpc(kind) => {
                let object = self.connection.client.get_object(*kind, self.namespace, self.name).await;
                object.map(LiveObject::from_object).map_err(CliError::from)
            }
            Api::Http(resource) => {
                let json = resource.get(self.connection, self.namespace, self.name).await;
                json.map_err(CliError::from).and_then(LiveObject::from_json)
            }
        };

        match live {
            // `Invalid` means that the name is invalid. Creation then fails too, but its error lists all validation
            // failures, not only the name.
            Err(CliError::Client(error)) if error.is_not_found() || matches!(error, ClientError::Invalid { .. }) => {
                Ok(None)
            }
            live => live.map(Some),
        }
    }

    /// Creates the object.
    pub async fn create(&self, manifest: &PreparedManifest) -> Result<LiveObject, CliError> {
        let Api::Http(resource) = &self.api else {
            let created = self.connection.client.create_object(manifest.annotated(), self.dry_run).await?;
            return Ok(LiveObject::from_object(created));
        };

        let request = HttpRequest {
            method: "POST",
            path: self.write_path(resource, ""),
            media_type: "application/json",
            body: manifest.annotated_json().to_string(),
        };
        self.send(resource, "create", &request).await
    }

    /// Sends the patch that `manifest` computed for `live`.
    pub async fn patch(
        &self,
        manifest: &PreparedManifest,
        live: &LiveObject,
        patch: Value,
    ) -> Result<LiveObject, CliError> {
        let resource = match &self.api {
            Api::Grpc(kind) => return Ok(self.patch_by_grpc(*kind, live, patch).await?),
            Api::Http(resource) => resource,
        };

        let media_type = match manifest.message {
            Some(_) => "application/strategic-merge-patch+json",
            None => "application/merge-patch+json",
        };
        let path = self.write_path(resource, self.name);
        let request = HttpRequest { method: "PATCH", path, media_type, body: patch.to_string() };

        self.send(resource, "patch", &request).await
    }

    /// gRPC accepts only JSON merge patches. So minictl applies the strategic patch itself, and sends the difference.
    async fn patch_by_grpc(&self, kind: Kind, live: &LiveObject, patch: Value) -> Result<LiveObject, ClientError> {
        let patched = objects::strategic_patch(kind, live.json.clone(), patch)
            .map_err(|problem| invalid_patch(live, vec![problem]))?;
        let object = manifest::from_request(kind, patched.clone())
            .map_err(|problems| invalid_patch(live, problems.list.iter().map(ToString::to_string).collect()))?;

        if with_defaults(&object) == with_defaults(&live.object) {
            return Ok(live.clone());
        }

        let client = &self.connection.client;
        // `patch_object` has no dry run.
        let updated = if self.dry_run {
            client.update_object(object, true).await?
        } else {
            let difference = objects::merge_patch(&live.json, &patched).unwrap_or_else(|| json!({})).to_string();
            client.patch_object(kind, self.namespace, self.name, &difference).await?
        };

        Ok(LiveObject::from_object(updated))
    }

    fn write_path(&self, resource: &HttpResource, name: &str) -> String {
        let parameters = [
            ("fieldManager", self.field_manager),
            ("fieldValidation", "Strict"),
            ("dryRun", if self.dry_run { "All" } else { "" }),
        ];
        resource.path(self.namespace, name, &parameters)
    }

    async fn send(
        &self,
        resource: &HttpResource,
        verb: &'static str,
        request: &HttpRequest,
    ) -> Result<LiveObject, CliError> {
        LiveObject::from_json(resource.send(self.connection, verb, self.name, request).await?)
    }
}

/// The error for a patch that minictl itself finds invalid.
fn invalid_patch(live: &LiveObject, problems: Vec<String>) -> ClientError {
    ClientError::Invalid { operation: Operation::new("patch", objects::name(&live.object)), problems }
}

fn with_defaults(object: &Object) -> Value {
    let mut object = object.clone();
    defaults::apply(&mut object);
    objects::json(&object)
}
