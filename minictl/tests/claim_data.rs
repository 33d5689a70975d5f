//! `volume`, `backup`, and `drain` with claims. The test plays the part of the API server that does the work.

use std::time::Duration;

use minipod_client::fake::Fake;
use minipod_proto::data_kinds::VolumeRestore;
use minipod_proto::v1::{BackupObject, BackupSummary, Node, Object, Pod, backup_summary};
use minipod_proto::{Kind, Resource, claim_data, features, manifest};
use serde_json::{Value, json};

use crate::support::*;

fn json_of(kind: Kind, name: &str, fields: &str) -> Value {
    let namespace = if kind.namespaced() { "default" } else { "''" };
    let meta = format!("metadata: {{name: {name}, namespace: {namespace}}}");
    manifest::parse_value(&format!("{{apiVersion: {}, kind: {kind}, {meta}, {fields}}}", kind.api_version())).unwrap()
}

fn object(kind: Kind, name: &str, fields: &str) -> Object {
    Object::from_json(kind, json_of(kind, name, fields)).unwrap()
}

/// A cluster whose pod `db` has the claim `data` on node-a.
async fn cluster() -> Fake {
    let fake = fake().await;
    let mut node = Node::try_from(fake.stored(Kind::Node, "node-a").unwrap()).unwrap();
    node.status_mut().declared_features.push(features::CLAIM_WORK.into());
    fake.put(node);
    let mut claim = object(Kind::PersistentVolumeClaim, "data", "").as_claim().unwrap().clone();
    claim.bind("node-a");
    fake.put(claim);
    let spec = "spec: {nodeName: node-a, volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]}";
    fake.put(object(Kind::Pod, "db", spec));
    fake.put(object(Kind::BackupDestination, "nas", "spec: {directory: {node: node-a, path: /b}}"));
    fake
}

/// Waits for an object without a status.
async fn until_new(fake: &Fake, kind: Kind, key: &str) -> Object {
    let waiting = async {
        loop {
            match fake.stored(kind, key).filter(|object| object.to_json().get("status").is_none()) {
                Some(object) => return object,
                None => tokio::time::sleep(Duration::from_millis(10)).await,
            }
        }
    };
    tokio::time::timeout(PATIENCE, waiting).await.unwrap_or_else(|_| panic!("no new {kind} {key}"))
}

/// Gives the next new object this status.
async fn end(fake: &Fake, kind: Kind, key: &str, status: Value) {
    let mut json = until_new(fake, kind, key).await.to_json();
    json["status"] = status;
    fake.put(Object::from_json(kind, json).unwrap());
}

fn fails_with(ran: &Ran, part: &str) {
    assert!(ran.code != Some(0) && ran.stderr.contains(part), "want {part:?}: {}{}", ran.stdout, ran.stderr);
}

#[tokio::test]
async fn a_move_is_followed_to_its_end() {
    let fake = cluster().await;
    let (words, key) = (["volume", "move", "data"], "default/data");
    let failed = json!({"phase": "Failed", "message": "the disk is full"});
    let (ran, ()) = tokio::join!(minictl(&fake, &words), end(&fake, Kind::VolumeMove, key, failed));
    fails_with(&ran, "has failed: the disk is full");

    let done = json!({"phase": "Succeeded", "fromNode": "node-a", "toNode": "node-b"});
    let (ran, ()) = tokio::join!(minictl(&fake, &words), end(&fake, Kind::VolumeMove, key, done));
    assert_eq!(ok(&ran), "claim data moved from node-a to node-b\n");

    let status = "spec: {claim: data}, status: {phase: Copying, doneBytes: 1024, totalBytes: 4096}";
    fake.put(object(Kind::VolumeMove, "by-the-server", status));
    let ran = minictl(&fake, &["volume", "move", "data", "--timeout=100ms"]).await;
    fails_with(&ran, "volumemove/by-the-server: 1.0KiB of 4.0KiB (25%)");
    fails_with(&minictl(&fake, &["volume", "move", "data", "--to", "node-a"]).await, "--cancel");
    ok(&minictl(&fake, &["volume", "move", "data", "--cancel"]).await);
    assert_eq!(fake.stored(Kind::VolumeMove, "default/by-the-server"), None);
}

#[tokio::test]
async fn wrong_names_get_the_right_ones() {
    let fake = cluster().await;
    fake.put(object(Kind::PersistentVolumeClaim, "csi", "spec: {storageClassName: driver}"));
    fake.put_backup(BackupSummary { name: "nightly-1".into(), ..BackupSummary::default() }, Vec::new());
    for (words, part) in [
        ("volume move data --to nowhere", "want one of: node-a"),
        ("volume move csi", "is no directory"),
        ("volume promote data", "has no standby copy"),
        ("backup create --to other", "want one of: nas"),
        ("backup create --claim nothing", "minictl get persistentvolumeclaims"),
        ("backup restore nightly-2", "want one of: nightly-1"),
        ("backup restore latest --claim data", "no data in backup nightly-1"),
        ("backup destination s3 --s3 https://s3.invalid/b", "AWS_ACCESS_KEY_ID is not set"),
    ] {
        fails_with(&minictl(&fake, &Vec::from_iter(words.split(' '))).await, part);
    }
    assert!(ok(&minictl(&fake, &["volume", "list"]).await).contains("data    node-a   Bound"));
    assert!(ok(&minictl(&fake, &["why", "pvc/data"]).await).contains("last backup: none"));
}

#[tokio::test]
async fn drain_evicts_a_pod_with_a_claim_only_if_no_node_fits() {
    let fake = cluster().await;
    let (words, key) = (["drain", "node-a"], "default/data");
    assert!(ok(&minictl(&fake, &["drain", "node-a", "--dry-run"]).await).contains("\"default/data\" would be moved"));
    let failed = json!({"phase": "Failed", "message": "the disk is full"});
    let (ran, ()) = tokio::join!(minictl(&fake, &words), end(&fake, Kind::VolumeMove, key, failed));
    fails_with(&ran, "the disk is full");
    assert_eq!(fake.calls("evict"), 0);

    let server = async {
        end(&fake, Kind::VolumeMove, key, json!({"phase": "Failed", "message": "no node fits"})).await;
        let is_untouched = |object: Object| Pod::try_from(object).is_ok_and(|pod| !pod.is_terminating());
        while fake.stored(Kind::Pod, "default/db").is_some_and(is_untouched) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        fake.remove(Kind::Pod, "default/db");
    };
    let (ran, _) = tokio::join!(minictl(&fake, &words), tokio::time::timeout(PATIENCE, server));
    assert!(ok(&ran).contains("evicted") && ran.stderr.contains("stays on node-a"), "{}", ran.stderr);
}

#[tokio::test]
async fn a_destination_keeps_its_password_and_is_saved_only_if_it_can_be_read() {
    let (fake, dir) = (cluster().await, tempfile::tempdir().unwrap());
    let define = async |password: &str| {
        let path = file(dir.path(), "password", &format!("{}\r\n", password.repeat(32)));
        minictl(&fake, &["backup", "destination", "new", "--directory", "node-a:/b", "--password-file", &path]).await
    };
    fails_with(&define("a").await, "the directory does not exist");
    assert_eq!(fake.stored(Kind::BackupDestination, "new"), None);
    fake.put_backup(BackupSummary::default(), Vec::new());
    assert!(ok(&define("b").await).contains("created"));
    assert!(ok(&define("b").await).contains("configured"));
    fails_with(&define("c").await, "has another password");
}

#[tokio::test]
async fn a_single_backup_leaves_no_plan() {
    let fake = cluster().await;
    let done = json!({"phase": "Succeeded", "lastBackup": "manual-1", "warnings": ["claim csi is left out"]});
    let server = end(&fake, Kind::BackupPlan, "default/manual", done);
    let (ran, ()) = tokio::join!(minictl(&fake, &["backup", "create", "-o", "name"]), server);
    assert_eq!(ok(&ran), "manual-1\n");
    assert!(ran.stderr.contains("csi is left out") && ran.stderr.contains("backup password"), "{}", ran.stderr);
    assert_eq!(fake.stored(Kind::BackupPlan, "default/manual"), None);
}

#[tokio::test]
async fn a_restore_replaces_nothing_and_makes_no_claim_empty() {
    let fake = cluster().await;
    fake.put(object(Kind::ConfigMap, "settings", "data: {color: new}"));
    let saved = [
        json_of(Kind::PersistentVolumeClaim, "data", "spec: {}"),
        json_of(Kind::PersistentVolumeClaim, "uploads", "spec: {volumeName: pvc-1}"),
        json_of(Kind::PersistentVolumeClaim, "disk-csi-0", "spec: {volumeName: disk, storageClassName: driver}"),
        json_of(Kind::StatefulSet, "csi", "spec: {volumeClaimTemplates: [{metadata: {name: disk}}]}"),
        json_of(Kind::ConfigMap, "settings", "data: {color: old}"),
        json_of(Kind::BackupPlan, "nightly", "spec: {schedule: '@daily'}"),
    ];
    let copy = |name: &str| backup_summary::Claim { name: name.into(), ..Default::default() };
    let summary = BackupSummary { name: "b".into(), claims: vec![copy("data"), copy("uploads")], ..Default::default() };
    fake.put_backup(summary, saved.map(|json| BackupObject { json: json.to_string(), ..Default::default() }).into());
    let server = async {
        let restore = VolumeRestore::read(&until_new(&fake, Kind::VolumeRestore, "default/uploads").await).unwrap();
        assert_eq!(Vec::from_iter(restore.spec.claims.iter().map(|claim| &claim.name)), ["uploads"]);
        assert_eq!(fake.stored(Kind::BackupPlan, "default/nightly"), None);
        end(&fake, Kind::VolumeRestore, "default/uploads", json!({"phase": "Succeeded"})).await;
    };
    let (ran, ()) = tokio::join!(minictl(&fake, &["backup", "restore", "latest"]), server);
    fails_with(&ran, "statefulset/csi is left out");
    let uploads = fake.stored(Kind::PersistentVolumeClaim, "default/uploads").unwrap();
    assert!(uploads.as_claim().unwrap().meta().annotations.contains_key(claim_data::AWAIT_RESTORE));
    assert_eq!(fake.stored(Kind::PersistentVolumeClaim, "default/disk-csi-0"), None);
    assert_eq!(fake.stored(Kind::ConfigMap, "default/settings").unwrap().to_json()["data"]["color"], "new");
    assert!(fake.stored(Kind::BackupPlan, "default/nightly").is_some());
}
