//! The annotations and labels in which minipod keeps records of its own. A client's write leaves them as they are
//! stored. It is not refused, because manifests that were read from a cluster have them.

use std::collections::BTreeMap;

use minipod_api_types::{inactive, service_traffic};
use minipod_proto::{Kind, releases, sleep_ignore, v1::ObjectMeta};

use crate::{Subresource, WriteContext, properties_of};

pub(crate) const COPIED_LABELS: &str = "minipod.dev/copied-labels";
pub(crate) const COPIED_ANNOTATIONS: &str = "minipod.dev/copied-annotations";
/// These marks give an object its effect. They follow from a write of the whole object, and never of its status.
const ACTIVATION_MARKERS: [&str; 6] = [
    inactive::ENFORCED,
    service_traffic::TRAFFIC_MARKER,
    sleep_ignore::ENFORCED,
    releases::ENFORCED,
    inactive::QUOTA_SCOPE_MARKER,
    inactive::CUSTOM_COUNTS_MARKER,
];

/// Gives the object of a client the stored records. `stored` is empty for a new object. The records of claims,
/// authors and helpers depend on the rest of a write, so their strategies and steps keep them.
pub(crate) fn keep(kind: Kind, stored: &ObjectMeta, meta: &mut ObjectMeta, part: Subresource, context: &WriteContext) {
    if context.client.is_none() {
        return;
    }
    for key in
        properties_of(kind).server_annotations.iter().chain(ACTIVATION_MARKERS.iter().filter(|_| part.writes_status()))
    {
        copy(key, &stored.annotations, &mut meta.annotations);
    }
    for key in properties_of(kind).server_labels {
        copy(key, &stored.labels, &mut meta.labels);
    }
}

/// Copies an entry, or its absence.
pub(crate) fn copy(key: &str, from: &BTreeMap<String, String>, to: &mut BTreeMap<String, String>) {
    match from.get(key) {
        Some(value) => to.insert(key.to_owned(), value.clone()),
        None => to.remove(key),
    };
}
