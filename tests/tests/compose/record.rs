//! Tests a dry run, a rollback that `up` does not witness, an undo, and the order in which `down` stops services.

use minipod_tests::cluster::Cluster;
use minipod_tests::wait;

use crate::manual::shell::Shell;

/// `app` saves what `web` serves, a moment after its SIGTERM. The healthcheck keeps clients away from a bad `web`.
fn file(web_command: &str, web_port: u16) -> String {
    format!(
        r#"name: shop
x-common: &common
  image: minipod.local/busybox
  restart: always
  deploy: {{update_config: {{monitor: 1s}}}}
services:
  web:
    <<: *common
    command: [sh, -c, "trap exit TERM; echo {web_port} >/tmp/index.html; {web_command}"]
    healthcheck: {{test: "wget -qO- http://127.0.0.1:{web_port}/", interval: 1s, timeout: 1s, retries: 1}}
    ports: ["8080:{web_port}"]
  app:
    <<: *common
    command: [sh, -c, "trap 'sleep 2; wget -qO /out/saved http://web:90/; exit' TERM; sleep 600 & wait"]
    stop_grace_period: 1s
    volumes: ["out:/out"]
    depends_on: [web]
volumes: {{out: {{}}}}
"#
    )
}

const COMPOSE: &str = "MINIPOD_ENGINE=none minictl compose";
const VERSIONS: &str = "minictl get services,configmaps,networkpolicies -n shop \
    -o 'jsonpath={.items[*].metadata.resourceVersion}'; \
    minictl get deployments -n shop -o 'jsonpath={.items[*].metadata.generation}'";
const PHASE: &str =
    "minictl get deployment web -n shop -o 'jsonpath={.status.conditions[?(@.type==\"Released\")].reason}'";

#[tokio::test(flavor = "multi_thread")]
async fn old_pods_serve_through_a_failed_port_change_and_down_keeps_the_order() {
    let cluster = Cluster::start(&[("node", "1Gi")]).await;
    let shell = Shell::new(&cluster);
    let compose = |words: &str| shell.output_of(&format!("{COMPOSE} {words}"));
    let fetch = format!("curl -fsS -m 3 http://{}:8080/", cluster.local.names().node_ip(0));

    shell.save("compose.yaml", &file("httpd -f -p 80 -h /tmp & wait", 80));
    let preview = compose("up --dry-run");
    assert!(preview.contains("open    service/web-published: TCP/8080"), "{preview}");
    shell.run("minictl get namespace shop").expect_err("a dry run creates no namespace");

    compose("up");
    wait::until_true("the first rollout", || shell.output_of(PHASE).trim() == "Released").await;
    assert_eq!(wait::blocking("the first version", || shell.run(&fetch)), "80\n");

    shell.save("compose.yaml", &file("sleep 3; exit 1", 90));
    let before = shell.output_of(VERSIONS);
    let preview = compose("up --dry-run");
    assert!(preview.contains("replace deployment/web: ") && !preview.contains("deployment/app"), "{preview}");
    assert_eq!(shell.output_of(VERSIONS), before);

    // This `up` ends before the new pod fails.
    shell.run(&format!("{COMPOSE} up web --wait-timeout 1s")).expect_err("a bad version");
    wait::until_true("the rollback", || {
        let is_rolled_back = shell.output_of(PHASE).trim() == "RolledBack";
        assert_eq!(shell.output_of(&fetch), "80\n");
        is_rolled_back
    })
    .await;

    shell.save("compose.yaml", &file("httpd -f -p 90 -h /tmp & wait", 90));
    shell.output_of("minictl scale deployment/app -n shop --replicas 0");
    compose("up");
    // The old pod answers until the node's rules have dropped it.
    wait::until_true("the new version", || shell.output_of(&fetch) == "90\n").await;

    shell.output_of("minictl rollout undo deployment/web -n shop");
    wait::until_true("the first version again", || shell.run(&fetch).is_ok_and(|page| page == "80\n")).await;
    compose("up");
    wait::until_true("the new version again", || shell.run(&fetch).is_ok_and(|page| page == "90\n")).await;
    assert!(compose("ps web").contains("8080->90/tcp"));
    shell.output_of("minictl exec deployment/app -n shop -- rm -f /out/saved");

    // Only the record knows the order here, and only `-t` gives `app` the time to save.
    shell.output_of(&format!("mkdir empty; cd empty; {COMPOSE} -p shop down -t 20"));
    compose("up --no-deps app");
    assert_eq!(shell.output_of("minictl exec deployment/app -n shop -- cat /out/saved"), "90\n");
    cluster.local.stop().expect("taken down");
}
