//! Strips server-assigned fields from the objects of a backup, so that `minictl backup restore` can create them again.
//! No I/O.

use minictl_core::objects::remove_field;
use minictl_core::volumes::recreation::clean_meta;
use minipod_api_types::{Job, JsonField, KindContent, Service};
use minipod_proto::annotation_record::RecordError;
use minipod_proto::error_reason::ErrorReason;
use minipod_proto::v1::{Document, Object, ObjectMeta, PersistentVolumeClaim};
use minipod_proto::{Kind, Resource, host_paths, injected_sidecars, manifest};

/// The labels that contain a Job's UID.
const JOB_UID_LABELS: [&str; 2] = ["batch.kubernetes.io/controller-uid", "controller-uid"];

/// Parses an object from a backup. For a pod, removes the ServiceAccount token volume.
pub fn parse(json: &str) -> Result<Object, String> {
    let json: serde_json::Value = serde_json::from_str(json).map_err(|error| error.to_string())?;
    let document = Document::from_json(json.clone()).map_err(|error| error.to_string())?;
    let name = format!("{} {}", document.kind, document.meta().name);
    match Kind::from_name(&document.kind).filter(|kind| kind.api_version() == document.api_version) {
        None | Some(Kind::Custom) => Ok(document.into()),
        Some(kind @ (Kind::Pod | Kind::PersistentVolumeClaim)) => {
            manifest::from_value(kind, json).map_err(|problems| format!("{name}: {problems}"))
        }
        Some(kind) => Object::from_json(kind, json).map_err(|error| format!("{name}: {error}")),
    }
}

/// The object without the fields that were specific to its previous incarnation, such as a pod's injected sidecars
/// (`helpers`).
pub fn object(saved: &Object) -> Result<Object, RecordError> {
    let mut object = manifest::for_creation(saved.clone());
    let kind = object.kind_of();
    if let Some(pod) = object.as_pod_mut() {
        injected_sidecars::hide(pod)?;
        pod.spec_mut().helpers.clear();
        pod.status = None;
    }

    // The status of a custom resource may be an ordinary field.
    match (kind, object.as_document_mut()) {
        (Some(Kind::Service), Some(service)) => clean_service(service),
        (Some(kind), Some(document)) => clean_content(kind, document),
        _ => {}
    }

    if let Some(meta) = object.meta_mut() {
        clean_meta(meta);
    }
    Ok(object)
}

/// The metadata that [`object`] would leave.
pub fn metadata(saved: &Object) -> ObjectMeta {
    let mut meta = manifest::for_creation(saved.clone()).meta().clone();
    clean_meta(&mut meta);
    meta
}

/// Lets a new PVC stand for the host paths of the saved one, if it takes that one's place. Any other copy is an
/// ordinary PVC, so that its restore cannot write to the original's paths. `node` is the user's choice, if any.
pub fn keep_host_paths(
    claim: &mut PersistentVolumeClaim,
    saved: &PersistentVolumeClaim,
    node: &str,
) -> Result<(), RecordError> {
    let Some(paths) = saved.host_paths()? else { return Ok(()) };
    if claim.key() != saved.key() {
        claim.meta_mut().labels.remove(minipod_volume_binding::anchor::AUTOMATIC);
        return Ok(());
    }

    let node = if node.is_empty() { saved.node().unwrap_or_default() } else { node };
    let annotations = &mut claim.meta_mut().annotations;
    annotations.insert(host_paths::ANNOTATION.to_owned(), paths.to_annotation());
    annotations.insert(host_paths::INITIAL_NODE.to_owned(), node.to_owned());
    Ok(())
}

/// Removes the node port that the API server rejected as already allocated. Returns the Service and that port.
pub fn without_taken_port(service: &Object, reason: Option<ErrorReason>) -> Option<(Object, i64)> {
    let Some(ErrorReason::NodePortAllocated { port: taken }) = reason else { return None };
    if service.kind_of() != Some(Kind::Service) {
        return None;
    }

    let mut content = Service::of(service);
    let node_ports = content.spec.ports.iter_mut().map(|port| &mut port.node_port);
    let all = node_ports.chain([&mut content.spec.health_check_node_port]);
    let mut refused = all.filter(|number| **number == taken && taken != 0).peekable();
    refused.peek()?;
    refused.for_each(|number| *number = 0);
    Some((content.to_document(service.meta().clone()).into(), taken))
}

fn clean_content(kind: Kind, document: &mut Document) {
    let mut json = document.to_json();
    remove_field(&mut json, &["status"]);
    if kind == Kind::Job && !Job::of_document(document).spec.manual_selector() {
        remove_field(&mut json, &["spec", "selector"]);
        for label in JOB_UID_LABELS {
            remove_field(&mut json, &["spec", "template", "metadata", "labels", label]);
            document.meta_mut().labels.remove(label);
        }
    }

    document.set_content(json);
}

fn clean_service(document: &mut Document) {
    let Service { mut spec, other_fields, .. } = Service::of_document(document);
    if !spec.is_headless() {
        (spec.cluster_ip, spec.cluster_ips) = Default::default();
    }
    document.set_content(Service { spec, other_fields, ..Service::default() }.write());
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use minictl_core::objects;
    use minictl_core::volumes::recreation::claim;
    use minipod_proto::volume_data;

    /// Builds an object as it appears in a backup. `meta` and `fields` are YAML.
    pub fn saved(kind: Kind, meta: &str, fields: &str) -> Object {
        let version = kind.api_version();
        let text =
            format!("{{apiVersion: {version}, kind: {kind}, metadata: {{name: a, uid: old, {meta}}}, {fields}}}");
        parse(&manifest::parse_value(&text).expect("YAML").to_string()).expect("an object")
    }

    #[test]
    fn server_assigned_fields_are_removed() {
        let token = "spec: {nodeName: gone, containers: [{name: c, image: stays, volumeMounts: [{name: \
                     kube-api-access-gone, mountPath: /var/run/secrets/kubernetes.io/serviceaccount}]}], volumes: \
                     [{name: kube-api-access-gone, projected: {sources: [{serviceAccountToken: {path: token}}]}}]}";
        let job = "spec: {selector: {matchLabels: {controller-uid: gone}}, template: {metadata: {labels: \
                   {controller-uid: gone, app: stays}}}}";
        let owner = "ownerReferences: [{kind: A, name: gone, uid: gone}], resourceVersion: gone, labels: {a: stays}";

        for (kind, meta, fields) in [
            (Kind::ConfigMap, owner, ""),
            (Kind::Pod, "", token),
            (Kind::Job, "labels: {controller-uid: gone}", job),
            (Kind::Job, "", "spec: {manualSelector: true, selector: {matchLabels: {a: stays}}}"),
            (Kind::Service, "", "spec: {clusterIP: gone, clusterIPs: [gone], type: stays}, status: {a: gone}"),
            (Kind::Service, "", "spec: {clusterIP: None, clusterIPs: [stays]}"),
            (Kind::BackupPlan, "annotations: {minipod.dev/author: gone, own: stays}", ""),
        ] {
            let text = objects::json(&object(&saved(kind, meta, fields)).expect("readable")).to_string();
            assert!(text.contains("stays") && !text.contains("gone") && !text.contains("\"old\""), "{text}");
        }
    }

    #[test]
    fn a_custom_resource_keeps_its_fields_although_its_kind_has_a_known_name() {
        let json = r#"{"apiVersion":"example.com/v1","kind":"Service","spec":{"clusterIP":"a"},"status":{"b":1}}"#;
        let custom = object(&parse(json).expect("an object")).expect("readable");
        let text = objects::json(&custom).to_string();
        assert!(
            custom.kind_of().is_none() && ["example.com", "clusterIP", "status"].iter().all(|it| text.contains(it)),
            "{text}"
        );
    }

    #[test]
    fn only_the_successor_of_a_claim_stands_for_its_host_paths() {
        let paths = host_paths::HostPaths { root: "/srv".into(), entries: vec!["data".into()] };
        let meta = format!("namespace: shop, annotations: {{minipod.dev/host-paths: '{}'}}", paths.to_annotation());
        let inert = saved(Kind::PersistentVolumeClaim, &meta, "spec: {}").as_claim().expect("a claim").clone();
        let mut admitted = inert.clone();
        admitted.change_data(|data| data.host_paths = Some(paths)).expect("readable");

        for (saved, namespace, name, has_paths) in [
            (&admitted, "shop", "a", true),
            (&admitted, "copy", "a", false),
            (&admitted, "shop", "b", false),
            (&inert, "shop", "a", false),
        ] {
            let mut new = claim(saved, name, true).expect("readable");
            namespace.clone_into(&mut new.meta_mut().namespace);
            keep_host_paths(&mut new, saved, "").expect("readable");
            assert_eq!(new.meta().annotations.contains_key(host_paths::ANNOTATION), has_paths, "{namespace}/{name}");
        }
    }

    #[test]
    fn a_restored_claim_drops_its_placement_and_waits_for_its_data() {
        let meta = "finalizers: [kubernetes.io/pvc-protection], annotations: {volume.kubernetes.io/selected-node: n, \
                    minipod.dev/directory: made, minipod.dev/data: '{}', pv.kubernetes.io/bind-completed: 'yes'}";
        let saved = saved(Kind::PersistentVolumeClaim, meta, "spec: {volumeName: pvc-old}, status: {phase: Bound}");
        let new = claim(saved.as_claim().expect("a claim"), "b", true).expect("readable");
        assert_eq!(Vec::from_iter(new.meta().annotations.keys()), [volume_data::AWAIT_RESTORE]);
        assert!(new.name() == "b" && new.is_directory() && new.status.is_none() && new.meta().finalizers.is_empty());
    }
}
