//! Refuses new claims with `storageClassName: ""`. In Kubernetes such a claim gets no new volume: it waits for a
//! PersistentVolume with existing data. minipod would give it an empty directory instead.
//!
//! In protobuf, an empty class and an absent one are the same. So the manifest parser gives such a claim the annotation
//! [`ANNOTATION`], which has the same meaning in Kubernetes.

use serde::Deserialize;
use serde_json::Value as Json;

use crate::{
    Kind, claims,
    problem::Problem,
    v1::{Object, ObjectMeta},
};

/// Kubernetes' older form of `spec.storageClassName`.
pub const ANNOTATION: &str = "volume.beta.kubernetes.io/storage-class";

/// The parts of a StatefulSet that name storage classes.
#[derive(Default, Deserialize)]
#[serde(default)]
struct StatefulSet {
    spec: SetSpec,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct SetSpec {
    volume_claim_templates: Vec<Template>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Template {
    metadata: TemplateMeta,
    spec: TemplateSpec,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct TemplateMeta {
    annotations: std::collections::BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct TemplateSpec {
    storage_class_name: Option<String>,
}

/// Whether the JSON form of an object is a claim that states an empty class.
pub(crate) fn is_stated_empty(kind: Kind, json: &Json) -> bool {
    kind == Kind::PersistentVolumeClaim && json.pointer("/spec/storageClassName").and_then(Json::as_str) == Some("")
}

/// Records in a claim's metadata that its manifest states an empty class.
pub(crate) fn mark_empty(meta: &mut ObjectMeta) {
    meta.annotations.entry(ANNOTATION.to_owned()).or_default();
}

/// The empty classes of a new claim, or of the claim templates of a new StatefulSet. Do not call this for an update:
/// stored objects go on working.
pub fn problems(object: &Object) -> Vec<Problem> {
    let mut paths = Vec::new();
    if object.as_claim().is_some() && object.meta().annotations.get(ANNOTATION).is_some_and(String::is_empty) {
        paths.push("spec.storageClassName".to_owned());
    }
    if let Some(document) = object.as_document().filter(|document| document.kind_of() == Some(Kind::StatefulSet)) {
        // Validation refuses a StatefulSet that cannot be read.
        let set: StatefulSet = serde_json::from_str(&document.content).unwrap_or_default();
        for (index, template) in set.spec.volume_claim_templates.iter().enumerate() {
            let class = template.metadata.annotations.get(ANNOTATION).or(template.spec.storage_class_name.as_ref());
            if class.is_some_and(String::is_empty) {
                paths.push(format!("spec.volumeClaimTemplates[{index}].spec.storageClassName"));
            }
        }
    }
    let wanted = format_args!(
        "an empty class asks for an existing PersistentVolume, and minipod binds none. For a new, empty directory, \
         leave the class out or write {}. For existing data, use a hostPath volume",
        claims::CLASS
    );
    paths.into_iter().map(|path| Problem::found(path, "", wanted)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest;

    #[test]
    fn only_a_class_that_is_stated_as_empty_is_refused() {
        let empty_annotation = format!(", annotations: {{{ANNOTATION}: ''}}");
        for (meta, spec, is_refused) in [
            ("", "", false),
            ("", "storageClassName: null", false),
            ("", "storageClassName: local-path", false),
            ("", "storageClassName: ''", true),
            (empty_annotation.as_str(), "", true),
        ] {
            let claim = format!("metadata: {{name: data{meta}}}, spec: {{{spec}}}");
            let alone = format!("{{apiVersion: v1, kind: PersistentVolumeClaim, {claim}}}");
            let set = format!(
                "{{apiVersion: apps/v1, kind: StatefulSet, spec: {{volumeClaimTemplates: [{{}}, {{{claim}}}]}}}}"
            );
            for (text, path) in
                [(alone, "spec.storageClassName"), (set, "spec.volumeClaimTemplates[1].spec.storageClassName")]
            {
                let objects = manifest::parse(&text).unwrap_or_else(|problems| panic!("{problems}"));
                let paths: Vec<String> = problems(&objects[0]).into_iter().map(|problem| problem.path).collect();
                assert_eq!(paths.concat(), if is_refused { path } else { "" }, "{text}");
            }
        }
    }
}
