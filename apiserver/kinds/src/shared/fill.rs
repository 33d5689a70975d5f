//! Validates the annotation with which a pod requests that volumes be pre-populated (*filled*).

use minipod_proto::{
    Kind, Resource, claims,
    fill::{self, ANNOTATION, FillSource},
    problem::Problem,
    templates,
    v1::Pod,
};

use crate::ObjectDraft;

/// An invalid value that is already stored is tolerated, so that the object can still be updated.
pub(crate) fn problems(old: Option<&ObjectDraft>, new: &ObjectDraft) -> Vec<Problem> {
    let mut problems = of_object(new);
    if let Some(old) = old.filter(|_| !problems.is_empty()) {
        let stored = of_object(old);
        problems.retain(|problem| !stored.contains(problem));
    }
    problems
}

fn of_object(object: &ObjectDraft) -> Vec<Problem> {
    let template = match object.kind_of() {
        Some(Kind::CronJob) => "spec.jobTemplate.spec.template.",
        Some(kind) if templates::KINDS.contains(&kind) => "spec.template.",
        _ => return object.as_pod().map(|pod| of_pod(pod, "")).unwrap_or_default(),
    };

    // Most templates lack the annotation, and need not be parsed.
    let metadata = template.split_terminator('.').fold(object.content(), |parent, field| &parent[field]);
    if metadata["metadata"]["annotations"][ANNOTATION].is_null() {
        return Vec::new();
    }
    templates::first_pod_of(&object.to_object()).map(|pod| of_pod(&pod, template)).unwrap_or_default()
}

fn of_pod(pod: &Pod, prefix: &str) -> Vec<Problem> {
    let Some(text) = pod.meta().annotations.get(ANNOTATION) else { return Vec::new() };
    let path = format!("{prefix}metadata.annotations[{ANNOTATION}]");
    match fill::wanted(pod.meta()) {
        Err(why) => vec![Problem::found(path, text, why)],
        Ok(wanted) => wanted
            .iter()
            .filter_map(|(name, source)| Some(Problem::found(&path, name, why_unfillable(pod, name, *source)?)))
            .collect(),
    }
}

/// Why this volume cannot be filled.
fn why_unfillable(pod: &Pod, name: &str, source: FillSource) -> Option<&'static str> {
    let Some(volume) = pod.spec().volumes.iter().find(|volume| volume.name == name) else {
        return Some("want the name of one of the pod's volumes");
    };
    let containers = pod.spec().containers.iter().chain(&pod.spec().init_containers);
    let mut mounts = containers.flat_map(|container| &container.volume_mounts).filter(|mount| mount.name == name);

    if volume.empty_dir.is_none() && claims::of_volume(pod, volume).is_none() {
        Some("want a volume of the type persistentVolumeClaim, ephemeral or emptyDir")
    } else if volume.persistent_volume_claim.as_ref().is_some_and(|claim| claim.read_only) {
        Some("want a PVC without readOnly; set readOnly in volumeMounts instead")
    } else if source == FillSource::Image {
        let is_mounted = mounts.any(|mount| mount.sub_path.is_empty() && mount.sub_path_expr.is_empty());
        (!is_mounted).then_some("want a volume that a container mounts without subPath")
    } else {
        mounts.next().is_none().then_some("want a volume that a container mounts")
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::manifest;
    use serde_json::json;

    use super::*;

    #[test]
    fn pods_and_templates_name_volumes_that_can_be_filled() {
        let objects = |wanted: &str| {
            let mounts =
                json!([{"name": "dir", "mountPath": "/a"}, {"name": "part", "mountPath": "/b", "subPath": "b"}]);
            let spec = json!({
                "containers": [{"name": "app", "image": "app", "volumeMounts": mounts}],
                "volumes": [
                    {"name": "dir", "emptyDir": {}},
                    {"name": "idle", "emptyDir": {}},
                    {"name": "part", "persistentVolumeClaim": {"claimName": "c"}},
                    {"name": "read", "persistentVolumeClaim": {"claimName": "r", "readOnly": true}},
                    {"name": "host", "hostPath": {"path": "/srv"}},
                ],
            });

            let metadata = json!({"name": "a", "annotations": {ANNOTATION: wanted}});
            let job = json!({"template": {"metadata": metadata, "spec": spec}});
            let cron = json!({"schedule": "* * * * *", "jobTemplate": {"spec": job}});
            [
                json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}),
                json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "a"}, "spec": job}),
                json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "a"}, "spec": cron}),
            ]
            .map(|object| ObjectDraft::from(manifest::parse(&object.to_string()).expect("an object").remove(0)))
        };

        for (wanted, part) in [
            (r#"{"dir": "Image", "part": "Upload"}"#, ""),
            (r#"{"dir": "image"}"#, "expected `Image` or `Upload`"),
            ("dir", "want names of volumes"),
            (r#"{"none": "Image"}"#, "one of the pod's volumes"),
            (r#"{"host": "Upload"}"#, "ephemeral or emptyDir"),
            (r#"{"read": "Upload"}"#, "without readOnly"),
            (r#"{"part": "Image"}"#, "without subPath"),
            (r#"{"idle": "Upload"}"#, "that a container mounts"),
        ] {
            for object in objects(wanted) {
                let found: String = problems(None, &object).into_iter().map(|problem| problem.message).collect();
                assert!(found.contains(part) && found.is_empty() == part.is_empty(), "{wanted}: {found}");
                assert_eq!(problems(Some(&object), &object), [], "a stored value stays");
            }
        }
    }
}
