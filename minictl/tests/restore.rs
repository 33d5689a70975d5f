//! Tests of `backup restore` after an earlier failure. The test simulates the API server restoring the PVCs.

use std::time::{Duration, SystemTime};

use minipod_api_types::revision_record::PINS;
use minipod_client::fake::Fake;
use minipod_client::{Client, Options, Query};
use minipod_proto::data_kinds::{BackupPlan, Phase, Progress, VolumeMove, VolumeRestore};
use minipod_proto::sidecars::{Attach, Sidecar};
use minipod_proto::v1::{
    BackupObject, BackupSummary, Object, OwnerReference, PersistentVolumeClaim, Secret, Time, backup_summary,
};
use minipod_proto::{Kind, Resource, claims, guarded_rollouts, manifest, volume_data};
use serde_json::json;

use crate::support::*;

fn object(kind: Kind, name: &str, fields: &str) -> Object {
    let namespace = if kind.namespaced() { "default" } else { "''" };
    let meta = format!("metadata: {{name: {name}, namespace: {namespace}}}");
    let text = format!("{{apiVersion: {}, kind: {kind}, {meta}, {fields}}}", kind.api_version());
    Object::from_json(kind, manifest::parse_value(&text).unwrap()).unwrap()
}

/// A cluster with two backups. The first one has `db` and `log` as a group (PVCs saved at the same instant), and `web`.
/// The second one has only `web`. `claims` has the state of each existing PVC.
async fn cluster(claims: &[(&str, &str)], others: &[Object]) -> Fake {
    let fake = fake().await;
    fake.put(object(Kind::BackupDestination, "nas", "spec: {directory: {node: node-a, path: /b}}"));
    for (name, state) in claims {
        let mut claim = object(Kind::PersistentVolumeClaim, name, "").as_claim().unwrap().clone();
        claim.bind("node-a");
        match *state {
            "lost" => claim.mark_lost(),
            "deleted" => claim.meta_mut().deletion_timestamp = Some(Time::from_unix(1, 0)),
            // The fake's nodes do not respond to queries about a PVC's directory, so the node appears unreachable.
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

/// Runs `backup restore`. Also returns each restored PVC as `NAMESPACE/NAME<BACKUP`.
async fn restore(fake: &Fake, words: &str) -> (CommandOutput, String) {
    restore_with(fake, words, &Progress { phase: Phase::Succeeded, ..Progress::default() }).await
}

/// Each new VolumeRestore gets the status `end`. Promoting a standby copy (a replica on another node) succeeds, with a
/// copy that is five hours old.
async fn restore_with(fake: &Fake, words: &str, end: &Progress) -> (CommandOutput, String) {
    let client = Client::new(&Options::servers(&fake.url())).unwrap();
    let mut filled = Vec::new();
    let server = async {
        loop {
            for object in client.list_objects(Kind::VolumeRestore, &Query::all()).await.unwrap().items {
                let VolumeRestore { metadata, spec, status } = VolumeRestore::read(&object).unwrap();
                if status.phase == Phase::Waiting {
                    let keys =
                        Vec::from_iter(spec.claims.iter().map(|it| format!("{}/{}", metadata.namespace, it.name)));
                    filled.extend(keys.iter().map(|key| format!("{key}<{}", spec.backup)));
                    perform(fake, &object, &keys, end);
                }
            }

            for object in client.list_objects(Kind::VolumeMove, &Query::all()).await.unwrap().items {
                if VolumeMove::read(&object).unwrap().status.phase == Phase::Waiting {
                    let data_time = Some(Time::from(SystemTime::now()).plus_seconds(-5 * 3_600 - 1));
                    let end = Progress { phase: Phase::Succeeded, data_time, ..Progress::default() };
                    perform(fake, &object, &[object.key()], &end);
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

fn perform(fake: &Fake, request: &Object, claims: &[String], end: &Progress) {
    for key in claims {
        let stored = fake.stored(Kind::PersistentVolumeClaim, key).unwrap();
        let mut claim = PersistentVolumeClaim { status: None, ..stored.as_claim().unwrap().clone() };
        // Otherwise the next restore would query the fake's node for the directory.
        claim.meta_mut().annotations.remove(claims::DIRECTORY);
        claim
            .change_data(|data| {
                data.awaits_restore = end.phase != Phase::Succeeded;
                data.changed_by.clone_from(&request.meta().uid);
            })
            .unwrap();
        fake.put(claim);
    }

    let mut json = request.to_json();
    json["status"] = json!(end);
    fake.put(Object::from_json(request.kind_of().unwrap(), json).unwrap());
}

/// The table row for the PVC `web`.
fn row(ran: &CommandOutput) -> String {
    let line = ran.stdout.lines().rfind(|line| line.starts_with("default")).unwrap_or(&ran.stderr);
    Vec::from_iter(line.split_whitespace()).join(" ")
}

#[tokio::test]
async fn the_table_says_what_this_restore_has_done() {
    let fake = cluster(&[("web", "lost")], &[]).await;
    for want in ["default web restored node-a second", "default web kept node-a - -"] {
        let row = row(&restore(&fake, "latest --cluster").await.0);
        assert!(row.starts_with(want), "{row}");
    }

    for (claim, want) in [(Some("web"), "default web standby copy node-a - 5h"), (None, "default web MISSING")] {
        let refusal = Progress { phase: Phase::Failed, newer_standby: claim.map(str::to_owned), ..Progress::default() };
        let row = row(&restore_with(&cluster(&[("web", "lost")], &[]).await, "latest --cluster", &refusal).await.0);
        assert!(row.starts_with(want), "{row}");
    }
}

#[tokio::test]
async fn a_failed_restore_into_a_claim_deletes_only_one_that_it_has_created_and_that_gets_no_data() {
    for (claims, phase, timeout, stays) in [
        (&[][..], Phase::Failed, "5m", false),
        (&[], Phase::Copying, "1s", true),
        (&[("copy", "lost")], Phase::Failed, "5m", true),
    ] {
        let fake = cluster(claims, &[]).await;
        let words = format!("latest --claim web --into copy --timeout {timeout}");
        let (ran, _) = restore_with(&fake, &words, &Progress { phase, ..Progress::default() }).await;
        let exists = fake.stored(Kind::PersistentVolumeClaim, "default/copy").is_some();
        assert_eq!(
            (ran.code, exists, ran.stderr.contains("deleted again")),
            (Some(1), stays, !stays),
            "{}",
            ran.stderr
        );
    }
}

#[tokio::test]
async fn a_namespace_that_is_being_deleted_gets_nothing() {
    let fake = cluster(&[], &[]).await;
    let mut going = object(Kind::Namespace, "going", "");
    going.meta_mut().unwrap().deletion_timestamp = Some(Time::from_unix(1, 0));
    let revision = fake.put(going);
    for words in ["latest -n going", "latest -n going --claim web", "latest --into-namespace going"] {
        let (ran, _) = restore(&fake, words).await;
        assert!(ran.stderr.contains("namespace/going is being deleted"), "{words}: {}", ran.stderr);
        assert_eq!((ran.code, fake.revision()), (Some(1), revision), "{words}");
    }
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
        (&half, "latest --claim log --overwrite", "db<first log<first", 0, "PVC db belongs to this restore"),
        (&half, "latest", "web<second", 1, "also use PVC log, whose data is of another time"),
        (&half, "latest --allow-mixed", "db<first web<second", 0, "also use PVC log"),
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

#[tokio::test]
async fn a_sidecar_comes_back_with_a_revision_that_has_worked() {
    let cases = [
        ("failed", "RolledBack", true, Some("old")),
        ("complete", "Complete", true, Some("new")),
        ("mended", "Progressing", false, Some("new")),
        ("useless", "RolledBack", false, None),
    ];
    let saved = cases.map(|(name, phase, released, _)| {
        let first = format!("{{number: 1, released: {released}, template: {{container: {{image: old}}}}}}");
        let status = format!("status: {{phase: {phase}, revision: 2, stableRevision: 1, revisions: [{first}]}}");
        object(Kind::Sidecar, name, &format!("spec: {{attach: Running, container: {{image: new}}}}, {status}"))
    });
    let fake = cluster(&[], &saved).await;
    ok(&restore(&fake, "latest").await.0);

    for (name, _, _, image) in cases {
        let stored = fake.stored(Kind::Sidecar, &format!("default/{name}"));
        let spec = stored.map(|it| Sidecar::read(it.as_document().unwrap()).unwrap().spec);
        let found = spec.as_ref().map(|spec| (spec.template.container.image.as_str(), spec.attach));
        assert_eq!(found, image.zip(Some(Attach::Running)), "{name}");
    }
}

/// A guarded Deployment without replicas that uses a PVC, and the ReplicaSet that pins its image.
fn guarded_app(claim: &str, image: &str, digest: &str) -> [Object; 2] {
    let volumes = format!("volumes: [{{name: data, persistentVolumeClaim: {{claimName: {claim}}}}}]");
    let template = format!("{{spec: {{containers: [{{name: app, image: '{image}'}}], {volumes}}}}}");
    let spec = format!("spec: {{replicas: 0, template: {template}}}");

    let mut deployment = object(Kind::Deployment, "app", &spec);
    let meta = deployment.meta_mut().unwrap();
    let verdict = json!({"phase": "Released", "set": "app-1", "stable": "app-1"});
    meta.uid = "app-uid".into();
    meta.annotations.insert(guarded_rollouts::RELEASE.into(), guarded_rollouts::GUARDED.into());
    meta.annotations.insert(guarded_rollouts::RECORD.into(), verdict.to_string());

    let mut set = object(Kind::ReplicaSet, "app-1", &spec);
    let meta = set.meta_mut().unwrap();
    let owner = OwnerReference { name: "app".into(), uid: "app-uid".into(), ..OwnerReference::default() };
    meta.owner_references.push(OwnerReference { kind: "Deployment".into(), controller: Some(true), ..owner });
    meta.annotations.insert(PINS.into(), json!({image: {"digest": digest}}).to_string());
    [deployment, set]
}

#[tokio::test]
async fn a_kept_deployment_with_other_images_than_its_restored_data_gets_a_warning() {
    for (claim, image, digest, words, warns) in [
        ("web", "app:1", "sha256:17", "second --overwrite", true),
        ("web", "app:1", "sha256:17", "latest --claim web --overwrite", true),
        ("web", "app:2", "", "second --overwrite", true),
        ("web", "app:1", "sha256:16", "second --overwrite", false),
        ("web", "app:1", "sha256:17", "second", false),
        ("db", "app:1", "sha256:17", "latest --claim web --overwrite", false),
    ] {
        let claims = [("db", "bound"), ("log", "bound"), ("web", "bound")];
        let fake = cluster(&claims, &guarded_app(claim, "app:1", "sha256:16")).await;
        for live in guarded_app(claim, image, digest) {
            fake.put(live);
        }

        let (ran, _) = restore(&fake, words).await;
        let has_warning =
            ran.stderr.contains("has app:1@16. To return to those, run `minictl rollout undo deployment/app");
        assert_eq!(has_warning, warns, "{claim} {image} {digest} {words}: {}", ran.stderr);
    }
}

#[tokio::test]
async fn an_unreadable_record_stops_only_the_restore_of_its_own_object() {
    let [deployment, mut set] = guarded_app("db", "app:1", "sha256:16");
    set.meta_mut().unwrap().annotations.insert(PINS.into(), "{".into());
    let fake = cluster(&[("web", "lost")], &[deployment, set]).await;

    let mut damaged = fake.stored(Kind::PersistentVolumeClaim, "default/web").unwrap();
    damaged.meta_mut().unwrap().annotations.insert(volume_data::ANNOTATION.into(), "{".into());
    fake.put(damaged);

    let (ran, filled) = restore(&fake, "latest").await;
    assert_eq!((filled.as_str(), ran.code), ("db<first log<first", Some(1)), "{}", ran.stderr);
    for part in [volume_data::ANNOTATION, "deployment/app is not restored"] {
        assert!(ran.stderr.contains(part), "{}", ran.stderr);
    }
    assert_eq!(fake.stored(Kind::Deployment, "default/app"), None);
}

#[tokio::test]
async fn a_restore_says_what_the_api_server_has_set_aside() {
    let fake = cluster(&[], &[]).await;
    let json = object(Kind::ConfigMap, "settings", "").to_json().to_string();
    let saved = BackupObject { json, warnings: vec!["resourcequota/old is left out".into()], ..Default::default() };
    fake.put_backup(BackupSummary { name: "third".into(), time_ms: 3, ..Default::default() }, vec![saved]);

    let (ran, _) = restore(&fake, "third").await;
    assert!(ran.stderr.contains("warning: backup third: resourcequota/old is left out"), "{}", ran.stderr);
    assert!(fake.stored(Kind::ConfigMap, "default/settings").is_some());
}

/// The Secret in which `compose up` has saved a Compose file that this machine lacks.
fn saved_project_files() -> Object {
    let index = json!({
        "project": "default",
        "directory": "/absent",
        "composeFiles": ["/absent/compose.yaml"],
        "envFiles": [],
        "profiles": [],
        "files": [],
    });

    let mut secret = Secret::try_from(object(Kind::Secret, "minipod.compose-files", "type: Opaque")).unwrap();
    secret.data.insert("index".into(), index.to_string().into_bytes().into());
    secret.into()
}

#[tokio::test]
async fn the_files_of_a_project_do_not_wait_for_its_pods() {
    let template = "template: {metadata: {labels: {app: a}}, spec: {containers: [{name: a, image: a}]}}";
    let spec = format!("spec: {{replicas: 1, selector: {{matchLabels: {{app: a}}}}, {template}}}");
    let fake = cluster(&[("db", ""), ("log", ""), ("web", "")], &[object(Kind::Deployment, "app", &spec)]).await;
    fake.put(saved_project_files());

    let (ran, _) = restore(&fake, "first --timeout 1s").await;

    let (before, _) = ran.stderr.split_once("waiting until the pods are ready").expect(&ran.stderr);
    assert!(before.contains("lacks files of project default"), "{}", ran.stderr);
}

#[tokio::test]
async fn a_vanished_folder_comes_from_the_newest_backup_that_has_it() {
    let fake = cluster(&[("web", "")], &[]).await;
    for (name, sequence, paths) in [("third", 1, "/srv/db /srv/files"), ("fourth", 2, "/srv/db")] {
        let host_paths = paths.split(' ').map(str::to_owned).collect();
        let claims = vec![backup_summary::Claim { name: "web".into(), sequence, host_paths, ..Default::default() }];
        fake.put_backup(BackupSummary { name: name.into(), claims, ..Default::default() }, Vec::new());
    }

    assert_eq!(restore(&fake, "latest --path /srv/files/a.jpg").await.1, "web<third");
    assert_eq!(restore(&fake, "latest --path /srv/db").await.1, "web<fourth");
}

#[tokio::test]
async fn a_path_that_no_volume_has_leads_to_the_saved_files_of_a_project() {
    let fake = cluster(&[], &[]).await;
    let advice = "minictl compose -p default data recover";
    assert!(!restore(&fake, "latest --path ./.env").await.0.stderr.contains(advice));

    fake.put(saved_project_files());
    let (ran, _) = restore(&fake, "latest --path ./.env").await;
    assert!(ran.code != Some(0) && ran.stderr.contains(advice), "{}", ran.stderr);
}
