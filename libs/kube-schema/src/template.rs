//! Builds the pod that a template would produce, so that pod validation can check the template.

use minipod_proto::{Kind, defaults, manifest, problem::Problems, v1::Object};
use serde_json::{Value as Json, json};

use crate::elements;

/// `claims` is a StatefulSet's `volumeClaimTemplates`, or null.
pub(crate) fn pod_of(template: &Json, claims: &Json) -> Result<Object, Problems> {
    let meta = &template["metadata"];
    let mut spec = template["spec"].clone();
    let claims: Vec<&Json> = elements(claims).iter().map(|claim| &claim["metadata"]["name"]).collect();
    if !claims.is_empty() && spec.is_object() {
        let own = elements(&spec["volumes"]).iter().filter(|volume| !claims.contains(&&volume["name"])).cloned();
        let claimed = claims.iter().map(|name| json!({"name": name, "persistentVolumeClaim": {"claimName": name}}));
        spec["volumes"] = own.chain(claimed).collect();
    }

    for list in ["containers", "initContainers"] {
        for container in spec.get_mut(list).and_then(Json::as_array_mut).into_iter().flatten() {
            // A template may have whitespace where a tool fills in the image later. A pod may not.
            if container["image"].as_str().is_some_and(|image| image != image.trim()) {
                container["image"] = "placeholder".into();
            }
        }
    }

    let meta = json!({"name": "template", "labels": meta["labels"], "annotations": meta["annotations"]});
    let mut pod = manifest::from_value(Kind::Pod, json!({"metadata": meta, "spec": spec}))?;
    defaults::apply(&mut pod);
    Ok(pod)
}
