//! Tests that every minictl command that reports something can print it as JSON.

use std::collections::BTreeSet;

use minipod_tests::cluster::Cluster;
use minipod_tests::web::client::until_response;
use minipod_tests::web::{ingress, node_ip};
use serde_json::Value;

use crate::manual::shell::Shell;

/// The commands that only act. A parent command stands for all its subcommands.
const ACTIONS: &str = "address set, alerts add, alerts remove, alerts test, annotate, apply, auth reconcile, \
    autoscale, backup create, backup delete, backup destination, backup fetch, backup prune, backup recover, backup \
    restore, backup resume, backup suspend, compose build, compose pull, compose restart, compose start, \
    compose stop, compose data refresh, compose data relocate, compose data upload, compose data use-local, \
    compose data recover, compose export-images, config delete-context, config set-context, \
    config use-context, cordon, cp, create, delete, demo, down, drain, edit, evict, expose, gateway give, gateway \
    release, gateway renew, gateway set, image load, image prune, image pull, image rm, image save, init, join, label, \
    network decrypt, network encrypt, node accept, node cordon, node remove, node uncordon, patch, replace, resize, \
    rollout pause, rollout restart, rollout resume, rollout undo, run, scale, secrets rotate-key, silence add, silence \
    remove, store member add, store member remove, store reopen, store restore, store snapshot, taint, token create, \
    token delete, uncordon, uninstall, up, volume discard, volume export, volume import, volume move, volume \
    promote, volume undo, volume remove-orphan, wait, wake, restart, switch-release, upgrade finish, upgrade undo, \
    upgrade key add, upgrade key remove";
/// The commands that stream, or whose output is the content of a file with its own format.
const STREAMS: &str = "attach, backup password, completion, compose exec, compose logs, compose run, debug, exec, \
    gateway ca, kubeconfig, port-forward, store dump, dashboard";

/// Each line has a command, its exit code, a JSON pointer into its output, and the value or its type.
const OF_NEW_CLUSTER: &str = r#"
address list | 0 | /items | []
alerts list | 0 | /items | []
api-resources --api-group apps | 0 | /items/0/apiVersion | "apps/v1"
auth can-i get pods | 0 | /allowed | true
auth whoami | 0 | /user | string
backup destinations | 0 | /items | []
backup status | 0 | /items | []
check | 0 | /revision | number
compose ls | 0 | /items | []
compose -p shop ps | 0 | /items | []
describe pods | 0 | /items | []
explain pods.spec.containers | 0 | /fields/0/name | "args"
gateway hosts | 0 | /items | []
gateway settings | 0 | /items/0/value | null
get pods | 0 | /items | []
image ls | 0 | /items/0/sizeBytes | number
image ls --copies | 0 | /items | []
logs --list | 0 | /items | []
network ports | 0 | /omittedCount | number
network status | 0 | /nodes/0/name | "node-a"
node list | 0 | /items/0/metadata/name | "node-a"
preflight | 0 | /passed | true
problems | 0 | /problems | []
scrub | 0 | /clean | true
silence list | 0 | /items | []
store member list | 0 | /items/0/isLearner | false
store status | 0 | /members/0/isLeader | true
top nodes | 0 | /items/0/capacity/memoryBytes | number
upgrade status | 0 | /level | 2
upgrade key list | 0 | /items | []
upgrade notes | 0 | /items | []
upgrade notes --from 0.1.3 | 0 | /unread | []
upgrade notes --downgrade 0.1.3 | 0 | /prevented | false
upgrade set-aside | 0 | /items | []
version | 0 | /nodes/0/name | "node-a"
version --client | 0 | /serverVersion | null
volume list | 0 | /items | []
volume orphans | 0 | /items | []
"#;

/// The same for a cluster after [`SETUP`].
const OF_USED_CLUSTER: &str = r#"
backup destinations | 0 | /items/0/usedBytes | number
backup list | 0 | /items/0/createdAt | time
backup status -A --check | 1 | /items/0/parts/0/kind | string
backup verify | 0 | /items/0/restorable | true
compose -p shop config | 0 | /kind | "List"
compose -p shop config --services | 0 | /items | ["web"]
compose -p shop data | 0 |  | object
compose -p shop down --dry-run | 0 | /steps | []
compose -p shop up --dry-run --engine none | 0 | /steps/0/action | "prepare"
config current-context --config contexts.yaml | 0 | /name | "home"
config get-contexts --config contexts.yaml | 0 | /items/0/current | true
config view --config contexts.yaml | 0 | /currentContext | "home"
describe secret/login | 0 | /items/0/dataBytes/password | 9
describe secret/login | 0 | /items/0/object/metadata/annotations/note | "\u009b\u202e"
describe node/node-a | 0 | /items/0/pods | ["default/idle"]
events | 0 | /items/0/reason | string
fit -f pod.yaml | 0 |  | object
gateway check | 0 | /items/0/key | "default/web"
gateway hosts | 0 | /items/0/host | "a.example.org"
logs ingress/web | 0 | /items/0/time | time
rollout history deployment/stuck | 0 | /items/0/revision | 1
rollout status deployment/none | 0 | /status | "Complete"
rollout status deployment/stuck --timeout 100ms | 2 | /status | "Progressing"
store verify snapshot.db | 0 | /source | "Snapshot"
timeline idle | 0 |  | object
token list | 0 | /items/0/expiresAt | time
top pods | 0 | /items/0/containers/0/usage/cpuMillicores | number
volume list | 0 | /items/0/name | "data"
why deployment/none | 0 |  | object
"#;

/// The secret in [`OBJECTS`] and in the Compose file, as text and in base64.
const SECRETS: [&str; 2] = ["hunter222", "aHVudGVyMjIy"];
const POD: &str = "{apiVersion: v1, kind: Pod, metadata: {name: idle}, spec: {containers: [{name: app, \
    image: minipod.local/busybox, imagePullPolicy: Never, command: [sleep, '1000']}]}}";
const OBJECTS: &str = r#"
apiVersion: v1
kind: Secret
metadata:
  name: login
  annotations:
    note: "\u009b\u202e"
    kubectl.kubernetes.io/last-applied-configuration: '{"stringData": {"password": "hunter222"}}'
stringData: {password: hunter222}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: stuck}
spec:
  selector: {matchLabels: {app: stuck}}
  template:
    metadata: {labels: {app: stuck}}
    spec: {nodeSelector: {disk: missing}, containers: [{name: app, image: minipod.local/busybox}]}
"#;
const SETUP: &str = r#"set -e
    echo '{currentContext: home, contexts: [{name: home}]}' > contexts.yaml
    echo 'services: {web: {image: minipod.local/busybox, secrets: [key]}}' > compose.yaml
    echo 'secrets: {key: {file: ./key}}' >> compose.yaml
    printf hunter222 > key
    minictl create deployment none --image minipod.local/busybox --replicas 0
    minictl gateway give a.example.org default
    minictl token create
    minictl store snapshot snapshot.db --no-keys
    mkdir backups
    minictl backup destination default --directory "node-a:$PWD/backups"
    minictl backup create"#;

/// The commands without subcommands, such as `store member list`.
fn leaf_commands() -> BTreeSet<String> {
    let root = minictl::cli::command();
    let mut leaves = BTreeSet::new();
    let mut pending = vec![(Vec::new(), &root)];
    while let Some((path, command)) = pending.pop() {
        if !command.has_subcommands() {
            leaves.insert(path.join(" "));
        }
        for child in command.get_subcommands().filter(|child| child.get_name() != "help") {
            pending.push(([path.as_slice(), &[child.get_name()]].concat(), child));
        }
    }
    leaves
}

fn rows(table: &str) -> impl Iterator<Item = [&str; 4]> {
    table.trim().lines().map(|line| Vec::from_iter(line.split('|').map(str::trim)).try_into().expect(line))
}

#[test]
fn each_command_has_json_output_or_is_listed_as_an_action() {
    let mut unclassified = leaf_commands();
    for listed in ACTIONS.split(", ").chain(STREAMS.split(", ")) {
        let count = unclassified.len();
        unclassified.retain(|leaf| leaf != listed && !leaf.starts_with(&format!("{listed} ")));
        assert!(unclassified.len() < count, "{listed:?} is not a command");
    }

    for [line, ..] in rows(OF_NEW_CLUSTER).chain(rows(OF_USED_CLUSTER)) {
        let parsed = minictl::cli::command().try_get_matches_from(format!("minictl {line} -o json").split(' '));
        let matches = parsed.unwrap_or_else(|error| panic!("{line}: {error}"));
        let path = std::iter::successors(matches.subcommand(), |&(_, matches)| matches.subcommand());
        unclassified.remove(&Vec::from_iter(path.map(|(name, _)| name)).join(" "));
    }
    assert!(unclassified.is_empty(), "add -o json and a row in this file, or list as actions: {unclassified:?}");
}

fn check_row(shell: &Shell, [line, exit_code, pointer, expected]: [&str; 4]) -> Result<(), String> {
    let printed = shell.run(&format!("minictl {line} -o json; test $? = {exit_code}"))?;
    if SECRETS.iter().any(|secret| printed.contains(secret)) || printed.contains(['\u{9b}', '\u{202e}']) {
        return Err(format!("{line}: found a secret or a control character in {printed:?}"));
    }

    let report: Value = serde_json::from_str(&printed).map_err(|error| format!("{line}: {error} in {printed}"))?;
    let is_expected = report.pointer(pointer).is_some_and(|found| match expected {
        "number" => found.is_number(),
        "string" => found.is_string(),
        "object" => found.is_object(),
        "time" => found.as_str().is_some_and(|time| time.parse::<minipod_proto::v1::Time>().is_ok()),
        literal => *found == serde_json::from_str::<Value>(literal).expect(literal),
    });
    if is_expected { Ok(()) } else { Err(format!("{line}: want {expected} at {pointer:?} in {printed}")) }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_report_prints_only_json() {
    let cluster = Cluster::start(&[("node-a", "1Gi")]).await;
    let shell = Shell::new(&cluster);
    let mut failures = Vec::from_iter(rows(OF_NEW_CLUSTER).filter_map(|row| check_row(&shell, row).err()));

    shell.save("pod.yaml", POD);
    shell.output_of(SETUP);
    for manifest in [OBJECTS, POD, &ingress("web", "web.localhost")] {
        cluster.create_all(manifest).await;
    }
    cluster.until_output_has(&["rollout", "history", "deployment/stuck"], "busybox").await;
    cluster.until_phase("idle", "Running").await;
    until_response(node_ip(&cluster, 0), "web.localhost", "/", "50");
    cluster.until_output_has(&["logs", "ingress/web"], "GET").await;
    failures.extend(rows(OF_USED_CLUSTER).filter_map(|row| check_row(&shell, row).err()));

    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(shell.run("minictl logs idle -o json").is_err_and(|output| output.contains("ingress/NAME")));
    cluster.local.stop().expect("taken down");
}
