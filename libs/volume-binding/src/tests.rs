//! Tests which volumes a pod's PVCs get on a node, and why a pod has to wait.

use minipod_proto::{
    Kind, Resource,
    annotation_record::AnnotationRecord,
    claims,
    host_paths::HostPaths,
    manifest,
    v1::{Document, Node, PersistentVolumeClaim as Claim},
    volume_data,
};

use super::{
    anchor::{AUTOMATIC, HostPathAnchor},
    host_claims::{HostClaim, PathUsersRecord, is_unused},
    *,
};

const LATE: &str = "StorageClass late provisioner: d, volumeBindingMode: WaitForFirstConsumer";
const BY_HAND: &str = "StorageClass late volumeBindingMode: WaitForFirstConsumer";
const IN_ZONE_A: &str = "nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: zone, operator: In, \
    values: [a]}]}]}}";

/// Builds an inventory from `KIND NAME FIELDS` strings, each of which becomes a JSON-encoded object (`Document`).
fn inventory(objects: &[&str]) -> Inventory {
    let mut inventory = Inventory::default();
    for text in objects {
        let [kind, name, fields] = text.splitn(3, ' ').collect::<Vec<_>>()[..] else { panic!("{text}") };
        let yaml = format!("{{metadata: {{name: {name}}}, {fields}}}");
        let document = Document::from_json(manifest::parse_value(&yaml).expect("YAML")).expect("an object");
        inventory.set(Kind::from_name(kind).expect("a kind"), name, Some(&document));
    }

    inventory
}

fn disk(name: &str, size: &str, more: &str) -> String {
    format!("PersistentVolume {name} spec: {{storageClassName: late, capacity: {{storage: {size}}}, {more}}}")
}

fn claim(name: &str, size: &str) -> Claim {
    let spec = format!("storageClassName: late, resources: {{requests: {{storage: {size}}}}}");
    let yaml = format!("{{metadata: {{name: {name}, uid: {name}}}, spec: {{{spec}}}}}");
    serde_json::from_value(manifest::parse_value(&yaml).expect("YAML")).expect("a claim")
}

fn bound(name: &str, volume: &str) -> Claim {
    let mut claim = claim(name, "1Gi");
    claim.spec.get_or_insert_default().volume_name = volume.into();
    claim.status.get_or_insert_default().phase = claims::BOUND.into();
    claim
}

fn host(zone: &str) -> Host {
    let mut node = Node::default();
    node.meta_mut().name = zone.into();
    node.meta_mut().labels.insert("zone".into(), zone.into());
    Host::of(&node)
}

fn shown(fit: Result<Vec<VolumeChoice>, String>) -> String {
    let volumes = fit.map(|all| all.into_iter().map(|it| it.volume.unwrap_or("new".into())).collect::<Vec<_>>());
    volumes.map_or_else(|why| why, |volumes| format!("[{}]", volumes.join(" ")))
}

#[test]
fn a_claim_gets_a_volume_only_where_there_is_or_can_be_one() {
    let local = disk("v", "2Gi", IN_ZONE_A);
    let zonal = format!("{LATE}, allowedTopologies: [{{matchLabelExpressions: [{{key: zone, values: [a]}}]}}]");
    let space = |zone: &str, sizes: &str| {
        let nodes = format!("nodeTopology: {{matchLabels: {{zone: {zone}}}}}");
        format!("CSIStorageCapacity {zone} storageClassName: late, {nodes}, {sizes}")
    };
    let roomy = space("a", "capacity: 2Gi");
    let fragmented = space("b", "capacity: 9Gi, maximumVolumeSize: 1Gi");
    let cases: [(&[&str], &str, &str); 6] = [
        (&[BY_HAND, &local], "[v]", "didn't find available"),
        (&[LATE, &local], "[v]", "[new]"),
        (&[&zonal], "[new]", "allowedTopologies"),
        (&[LATE, &roomy, &fragmented], "[new]", "[new]"),
        (&[LATE, &roomy, &fragmented, "CSIDriver d spec: {storageCapacity: true}"], "[new]", "enough free storage"),
        (&[LATE, "CSIDriver d spec: {}", "CSINode a spec: {drivers: [{name: d}]}"], "[new]", "not registered"),
    ];

    for (objects, on_a, on_b) in cases {
        for (zone, want) in [("a", on_a), ("b", on_b)] {
            let found = shown(inventory(objects).fit(&[&claim("c", "2Gi")], &host(zone), &[]));
            assert!(found.contains(want), "{objects:?} on {zone}: {found}");
        }
    }

    assert!(shown(inventory(&[&local]).fit(&[&bound("c", "v")], &host("b"), &[])).contains("node affinity"));
}

#[test]
fn each_claim_of_a_pod_gets_its_own_volume() {
    let inventory = inventory(&[BY_HAND, &disk("large", "9Gi", ""), &disk("small", "1Gi", "")]);
    let [x, y, z] = ["x", "y", "z"].map(|name| claim(name, "1Gi"));
    assert_eq!(shown(inventory.fit(&[&x, &y], &host("a"), &[])), "[small large]");
    assert!(inventory.fit(&[&x, &y, &z], &host("a"), &[]).is_err());
}

#[test]
fn a_volume_counts_once_against_the_limit_of_its_driver() {
    let [v, w, other] = [("v", "d"), ("w", "d"), ("other", "e")]
        .map(|(name, driver)| disk(name, "1Gi", &format!("csi: {{driver: {driver}, volumeHandle: {name}}}")));
    let limit = "CSINode a spec: {drivers: [{name: d, allocatable: {count: 1}}]}";
    let inventory = inventory(&[LATE, limit, &v, &w, &other]);
    let present = bound("present", "v");

    for (claim, fits) in
        [(bound("c", "v"), true), (bound("c", "w"), false), (bound("c", "other"), true), (claim("c", "2Gi"), false)]
    {
        assert_eq!(inventory.fit(&[&claim], &host("a"), &[&present]).is_ok(), fits, "{claim:?}");
        assert!(inventory.fit(&[&claim], &host("a"), &[]).is_ok());
    }
}

#[test]
fn each_wait_has_its_reason() {
    let open = claim("c", "1Gi");
    let named = bound("c", "v");
    let mut selected = open.clone();
    selected.select_node("a");
    let cases: [(&[&str], &[&Claim], Option<&str>); 13] = [
        (&[&disk("v", "1Mi", "")], &[&open], Some("\"v\" is too small")),
        (&[&disk("v", "1Gi", "claimRef: {uid: gone}")], &[&open], Some("Released")),
        (&["StorageClass late provisioner: minipod.dev/local-path"], &[&open], Some("has invalid parameters")),
        (&[], &[&open], Some("\"late\" does not exist")),
        (&[BY_HAND], &[&open], Some("makes none")),
        (&[LATE], &[&open], None),
        (&["StorageClass late provisioner: d"], &[&open], Some("provisioner d has made its volume.")),
        (&[LATE], &[&selected], Some("for node a")),
        (&[LATE], &[&selected, &open], None),
        (&[&disk("v", "1Mi", "")], &[&named], Some("too small")),
        (&[&disk("v", "1Gi", "claimRef: {uid: other}")], &[&named], Some("spec.claimRef")),
        (&[&disk("v", "1Gi", "claimRef: {uid: c}, rbd: {}")], &[&named], Some("rbd.csi.ceph.com")),
        (&[&disk("v", "1Gi", "claimRef: {uid: c}, nfs: {}")], &[&named], None),
    ];

    for (objects, claims, want) in cases {
        match (inventory(objects).wait_of_pod(claims).map(VolumeWaitReason::into_message), want) {
            (Some(found), Some(want)) => assert!(found.contains(want), "{found}"),
            (found, want) => assert_eq!(found.as_deref(), want, "{objects:?}"),
        }
    }
}

#[test]
fn a_host_claim_with_an_unreadable_record_is_locked_and_not_unused() {
    let mut readable = claim("host-paths-a", "1Mi");
    readable.meta_mut().labels.insert(AUTOMATIC.into(), "true".into());
    let paths = HostPaths { root: "/".into(), entries: vec!["srv".into()] };
    readable.change_data(|data| data.host_paths = Some(paths)).expect("a new record");
    assert!(is_unused(&readable) && !HostClaim::of(&readable).expect("a host claim").is_locked());

    for key in [volume_data::ANNOTATION, PathUsersRecord::KEY] {
        let mut damaged = readable.clone();
        damaged.meta_mut().annotations.insert(key.into(), "{".into());

        let found = HostClaim::of(&damaged).expect("a host claim");
        assert!(found.is_locked() && !is_unused(&damaged), "{key}");
        assert_eq!(found.unreadable.map(|error| error.key), Some(key));
    }
}

#[test]
fn a_claim_with_an_unreadable_record_keeps_its_group_on_the_node() {
    let mut placed = claim("c", "1Gi");
    placed.spec.get_or_insert_default().storage_class_name = claims::CLASS.into();
    placed.bind("a");
    assert!(placed.node() == Some("a") && HostPathAnchor::among([&placed], &[]).is_none());

    placed.meta_mut().annotations.insert(volume_data::ANNOTATION.into(), "{".into());
    let anchor = HostPathAnchor::among([&placed], &[]).expect("an anchor");
    assert!(!anchor.allows("b") && anchor.explanation().contains("unreadable"));
}
