//! Tests of `volume`, `backup`, and `drain` with PVCs. The test simulates the API server's side of each operation. A
//! *destination* is a directory or bucket that stores backups, and a *team* is a user with access to only one
//! namespace.

use std::time::Duration;

use minipod_client::fake::Fake;
use minipod_proto::data_kinds::{VolumeMove, VolumeRestore};
use minipod_proto::error_reason::ErrorReason;
use minipod_proto::v1::{BackupObject, BackupSummary, DrainPlan, MoveTarget, Node, Object, Pod, backup_summary};
use minipod_proto::{Kind, Resource, manifest, volume_data};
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

/// A cluster whose pod `db` uses the PVC `data` on node-a.
async fn cluster() -> Fake {
    let fake = fake().await;
    let mut node = Node::try_from(fake.stored(Kind::Node, "node-a").unwrap()).unwrap();
    node.status_mut().levels = Some(Default::default());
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
    tokio::time::timeout(WAIT_TIMEOUT, waiting).await.unwrap_or_else(|_| panic!("no new {kind} {key}"))
}

/// Gives the next new object this status.
async fn end(fake: &Fake, kind: Kind, key: &str, status: Value) {
    let mut json = until_new(fake, kind, key).await.to_json();
    json["status"] = status;
    fake.put(Object::from_json(kind, json).unwrap());
}

async fn run(fake: &Fake, words: &str) -> CommandOutput {
    minictl(fake, &Vec::from_iter(words.split(' '))).await
}

/// The output of a command that succeeds, with whitespace collapsed.
async fn printed(fake: &Fake, words: &str) -> String {
    Vec::from_iter(ok(&run(fake, words).await).split_whitespace()).join(" ")
}

/// A backup whose PVC `data` holds 2 KiB.
fn backup(name: &str, damage: &str) -> BackupSummary {
    let claim = backup_summary::Claim { name: "data".into(), bytes: 2048, damage: damage.into(), ..Default::default() };
    BackupSummary { name: name.into(), claims: vec![claim], ..BackupSummary::default() }
}

fn fails_with(ran: &CommandOutput, part: &str) {
    assert!(ran.code != Some(0) && ran.stderr.contains(part), "want {part:?}: {}{}", ran.stdout, ran.stderr);
}

#[tokio::test]
async fn a_move_is_watched_until_it_completes() {
    let fake = cluster().await;
    let words = ["volume", "move", "data"];
    let key = "default/data";
    let failed = json!({"phase": "Failed", "message": "the disk is full"});
    let (ran, ()) = tokio::join!(minictl(&fake, &words), end(&fake, Kind::VolumeMove, key, failed));
    fails_with(&ran, "has failed: the disk is full");

    let done = json!({"phase": "Succeeded", "fromNode": "node-a", "toNode": "node-b"});
    let (ran, ()) = tokio::join!(minictl(&fake, &words), end(&fake, Kind::VolumeMove, key, done));
    assert_eq!(ok(&ran), "PVC data moved from node-a to node-b\n");

    let status = "spec: {claim: data}, status: {phase: Copying, doneBytes: 1024, totalBytes: 4096}";
    fake.put(object(Kind::VolumeMove, "by-the-server", status));
    let ran = minictl(&fake, &["volume", "move", "data", "--timeout=100ms"]).await;
    fails_with(&ran, "volumemove/by-the-server: 1.0KiB of 4.0KiB (25%)");
    fails_with(&minictl(&fake, &["volume", "move", "data", "--to", "node-a"]).await, "--cancel");
    ok(&minictl(&fake, &["volume", "move", "data", "--cancel"]).await);
    assert_eq!(fake.stored(Kind::VolumeMove, "default/by-the-server"), None);
}

#[tokio::test]
async fn errors_for_unknown_names_list_the_valid_ones() {
    let fake = cluster().await;
    fake.put(object(Kind::PersistentVolumeClaim, "csi", "spec: {storageClassName: driver}"));
    fake.put_backup(BackupSummary { name: "nightly-1".into(), ..BackupSummary::default() }, Vec::new());
    for (words, part) in [
        ("volume move data --to nowhere", "want one of: node-a"),
        ("volume move csi", "is no directory"),
        ("volume move --app", "add --to NODE"),
        ("volume move --app --to node-a -n empty", "has no volumes or host paths"),
        ("volume promote data", "has no standby copy"),
        ("backup create --to other", "want one of: nas"),
        ("backup create --claim nothing", "minictl get persistentvolumeclaims"),
        ("backup restore nightly-2", "want one of: nightly-1"),
        ("backup restore latest --claim data", "there is no backup with the PVC"),
        ("backup destination new --bandwidth 1Mi", "needs a place"),
        ("backup destination nas --host-style", "is a directory"),
        ("backup destination nas --namespace-limit 5GB", "such as 10Mi"),
        ("backup create --cluster --exclude-claim shop/", "want CLAIM or NAMESPACE/CLAIM"),
        ("backup destination s3 --s3 https://s3.invalid/b", "AWS_ACCESS_KEY_ID is not set"),
    ] {
        fails_with(&run(&fake, words).await, part);
    }

    assert!(ok(&minictl(&fake, &["volume", "list"]).await).contains("data    node-a   Bound"));
    assert!(ok(&minictl(&fake, &["why", "pvc/data"]).await).contains("last backup: none"));
}

#[tokio::test]
async fn drain_evicts_a_pod_with_a_claim_only_if_no_node_fits() {
    let fake = cluster().await;
    let words = ["drain", "node-a", "--force"];
    let key = "default/data";
    assert!(
        ok(&minictl(&fake, &["drain", "node-a", "--force", "--dry-run"]).await)
            .contains("\"default/data\" would be moved")
    );
    let failed = json!({"phase": "Failed", "message": "the disk is full"});
    let (ran, ()) = tokio::join!(minictl(&fake, &words), end(&fake, Kind::VolumeMove, key, failed));
    fails_with(&ran, "the disk is full");
    assert_eq!(fake.calls("evict"), 0);

    let server = async {
        end(
            &fake,
            Kind::VolumeMove,
            key,
            json!({"phase": "Failed", "message": "no node fits", "reason": ErrorReason::NoNodeFits.name()}),
        )
        .await;
        let is_untouched = |object: Object| Pod::try_from(object).is_ok_and(|pod| !pod.is_terminating());
        while fake.stored(Kind::Pod, "default/db").is_some_and(is_untouched) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        fake.remove(Kind::Pod, "default/db");
    };
    let (ran, _) = tokio::join!(minictl(&fake, &words), tokio::time::timeout(WAIT_TIMEOUT, server));
    assert!(ok(&ran).contains("evicted") && ran.stderr.contains("stays on node-a"), "{}", ran.stderr);
    assert!(ok(&ran).contains("drained; the data of PVC \"default/data\" stays"), "{}", ok(&ran));
}

#[tokio::test]
async fn drain_checks_all_pods_of_a_shared_claim_before_it_changes_anything() {
    let fake = cluster().await;
    let spec = "spec: {nodeName: node-a, volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]}";
    let status = "status: {phase: Running, conditions: [{type: Ready, status: 'True'}]}";
    for name in ["web-1", "web-2"] {
        let mut pod = Pod::try_from(object(Kind::Pod, name, &format!("{spec}, {status}"))).unwrap();
        pod.meta_mut().labels.insert("app".into(), "web".into());
        fake.put(pod);
    }
    let refused = run(&fake, "drain node-a --force --pod-selector app=web").await;
    fails_with(&refused, "pod default/db is not drained, but shares PVC");

    let spec = "spec: {maxUnavailable: 1, selector: {matchLabels: {app: web}}}";
    fake.put(object(
        Kind::PodDisruptionBudget,
        "web",
        &format!("{spec}, status: {{expectedPods: 2, currentHealthy: 2}}"),
    ));
    for words in ["drain node-a --force", "drain node-a --force --dry-run"] {
        let refused = run(&fake, words).await;
        fails_with(&refused, "2 of them must stop at once");
        fails_with(&refused, "minictl delete pdb/web -n default");
    }

    assert!(!Node::try_from(fake.stored(Kind::Node, "node-a").unwrap()).unwrap().spec().unschedulable);
    assert_eq!((fake.calls("evict"), fake.stored(Kind::VolumeMove, "default/data")), (0, None));
}

fn plan_drain(fake: &Fake, node: &str, refusal: &str) {
    let target = MoveTarget { node: node.into(), refusal: refusal.into() };
    fake.put_drain_plan(DrainPlan { targets: [("default/data".into(), target)].into() });
}

#[tokio::test]
async fn a_dry_run_of_drain_names_the_target_or_says_that_the_data_stays() {
    let fake = cluster().await;
    let words = "drain node-a --force --dry-run";
    let stays = "would be drained; the data of PVC \"default/data\" stays";

    plan_drain(&fake, "node-b", "");
    let said = printed(&fake, words).await;
    assert!(said.contains("would be moved to node-b") && !said.contains(stays), "{said}");
    assert!(printed(&fake, &format!("{words} --leave-claims")).await.contains(stays));

    plan_drain(&fake, "", "no node fits");
    let ran = run(&fake, words).await;
    assert!(ok(&ran).contains(stays) && ran.stderr.contains("no node fits"), "{}{}", ran.stdout, ran.stderr);
}

#[tokio::test]
async fn drain_follows_its_plan_and_takes_another_node_if_that_fails() {
    let fake = cluster().await;
    let key = "default/data";
    plan_drain(&fake, "node-b", "");

    let server = async {
        let target = async || VolumeMove::read(&until_new(&fake, Kind::VolumeMove, key).await).unwrap().spec.node;
        assert_eq!(target().await, "node-b");
        let full = json!({"phase": "Failed", "message": "no space", "reason": ErrorReason::NoNodeFits.name()});
        end(&fake, Kind::VolumeMove, key, full).await;

        assert_eq!(target().await, "");
        assert_eq!(fake.calls("evict"), 0);
        fake.remove(Kind::Pod, "default/db");
        end(&fake, Kind::VolumeMove, key, json!({"phase": "Succeeded", "toNode": "node-c"})).await;
    };
    let (ran, ()) = tokio::join!(run(&fake, "drain node-a --force"), server);

    assert!(ok(&ran).ends_with("moved to node-c\nnode/node-a drained\n"), "{}", ok(&ran));
}

fn set_ready(fake: &Fake, status: &str) {
    let mut node = Node::try_from(fake.stored(Kind::Node, "node-a").unwrap()).unwrap();
    node.status_mut().conditions = serde_json::from_value(json!([{"type": "Ready", "status": status}])).unwrap();
    fake.put(node);
}

#[tokio::test]
async fn drain_moves_the_data_of_a_node_that_stalls() {
    for stalls_first in [false, true] {
        let fake = cluster().await;
        set_ready(&fake, if stalls_first { "Unknown" } else { "True" });

        let server = async {
            if stalls_first {
                while fake.calls("evict") == 0 {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
            } else {
                until_new(&fake, Kind::VolumeMove, "default/data").await;
                set_ready(&fake, "Unknown");
                // The drain reads the move and its node once a second.
                tokio::time::sleep(Duration::from_millis(1500)).await;
                assert_eq!(fake.calls("evict"), 0);
            }

            set_ready(&fake, "True");
            fake.remove(Kind::Pod, "default/db");
            end(&fake, Kind::VolumeMove, "default/data", json!({"phase": "Succeeded", "toNode": "node-b"})).await;
        };
        let (ran, _) = tokio::join!(run(&fake, "drain node-a --force"), tokio::time::timeout(WAIT_TIMEOUT, server));
        assert!(ok(&ran).contains("moved to node-b") && ok(&ran).ends_with("node/node-a drained\n"), "{}", ok(&ran));
    }
}

#[tokio::test]
async fn a_destination_keeps_its_password_and_is_saved_only_if_it_can_be_read() {
    let fake = cluster().await;
    let dir = tempfile::tempdir().unwrap();
    let define = async |password: &str| {
        let path = file(dir.path(), "password", &format!("{}\r\n", password.repeat(32)));
        minictl(&fake, &["backup", "destination", "new", "--directory", "node-a:/b", "--password-file", &path]).await
    };
    let refused = define("a").await;
    fails_with(&refused, "the directory does not exist");
    assert!(!refused.stderr.contains("--password-file"), "{}", refused.stderr);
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

    let copy = |name: &str, group| backup_summary::Claim { name: name.into(), group, ..Default::default() };
    let summary =
        BackupSummary { name: "b".into(), claims: vec![copy("data", 0), copy("uploads", 1)], ..Default::default() };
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
    assert!(uploads.as_claim().unwrap().meta().annotations.contains_key(volume_data::AWAIT_RESTORE));
    assert_eq!(fake.stored(Kind::PersistentVolumeClaim, "default/disk-csi-0"), None);
    assert_eq!(fake.stored(Kind::ConfigMap, "default/settings").unwrap().to_json()["data"]["color"], "new");
    assert!(fake.stored(Kind::BackupPlan, "default/nightly").is_some());
}

#[tokio::test]
async fn a_destination_keeps_the_settings_that_are_not_given() {
    let fake = cluster().await;
    fake.put_backup(BackupSummary::default(), Vec::new());
    let spec = || fake.stored(Kind::BackupDestination, "nas").unwrap().to_json()["spec"].clone();
    printed(&fake, "backup destination nas --namespaces a,b --namespace-limit 1Gi --bandwidth 1Mi --verify").await;
    printed(&fake, "backup destination nas --directory node-a:/c --bandwidth 0").await;
    let place = json!({"node": "node-a", "path": "/c"});
    assert_eq!(spec(), json!({"directory": place, "namespaces": ["a", "b"], "namespaceLimit": "1Gi", "verify": true}));

    for (options, token) in [(&["--region=eu", "--host-style"][..], "token"), (&["--namespaces="], "")] {
        let mut define = command(&fake.url(), &["backup", "destination", "nas", "--s3", "https://s3.invalid/b"]);
        define.envs([("AWS_ACCESS_KEY_ID", "a"), ("AWS_SECRET_ACCESS_KEY", "b"), ("AWS_SESSION_TOKEN", token)]);
        ok(&ran(define.args(options).output().unwrap()));
        let secret = fake.stored(Kind::Secret, "kube-system/backup-s3-nas").unwrap().to_json();
        assert_eq!(secret["data"]["AWS_SESSION_TOKEN"].is_null(), token.is_empty());
    }
    printed(&fake, "backup destination nas --verify=false").await;
    let spec = spec();
    let found = json!([spec["s3"]["region"], spec["s3"]["hostStyle"], spec["verify"], spec["namespaces"]]);
    assert_eq!(found, json!(["eu", true, false, null]));
}

#[tokio::test]
async fn a_destination_and_a_schedule_are_saved_while_the_server_writes_them() {
    for (words, kind, key, field, value) in [
        ("backup destination nas --bandwidth 1Mi", Kind::BackupDestination, "nas", "bytesPerSecond", "1Mi"),
        ("backup create --schedule @weekly", Kind::BackupPlan, "default/scheduled", "schedule", "@weekly"),
    ] {
        let fake = cluster().await;
        fake.put_backup(BackupSummary::default(), Vec::new());
        fake.put(object(Kind::BackupPlan, "scheduled", "spec: {destination: nas, schedule: '@daily'}"));

        fake.lose_next_update();
        printed(&fake, words).await;

        assert_eq!(fake.stored(kind, key).unwrap().to_json()["spec"][field], value);
        assert!(fake.calls("update") > 1, "the first attempt loses the race");
    }
}

#[tokio::test]
async fn verify_and_prune_go_on_after_a_failure() {
    let fake = cluster().await;
    for (namespace, damage) in [("away", ""), ("bank", "a block\x1b is gone"), ("shop", "")] {
        fake.put_backup_in(namespace, backup("b-1", damage), Vec::new());
    }

    fake.break_repository("away");
    let healthy = printed(&fake, "backup verify -n shop --percent 50").await;
    assert_eq!(healthy, "namespace shop: 1 backup, 1.0KiB of 2.0KiB read, no damage found");
    assert_eq!(run(&fake, "backup verify -n bank").await.code, Some(1));

    let all = run(&fake, "backup verify --cluster").await;
    fails_with(&all, "2 of 4 failed");
    for part in ["bank: backup b-1 is damaged: PVC data: a block\\u{1b}", "shop: 1 backup, 2.0KiB of", "the cluster:"] {
        assert!(all.stdout.contains(part), "{part}: {}", all.stdout);
    }

    let pruned = run(&fake, "backup prune --cluster").await;
    fails_with(&pruned, "1 of 4 failed");
    assert!(pruned.stdout.contains("namespace shop: 0B freed, 2.0KiB used"), "{}", pruned.stdout);
    assert!(printed(&fake, "backup list -n bank").await.ends_with("1 2.0KiB 0 damaged 0"));
    assert!(printed(&fake, "backup destinations").await.ends_with("nas node-a:/b 6.0KiB <none> <off>"));
}

#[tokio::test]
async fn a_team_finds_its_destinations() {
    let fake = cluster().await;
    fake.put(object(Kind::BackupDestination, "vault", "spec: {namespaces: [bank]}"));
    fake.put_backup_in("shop", backup("b-1", ""), Vec::new());
    // Each command first tries to list the destinations as objects.
    fake.fail_next(&[tonic::Code::PermissionDenied]);
    assert_eq!(printed(&fake, "backup destinations -n shop").await, "NAME NAMESPACE USED LIMIT nas shop 2.0KiB <none>");
    fake.fail_next(&[tonic::Code::PermissionDenied]);
    let listed = run(&fake, "backup list -n shop").await;
    assert!(listed.stderr.starts_with("backups of namespace shop in destination nas"), "{}", listed.stderr);
}

#[tokio::test]
async fn a_backup_that_lacks_claims_is_never_called_complete() {
    let fake = cluster().await;
    let missing = vec!["shop/db".into(), "bank/".into()];
    let summary =
        BackupSummary { name: "b-1".into(), missing, total_claims: 3, total_bytes: 1024, ..Default::default() };
    fake.put_backup_in("", summary, Vec::new());

    for status in [
        json!({"phase": "Failed", "unfinished": "b-1"}),
        json!({"phase": "Succeeded", "lastBackup": "b-1", "warnings": ["claim shop/db is Lost"]}),
    ] {
        let server = end(&fake, Kind::ClusterBackupPlan, "manual", status);
        let (ran, ()) = tokio::join!(run(&fake, "backup create --cluster"), server);
        let output = ran.stdout + &ran.stderr;
        assert!(output.contains("has 3 PVCs, and lacks PVC shop/db, namespace bank"), "{output}");
        assert_eq!(ran.code, Some(1));
    }

    assert!(printed(&fake, "backup list --cluster").await.ends_with("3 1.0KiB no 0"));
}

#[tokio::test]
async fn a_schedule_is_changed_suspended_and_resumed() {
    let fake = cluster().await;
    fake.put(object(Kind::BackupPlan, "nightly", "spec: {schedule: x, hooks: [{selector: {}, command: [sync]}]}"));
    let spec = || fake.stored(Kind::BackupPlan, "default/nightly").unwrap().to_json()["spec"].clone();
    printed(&fake, "backup create nightly --schedule @daily --keep-daily 7 --exclude-claim a --exclude-path /b").await;
    assert_eq!(spec()["keep"], 7);

    let changed = run(&fake, "backup create nightly --schedule @daily --keep-weekly 4").await;
    assert!(ok(&changed).contains("configured") && changed.stderr.contains("hooks get your permissions"));
    printed(&fake, "backup suspend nightly").await;
    printed(&fake, "backup create nightly --schedule @daily --keep-weekly 0 --keep-monthly 6").await;
    fails_with(&run(&fake, "backup resume nightly").await, r#"with your permissions: ["sync"]"#);

    let found = ["keepDaily", "keepWeekly", "keepMonthly", "exclude", "suspend"].map(|field| spec()[field].clone());
    assert_eq!(json!(found), json!([7, null, 6, [{"claim": "a"}, {"path": "/b"}], true]));
    printed(&fake, "backup resume nightly --run-hooks").await;
    assert!(spec()["suspend"].is_null());
}

#[tokio::test]
async fn an_unreadable_record_is_listed_and_stops_the_commands_that_depend_on_it() {
    let fake = cluster().await;
    let mut claim = fake.stored(Kind::PersistentVolumeClaim, "default/data").unwrap();
    claim.meta_mut().unwrap().annotations.insert(volume_data::ANNOTATION.into(), "{".into());
    fake.put(claim);

    assert!(ok(&minictl(&fake, &["volume", "list"]).await).contains("<unreadable>"));
    assert!(ok(&minictl(&fake, &["volume", "list", "-o", "json"]).await).contains("is unreadable"));

    for command in ["promote", "undo", "discard"] {
        let ran = minictl(&fake, &["volume", command, "data"]).await;
        assert!(ran.code == Some(1) && ran.stderr.contains("is unreadable"), "{command}: {}", ran.stderr);
    }
    assert_eq!(fake.calls("create"), 0);
}
