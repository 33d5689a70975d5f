//! A real node's kubelet metrics endpoints ("pages"), compared with what the kernel shows inside a container. `vm-test
//! --features` runs this with cgroup v2. `kubectl/kubelet-port.txt` tests authentication and authorization.

use minipod_tests::cluster::{Cluster, pod};
use minipod_tests::rest::RestClient;
use minipod_tests::target::Target;
use minipod_tests::wait;
use serde_json::{Value as Json, json};

/// The container `app` works for a moment, and then idles with 40 MiB in memory and 1 MiB in a volume.
const POD: &str = "apiVersion: v1
kind: Pod
metadata: {name: measured}
spec:
  terminationGracePeriodSeconds: 0
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}, {name: scratch, emptyDir: {}}]
  containers:
  - name: app
    image: minipod.local/busybox
    imagePullPolicy: Never
    command: [sh, -c, 'dd if=/dev/zero of=/dev/shm/file bs=1M count=40;
      dd if=/dev/urandom of=/scratch/file bs=1M count=1 conv=fsync; echo rests; exec sleep 1000']
    resources: {limits: {cpu: 500m, memory: 128Mi}}
    volumeMounts: [{name: data, mountPath: /data}, {name: scratch, mountPath: /scratch}]
  - name: probed
    image: minipod.local/busybox
    imagePullPolicy: Never
    command: [sleep, '1000']
    readinessProbe: {tcpSocket: {port: 9}, periodSeconds: 1}
";
const CLAIM: &str = r#"{"metadata": {"name": "data"}, "apiVersion": "v1", "kind": "PersistentVolumeClaim",
    "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}}"#;
const APP: &str = "container=\"app\"";
const MIB: f64 = 1_048_576.0;

/// Prints the container's CPU time in nanoseconds.
const CPU_NS: &str =
    "cd /sys/fs/cgroup; cat cpuacct/cpuacct.usage 2>/dev/null || sed -n 's/usage_usec \\(.*\\)/\\1000/p' cpu.stat";

/// The value of the only sample of a metric that has this label.
fn sample(page: &str, name: &str, label: &str) -> Result<f64, String> {
    let is_meant = |line: &&str| line.split(['{', ' ']).next() == Some(name) && line.contains(label);
    match page.lines().filter(is_meant).collect::<Vec<_>>()[..] {
        [line] => line.split(' ').nth(1).and_then(|value| value.parse().ok()).ok_or_else(|| line.to_owned()),
        _ => Err(format!("want one {name} with {label} in\n{page}")),
    }
}

#[tokio::test]
async fn node_endpoints_agree_with_the_kernel() {
    let cluster = Cluster::start(&[("a", "1Gi")]).await;
    let target = Target::read(&cluster.local.admin_kubeconfig()).expect("a server");
    let api = RestClient::to(&target).expect("a connection");
    let claims = "/api/v1/namespaces/default/persistentvolumeclaims";
    assert_eq!(api.send("POST", claims, "application/json", CLAIM.to_owned()).await.expect("an answer").0, 201);
    cluster.create(pod(POD)).await;
    wait::until("the end of the work", || async {
        let log = cluster.logs("measured", "app").await?;
        if log.contains("rests") { Ok(()) } else { Err(log) }
    })
    .await;
    let get = async |page: &str| {
        let answer = api.send("GET", &format!("/api/v1/nodes/a/proxy/{page}"), "*/*", String::new()).await;
        let (code, body) = answer.expect("an answer");
        assert_eq!(code, 200, "{page}: {body:?}");
        String::from_utf8(body.into()).expect("text")
    };
    let value = async |page: &str, name: &str, label: &str| {
        wait::until(name, || async { sample(&get(page).await, name, label) }).await
    };
    let inside = async |script: &str| {
        let output = cluster.exec("measured", "app", &["sh", "-c", script]).await.expect(script);
        output.trim().parse::<f64>().expect(&output)
    };
    assert!(value("metrics/probes", "prober_probe_total", "result=\"failed\"").await >= 1.0);
    assert_eq!(value("metrics/probes", "prober_probe_total", "result=\"successful\"").await, 0.0);

    // A counter lies between the kernel's values from before and after the request.
    let traffic = |column: u8| format!("awk '/eth0/ {{ print ${column} }}' /proc/net/dev");
    for (page, name, label, script, unit) in [
        ("metrics/cadvisor", "container_cpu_usage_seconds_total", APP, CPU_NS, 1e9),
        ("metrics/resource", "container_cpu_usage_seconds_total", APP, CPU_NS, 1e9),
        ("metrics/cadvisor", "container_network_receive_bytes_total", "measured", &traffic(2), 1.0),
        ("metrics/cadvisor", "container_network_transmit_bytes_total", "measured", &traffic(10), 1.0),
    ] {
        let measurements =
            [inside(script).await, (value(page, name, label).await * unit).round(), inside(script).await];
        assert!(measurements.is_sorted() && measurements[0] > 0.0, "{name} of {page}: {measurements:?}");
    }
    let running = wait::until("the container's id", || async {
        let pod = cluster.pod("measured").await?;
        let has_id = pod.status().container_statuses.first().is_some_and(|app| !app.container_id.is_empty());
        if has_id { Ok(pod) } else { Err(format!("{:?}", pod.status())) }
    })
    .await;
    let id = running.status().container_statuses[0].container_id.trim_start_matches("minipod://");
    let by_id = value("metrics/cadvisor", "container_spec_cpu_quota", &format!("name=\"{id}\"")).await;
    assert_eq!((id.len(), by_id), (64, 50_000.0));
    let memory = 40.0 * MIB..=48.0 * MIB;
    let disk_bytes = inside("echo $(($(stat -f -c '%b * %S' /data)))").await;
    for (page, name, label, wanted) in [
        ("metrics/cadvisor", "container_memory_working_set_bytes", APP, memory.clone()),
        ("metrics/cadvisor", "container_spec_memory_limit_bytes", APP, 128.0 * MIB..=128.0 * MIB),
        ("metrics/cadvisor", "container_spec_cpu_quota", APP, 50_000.0..=50_000.0),
        ("metrics/cadvisor", "container_cpu_cfs_periods_total", APP, 0.0..=1e5),
        ("metrics/cadvisor", "container_threads", "container=\"probed\"", 1.0..=1.0),
        ("metrics/resource", "pod_memory_working_set_bytes", "pod=\"measured\"", memory.clone()),
        ("metrics", "kubelet_running_pods", "", 1.0..=1.0),
        ("metrics", "kubelet_running_containers", "\"running\"", 2.0..=2.0),
        ("metrics", "kubelet_runtime_operations_total", "start_container", 2.0..=2.0),
        ("metrics", "kubelet_certificate_manager_client_ttl_seconds", "", 1e6..=1e8),
        ("metrics", "kubelet_volume_stats_capacity_bytes", "persistentvolumeclaim=\"data\"", disk_bytes..=disk_bytes),
    ] {
        let found = value(page, name, label).await;
        assert!(wanted.contains(&found), "{name} of {page}: {found} is not in {wanted:?}");
    }

    // Only cgroup v2 counts disk operations, and only the virtual machine is known to have a real disk below its pods.
    if std::env::var_os("MINIPOD_IN_VM").is_some() {
        assert!(value("metrics/cadvisor", "container_fs_writes_bytes_total", APP).await >= MIB);
    }

    let summary = wait::until("both volumes", || async {
        let summary: Json = serde_json::from_str(&get("stats/summary").await).expect("JSON");
        if summary["pods"][0]["volume"][1].is_object() { Ok(summary) } else { Err(summary) }
    })
    .await;
    assert_eq!(summary["pods"][0]["volume"][0]["pvcRef"], json!({"name": "data", "namespace": "default"}));
    for (pointer, wanted) in [
        ("/pods/0/containers/0/memory/workingSetBytes", memory),
        ("/pods/0/containers/0/cpu/usageNanoCores", 0.0..=1e8),
        ("/pods/0/volume/1/usedBytes", MIB..=1.1 * MIB),
        ("/pods/0/ephemeral-storage/usedBytes", MIB..=2.0 * MIB),
        ("/node/fs/capacityBytes", disk_bytes..=disk_bytes),
    ] {
        let found = summary.pointer(pointer).and_then(Json::as_f64);
        assert!(found.is_some_and(|found| wanted.contains(&found)), "{pointer}: {summary}");
    }
    assert!(!get("stats/summary?only_cpu_and_memory=true").await.contains("capacityBytes"));

    let pages = ["pods", "metrics/cadvisor", "metrics/resource", "metrics/probes", "stats/summary"];
    assert!(get("pods").await.contains("\"name\":\"measured\""));
    cluster.delete_completely("measured").await;
    for page in pages {
        let is_gone = || async { if get(page).await.contains("measured") { Err(page) } else { Ok(()) } };
        wait::until("a page without the pod", is_gone).await;
    }
    cluster.local.stop().expect("taken down");
}
