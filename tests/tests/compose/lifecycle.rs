//! Tests one Compose project from its first `up` to `down --volumes`, run by a tenant ("team") with the `edit` role in
//! its namespace, and without the permission to mount host paths.

use minipod_tests::cluster::Cluster;
use minipod_tests::wait;

use crate::manual::shell::Shell;

/// `db` serves its volume, and is healthy only after a moment. `seed` and `page` fail if they start before the service
/// that they depend on is done.
const FILE: &str = r#"name: shop
x-common: &common
  image: minipod.local/busybox
  stop_grace_period: 1s
  deploy: {update_config: {monitor: 1s}}
services:
  db:
    <<: *common
    command: [sh, -c, "trap exit TERM; sleep 1; httpd -f -p 5000 -h /data & wait"]
    healthcheck: {test: "wget -qO- http://127.0.0.1:5000/first", interval: 1s, timeout: 1s, retries: 2}
    volumes: ["./goods:/data", "usr:/usr"]
  seed:
    image: minipod.local/busybox
    command: [sh, -c, "wget -qO- http://db:5000/first && echo seeded >/shared/seeded"]
    volumes: ["shared:/shared"]
    depends_on: {db: {condition: service_healthy}}
  page:
    <<: *common
    command: [sh, -c, "trap exit TERM; cat /shared/seeded || exit; httpd -f -p 80 -h /shared & wait"]
    volumes: ["shared:/shared"]
    depends_on: {seed: {condition: service_completed_successfully}}
  web:
    <<: *common
    environment: {GREETING: "${GREETING}"}
    command: [sh, -c, "trap exit TERM; [ $$GREETING != bad ] || { echo cannot greet; exit 3; }; echo $$GREETING >/tmp/index.html; httpd -f -p 80 -h /tmp & wait"]
    ports: ["8080:80"]
  nap:
    <<: *common
    command: [sh, -c, "trap exit TERM; httpd -f -p 80 & wait"]
    expose: [80]
    x-minipod: {sleep: 1s, sleep_depth: Stop}
volumes: {usr: {}, shared: {}}
"#;

const TEAM: &str = "set -e; admin='minictl --kubeconfig admin.conf -n shop'
minictl create namespace shop
minictl label namespace shop pod-security.kubernetes.io/enforce=baseline
$admin create serviceaccount team
$admin create rolebinding team --clusterrole=edit --serviceaccount=shop:team
$admin create kubeconfig team >team.conf
mkdir goods; echo tea >goods/first; echo GREETING=hello >.env";

/// The uid and the generation of each object, and the resource version of those without a status.
const VERSIONS: &str = "for kind in deployments jobs pods pvc; do \
      minictl get $kind -n shop -o 'jsonpath={.items[*].metadata.uid} {.items[*].metadata.generation}'; done; \
    for kind in secrets networkpolicies; do minictl get $kind -n shop -o 'jsonpath={.items[*].metadata.resourceVersion}'; done";

fn compose(words: &str) -> String {
    format!("MINIPOD_ENGINE=none MINIPOD_SERVER= minictl --kubeconfig team.conf compose {words}")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_project_starts_updates_rolls_back_and_keeps_its_data() {
    let cluster = Cluster::start(&[("node", "8Gi")]).await;
    let shell = Shell::new(&cluster);
    shell.save("compose.yaml", FILE);
    shell.output_of(TEAM);
    let fetch = |url: &str| shell.output_of(&format!("minictl exec deployment/web -n shop -- wget -qO- {url}"));
    let names = |kind: &str| shell.output_of(&format!("minictl get {kind} -n shop -o name"));

    let printed = shell.output_of(&compose("up -d"));
    let url = format!("http://{}:8080/", cluster.local.names().node_ip(0));
    assert_eq!(printed.lines().last(), Some(format!("web: {url}").as_str()), "{printed}");
    assert_eq!(shell.output_of(&format!("curl -fsS {url}")), "hello\n");
    assert_eq!(fetch("http://page/seeded"), "seeded\n");
    assert_eq!(fetch("http://db:5000/first"), "tea\n", "the directory was uploaded");
    let of_image = shell.output_of("minictl exec deployment/db -n shop -- ls /usr");
    assert_eq!(of_image, "bin\nsbin\n", "a new volume has the image's content");
    wait::until_true("nap to stop", || !names("pods").contains("pod/nap-")).await;
    let restarts =
        shell.output_of("minictl get pods -n shop -o 'jsonpath={.items[*].status.containerStatuses[*].restartCount}'");
    assert_eq!(restarts.trim(), "0 0 0 0", "each service has started in its turn");

    let before = shell.output_of(VERSIONS);
    let printed = shell.output_of(&compose("up"));
    assert!(
        !printed.lines().any(|line| line.split(' ').next().is_some_and(|object| object.contains('/'))),
        "{printed}"
    );
    assert!(printed.contains("nap: sleeps"), "{printed}");
    assert_eq!(shell.output_of(VERSIONS), before, "a second up writes nothing");

    // Only a Secret changes.
    shell.save(".env", "GREETING=bad\n");
    let failure = shell.run(&compose("up")).expect_err("a bad release");
    assert!(failure.contains("error: service web: ") && failure.contains("| cannot greet"), "{failure}");
    // The failed pod may still be an endpoint for a moment.
    assert_eq!(wait::blocking("the old page", || shell.run(&format!("curl -fsS -m 3 {url}"))), "hello\n");

    shell.output_of("minictl exec deployment/db -n shop -- sh -c 'echo coffee >/data/first'");
    shell.output_of(&compose("down"));
    assert_eq!([names("pods"), names("deployments"), names("services")].concat(), "");
    assert_eq!(names("pvc").lines().count(), 3);
    shell.save(".env", "GREETING=again\n");
    shell.output_of(&compose("up web db"));
    assert_eq!(names("deployments"), "deployment/db\ndeployment/web\n");
    assert_eq!(fetch("http://db:5000/first"), "coffee\n", "the data stays, and is not uploaded again");

    shell.output_of(&compose("down --volumes"));
    assert_eq!(names("pods"), "");
    assert_eq!(names("pvc"), "persistentvolumeclaim/project-files\n", "only the mounted directory stays");
    shell.output_of("minictl get namespace shop");
    cluster.local.stop().expect("taken down");
}
