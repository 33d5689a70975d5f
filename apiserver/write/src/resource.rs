//! The *resources* of the API: the names and versions under which clients, webhooks and policies see stored objects.

use std::sync::Arc;

use minipod_apiserver_custom::{Definition, Version};
use minipod_kube_schema::{Message, ProblemCollector, check};
use minipod_proto::{
    Kind, autoscaler_v1,
    manifest::{self, Problem, Problems},
    v1::{Object, ObjectMeta},
};
use serde_json::Value as Json;

/// The group and version of the newer resource for Events.
const EVENTS_V1: &str = "events.k8s.io/v1";
/// The fields that have two names, as (name in `events.k8s.io`, name in the core group).
const EVENT_FIELDS: [(&str, &str); 7] = [
    ("regarding", "involvedObject"),
    ("note", "message"),
    ("reportingController", "reportingComponent"),
    ("deprecatedSource", "source"),
    ("deprecatedFirstTimestamp", "firstTimestamp"),
    ("deprecatedLastTimestamp", "lastTimestamp"),
    ("deprecatedCount", "count"),
];

/// One version of a kind.
#[derive(Debug, Clone)]
pub enum ApiResource {
    /// A kind in the version in which it is stored.
    BuiltIn(Kind),
    /// The Events of the core group as `events.k8s.io` shows them, with other names for some fields.
    EventsV1,
    /// The HorizontalPodAutoscalers as `autoscaling/v1` shows them.
    AutoscalerV1,
    /// A version of a custom kind. The methods below expect objects that are converted to it.
    Custom(CustomVersion),
}

impl From<Kind> for ApiResource {
    fn from(kind: Kind) -> ApiResource {
        ApiResource::BuiltIn(kind)
    }
}

impl ApiResource {
    /// The versions of built-in kinds that are served but not stored.
    pub const CONVERTED: &[ApiResource] = &[ApiResource::EventsV1, ApiResource::AutoscalerV1];

    /// The kind under which the objects are stored.
    pub fn kind(&self) -> Kind {
        match self {
            ApiResource::BuiltIn(kind) => *kind,
            ApiResource::EventsV1 => Kind::Event,
            ApiResource::AutoscalerV1 => Kind::HorizontalPodAutoscaler,
            ApiResource::Custom(_) => Kind::Custom,
        }
    }

    /// The version of a custom kind; `None` for a built-in kind.
    pub fn custom(&self) -> Option<&CustomVersion> {
        if let ApiResource::Custom(custom) = self { Some(custom) } else { None }
    }

    /// The schema and the subresources of a custom kind; `None` for a built-in kind.
    pub fn custom_schema(&self) -> Option<&Version> {
        self.custom().map(CustomVersion::version)
    }

    /// The schema of a built-in kind; `None` for a custom kind.
    pub fn built_in_schema(&self) -> Option<&'static Message> {
        match self {
            ApiResource::BuiltIn(kind) => Message::of(*kind),
            ApiResource::EventsV1 | ApiResource::AutoscalerV1 => Message::of_kind(self.api_version(), self.kind_name()),
            ApiResource::Custom(_) => None,
        }
    }

    /// The field `apiVersion` of the objects.
    pub fn api_version(&self) -> &str {
        match self {
            ApiResource::BuiltIn(kind) => kind.api_version(),
            ApiResource::EventsV1 => EVENTS_V1,
            ApiResource::AutoscalerV1 => autoscaler_v1::API_VERSION,
            ApiResource::Custom(custom) => &custom.version().api_version,
        }
    }

    /// The API group; empty for the core group.
    pub fn group(&self) -> &str {
        self.api_version().split_once('/').map_or("", |(group, _)| group)
    }

    /// The version without its group, such as `v1`.
    pub fn version(&self) -> &str {
        self.api_version().rsplit('/').next().unwrap_or_default()
    }

    /// The field `kind` of the objects.
    pub fn kind_name(&self) -> &str {
        self.custom().map_or(self.kind().name(), |custom| custom.definition.kind())
    }

    /// The name in URLs, RBAC roles and admission rules.
    pub fn plural(&self) -> &str {
        self.custom().map_or(self.kind().plural(), |custom| custom.definition.plural())
    }

    /// Whether the objects belong to a namespace.
    pub fn is_namespaced(&self) -> bool {
        self.custom().map_or(self.kind().namespaced(), |custom| custom.definition.is_namespaced)
    }

    /// This resource first, and then the resources that show the same objects.
    pub fn with_equivalents(&self) -> Vec<ApiResource> {
        let mut all = vec![self.clone()];
        match self {
            ApiResource::BuiltIn(Kind::Event) => all.push(ApiResource::EventsV1),
            ApiResource::BuiltIn(Kind::HorizontalPodAutoscaler) => all.push(ApiResource::AutoscalerV1),
            ApiResource::BuiltIn(_) => {}
            ApiResource::EventsV1 | ApiResource::AutoscalerV1 => all.push(self.kind().into()),
            ApiResource::Custom(custom) => all.extend(CustomVersion::all(&custom.definition).map(ApiResource::Custom)),
        }
        all
    }

    /// The JSON of an object, without `managedFields`.
    pub fn encode(&self, object: &Object) -> Json {
        self.encode_json(object.to_json())
    }

    /// Same as [`ApiResource::encode`], for the JSON form of the stored object.
    pub(crate) fn encode_json(&self, mut json: Json) -> Json {
        match self {
            ApiResource::EventsV1 => rename_fields(&mut json, EVENT_FIELDS.map(|(new, core)| (core, new))),
            ApiResource::AutoscalerV1 => autoscaler_v1::from_v2(&mut json),
            ApiResource::BuiltIn(_) | ApiResource::Custom(_) => {}
        }
        json["apiVersion"] = self.api_version().into();
        json["kind"] = self.kind_name().into();
        json
    }

    /// The JSON of an object, with `managedFields`.
    pub fn encode_with_managed_fields(&self, object: &Object) -> Json {
        with_managed_fields(self.encode(object), object.meta())
    }

    /// Removes the fields that the schema lacks, and returns an error for each.
    pub fn remove_unknown_fields(&self, json: &mut Json) -> Vec<Problem> {
        let mut trail = ProblemCollector::default();
        if let Some(schema) = self.custom_schema() {
            schema.remove_unknown(&mut trail, json);
        } else if let Some(schema) = self.built_in_schema() {
            check::remove_unknown(&mut trail, schema, json);
        }

        if self.kind() == Kind::CustomResourceDefinition {
            minipod_apiserver_custom::definition::remove_unknown_keywords(&mut trail, json);
        }
        trail.problems
    }

    /// Creates an object from its JSON, whose unknown fields must already be removed.
    ///
    /// # Errors
    /// The values of the wrong type, and the fields that minipod does not support.
    pub fn decode(&self, mut json: Json) -> Result<Object, Problems> {
        match self {
            ApiResource::EventsV1 => rename_fields(&mut json, EVENT_FIELDS),
            ApiResource::AutoscalerV1 => autoscaler_v1::to_v2(&mut json),
            ApiResource::BuiltIn(_) | ApiResource::Custom(_) => {}
        }

        let metadata = json.get_mut("metadata").and_then(Json::as_object_mut);
        // An empty list counts as none, and so keeps the stored list, as in Kubernetes.
        let record = metadata.and_then(|fields| fields.swap_remove("managedFields")).filter(|list| !list[0].is_null());
        let mut object = manifest::from_request(self.kind(), json)?;
        if let (Some(document), Some(custom)) = (object.as_document_mut(), self.custom()) {
            document.collection = custom.key_prefix();
        }
        if let (Some(meta), Some(record)) = (object.meta_mut(), record) {
            meta.managed_fields_json = record.to_string();
        }

        Ok(object)
    }
}

pub(crate) fn with_managed_fields(mut json: Json, meta: &ObjectMeta) -> Json {
    if let Ok(record) = serde_json::from_str(&meta.managed_fields_json) {
        json["metadata"]["managedFields"] = record;
    }
    json
}

fn rename_fields(json: &mut Json, names: [(&str, &str); 7]) {
    let Some(fields) = json.as_object_mut() else { return };
    for (from, to) in names {
        if let Some(value) = fields.swap_remove(from) {
            fields.insert(to.to_owned(), value);
        }
    }
}

/// One version of a custom kind.
#[derive(Debug, Clone)]
pub struct CustomVersion {
    /// The definition of the kind.
    pub definition: Arc<Definition>,
    position: usize,
}

impl CustomVersion {
    /// The versions of a kind that clients can use.
    pub fn all(definition: &Arc<Definition>) -> impl Iterator<Item = CustomVersion> {
        let all = (0..definition.versions.len())
            .map(|position| CustomVersion { definition: Arc::clone(definition), position });
        all.filter(|served| served.version().is_served)
    }

    /// The version.
    pub fn version(&self) -> &Version {
        &self.definition.versions[self.position]
    }

    /// The version of the same kind in which objects are stored.
    #[must_use]
    pub fn storage_version(&self) -> CustomVersion {
        CustomVersion { definition: Arc::clone(&self.definition), position: self.definition.stored }
    }

    /// The version with this `apiVersion`, served or not. If the definition lacks it, the storage version.
    pub(crate) fn named_or_storage(definition: Arc<Definition>, api_version: &str) -> CustomVersion {
        CustomVersion { position: definition.position(api_version).unwrap_or(definition.stored), definition }
    }

    /// The prefix of the keys of this kind's objects: `GROUP/PLURAL/`.
    pub fn key_prefix(&self) -> String {
        format!("{}/{}/", self.definition.group, self.definition.plural())
    }

    /// The name of the CustomResourceDefinition.
    pub fn name(&self) -> String {
        format!("{}.{}", self.definition.plural(), self.definition.group)
    }
}
