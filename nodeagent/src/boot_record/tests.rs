use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;

use minipod_proto::Resource;
use minipod_proto::boot_record::RecordScope;
use minipod_proto::references::Reference;
use minipod_proto::v1::{GatewayChanges, Object, Pod, Time, object};
use minipod_proto::{Kind, node_loss};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::files::RecordFiles;
use super::seal::SystemdCreds;
use super::*;
use crate::api::sources::{
    CLAIM_DISK_BYTES, CLAIM_LOCKED, CLAIM_UID, CLAIM_UNREADABLE, CLAIM_VOLUME, Content, Sources,
};

const PASSWORD: &str = "correct horse";

fn pod(name: &str, spec: Value) -> Pod {
    let metadata = json!({"namespace": "shop", "name": name, "uid": name});
    let json = json!({"metadata": metadata, "spec": spec, "status": {"phase": "Running"}});
    Object::from_json(Kind::Pod, json).expect("a pod").as_pod().expect("a pod").clone()
}

/// A node with the pods `plain`, which has a ConfigMap, and `private`, which has an optional Secret.
struct Node {
    dir: TempDir,
    paths: Paths,
    sources: Sources,
    pods: Vec<(Uid, Arc<Pod>)>,
}

impl Node {
    fn new() -> Node {
        let dir = tempfile::tempdir().expect("a directory");
        let paths = Paths::new(&dir.path().join("run"), &dir.path().join("data"));
        let sources = Sources::load(paths.sources());

        let metadata = json!({"namespace": "shop", "name": "app"});
        let map = Object::from_json(Kind::ConfigMap, json!({"metadata": metadata, "data": {"a": "b"}}));
        let Some(object::Kind::ConfigMap(map)) = map.expect("valid").kind else { panic!("no ConfigMap") };
        sources.config_map(&map);
        let data = [("password".to_owned(), PASSWORD.into())].into();
        sources.secret(&minipod_proto::v1::Secret { metadata: map.metadata, data, ..Default::default() });

        let pods = [
            pod("plain", json!({"volumes": [{"name": "v", "configMap": {"name": "app"}}]})),
            pod("private", json!({"volumes": [{"name": "v", "secret": {"secretName": "app", "optional": true}}]})),
        ];
        let pods = Vec::from(pods.map(|pod| (Uid::of(&pod).expect("a uid"), Arc::new(pod))));
        pods.iter().for_each(|(uid, _)| fs::create_dir_all(paths.pod(uid).data).expect("created"));
        Node { dir, paths, sources, pods }
    }

    /// The record as a new agent finds it, on the machine with this host key.
    fn record_on(&self, machine: &str) -> BootRecord {
        let creds = SystemdCreds { host_key: Some(self.dir.path().join(machine)) };
        BootRecord { files: RecordFiles::new(self.paths.boot_record(), creds), ..BootRecord::new(&self.paths) }
    }

    fn save(&self, record: &mut BootRecord, scope: RecordScope) -> usize {
        let gateway = Some(GatewayChanges { rows: [("key".to_owned(), PASSWORD.into())].into(), ..Default::default() });
        let inputs = RecordInputs { scope, pods: self.pods.clone(), sources: &self.sources, routes: None, gateway };
        record.save(&inputs).expect("saved")
    }

    fn files(&self) -> BTreeMap<String, Vec<u8>> {
        let names = self.record_on("own").files.names().into_iter();
        names.map(|name| (name.clone(), fs::read(self.paths.boot_record().join(name)).expect("read"))).collect()
    }
}

fn started(loaded: &LoadedRecord) -> Vec<&str> {
    let mut names = Vec::from_iter(loaded.pods.iter().map(|(_, pod)| pod.name()));
    names.sort_unstable();
    names
}

#[test]
fn a_pod_waits_if_it_may_have_moved_or_must_run_once() {
    let with_claim = pod("a", json!({"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]}));
    let mut movable = pod("a", json!({}));
    node_loss::require_lease(&mut movable, Time::default());
    let mounts = json!([{"name": "app", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}]);
    let own_path =
        pod("a", json!({"volumes": [{"name": "v", "hostPath": {"path": "/mnt/nas"}}], "containers": mounts}));
    let mut shared_path = own_path.clone();
    shared_path.meta_mut().annotations.insert("minipod.dev/shared-host-paths".to_owned(), "/mnt".to_owned());
    let pending = Pod { status: None, ..pod("a", json!({})) };

    for (pod, claim_key, reason) in [
        (with_claim.clone(), CLAIM_UID, None),
        (with_claim.clone(), CLAIM_DISK_BYTES, Some("standby copy")),
        (with_claim.clone(), CLAIM_LOCKED, Some("moved or restored")),
        (with_claim.clone(), CLAIM_UNREADABLE, Some("unreadable")),
        (with_claim, CLAIM_VOLUME, Some("volume v")),
        (
            pod("a", json!({"volumes": [{"name": "v", "nfs": {"server": "s", "path": "/"}}]})),
            CLAIM_UID,
            Some("volume v"),
        ),
        (pod("a", json!({"restartPolicy": "Never"})), CLAIM_UID, Some("once")),
        (pod("a", json!({"restartPolicy": "OnFailure"})), CLAIM_UID, Some("once")),
        (own_path, CLAIM_UID, None),
        (shared_path, CLAIM_UID, Some("shared path /mnt/nas")),
        (movable, CLAIM_UID, Some("failover")),
        (pending, CLAIM_UID, Some("not started")),
    ] {
        let content = Content { data: [(claim_key.to_owned(), Vec::new())].into(), ..Content::default() };
        let found = decide::wait_reason(&pod, &[(Reference::Claim("data".to_owned()), Arc::new(content))].into());
        assert_eq!(found.is_some(), reason.is_some(), "{claim_key}: {found:?}");
        assert!(found.unwrap_or_default().contains(reason.unwrap_or_default()), "{reason:?}");
    }
}

#[test]
fn the_record_is_private_stable_and_goes_with_the_last_pod() {
    let mut node = Node::new();
    let mut record = node.record_on("own");
    assert!(node.save(&mut record, RecordScope::All) > 0);

    let files = node.files();
    assert!(!files.values().any(|bytes| String::from_utf8_lossy(bytes).contains(PASSWORD)));
    assert_eq!(node.paths.boot_record().metadata().expect("a directory").permissions().mode() & 0o777, 0o700);

    assert_eq!(node.save(&mut record, RecordScope::All), 0);
    assert_eq!(node.save(&mut node.record_on("own"), RecordScope::All), 0, "a new agent writes nothing either");
    let loaded = node.record_on("own").load();
    assert_eq!((started(&loaded), loaded.sources.len()), (vec!["plain", "private"], 2));
    assert!(loaded.gateway.is_some() && loaded.notes.is_empty());

    node.pods.clear();
    node.save(&mut record, RecordScope::All);
    assert!(!node.paths.boot_record().exists());
}

#[test]
fn without_its_secrets_only_their_users_wait() {
    let node = Node::new();
    let mut record = node.record_on("own");
    node.save(&mut record, RecordScope::All);

    let stolen = node.record_on("other").load();
    assert_eq!((started(&stolen), stolen.gateway.is_some()), (vec!["plain"], false));
    assert!(stolen.waiting[0].reason.contains("cannot be unsealed"), "{:?}", stolen.waiting);

    node.save(&mut record, RecordScope::NoSecrets);
    assert_eq!(Vec::from_iter(node.files().into_keys()), ["configmap_shop_app", "pod_plain", "pod_private"]);
    let public = node.record_on("own").load();
    assert_eq!(started(&public), ["plain"]);
    assert!(public.waiting[0].reason.contains("boot-record=all"), "{:?}", public.waiting);

    node.save(&mut record, RecordScope::Off);
    assert!(!node.paths.boot_record().exists());
}

#[test]
fn damage_is_named_starts_nothing_incomplete_and_is_repaired() {
    let node = Node::new();
    let mut record = node.record_on("own");
    node.save(&mut record, RecordScope::All);

    for (name, expected) in [
        ("pod_plain", &["private"][..]),
        ("configmap_shop_app", &["private"]),
        ("secret_shop_app", &["plain"]),
        ("key", &["plain"]),
        ("gateway", &["plain", "private"]),
    ] {
        let mut flipped = node.files()[name].clone();
        *flipped.last_mut().expect("content") ^= 1;

        for damaged in [Vec::new(), vec![0; flipped.len()], flipped] {
            fs::write(node.paths.boot_record().join(name), damaged).expect("written");

            let loaded = node.record_on("own").load();
            assert_eq!(started(&loaded), expected, "{name}");
            let mut texts = loaded.waiting.iter().map(|pod| &pod.reason).chain(&loaded.notes);
            assert!(texts.any(|text| text.contains(name)), "{name}: {:?} {:?}", loaded.waiting, loaded.notes);
        }

        record.distrust();
        node.save(&mut record, RecordScope::All);
        assert_eq!(started(&node.record_on("own").load()), ["plain", "private"], "{name}");
    }
}

#[test]
fn a_pod_that_has_gone_does_not_start() {
    let node = Node::new();
    let mut record = node.record_on("own");
    node.save(&mut record, RecordScope::All);

    record.forget(&node.pods[0].0).expect("removed");
    fs::remove_dir(node.paths.pod(&node.pods[1].0).data).expect("removed");
    assert!(node.record_on("own").load().pods.is_empty());
}
