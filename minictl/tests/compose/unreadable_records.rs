//! Tests that an unreadable record stops the commands that depend on it, and only those.

use super::*;

const FILE: &str = "name: shop
services: {db: {image: db, scale: 0, volumes: ['data:/data']}}
volumes: {data: {}}
";
const ORIGIN: &str = "compose.minipod.dev/origin";
const STOPPED: &str = "compose.minipod.dev/stopped";
const PROJECT_RECORD: &str = "minipod.compose-record";

async fn deployed() -> (Fake, TempDir) {
    let fake = fake().await;
    let dir = project(FILE);
    ok(&compose(&fake, &dir, "up").await);
    (fake, dir)
}

fn damage(fake: &Fake, kind: Kind, name: &str, key: &str) {
    let mut object = fake.stored(kind, &format!("shop/{name}")).expect("an object");
    object.meta_mut().expect("metadata").annotations.insert(key.to_owned(), "{".to_owned());
    fake.put(object);
}

#[tokio::test(flavor = "multi_thread")]
async fn up_changes_nothing_until_the_user_has_discarded_the_record() {
    for (kind, target, key) in [
        (Kind::Deployment, "deployment/db", ORIGIN),
        (Kind::PersistentVolumeClaim, "persistentvolumeclaim/data", ORIGIN),
        (Kind::Deployment, "deployment/db", STOPPED),
        (Kind::Deployment, "deployment/db", "compose.minipod.dev/images"),
        (Kind::Service, "service/db", "compose.minipod.dev/names"),
    ] {
        let (fake, dir) = deployed().await;
        damage(&fake, kind, target.split_once('/').expect("a name").1, key);

        let revision = fake.revision();
        let way_out = format!("annotate {target} -n shop {key}-");
        let refused = compose(&fake, &dir, "up").await;
        fails_with(&refused, &format!("the annotation {key} of {target} is unreadable"));
        fails_with(&refused, &way_out);
        assert_eq!(fake.revision(), revision, "{key}");

        ok(&minictl(&fake, &Vec::from_iter(way_out.split(' '))).await);
        ok(&compose(&fake, &dir, "up").await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn down_needs_only_the_origins_that_decide_what_it_removes() {
    let (fake, dir) = deployed().await;
    damage(&fake, Kind::PersistentVolumeClaim, "data", ORIGIN);
    damage(&fake, Kind::Deployment, "db", ORIGIN);

    let revision = fake.revision();
    fails_with(&compose(&fake, &dir, "down --volumes").await, "is unreadable");
    let other = project("name: shop\nservices: {tests: {image: a}}");
    fails_with(&compose(&fake, &other, "down").await, "of deployment/db is unreadable");
    assert_eq!(fake.revision(), revision);

    ok(&compose(&fake, &dir, "down").await);
    assert!(!has(&fake, Kind::Deployment, "db") && has(&fake, Kind::PersistentVolumeClaim, "data"));
}

#[tokio::test(flavor = "multi_thread")]
async fn start_guesses_no_replica_count_but_the_service_is_still_listed() {
    let (fake, dir) = deployed().await;
    damage(&fake, Kind::Deployment, "db", STOPPED);

    let revision = fake.revision();
    fails_with(&compose(&fake, &dir, "start").await, "of deployment/db is unreadable");
    assert_eq!(fake.revision(), revision);

    for (words, name) in [("ps --all", "db"), ("ls --all", "shop")] {
        let listed = compose(&fake, &dir, words).await;
        assert!(ok(&listed).contains(name) && listed.stderr.contains("is unreadable"), "{words}: {}", listed.stderr);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_files_replace_an_unreadable_project_record_which_is_never_overwritten() {
    let (fake, dir) = deployed().await;
    let metadata = format!("{{name: {PROJECT_RECORD}, namespace: shop}}");
    put(&fake, &format!("{{apiVersion: v1, kind: ConfigMap, metadata: {metadata}, data: {{record.json: '{{'}}}}"));
    let damaged = fake.stored(Kind::ConfigMap, &format!("shop/{PROJECT_RECORD}"));

    let revision = fake.revision();
    let way_out = format!("minictl delete configmap {PROJECT_RECORD} -n shop");
    let empty = tempfile::tempdir().expect("a directory");
    let elsewhere = format!("--project-directory={}", empty.path().display());
    for command in ["down", "stop"] {
        fails_with(&minictl(&fake, &["compose", &elsewhere, "-p", "shop", command]).await, &way_out);
    }
    fails_with(&compose(&fake, &dir, "up").await, &way_out);
    assert_eq!(fake.revision(), revision);

    for words in ["ps", "down"] {
        let ran = compose(&fake, &dir, words).await;
        assert!(ran.code == Some(0) && ran.stderr.contains("is unreadable"), "{words}: {}", ran.stderr);
    }
    assert!(!has(&fake, Kind::Deployment, "db"));
    assert_eq!(fake.stored(Kind::ConfigMap, &format!("shop/{PROJECT_RECORD}")), damaged);
}
