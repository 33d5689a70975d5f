//! Tests of the write rules for the storage kinds. A *directory* is a PersistentVolumeClaim that the built-in
//! provisioner backs with a directory on a node.

use minipod_proto::{Kind, manifest, v1::Object};

use crate::{
    Subresource, WriteContext,
    test_support::{prepare_create, prepare_update, set_defaults, validate},
};

const CLAIM: &str = "spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}";
const VOLUME: &str = "spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1Gi}, hostPath: {path: /a}}";
const REQUEST: &str = "spec: {devices: {requests: [{name: a, exactly: {deviceClassName: b}}]}}";
const SLICE: &str = "spec: {driver: a, pool: {name: a/b, generation: 1, resourceSliceCount: 1}, nodeName: c}";
const ATTACHMENT: &str = "spec: {attacher: a, nodeName: b, source: {persistentVolumeName: c}}";

fn sent(kind: Kind, fields: &str) -> Object {
    let text = format!("{{apiVersion: {}, kind: {kind}, metadata: {{name: a}}, {fields}}}", kind.api_version());
    let mut object = manifest::parse(&text).unwrap_or_else(|problems| panic!("{problems}")).remove(0);
    set_defaults(&mut object, &WriteContext::default());
    object
}

fn created(kind: Kind, fields: &str) -> Object {
    let mut object = sent(kind, fields);
    prepare_create(&mut object, &WriteContext::default()).expect("prepared");
    object
}

fn written(old: &Object, fields: &str, subresource: Subresource) -> Result<Object, String> {
    let mut new = sent(old.kind_of().expect("a kind"), fields);
    prepare_update(old, &mut new, subresource, &WriteContext::default()).expect("prepared");
    validate(Some(old), &new, subresource).map(|()| new).map_err(|error| error.to_string())
}

#[test]
fn wrong_objects_are_refused() {
    for (kind, valid, from, to, want) in [
        (Kind::PersistentVolume, VOLUME, "[ReadWriteOnce]", "[]", "spec.accessModes: Required value"),
        (Kind::PersistentVolume, VOLUME, "{storage: 1Gi}", "{}", "spec.capacity: Required value"),
        (Kind::PersistentVolume, VOLUME, "hostPath", "local", "spec.nodeAffinity: Required value"),
        (Kind::PersistentVolume, VOLUME, "hostPath: {path: /a", "nfs: {server: a, path: a", "spec.nfs.path: Invalid"),
        (Kind::PersistentVolume, VOLUME, "/a}", "/a}, nfs: {server: a, path: /a}", "more than 1 volume type"),
        (Kind::CSIDriver, "spec: {}", "{}", "{fsGroupPolicy: Some}", "spec.fsGroupPolicy: Unsupported value"),
        (Kind::CSINode, "spec: {}", "{}", "{drivers: [{name: a, nodeID: a}, {name: a, nodeID: b}]}", "Duplicate"),
        (Kind::CSIStorageCapacity, "storageClassName: a", ": a", ": a, capacity: -1", "capacity: Invalid value"),
        (Kind::CSIDriver, "spec: {}", "{}", "{fsGroupPolicy: ''}", "spec.fsGroupPolicy: Unsupported value"),
        (Kind::StorageClass, "provisioner: a", ": a", ": a, reclaimPolicy: ''", "reclaimPolicy: Unsupported"),
        (Kind::StorageClass, "provisioner: a", ": a", ": a, reclaimPolicy: Recycle", "reclaimPolicy: Unsupported"),
        (Kind::VolumeAttachment, ATTACHMENT, "persistentVolumeName: c", "", "spec.source: Required value"),
        (Kind::VolumeAttributesClass, "driverName: a, parameters: {b: c}", "b: c", "", "parameters: Required value"),
        (Kind::DeviceClass, "spec: {}", "{}", "{selectors: [{}]}", "spec.selectors[0].cel: Required value"),
        (Kind::ResourceClaim, REQUEST, ", exactly: {deviceClassName: b}", "", "requests[0]: Required value"),
        (Kind::ResourceSlice, SLICE, ", nodeName: c", "", "spec: Required value"),
    ] {
        let check = |fields: &str| validate(None, &created(kind, fields), Subresource::None).map_err(|e| e.to_string());
        assert_eq!(check(valid), Ok(()), "{kind}");
        let wrong = valid.replace(from, to);
        assert!(check(&wrong).is_err_and(|error| error.contains(want)), "{kind} {wrong}: {:?}", check(&wrong));
    }
}

#[test]
fn immutable_storage_fields_cannot_change() {
    let foreign = CLAIM.replace("{access", "{storageClassName: '', access");
    for (kind, valid, from, to, want) in [
        (Kind::PersistentVolume, VOLUME, "/a", "/b", "spec.persistentvolumesource: Forbidden"),
        (Kind::PersistentVolume, VOLUME, "1Gi", "2Gi", ""),
        (Kind::CSIDriver, "spec: {}", "{}", "{attachRequired: false}", "field is immutable"),
        (Kind::VolumeAttachment, ATTACHMENT, "Name: b", "Name: c", "field is immutable"),
        (Kind::ResourceClaim, REQUEST, "Name: b", "Name: c", "field is immutable"),
        (Kind::ResourceSlice, SLICE, "nodeName: c", "nodeName: c, devices: [{name: d}]", ""),
        (Kind::PersistentVolumeClaim, CLAIM, "{access", "{volumeName: v, access", ""),
        (Kind::PersistentVolumeClaim, CLAIM, "{access", "{storageClassName: '', access", ""),
        (Kind::PersistentVolumeClaim, &foreign, "1Gi", "1073741824", ""),
        (Kind::PersistentVolumeClaim, &foreign, "1Gi", "2Gi", "for bound claims"),
        (Kind::PersistentVolumeClaim, &foreign, "''", "local-path", "spec: Forbidden"),
    ] {
        let error = written(&created(kind, valid), &valid.replace(from, to), Subresource::None).err();
        assert!(error.as_ref().map_or(want.is_empty(), |it| !want.is_empty() && it.contains(want)), "{to}: {error:?}");
    }
}

#[test]
fn a_client_writes_the_status_but_not_the_phase_of_a_directory() {
    let status = "status: {phase: Lost, conditions: [{type: Resizing, status: 'True'}]}";
    for (class, phase) in [("local-path", "Pending"), ("other", "Lost")] {
        let claim = CLAIM.replace("{access", &format!("{{storageClassName: {class}, access"));
        let stored =
            written(&created(Kind::PersistentVolumeClaim, &claim), status, Subresource::Status).expect("valid");
        let json = written(&stored, &claim, Subresource::None).expect("valid").to_json();
        assert_eq!(json["status"]["phase"], phase);
        assert_eq!(json["status"]["conditions"][0]["type"], "Resizing");
    }

    let budget = created(Kind::PodDisruptionBudget, "spec: {minAvailable: 1}");
    let json = written(&budget, "status: {expectedPods: 3}", Subresource::Status).expect("valid").to_json();
    assert_eq!(json["status"]["expectedPods"], 3);
    assert_eq!(json["spec"]["minAvailable"], 1);
}

#[test]
fn only_some_kinds_have_a_generation() {
    for (kind, before, after, want) in [
        (Kind::ConfigMap, "data: {a: b}", "data: {a: c}", 0),
        (Kind::PodDisruptionBudget, "spec: {minAvailable: 1}", "spec: {minAvailable: 2}", 2),
    ] {
        assert_eq!(written(&created(kind, before), after, Subresource::None).expect("valid").meta().generation, want);
    }
}

#[test]
fn the_names_of_the_system_are_reserved() {
    for (name, is_valid) in [("system-mine", false), ("system-node-critical", false), ("mine", true)] {
        let mut class = created(Kind::PriorityClass, "value: 1");
        name.clone_into(&mut class.meta_mut().expect("metadata").name);
        assert_eq!(validate(None, &class, Subresource::None).is_ok(), is_valid, "{name}");
    }
}
