//! Restores a snapshot from before a cluster was secured.

use minipod_tests::wait;

use super::on_request::until_status;
use super::{apply, start_with_server};

/// Prints the token of the pod `web`.
const POD_TOKEN: &str = "minictl exec web -- cat /var/run/secrets/kubernetes.io/serviceaccount/token";

/// The same for the pod `at-address`, which runs as a person.
const PERSON_TOKEN: &str = "minictl exec at-address -- cat /var/run/secrets/kubernetes.io/serviceaccount/token";

/// The command that presents the token in this file at the secure port.
fn who_has_token(file: &str) -> String {
    format!("env -u MINIPOD_SERVER minictl --kubeconfig admin.conf --token $(cat {file}) auth whoami")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_snapshot_undoes_no_restriction() {
    let (mut cluster, shell) = start_with_server().await;
    let node = cluster.local.names().node_ip(0);
    shell.output_of("minictl create serviceaccount ben; minictl label serviceaccount ben minipod.dev/user=true");
    apply(
        &shell,
        &format!(
            "{{apiVersion: v1, kind: Pod, metadata: {{name: at-address}}, spec: {{nodeName: a, serviceAccountName: ben, containers: [{{name: \
             main, image: minipod.local/busybox, imagePullPolicy: Never, command: [httpd, -f, -p, '80'], ports: \
             [{{containerPort: 80, hostPort: 6111, hostIP: {node}}}]}}], terminationGracePeriodSeconds: 0}}}}"
        ),
    );
    let answers = |[balancer, host_port, site]: [&str; 3]| {
        let without_page = if host_port == "200" { "404" } else { host_port };
        until_status(&shell, "web", &format!("http://{node}:6111"), without_page);
        until_status(&shell, "web", &format!("http://{node}:6101"), balancer);
        until_status(&shell, "web", &format!("http://{node}:6110"), host_port);
        until_status(&shell, "shop.example", &format!("http://{node}"), site);
    };

    shell.output_of("minictl expose pod/web --type=LoadBalancer --port=6101 --target-port=80");
    apply(
        &shell,
        "{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: shop}, spec: {ingressClassName: minipod, \
         rules: [{host: shop.example, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: \
         {number: 6101}}}}]}}]}}",
    );
    answers(["200", "200", "200"]);
    shell.output_of(&format!(
        "minictl create serviceaccount anna; minictl create token anna >anna; {POD_TOKEN} >pod
         {PERSON_TOKEN} >ben
         minictl store snapshot snapshot.db
         minictl delete serviceaccount anna; minictl delete service/web ingress/shop; minictl network encrypt"
    ));

    cluster.local.daemon("apiserver").expect("the API server").kill();
    let store = cluster.local.names().data().join("store");
    let said =
        shell.output_of(&format!("minictl store restore snapshot.db --set-aside --data-dir {} 2>&1", store.display()));
    assert!(said.contains("minictl store reopen"), "{said}");
    cluster.local.restart("apiserver").expect("started again");

    // The 404 and the cluster IP show that the node has the restored tables.
    cluster.until_output_has(&["problems"], "minictl store reopen").await;
    until_status(&shell, "shop.example", &format!("http://{node}"), "404");
    wait::blocking("the cluster IP", || {
        shell.run("minictl exec web -- timeout 2 wget -qO- http://web.default:6101/cgi-bin/client")
    });
    answers(["000", "000", "404"]);
    for object in ["service/web", "ingress/shop"] {
        let why = shell.output_of(&format!("minictl why {object} || true"));
        assert!(why.contains("store reopen"), "{why}");
    }
    let status = shell.output_of("minictl network status");
    assert!(status.starts_with("encryption: On"), "{status}");

    shell.output_of("minictl store reopen");
    answers(["200", "200", "200"]);
    for person in ["anna", "ben"] {
        let refusal = shell.run(&who_has_token(person)).expect_err("a revoked token");
        assert!(refusal.contains("was restored"), "{refusal}");
    }
    assert!(shell.output_of(&who_has_token("pod")).contains("system:serviceaccount"));
    cluster.local.stop().expect("taken down");
}
