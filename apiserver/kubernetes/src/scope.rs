//! Resolves the resource of a Kubernetes API request, and checks the request body against the URL.

use minipod_apiserver_cache::Filter;
use minipod_apiserver_http::{HttpError, ResourceRequest, notes};
use minipod_apiserver_storage::{error::ApiError, keys};
use minipod_apiserver_write::resource::{ApiResource, CustomVersion};
use minipod_proto::{
    selector::FieldSelector,
    v1::{Object, ObjectMeta},
};
use serde_json::Value as Json;

use crate::decoding::bad_request;

/// A request's resource, with the context needed to build the response.
#[derive(Clone)]
pub struct RequestScope {
    pub resource: ApiResource,
    /// The API servers' addresses, for Table output of nodes.
    pub api_servers: Vec<String>,
}

impl RequestScope {
    /// The scope of a call; `None` if the resource has no stored objects. If the call uses a deprecated version, this
    /// adds a warning to the response.
    pub fn of(call: &ResourceRequest, served: Option<CustomVersion>) -> Option<RequestScope> {
        let resource = match served {
            Some(custom) => {
                notes::add(|notes| notes.warnings.extend(custom.version().warning.clone()));
                ApiResource::Custom(custom)
            }
            None => {
                let is_meant =
                    |other: &&ApiResource| other.api_version() == call.api_version && other.plural() == call.resource;
                call.kind().map(ApiResource::from).or_else(|| ApiResource::CONVERTED.iter().find(is_meant).cloned())?
            }
        };
        Some(RequestScope { resource, api_servers: Vec::new() })
    }

    /// The key of the object that a call refers to.
    pub fn key(&self, call: &ResourceRequest) -> Result<String, ApiError> {
        let key = match self.resource.custom() {
            Some(served) => keys::custom_key(&served.key_prefix(), &call.namespace, &call.name),
            None => keys::object_key(self.resource.kind(), &call.namespace, &call.name),
        };

        // A `get` or a `delete` with an invalid name returns `NotFound`: no such object can exist, and clients check
        // for an object before they create it.
        let collection = self.resource.custom().map(CustomVersion::key_prefix).unwrap_or_default();
        key.map_err(|error| {
            if matches!(call.verb, "get" | "delete") {
                ApiError::NotFound { kind: self.resource.kind(), key: collection + &call.name }
            } else {
                error
            }
        })
    }

    /// The filter for a request's namespace and selectors. *Documents* are objects that are stored as JSON.
    pub fn filter(&self, call: &ResourceRequest) -> Result<Filter, ApiError> {
        let mut fields = call.field_selector();
        if let ApiResource::EventsV1 = self.resource {
            fields = with_fields_of_core_events(&fields);
        }

        let fields = match self.resource.custom_schema() {
            Some(version) => {
                let paths: Vec<&str> = version.selectable.iter().map(String::as_str).collect();
                FieldSelector::parse_for_documents(self.resource.kind(), &fields, &paths)
            }
            None => FieldSelector::parse(self.resource.kind(), &fields),
        };
        let mut filter = Filter::with_fields(self.resource.kind(), "", call.query.text("labelSelector"), fields)?;

        // An invalid namespace name matches nothing. It contains no slash, so it cannot reach other namespaces' keys.
        filter.namespace.clone_from(&call.namespace);
        Ok(Filter { collection: self.resource.custom().map(CustomVersion::key_prefix).unwrap_or_default(), ..filter })
    }

    /// Converts a write error into the HTTP error for the client. `name` is the object's name.
    pub fn failure(&self, error: ApiError, name: &str) -> HttpError {
        // Rejections by webhooks and admission policies keep their own wording.
        let lacks_name =
            matches!(error, ApiError::Forbidden(_) | ApiError::ForbiddenBecause { .. } | ApiError::Precondition(_));
        let failure = HttpError::of_write(error, (self.resource.group(), self.resource.kind_name()), name);
        if lacks_name { failure.with_object(self.resource.group(), self.resource.plural(), name) } else { failure }
    }

    /// Warns a reader if minipod stores objects of this kind but does not act on them.
    pub fn warn_reader(&self) {
        notes::add(|notes| notes.warnings.extend(self.resource.kind().idle_warning()));
    }

    /// Parses a client's JSON into an object. Unknown fields must already be removed. The object gets the namespace of
    /// the URL. Its `apiVersion`, kind, namespace and name must not differ from those in the URL.
    pub fn object(&self, mut json: Json, call: &ResourceRequest) -> Result<Object, ApiError> {
        let differs = |field: &str, wanted: &str| bad_request(format!("{field}: want {wanted:?}, as in the URL"));
        let fields = json.as_object_mut().ok_or_else(|| ApiError::invalid_field("patch", "its result is no object"))?;
        for (name, wanted) in [("apiVersion", self.resource.api_version()), ("kind", self.resource.kind_name())] {
            let sent = fields.insert(name.into(), wanted.into());
            if sent.is_some_and(|found| !found.is_null() && found != "" && found != wanted) {
                return Err(differs(name, wanted));
            }
        }

        let mut object = self.resource.decode(json).map_err(ApiError::Invalid)?;
        let ObjectMeta { namespace, name, .. } = object.meta();
        if !call.namespace.is_empty() && !namespace.is_empty() && *namespace != call.namespace {
            return Err(differs("metadata.namespace", &call.namespace));
        }
        if !call.name.is_empty() && *name != call.name {
            return Err(differs("metadata.name", &call.name));
        }

        if let Some(meta) = object.meta_mut() {
            meta.namespace.clone_from(&call.namespace);
            if meta.resource_version == "0" {
                meta.resource_version.clear();
            }
        }

        Ok(object)
    }
}

/// Renames the fields in an `events.k8s.io` selector to their core group equivalents. Values must not change, because
/// an RBAC role may allow only one object name.
fn with_fields_of_core_events(selector: &str) -> String {
    let rename = |term: &str| match term.split_once('=') {
        // With a backslash before the `=`, this is the rest of a value that has a comma.
        Some((field, value)) if !field.contains('\\') => {
            let field = field.replace("regarding.", "involvedObject.");
            format!("{}={value}", field.replace("reportingController", "reportingComponent"))
        }
        _ => term.to_owned(),
    };
    selector.split(',').map(rename).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_fields_of_a_selector_for_events_are_renamed() {
        for (given, wanted) in [
            ("", ""),
            ("regarding.name=a,reportingController!=b", "involvedObject.name=a,reportingComponent!=b"),
            ("metadata.name=regarding.1", "metadata.name=regarding.1"),
            (r"reason=a\,regarding.b\=c", r"reason=a\,regarding.b\=c"),
        ] {
            assert_eq!(with_fields_of_core_events(given), wanted);
        }
    }
}
