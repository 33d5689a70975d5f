//! Tests `minictl check` on real clusters: it reports nothing on a busy but healthy cluster, and detects faults
//! injected into the kernel and the datastore.

use std::io::Write;
use std::process::{Command, Stdio};

use minictl::check;
use minictl_machine::local::{LocalCluster, NodeOptions, Options, Store};
use minipod_clock::SHIFTS_VARIABLE;
use minipod_proto::Resource;
use minipod_proto::v1::Pod;
use minipod_tests::alert_receiver::AlertReceiver;
use minipod_tests::cluster::{Cluster, bin_dir, example, pod, text};
use minipod_tests::{kernel, wait};

const IMAGE: &str = "image: minipod.local/busybox, imagePullPolicy: Never";

fn sleeper(name: &str, spec: &str, script: &str) -> Pod {
    pod(&format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}}}\nspec:\n  terminationGracePeriodSeconds: 1\n  {spec}\n  \
         initContainers:\n  - {{name: init, {IMAGE}, command: ['true']}}\n  \
         - {{name: side, {IMAGE}, restartPolicy: Always, command: [sleep, '1000']}}\n  \
         containers:\n  - {{name: app, {IMAGE}, command: [sh, -c, '{script}'],\n     \
         resources: {{requests: {{cpu: 10m}}}}}}\n"
    ))
}

async fn start(apiservers: usize) -> Cluster {
    let nodes = ["a", "b"].map(|name| NodeOptions::with_memory(name, "1Gi")).into();
    Cluster::start_with(Options { apiservers, ..Options::new(bin_dir(), nodes) }).await
}

#[tokio::test]
async fn a_busy_healthy_cluster_raises_no_alert() {
    let cluster = start(3).await;
    for (name, spec, script) in [
        ("runs", "volumes: [{name: v, emptyDir: {medium: Memory}}]", "sleep 1000"),
        ("host", "hostNetwork: true", "sleep 1000"),
        ("crashes", "", "exit 1"),
        ("done", "restartPolicy: Never", "true"),
        ("nowhere", "nodeSelector: {is: none}", "true"),
    ] {
        cluster.create(sleeper(name, spec, script)).await;
    }

    cluster.create(pod(&example("move.yaml"))).await;
    cluster.until_phase("done", "Succeeded").await;
    let load = async {
        for round in 0..u32::MAX {
            let name = format!("load-{round}");
            cluster.create(sleeper(&name, "", "sleep 1000")).await;
            cluster.until_phase(&name, "Running").await;
            cluster.delete(&name).await;
        }
    };

    let checks = async {
        for _ in 0..5 {
            let report = check::run(cluster.client()).await.expect("a report");
            assert!(report.broken().is_empty() && report.unchecked().is_empty(), "{report}");
        }
    };
    tokio::select! {
        () = load => unreachable!("the load has no end"),
        () = checks => {}
    }

    let output = cluster.minictl(&["check", "-o", "json"]);
    let json: serde_json::Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert!(output.status.success() && json["inspectedNodes"] == 2, "{json:#}");
}

/// Waits until the cluster reports exactly one problem (a diagnosed persistent failure) whose cause contains `part`, or
/// none if `part` is `None`.
async fn until_only_problem(cluster: &Cluster, part: Option<&str>) {
    wait::until(&format!("the problem {part:?}"), || async {
        let list = cluster.client().problems("").await.map_err(|error| error.to_string())?;
        let has_part = list.problems.iter().all(|problem| part.is_some_and(|part| problem.cause.contains(part)));
        if has_part && list.problems.len() == usize::from(part.is_some()) { Ok(()) } else { Err(format!("{list:?}")) }
    })
    .await;
}

#[tokio::test]
async fn clock_skew_and_a_stopped_server_are_warnings() {
    let shifts = tempfile::tempdir().expect("a directory");
    let shift_agent = |seconds: i64| {
        std::fs::write(shifts.path().join("next"), format!("{seconds} minipod-nodeagent\n0")).expect("written");
        std::fs::rename(shifts.path().join("next"), shifts.path().join("now")).expect("renamed");
    };
    let mut cluster = Cluster::start_with(Options {
        apiservers: 3,
        apiserver_flags: ["--problem-haste=60", "--node-grace=8s"].map(str::to_owned).into(),
        environment: vec![(SHIFTS_VARIABLE.to_owned(), shifts.path().join("now").display().to_string())],
        ..Options::new(bin_dir(), vec![NodeOptions::with_memory("a", "1Gi")])
    })
    .await;
    shift_agent(3_600);
    until_only_problem(&cluster, Some("the clock of node a is")).await;
    let output = cluster.minictl(&["check"]);
    assert!(text(&output.stdout).contains("\nwarning: clock: the clock of node a is"), "{}", text(&output.stdout));
    shift_agent(0);
    until_only_problem(&cluster, None).await;

    cluster.local.daemon("apiserver-2").expect("it runs").kill();
    until_only_problem(&cluster, Some("2 of 3 members are left")).await;
    cluster.local.restart("apiserver-2").expect("started again");
    until_only_problem(&cluster, None).await;
}

#[tokio::test]
async fn an_alert_includes_container_logs_only_on_request() {
    let cluster = Cluster::start(&[("a", "1Gi")]).await;
    let container = format!("{{name: app, {IMAGE}, command: [sh, -c, 'echo last words; exit 3']}}");
    let spec = format!("{{backoffLimit: 0, template: {{spec: {{restartPolicy: Never, containers: [{container}]}}}}}}");
    cluster.create_all(&format!("{{apiVersion: batch/v1, kind: Job, metadata: {{name: import}}, spec: {spec}}}")).await;
    cluster.until_output_has(&["problems"], "JobFailed").await;

    for (name, flags, log) in [("plain", &[][..], None), ("logs", &["--with-logs"], Some("last words"))] {
        let receiver = AlertReceiver::start().await;
        let add = ["alarms", "add", name, &receiver.url(), "--format=alertmanager", "--group-wait=1s", "--no-test"];
        let added = cluster.minictl(&[&add[..], flags].concat());
        assert!(added.status.success(), "{}", text(&added.stderr));
        receiver.until_transition("JobFailed", false).await;
        let body = receiver.requests().remove(0).body;
        let json: serde_json::Value = serde_json::from_str(&body).expect("JSON");
        assert_eq!(json["alerts"][0]["annotations"]["log"].as_str(), log, "{body}");
        assert_eq!(body.contains("last words"), log.is_some(), "{body}");
    }
}

#[tokio::test]
async fn broken_kernel_state_is_reported() {
    let mut cluster = start(1).await;
    let mut pods = Vec::new();
    for (name, node) in [("one", "a"), ("two", "a"), ("three", "b")] {
        cluster.create(sleeper(name, &format!("nodeName: {node}"), "exec sleep 1000")).await;
        let ready = cluster.minictl(&["wait", &format!("pod/{name}"), "--for=condition=Ready", "--timeout=3m"]);
        assert!(ready.status.success(), "{}", text(&ready.stderr));
        pods.push(cluster.until_phase(name, "Running").await);
    }
    let app = |pod: &Pod| kernel::containers(pod.uid())["app"].pid.to_string();
    let run = |line: &str| assert!(Command::new("sh").args(["-c", line]).status().expect("sh").success(), "{line}");

    // Pod two also gets the address of pod one.
    let address = &pods[0].status().pod_ip;
    run(&format!("nsenter -t {} -n ip address add {address}/32 dev eth0", app(&pods[1])));
    // A suspended pod supervisor (shim) cannot report that its container has exited.
    let supervisor = kernel::processes_with_argument(&format!("--uid {}", pods[2].uid()))[0].pid;
    // A signal takes effect when its process gets the CPU, and the container has only a small share of it.
    for (signal, pid, state) in [("STOP", supervisor.to_string(), "(stopped)"), ("KILL", app(&pods[2]), "(zombie)")] {
        run(&format!("kill -{signal} {pid}"));
        wait::until(&format!("the state {state}"), || async {
            let status = std::fs::read_to_string(format!("/proc/{pid}/status")).map_err(|error| error.to_string())?;
            if status.contains(state) { Ok(()) } else { Err(status) }
        })
        .await;
    }
    // Node a has a directory and a mount that belong to no known pod.
    let forgotten = cluster.local.names().node_data_dir(0).join("pods/forgotten");
    run(&format!("mkdir {0} && mount -t tmpfs tmpfs {0}", forgotten.display()));

    let output = cluster.minictl(&["check"]);
    run(&format!("kill -CONT {supervisor}; umount {0} && rmdir {0}", forgotten.display()));
    run(&format!("nsenter -t {} -n ip address del {address}/32 dev eth0", app(&pods[1])));
    let shown = text(&output.stdout);
    assert_eq!(output.status.code(), Some(1), "{shown}{}", text(&output.stderr));
    let mount = format!("node a keeps things of the uid forgotten: mount {}", forgotten.display());
    let parts = [
        "O  broken",
        &mount,
        "A  broken",
        "default/three",
        "has no process",
        "R  broken",
        "the same address",
        "S  holds",
    ];
    assert!(parts.iter().all(|part| shown.contains(part)), "{shown}");

    cluster.local.daemon("b").expect("the agent of node b").kill();
    let report = wait::until("node b to be silent", || async {
        let node: minipod_proto::v1::Node = cluster.client().get("", "b").await.map_err(|error| error.to_string())?;
        if node.is_ready() {
            Err("it is ready".to_owned())
        } else {
            check::run(cluster.client()).await.map_err(|error| error.to_string())
        }
    })
    .await;
    assert_eq!(report.broken(), ["C: node b is unreachable"], "{report}");
    assert!(report.unchecked().contains(&"O: node b: it is unreachable".to_owned()), "{report}");
}

#[tokio::test]
async fn an_inconsistent_resource_ledger_in_etcd_is_reported() {
    let options = Options { store: Store::Etcd, ..Options::new(bin_dir(), vec![NodeOptions::with_memory("a", "1Gi")]) };
    let mut cluster = Cluster { local: LocalCluster::start(options).await.expect("a cluster") };
    let server = cluster.local.daemon("apiserver").expect("it runs").pid();
    let words = std::fs::read_to_string(format!("/proc/{server}/cmdline")).expect("its command line");
    let etcd = words.split('\0').find_map(|word| word.strip_prefix("--store=etcd://")).expect("the etcd's address");
    let etcdctl = |verb: &str| {
        let mut command = Command::new("etcdctl");
        command.args(["--endpoints", etcd, verb, "/minipod/ledger/a"]);
        command
    };
    let mut empty =
        etcdctl("get").arg("--print-value-only").output().expect("etcdctl (apt-get install etcd-client)").stdout;
    assert_eq!(empty.pop(), Some(b'\n'));

    // The node lacks the pod's image, but the pod still counts in the node's resource ledger (the stored record of its
    // capacity and its pods' requests).
    cluster.create(sleeper("waits", "nodeName: a", "true")).await;
    let report = check::run(cluster.client()).await.expect("a report");
    assert!(report.broken().is_empty() && report.unchecked().is_empty(), "{report}");

    let mut put = etcdctl("put").stdin(Stdio::piped()).stdout(Stdio::null()).spawn().expect("etcdctl");
    put.stdin.take().expect("its input").write_all(&empty).expect("written");
    assert!(put.wait().expect("its end").success());
    let wanted = [
        "R: node a: its record of resources has cpu 0 in use, and its pods request 10m",
        "R: node a: its record of resources has pods 0 in use, and its pods request 1",
    ];
    assert_eq!(check::run(cluster.client()).await.expect("a report").broken(), wanted);
}
