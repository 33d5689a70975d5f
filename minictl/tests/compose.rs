//! Tests of `minictl compose` against a fake API server. The tests simulate the controllers, including the status of
//! each rollout. An object's *record* is the annotation that lists the Compose files it came from.

mod docker_versions;
mod migration;
mod shared_pods;
mod unreadable_records;
mod volume_names;

use std::convert::Infallible;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use minipod_api_types::Service;
use minipod_api_types::image_updates::{AUTHOR, SCHEDULE};
use minipod_api_types::revision_record::{PINS, REQUEST};
use minipod_client::Query;
use minipod_client::fake::Fake;
use minipod_cluster_images::{ClusterImage, ImageVersion};
use minipod_proto::v1::Object;
use minipod_proto::{Kind, guarded_rollouts, manifest};
use serde_json::{Value, json};
use tempfile::TempDir;
use tonic::Status;

use crate::support::*;

const SHOP: &str = "name: shop
services:
  db: {image: db, scale: 1, volumes: ['data:/data'], healthcheck: {test: 'true'}}
  cache: {image: cache}
  web:
    image: web
    scale: 1
    environment: {PASSWORD: '${PASSWORD}'}
    depends_on: {db: {condition: service_healthy}}
    x-minipod: {host: shop.example.org, port: 80}
volumes: {data: {}}
";

/// The annotation in which the simulated controller leaves the last revision request.
const TAKEN_REQUEST: &str = "example.com/taken-request";

fn project(text: &str) -> TempDir {
    let dir = tempfile::tempdir().expect("a directory");
    file(dir.path(), "compose.yaml", text);
    file(dir.path(), ".env", "PASSWORD=sesame\n");
    dir
}

/// Runs a command while [`accept_rollouts`] runs.
async fn compose(fake: &Fake, dir: &TempDir, words: &str) -> CommandOutput {
    let path = dir.path().join("compose.yaml").display().to_string();
    let words: Vec<&str> = ["compose", "-f", &path].into_iter().chain(words.split(' ')).collect();

    tokio::select! {
        ran = minictl(fake, &words) => ran,
        never = accept_rollouts(fake) => match never {},
    }
}

/// Acts as the controller, apart from the pods: gives each new Deployment a good verdict, and moves each revision
/// request to [`TAKEN_REQUEST`].
async fn accept_rollouts(fake: &Fake) -> Infallible {
    let client = fake.client().expect("a client");
    loop {
        let listed = client.list_objects(Kind::Deployment, &Query::namespace("shop")).await.expect("a list");
        for old in listed.items {
            let mut new = old.clone();
            let meta = new.meta_mut().expect("metadata");

            let verdict = json!({"phase": "Released", "set": format!("{}-1", meta.name)});
            meta.annotations.entry(guarded_rollouts::RECORD.to_owned()).or_insert(verdict.to_string());
            if let Some(request) = meta.annotations.remove(REQUEST) {
                meta.annotations.insert(TAKEN_REQUEST.to_owned(), request);
            }

            if new != old {
                // After a conflict, the next round tries again.
                let _ = client.update_object(new, false).await;
            }
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

fn has(fake: &Fake, kind: Kind, name: &str) -> bool {
    fake.stored(kind, &format!("shop/{name}")).is_some()
}

fn deployment(fake: &Fake, name: &str) -> Value {
    fake.stored(Kind::Deployment, &format!("shop/{name}")).expect("a Deployment").to_json()
}

fn put(fake: &Fake, text: &str) {
    fake.put(manifest::parse(text).expect("a manifest").remove(0));
}

/// Waits for a Deployment, and merges a patch into it.
async fn change(fake: &Fake, name: &str, patch: Value) {
    let created = async {
        while !has(fake, Kind::Deployment, name) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(WAIT_TIMEOUT, created).await.expect("the Deployment is created");
    let mut json = deployment(fake, name);
    json_patch::merge(&mut json, &patch);
    fake.put(Object::from_json(Kind::Deployment, json).expect("a Deployment"));
}

/// The fake gives a Deployment no defaults, so this sets its replicas too.
async fn make_ready(fake: &Fake, name: &str, pods: u8) {
    let status = json!({"replicas": pods, "updatedReplicas": pods, "readyReplicas": pods, "availableReplicas": pods});
    change(fake, name, json!({"spec": {"replicas": pods}, "status": status})).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn up_keeps_the_order_changes_only_its_own_and_down_keeps_the_data() {
    let fake = fake().await;
    let dir = project(SHOP);
    put(&fake, "{apiVersion: v1, kind: ConfigMap, metadata: {name: other, namespace: shop}}");
    let stuck = compose(&fake, &dir, "up --wait-timeout=1s").await;
    assert!(
        stuck.code == Some(1) && stuck.stderr.contains("service web: is not ready after 1 s: waits for db"),
        "{}",
        stuck.stderr
    );
    assert!(has(&fake, Kind::Deployment, "db") && has(&fake, Kind::Deployment, "cache"));
    assert!(!has(&fake, Kind::Deployment, "web") && !has(&fake, Kind::Secret, "web-env"));

    let (finished, ()) = tokio::join!(compose(&fake, &dir, "up -d"), async {
        for name in ["db", "web", "cache"] {
            make_ready(&fake, name, 1).await;
        }
    });
    assert_eq!(ok(&finished).lines().last(), Some("web: https://shop.example.org/"));
    assert!(!finished.stdout.contains("sesame") && !finished.stdout.contains("deployment/db"), "{}", finished.stdout);

    let target = "scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}, maxReplicas: 5";
    put(
        &fake,
        &format!(
            "{{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {{name: w, namespace: shop}}, spec: {{{target}}}}}"
        ),
    );
    make_ready(&fake, "web", 4).await;
    let revision = fake.revision();
    ok(&compose(&fake, &dir, "up").await);
    assert_eq!(fake.revision(), revision, "a second up writes nothing, and leaves the replicas to the autoscaler");

    file(dir.path(), "compose.yaml", "name: shop\nservices: {cache: {image: cache}}");
    assert!(ok(&compose(&fake, &dir, "up").await).contains("deployment/web deleted"));
    assert!(
        !has(&fake, Kind::Deployment, "db")
            && !has(&fake, Kind::Ingress, "web")
            && !has(&fake, Kind::Secret, "web-env")
    );
    ok(&compose(&fake, &dir, "down").await);
    assert!(!has(&fake, Kind::Deployment, "cache") && has(&fake, Kind::PersistentVolumeClaim, "data"));
    let kept = compose(&fake, &dir, "down -v").await;
    assert!(kept.stderr.contains("minictl delete persistentvolumeclaim/data -n shop"), "{}", kept.stderr);
    assert!(has(&fake, Kind::PersistentVolumeClaim, "data"), "the file no longer declares it");

    file(dir.path(), "compose.yaml", SHOP);
    ok(&compose(&fake, &dir, "down -v").await);
    assert!(!has(&fake, Kind::PersistentVolumeClaim, "data") && has(&fake, Kind::ConfigMap, "other"));
    assert!(fake.stored(Kind::Namespace, "shop").is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn up_changes_nothing_if_a_check_fails() {
    let fake = fake().await;
    put(&fake, "{apiVersion: v1, kind: Service, metadata: {name: cache, namespace: shop}, spec: {clusterIP: None}}");
    let external = "name: shop\nservices: {a: {image: a, volumes: ['old:/old']}}\nvolumes: {old: {external: true}}";
    let revision = fake.revision();
    for (text, words, expected) in [
        (SHOP, "up", "not the project's: service/cache"),
        (SHOP, "up", "minictl label service/cache -n shop --overwrite "),
        (SHOP, "up -p a -n b", "only one of -p and -n"),
        (SHOP, "up nobody", "nobody"),
        (external, "up", "compose.yaml:3"),
        ("name: shop\nservices: {a: {build: .}}", "up", "needs docker or podman"),
    ] {
        let refused = compose(&fake, &project(text), words).await;
        assert!(refused.code != Some(0) && refused.stderr.contains(expected), "{words}: {}", refused.stderr);
    }

    assert_eq!(fake.revision(), revision);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_rollout_shows_its_last_log_lines_and_is_retried() {
    let fake = fake().await;
    let dir = project(SHOP);
    fake.log(&format!("shop/db-1/{}", guarded_rollouts::LAST_LINES), "no space\u{1b}\n");
    let verdict = json!({"phase": "Failed", "cause": "it crashed", "failedPod": {"name": "db-1", "container": "db"}});
    let annotations = json!({guarded_rollouts::RECORD: verdict.to_string()});
    let fails = change(&fake, "db", json!({"metadata": {"annotations": annotations}}));
    let (failed, ()) = tokio::join!(compose(&fake, &dir, "up web"), fails);
    assert!(
        failed.code == Some(1) && failed.stderr.contains("service db: is not rolled out: it crashed"),
        "{}",
        failed.stderr
    );
    assert!(failed.stderr.contains(r"| no space\u{1b}"), "{}", failed.stderr);
    assert!(!has(&fake, Kind::Deployment, "web") && !has(&fake, Kind::Deployment, "cache"));
    assert!(compose(&fake, &dir, "up db").await.stdout.contains("deployment/db restarted"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_built_image_is_pinned_and_loaded_only_if_the_cluster_lacks_it() {
    let fake = fake().await;
    let dir = project("name: shop\nservices: {web: {build: ., image: app}}");
    let id = format!("sha256:{}", "1".repeat(64));
    let mut image = ClusterImage::new("app");
    image.status.versions.push(ImageVersion {
        id: id.clone(),
        current: true,
        nodes: vec!["node-a".into()],
        ..ImageVersion::default()
    });
    fake.put(image.to_object());
    let script = |id: &str| {
        let inspected = json!([{"Id": id, "RepoTags": ["app:latest"], "Config": {"Volumes": {"/rows": {}}}}]);
        format!("#!/bin/sh\necho \"engine $1\" >&2\ncase $1 in image) echo '{inspected}';; save) exit 1;; esac\n")
    };
    let engine = file(dir.path(), "engine", &script(&id));
    std::fs::set_permissions(&engine, std::fs::Permissions::from_mode(0o755)).expect("executable");
    let words = format!("up --build --engine {engine}");
    let (built, ()) = tokio::join!(compose(&fake, &dir, &words), make_ready(&fake, "web", 1));
    assert!(built.code == Some(0) && built.stderr.contains("engine build"), "{}", built.stderr);
    let pod = deployment(&fake, "web")["spec"]["template"]["spec"].take();
    assert_eq!(pod["containers"][0]["image"], format!("app@{id}"));
    assert_eq!(pod["containers"][0]["volumeMounts"][0]["mountPath"], "/rows", "the image's VOLUME");
    assert!(pod["volumes"][0]["persistentVolumeClaim"].is_object(), "{pod}");

    file(dir.path(), "engine", &script(&id.replace('1', "2")));
    let revision = fake.revision();
    let unsaved = compose(&fake, &dir, &format!("up --engine {engine}")).await;
    assert!(
        unsaved.code != Some(0) && unsaved.stderr.contains("engine save") && !unsaved.stderr.contains("engine build"),
        "{}",
        unsaved.stderr
    );
    assert_eq!(fake.revision(), revision);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_image_that_its_registry_has_is_not_built() {
    let fake = fake().await;
    let dir = project("name: shop\nservices: {web: {build: ., image: app}}");
    fails_with(&compose(&fake, &dir, "up --engine none").await, "needs docker or podman");

    fake.put_image_tag("app", "sha256:17");
    fails_with(&compose(&fake, &dir, "up --engine none --build").await, "needs docker or podman");
    let (pulled, ()) = tokio::join!(compose(&fake, &dir, "up --engine none"), make_ready(&fake, "web", 1));
    assert!(pulled.code == Some(0) && pulled.stderr.contains("gets app from its registry"), "{}", pulled.stderr);
    assert_eq!(deployment(&fake, "web")["spec"]["template"]["spec"]["containers"][0]["image"], "app");

    let again = compose(&fake, &dir, "up --engine none").await;
    assert!(again.code == Some(0) && !again.stderr.contains("from its registry"), "{}", again.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_files_of_an_inactive_profile_can_be_recovered() {
    let fake = fake().await;
    let mounts = "['./tool.conf:/a', './rules:/b:ro', './rows:/c', './rows:/d:ro']";
    let tool = format!("{{image: tool, profiles: [tools], env_file: tool.env, secrets: [key], volumes: {mounts}}}");
    let dir =
        project(&format!("name: shop\nservices: {{db: {{image: db}}, tool: {tool}}}\nsecrets: {{key: {{file: key}}}}"));
    let files = [
        ("tool.conf", Some(0o644)),
        ("rules/one", Some(0o644)),
        ("tool.env", Some(0o600)),
        ("key", Some(0o600)),
        ("rows/1", None),
    ];

    for (name, _) in files {
        let path = dir.path().join(name);
        std::fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
        std::fs::write(&path, "A=1\n").expect("a file");
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o644)).expect("a mode");
    }
    start_db(&fake, &dir).await;

    for (name, _) in files {
        std::fs::remove_file(dir.path().join(name)).expect("removed");
    }
    ok(&compose(&fake, &dir, "data recover").await);
    for (name, mode) in files {
        let found = dir.path().join(name).metadata().ok();
        assert_eq!(
            found.map(|found| (found.permissions().mode() & 0o777, found.len())),
            mode.map(|mode| (mode, 4)),
            "{name}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn config_needs_no_cluster_and_apply_points_to_up() {
    let dir = project(SHOP);
    let run = |words: &[&str]| ran(command("no server", words).current_dir(&dir).output().expect("minictl starts"));
    let hidden = run(&["compose", "config"]);
    let shown = run(&["compose", "config", "--show-secrets"]);

    // The value of PASSWORD in base64.
    assert!(
        !ok(&hidden).contains("c2VzYW1l")
            && !hidden.stdout.contains("sesame")
            && hidden.stderr.contains("--show-secrets")
    );
    assert!(ok(&shown).contains("c2VzYW1l") && manifest::parse(&hidden.stdout).is_err());
    assert_eq!(manifest::parse(&shown.stdout).expect("objects")[0].kind_of(), Some(Kind::Namespace));
    assert_eq!(ok(&run(&["compose", "config", "--services", "web"])), "db\nweb\n");

    let applied =
        minictl(&fake().await, &["apply", "-f", &dir.path().join("compose.yaml").display().to_string()]).await;
    assert!(applied.code == Some(1) && applied.stderr.contains("minictl compose up"), "{}", applied.stderr);
}

const WITH_BACKUP: &str = "name: shop
services:
  db: {image: db, volumes: ['data:/data'], environment: {PASSWORD: '${PASSWORD:?}'}}
volumes: {data: {}}
x-minipod: {backup: {destination: nas, schedule: '0 3 * * *'}}
";

#[track_caller]
fn fails_with(ran: &CommandOutput, part: &str) {
    assert!(ran.code == Some(1) && ran.stderr.contains(part), "want {part:?}: {}{}", ran.stdout, ran.stderr);
}

async fn start_db(fake: &Fake, dir: &TempDir) {
    let (started, ()) = tokio::join!(compose(fake, dir, "up"), make_ready(fake, "db", 1));
    ok(&started);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_command_interrupts_the_trial_of_an_update() {
    let fake = fake().await;
    let dir = project(WITH_BACKUP);
    start_db(&fake, &dir).await;

    let uid = deployment(&fake, "db")["metadata"]["uid"].as_str().unwrap_or_default().to_owned();
    for (phase, stays) in [("Testing", true), ("Open", false)] {
        let record = json!({"uid": uid, "pending": {"trial": {"phase": phase}}}).to_string();
        change(&fake, "db", json!({"metadata": {"annotations": {"minipod.dev/update-record": record}}})).await;

        if stays {
            for command in ["up", "stop"] {
                let revision = fake.revision();
                fails_with(&compose(&fake, &dir, command).await, "is in an automatic update");
                assert_eq!(fake.revision(), revision);
            }
        }

        let ran = compose(&fake, &dir, "down").await;
        assert_eq!(ran.stderr.contains("is in an automatic update"), stays, "{}", ran.stderr);
        assert_eq!(has(&fake, Kind::Deployment, "db"), stays);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn down_spares_other_files_and_keeps_the_schedule_while_data_stays() {
    let fake = fake().await;
    let dir = project(WITH_BACKUP);
    start_db(&fake, &dir).await;

    let other = project("name: shop\nservices: {tests: {image: a}}");
    let revision = fake.revision();
    let spared = compose(&fake, &other, "down -v").await;
    assert!(spared.code == Some(0) && spared.stderr.contains("--remove-orphans"), "{}", spared.stderr);
    fails_with(&compose(&fake, &other, "down db").await, "do not declare the service db");
    assert_eq!(fake.revision(), revision);

    ok(&compose(&fake, &other, "down -v --remove-orphans").await);
    assert!(!has(&fake, Kind::Deployment, "db") && !has(&fake, Kind::Secret, "db-env"));
    assert!(has(&fake, Kind::PersistentVolumeClaim, "data") && has(&fake, Kind::BackupPlan, "compose"));

    put(&fake, "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: external, namespace: shop}}");
    ok(&compose(&fake, &dir, "down -v").await);
    assert!(!has(&fake, Kind::PersistentVolumeClaim, "data") && has(&fake, Kind::BackupPlan, "compose"));

    fake.remove(Kind::PersistentVolumeClaim, "shop/external");
    ok(&compose(&fake, &dir, "down -v").await);
    assert!(!has(&fake, Kind::BackupPlan, "compose") && fake.stored(Kind::Namespace, "shop").is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn down_works_with_broken_or_missing_files_but_guesses_no_volume() {
    let fake = fake().await;
    let dir = project(WITH_BACKUP);
    start_db(&fake, &dir).await;

    let revision = fake.revision();
    file(dir.path(), ".env", "");
    for (old, new, error) in [
        ("data: {}", "data: {external: '${SHARED:?}'}", "SHARED"),
        ("['data", "['${MOUNT:?}', 'data", "MOUNT"),
        ("image: db", "image: db, profiles: ['${PROFILE:?}']", "PROFILE"),
        ("image: db", "image: db, profile: [full]", "profile"),
        ("services:", "include: [missing.yaml]\nservices:", "missing.yaml"),
        ("services:", "services:\n  db.image: {image: a, volumes: ['${MOUNT:?}']}", "MOUNT"),
        ("volumes: {data: {}}", "x-v: &v {external: '${SHARED:?}'}\nvolumes: {data: *v}", "SHARED"),
    ] {
        fails_with(&compose(&fake, &project(&WITH_BACKUP.replace(old, new)), "down -v").await, error);
    }
    fails_with(&compose(&fake, &project("name: shop${STAGE:?}\nservices: {db: {image: a}}"), "down").await, "STAGE");
    fails_with(&minictl(&fake, &["compose", "-p", "shop", "-f", "typo.yaml", "down"]).await, "typo.yaml");
    assert_eq!(fake.revision(), revision);

    ok(&compose(&fake, &dir, "down").await);
    assert!(!has(&fake, Kind::Deployment, "db"));

    start_db(&fake, &project(&WITH_BACKUP.replace("['data", "['./photos:/photos', 'data"))).await;
    let empty = tempfile::tempdir().expect("a directory");
    let elsewhere = format!("--project-directory={}", empty.path().display());
    let misspelled = ["compose", &elsewhere, "-p", "shop", "--env-file=typo.env", "down", "-v"];
    fails_with(&minictl(&fake, &misspelled).await, "typo.env");
    ok(&minictl(&fake, &["compose", &elsewhere, "-p", "shop", "down", "-v"]).await);
    assert!(!has(&fake, Kind::Deployment, "db") && !has(&fake, Kind::PersistentVolumeClaim, "data"));
    assert!(has(&fake, Kind::PersistentVolumeClaim, "project-files") && has(&fake, Kind::BackupPlan, "compose"));
}

#[tokio::test(flavor = "multi_thread")]
async fn down_without_files_names_a_command_that_deletes_the_volumes() {
    let fake = fake().await;
    let dir = project(WITH_BACKUP);
    start_db(&fake, &dir).await;

    let empty = tempfile::tempdir().expect("a directory");
    let elsewhere = format!("--project-directory={}", empty.path().display());
    let stopped = minictl(&fake, &["compose", &elsewhere, "-p", "shop", "down"]).await;
    let hint = "`minictl compose down --volumes` with the project's Compose files: persistentvolumeclaim/data";
    assert!(stopped.stderr.contains(hint), "{}", stopped.stderr);

    ok(&compose(&fake, &dir, "down --volumes").await);
    assert!(!has(&fake, Kind::PersistentVolumeClaim, "data"));
}

#[tokio::test(flavor = "multi_thread")]
async fn down_deletes_volumes_despite_errors_that_do_not_concern_them() {
    let fake = fake().await;
    let dir = project(WITH_BACKUP);
    let broken =
        WITH_BACKUP.replace("image: db", "image: 'db:${DB_TAG:?}', env_file: gone.env, ports: ['1:${DB_PORT}']");

    // A pipe can be read only once.
    for path in [&file(dir.path(), "broken.yaml", &broken), "-", "/dev/stdin"] {
        start_db(&fake, &dir).await;

        let ran = minictl_with_input(&fake, &["compose", "-f", path, "down", "-v"], broken.as_bytes()).await;
        assert!(ran.code == Some(0) && ran.stderr.contains("DB_TAG"), "{path}: {}", ran.stderr);
        assert!(!has(&fake, Kind::Deployment, "db") && !has(&fake, Kind::PersistentVolumeClaim, "data"), "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn down_removes_the_recorded_services_of_an_unreadable_file() {
    let fake = fake().await;
    let dir = project(WITH_BACKUP);
    start_db(&fake, &dir).await;

    let other = project("name: shop\nservices: {tests: {image: a, scale: 1}}");
    let (started, ()) = tokio::join!(compose(&fake, &other, "up"), make_ready(&fake, "tests", 1));
    ok(&started);

    file(dir.path(), "compose.yaml", "services: [");
    let ran = compose(&fake, &dir, "-p shop down").await;
    assert!(ran.code == Some(0) && !ran.stderr.contains("minictl delete"), "{}", ran.stderr);
    assert!(!has(&fake, Kind::Deployment, "db") && has(&fake, Kind::Deployment, "tests"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_record_restarts_a_service_only_by_force() {
    let fake = fake().await;
    start_db(&fake, &project(WITH_BACKUP)).await;

    for (words, restarts) in [("up", false), ("up --force-recreate", true)] {
        let moved = compose(&fake, &project(WITH_BACKUP), words).await;
        assert_eq!(ok(&moved).contains("deployment/db restarted"), restarts, "{}", moved.stdout);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ports_close_although_up_fails() {
    let fake = fake().await;
    let dir = project(
        "name: shop\nservices: {web: {image: a, scale: 1, ports: ['81:80', '82:90']}, old: {image: a, ports: [80]}}",
    );
    fails_with(&compose(&fake, &dir, "up --wait-timeout=1s").await, "is not ready");
    assert!(has(&fake, Kind::Service, "old-node-ports"));

    let web = "web: {image: a, scale: 1, ports: ['81:80'], depends_on: [db]}";
    file(dir.path(), "compose.yaml", &format!("name: shop\nservices: {{{web}, db: {{build: .}}}}"));
    let refused = compose(&fake, &dir, "up").await;
    assert!(refused.code == Some(1) && refused.stderr.contains("web-published is still open"), "{}", refused.stderr);

    file(dir.path(), "compose.yaml", &format!("name: shop\nservices: {{{web}, db: {{image: a, scale: 1}}}}"));
    fails_with(&compose(&fake, &dir, "up --wait-timeout=1s").await, "service db: is not ready");

    let published = fake.stored(Kind::Service, "shop/web-published").expect("a Service");
    assert_eq!(Vec::from_iter(Service::of(&published).spec.external_ports()), [81]);
    assert!(!has(&fake, Kind::Service, "old-node-ports") && has(&fake, Kind::Deployment, "old"));
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_changes_while_a_new_image_cannot_be_inspected() {
    let fake = fake().await;
    let project_with = |image| format!("name: shop\nservices: {{db: {{image: '{image}', scale: 1}}}}");
    let dir = project(&project_with("db:16"));
    let rate_limit = Status::failed_precondition("node a: it answers 429 Too Many Requests");

    let revision = fake.revision();
    for error in [rate_limit.clone(), Status::permission_denied("no pods")] {
        fake.fail_image_inspections(Some(error.clone()));
        for words in ["up", "up -d", "up --dry-run", "run db"] {
            let refused = compose(&fake, &dir, words).await;
            fails_with(&refused, "service db: its image's VOLUME and HEALTHCHECK are unknown");
            fails_with(&refused, error.message());
        }
    }
    assert_eq!(fake.revision(), revision);

    fake.fail_image_inspections(None);
    start_db(&fake, &dir).await;
    fake.fail_image_inspections(Some(rate_limit));
    ok(&compose(&fake, &dir, "up").await);

    let revision = fake.revision();
    file(dir.path(), "compose.yaml", &project_with("db:17"));
    fails_with(&compose(&fake, &dir, "up").await, "429 Too Many Requests");
    assert_eq!(fake.revision(), revision);
}

/// Acts as the controller: forgets the last request of `db`, and records that it serves this digest.
async fn serve_digest(fake: &Fake, digest: &str) {
    let verdict = json!({"phase": "Released", "set": "db-1", "stable": "db-1"}).to_string();
    let annotations = json!({guarded_rollouts::RECORD: verdict, TAKEN_REQUEST: null});
    change(fake, "db", json!({"metadata": {"annotations": annotations}})).await;

    let uid = deployment(fake, "db")["metadata"]["uid"].take();
    let owners = json!([{"apiVersion": "apps/v1", "kind": "Deployment", "name": "db", "uid": uid, "controller": true}]);
    let annotations = json!({PINS: json!({"db": {"digest": digest}}).to_string()});
    let metadata = json!({"name": "db-1", "namespace": "shop", "ownerReferences": owners, "annotations": annotations});
    let set = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "metadata": metadata});
    fake.put(Object::from_json(Kind::ReplicaSet, set).expect("a ReplicaSet"));
}

/// Runs a command, and returns the revision request that `db` has got since [`serve_digest`].
async fn request_after(fake: &Fake, dir: &TempDir, words: &str) -> String {
    ok(&compose(fake, dir, words).await);
    request_of(fake)
}

fn request_of(fake: &Fake) -> String {
    deployment(fake, "db")["metadata"]["annotations"][TAKEN_REQUEST].as_str().unwrap_or_default().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn up_runs_the_digest_of_the_last_pull_even_after_down() {
    let fake = fake().await;
    let dir = project("name: shop\nservices: {db: {image: '${DB_IMAGE:-db}'}}");
    start_db(&fake, &dir).await;
    serve_digest(&fake, "sha256:16").await;

    fake.put_image_tag("db", "sha256:17");
    assert_eq!(request_after(&fake, &dir, "up").await, "");
    assert_eq!(request_after(&fake, &dir, "pull").await, "");

    fake.put_image_tag("db", "sha256:18");
    assert!(request_after(&fake, &dir, "up").await.contains("sha256:17"));
    assert!(!has(&fake, Kind::ConfigMap, "minipod.compose-images"));
    serve_digest(&fake, "sha256:17").await;

    let revision = fake.revision();
    ok(&compose(&fake, &dir, "up").await);
    file(dir.path(), ".env", "DB_IMAGE=absent\n");
    fails_with(&compose(&fake, &dir, "up --pull never").await, "no such image");
    assert_eq!(fake.revision(), revision);

    file(dir.path(), ".env", "");
    ok(&compose(&fake, &dir, "down").await);
    start_db(&fake, &dir).await;
    assert!(request_of(&fake).contains("sha256:17"));
}

#[tokio::test(flavor = "multi_thread")]
async fn pull_policy_always_rolls_out_only_a_moved_tag() {
    let fake = fake().await;
    let dir = project("name: shop\nservices: {db: {image: db, pull_policy: always}}");

    // The running version is not known at first.
    let (started, ()) = tokio::join!(compose(&fake, &dir, "up --pull missing"), make_ready(&fake, "db", 1));
    ok(&started);
    fake.put_image_tag("db", "sha256:16");
    assert_eq!(request_after(&fake, &dir, "up").await, "");

    // The first `up` that knows the version records what it declares.
    serve_digest(&fake, "sha256:16").await;
    assert_eq!(request_after(&fake, &dir, "up").await, "");
    let revision = fake.revision();
    ok(&compose(&fake, &dir, "up").await);
    ok(&compose(&fake, &dir, "pull").await);
    assert_eq!(fake.revision(), revision);

    fake.put_image_tag("db", "sha256:17");
    assert!(request_after(&fake, &dir, "up --pull missing --force-recreate").await.contains("sha256:16"));
    assert!(request_after(&fake, &dir, "up").await.contains("sha256:17"));
}

const WITH_MIGRATION: &str =
    "name: shop\nservices: {db: {image: db}, migrate: {image: db, x-minipod: {one_off: true}}}";

/// Runs `up` for the one-off service `migrate`, which never finishes, and returns its image.
async fn migration_image_after(fake: &Fake, dir: &TempDir, words: &str) -> Value {
    compose(fake, dir, &format!("{words} migrate --wait-timeout=1s")).await;
    let job = fake.stored(Kind::Job, "shop/migrate").expect("a Job");
    job.to_json()["spec"]["template"]["spec"]["containers"][0]["image"].take()
}

#[tokio::test(flavor = "multi_thread")]
async fn up_ignores_a_pull_if_the_version_has_changed_since() {
    let fake = fake().await;
    start_db(&fake, &project("name: shop\nservices: {db: {image: db}}")).await;
    serve_digest(&fake, "sha256:16").await;

    let dir = project(WITH_MIGRATION);
    fake.put_image_tag("db", "sha256:17");
    ok(&compose(&fake, &dir, "pull").await);
    serve_digest(&fake, "sha256:18").await;

    assert_eq!(migration_image_after(&fake, &dir, "up").await, "db@sha256:18");
    ok(&compose(&fake, &dir, "down migrate").await);

    let ran = compose(&fake, &dir, "up db").await;
    assert!(ran.code == Some(0) && ran.stderr.contains("db: ignores db@17"), "{}", ran.stderr);
    assert_eq!(request_of(&fake), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn up_keeps_the_version_that_was_restored_after_down() {
    let fake = fake().await;
    let dir = project(WITH_MIGRATION);
    let (started, ()) = tokio::join!(compose(&fake, &dir, "up db"), make_ready(&fake, "db", 1));
    ok(&started);
    serve_digest(&fake, "sha256:17").await;
    assert_eq!(migration_image_after(&fake, &dir, "up").await, "db@sha256:17");

    let saved = fake.stored(Kind::Deployment, "shop/db").expect("a Deployment");
    ok(&compose(&fake, &dir, "down").await);
    fake.put(saved);
    serve_digest(&fake, "sha256:16").await;

    assert_eq!(migration_image_after(&fake, &dir, "up").await, "db@sha256:16");
    assert_eq!(request_after(&fake, &dir, "up db").await, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_pull_moves_a_tag_that_has_automatic_updates() {
    let fake = fake().await;
    let dir = project(&WITH_MIGRATION.replace("db: {image: db}", "db: {image: db, pull_policy: always}"));
    let (started, ()) = tokio::join!(compose(&fake, &dir, "up db --pull missing"), make_ready(&fake, "db", 1));
    ok(&started);
    serve_digest(&fake, "sha256:16").await;

    // This pull precedes the schedule.
    fake.put_image_tag("db", "sha256:17");
    ok(&compose(&fake, &dir, "pull db").await);
    change(&fake, "db", json!({"metadata": {"annotations": {SCHEDULE: "@daily", AUTHOR: r#"{"name": "admin"}"#}}}))
        .await;

    for words in ["up db", "up db --pull always", "pull"] {
        let ran = compose(&fake, &dir, words).await;
        assert!(ran.code == Some(0) && ran.stderr.contains("automatic updates are on"), "{words}: {}", ran.stderr);
        assert_eq!(request_of(&fake), "", "{words}");
        assert!(!has(&fake, Kind::ConfigMap, "minipod.compose-images"), "{words}");
    }
    assert_eq!(migration_image_after(&fake, &dir, "up --pull always").await, "db@sha256:16");
}

const IN_ORDER: &str = "name: shop
services:
  db: {image: db, volumes: ['data:/data']}
  web: {image: web, depends_on: [db], stop_grace_period: 0s}
volumes: {data: {}}
";

async fn start_in_order(fake: &Fake, dir: &TempDir) {
    let (started, ()) = tokio::join!(compose(fake, dir, "up"), async {
        for name in ["db", "web"] {
            make_ready(fake, name, 1).await;
        }
    });
    ok(&started);
}

#[tokio::test(flavor = "multi_thread")]
async fn dry_runs_write_nothing() {
    let fake = fake().await;
    let dir = project(IN_ORDER);
    let revision = fake.revision();
    let first: Value = serde_json::from_str(ok(&compose(&fake, &dir, "up --dry-run -o json").await)).expect("JSON");
    let created = json!({"action": "create", "object": "deployment/db", "detail": ""});
    assert!(first["steps"].as_array().is_some_and(|steps| steps.contains(&created)), "{first}");
    assert_eq!(fake.revision(), revision);

    start_in_order(&fake, &dir).await;
    let labels = "{compose.minipod.dev/project: shop, compose.minipod.dev/run: web}";
    let metadata = format!("{{name: web-run, namespace: shop, labels: {labels}}}");
    put(
        &fake,
        &format!(
            "{{apiVersion: v1, kind: Pod, metadata: {metadata}, spec: {{containers: [{{name: web, image: a}}]}}}}"
        ),
    );

    let revision = fake.revision();
    assert_eq!(ok(&compose(&fake, &dir, "up --dry-run").await), "");

    let down = compose(&fake, &dir, "down -v --dry-run").await;
    let mut steps = Vec::from_iter(ok(&down).lines());
    steps.retain(|step| ["pod/", "deployment/", "persistentvolumeclaim/"].iter().any(|kind| step.contains(kind)));
    let expected = ["pod/web-run", "deployment/web", "deployment/db", "persistentvolumeclaim/data: with its data"];
    assert_eq!(steps, expected.map(|object| format!("delete  {object}")));
    assert_eq!(fake.revision(), revision);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_pod_keeps_its_dependencies_running_even_in_a_second_down() {
    let fake = fake().await;
    let dir = project(IN_ORDER);
    start_in_order(&fake, &dir).await;

    let labels = "{compose.minipod.dev/project: shop, compose.minipod.dev/service: web}";
    let owners = "[{apiVersion: apps/v1, kind: ReplicaSet, name: web-1, uid: set, controller: true}]";
    let metadata = format!("{{name: slow, namespace: shop, labels: {labels}, ownerReferences: {owners}}}");
    put(
        &fake,
        &format!("{{apiVersion: v1, kind: Pod, metadata: {metadata}, spec: {{containers: [{{name: c, image: a}}]}}}}"),
    );

    let empty = tempfile::tempdir().expect("a directory");
    let elsewhere = format!("--project-directory={}", empty.path().display());
    let down = ["compose", &elsewhere, "-p", "shop", "down"];
    for _ in 0..2 {
        fails_with(&minictl(&fake, &[&down[..], &["--wait-timeout=300ms"]].concat()).await, "has not ended");
        assert!(!has(&fake, Kind::Deployment, "web") && has(&fake, Kind::Deployment, "db"));
        assert!(has(&fake, Kind::Service, "web") && has(&fake, Kind::NetworkPolicy, "network-default"));
    }

    fake.remove(Kind::Pod, "shop/slow");
    ok(&minictl(&fake, &down).await);
    assert!(!has(&fake, Kind::Deployment, "db") && !has(&fake, Kind::ConfigMap, "minipod.compose-record"));
}

#[tokio::test(flavor = "multi_thread")]
async fn down_removes_only_its_own_run_pods_and_keeps_the_places_of_the_data() {
    let fake = fake().await;
    let dir = project(IN_ORDER);
    start_in_order(&fake, &dir).await;

    let owners = "ownerReferences: [{apiVersion: apps/v1, kind: StatefulSet, name: set, uid: set, controller: true}]";
    let pods = [("own", "shop", "web", ""), ("of-db", "shop", "db", ""), ("foreign", "shop2", "web", "")];
    for (name, project, service, more) in pods.into_iter().chain([("controlled", "shop", "web", owners)]) {
        let labels = format!("{{compose.minipod.dev/project: {project}, compose.minipod.dev/run: {service}}}");
        let metadata = format!("{{name: {name}, namespace: shop, labels: {labels}, {more}}}");
        let spec = "{containers: [{name: c, image: a}]}";
        put(&fake, &format!("{{apiVersion: v1, kind: Pod, metadata: {metadata}, spec: {spec}}}"));
    }

    ok(&compose(&fake, &dir, "down web").await);
    let remaining = ["own", "of-db", "foreign", "controlled"].map(|name| has(&fake, Kind::Pod, name));
    assert_eq!(remaining, [false, true, true, true]);
    assert!(has(&fake, Kind::ConfigMap, "minipod.compose-record"));

    ok(&compose(&fake, &dir, "down -v").await);
    assert!(!has(&fake, Kind::Pod, "of-db") && !has(&fake, Kind::ConfigMap, "minipod.compose-record"));
    assert!(has(&fake, Kind::Pod, "foreign") && has(&fake, Kind::ConfigMap, "minipod.compose-data"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_without_replicas_is_not_ready_and_has_no_address() {
    let fake = fake().await;
    let dir = project("name: shop\nservices: {web: {image: a, scale: 0, x-minipod: {host: a.example, port: 80}}}");

    let started = compose(&fake, &dir, "up").await;
    assert_eq!(ok(&started).lines().last(), Some("web: has no replicas"));
}

#[tokio::test(flavor = "multi_thread")]
async fn up_warns_if_a_service_returns_to_an_earlier_volume() {
    let fake = fake().await;
    let dir = project("");

    for (volume, is_warned) in [("old", false), ("new", true), ("new", false), ("old", true)] {
        let service = format!("db: {{image: db, scale: 0, volumes: ['{volume}:/data']}}");
        file(dir.path(), "compose.yaml", &format!("name: shop\nservices: {{{service}}}\nvolumes: {{{volume}: {{}}}}"));

        let ran = compose(&fake, &dir, "up").await;
        ok(&ran);
        let warning = format!("warning: service db: /data gets the PVC {volume}");
        assert_eq!(ran.stderr.contains(&warning), is_warned, "{volume}: {}", ran.stderr);
    }
}
