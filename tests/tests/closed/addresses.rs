//! An outside client never looks like a local one.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::time::Duration;

use minipod_proto::publishing::OUTSIDE_CLIENT;
use minipod_tests::wait;

use super::{apply, start_with_server};

const NODE_PORT: u16 = 31_100;

/// The client's own address, and the one that the pod has seen.
fn addresses_through(node: Ipv4Addr) -> std::io::Result<(String, String)> {
    let mut stream = TcpStream::connect_timeout(&(node, NODE_PORT).into(), Duration::from_millis(900))?;
    stream.set_read_timeout(Some(Duration::from_secs(10)))?;
    stream.write_all(b"GET /cgi-bin/client HTTP/1.0\r\n\r\n")?;

    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok((stream.local_addr()?.ip().to_string(), response.lines().last().unwrap_or_default().to_owned()))
}

fn until_served(node: Ipv4Addr, is_served: bool) {
    wait::blocking(&format!("served at {node}: {is_served}"), || match addresses_through(node) {
        outcome if outcome.is_ok() == is_served => Ok(()),
        outcome => Err(format!("{outcome:?}")),
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn pods_and_policies_see_the_real_client_or_an_address_that_nothing_trusts() {
    let (cluster, shell) = start_with_server().await;
    let [own_node, other_node] = [0, 1].map(|index| cluster.local.names().node_ip(index));
    apply(
        &shell,
        &format!(
            "{{apiVersion: v1, kind: Service, metadata: {{name: web}}, spec: {{type: NodePort, selector: {{app: web}}, \
             ports: [{{port: 80, nodePort: {NODE_PORT}}}]}}}}"
        ),
    );

    until_served(own_node, true);
    let (real, seen) = addresses_through(own_node).expect("a response");
    assert!(seen.contains(&real), "{seen}");

    until_served(other_node, true);
    let (_, seen) = addresses_through(other_node).expect("a response");
    assert!(seen.contains(&OUTSIDE_CLIENT.to_string()), "{seen}");

    for (range, is_served) in [
        ("10.0.0.0/8".to_owned(), false),
        (format!("{OUTSIDE_CLIENT}/32"), true),
        (format!("0.0.0.0/0, except: [{real}/32]"), false),
    ] {
        apply(
            &shell,
            &format!(
                "{{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {{name: web}}, spec: {{podSelector: \
                 {{}}, ingress: [{{from: [{{ipBlock: {{cidr: {range}}}}}]}}]}}}}"
            ),
        );
        until_served(other_node, is_served);
    }
    cluster.local.stop().expect("taken down");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_on_the_host_network_sees_the_same_addresses() {
    let (cluster, shell) = start_with_server().await;
    let [own_node, other_node] = [0, 1].map(|index| cluster.local.names().node_ip(index));
    shell.output_of("minictl network encrypt");

    let script = r"mkdir -p /tmp/cgi-bin; cd /tmp; printf '#!/bin/sh\necho\nseq 9000\necho $REMOTE_ADDR' >cgi-bin/client; \
chmod +x cgi-bin/client; exec httpd -f -p 6120";
    let container = serde_json::json!({
        "name": "main", "image": "minipod.local/busybox", "imagePullPolicy": "Never", "command": ["sh", "-c", script],
    });
    apply(
        &shell,
        &format!(
            "{{apiVersion: v1, kind: Pod, metadata: {{name: host, labels: {{app: host}}}}, spec: {{nodeName: a, \
             hostNetwork: true, terminationGracePeriodSeconds: 0, containers: [{container}]}}}}\n---\n\
             {{apiVersion: v1, kind: Service, metadata: {{name: host}}, spec: {{type: NodePort, selector: {{app: host}}, \
             ports: [{{port: 6120, nodePort: {NODE_PORT}}}]}}}}"
        ),
    );

    until_served(own_node, true);
    let (real, seen) = addresses_through(own_node).expect("a response");
    assert!(seen.contains(&real), "{seen}");

    until_served(other_node, true);
    let (_, seen) = addresses_through(other_node).expect("a response");
    assert!(seen.contains(&OUTSIDE_CLIENT.to_string()), "{seen}");
    cluster.local.stop().expect("taken down");
}
