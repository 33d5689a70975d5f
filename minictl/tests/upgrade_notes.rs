//! Tests of `minictl upgrade notes` against a fake API server.

use minipod_client::fake::Fake;
use minipod_proto::v1::{Node, NodeSystemInfo, Object};
use minipod_proto::{Kind, Resource};
use serde_json::{Value as Json, json};

use crate::support::*;

const NO_NOTES: &str = "No upgrade note concerns this cluster.\n";

async fn notes(fake: &Fake, words: &str) -> CommandOutput {
    minictl(fake, &Vec::from_iter(["upgrade", "notes"].into_iter().chain(words.split_whitespace()))).await
}

fn put_node_of_previous_release(fake: &Fake) {
    let mut node = Node::default();
    node.meta_mut().name = "node-b".into();
    let kubelet_version = "v1.36.0+minipod.0.1.3".to_owned();
    node.status_mut().node_info = Some(NodeSystemInfo { kubelet_version, ..NodeSystemInfo::default() });
    fake.put(node);
}

fn put_writer_of_host_path(fake: &Fake) {
    let pod = json!({
        "volumes": [{"name": "v", "hostPath": {"path": "/srv"}}],
        "containers": [{"name": "c", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}],
    });
    let set = json!({
        "apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db", "namespace": "shop"},
        "spec": {"template": {"spec": pod}},
    });
    fake.put(Object::from_json(Kind::StatefulSet, set).expect("a StatefulSet"));
}

#[tokio::test]
async fn only_the_notes_that_concern_the_cluster_are_printed() {
    let fake = fake().await;
    put_writer_of_host_path(&fake);
    assert_eq!(ok(&notes(&fake, "").await), NO_NOTES);

    put_node_of_previous_release(&fake);
    let ran = notes(&fake, "").await;
    let text = ok(&ran);
    assert!(text.starts_with("Before the upgrade:\n"), "{text}");
    assert!(text.contains("Concerns: statefulset shop/db\n") && text.contains("$ minictl annotate "), "{text}");
    assert!(!text.contains("allow-overlap"), "{text}");
    assert!(text.ends_with("docs/reference/behaviour-changes.md.\n"), "{text}");

    assert_eq!(ok(&notes(&fake, "--from 0.1.3").await), text);
    assert_eq!(ok(&notes(&fake, "--from 0.2.0").await), NO_NOTES);

    let ran = notes(&fake, "--from latest").await;
    assert!(ran.code == Some(2) && ran.stderr.contains("such as 0.2.0"), "{}", ran.stderr);
}

#[tokio::test]
async fn a_downgrade_can_go_back_only_one_release() {
    let fake = fake().await;
    assert_eq!(ok(&notes(&fake, "--downgrade 0.1.3").await), "No feature in use prevents a downgrade to 0.1.3.\n");

    let ran = notes(&fake, "--downgrade 0.0.9").await;
    assert!(ran.code == Some(3) && ran.stdout.contains("are not supported"), "{}", ran.stdout);

    let ran = notes(&fake, "--downgrade 0.0.9 -o json").await;
    let report: Json = serde_json::from_str(&ran.stdout).expect("JSON");
    assert_eq!((ran.code, &report["prevented"]), (Some(3), &json!(true)));
}

#[tokio::test]
async fn the_notes_about_a_kind_that_the_user_may_not_list_are_printed() {
    let fake = fake().await;
    fake.allow_only("default");

    let ran = notes(&fake, "--from 0.1.3").await;
    assert!(ok(&ran).contains("Concerns: unknown") && ran.stderr.contains("warning: "), "{}", ran.stderr);
}
