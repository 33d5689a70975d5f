//! Tests that a Sidecar rollout updates the injected container's logs, files, volumes, ports and limits in a running
//! pod. The handover strategy either stops the old container first (`Restart`) or starts the new one first (`Overlap`).
//! The API calls an injected sidecar a "helper".

use std::net::SocketAddr;
use std::path::Path;

use minipod_client::Logs;
use minipod_proto::Resource;
use minipod_proto::sidecars::Phase;
use minipod_proto::v1::{LogsRequest, Pod};
use minipod_tests::cluster::{Cluster, text};
use minipod_tests::plane::http_get;
use minipod_tests::{kernel, wait};

use super::serving;
use super::team::TestNamespace;

/// Appends to `seen` until it has the line.
async fn read_until(logs: &mut Logs, seen: &mut String, line: &str) {
    while !seen.contains(line) {
        let data = tokio::time::timeout(wait::WAIT_TIMEOUT, logs.next()).await;
        let Ok(Ok(Some(data))) = data else { panic!("want {line:?} after {seen:?}: {data:?}") };
        seen.push_str(&text(&data));
    }
}

async fn logs_go_on(cluster: &Cluster, handover: &str) {
    let team = TestNamespace::new(cluster, &handover.to_lowercase()).await;
    let sidecar = team.add_sidecar(&format!("handover: {handover}")).await;
    team.add_pod("a", "", "").await;
    team.until_ready().await;
    let [namespace, pod, container] = [team.namespace.as_str(), "a", "helper"].map(str::to_owned);
    let request = LogsRequest { namespace, pod, container, follow: true, ..LogsRequest::default() };
    let mut followed = team.client.logs(request).await.expect("a log");
    let mut seen = String::new();
    read_until(&mut followed, &mut seen, "start v1\n").await;

    let logs = |flags: &[&str]| {
        let output = cluster.minictl(&[&["logs", "-n", &team.namespace, "a", "-c", "helper"], flags].concat());
        text(&output.stdout) + &text(&output.stderr)
    };
    for (old, new) in [("v1", "v2"), ("v2", "v3")] {
        sidecar.release(&format!("container: {{args: [{new}]}}")).await;
        read_until(&mut followed, &mut seen, &format!("start {new}\n")).await;
        assert_eq!(logs(&[]), format!("start {new}\n"), "{handover}");
        assert_eq!(logs(&["--previous"]), format!("start {old}\nend {old}\n"), "{handover}");
    }

    assert_eq!(seen, "start v1\nend v1\nstart v2\nend v2\nstart v3\n", "{handover}");
}

async fn files_and_the_token_follow_the_revision(cluster: &Cluster) {
    const SHOW: &str = "cat /etc/tool.conf; [ -s /var/run/secrets/kubernetes.io/serviceaccount/token ] && echo +token";
    let team = TestNamespace::new(cluster, "files").await;
    let sidecar = team.add_sidecar("files: {/etc/tool.conf: one}").await;
    team.add_pod("a", "", "").await;
    team.until_ready().await;
    assert_eq!(team.exec("a", "app", SHOW).await, "+token");
    assert_eq!(team.exec("a", "helper", &format!("echo written >/etc/tool.conf; {SHOW}")).await, "one");

    sidecar.release("files: {/etc/tool.conf: two}, serviceAccountToken: true").await;
    assert_eq!(team.exec("a", "helper", SHOW).await, "two+token");
    sidecar.release("serviceAccountToken: false").await;
    assert_eq!(team.exec("a", "helper", SHOW).await, "two");
}

async fn a_volume_lives_as_long_as_the_sidecar(cluster: &Cluster) {
    const FILE: &str = "position-of-the-helper";
    let team = TestNamespace::new(cluster, "volume").await;
    let fields = "volumes: [{name: own, emptyDir: {}}], container: {volumeMounts: [{name: own, mountPath: /own}]}";
    let sidecar = team.add_sidecar(fields).await;
    team.add_pod("a", "", "").await;
    let before = team.until_ready().await;
    team.exec("a", "helper", &format!("echo 42 >/own/{FILE}")).await;
    sidecar.release("container: {args: [v2]}").await;
    assert_eq!(team.exec("a", "helper", &format!("cat /own/{FILE}")).await, "42");

    let pods = cluster.local.names().node_data_dir(0).join("pods");
    let is_on_node = || !kernel::remains(FILE, &[&pods]).is_empty();
    assert!(is_on_node());
    sidecar.delete().await;
    team.until_without_sidecars().await;
    wait::until_true("the volume to leave the node", || !is_on_node()).await;
    team.assert_runs(&before, &[]).await;
}

/// httpd does not share its port, so this rollout works only because it falls back to `Restart`.
async fn a_host_port_moves(cluster: &Cluster) {
    const SERVE: &str = "command: [sh, -c, 'trap exit TERM; echo $0 >/tmp/index.html; httpd -f -h /tmp & wait']";
    let team = TestNamespace::new(cluster, "port").await;
    let port = |number: u16| format!("ports: [{{containerPort: 80, hostPort: {number}}}]");
    let node = cluster.local.names().node_ip(0);
    let get = async |port: u16| http_get(SocketAddr::from((node, port)), "/");
    let sidecar = team.add_sidecar(&format!("handover: Overlap, container: {{{SERVE}, {}}}", port(8001))).await;
    team.add_pod("a", "", "").await;
    let before = team.until_ready().await;
    assert!(wait::until("the first port", || get(8001)).await.ends_with("v1\n"));

    sidecar.release(&format!("container: {{args: [v2], {}}}", port(8002))).await;
    assert!(wait::until("the second port", || get(8002)).await.ends_with("v2\n"));
    wait::until("the first port to close", async || get(8001).await.err().ok_or("it answers")).await;
    team.assert_runs(&before, &["v2"]).await;

    // The scheduler and the node's resource ledger (its stored allocations) give the old port to another pod.
    let other = TestNamespace::new(cluster, "old-port").await;
    other.add_pod("a", "", &port(8001)).await;
    other.until_ready().await;
}

/// Waits until the pod's cgroup has this memory limit.
async fn until_limit(pod: &Pod, wanted_mib: u64) {
    let cgroups = kernel::cgroup_directories();
    let own = cgroups.iter().filter(|line| line.ends_with(pod.uid())).filter_map(|line| line.strip_prefix("cgroup "));
    let mut files = own.flat_map(|dir| ["memory.max", "memory.limit_in_bytes"].map(|name| Path::new(dir).join(name)));
    let file = files.find(|file| file.exists()).expect("the pod has a cgroup");
    wait::until(&format!("a limit of {wanted_mib} MiB"), async || {
        let bytes = std::fs::read_to_string(&file).expect("the limit");
        if bytes.trim().parse() == Ok(wanted_mib << 20) { Ok(()) } else { Err(bytes) }
    })
    .await;
}

async fn the_pod_cgroup_follows_the_sidecar(cluster: &Cluster) {
    let team = TestNamespace::new(cluster, "limits").await;
    team.add_pod("a", "", "resources: {limits: {cpu: 1, memory: 64Mi}}").await;
    let before = team.until_ready().await;
    let pod = team.pods().await.remove(0);
    let sidecar = team.add_sidecar("attach: Running, container: {resources: {limits: {memory: 16Mi}}}").await;
    sidecar.until_ended(Phase::Complete).await;
    until_limit(&pod, 64 + 16).await;
    assert_eq!(team.pods().await[0].status().qos_class, "Guaranteed");

    // The overlap lasts until the test makes the new version ready.
    let probe = "readinessProbe: {exec: {command: [ls, /tmp/ready]}, periodSeconds: 1, timeoutSeconds: 60}";
    let larger = "args: [v2], resources: {limits: {memory: 32Mi}}";
    sidecar.change(&format!("handover: Overlap, container: {{{larger}, {probe}}}")).await;
    team.until_pods("with two versions", |pod| pod.status().helpers.iter().flat_map(|it| it.attempt).count() == 2)
        .await;
    until_limit(&pod, 64 + 16 + 32).await;
    team.exec("a", "helper", "touch /tmp/ready").await;
    sidecar.until_ended(Phase::Complete).await;
    until_limit(&pod, 64 + 32).await;

    sidecar.delete().await;
    team.until_without_sidecars().await;
    until_limit(&pod, 64).await;
    team.assert_runs(&before, &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_node_updates_all_parts_of_a_sidecar_in_place() {
    let cluster = Cluster::start(&[("a", "1Gi")]).await;
    let visitor = serving::visitor(&cluster).await;
    tokio::join!(
        serving::a_named_port_gets_another_number_and_no_request_fails(&cluster, &visitor),
        serving::a_frozen_pod_stays_thawed_for_a_slow_sidecar(&cluster),
        serving::a_client_waits_for_the_app_behind_the_proxy(&cluster, &visitor),
        logs_go_on(&cluster, "Restart"),
        logs_go_on(&cluster, "Overlap"),
        files_and_the_token_follow_the_revision(&cluster),
        a_volume_lives_as_long_as_the_sidecar(&cluster),
        a_host_port_moves(&cluster),
        the_pod_cgroup_follows_the_sidecar(&cluster),
    );
    super::check_and_stop(cluster).await;
}
