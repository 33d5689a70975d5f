//! Tests that commands speak of a Compose project's services, volumes and folders, against a fake API server.

use minipod_client::fake::Fake;
use minipod_proto::host_paths::HostPaths;
use minipod_proto::network_names::PROJECT_LABEL;
use minipod_proto::v1::{BackupSummary, Object, PersistentVolumeClaim, Pod, Problem, ProblemList, backup_summary};
use minipod_proto::{Kind, Resource, manifest, templates};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::*;

const FILE: &str = "name: shop
services:
  db: {image: 'postgres:16', scale: 1, volumes: ['rows:/rows'], command: 'db --key ${PASSWORD}'}
  web: {image: 'example.org/web:2', scale: 1, volumes: ['/shop/photos:/photos'], command: [echo, '$$(date)']}
volumes: {rows: {}}
";

/// The project, whose services have a ready pod each.
pub struct Shop {
    pub fake: Fake,
    dir: TempDir,
}

impl Shop {
    pub async fn start() -> Shop {
        let shop = Shop { fake: fake().await, dir: tempfile::tempdir().expect("a directory") };
        file(shop.dir.path(), "compose.yaml", FILE);
        file(shop.dir.path(), ".env", "PASSWORD=sesame\n");

        for object in manifest::parse(ok(&shop.compose("config --show-secrets").await)).expect("a manifest") {
            if let Some(template) = templates::pod_of(&object) {
                shop.fake.put(ready_pod(template));
            }
            if let Some(mut claim) = object.as_claim().cloned() {
                claim.bind("node-a");
                shop.fake.put(claim);
            } else {
                shop.fake.put(object);
            }
        }

        let mut folders = PersistentVolumeClaim::default();
        folders.meta_mut().namespace = "shop".into();
        folders.meta_mut().name = "project-paths".into();
        folders.meta_mut().uid = "folders".into();
        folders.meta_mut().labels.insert(PROJECT_LABEL.into(), "shop".into());
        folders.bind("node-a");
        let paths = HostPaths { root: "/shop".into(), entries: vec!["photos".into()] };
        folders.change_data(|data| data.host_paths = Some(paths)).expect("no record yet");

        shop.fake.put(folders);
        shop.fake.put_problems(ProblemList::default());
        shop
    }

    async fn compose(&self, words: &str) -> CommandOutput {
        let path = self.dir.path().join("compose.yaml").display().to_string();

        minictl(&self.fake, &Vec::from_iter(["compose", "-f", &path].into_iter().chain(words.split(' ')))).await
    }

    /// Fails unless the command succeeds and prints these parts, apart from the amount of whitespace.
    async fn assert_prints(&self, words: &str, parts: &[&str]) {
        let ran = minictl(&self.fake, &Vec::from_iter(words.split(' '))).await;
        let printed = Vec::from_iter(ok(&ran).split_whitespace().chain(ran.stderr.split_whitespace())).join(" ");

        for part in parts {
            assert!(printed.contains(part), "{words} lacks {part:?}: {}{}", ran.stdout, ran.stderr);
        }
    }

    /// The column COMMAND of `compose ps`.
    async fn commands(&self) -> Vec<Value> {
        let listed: Value = serde_json::from_str(ok(&self.compose("ps -o json").await)).expect("JSON");

        listed["items"].as_array().expect("a list").iter().map(|item| item["Command"].clone()).collect()
    }
}

fn ready_pod(template: Pod) -> Pod {
    let name = template.name().to_owned();
    let mut pod = serde_json::to_value(template).expect("JSON");

    let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": format!("{name}-h"), "controller": true});
    let container = json!({"name": name, "ready": true, "state": {"running": {}}, "imageID": "x@sha256:abc"});
    let patch = json!({
        "metadata": {"name": format!("{name}-h-1"), "labels": {"pod-template-hash": "h"}, "ownerReferences": [owner]},
        "spec": {"nodeName": "node-a"},
        "status": {
            "phase": "Running",
            "conditions": [{"type": "Ready", "status": "True"}],
            "containerStatuses": [container],
        },
    });

    json_patch::merge(&mut pod, &patch);
    serde_json::from_value(pod).expect("a pod")
}

pub fn problem(kind: Kind, name: &str) -> Problem {
    Problem {
        id: name.into(),
        kind: "Trouble".into(),
        severity: "warning".into(),
        object_kind: kind.name().into(),
        namespace: "shop".into(),
        name: name.into(),
        ..Problem::default()
    }
}

#[tokio::test]
async fn one_line_has_the_state_the_versions_and_the_recovery_of_a_project() {
    let shop = Shop::start().await;
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}});
    shop.fake.put(Object::from_json(Kind::Namespace, namespace).expect("a namespace"));

    let line = "project shop: serving; runs postgres:16@abc, web:2@abc; recoverable: unknown";
    shop.assert_prints("why project/shop", &[line, "./photos (PVC project-paths), used by service web"]).await;
    shop.assert_prints("why namespace/shop", &[line]).await;
    shop.assert_prints("compose ls", &["shop running(2) serving unknown postgres:16@abc, web:2@abc"]).await;

    shop.fake.remove(Kind::Pod, "shop/db-h-1");
    shop.assert_prints("compose ls", &["degraded (db: no pod) unknown web:2@abc"]).await;
    shop.assert_prints("compose ls -o json", &[r#""State": "degraded""#, r#""example.org/web:2@abc""#]).await;

    let unknown = minictl(&shop.fake, &["why", "project/bank"]).await;
    assert!(unknown.code == Some(1) && unknown.stderr.contains("there is no project"), "{}", unknown.stderr);
}

#[tokio::test]
async fn data_and_problems_have_the_names_of_the_compose_file() {
    let shop = Shop::start().await;
    let problems = vec![problem(Kind::Deployment, "db"), problem(Kind::PersistentVolumeClaim, "project-paths")];
    shop.fake.put_problems(ProblemList { problems, ..ProblemList::default() });

    let destination = json!({"apiVersion": Kind::BackupDestination.api_version(), "kind": "BackupDestination", "metadata": {"name": "nas"}});
    shop.fake.put(Object::from_json(Kind::BackupDestination, destination).expect("a destination"));
    let host_paths = vec!["/shop/photos".to_owned()];
    let copy = backup_summary::Claim { name: "project-paths".into(), host_paths, ..Default::default() };
    shop.fake.put_backup(BackupSummary { claims: vec![copy], ..BackupSummary::default() }, Vec::new());

    let service = "Trouble: service db of project shop";
    let folder = "./photos (PVC project-paths) of project shop";
    for (words, parts) in [
        ("problems", [service, folder]),
        ("why deployment/db -n shop", [service, "service db of project shop: "]),
        ("why pvc/project-paths -n shop", [folder, "of project shop: it is on node node-a"]),
        (
            "drain node-a --dry-run --force",
            ["the data of project shop (volume rows) stays", "the data in ./photos of project shop stays"],
        ),
        ("volume list -n shop", ["web ./photos", "db volume rows"]),
        ("volume list -n shop -o json", [r#""project": "shop""#, r#""hostPaths": [ "/shop/photos" ]"#]),
        ("backup list -n shop --from nas -o wide", ["CONTENT", "/shop/photos (PVC project-paths"]),
    ] {
        shop.assert_prints(words, &parts).await;
    }
}

#[tokio::test]
async fn ps_shows_a_protected_command_as_the_file_writes_it() {
    let shop = Shop::start().await;
    assert_eq!(shop.commands().await, ["db --key ${PASSWORD}", "echo $(date)"]);

    // The container still runs the old command.
    file(shop.dir.path(), "compose.yaml", &FILE.replace("--key", "--token"));
    assert_eq!(shop.commands().await, ["<protected>", "echo $(date)"]);
}
