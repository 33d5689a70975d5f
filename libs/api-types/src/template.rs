//! Reads individual fields from a pod or PVC template, which is kept as raw JSON.

use std::collections::BTreeMap;

use serde_json::Value as Json;

use crate::JsonField;

/// The name; empty for a pod template.
#[must_use]
pub fn name(template: &Json) -> &str {
    template["metadata"]["name"].as_str().unwrap_or_default()
}

/// The labels.
#[must_use]
pub fn labels(template: &Json) -> BTreeMap<String, String> {
    let mut labels = BTreeMap::new();
    labels.read(template["metadata"]["labels"].clone(), &mut Vec::new());
    labels
}

/// Whether the pods have the `restartPolicy` `OnFailure`.
#[must_use]
pub fn restarts_on_failure(template: &Json) -> bool {
    template["spec"]["restartPolicy"] == "OnFailure"
}

/// Whether one of the template's volumes refers to this PVC.
#[must_use]
pub fn references_claim(template: &Json, claim: &str) -> bool {
    let mut volumes = template["spec"]["volumes"].as_array().into_iter().flatten();
    volumes.any(|volume| volume["persistentVolumeClaim"]["claimName"] == claim)
}
