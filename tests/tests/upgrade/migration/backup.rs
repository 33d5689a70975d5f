//! Starts a cluster from a backup that version 0.1.2 has written. `libs/backup/tests/earlier.rs` restores its volume.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::Value;

use crate::commands::run;
use crate::support::{Server, temporary};

/// The parts of an object that no controller changes while the nodes are down.
const LASTING: [&str; 5] = ["/metadata/uid", "/metadata/generation", "/spec", "/data", "/parameters"];

#[test]
fn the_store_of_an_old_backup_shows_the_same_objects() {
    let root = temporary();
    let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/0.1.2");
    run(Command::new("tar").arg("xzf").arg(data.join("backups.tar.gz")).current_dir(&root)).expect("unpacked");
    let mut server = Server::new(&root, "store");
    let [file, directory, password, store] =
        ["backup.db", "backups", "password.txt", "store"].map(|name| root.path().join(name).display().to_string());

    let similar = root.path().join("backup.keys");
    fs::write(&similar, "the user's").expect("written");
    server.stdout_of(&["backup", "fetch", &file, "--directory", &directory, "--password-file", &password]);
    assert_eq!(fs::read_to_string(&similar).expect("the similar file"), "the user's");

    server.stdout_of(&["store", "restore", &file, "--data-dir", &store]);
    server.start_embedded(&["--secure-listen=127.0.0.1:0", "--node-grace=1h"]);

    let objects: Value =
        serde_json::from_slice(&fs::read(root.path().join("objects.json")).expect("read")).expect("JSON");
    for (kind, old) in objects.as_object().expect("kinds") {
        let new: Value = serde_json::from_str(&server.stdout_of(&["get", kind, "-A", "-o", "json"])).expect("JSON");
        assert_eq!(lasting(&new["items"]), lasting(old), "{kind}");
    }
}

fn lasting(objects: &Value) -> Vec<[Option<&Value>; 5]> {
    let of_users =
        objects.as_array().expect("items").iter().filter(|object| object["metadata"]["namespace"] != "kube-system");
    of_users.map(|object| LASTING.map(|path| object.pointer(path))).collect()
}
