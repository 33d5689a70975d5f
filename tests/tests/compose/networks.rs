//! Tests that services stay connected while an `up` that renames their network fails.

use minipod_tests::cluster::Cluster;

use crate::manual::shell::Shell;

const FILE: &str = r#"name: shop
x-common: &common
  image: minipod.local/busybox
  command: [sh, -c, "[ -z \"$$BAD\" ] || exit 3; trap exit TERM; httpd -f -p 80 -h /etc & wait"]
  networks: [NETWORK]
  deploy: {update_config: {monitor: 1s}}
services:
  db: {<<: *common}
  web: {<<: *common, environment: [BAD], depends_on: [db]}
  proxy: {<<: *common, depends_on: {web: {condition: service_healthy}}}
  stranger: {<<: *common, networks: [other]}
networks: {NETWORK: {}, other: {}}
"#;

const UP: &str = "MINIPOD_ENGINE=none minictl compose up";

fn call(client: &str, server: &str) -> String {
    format!("minictl exec -n shop deployment/{client} -- timeout 2 wget -qO- http://{server}/hosts")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_up_that_renames_a_network_disconnects_no_service() {
    let cluster = Cluster::start(&[("a", "8Gi")]).await;
    let shell = Shell::new(&cluster);
    shell.save("compose.yaml", &FILE.replace("NETWORK", "old"));
    shell.output_of(UP);

    // db changes, web rolls back, and proxy is left as it was.
    shell.save("compose.yaml", &FILE.replace("NETWORK", "new"));
    shell.run(&format!("BAD=1 {UP}")).expect_err("a bad version");
    for (client, server) in [("web", "db"), ("db", "web"), ("proxy", "db"), ("db", "proxy")] {
        shell.output_of(&call(client, server));
    }
    shell.run(&call("stranger", "db.shop")).expect_err("another network");

    shell.output_of(UP);
    shell.output_of(&call("web", "db"));
    let objects = shell.output_of("minictl get networkpolicies,services -n shop -o yaml");
    assert!(!objects.contains("bridge.") && !objects.contains("service=web"), "{objects}");

    cluster.local.stop().expect("taken down");
}
