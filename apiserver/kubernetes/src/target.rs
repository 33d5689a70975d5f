//! Describes the objects that a call is about (its `Target`). Converts a stored object into the JSON of the client's
//! resource, and back.
//!
//! Most resources show their objects as they are stored. There are two exceptions. A custom resource is shown in the
//! version that the client asks for. `events.k8s.io` shows the Events of the core group, with other names for some
//! fields.

use minipod_apiserver_cache::Filter;
use minipod_apiserver_custom::Version;
use minipod_apiserver_http::{Call, Failure, Query, notes};
use minipod_apiserver_storage::{error::ApiError, keys};
use minipod_apiserver_write::extensions::{Attempt, Operation, Served};
use minipod_identity::User;
use minipod_kube_schema::{Message, Trail, check};
use minipod_proto::{
    Kind, manifest,
    selector::FieldSelector,
    v1::{Object, ObjectMeta},
};
use serde_json::Value as Json;

/// The group and version of the newer resource for Events.
pub const NEW_EVENTS: &str = "events.k8s.io/v1";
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

/// The objects of a resource.
#[derive(Clone)]
pub struct Target {
    /// The kind under which the objects are stored.
    pub kind: Kind,
    /// For custom resources: the version that the client uses.
    pub served: Option<Served>,
    /// For the table of nodes: the addresses of the API servers.
    pub api_servers: Vec<String>,
    is_new_event: bool,
}

/// The way in which the server treats a field that the schema lacks. The query parameter `fieldValidation` selects it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unknown {
    Refuse,
    /// The field is left out, and the answer has a warning.
    Warn,
    /// The field is left out.
    Ignore,
}

impl Unknown {
    pub fn wanted(query: &Query) -> Result<Unknown, Failure> {
        match query.text("fieldValidation") {
            "Strict" => Ok(Unknown::Refuse),
            "" | "Warn" => Ok(Unknown::Warn),
            "Ignore" => Ok(Unknown::Ignore),
            other => Err(Failure::found("fieldValidation", other, "Strict, Warn or Ignore")),
        }
    }
}

impl Target {
    /// The target of a call; `None` if the resource has no stored objects. If the call uses a deprecated version, this
    /// adds a warning to the answer.
    pub fn of(call: &Call, served: Option<Served>) -> Option<Target> {
        let is_new_event = call.api_version == NEW_EVENTS;
        notes::add(|notes| notes.warnings.extend(served.as_ref().and_then(|served| served.version().warning.clone())));
        let kind =
            served.as_ref().map(|_| Kind::Custom).or(is_new_event.then_some(Kind::Event)).or_else(|| call.kind())?;
        Some(Target { kind, served, api_servers: Vec::new(), is_new_event })
    }

    /// The client's version of a custom kind; `None` for a built-in kind.
    pub fn custom(&self) -> Option<&Version> {
        self.served.as_ref().map(Served::version)
    }

    pub fn api_version(&self) -> &str {
        self.custom().map_or(if self.is_new_event { NEW_EVENTS } else { self.kind.api_version() }, |version| {
            &version.api_version
        })
    }

    /// The name of the kind.
    pub fn name(&self) -> &str {
        self.served.as_ref().map_or(self.kind.name(), |served| served.definition.kind())
    }

    /// The schema, unless the kind is a custom one.
    pub fn message(&self) -> Option<&'static Message> {
        Message::of_kind(self.api_version(), self.name()).filter(|_| self.served.is_none())
    }

    /// Whether the client sees the fields under the names that the stored object has.
    pub fn is_as_stored(&self) -> bool {
        !self.is_new_event
    }

    /// The key of the object that a call names.
    pub fn key(&self, call: &Call) -> Result<String, ApiError> {
        let key = match &self.served {
            Some(served) => keys::custom_key(&served.collection(), &call.namespace, &call.name),
            None => keys::object_key(self.kind, &call.namespace, &call.name),
        };
        // A `get` with an invalid name is answered with `NotFound`: no such object can exist, and clients check for an
        // object before they create it.
        let collection = self.served.as_ref().map(Served::collection).unwrap_or_default();
        key.map_err(|error| {
            if call.verb == "get" {
                ApiError::NotFound { kind: self.kind, key: collection + &call.name }
            } else {
                error
            }
        })
    }

    /// The filter for the namespace and the selectors of a call.
    pub fn filter(&self, call: &Call) -> Result<Filter, ApiError> {
        let mut fields = call.field_selector();
        if self.is_new_event {
            fields =
                fields.replace("regarding.", "involvedObject.").replace("reportingController", "reportingComponent");
        }
        let fields = match self.custom() {
            Some(version) => {
                let paths: Vec<&str> = version.selectable.iter().map(String::as_str).collect();
                FieldSelector::parse_for_documents(self.kind, &fields, &paths)
            }
            None => FieldSelector::parse(self.kind, &fields),
        };
        let filter = Filter::with_fields(self.kind, &call.namespace, call.query.text("labelSelector"), fields)?;
        Ok(Filter { collection: self.served.as_ref().map(Served::collection).unwrap_or_default(), ..filter })
    }

    /// Describes a write for the webhooks.
    pub fn attempt<'a>(&'a self, user: &'a User, operation: Operation, call: &Call) -> Result<Attempt<'a>, Failure> {
        let (served, subresource, dry_run) = (self.served.as_ref(), call.subresource, call.query.is_dry_run()?);
        notes::audit(|facts| facts.is_dry_run |= dry_run);
        Ok(Attempt { user, operation, kind: self.kind, served, subresource, dry_run })
    }

    /// Converts the error of a write into the failure for the client. `name` is the object's name.
    pub fn failure(&self, error: ApiError, name: &str) -> Failure {
        Failure::of_write(error, (self.api_version().split_once('/').map_or("", |(group, _)| group), self.name()), name)
    }

    /// As [`Target::warn_if_idle`], for a read.
    pub fn warn_reader(&self) {
        notes::add(|notes| notes.warnings.extend(minipod_columns::warning(self.kind)));
    }

    /// Adds a warning to the answer if minipod stores objects of this kind but does not act on them.
    pub fn warn_if_idle(&self) {
        notes::add(|notes| notes.warnings.extend(self.kind.idle_warning()));
    }

    /// The client's JSON of an object, without `managedFields`.
    pub fn json(&self, object: &Object) -> Json {
        let mut json = object.to_json();
        self.rename(&mut json, |(new, core)| (core, new));
        (json["apiVersion"], json["kind"]) = (self.api_version().into(), self.name().into());
        json
    }

    fn rename(&self, json: &mut Json, direction: fn((&'static str, &'static str)) -> (&'static str, &'static str)) {
        let Some(fields) = json.as_object_mut().filter(|_| self.is_new_event) else { return };
        for (from, to) in EVENT_FIELDS.map(direction) {
            let value = fields.swap_remove(from);
            fields.extend(value.map(|value| (to.to_owned(), value)));
        }
    }

    /// Removes the fields that the schema lacks from a client's JSON.
    pub fn remove_unknown(&self, json: &mut Json, unknown: Unknown, call: &Call) -> Result<(), ApiError> {
        let mut trail = Trail::default();
        self.custom().into_iter().for_each(|version| version.remove_unknown(&mut trail, json));
        self.message().into_iter().for_each(|message| check::remove_unknown(&mut trail, message, json));
        // An object from a newer cluster may have unknown fields in its status. They are not reported if the write
        // ignores the status anyway.
        let takes_status = call.subresource == "status" || self.served.is_some();
        let problems = trail.problems.iter().filter(|problem| takes_status || !problem.path.starts_with("status."));
        let texts: Vec<String> = problems.map(ToString::to_string).collect();
        match unknown {
            Unknown::Refuse if !texts.is_empty() => {
                return Err(ApiError::Refused { code: 400, message: texts.join("; ") });
            }
            Unknown::Warn => {
                notes::add(|notes| notes.warnings.extend(texts.iter().map(|text| format!("{text} (left out)"))))
            }
            _ => {}
        }
        Ok(())
    }

    /// Parses a client's JSON into an object. Unknown fields must already be removed. The object gets the namespace of
    /// the URL. Its `apiVersion`, kind, namespace and name must not differ from those in the URL.
    pub fn object(&self, mut json: Json, call: &Call) -> Result<Object, ApiError> {
        let differs = |field: &str, wanted: &str| ApiError::Refused {
            code: 400,
            message: format!("{field}: want {wanted:?}, as in the URL"),
        };
        self.rename(&mut json, |names| names);
        let fields = json.as_object_mut().ok_or_else(|| ApiError::Invalid("patch: its result is no object".into()))?;
        for (name, wanted) in [("apiVersion", self.api_version()), ("kind", self.name())] {
            if fields.insert(name.into(), wanted.into()).is_some_and(|found| !found.is_null() && found != wanted) {
                return Err(differs(name, wanted));
            }
        }
        let record =
            fields.get_mut("metadata").and_then(Json::as_object_mut).and_then(|meta| meta.swap_remove("managedFields"));
        let mut object =
            manifest::from_request(self.kind, json).map_err(|problems| ApiError::Invalid(problems.to_string()))?;
        if let (Some(document), Some(served)) = (object.as_document_mut(), &self.served) {
            document.collection = served.collection();
        }
        let ObjectMeta { namespace, name, .. } = object.meta();
        if !call.namespace.is_empty() && !namespace.is_empty() && *namespace != call.namespace {
            return Err(differs("metadata.namespace", &call.namespace));
        }
        if !call.name.is_empty() && *name != call.name {
            return Err(differs("metadata.name", &call.name));
        }
        if let Some(meta) = object.meta_mut() {
            meta.namespace.clone_from(&call.namespace);
            // An empty `managedFields` list keeps the stored list, as in Kubernetes.
            meta.managed_fields_json =
                record.filter(|record| !record[0].is_null()).map(|record| record.to_string()).unwrap_or_default();
        }
        Ok(object)
    }
}
