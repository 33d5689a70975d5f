//! Distinguishes `storageClassName: ""` from an absent class. A PVC with an empty class gets no new volume. It waits
//! for a PersistentVolume with existing data.
//!
//! In protobuf, an empty string and an absent one are the same. So the manifest parser sets the field
//! `emptyStorageClassName`. It also gives the PVC the annotation [`ANNOTATION`], which has the same meaning in
//! Kubernetes.

use serde::{Deserialize, Deserializer, de::Error as _};
use serde_json::Value as Json;

use crate::{
    Kind, claims,
    problem::Problem,
    v1::{Object, ObjectMeta, PersistentVolumeClaimSpec, object},
};

/// Kubernetes' older form of `spec.storageClassName`.
pub const ANNOTATION: &str = "volume.beta.kubernetes.io/storage-class";

/// Marks a StatefulSet whose PVCs inherit the empty or annotated class of their templates. Earlier releases gave such
/// PVCs a built-in volume (a directory on a node), and StatefulSets from those releases keep that behavior.
const STATED_CLASS: &str = "minipod.dev/stated-storage-class";

/// Whether the JSON object is a PVC with an explicitly empty class.
pub(crate) fn is_stated_empty(kind: Kind, json: &Json) -> bool {
    kind == Kind::PersistentVolumeClaim && json["spec"]["storageClassName"] == ""
}

/// Deserializes an ephemeral volume's PVC spec, preserving an empty class.
pub(crate) fn template_spec<'de, D: Deserializer<'de>>(from: D) -> Result<Option<PersistentVolumeClaimSpec>, D::Error> {
    let Some(json) = Option::<Json>::deserialize(from)? else { return Ok(None) };
    let mut spec = PersistentVolumeClaimSpec::deserialize(&json).map_err(D::Error::custom)?;
    spec.empty_storage_class_name = (json["storageClassName"] == "").then(String::new);
    Ok(Some(spec))
}

/// Records in a PVC that its manifest specifies an empty class.
pub(crate) fn mark_empty(object: &mut Object) {
    if let Some(object::Kind::PersistentVolumeClaim(claim)) = &mut object.kind {
        claim.metadata.get_or_insert_default().annotations.entry(ANNOTATION.to_owned()).or_default();
        claim.spec.get_or_insert_default().empty_storage_class_name = Some(String::new());
    }
}

/// Marks a StatefulSet for [`adjust_for_set`]. `stored` is `None` for a new one. An update keeps the stored marker.
pub fn mark_set(stored: Option<&Object>, set: &mut Object) {
    let is_marked = match stored {
        Some(stored) => stored.meta().annotations.contains_key(STATED_CLASS),
        None => states_class(&content_of_set(set)),
    };
    if let Some(meta) = set.meta_mut() {
        set_mark(meta, is_marked);
    }
}

/// Like [`mark_set`], for a new StatefulSet whose content is parsed already.
pub fn mark_new_set(meta: &mut ObjectMeta, content: &Json) {
    set_mark(meta, states_class(content));
}

fn set_mark(meta: &mut ObjectMeta, is_marked: bool) {
    meta.annotations.remove(STATED_CLASS);
    meta.annotations.extend(is_marked.then(|| (STATED_CLASS.to_owned(), "true".to_owned())));
}

/// A StatefulSet's JSON content; null for any other kind.
fn content_of_set(object: &Object) -> Json {
    let set = object.as_document().filter(|document| document.kind_of() == Some(Kind::StatefulSet));
    set.and_then(|set| set.fields().ok()).map_or(Json::Null, Json::Object)
}

/// The class in the annotation and the class in the spec, for each PVC template of a StatefulSet.
fn template_classes(content: &Json) -> impl Iterator<Item = (Option<&str>, Option<&str>)> {
    let templates = content["spec"]["volumeClaimTemplates"].as_array().into_iter().flatten();
    templates.map(|claim| {
        (claim["metadata"]["annotations"][ANNOTATION].as_str(), claim["spec"]["storageClassName"].as_str())
    })
}

fn states_class(content: &Json) -> bool {
    template_classes(content).any(|(annotated, stated)| annotated.is_some() || stated == Some(""))
}

/// Removes the empty or annotated class from a new PVC, if its StatefulSet (`set`) is from an earlier release.
pub fn adjust_for_set(set: &ObjectMeta, claim: &mut Object) {
    if !set.annotations.contains_key(STATED_CLASS)
        && let Some(object::Kind::PersistentVolumeClaim(claim)) = &mut claim.kind
    {
        claim.metadata.get_or_insert_default().annotations.remove(ANNOTATION);
        claim.spec.get_or_insert_default().empty_storage_class_name = None;
    }
}

/// Reports each empty class in a PVC or in a StatefulSet's PVC templates. These are valid, but no volume is provisioned
/// for such PVCs.
pub fn problems(object: &Object) -> Vec<Problem> {
    let mut paths = Vec::new();
    if object.as_claim().is_some() && object.meta().annotations.get(ANNOTATION).is_some_and(String::is_empty) {
        paths.push("spec.storageClassName".to_owned());
    }

    for (index, (annotated, stated)) in template_classes(&content_of_set(object)).enumerate() {
        if annotated.or(stated) == Some("") {
            paths.push(format!("spec.volumeClaimTemplates[{index}].spec.storageClassName"));
        }
    }

    let wanted = format_args!(
        "an empty class asks for an existing PersistentVolume. For a new, empty directory, leave the class out or \
         write {}",
        claims::CLASS
    );
    paths.into_iter().map(|path| Problem::found(path, "", wanted)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest;

    #[test]
    fn only_a_new_stateful_set_passes_an_empty_storage_class_to_its_pvcs() {
        let parse = |text: &str| manifest::parse(text).unwrap_or_else(|problems| panic!("{problems}")).remove(0);
        let spec = "spec: {storageClassName: ''}";
        let earlier =
            parse(&format!("{{apiVersion: apps/v1, kind: StatefulSet, spec: {{volumeClaimTemplates: [{{{spec}}}]}}}}"));
        let mut new = earlier.clone();
        mark_set(None, &mut new);

        for (stored, class) in [(&earlier, claims::CLASS), (&new, "")] {
            let mut updated = earlier.clone();
            mark_set(Some(stored), &mut updated);
            let mut claim = parse(&format!("{{apiVersion: v1, kind: PersistentVolumeClaim, {spec}}}"));
            adjust_for_set(updated.meta(), &mut claim);
            assert_eq!(claim.as_claim().expect("a claim").class(), class);
        }
    }

    #[test]
    fn only_an_explicitly_empty_storage_class_is_reported() {
        let empty_annotation = format!(", annotations: {{{ANNOTATION}: ''}}");
        for (meta, spec, is_named) in [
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
                assert_eq!(paths.concat(), if is_named { path } else { "" }, "{text}");
            }
        }
    }
}
