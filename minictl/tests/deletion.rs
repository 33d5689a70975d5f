//! Tests that commands that delete or overwrite objects leave similar, unrelated objects alone. They include `alerts`,
//! which manages alert receivers, and `backup destination`, which configures backup storage.

use std::io::Write as _;
use std::os::unix::fs::FileTypeExt as _;
use std::process::Stdio;
use std::time::{Duration, Instant};

use minipod_client::fake::Fake;
use minipod_proto::v1::{Object, OwnerReference, Secret};
use minipod_proto::{Kind, Resource, manifest};

use crate::support::{WAIT_TIMEOUT, command, fake, fake_pod, minictl, ok, pod, ran};

/// The fake API server sends nothing to this URL.
const ADD_ALERT: [&str; 7] = ["alerts", "add", "phone", "https://alerts.invalid/new", "--format", "ntfy", "--no-test"];
const ALERT_SECRET: &str = "kube-system/alarm-phone";

fn put(fake: &Fake, kind: Kind, key: &str, fields: &str) {
    let (namespace, name) = key.split_once('/').unwrap_or(("", key));
    let metadata = format!("{{namespace: '{namespace}', name: {name}}}");
    let yaml = format!("{{apiVersion: {}, kind: {kind}, metadata: {metadata}, {fields}}}", kind.api_version());

    fake.put(Object::from_json(kind, manifest::parse_value(&yaml).expect("YAML")).expect("an object"));
}

async fn until(holds: impl Fn() -> bool) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while !holds() {
        assert!(Instant::now() < deadline, "minictl has not made the expected call");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test]
async fn delete_spares_similar_names_kinds_and_namespaces() {
    let fake = fake().await;
    let objects = [
        (Kind::PersistentVolumeClaim, "default/db"),
        (Kind::PersistentVolumeClaim, "default/db-2"),
        (Kind::PersistentVolumeClaim, "default-2/db"),
        (Kind::Secret, "default/db"),
    ];
    for (kind, key) in objects {
        put(&fake, kind, key, "");
    }

    for (choice, surviving) in [("db", [false, true, true, true]), ("--all", [false, false, true, true])] {
        ok(&minictl(&fake, &["delete", "pvc", choice]).await);
        assert_eq!(objects.map(|(kind, key)| fake.stored(kind, key).is_some()), surviving, "{choice}");
    }
}

#[tokio::test]
async fn delete_spares_what_no_selector_has_chosen() {
    let fake = fake().await;
    let mut manifests = tempfile::NamedTempFile::new().expect("a file");
    for name in ["db", "db-cache"] {
        put(&fake, Kind::Secret, &format!("default/{name}"), "");
        let metadata = format!("{{name: {name}, labels: {{app: {name}}}}}");
        writeln!(manifests, "---\n{{apiVersion: v1, kind: Secret, metadata: {metadata}}}").expect("written");
    }
    let from_file = format!("--filename={}", manifests.path().display());

    for (source, selection, code, surviving) in [
        ("secrets", "--selector=", 2, [true, true]),
        ("secrets", "--selector= ", 2, [true, true]),
        ("secrets", "--field-selector= ", 2, [true, true]),
        ("secrets", "--field-selector=,", 2, [true, true]),
        (from_file.as_str(), "--field-selector=metadata.name=db-cache", 2, [true, true]),
        (from_file.as_str(), "--selector=", 2, [true, true]),
        (from_file.as_str(), "--selector= ", 2, [true, true]),
        (from_file.as_str(), "--selector=,", 2, [true, true]),
        (from_file.as_str(), "--field-selector=", 2, [true, true]),
        (from_file.as_str(), "--selector=app in (", 2, [true, true]),
        (from_file.as_str(), "--selector=app=other", 0, [true, true]),
        (from_file.as_str(), "--selector=app=db-cache", 0, [true, false]),
    ] {
        let result = minictl(&fake, &["delete", source, selection]).await;

        let stored = ["default/db", "default/db-cache"].map(|key| fake.stored(Kind::Secret, key).is_some());
        assert_eq!(stored, surviving, "{selection}");
        assert_eq!(result.code, Some(code), "{selection}: {}", result.stderr);
    }
}

#[tokio::test]
async fn a_replacement_spares_similar_names_and_namespaces() {
    let mut manifest = tempfile::NamedTempFile::new().expect("a file");
    let spec = "spec: {containers: [{name: main, image: x}]}";
    writeln!(manifest, "{{apiVersion: v1, kind: Pod, metadata: {{name: db}}, {spec}}}").expect("written");
    let path = manifest.path().to_str().expect("UTF-8");

    for words in [
        ["replace", "--force", "--grace-period=0", "-f", path],
        ["debug", "db", "--copy-to=copy", "--image=x", "--replace"],
    ] {
        let fake = fake().await;
        let keys = ["default/db", "default/db-2", "default-2/db"];
        for key in keys {
            put(&fake, Kind::Pod, key, spec);
        }
        let before = keys.map(|key| fake.stored(Kind::Pod, key));

        ok(&minictl(&fake, &words).await);

        let after = keys.map(|key| fake.stored(Kind::Pod, key));
        assert_ne!(after[0], before[0], "{words:?}");
        assert_eq!(after[1..], before[1..], "{words:?}");
    }
}

#[tokio::test]
async fn auth_reconcile_replaces_only_the_binding_whose_role_has_changed() {
    let fake = fake().await;
    let view = "roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: view}";
    let subjects = "subjects: [{apiGroup: rbac.authorization.k8s.io, kind: User, name: ann}]";
    let keys = ["default/team", "default/team-2", "default-2/team"];
    for key in keys {
        put(&fake, Kind::RoleBinding, key, &format!("{view}, {subjects}"));
    }
    let before = keys.map(|key| fake.stored(Kind::RoleBinding, key));

    let mut manifests = tempfile::NamedTempFile::new().expect("a file");
    let kind = "apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding";
    for (name, role) in [("team", view.replace("view", "edit")), ("team-2", view.to_owned())] {
        writeln!(manifests, "---\n{{{kind}, metadata: {{name: {name}}}, {role}}}").expect("written");
    }

    ok(&minictl(&fake, &["auth", "reconcile", "-f", manifests.path().to_str().expect("UTF-8")]).await);

    let after = keys.map(|key| fake.stored(Kind::RoleBinding, key));
    assert_eq!(after[0].as_ref().expect("the new binding").to_json()["roleRef"]["name"], "edit");
    assert_eq!(after[1..], before[1..]);
}

#[tokio::test]
async fn run_rm_spares_a_new_pod_of_the_same_name() {
    let fake = fake().await;
    fake.log("default/job/job", "");
    let replace_pod = async {
        until(|| fake.stored(Kind::Pod, "default/job").is_some()).await;

        let mut successor = pod("job");
        successor.meta_mut().uid = "successor".into();
        successor.status_mut().phase = "Succeeded".into();
        fake.put(successor);
    };

    let words = ["run", "job", "--image=x", "-i", "--rm", "--restart=Never"];
    let (result, ()) = tokio::join!(minictl(&fake, &words), replace_pod);

    assert_eq!(fake.calls("delete"), 1, "{}", result.stderr);
    assert_eq!(fake_pod(&fake, "job").await.uid(), "successor");
}

#[tokio::test]
async fn a_drain_spares_empty_dirs_and_similar_nodes() {
    let fake = fake().await;
    for (key, node) in [("default/here", "node-a"), ("default/there", "node-a2")] {
        put(&fake, Kind::Pod, key, &format!("spec: {{nodeName: {node}, volumes: [{{name: v, emptyDir: {{}}}}]}}"));
    }

    let refused = minictl(&fake, &["drain", "node-a"]).await;
    assert!(refused.stderr.contains("--delete-emptydir-data"), "{}", refused.stderr);
    assert_eq!(fake.calls("evict"), 0);

    let stop_pod = async {
        until(|| fake.calls("delete") > 0).await;
        fake.remove(Kind::Pod, "default/here");
    };
    let (drained, ()) =
        tokio::join!(minictl(&fake, &["drain", "node-a", "--delete-emptydir-data", "--force"]), stop_pod);

    ok(&drained);
    assert!(!fake_pod(&fake, "there").await.is_terminating());
}

#[tokio::test]
async fn a_drain_deletes_a_pod_without_a_controller_only_with_force() {
    let fake = fake().await;
    for (name, owner, phase) in [
        ("bare", "", "Running"),
        ("orphan", "DaemonSet", "Running"),
        ("web", "ReplicaSet", "Running"),
        ("done", "", "Succeeded"),
    ] {
        put(&fake, Kind::Pod, &format!("default/{name}"), "spec: {nodeName: node-a}");
        let mut object = fake_pod(&fake, name).await;
        object.status_mut().phase = phase.into();
        if !owner.is_empty() {
            let controller = OwnerReference {
                kind: owner.into(),
                uid: "gone".into(),
                controller: Some(true),
                ..OwnerReference::default()
            };
            object.meta_mut().owner_references.push(controller);
        }
        fake.put(object);
    }

    for words in [&["drain", "node-a"][..], &["drain", "node-a", "--dry-run"]] {
        let refused = minictl(&fake, words).await;
        assert_eq!(refused.code, Some(2), "{words:?}: {}", refused.stderr);
        assert!(refused.stderr.contains("deleted: default/bare, default/orphan\n"), "{}", refused.stderr);
        assert!(refused.stderr.contains("add --force"), "{}", refused.stderr);
    }
    assert_eq!(["evict", "delete", "patch", "update"].map(|call| fake.calls(call)), [0; 4]);

    let forced = minictl(&fake, &["drain", "node-a", "--force", "--timeout=1s"]).await;
    assert!(forced.stdout.contains("\"default/bare\" evicted"), "{}{}", forced.stdout, forced.stderr);
}

#[tokio::test]
async fn alarms_add_keeps_an_unmanaged_secret_of_the_same_name() {
    for (data, other_targets_secret, is_replaced) in [
        ("url: eA==, password: eA==", "other", false),
        ("token: eA==", "other", false),
        ("url: eA==", "alarm-phone", false),
        ("url: eA==", "other", true),
    ] {
        let fake = fake().await;
        put(&fake, Kind::Secret, ALERT_SECRET, &format!("data: {{{data}}}"));
        put(&fake, Kind::AlarmTarget, "chat", &format!("spec: {{format: Slack, secretName: {other_targets_secret}}}"));
        let before = fake.stored(Kind::Secret, ALERT_SECRET);

        let added = minictl(&fake, &ADD_ALERT).await;

        assert_eq!(added.code == Some(0), is_replaced, "{data}: {}", added.stderr);
        assert_eq!(fake.stored(Kind::Secret, ALERT_SECRET) != before, is_replaced, "{data}");
    }
}

#[tokio::test]
async fn alarms_remove_spares_a_secret_with_other_keys() {
    let fake = fake().await;
    put(&fake, Kind::Secret, ALERT_SECRET, "data: {url: eA==, password: eA==}");
    put(&fake, Kind::AlarmTarget, "phone", "spec: {format: Slack, secretName: alarm-phone}");

    ok(&minictl(&fake, &ADD_ALERT).await);
    let removed = minictl(&fake, &["alerts", "remove", "phone"]).await;

    assert_eq!(ok(&removed), format!("alarmtarget/phone deleted; the Secret {ALERT_SECRET} stays\n"));
    let secret = Secret::try_from(fake.stored(Kind::Secret, ALERT_SECRET).expect("it stays")).expect("a Secret");
    assert_eq!(&secret.data["password"][..], b"x");
}

#[tokio::test]
async fn alarms_remove_spares_a_shared_secret() {
    let fake = fake().await;
    put(&fake, Kind::Secret, ALERT_SECRET, "data: {url: eA==}");
    for name in ["phone", "phone-2"] {
        put(&fake, Kind::AlarmTarget, name, "spec: {format: Slack, secretName: alarm-phone}");
    }

    ok(&minictl(&fake, &["alerts", "remove", "phone"]).await);

    assert!(fake.stored(Kind::AlarmTarget, "phone").is_none());
    assert!(fake.stored(Kind::AlarmTarget, "phone-2").is_some());
    assert!(fake.stored(Kind::Secret, ALERT_SECRET).is_some());
}

#[tokio::test]
async fn a_failed_destination_spares_one_created_meanwhile() {
    let fake = fake().await;
    let mut define = command(&fake.url(), &["backup", "destination", "new", "--s3", "https://s3.invalid/bucket"]);
    // minictl looks up the destination, and then blocks reading the CA bundle until the test closes its input.
    define.envs([("AWS_ACCESS_KEY_ID", "a"), ("AWS_SECRET_ACCESS_KEY", "b"), ("AWS_CA_BUNDLE", "/dev/stdin")]);
    let mut child = define.stdin(Stdio::piped()).spawn().expect("minictl starts");

    // This is more than a pipe holds, so the write returns only when minictl reads.
    let ca = vec![b'\n'; (1 << 20) + 1];
    let mut input = child.stdin.take().expect("piped");
    let written = tokio::task::spawn_blocking(move || input.write_all(&ca).map(|()| input));
    let input = written.await.expect("no panic").expect("minictl reads the CA");

    put(&fake, Kind::BackupDestination, "new", "spec: {directory: {node: node-a, path: /b}}");
    drop(input);

    let output = tokio::task::spawn_blocking(move || child.wait_with_output()).await.expect("no panic");
    let refused = ran(output.expect("minictl exits"));

    assert!(refused.stderr.contains("is not saved"), "{}", refused.stderr);
    assert!(fake.stored(Kind::BackupDestination, "new").is_some());
    assert_eq!(fake.calls("delete"), 0, "the Secret with the password must stay too");
}

#[tokio::test]
async fn a_snapshot_does_not_replace_a_special_file() {
    let fake = fake().await;
    let dir = tempfile::tempdir().expect("a directory");
    let pipe = format!("{}/pipe", dir.path().display());
    assert!(std::process::Command::new("mkfifo").arg(&pipe).status().expect("mkfifo runs").success());

    let fetch = ["backup", "fetch", &pipe, "--directory=backups", "--password-file=password"];
    for arguments in [&["store", "snapshot", &pipe][..], &fetch] {
        let refused = minictl(&fake, arguments).await;

        assert!(refused.stderr.contains("pipe is not a regular file"), "{}", refused.stderr);
        assert!(std::fs::metadata(&pipe).expect("the pipe").file_type().is_fifo());
    }
}
