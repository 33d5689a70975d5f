//! Tests how the API server describes volumes to node agents, and records their CSI drivers and volume expansions.

use minipod_api_types::{ClusterView, SharedObject};
use minipod_proto::selector::LabelSelector;
use minipod_proto::v1::{ExpansionReport, Node, NodeDriver, NodeVolumesReport, Object, Time, VolumeDescription};
use minipod_proto::{Kind, Resource, manifest};
use minipod_volume_binding::volume::Volume;

use super::{describe, drivers, expansion};

const OBJECTS: &str = "\
{kind: Pod, metadata: {name: p, namespace: team}, spec: {nodeName: a, volumes: [\
  {name: v, persistentVolumeClaim: {claimName: c}}, \
  {name: inline, csi: {driver: d, volumeAttributes: {own: kept, csi.storage.k8s.io/pod.name: other}}}]}}
{kind: PersistentVolumeClaim, metadata: {name: c, namespace: team, uid: u}, spec: {volumeName: pv}, \
  status: {phase: Bound, allocatedResourceStatuses: {storage: NodeResizePending}}}
{kind: PersistentVolume, metadata: {name: pv}, spec: {\
  claimRef: {uid: u}, capacity: {storage: 1Ki}, accessModes: [ReadWriteOnce], \
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: rack, operator: Exists}]}]}}, \
  csi: {driver: d, volumeHandle: h, fsType: ext4, nodeStageSecretRef: {namespace: admin, name: s}}}}
{kind: Secret, metadata: {name: s, namespace: admin}, data: {key: YQ==}}
{kind: CSIDriver, metadata: {name: d}, spec: {volumeLifecycleModes: [Persistent, Ephemeral]}}
{kind: Node, metadata: {name: a, labels: {rack: one}}}";

struct Objects(Vec<Object>);

impl Objects {
    fn with(from: &str, to: &str) -> Objects {
        assert!(OBJECTS.contains(from), "{from}");
        let read = |line: &str| {
            let json = manifest::parse_value(line).expect("YAML");
            let kind = json["kind"].as_str().and_then(Kind::from_name).expect("a kind");
            Object::from_json(kind, json).expect("an object")
        };
        Objects(OBJECTS.replace(from, to).lines().map(read).collect())
    }

    fn describe(&self, volume: &str) -> Result<VolumeDescription, String> {
        describe::describe(self, self.0[0].as_pod().expect("a pod"), volume).map(|described| described.volume)
    }
}

impl ClusterView for Objects {
    fn get(&self, kind: Kind, key: &str) -> Option<SharedObject> {
        let found = self.0.iter().find(|object| object.kind_of() == Some(kind) && object.key() == key)?;
        Some(SharedObject::from(found.clone()))
    }

    fn select(&self, _: Kind, _: &str, _: &LabelSelector) -> Vec<SharedObject> {
        Vec::new()
    }

    fn dependents(&self, _: &str) -> Vec<SharedObject> {
        Vec::new()
    }
}

#[test]
fn a_node_gets_only_a_volume_that_its_pod_may_use() {
    let csi = Objects::with("", "").describe("v").expect("described").csi.expect("of a driver");
    assert!(csi.stage_secrets["key"] == "a" && csi.needs_attachment && csi.pod_attributes.is_empty(), "{csi:?}");
    for (volume, from, to, reason) in [
        ("v", "claimRef: {uid: u}", "claimRef: {uid: other}", "is not bound"),
        ("v", "rack: one", "row: one", "NodeAffinity check failed"),
        ("v", "admin, name: s", "admin, name: t", "secret \"t\" not found"),
        ("v", "YQ==", "/w==", "binary data"),
        ("v", "csi: {driver: d, volumeHandle", "iscsi: {driver: d, volumeHandle", "found the type iscsi"),
        ("inline", ", Ephemeral", "", "not supported by driver d"),
        ("inline", "CSIDriver, metadata: {name: d}", "CSIDriver, metadata: {name: e}", "not supported by driver d"),
        ("other", "", "", "has no volume"),
    ] {
        let described = Objects::with(from, to).describe(volume);
        assert!(described.as_ref().is_err_and(|error| error.contains(reason)), "{to}: {described:?}");
    }
}

#[test]
fn an_inline_volume_cannot_pose_as_another_pod() {
    let csi = Objects::with("", "").describe("inline").expect("described").csi.expect("of a driver");
    assert_eq!(Vec::from_iter(csi.attributes.keys()), ["own"]);
    assert!(!csi.needs_attachment);
}

#[test]
fn the_drivers_policy_decides_about_the_group() {
    for (from, to, takes_group) in [
        ("", "", true),
        ("fsType: ext4, ", "", false),
        ("ReadWriteOnce", "ReadWriteMany", false),
        ("claimName: c", "claimName: c, readOnly: true", false),
        ("volumeLifecycleModes", "fsGroupPolicy: None, volumeLifecycleModes", false),
    ] {
        let csi = Objects::with(from, to).describe("v").expect("described").csi.expect("of a driver");
        assert_eq!(csi.takes_group, takes_group, "{from}");
    }
}

#[test]
fn a_local_volume_grows_only_while_its_claim_waits_for_that() {
    let of_driver = "csi: {driver: d, volumeHandle: h, fsType: ext4, nodeStageSecretRef: {namespace: admin, name: s}}";
    let mut objects = Objects::with(of_driver, "local: {path: /dev/x}");
    assert_eq!(objects.describe("v").expect("described").grow_to_bytes, 1024);
    objects.0[1] = Objects::with("NodeResizePending", "NodeResizeInfeasible").0.remove(1);
    assert_eq!(objects.describe("v").expect("described").grow_to_bytes, 0);
}

#[test]
fn only_a_report_about_the_present_size_ends_an_expansion() {
    let objects = Objects::with("", "");
    let claim = objects.0[1].as_claim().expect("a claim");
    let volume = objects.0[2].as_document().and_then(Volume::read).expect("a volume");
    let after = |claim: &_, size_bytes, error: &str, is_infeasible| {
        let report = ExpansionReport { size_bytes, error: error.into(), is_infeasible, ..ExpansionReport::default() };
        expansion::record(claim, &volume, &report, Time::default())
    };
    assert_eq!(after(claim, 512, "", false), None);

    let failed = after(claim, 1024, "busy", false).expect("a condition");
    assert_eq!(after(&failed, 1024, "busy again", false), None);
    assert!(!after(&failed, 1024, "too large", true).expect("the end").awaits_node_expansion());

    let mut changed = failed.clone();
    changed.status.get_or_insert_default().allocated_resources.insert("storage".into(), "1Ki".into());
    changed
        .spec
        .get_or_insert_default()
        .resources
        .get_or_insert_default()
        .requests
        .insert("storage".into(), "9".into());
    assert!(!after(&changed, 1024, "busy", false).expect("given up").awaits_node_expansion());

    let done = after(&failed, 1024, "", false).and_then(|claim| claim.status).expect("a status");
    assert!(done.capacity["storage"] == "1Ki" && done.conditions.is_empty(), "{done:?}");
    assert!(done.allocated_resource_statuses.is_empty());
}

#[test]
fn a_driver_adds_labels_and_changes_none() {
    let node = Node::try_from(Objects::with("", "").0.remove(5)).expect("a node");
    assert_eq!(drivers::csi_node(&node, &[], None), None);
    for (key, value, is_refused) in [
        ("rack", "one", false),
        ("zone", "x", false),
        ("rack", "two", true),
        ("zone", "no label", true),
        ("node-restriction.kubernetes.io/safe", "yes", true),
    ] {
        let topology = [(key.to_owned(), value.to_owned())].into();
        let driver = NodeDriver { name: "d".into(), node_id: "id".into(), topology, max_volumes: 3 };
        let report = NodeVolumesReport { node: "a".into(), drivers: vec![driver], volumes_in_use: vec!["v".into()] };
        let recorded = drivers::record(&node, &report);
        assert_eq!(recorded.refused.contains_key("d"), is_refused, "{key}={value}");
        assert_eq!(recorded.node.meta().labels.get(key).is_some_and(|found| found == value), !is_refused, "{key}");
        assert_eq!(recorded.node.status().volumes_in_use, ["v"]);
        let written = drivers::csi_node(&node, &report.drivers, None).expect("a CSINode");
        assert_eq!(drivers::csi_node(&node, &report.drivers, written.as_document()), None);
    }
}
