//! Reports the datastore's health for `kubectl get componentstatuses`. The object is synthesized for each request, as a
//! `Document` (a JSON-encoded object).

use std::sync::Arc;

use minipod_apiserver_cache::{Cache, Filter, entry::CachedObject, wire::EncodedList};
use minipod_proto::{
    Kind,
    v1::{Document, Object},
};
use serde_json::json;

/// Kubernetes' name for the datastore.
const STORE: &str = "etcd-0";

/// The status of the datastore, if `key` refers to it.
pub fn get(cache: &Cache, kind: Kind, key: &str) -> Option<Object> {
    if kind != Kind::ComponentStatus || key != STORE {
        return None;
    }
    let condition = match cache.unhealthy_reason() {
        None => json!({"type": "Healthy", "status": "True", "message": "ok"}),
        Some(problem) => json!({"type": "Healthy", "status": "False", "message": problem}),
    };
    let status = json!({"kind": kind.name(), "metadata": {"name": STORE}, "conditions": [condition]});
    Document::from_json(status).ok().map(Object::from)
}

/// Adds the status to a ComponentStatus list, if the filter selects it.
pub fn complete(cache: &Cache, list: &mut EncodedList, filter: &Filter) {
    let Some(status) = get(cache, list.kind, STORE) else { return };
    let entry = CachedObject::decode(list.kind, STORE, &status.encode_inner(), list.revision).ok();
    list.items.extend(entry.filter(|entry| filter.matches(entry)).map(Arc::new));
}
