//! Tests that the data of version 0.1.0 opens.
//!
//! Version 0.1.0 stores Secrets as plain text. After an upgrade they stay that way until the first *rotation* (`minictl
//! secrets rotate-key`) encrypts them.

use std::fs;
use std::path::Path;
use std::process::Command;

use minipod_tests::cluster::bin_dir;
use serde_json::Value;

use crate::commands::{minictl, run};
use crate::support::{Server, planted, temporary, until};

const ROTATE: [&str; 2] = ["secrets", "rotate-key"];
const NOWHERE: [&str; 0] = [];

fn json(text: &str) -> Value {
    serde_json::from_str(text).expect("JSON")
}

/// Checks and undoes the only change that the upgrade makes to the namespaces `old`.
fn remove_switch_of_service_links(new: &mut Value, old: &Value) {
    for before in old.as_array().expect("items") {
        let is_same = |now: &&mut Value| now["metadata"]["uid"] == before["metadata"]["uid"];
        let now = &mut new.as_array_mut().expect("items").iter_mut().find(is_same).expect("the namespace")["metadata"];
        let annotations = now["annotations"].as_object_mut().expect("annotations");
        assert_eq!(annotations.remove("minipod.dev/service-links"), Some("off".into()));
        if annotations.is_empty() {
            now.as_object_mut().expect("metadata").remove("annotations");
        }
        now["resourceVersion"] = before["metadata"]["resourceVersion"].clone();
    }
}

#[test]
fn old_data_shows_the_same_objects_and_is_encrypted_by_a_rotation() {
    let root = temporary();
    let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/0.1.0");
    let read = |name| fs::read_to_string(data.join(name)).expect(name);
    run(Command::new("tar").arg("xzf").arg(data.join("store.tar.gz")).current_dir(&root)).expect("unpacked");
    let mut server = Server::new(&root, "store");
    let flags = ["--secure-listen=127.0.0.1:0", "--node-grace=1h", "--snapshot-min-interval=1h"];
    server.start_embedded(&flags);
    let config = read("config.yaml").replace(":7650", &format!(":{}", server.api));
    fs::write(root.path().join("config.yaml"), config).expect("written");
    let stdout_of = |arguments: &[&str]| minictl(&bin_dir(), &root, arguments).expect("minictl");

    until("the annotations", || {
        let all = minictl(&bin_dir(), &root, &["get", "namespaces", "-o", "json"])?;
        if all.matches("minipod.dev/service-links").count() >= 2 { Ok(()) } else { Err(all) }
    });
    let objects = json(&read("objects.json"));
    for (kind, old) in objects.as_object().expect("kinds") {
        let mut new = json(&stdout_of(&["get", kind, "-A", "-o", "json"]))["items"].take();
        let is_built_in =
            |name: &str| ["kube-", "system-", "extension-apiserver-"].iter().any(|it| name.starts_with(it));
        new.as_array_mut().expect("items").retain(|item| !item["metadata"]["name"].as_str().is_some_and(is_built_in));
        if kind == "namespaces" {
            remove_switch_of_service_links(&mut new, old);
        }
        // The migration stores the levels of a node's agent, which JSON omits.
        if kind == "nodes" {
            for (index, node) in new.as_array_mut().expect("nodes").iter_mut().enumerate() {
                node["metadata"]["resourceVersion"] = old[index]["metadata"]["resourceVersion"].clone();
            }
        }
        assert_eq!(new, *old, "{kind}");
    }

    // Until the rotation, an API server of version 0.1.0 can read all Secrets, new ones too.
    planted::apply(&planted::secret("new"), stdout_of);
    let stored =
        run(Command::new("etcdctl").args(["--endpoints", &server.endpoint(), "get", "/minipod/secrets/shop/new"]));
    assert!(planted::is_in(&stored.expect("etcdctl")));
    stdout_of(&["delete", "secret", "new"]);
    let search = || {
        stdout_of(&["store", "snapshot", &root.path().join("backup.db").to_string_lossy()]);
        planted::search(root.path())
    };
    until("the default snapshot", || {
        let files = fs::read_dir(server.dir.join("snapshots")).into_iter().flatten().flatten();
        files.map(|file| file.path()).find(|file| file.extension() == Some("db".as_ref())).ok_or_else(|| server.log())
    });
    assert_eq!(search().len(), 3, "the log and both snapshots");

    stdout_of(&ROTATE);
    planted::apply(&planted::secret("new"), stdout_of);
    assert_eq!(search(), NOWHERE);
    drop(server.process.take());
    server.start_embedded(&flags);
    let mut secret = json(&stdout_of(&["get", "secret", "old", "-o", "json"]));
    let old = &objects["secrets"][0];
    secret["metadata"]["resourceVersion"] = old["metadata"]["resourceVersion"].clone();
    assert_eq!(secret, *old);
}
