//! Tests where the `ports` of a Compose project answer on two nodes, while its file changes.

use minipod_tests::cluster::Cluster;
use minipod_tests::wait;

use crate::manual::shell::Shell;

/// A project whose only service runs on the node `home`.
fn file(ports: &str, more: &str) -> String {
    format!(
        "name: shop
services:
  web:
    image: minipod.local/busybox
    command: [sh, -c, 'trap exit TERM; echo hello >/tmp/index.html; httpd -f -p 80 -h /tmp & wait']
    deploy: {{update_config: {{monitor: 1s}}}}
    ports: [{ports}]
    x-minipod: {{node: home, {more}}}
"
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn ports_answer_only_where_the_file_says() {
    let cluster = Cluster::start(&[("home", "1Gi"), ("rented", "1Gi")]).await;
    let shell = Shell::new(&cluster);
    let names = cluster.local.names();
    let [home, rented] = [0, 1].map(|index| names.node_ip(index));
    shell.output_of("minictl label node rented minipod.dev/public=true");

    let up = |ports: &str, more: &str| {
        shell.save("compose.yaml", &file(ports, more));
        shell.output_of("MINIPOD_ENGINE=none minictl compose up 2>&1")
    };
    let places = [
        ("home", format!("curl -fsS -m 1 http://{home}")),
        ("rented", format!("curl -fsS -m 1 http://{rented}")),
        ("home-loopback", format!("ip netns exec {} curl -fsS -m 1 http://127.0.0.1", names.netns(0))),
        ("rented-loopback", format!("ip netns exec {} curl -fsS -m 1 http://127.0.0.1", names.netns(1))),
    ];
    let until_answers = |port: u16, want: &str| {
        wait::blocking(&format!("port {port} at {want}"), || {
            let answering =
                places.iter().filter(|(_, curl)| shell.run(&format!("PATH=$PATH:/usr/sbin; {curl}:{port}")).is_ok());
            let found = Vec::from_iter(answering.map(|(name, _)| *name)).join(" ");
            if found == want { Ok(()) } else { Err(found) }
        });
    };
    let pods = || shell.output_of("minictl get pods -n shop -o 'jsonpath={.items[*].metadata.uid}'");

    let printed = up("'8080:80', '127.0.0.1:8081:80'", "");
    assert!(
        printed.contains("web: http://127.0.0.1:8081/ (on node home)") && !printed.contains("warning"),
        "{printed}"
    );
    until_answers(8080, "home home-loopback");
    until_answers(8081, "home-loopback");
    let first_pods = pods();

    let printed = up("'8080:80'", "publish_on: '*'");
    assert!(printed.contains(&format!("  service web: TCP/8080 at {rented} (node rented)\n")), "{printed}");
    assert!(printed.contains(&format!("web: http://{rented}:8080/ (public)")), "{printed}");
    until_answers(8080, "home rented home-loopback rented-loopback");
    until_answers(8081, "");
    let why = shell.output_of("minictl why service/web-published -n shop");
    assert!(why.contains(&format!("public: TCP/8080 at {rented} (node rented)")), "{why}");

    // The NetworkPolicy lets the other node reach a port that only 127.0.0.1 has.
    up("'127.0.0.1:8080:80'", "publish_on: '*'");
    until_answers(8080, "home-loopback rented-loopback");

    up(&format!("'{rented}:8080:80'"), "");
    until_answers(8080, "rented");
    assert_eq!(pods(), first_pods);
    cluster.local.stop().expect("taken down");
}
