//! Tests that a Compose service gets the `VOLUME` and the `HEALTHCHECK` of its registry image, also during an outage.

use minipod_tests::app_registry::{push_with_config, start_with_registry};
use minipod_tests::registry::Registry;
use serde_json::json;

use crate::manual::shell::Shell;

/// `db` becomes healthy only a moment after its start, and `client` succeeds only after that.
const FILE: &str = r#"name: shop
services:
  db:
    image: REGISTRY/db:1
    command: [sh, -c, "trap exit TERM; hostname >>/data/starts; sleep 1; touch /shared/up /tmp/up; sleep 9999 & wait"]
    environment: [EDIT]
    volumes: ["shared:/shared"]
    cap_add: [NET_ADMIN]
    sysctls: ["${SYSCTL:-net.ipv4.conf.all.src_valid_mark}=1"]
    ulimits: {nofile: {soft: 500, hard: 600}}
    devices: [/dev/net/tun]
    pre_start: [{command: [sh, -c, "echo step >/data/step"]}]
    stop_grace_period: 1s
  client:
    image: REGISTRY/db:1
    command: [test, -e, /shared/up]
    volumes: ["shared:/shared"]
    depends_on: {db: {condition: service_healthy}}
    x-minipod: {one_off: true}
volumes: {shared: {}}
"#;

const UP: &str = "MINIPOD_ENGINE=none minictl compose up 2>&1";

fn in_database(shell: &Shell, script: &str) -> String {
    shell.output_of(&format!("minictl -n shop exec deployment/db -- sh -c '{script}'"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_has_the_volume_and_the_check_of_its_image() {
    let (cluster, registry) = start_with_registry(Registry::at).await;
    let shell = Shell::new(&cluster);
    shell.save("compose.yaml", &FILE.replace("REGISTRY", &registry.host));

    let refusal = shell.run(UP).expect_err("the registry lacks the image");
    assert!(refusal.contains("VOLUME and HEALTHCHECK are unknown") && refusal.contains("has no image"), "{refusal}");
    assert!(!shell.output_of("minictl get namespaces -o name").contains("shop"));

    let check = json!({"Test": ["CMD", "test", "-e", "/tmp/up"], "Interval": 1_000_000_000, "Retries": 20});
    push_with_config(&registry, "db:1", "1", &json!({"Volumes": {"/data": {}}, "Healthcheck": check}));

    let output = shell.output_of(UP);
    assert!(!output.contains("warning"), "{output}");
    let script = "set -e; : <>/dev/net/tun; ulimit -n; cat /proc/sys/net/ipv4/conf/all/src_valid_mark /data/step";
    assert_eq!(in_database(&shell, script), "500\n1\nstep\n");

    drop(registry);
    let first = in_database(&shell, "cat /data/starts");
    let output = shell.output_of(UP);
    assert!(!output.contains("warning"), "{output}");

    let refusal = shell.run(&format!("SYSCTL=net.core.somaxconn {UP}")).expect_err("a forbidden sysctl");
    assert!(refusal.contains("no node allows the sysctl net.core.somaxconn"), "{refusal}");
    assert_eq!(in_database(&shell, "cat /data/starts"), first);

    shell.output_of(&format!("EDIT=1 {UP}"));
    let starts = in_database(&shell, "cat /data/starts");
    assert!(starts.starts_with(&first) && starts.lines().count() == 2, "{starts}");
    cluster.local.stop().expect("taken down");
}
