//! Reads single fields of a template of pods or PVCs, which stays JSON.

use std::collections::BTreeMap;

use serde_json::Value as Json;

use crate::JsonField;

/// The name; empty for a template of pods.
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

/// Whether a volume of the pods names this PVC.
#[must_use]
pub fn references_claim(template: &Json, claim: &str) -> bool {
    let mut volumes = template["spec"]["volumes"].as_array().into_iter().flatten();
    volumes.any(|volume| volume["persistentVolumeClaim"]["claimName"] == claim)
}
