//! Tests of the commands that describe the network between the nodes. The fake API server does not support network
//! encryption.

use minipod_client::fake::Fake;
use minipod_proto::Resource;
use minipod_proto::v1::node_path::State;
use minipod_proto::v1::open_port::Scope;
use minipod_proto::v1::{EncryptionStage, Node, NodeAddress, NodeNetwork, NodePath, OpenPort, OpenPortList, Time};
use serde_json::{Value, json};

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
    status.levels = Some(Default::default());
    status.network = Some(Box::new(network));
    fake.put(node);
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

#[tokio::test]
async fn open_ports_are_listed_with_their_owner_and_the_firewall() {
    let fake = fake().await;
    let database = OpenPort {
        node: "node-a".into(),
        address: "203.0.113.5".into(),
        protocol: "TCP".into(),
        port: 5432,
        via: "LoadBalancer".into(),
        owner_kind: "Service".into(),
        owner: "shop/db".into(),
        scope: Scope::Public.into(),
        host_firewall: "ufw".into(),
        ..OpenPort::default()
    };
    let at_home = OpenPort {
        node: "node-b".into(),
        address: "10.0.0.2".into(),
        scope: Scope::Private.into(),
        host_firewall: "\x1b[2J".into(),
        ..database.clone()
    };
    fake.put_open_ports(OpenPortList { ports: vec![database, at_home], omitted: 3, warnings: vec!["stale".into()] });

    let all = minictl(&fake, &["network", "ports"]).await;
    let row = ok(&all).lines().nth(1).unwrap_or_default().split_whitespace().collect::<Vec<_>>().join(" ");
    assert_eq!(row, "node-a 203.0.113.5 public 5432/TCP LoadBalancer service shop/db ufw bypassed all");
    assert!(all.stdout.contains("node-b") && !all.stdout.contains('\x1b'), "{}", all.stdout);
    for text in ["lacks 3 ports", "warning: stale", "annotate service db -n shop", "label node node-a"] {
        assert!(all.stderr.contains(text), "{text}: {}", all.stderr);
    }

    let private = minictl(&fake, &["network", "ports", "--node", "node-b"]).await;
    assert!(!ok(&private).contains("node-a") && !private.stderr.contains("annotate"), "{}", private.stderr);

    let public = minictl(&fake, &["network", "ports", "--public", "-o", "json"]).await;
    let item = json!({
        "node": "node-a", "site": null, "address": "203.0.113.5", "scope": "public", "protocol": "TCP", "port": 5432,
        "via": "LoadBalancer", "ownerKind": "Service", "owner": "shop/db", "hostFirewallApplies": false,
        "hostFirewall": "ufw", "sourceRanges": null,
    });
    let report: Value = serde_json::from_str(ok(&public)).expect("JSON");
    assert_eq!(report, json!({"items": [item], "omittedCount": 3, "warnings": ["stale"]}));

    for words in [&["network", "status"][..], &["network", "status", "-o", "json"]] {
        let status = minictl(&fake, words).await;
        assert!(ok(&status).contains("1 Service port is open at public addresses"), "{}", status.stdout);
    }
}
