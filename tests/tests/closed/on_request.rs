//! A node that publishes only on request closes its `hostPort`s and its gateway's routes too, until they ask.

use minipod_tests::wait;

use super::{apply, start_with_server};
use crate::manual::shell::Shell;

/// Waits until a URL gives the test's machine this status. `000` stands for no answer.
pub(super) fn until_status(shell: &Shell, host: &str, url: &str, want: &str) {
    let command =
        format!("curl -s -m 2 -o /dev/null -w '%{{http_code}}' -H 'Host: {host}' {url}/cgi-bin/client || true");
    wait::blocking(&format!("{want} from {host} at {url}"), || {
        let status = shell.output_of(&command);
        if status.trim() == want { Ok(()) } else { Err(status) }
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn routes_and_host_ports_wait_for_their_request() {
    let (cluster, shell) = start_with_server().await;
    let [first, second] = [0, 1].map(|index| cluster.local.names().node_ip(index));
    let site_answers = |want: [&str; 2]| {
        for (node, want) in [first, second].iter().zip(want) {
            until_status(&shell, "shop.example", &format!("http://{node}"), want);
        }
    };
    let host_port_answers = |want: &str| until_status(&shell, "web", &format!("http://{first}:6110"), want);

    shell.output_of("minictl expose pod/web --port=80");
    apply(
        &shell,
        "{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: shop}, spec: {ingressClassName: minipod, \
         rules: [{host: shop.example, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: \
         {number: 80}}}}]}}]}}",
    );
    site_answers(["200", "200"]);
    host_port_answers("200");

    shell.output_of("minictl label node a minipod.dev/publish=requested");
    site_answers(["404", "200"]);
    host_port_answers("000");
    assert!(shell.output_of("minictl why ingress/shop").contains("outside clients get 404 on a"));
    wait::blocking("a status without the closed node", || {
        let listed = shell.output_of("minictl get ingress/shop -o 'jsonpath={.status.loadBalancer.ingress[*].ip}'");
        if listed.trim() == second.to_string() { Ok(()) } else { Err(listed) }
    });

    shell.output_of("minictl annotate ingress/shop minipod.dev/publish-on=kubernetes.io/hostname=a");
    site_answers(["200", "404"]);

    shell.save(
        "restricted.yaml",
        "{apiVersion: apps/v1, kind: Deployment, metadata: {name: db, annotations: {minipod.dev/publish-at: 127.0.0.1}}, \
         spec: {selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: {containers: [{name: db, \
         image: db, ports: [{containerPort: 5432, hostPort: 5432}]}]}}}}",
    );
    let refusal = shell.run("minictl apply -f restricted.yaml").expect_err("a restriction that would not hold");
    assert!(refusal.contains("hostIP"), "{refusal}");

    let pod = shell.output_of("minictl annotate pod/web minipod.dev/publish-on='*' >&2; minictl get pod/web -o json");
    shell.output_of("minictl delete pod/web");
    let mut pod: serde_json::Value = serde_json::from_str(&pod).expect("a pod");
    let metadata = pod["metadata"].as_object_mut().expect("metadata");
    metadata.retain(|key, _| ["name", "labels", "annotations"].contains(&key.as_str()));
    pod.as_object_mut().expect("a pod").remove("status");
    apply(&shell, &pod.to_string());
    host_port_answers("200");
    cluster.local.stop().expect("taken down");
}
