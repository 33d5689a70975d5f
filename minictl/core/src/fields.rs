//! Reads the fields that several kinds have in common.

use minipod_api_types::{DecodedObject, JsonField, Service, StatusCondition};
use minipod_proto::selector::LabelSelector;
use minipod_proto::v1::{self, Object};

/// The pod selector of a workload or a Service. `None` if it is missing, empty or invalid.
pub(crate) fn pod_selector(object: &Object) -> Option<LabelSelector> {
    let decoded = DecodedObject::from(object.clone());
    let selector = match decoded.content::<Service>() {
        Some(service) => {
            let match_labels = service.spec.selector.clone();
            LabelSelector::from_message(&v1::LabelSelector { match_labels, ..Default::default() }).ok()
        }
        None => decoded.workload()?.selector().ok(),
    };
    selector.filter(|selector| !selector.is_everything())
}

/// The conditions of an object of any kind.
pub fn conditions(object: &Object) -> Vec<StatusCondition> {
    let mut conditions: Vec<StatusCondition> = Vec::new();
    conditions.read(object.to_json()["status"]["conditions"].clone(), &mut Vec::new());
    conditions
}
