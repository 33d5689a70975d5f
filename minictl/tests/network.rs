//! Tests of the commands that describe the network between the nodes. The fake API server does not support network
//! encryption.

use minipod_client::fake::Fake;
use minipod_proto::Resource;
use minipod_proto::v1::node_path::State;
use minipod_proto::v1::{EncryptionStage, Node, NodeAddress, NodeNetwork, NodePath, Time};

use crate::support::*;

/// Stores an encrypting node whose path to `other` is broken.
fn put_node(fake: &Fake, name: &str, ready: &str, other: &str) {
    let mut node = Node::default();
    node.meta_mut().name = name.into();
    let paths = vec![NodePath { node: other.into(), state: State::Broken.into(), ..NodePath::default() }];
    let network = NodeNetwork { stage: EncryptionStage::On.into(), port: 7657, paths, ..NodeNetwork::default() };
    let status = node.status_mut();
    status.set_condition("Ready", ready, "", "", Time::from_unix(1, 0));
    status.addresses = vec![NodeAddress { r#type: "InternalIP".into(), address: "192.0.2.1".into() }];
    status.network = Some(Box::new(network));
    fake.put(node);
}

#[tokio::test]
async fn an_old_api_server_has_no_encryption_stage() {
    let fake = fake().await;
    let status = minictl(&fake, &["network", "status"]).await;
    let page = ok(&status);
    assert!(page.starts_with("encryption: unknown") && page.contains("<old agent>"), "{page}");
    assert!(status.stderr.contains("the cluster's stage is not known"), "{}", status.stderr);
    let encrypt = minictl(&fake, &["network", "encrypt"]).await;
    assert!(encrypt.code == Some(1) && encrypt.stderr.contains("minictl version"), "{}", encrypt.stderr);
}

#[tokio::test]
async fn a_broken_path_is_explained_unless_its_other_end_is_absent() {
    let fake = fake().await;
    fake.put(running("web"));
    put_node(&fake, "node-a", "True", "node-b");
    for (ready, is_explained) in [("True", true), ("Unknown", false)] {
        put_node(&fake, "node-b", ready, "node-a");
        for words in [["why", "node/node-a"], ["why", "web"], ["describe", "node/node-a"], ["network", "status"]] {
            let ran = minictl(&fake, &words).await;
            let has_remedy = ok(&ran).contains("open UDP port 7657 on nodes node-a and node-b");
            assert_eq!(has_remedy, is_explained, "{words:?}: {}", ran.stdout);
        }
    }
}

#[tokio::test]
async fn a_lost_node_is_explained_with_its_workloads() {
    let fake = fake().await;
    fake.put(running("web"));
    for (ready, is_named) in [("True", false), ("Unknown", true)] {
        put_node(&fake, "node-a", ready, "node-b");
        let ran = minictl(&fake, &["why", "node/node-a"]).await;
        assert_eq!(ok(&ran).contains("this affects:\n  pod default/web\n"), is_named, "{}", ran.stdout);
    }
}
