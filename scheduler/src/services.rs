//! Reads Services. The scheduler needs only their selectors, to spread the pods of a Service.

use std::collections::BTreeMap;

use minipod_api_types::ParsedContent;
use minipod_client::cache::Delta;
use minipod_proto::{Kind, Resource};

use crate::plan::{Event, ServiceSelector};
use crate::storage_watch::Watched;

/// A Service, wrapped for use with a reflector. Its `document` is the JSON-encoded object.
pub(crate) type Service = Watched<{ Kind::Service as usize }>;

/// Converts a Service change into an event for the scheduling queue.
pub(crate) fn event(delta: Delta<Service>) -> Option<Event> {
    match delta {
        Delta::Added(service) | Delta::Modified { new: service, .. } => {
            // A malformed selector selects no pods.
            let parsed = ParsedContent::<minipod_api_types::Service>::of_document(&service.document);
            let is_readable = !parsed.type_errors.iter().any(|fault| fault.is_within("spec.selector"));
            let labels = if is_readable { parsed.value.spec.selector } else { BTreeMap::new() };
            let selector = ServiceSelector { namespace: service.namespace().to_owned(), labels };
            Some(Event::Service(service.key().into(), selector))
        }
        Delta::Deleted(service) => Some(Event::ServiceGone(service.key().into())),
        Delta::Synced { .. } => None,
    }
}
