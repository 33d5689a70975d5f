//! Tests that an app whose port changes together with its Service's `targetPort` serves through a rollback, and that an
//! undo brings back its old port without observation.

use std::net::SocketAddr;

use minipod_tests::cluster::Cluster;
use minipod_tests::wait;

use super::visitor::{Visitor, fetch};
use crate::manual::shell::Shell;

/// The app responds with its port. As in a chart, the Service comes first.
const APP: &str = "apiVersion: v1
kind: Service
metadata: {name: site}
spec: {type: NodePort, selector: {app: site}, ports: [{port: 80, targetPort: PORT}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: site, annotations: {minipod.dev/release: Guarded, minipod.dev/release-watch: 1s}}
spec:
  selector: {matchLabels: {app: site}}
  template:
    metadata: {labels: {app: site}}
    spec:
      containers:
      - name: app
        image: minipod.local/busybox
        imagePullPolicy: Never
        command: [sh, -c]
        args: ['trap exit TERM; echo PORT >/tmp/index.html; SERVER -p PORT -h /tmp || exit 1; sleep 9999 & wait']
        readinessProbe: {tcpSocket: {port: PORT}, periodSeconds: 1, failureThreshold: 1}
";

/// Prints the page that `port-forward` gets from the Service.
const FORWARD: &str = r"minictl port-forward svc/site :80 >forward.log 2>&1 &
    until local=$(grep -om1 '127.0.0.1:[0-9]*' forward.log); do sleep 0.1; done
    curl -s http://$local/; kill $!";

fn roll_out(shell: &Shell, port: &str, server: &str) -> Result<String, String> {
    shell.save("site.yaml", &APP.replace("PORT", port).replace("SERVER", server));
    shell.output_of("minictl apply -f site.yaml");
    shell.run("minictl rollout status deployment/site")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_port_survives_a_rollback_and_an_undo() {
    let cluster = Cluster::start(&[("a", "1Gi")]).await;
    let shell = Shell::new(&cluster);
    roll_out(&shell, "8080", "httpd").expect("the first rollout");
    let node_port = shell.output_of("minictl get service site -o 'jsonpath={.spec.ports[0].nodePort}'");
    let node_port: u16 = node_port.trim().parse().expect("a node port");
    let address = SocketAddr::from((cluster.local.names().node_ip(0), node_port));

    let visitor = Visitor::start(address, "8080");
    roll_out(&shell, "9090", "false").expect_err("the server exits");
    visitor.assert_only_got("8080", "site");

    roll_out(&shell, "9090", "httpd").expect("the corrected rollout");
    wait::until_true("the new port", || fetch(address) == "9090").await;

    // An observed undo would outlast the shell's timeout.
    shell.output_of("minictl annotate --overwrite deployment/site minipod.dev/release-watch=1h");
    shell.output_of("minictl rollout undo deployment/site && minictl rollout status deployment/site");
    wait::until_true("the old port", || fetch(address) == "8080").await;
    assert_eq!(shell.output_of(FORWARD).trim(), "8080");
    cluster.local.stop().expect("taken down");
}
