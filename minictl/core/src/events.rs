//! Reads the events about an object, for `describe` and `why`.

use minipod_client::Query;
use minipod_proto::Kind;
use minipod_proto::v1::{Event, Object};

use crate::connection::Connection;
use crate::error::CliError;
use crate::targets;

/// The events about an object. A user who may not list them gets a warning, and no events.
pub async fn readable(connection: &Connection, object: &Object) -> Result<Vec<Event>, CliError> {
    let meta = object.meta();
    let kind = object.as_document().map_or_else(|| object.kind_of().map_or("", Kind::name), |document| &document.kind);
    // Events for cluster-scoped objects are in `default`, as in Kubernetes.
    let namespace = if meta.namespace.is_empty() { "default" } else { &meta.namespace };
    let mut fields = format!("involvedObject.kind={kind},involvedObject.name={}", meta.name);
    if object.as_pod().is_some() && !meta.uid.is_empty() {
        fields += &format!(",involvedObject.uid={}", meta.uid);
    }
    targets::list_if_allowed(connection, &Query::namespace(namespace).with_fields(fields), "the events").await
}
