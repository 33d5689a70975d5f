//! End-to-end tests of sleep, which freezes idle workloads or scales them to zero until a connection arrives. No client
//! retries a request.

mod example;
mod freeze;
mod ignored;
mod stop;

use std::time::Duration;

use minipod_proto::sleep::State;
use minipod_tests::cluster::{Cluster, image, pod};
use minipod_tests::sleeper::SleepingApp;
use minipod_tests::wait;

use crate::manual::shell::Shell;

/// Longer than a workload with `sleep-after: 1s` needs to change its state.
const A_WHILE: Duration = Duration::from_secs(3);

/// The pods of `web` accept the pod `friend`, the built-in reverse proxy, and clients that are not pods.
const POLICY: &str = "
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: friends}
spec:
  podSelector: {matchLabels: {app: web}}
  ingress:
  - from:
    - podSelector: {matchLabels: {name: friend}}
    - {namespaceSelector: {}, podSelector: {matchLabels: {app.kubernetes.io/name: minipod-gateway}}}
    - ipBlock: {cidr: NODES/24}
";

/// Two nodes that have nginx. The pods `friend` and `stranger` run on `b`.
async fn cluster_with_clients() -> (Cluster, Shell) {
    let cluster = Cluster::start(&[("a", "1Gi"), ("b", "1Gi")]).await;
    let shell = Shell::new(&cluster);
    shell.output_of(&format!("minictl image load {}", image("nginx").display()));
    let nodes = minipod_tests::web::free_address(&cluster, 0);
    cluster.create_all(&POLICY.replace("NODES", &nodes.to_string())).await;

    for name in ["friend", "stranger"] {
        let manifest = format!(
            "{{apiVersion: v1, kind: Pod, metadata: {{name: {name}, labels: {{name: {name}}}}}, spec: {{nodeName: b,
              containers: [{{name: c, image: minipod.local/busybox, imagePullPolicy: Never, command: [sleep, infinity]}}]}}}}"
        );
        cluster.create(pod(&manifest)).await;
    }

    shell.output_of("minictl wait pod/friend pod/stranger --for=condition=Ready --timeout=1m");
    (cluster, shell)
}

/// Checks that the pod `stranger` does not wake `web`, and that the pod `friend` does.
async fn assert_only_friends_wake(cluster: &Cluster, shell: &Shell, web: &SleepingApp, asleep: State) {
    let refused = shell.run("minictl exec stranger -- timeout 2 wget -qO- web").expect_err("the policy holds");
    assert!(!refused.contains("refused") && !refused.contains("bad address"), "{refused}");
    web.is(cluster, asleep).await.expect("a stranger wakes nothing");
    assert!(shell.output_of("minictl exec friend -- wget -qO- web").starts_with("web-"));
    // A slow controller would miss a short wake, so a connection keeps the pod awake.
    let _open = tokio::net::TcpStream::connect(web.address(cluster, 0)).await.expect("connected");
    until_woken_by(cluster, "the pod friend").await;
}

/// The condition may be short-lived, so this reads the events.
async fn until_woken_by(cluster: &Cluster, waker: &str) {
    cluster.until_output_has(&["get", "events"], &format!("woken by {waker}")).await;
}

async fn assert_stays(cluster: &Cluster, sleeping_app: &SleepingApp, state: State) {
    sleeping_app.until(cluster, state).await;
    wait::stays(&format!("{state:?}"), A_WHILE, || async { sleeping_app.is(cluster, state).await.map(drop) }).await;
}
