//! Tests that `minictl join` does not take a node away from another cluster.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use crate::support::{Server, temporary};

fn files_in(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(dir).expect("a directory").map(|entry| entry.expect("an entry").path());
    paths.map(|path| (path.clone(), fs::read(path).unwrap_or_default())).collect()
}

#[test]
fn a_node_joins_another_cluster_only_if_it_leaves_its_own() {
    let root = temporary();
    let [first, second] = ["first", "second"].map(|name| {
        let mut server = Server::new(&root, name);
        server.start_embedded(&[&format!("--secure-listen=127.0.0.1:{}", minipod_tests::port::free_port())]);
        server
    });
    let dir = root.path().join("machine");
    let data_dir = format!("--data-dir={}", dir.display());

    let token = first.stdout_of(&["token", "create"]);
    first.stdout_of(&["join", token.trim(), &data_dir, "--name=n", "--publish=all"]);
    let before = files_in(&dir);

    let token = second.stdout_of(&["token", "create"]);
    let join = ["join", token.trim(), &data_dir, "--publish=all"];
    for flags in [&["--name=n"][..], &["--name=renamed"], &["--name=n", "--skip-preflight"]] {
        let refusal = second.refused(&[&join, flags].concat());
        assert!(refusal.contains("belongs to another cluster") && refusal.contains("--leave-cluster"), "{refusal}");
        assert!(files_in(&dir) == before, "{flags:?} has changed a file");
    }

    // The refusals have not used up the token.
    second.stdout_of(&[&join[..], &["--name=n", "--leave-cluster"]].concat());
    let token = first.stdout_of(&["token", "create"]);
    assert!(first.refused(&["join", token.trim(), &data_dir, "--name=n"]).contains("belongs to another cluster"));
}
