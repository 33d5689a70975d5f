//! Tests the defaults that keep a cluster closed. Except in `model`, the test's own machine is the outside client.
//!
//! | file | what it tests |
//! |---|---|
//! | `model` | which ports each kind of client reaches, after random changes of Services, labels, firewalls and nodes |
//! | `addresses.rs` | the address that a pod and its NetworkPolicy see for an outside client |
//! | `blocked.rs` | that `problems` and `why` name a port that a firewall blocks |
//! | `on_request.rs` | the routes and `hostPort`s of a node that publishes only on request |
//! | `restore.rs` | that a restored snapshot opens no port, keeps encryption, and revives no token |
//! | `editors.rs` | that the role `edit` gives no root on a node |

mod addresses;
mod blocked;
mod editors;
mod model;
mod on_request;
mod restore;

use minipod_tests::cluster::Cluster;

use crate::manual::shell::Shell;

const NODES: [&str; 2] = ["a", "b"];

/// Starts two nodes, and on the first one the pod `web`. It has the `hostPort` 6110, and serves its client's address at
/// /cgi-bin/client.
async fn start_with_server() -> (Cluster, Shell) {
    let cluster = Cluster::start(&NODES.map(|name| (name, "1Gi"))).await;
    let shell = Shell::new(&cluster);

    let script = r"mkdir -p /tmp/cgi-bin; cd /tmp; printf '#!/bin/sh\necho\necho $REMOTE_ADDR' >cgi-bin/client; \
chmod +x cgi-bin/client; exec httpd -f -p 80";
    let container = serde_json::json!({
        "name": "main", "image": "minipod.local/busybox", "imagePullPolicy": "Never", "command": ["sh", "-c", script],
        "ports": [{"containerPort": 80, "hostPort": 6110}], "readinessProbe": {"tcpSocket": {"port": 80}},
    });
    apply(
        &shell,
        &format!(
            "{{apiVersion: v1, kind: Pod, metadata: {{name: web, labels: {{app: web}}}}, spec: {{nodeName: a, \
             terminationGracePeriodSeconds: 0, containers: [{container}]}}}}"
        ),
    );
    shell.output_of("minictl wait pod/web --for=condition=Ready --timeout=2m");

    (cluster, shell)
}

fn apply(shell: &Shell, manifest: &str) {
    shell.save("object.yaml", manifest);
    shell.output_of("minictl apply -f object.yaml");
}
