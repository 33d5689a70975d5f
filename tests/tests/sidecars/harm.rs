//! Tests that an injected sidecar that harms its app is rolled back automatically, with default rollout and probe
//! settings.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use minipod_proto::Resource;
use minipod_proto::sidecars::Phase;
use minipod_tests::cluster::Cluster;

use super::team::{PROXY, SERVER, TestNamespace, script};

const MOUNTS: &str = "volumeMounts: [{name: memory, mountPath: /memory}, {name: disk, mountPath: /disk}]";
const POD: &str = "resources: {limits: {memory: 48Mi}}, volumes: [
  {name: memory, emptyDir: {medium: Memory, sizeLimit: 1Mi}}, {name: disk, emptyDir: {sizeLimit: 1Mi}}]";
// The timeouts allow for a busy machine.
const READINESS: &str = "readinessProbe: {httpGet: {port: 8000}, timeoutSeconds: 5}";
const LIVENESS: &str = "livenessProbe: {httpGet: {port: 8000}, timeoutSeconds: 5, initialDelaySeconds: 10}";
const WRITES: &str =
    "readinessProbe: {exec: {command: [sh, -c, 'echo >/memory/a && rm /memory/a']}, timeoutSeconds: 5}";

/// The name, the app's probe, the script of the new version, and a substring of the reported cause.
const WAYS: [[&str; 4]; 10] = [
    ["upstream", READINESS, "nc -ll -p 8000 -e nc 127.0.0.1 8099", "app fails its readiness probe"],
    ["hang", READINESS, "nc -ll -p 8000 -e sleep 9", "app fails its readiness probe"],
    ["overlap", READINESS, "nc -ll -p 8001 -e nc 127.0.0.1 8080", "app fails its readiness probe"],
    ["liveness", LIVENESS, "nc -ll -p 8000 -e nc 127.0.0.1 8099", "container app"],
    ["slow-crash", READINESS, "PROXY & sleep 12; exit 73; true", "73"],
    ["port-taken", READINESS, "PROXY & httpd -f -p 8080 || exit 74; true", "74"],
    ["memory", READINESS, "PROXY & exec dd if=/dev/zero of=/dev/null bs=99M; true", "OOMKilled"],
    [
        "full-volume",
        WRITES,
        "exec 3>/memory/b; rm /memory/b; cat /dev/zero >&3; PROXY",
        "app fails its readiness probe",
    ],
    ["eviction", READINESS, "dd if=/dev/zero of=/disk/b bs=1M count=2; PROXY", "disk"],
    ["app-crash", "", "echo >/memory/pipe; PROXY", "app has ended: exit code 75"],
];

async fn goes_back(cluster: &Cluster, [name, probe, harm, cause]: [&str; 4]) {
    let team = TestNamespace::new(cluster, name).await;
    let sidecar = team.add_sidecar(&format!("container: {{{}, {MOUNTS}}}", script(PROXY))).await;
    let app = script(&format!("{SERVER} & mkfifo /memory/pipe; cat /memory/pipe & wait $!; exit 75; true"));
    team.add_deployment(4, POD, &format!("{app}, {MOUNTS}, {probe}")).await;
    let start = team.store_revision().await;
    let mut ready: BTreeSet<String> = team.pods().await.iter().map(|pod| pod.name().to_owned()).collect();

    let handover = if name == "overlap" { "Overlap" } else { "Restart" };
    let harm = script(&harm.replace("PROXY", PROXY));
    sidecar.change(&format!("rollout: null, handover: {handover}, container: {{args: [v2], {harm}}}")).await;
    let status = sidecar.until_ended(Phase::RolledBack).await;
    assert!(status.message.contains(cause), "{name}: want {cause:?} in: {}", status.message);
    team.until_pods("well again", |pod| {
        pod.is_terminal() || (pod.condition_true("Ready") && pod.spec().helpers.iter().all(|it| it.revision == 1))
    })
    .await;
    for pod in team.changes_since(start).await {
        if pod.condition_true("Ready") {
            ready.insert(pod.name().to_owned());
        } else {
            ready.remove(pod.name());
        }
        assert!(ready.len() >= 3, "{name}: only these pods were ready: {ready:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ten_harmful_sidecars_roll_back_and_three_of_four_pods_stay_ready() {
    let cluster = Cluster::start(&[("a", "4Gi")]).await;
    join_all(WAYS.map(|way| goes_back(&cluster, way))).await;
    super::check_and_stop(cluster).await;
}
