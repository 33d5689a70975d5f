//! Reads Services. The scheduler needs only their selectors, to spread the pods of a Service.

use std::collections::BTreeMap;

use minipod_api_types::ParsedContent;
use minipod_client::cache::Delta;
use minipod_proto::v1::{Document, Object, ObjectMeta};
use minipod_proto::{Kind, Resource};

use crate::plan::{Event, ServiceSelector};

/// The part of a Service that the scheduler keeps. A reflector wants a protobuf message, but never encodes it.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Service {
    #[prost(message, required, tag = "1")]
    metadata: ObjectMeta,
    #[prost(btree_map = "string, string", tag = "2")]
    selector: BTreeMap<String, String>,
}

/// The planner's event for a change of a Service.
pub fn event(delta: Delta<Service>) -> Option<Event> {
    match delta {
        Delta::Added(service) | Delta::Modified { new: service, .. } => {
            let selector =
                ServiceSelector { namespace: service.namespace().to_owned(), labels: service.selector.clone() };
            Some(Event::Service(service.key().into(), selector))
        }
        Delta::Deleted(service) => Some(Event::ServiceGone(service.key().into())),
        Delta::Synced { .. } => None,
    }
}

impl Resource for Service {
    const KIND: Kind = Kind::Service;

    fn meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }

    fn set_type(&mut self) {}
}

impl TryFrom<Object> for Service {
    type Error = Object;

    fn try_from(object: Object) -> Result<Service, Object> {
        if object.kind_of() != Some(Kind::Service) {
            return Err(object);
        }
        let document = Document::try_from(object)?;
        // An error here would fail the list of all Services. So a selector that cannot be read selects no pod.
        let parsed = ParsedContent::<minipod_api_types::Service>::of_document(&document);
        let is_readable = !parsed.faults.iter().any(|fault| fault.is_within("spec.selector"));
        let selector = if is_readable { parsed.value.spec.selector } else { BTreeMap::new() };
        Ok(Service { metadata: document.metadata.unwrap_or_default(), selector })
    }
}

impl From<Service> for Object {
    fn from(service: Service) -> Object {
        let mut document = Document { metadata: Some(service.metadata), ..Document::empty(Kind::Service) };
        document.set_content(serde_json::json!({"spec": {"selector": service.selector}}));
        document.into()
    }
}
