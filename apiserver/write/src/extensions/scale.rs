//! Represents an object as a `Scale`, which clients, webhooks and policies get for the subresource `scale`.

use minipod_apiserver_custom::Scale;
use minipod_apiserver_storage::error::ApiError;
use minipod_decisions::autoscaler::{self, Reference};
use minipod_kube_schema::rules::{at, pod_selector};
use minipod_proto::{Kind, problem::Problem, v1::Object};
use serde_json::{Value as Json, json};

use super::Extensions;
use crate::resource::{ApiResource, CustomVersion};

impl Extensions {
    /// A version of the custom kind that an autoscaler refers to.
    ///
    /// # Errors
    /// When no CRD has that kind.
    pub fn custom_kind(&self, object: &Reference) -> Result<CustomVersion, String> {
        let Reference { kind, .. } = object;
        let group = object.group();
        let is_meant = |served: &CustomVersion| served.definition.group == group && served.definition.kind() == kind;
        let found = self.custom_versions().into_iter().find(is_meant);
        found.ok_or_else(|| format!("no matches for kind {kind:?} in group {group:?}"))
    }

    /// The resource through which an autoscaler reads and sets the replicas of an object. It prefers the object's own
    /// version, which needs no conversion.
    ///
    /// # Errors
    /// When no version of a custom kind has the subresource `scale`.
    pub fn scalable(&self, kind: Kind, key: &str) -> Result<ApiResource, String> {
        let has_scale = |resource: &ApiResource| {
            resource.custom_schema().map_or(kind != Kind::Custom, |version| version.scale.is_some())
        };
        let found = self.resource_of(kind, key).with_equivalents().into_iter().find(has_scale);
        found.ok_or_else(|| "the workload has no scale: want subresources.scale in its CustomResourceDefinition".into())
    }

    /// The scale of a custom resource, for an autoscaler in `namespace`.
    ///
    /// # Errors
    /// When the namespace has no such object, the kind has no scale, or the conversion fails.
    pub async fn custom_scale(&self, namespace: &str, workload: &Reference) -> Result<autoscaler::Scale, String> {
        let kind = self.custom_kind(workload)?;
        let key = format!("{}{namespace}/{}", kind.key_prefix(), workload.name);
        let entry = self.registry.cache.get(Kind::Custom, &key);
        let entry = entry.ok_or_else(|| format!("{} {:?} not found in this namespace", kind.name(), workload.name))?;
        let resource = self.scalable(Kind::Custom, &key)?;
        let object = self.convert_one(resource.custom(), entry.object.clone()).await;
        let object = object.map_err(|error| error.to_string())?;
        Ok(autoscaler::Scale::of_custom(&object, &of(&object, &resource)))
    }
}

/// The fields of a kind that its `Scale` shows.
fn paths(resource: &ApiResource) -> Scale {
    let usual = || Scale { wanted: "spec.replicas".into(), present: "status.replicas".into(), selector: String::new() };
    resource.custom_schema().and_then(|schema| schema.scale.clone()).unwrap_or_else(usual)
}

/// The `Scale` of an object.
pub fn of(object: &Object, resource: &ApiResource) -> Json {
    of_json(object.to_json(), resource)
}

pub(super) fn of_json(mut json: Json, resource: &ApiResource) -> Json {
    let paths = paths(resource);
    let count = |path: &str| at(&json, path).as_i64().unwrap_or(0);
    let mut status = json!({"replicas": count(&paths.present)});
    let selector = match resource.kind() {
        Kind::Custom => at(&json, &paths.selector).as_str().map(str::to_owned),
        kind => pod_selector(kind, &json["spec"]).ok().map(|selector| selector.to_string()),
    };
    if let Some(selector) = selector {
        status["selector"] = selector.into();
    }

    let spec = json!({"replicas": count(&paths.wanted)});
    let mut metadata = json["metadata"].take();
    if let Some(fields) = metadata.as_object_mut() {
        fields.retain(|name, _| {
            matches!(&**name, "name" | "namespace" | "uid" | "resourceVersion" | "creationTimestamp")
        });
    }

    json!({"kind": "Scale", "apiVersion": "autoscaling/v1", "metadata": metadata, "spec": spec, "status": status})
}

/// The number of replicas that a `Scale` specifies. Go omits a 0.
///
/// # Errors
/// When the value is not a valid replica count.
pub fn replicas(scale: &Json) -> Result<i32, ApiError> {
    let wanted = &scale["spec"]["replicas"];
    let count = if wanted.is_null() { Some(0) } else { wanted.as_u64().and_then(|count| count.try_into().ok()) };
    count.ok_or_else(|| ApiError::invalid([Problem::found_unquoted("spec.replicas", wanted, "want 0 or more")]))
}

/// The merge patch that gives an object of this resource a number of replicas.
pub fn patch(resource: &ApiResource, replicas: i32) -> Json {
    paths(resource).wanted.rsplit('.').fold(json!(replicas), |inner, name| json!({name: inner}))
}

/// A copy of an object with another number of replicas.
pub fn with_replicas(object: &Object, resource: &ApiResource, replicas: i32) -> Object {
    let mut scaled = object.clone();
    if let Some(document) = scaled.as_document_mut() {
        let mut json = document.to_json();
        json_patch::merge(&mut json, &patch(resource, replicas));
        document.set_content(json);
    }
    scaled
}
