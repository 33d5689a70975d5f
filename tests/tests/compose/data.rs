//! Follows a project's mounted directory from a node's disk into a claim, to a second node, and back to the disk.

use minipod_tests::cluster::Cluster;

use crate::manual::shell::Shell;

const FILE: &str = r#"name: shop
x-common: &common
  image: minipod.local/busybox
  command: [sh, -c, "trap exit TERM; sleep 1000 & wait"]
  restart: always
services:
  db:
    <<: *common
    user: "999:999"
    volumes: ["./data/db:/db", "./state.txt:/state.txt"]
  backup:
    <<: *common
    volumes: ["./data:/source:ro"]
"#;

const FILES: &str = "set -e; mkdir -p shop/data/db other/data/db; echo one >shop/data/db/rows; touch shop/state.txt
chown -R 999:999 shop/data/db shop/state.txt; chmod 700 shop/data/db; echo stale >other/data/db/rows
cp compose.yaml shop; mv compose.yaml other";

#[tokio::test(flavor = "multi_thread")]
async fn mounted_data_changes_its_place_only_on_request() {
    let cluster = Cluster::start(&[("a", "8Gi"), ("b", "8Gi")]).await;
    let shell = Shell::new(&cluster);
    shell.save("compose.yaml", FILE);
    shell.output_of(FILES);

    let command =
        |directory: &str, words: &str| format!("cd {directory}; MINIPOD_ENGINE=none minictl compose {words} 2>&1");
    let compose = |directory: &str, words: &str| shell.output_of(&command(directory, words));
    let in_pod = |service: &str, script: &str| {
        shell.output_of(&format!("minictl exec deployment/{service} -n shop -- sh -c '{script}'"))
    };

    compose("shop", "up");
    in_pod("db", "echo two >>/db/rows; echo saved >/state.txt");
    assert_eq!(shell.output_of("cat shop/data/db/rows shop/state.txt"), "one\ntwo\nsaved\n");
    assert_eq!(in_pod("backup", "cat /source/db/rows"), "one\ntwo\n");

    compose("other", "down --volumes");
    let printed = compose("other", "up");
    assert!(printed.contains("warning: the services do not use this directory's ./data"), "{printed}");
    assert_eq!(in_pod("db", "cat /db/rows"), "one\ntwo\n");

    assert!(shell.run(&command("shop", "data upload")).is_err_and(|failure| failure.contains("minictl compose down")));
    compose("shop", "down");
    compose("shop", "data upload");
    shell.output_of("minictl volume move project-files -n shop --to b");
    let printed = compose("shop", "up");
    assert!(printed.contains("warning: the services use an uploaded copy of ./data"), "{printed}");
    assert_eq!(shell.output_of("minictl get pods -n shop -o 'jsonpath={.items[*].spec.nodeName}'").trim(), "b b");
    assert_eq!(in_pod("db", "echo three >>/db/rows; echo again >>/state.txt; stat -c %u:%g:%a /db"), "999:999:700\n");
    assert_eq!(shell.output_of("cat shop/data/db/rows"), "one\ntwo\n");

    compose("shop", "down --volumes");
    compose("other", "data use-local");
    assert_eq!(shell.output_of("cat other/data/db/rows other/state.txt"), "one\ntwo\nthree\nsaved\nagain\n");
    assert_eq!(shell.output_of("cat other/data.replaced-*/db/rows; stat -c %u:%a other/data/db"), "stale\n999:700\n");

    shell.output_of("mv other moved");
    assert!(shell.run(&command("moved", "up")).is_err_and(|failure| failure.contains("data relocate")));
    compose("moved", "data relocate");
    compose("moved", "up");
    in_pod("db", "echo four >>/db/rows");
    assert_eq!(shell.output_of("tail -n 2 moved/data/db/rows"), "three\nfour\n");

    cluster.local.stop().expect("taken down");
}
