//! The JSON of `minictl describe`.

use std::collections::BTreeMap;

use minipod_proto::v1::{Event, Object, object};
use serde::Serialize;

/// `kubectl apply` copies the whole manifest into this annotation, including a Secret's values.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Description {
    object: Object,
    events: Vec<Event>,
    /// For a Secret: the size of each value. The object has no values.
    #[serde(skip_serializing_if = "Option::is_none")]
    data_bytes: Option<BTreeMap<String, usize>>,
    /// For a node or a PVC: the pods that use it, as `NAMESPACE/NAME`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pods: Option<Vec<String>>,
    /// For a PVC that could be measured.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub used_bytes: Option<u64>,
}

impl Description {
    pub fn new(mut object: Object, events: Vec<Event>) -> Self {
        object.set_type();
        let mut data_bytes = None;
        if let Some(object::Kind::Secret(secret)) = &mut object.kind {
            data_bytes =
                Some(std::mem::take(&mut secret.data).into_iter().map(|(key, value)| (key, value.len())).collect());
            secret.string_data.clear();
            secret.metadata.get_or_insert_default().annotations.remove(LAST_APPLIED);
        }

        Self { object, events, data_bytes, pods: None, used_bytes: None }
    }
}
