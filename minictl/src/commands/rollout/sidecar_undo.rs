//! Decides how `rollout undo` changes a Sidecar or a ClusterSidecar. No I/O.

use serde_json::Value as Json;

/// Overwrites the fields of a spec with those of a serialized `Template`, which has the empty fields too. The other
/// fields of the spec stay, even those that this minictl does not know.
pub fn set_template(spec: &mut Json, template: &Json) {
    if let (Json::Object(spec), Json::Object(template)) = (spec, template) {
        spec.extend(template.clone());
        spec.retain(|_, value| !value.is_null());
    }
}
