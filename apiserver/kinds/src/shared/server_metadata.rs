//! Protects the annotations and labels that the server manages. A client's write leaves their stored values in place.
//! It is not rejected, because manifests exported from a cluster contain them.

use std::collections::BTreeMap;

use minipod_api_types::{inactive, service_traffic};
use minipod_proto::{Kind, guarded_rollouts, sleep_ignore, v1::ObjectMeta};

use crate::{Subresource, WriteContext, properties_of};

pub(crate) const COPIED_LABELS: &str = "minipod.dev/copied-labels";
pub(crate) const COPIED_ANNOTATIONS: &str = "minipod.dev/copied-annotations";
/// These markers activate an object or a setting that earlier releases stored without effect. Only a write of the whole
/// object sets them, never a status update.
const ACTIVATION_MARKERS: [&str; 6] = [
    inactive::ENFORCED,
    service_traffic::TRAFFIC_MARKER,
    sleep_ignore::ENFORCED,
    guarded_rollouts::ENFORCED,
    inactive::QUOTA_SCOPE_MARKER,
    inactive::CUSTOM_COUNTS_MARKER,
];

/// Restores the server-managed metadata in a client's object. `stored` is empty for a new object. The entries for
/// PersistentVolumeClaims (PVCs), backup authors (whose permissions a backup runs with) and injected sidecars depend on
/// the rest of the write, so their per-kind rules and admission steps handle them.
pub(crate) fn keep(kind: Kind, stored: &ObjectMeta, meta: &mut ObjectMeta, part: Subresource, context: &WriteContext) {
    if context.client.is_none() {
        return;
    }
    for key in
        properties_of(kind).server_annotations.iter().chain(ACTIVATION_MARKERS.iter().filter(|_| part.writes_status()))
    {
        copy(key, &stored.annotations, &mut meta.annotations);
    }
    super::image_updates::keep_server_annotations(kind, stored, meta, part);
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
