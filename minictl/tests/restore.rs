//! `backup restore` after a first failure. The test plays the part of the API server that fills the claims.

use std::time::Duration;

use minipod_client::fake::Fake;
use minipod_client::{Client, Options, Query};
use minipod_proto::data_kinds::{BackupPlan, Phase, VolumeRestore};
use minipod_proto::v1::{BackupObject, BackupSummary, Object, PersistentVolumeClaim, Time, backup_summary};
use minipod_proto::{Kind, Resource, manifest};
use serde_json::json;

use crate::support::*;

fn object(kind: Kind, name: &str, fields: &str) -> Object {
    let namespace = if kind.namespaced() { "default" } else { "''" };
    let meta = format!("metadata: {{name: {name}, namespace: {namespace}}}");
    let text = format!("{{apiVersion: {}, kind: {kind}, {meta}, {fields}}}", kind.api_version());
    Object::from_json(kind, manifest::parse_value(&text).unwrap()).unwrap()
}

/// A cluster with two backups. The first one has `db` and `log` as a group, and `web`. The second one has only `web`.
/// `claims` has the state of each claim that exists.
async fn cluster(claims: &[(&str, &str)], others: &[Object]) -> Fake {
    let fake = fake().await;
    fake.put(object(Kind::BackupDestination, "nas", "spec: {directory: {node: node-a, path: /b}}"));
    for (name, state) in claims {
        let mut claim = object(Kind::PersistentVolumeClaim, name, "").as_claim().unwrap().clone();
        claim.bind("node-a");
        match *state {
            "lost" => claim.mark_lost(),
            "deleted" => claim.meta_mut().deletion_timestamp = Some(Time::from_unix(1, 0)),
            // The fake's nodes do not answer for a directory.
            "silent" => claim.mark_made(),
            _ => {}
        }
        fake.put(claim);
    }
    let saved = ["db", "log", "web"].map(|name| object(Kind::PersistentVolumeClaim, name, "spec: {}"));
    let saved = saved.iter().chain(others).map(|object| object.to_json().to_string());
    let saved = Vec::from_iter(saved.map(|json| BackupObject { json, ..Default::default() }));
    let copies = [("db", 0), ("log", 0), ("web", 1)].map(|(name, group)| backup_summary::Claim {
        name: name.into(),
        group,
        excluded: vec![format!("/{name}-cache")],
        ..Default::default()
    });
    for (name, time_ms, claims) in [("first", 2, copies.to_vec()), ("second", 1, copies[2..].to_vec())] {
        fake.put_backup(BackupSummary { name: name.into(), time_ms, claims, ..Default::default() }, saved.clone());
    }
    fake
}

/// Runs `backup restore`. Also returns each restored claim as `NAMESPACE/NAME<BACKUP`.
async fn restore(fake: &Fake, words: &str) -> (Ran, String) {
    let client = Client::new(&Options::servers(&fake.url())).unwrap();
    let mut filled = Vec::new();
    let server = async {
        loop {
            for object in client.list_objects(Kind::VolumeRestore, &Query::all()).await.unwrap().items {
                let VolumeRestore { metadata, spec, status } = VolumeRestore::read(&object).unwrap();
                if status.phase != Phase::Succeeded {
                    for claim in &spec.claims {
                        let key = format!("{}/{}", metadata.namespace, claim.name);
                        let stored = fake.stored(Kind::PersistentVolumeClaim, &key).unwrap();
                        fake.put(PersistentVolumeClaim { status: None, ..stored.as_claim().unwrap().clone() });
                        filled.push(format!("{key}<{}", spec.backup));
                    }
                    let mut json = object.to_json();
                    json["status"] = json!({"phase": "Succeeded"});
                    fake.put(Object::from_json(Kind::VolumeRestore, json).unwrap());
                }
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let words = Vec::from_iter(["backup", "restore"].into_iter().chain(words.split(' ')));
    let ran = tokio::select! { ran = minictl(fake, &words) => ran, never = server => never };
    filled.sort();
    (ran, filled.join(" ").replace("default/", ""))
}

#[tokio::test]
async fn each_claim_comes_from_its_newest_copy_and_with_its_group() {
    let all = "db<first log<first web<second";
    let lost = [("db", "lost"), ("log", "lost"), ("web", "lost")];
    let half = [("db", "lost"), ("log", "bound")];
    for (claims, words, want, code, part) in [
        (&[][..], "latest", all, 0, "comes from backup first, because second has no good copy"),
        (&lost, "latest --cluster", all, 0, "has left out: /web-cache"),
        (&lost, "second --cluster", all, 0, "comes from backup first"),
        (&lost, "second", "web<second", 1, "another backup has it"),
        (&half, "latest --claim log --overwrite", "db<first log<first", 0, "claim db belongs to this restore"),
        (&half, "latest", "web<second", 1, "also use claim log, whose data is of another time"),
        (&half, "latest --allow-mixed", "db<first web<second", 0, "also use claim log"),
        (&[("db", "bound"), ("log", "bound")], "latest --overwrite", "web<second", 0, "default/db keeps its data"),
        (&[("web", "deleted")], "latest", "db<first log<first", 1, "web is being deleted"),
        (&[("web", "silent")], "latest --cluster", "", 1, "minictl node remove node-a"),
        (&lost, "latest --claim web --into-namespace trial", "trial/web<second", 0, "trial/web"),
    ] {
        let (ran, filled) = restore(&cluster(claims, &[]).await, words).await;
        assert_eq!((filled.as_str(), ran.code), (want, Some(code)), "{words}: {}", ran.stderr);
        assert!(ran.stderr.contains(part), "{words}: {}", ran.stderr);
    }
}

#[tokio::test]
async fn only_the_original_namespace_gets_its_volume_again() {
    let saved = [
        object(Kind::PersistentVolumeClaim, "media", "spec: {volumeName: disk, storageClassName: nas}"),
        object(Kind::BackupPlan, "nightly", "spec: {schedule: '@daily'}"),
    ];
    let fake = cluster(&[], &saved).await;
    fake.put(object(Kind::PersistentVolume, "disk", "spec: {claimRef: {namespace: default, name: media, uid: old}}"));
    for (words, namespace, volume, former_claim) in
        [("latest --into-namespace trial", "trial", "", json!("old")), ("latest", "default", "disk", json!(null))]
    {
        ok(&restore(&fake, words).await.0);
        let claim = fake.stored(Kind::PersistentVolumeClaim, &format!("{namespace}/media")).unwrap();
        assert_eq!(claim.as_claim().unwrap().volume_name(), volume);
        let disk = fake.stored(Kind::PersistentVolume, "disk").unwrap().to_json();
        assert_eq!(disk["spec"]["claimRef"]["uid"], former_claim);
        let plan = fake.stored(Kind::BackupPlan, &format!("{namespace}/nightly")).unwrap();
        assert!(BackupPlan::read(&plan).unwrap().spec.suspend);
    }
    let (ran, _) = restore(&fake, "latest -n other --into-namespace default").await;
    assert!(ran.stderr.contains("the namespace is in use"), "{}", ran.stderr);
    assert_eq!(fake.stored(Kind::NetworkPolicy, "default/minipod-rehearsal"), None);
}
