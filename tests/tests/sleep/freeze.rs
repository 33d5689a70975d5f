//! Tests the sleep mode (`Depth`) `Freeze`, which pauses idle pods. A loop in the pod writes into a file on the host,
//! which shows whether its processes run.

use std::path::Path;
use std::time::Duration;

use minipod_proto::Resource;
use minipod_proto::sleep::{Depth, State};
use minipod_tests::cluster::Cluster;
use minipod_tests::sleeper::{NGINX, SleepingApp, ask, get};
use minipod_tests::wait;
use minipod_tests::web::{client::Client, ingress, node_ip};
use tokio::net::TcpStream;

use super::{assert_only_friends_wake, assert_stays, cluster_with_clients, until_woken_by};

fn ticking(dir: &Path) -> SleepingApp {
    let nginx = NGINX.replace("exec nginx", "nginx & wait");
    let probe = "{httpGet: {port: http}, periodSeconds: 1, timeoutSeconds: 30}";
    SleepingApp {
        after: "2s",
        command: format!(r#"trap "touch /v/ended; exit" TERM; while sleep 0.05; do echo >>/v/ticks; done & {nginx}"#),
        of_pod: format!("nodeName: a, volumes: [{{name: v, hostPath: {{path: {}}}}}],", dir.display()),
        of_container: format!(
            "volumeMounts: [{{name: v, mountPath: /v}}], readinessProbe: {probe}, livenessProbe: {probe},"
        ),
        ..SleepingApp::new("web", Depth::Freeze, 30_080)
    }
}

fn ticks(dir: &Path) -> u64 {
    dir.join("ticks").metadata().expect("the pod has written").len()
}

async fn until_running(dir: &Path) {
    let before = ticks(dir);
    wait::until_true("the processes to run", || ticks(dir) > before).await;
}

async fn until_frozen(dir: &Path) {
    wait::until("the next freeze", async || {
        let before = ticks(dir);
        tokio::time::sleep(Duration::from_secs(1)).await;
        if ticks(dir) == before { Ok(()) } else { Err("the processes run") }
    })
    .await;
}

/// A slow controller would see only the next freeze and record no event, so an open connection keeps the pod awake.
async fn assert_woken_by(cluster: &Cluster, web: &SleepingApp, waker: &str) {
    let _open = TcpStream::connect(web.address(cluster, 0)).await.expect("connected");
    assert_eq!(web.until(cluster, State::Woken).await, format!("woken by {waker}"));
    until_woken_by(cluster, waker).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_frozen_pod_wakes_for_every_permitted_client() {
    let (mut cluster, shell) = cluster_with_clients().await;
    let dir = tempfile::tempdir().expect("a directory");
    let web = ticking(dir.path());
    cluster.create_all(&web.manifest()).await;
    cluster.create_all(&ingress("web", "web.localhost")).await;

    // This app has no probe, and its startup takes longer than its idle timeout.
    let command = format!("for step in 1 2 3 4; do sleep 1; done; {NGINX}");
    let slow = SleepingApp { command, ..SleepingApp::new("slow", Depth::Freeze, 30_081) };
    cluster.create_all(&slow.manifest()).await;
    slow.until_asleep(&cluster).await;
    assert!(get(slow.address(&cluster, 0)).await.expect("an answer").starts_with("slow-"));
    shell.output_of("minictl delete deployment slow");

    // Probes do not count as activity, and none fails while the pod is frozen.
    web.until_asleep(&cluster).await;
    let before = ticks(dir.path());
    assert_stays(&cluster, &web, State::Frozen).await;
    assert_eq!(ticks(dir.path()), before);
    let pod = web.pods(&cluster).await.remove(0);
    assert!(pod.condition_true("Ready"));
    for command in ["get deployments", "why deployment/web", "why service/web", &format!("why {}", pod.name())] {
        let said = shell.output_of(&format!("minictl {command}"));
        assert!(said.contains("sleeping since"), "{said}");
    }
    assert_only_friends_wake(&cluster, &shell, &web, State::Frozen).await;

    // A silent connection keeps it awake.
    web.until_asleep(&cluster).await;
    let address = web.address(&cluster, 0);
    let open = TcpStream::connect(address).await.expect("connected");
    assert_stays(&cluster, &web, State::Woken).await;
    until_running(dir.path()).await;
    let said = shell.output_of("minictl why deployment/web");
    assert!(said.contains("1 open connection"), "{said}");
    assert_eq!(ask(open).await.expect("an answer"), pod.name());

    // A keep-alive connection to the gateway (the built-in reverse proxy) does not.
    web.until_asleep(&cluster).await;
    let mut browser = Client::new(node_ip(&cluster, 1));
    assert_eq!(browser.get("web.localhost", "/").expect("an answer"), format!("200 {}", pod.name()));
    assert_woken_by(&cluster, &web, "the gateway of b").await;

    web.until_asleep(&cluster).await;
    shell.output_of(&format!("minictl exec {} -- true", pod.name()));
    assert_woken_by(&cluster, &web, "exec").await;

    super::ignored::checks_and_scrapes_let_apps_sleep(&cluster, &shell);

    web.until_asleep(&cluster).await;
    let restarts = web.pods(&cluster).await[0].status().container_statuses[0].restart_count;
    assert_eq!(restarts, 0);
    shell.output_of(&format!("minictl delete pod {}", pod.name()));
    assert!(dir.path().join("ended").exists(), "a deleted pod gets its TERM");

    // Reloading the firewall deletes the nftables table that would wake the pod.
    web.until_asleep(&cluster).await;
    let netns = cluster.local.names().netns(0);
    let nft = format!("PATH=/usr/sbin:$PATH; ip netns exec {netns} nft");
    shell.output_of(&format!("{nft} list tables | grep _sleep | sed 's/^/delete /' | ({nft} -f -)"));
    until_running(dir.path()).await;

    until_frozen(dir.path()).await;
    cluster.local.daemon("apiserver").expect("a server").kill();
    assert!(get(address).await.expect("an answer without the API server").starts_with("web-"));

    // The pod freezes again, and its agent dies. The kernel keeps a connection for the next agent.
    until_frozen(dir.path()).await;
    cluster.local.daemon("a").expect("an agent").kill();
    let open = TcpStream::connect(address).await.expect("connected");
    cluster.local.restart("a").expect("started");
    assert!(ask(open).await.expect("an answer").starts_with("web-"));

    until_frozen(dir.path()).await;
    cluster.local.daemon("a").expect("an agent").kill();
    cluster.local.stop().expect("taken down");
}
