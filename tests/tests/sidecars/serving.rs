//! Tests injected sidecars together with Services, NetworkPolicies and apps that sleep (are paused or scaled to zero)
//! when idle.

use minipod_proto::Kind;
use minipod_proto::sleep::POD_CONDITION;
use minipod_tests::cluster::Cluster;
use minipod_tests::wait;

use super::team::{PROXY, SERVER, TestNamespace, script};

const SERVICE: &str = "spec: {selector: {app: web}, ports: [{port: 80, targetPort: proxy}]}";

/// A namespace with the pod `client`, which has no injected sidecar.
pub async fn visitor(cluster: &Cluster) -> TestNamespace {
    let team = TestNamespace::new(cluster, "visitor").await;
    team.add_pod("client", "", "").await;
    team
}

async fn until_response(visitor: &TestNamespace, request: &str, wanted: &str) {
    visitor.until_ready().await;
    wait::until(request, async || {
        let answer = visitor.exec("client", "app", &format!("timeout 3 {request}")).await;
        if answer == wanted { Ok(()) } else { Err(answer) }
    })
    .await;
}

pub async fn a_named_port_gets_another_number_and_no_request_fails(cluster: &Cluster, visitor: &TestNamespace) {
    const REQUEST: &str = "wget -qO- http://web.number/";
    let team = TestNamespace::new(cluster, "number").await;
    let version = |port: u16, first: &str| {
        let command = script(&format!("{first} echo {port} >/tmp/index.html; httpd -f -p {port} -h /tmp"));
        format!("handover: Overlap, container: {{{command}, ports: [{{name: proxy, containerPort: {port}}}]}}")
    };
    let sidecar = team.add_sidecar(&version(8000, "")).await;
    team.add(Kind::Service, "web", SERVICE).await;
    team.add(Kind::NetworkPolicy, "web", "spec: {podSelector: {}, ingress: [{ports: [{port: proxy}]}]}").await;
    team.add_deployment(1, "", &script(SERVER)).await;
    until_response(visitor, REQUEST, "8000").await;

    let requests = format!("while a=$(timeout 30 {REQUEST}); [ \"$a\" = 8000 ]; do sleep 0.02; done; echo $a");
    let next = version(8001, "sleep 1;");
    let (answer, _) = tokio::join!(visitor.exec("client", "app", &requests), sidecar.release(&next));
    assert_eq!(answer, "8001", "the first answer that is not the old version's");
}

pub async fn a_frozen_pod_stays_thawed_for_a_slow_sidecar(cluster: &Cluster) {
    let team = TestNamespace::new(cluster, "frozen").await;
    let sidecar = team.add_sidecar("required: false").await;
    team.add_deployment(1, "", &script(SERVER)).await;
    team.patch(Kind::Deployment, "web", "metadata: {annotations: {minipod.dev/sleep-after: 1s}}").await;
    team.until_pods("frozen", |pod| pod.condition_true(POD_CONDITION)).await;

    let slow = script("sleep 3; httpd -f -p 8000");
    sidecar
        .release(&format!("container: {{{slow}, readinessProbe: {{tcpSocket: {{port: 8000}}, periodSeconds: 1}}}}"))
        .await;
    team.until_pods("frozen again", |pod| pod.condition_true(POD_CONDITION)).await;
}

pub async fn a_client_waits_for_the_app_behind_the_proxy(cluster: &Cluster, visitor: &TestNamespace) {
    let team = TestNamespace::new(cluster, "behind").await;
    team.add_sidecar(&format!("container: {{{}, ports: [{{name: proxy, containerPort: 8000}}]}}", script(PROXY))).await;
    team.add(Kind::Service, "web", SERVICE).await;
    let slow = script(&format!("sleep 2; {SERVER}"));
    team.add_deployment(1, "", &format!("{slow}, ports: [{{containerPort: 8080}}]")).await;

    let annotations = "minipod.dev/sleep-after: 1s, minipod.dev/sleep-depth: Stop";
    team.patch(Kind::Deployment, "web", &format!("metadata: {{annotations: {{{annotations}}}}}")).await;
    team.until_pods("gone", |_| false).await;
    visitor.until_ready().await;
    assert_eq!(visitor.exec("client", "app", "wget -qO- http://web.behind/").await, "app");
}
