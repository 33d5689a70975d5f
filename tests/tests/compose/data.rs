//! Tests a project's mounted directory on a node's disk. The module `long` follows it through a backup, into a claim, to
//! a second node, and back to the disk.

use minipod_tests::cluster::Cluster;

use crate::manual::shell::Shell;

const FILE: &str = r#"name: shop
x-common: &common
  image: minipod.local/busybox
  command: [sh, -c, "[ -z \"$$BAD\" ] || exit 3; trap exit TERM; sleep 1000 & wait"]
  restart: always
  deploy: {update_config: {monitor: 1s}}
services:
  db:
    <<: *common
    user: "999:999"
    environment: [BAD]
    volumes: ["./data/db:/db", "./state.txt:/state.txt"]
  backup:
    <<: *common
    volumes: ["./data:/source:ro"]
"#;

/// `shop` is the project's directory, and `other` is a second checkout with stale data.
const FILES: &str = "set -e; mkdir -p shop/data/db other/data/db; echo one >shop/data/db/rows; touch shop/state.txt
chown -R 999:999 shop/data/db shop/state.txt; chmod 700 shop/data/db; echo stale >other/data/db/rows
cp compose.yaml shop; mv compose.yaml other";

struct Project {
    shell: Shell,
}

impl Project {
    fn new(cluster: &Cluster) -> Project {
        let shell = Shell::new(cluster);
        shell.save("compose.yaml", FILE);
        shell.output_of(FILES);

        Project { shell }
    }

    fn try_compose(&self, directory: &str, words: &str) -> Result<String, String> {
        self.shell.run(&format!("cd {directory}; MINIPOD_ENGINE=none minictl compose {words} 2>&1"))
    }

    fn compose(&self, directory: &str, words: &str) -> String {
        self.try_compose(directory, words).unwrap_or_else(|failure| panic!("{failure}"))
    }

    fn in_pod(&self, service: &str, script: &str) -> String {
        self.shell.output_of(&format!("minictl exec deployment/{service} -n shop -- sh -c '{script}'"))
    }
}

#[track_caller]
fn assert_has(printed: &str, part: &str) {
    assert!(printed.contains(part), "want {part:?}: {printed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mounted_directory_is_the_real_one_from_any_checkout() {
    let cluster = Cluster::start(&[("a", "8Gi")]).await;
    let project = Project::new(&cluster);

    assert_has(&project.compose("shop", "up"), "mounted from this machine, node a: ./data, ./data/db, ./state.txt");
    project.in_pod("db", "echo two >>/db/rows; echo saved >/state.txt");
    assert_eq!(project.shell.output_of("cat shop/data/db/rows shop/state.txt"), "one\ntwo\nsaved\n");
    assert_eq!(project.in_pod("backup", "cat /source/db/rows"), "one\ntwo\n");

    let printed = project.compose("shop", "up");
    assert!(!printed.contains("configured"), "a second up writes nothing: {printed}");

    assert_has(&project.compose(".", "-p shop data"), "/shop/data/db");

    project.compose("other", "down --volumes");
    assert_has(&project.compose("other", "up db"), "warning: the services do not use this directory's ./data/db");
    assert_eq!(project.in_pod("db", "cat /db/rows"), "one\ntwo\n");

    // An absolute path, whose disk is not mounted for a while.
    project.shell.output_of(r#"sed -i "s,./data:/source,$PWD/disk/db:/source," shop/compose.yaml; mkdir -p disk/db"#);
    project.compose("shop", "up backup");
    project.compose("shop", "stop backup");
    project.shell.output_of("mv disk/db away");
    for command in ["start", "restart"] {
        assert_has(&project.try_compose("shop", command).expect_err("it is gone"), "disk/db is gone from node a");
    }
    project.shell.output_of("test ! -e disk/db && mv away disk/db");
    project.compose("shop", "start backup");

    cluster.local.stop().expect("taken down");
}

const WITH_COPIES: &str = r#"name: shop
services:
  db: &common
    image: minipod.local/busybox
    command: [sh, -c, "trap exit TERM; sleep 1000 & wait"]
    deploy: {update_config: {monitor: 1s}}
    volumes: ["./data:/data"]
  web: {<<: *common, volumes: ["./conf/app.conf:/app.conf:ro", "./conf/site:/site:ro"], secrets: [key]}
secrets: {key: {file: conf/key}}
"#;

/// Like most servers, this one reads its configuration when it starts, and exits if that is wrong.
const WITH_REAL_FILE: &str = r#"name: shop
services:
  web:
    image: minipod.local/busybox
    command: [sh, -c, "grep good /app.conf >/tmp/loaded || exit 3; trap exit TERM; sleep 1000 & wait"]
    restart: always
    deploy: {update_config: {monitor: 3s}}
    volumes: ["./app.conf:/app.conf:ro"]
    secrets: [key]
secrets: {key: {file: key}}
"#;

#[tokio::test(flavor = "multi_thread")]
async fn an_edit_of_a_read_only_file_arrives_at_once_and_a_broken_one_is_reported() {
    let cluster = Cluster::start(&[("a", "8Gi")]).await;
    let project = Project { shell: Shell::new(&cluster) };
    let shell = &project.shell;
    let loaded = || project.compose(".", "exec -T web cat /tmp/loaded");
    shell.save("compose.yaml", WITH_REAL_FILE);
    shell.output_of("echo good 1 >app.conf; echo sesame >key");
    project.compose(".", "up");

    shell.output_of("echo good 2 >app.conf");
    assert_eq!(project.compose(".", "exec -T web cat /app.conf"), "good 2\n");
    project.compose(".", "up");
    assert_eq!(loaded(), "good 2\n");
    assert_has(&shell.output_of("minictl rollout undo deployment/web -n shop 2>&1"), "cannot restore");
    project.compose(".", "up --force-recreate");

    shell.output_of("echo bad >app.conf");
    let failure = project.try_compose(".", "up").expect_err("a broken edit");
    assert_has(&failure, "/app.conf, which has been edited");
    assert_eq!(loaded(), "good 2\n", "the old pod still serves");
    assert_eq!(shell.output_of("cat app.conf"), "bad\n");
    assert_has(&shell.output_of("minictl why deployment/web -n shop"), "app.conf, which a rollback cannot restore");

    shell.output_of("mv app.conf broken.conf");
    for command in ["up", "restart"] {
        assert_has(&project.try_compose(".", command).expect_err("the file is missing"), "compose data recover");
    }
    project.compose(".", "data recover");
    assert_eq!(shell.output_of("cat app.conf"), "good 2\n");
    assert_has(&project.compose(".", "exec -T web true"), "app.conf was replaced");
    project.compose(".", "up");

    shell.output_of("sed -i s/2/3/ app.conf; echo other >key");
    assert_has(&project.compose(".", "restart"), "/key without your edit");
    assert_eq!(loaded(), "good 3\n");

    shell.output_of("echo bad >app.conf");
    assert_has(&project.try_compose(".", "restart").expect_err("a broken edit"), "has exited with 3, perhaps because");

    cluster.local.stop().expect("taken down");
}

#[tokio::test(flavor = "multi_thread")]
async fn up_keeps_the_only_copy_of_a_mounted_file_and_recover_writes_it_back() {
    let cluster = Cluster::start(&[("a", "8Gi")]).await;
    let project = Project { shell: Shell::new(&cluster) };
    let shell = &project.shell;
    shell.save("compose.yaml", WITH_COPIES);
    shell.output_of(
        "set -e; umask 022; mkdir -p conf/site/bin; cd conf; echo fast >app.conf; printf '\\377' >site/logo
        echo run >site/bin/tool; chmod 755 site/bin/tool; echo sesame >key; chmod 600 key",
    );
    let state = "find conf -printf '%p %m\\n' -type f -exec md5sum {} + | sort; minictl get pods -n shop -o name";
    project.compose(".", "up");
    let before = shell.output_of(state);

    // Docker would have created the empty directory.
    shell.output_of("rm -r conf/app.conf conf/site conf/key; mkdir conf/app.conf");
    project.try_compose(".", "up").expect_err("the secret is missing");
    shell.output_of("echo edited >conf/key");
    let refusal = project.try_compose(".", "up").expect_err("the mounts are missing");
    assert_eq!(refusal.matches("minictl compose data recover").count(), 2, "{refusal}");

    project.compose(".", "data recover");
    assert_eq!(shell.output_of("cat conf/key; rm conf/key"), "edited\n");
    project.compose(".", "data recover");
    project.compose(".", "up");
    assert_eq!(shell.output_of(state), before);

    // An edit that changes no service is saved once, and another directory gets the whole project.
    let version = "minictl get secret minipod.compose-files -n shop -o 'jsonpath={.metadata.resourceVersion}'";
    shell.output_of("echo WORD=sesame >.env; chown 70:71 .env; mkdir empty");
    project.compose(".", "up");
    let saved = shell.output_of(version);
    project.compose(".", "up");
    assert_eq!([shell.output_of(version), shell.output_of(state)], [saved, before]);

    project.compose("empty", "-p shop data recover");
    let same = "cmp compose.yaml empty/compose.yaml && diff -r conf empty/conf && stat -c %u:%g:%a empty/.env";
    assert_eq!(shell.output_of(same), "70:71:600\n");

    // The other services of a failed `up` have the new files.
    let before_failure = shell.output_of(version);
    let failing = "{image: minipod.local/busybox, command: [sleep, '5'], healthcheck: {test: 'false'}}";
    shell.save("compose.override.yaml", &format!("services: {{failing: {failing}}}"));
    shell.run("MINIPOD_ENGINE=none minictl compose up --wait-timeout 1s").expect_err("an unhealthy service");
    assert_ne!(shell.output_of(version), before_failure);

    project.compose(".", "down --volumes");
    shell.run(version).expect_err("the variables go with the data");

    cluster.local.stop().expect("taken down");
}

const NODES: &str = "minictl get pods -n shop -o 'jsonpath={.items[*].spec.nodeName}'";

#[tokio::test(flavor = "multi_thread")]
async fn mounted_data_changes_its_place_only_on_request() {
    let cluster = Cluster::start(&[("a", "8Gi"), ("b", "8Gi")]).await;
    let project = Project::new(&cluster);
    let shell = &project.shell;
    project.compose("shop", "up");
    project.in_pod("db", "echo two >>/db/rows; echo saved >/state.txt");

    assert_has(&project.try_compose("shop", "data upload").expect_err("it runs"), "minictl compose down");
    project.compose("shop", "down");
    project.compose("shop", "data upload");
    assert_has(&project.compose("shop", "up"), "warning: the services use an uploaded copy of ./data");
    shell.output_of("minictl volume move project-files -n shop --to b");
    project.compose("shop", "up");
    assert_eq!(shell.output_of(NODES).trim(), "b b");

    let owner = project.in_pod("db", "echo three >>/db/rows; echo again >>/state.txt; stat -c %u:%g:%a /db");
    assert_eq!(owner, "999:999:700\n");
    assert_eq!(shell.output_of("cat shop/data/db/rows"), "one\ntwo\n");

    shell.output_of("touch shop/renamed.txt; sed s,./state.txt:,./renamed.txt:, shop/compose.yaml >shop/new.yaml");
    let printed = project.compose("shop", "-f new.yaml up --dry-run");
    assert_has(&printed, "warning: db gets this machine's ./renamed.txt, without what it has written to ./state.txt");

    project.compose("shop", "down --volumes");
    assert_has(&project.try_compose("other", "data relocate").expect_err("stale data"), "data use-local");
    project.compose("other", "data use-local");
    assert_eq!(shell.output_of("cat other/data/db/rows other/state.txt"), "one\ntwo\nthree\nsaved\nagain\n");
    let replaced = shell.output_of("cat other/data.replaced-*/db/rows; stat -c %u:%a other/data/db");
    assert_eq!(replaced, "stale\n999:700\n");

    shell.output_of("mv other moved");
    assert_has(&project.try_compose("moved", "up").expect_err("the directory is gone"), "data relocate");
    project.compose("moved", "data relocate");
    project.compose("moved", "up");
    project.in_pod("db", "echo four >>/db/rows");
    assert_eq!(shell.output_of("tail -n 2 moved/data/db/rows"), "three\nfour\n");

    shell.output_of("mv moved/data elsewhere; ln -s ../elsewhere moved/data");
    assert!(!project.compose("moved", "up").contains("warning"), "the link leads to the same files");
    project.compose("moved", "down");
    project.compose("moved", "data relocate");
    shell.output_of("ln -sfn ../shop/data moved/data");
    assert_has(&project.compose("moved", "up"), "warning: these paths now lead to other files");
    assert_eq!(project.in_pod("db", "tail -n 1 /db/rows"), "four\n");

    cluster.local.stop().expect("taken down");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mounted_directory_counts_as_a_volume_for_rollouts_backups_and_drains() {
    let cluster = Cluster::start(&[("a", "8Gi"), ("b", "8Gi")]).await;
    let project = Project::new(&cluster);
    let shell = &project.shell;
    project.compose("shop", "up");
    shell.output_of("mkdir nas; minictl backup destination nas --directory b:$PWD/nas");
    assert_has(&shell.output_of("minictl backup create -n shop 2>&1"), "the backup of project shop has: ./data");
    assert_has(&shell.output_of("minictl backup status shop -n shop"), "\n./data");
    let status = "project shop: serving; runs busybox@";
    shell.output_of(&format!("until minictl why project/shop | grep -q '{status}'; do sleep 0.2; done"));
    project.in_pod("db", "echo two >>/db/rows");

    shell.output_of("echo BAD=1 >shop/.env");
    assert_has(&project.try_compose("shop", "up").expect_err("a bad version"), "It does not roll back");
    let pods = shell.output_of("minictl get pods -n shop -l compose.minipod.dev/service=db -o name");
    assert_eq!(pods.lines().count(), 1, "the old pod has stopped first");
    shell.output_of("rm shop/.env");
    project.compose("shop", "up");

    assert_has(&shell.output_of("minictl backup restore latest -n shop --overwrite 2>&1"), "project shop (./data");
    assert_eq!(project.in_pod("db", "cat /db/rows; stat -c %u:%a /db"), "one\n999:700\n");
    assert_eq!(shell.output_of("cat shop/.minipod-restore/replaced-*/data/db/rows"), "one\ntwo\n");

    // A new pod waits for its directory, and `up` leaves it to the user to create an empty one.
    shell.output_of("mv shop/data/db shop/away; minictl delete pods -n shop -l compose.minipod.dev/service=db");
    shell.output_of("until minictl get events -n shop | grep -q 'type check failed'; do sleep 0.2; done");
    assert_has(&project.try_compose("shop", "up").expect_err("its data is gone"), "./data/db is gone");
    shell.output_of("test ! -e shop/data/db && mkdir shop/data/db");
    project.compose("shop", "up");

    assert_has(&shell.output_of("minictl drain a 2>&1"), "stands for host paths of node a");
    assert_eq!(shell.output_of(NODES).trim(), "");

    shell.output_of("minictl uncordon a");
    project.compose("shop", "down");
    project.compose("shop", "data upload");
    let printed = shell.output_of("minictl backup restore latest -n shop --claim project-paths --overwrite 2>&1");
    assert_has(&printed, "warning: PVC shop/project-files has mounted paths that backup");

    cluster.local.stop().expect("taken down");
}
