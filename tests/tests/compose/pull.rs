//! Tests when a Compose service gets a new version of a registry image. The user has only the `edit` role, and the
//! registry requires credentials.

use std::collections::BTreeSet;

use minipod_tests::app_registry::{push_version, start_with_registry};
use minipod_tests::registry::Registry;

use crate::manual::shell::Shell;

const FILE: &str = r#"name: shop
services:
  db:
    image: REGISTRY/db:${TAG:-latest}
    pull_policy: ${POLICY:-missing}
    command: [sh, -c, "trap exit TERM; sleep ${NAP:-9999} & wait"]
    volumes: ["data:/data"]
    stop_grace_period: 1s
    deploy: {update_config: {monitor: 1s}}
  migrate:
    image: REGISTRY/db:latest
    command: [sh, -c, "echo $$VERSION"]
    x-minipod: {one_off: true}
volumes: {data: {}}
"#;

const TEAM: &str = r#"set -e; admin='minictl --kubeconfig admin.conf -n shop'
minictl create namespace shop
$admin create serviceaccount team
$admin create rolebinding team --clusterrole=edit --serviceaccount=shop:team
$admin create kubeconfig team >team.conf
$admin create secret docker-registry login --docker-server=REGISTRY --docker-username=user --docker-password=word
echo '{apiVersion: v1, kind: ServiceAccount, metadata: {name: default}, imagePullSecrets: [{name: login}]}' |
    $admin apply -f -"#;

#[derive(Debug, PartialEq)]
struct Database {
    pod: String,
    node: String,
    version: String,
}

fn compose(words: &str) -> String {
    format!("MINIPOD_ENGINE=none MINIPOD_SERVER= minictl --kubeconfig team.conf compose {words}")
}

fn database(shell: &Shell) -> Database {
    let listed = shell.output_of("minictl -n shop get pods -o name | grep /db-");
    let pod = listed.trim().to_owned();
    let node = shell.output_of(&format!("minictl -n shop get {pod} -o 'jsonpath={{.spec.nodeName}}'"));
    let version = shell.output_of(&format!("minictl -n shop exec {pod} -- sh -c 'echo -n $VERSION'"));
    Database { pod, node: node.trim().to_owned(), version }
}

fn after(shell: &Shell, words: &str) -> Database {
    shell.output_of(&compose(words));
    database(shell)
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_pull_changes_the_version_of_a_service() {
    let (cluster, registry) = start_with_registry(Registry::closed_at).await;
    let shell = Shell::new(&cluster);
    shell.save("compose.yaml", &FILE.replace("REGISTRY", &registry.host));
    shell.output_of(&TEAM.replace("REGISTRY", &registry.host));

    let digest = push_version(&registry, "db:latest", "16");
    let first = after(&shell, "up");
    assert_eq!(first.version, "16");
    let record = shell.output_of("minictl -n shop get configmap minipod.compose-record -o 'jsonpath={.data}'");
    assert!(record.contains(&digest), "{record}");
    assert_eq!(after(&shell, "up --pull always"), first, "the tag has not moved");

    shell.save(".env", "TAG=typo\n");
    let failure = shell.run(&compose("up")).expect_err("a mistyped tag");
    assert!(failure.contains("db:typo"), "{failure}");
    assert_eq!(database(&shell), first);

    push_version(&registry, "db:latest", "17");
    shell.save(".env", "");
    assert_eq!(after(&shell, "up"), first);

    shell.output_of(&format!("minictl drain {}", first.node));
    shell.save(".env", "NAP=8888\n");
    let edited = after(&shell, "up");
    assert!(edited.version == "16" && edited.node != first.node, "{edited:?}");

    // `up` runs what `pull` has found, although the tag moves on.
    assert_eq!(after(&shell, "pull"), edited);
    push_version(&registry, "db:latest", "18");
    assert_eq!(after(&shell, "up").version, "17");
    assert_eq!(shell.output_of("minictl -n shop logs job/migrate"), "17\n");

    shell.output_of(&compose("down"));
    shell.save(".env", "POLICY=always\n");
    assert_eq!(after(&shell, "up --pull never").version, "17");

    let updated = after(&shell, "up");
    assert_eq!(updated.version, "18");
    assert_eq!(after(&shell, "up"), updated);

    // Each node may fetch the index and the manifest of each of the three versions once.
    let gets = registry.manifest_gets();
    assert!(gets.len() >= 6 && gets.iter().all(|(_, path)| path.contains("/manifests/sha256:")), "{gets:#?}");
    assert_eq!(BTreeSet::from_iter(&gets).len(), gets.len(), "{gets:#?}");

    drop(registry);
    let failure = shell.run(&compose("up")).expect_err("an outage");
    assert!(failure.contains("up --pull missing"), "{failure}");
    assert_eq!(after(&shell, "up --pull missing"), updated);
    cluster.local.stop().expect("taken down");
}
