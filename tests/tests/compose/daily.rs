//! Tests the daily commands on one project, run by a tenant with the `edit` role in its namespace.

use minipod_tests::cluster::Cluster;

use crate::manual::shell::Shell;

/// Each service notes its starts and stops in a shared volume. `web` needs a moment to stop.
const FILE: &str = r#"name: shop
x-common: &common
  image: minipod.local/busybox
  volumes: ["data:/data"]
  deploy: {update_config: {monitor: 1s}}
services:
  db:
    <<: *common
    command: [sh, -c, "trap 'echo -db >>/data/order; exit 3' TERM; echo +db >>/data/order; echo open; httpd -f -p 80 -h /data & wait"]
    healthcheck: {test: "wget -qO- http://127.0.0.1/order", interval: 1s}
  web:
    <<: *common
    command: [sh, -c, "trap 'sleep 0.3; echo -web >>/data/order; exit' TERM; echo +web >>/data/order; echo hello; sleep 999 & wait"]
    environment: {LEVEL: info}
    depends_on: {db: {condition: service_healthy}}
  tool:
    <<: *common
    profiles: [tools]
    environment: {KEY: "${KEY}"}
    depends_on: {db: {condition: service_healthy}}
volumes: {data: {}}
"#;

const TEAM: &str = "set -e; admin='minictl --kubeconfig admin.conf -n shop'
minictl create namespace shop
minictl label namespace shop pod-security.kubernetes.io/enforce=baseline
$admin create serviceaccount team
$admin create rolebinding team --clusterrole=edit --serviceaccount=shop:team
$admin create kubeconfig team >team.conf
echo KEY=secret >.env";

/// Defines the shell function `c`.
const COMPOSE: &str = r#"c() { MINIPOD_ENGINE=none MINIPOD_SERVER= minictl --kubeconfig team.conf compose "$@"; }"#;

/// Each step has a script, and its standard output.
const STEPS: [(&str, &str); 13] = [
    // `run` works before the first `up`, and starts the dependency.
    (
        "echo in | c run --rm -e A=1 tool sh -c 'cat; echo $A $KEY; wget -qO- db/order; exit 7'; echo $?; c ps -a --services",
        "in\n1 secret\n+db\n7\ndb\n",
    ),
    ("c up --scale web=2 >&2; c ps -q web | wc -l; c ls -q", "2\nshop\n"),
    ("c logs --index 2 web; c -p shop logs --no-log-prefix -n 1 db", "web-2  | hello\nopen\n"),
    ("c exec -u 5:6 -w /data -e LEVEL=debug web sh -c 'echo $(id -u):$(id -g) $PWD; env | grep LEVEL'", "5:6 /data\nLEVEL=debug\n"),
    ("for words in 'web false' 'web nothing' '-u unknown web id' 'tool id'; do c exec $words; echo $?; done", "1\n127\n126\n1\n"),
    ("c exec -d web sh -c 'sleep 0.2; echo late >/data/late'; until c exec db cat /data/late; do sleep 0.1; done", "late\n"),
    // The log is followed across a restart, and ends with the stop.
    (
        "c logs -f db >followed & until [ -s followed ]; do sleep 0.05; done
        pod=$(c ps -q db); c restart db >&2; test $pod = $(c ps -q db) && until [ $(wc -l <followed) = 2 ]; do sleep 0.05; done
        c exec web sh -c ': >/data/order'; c stop >&2; wait; cat followed",
        "db-1  | open\ndb-1  | open\n",
    ),
    ("c ps -q; c ls -q; c ps -a --format json db | grep -o '\"ExitCode\":[0-9]*'; c logs -n 1 db", "\"ExitCode\":3\ndb-1  | open\n"),
    (
        "c -p shop start web >&2; until [ $(c exec db cat /data/order | wc -l) = 6 ]; do sleep 0.1; done; c exec db cat /data/order",
        "-web\n-web\n-db\n+db\n+web\n+web\n",
    ),
    ("c up >&2; c ps -q web | wc -l", "1\n"),
    ("c stop web >&2; c up >&2; c ps --services", "db\nweb\n"),
    ("c run -d --name left --no-deps tool sh -c 'trap exit TERM; sleep 999 & wait'; c ps -aq tool", "left\nleft\n"),
    ("c down >&2; minictl get pods -n shop -o name", ""),
];

async fn play(steps: &[(&str, &str)]) {
    let cluster = Cluster::start(&[("node", "8Gi")]).await;
    let shell = Shell::new(&cluster);
    shell.save("compose.yaml", FILE);
    shell.output_of(TEAM);

    for (script, expected) in steps {
        let printed = shell.output_of(&format!("{COMPOSE}\n{{ {script}\n}} 2>errors || {{ cat errors; exit 1; }}"));
        assert_eq!(printed, *expected, "{script}\n{}", shell.output_of("cat errors"));
    }

    cluster.local.stop().expect("taken down");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_daily_commands_work_for_a_tenant() {
    play(&STEPS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn run_loses_no_output_and_reports_what_cannot_start() {
    play(&[
        // The output is larger than all buffers, and its reader is late.
        ("c run --rm --no-deps tool head -c 20000000 /dev/zero | (sleep 3; wc -c)", "20000000\n"),
        ("c run --no-deps -u unknown tool id; echo $?; c run --no-deps tool nothing; echo $?", "1\n1\n"),
        ("c run --no-deps -v dump:/dump tool id; echo $?; c ps -aq", "2\n"),
        (
            "echo '{services: {far: {image: minipod.local/busybox, x-minipod: {node: absent}}}}' >far.yaml
                c -p shop -f far.yaml run far id 2>&1 | grep -c 'HEALTHCHECK are unknown'",
            "1\n",
        ),
        (
            "echo '{services: {big: {image: minipod.local/busybox, mem_reservation: 900g}}}' >big.yaml
                c -p shop -f big.yaml run big id 2>&1 | grep -c 'cannot start'",
            "1\n",
        ),
        // A tenant may not mount host paths.
        ("mkdir dump; c run --rm --no-deps -v ./dump:/dump tool true 2>&1 | grep -c 'writes do not come back'", "1\n"),
    ])
    .await;
}
