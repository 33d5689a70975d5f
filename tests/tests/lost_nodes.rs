//! Tests in which whole clusters lose nodes or all API servers. They inspect the machine's processes to see which pods
//! run.
//!
//! A *movable* pod has an annotation that lets the cluster replace it on another node when its node is lost. It must
//! never run twice, so it runs only while its node's agent renews a *lease* at an API server. A *plain* pod has no such
//! annotation and stays on its node.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::thread::JoinHandle;
use std::time::Duration;

use minictl_machine::local::{NodeOptions, Options};
use minipod_proto::v1::Pod;
use minipod_proto::{Resource, node_loss};
use minipod_tests::cluster::{Cluster, bin_dir, example, pod, text};
use minipod_tests::{kernel, wait};

/// The cases mostly wait. So all of them run at the same time, however few cores the machine has.
#[test]
fn clusters_handle_the_loss_of_nodes_and_api_servers() {
    let cases = [
        begin("no API server", without_api_servers_only_movable_pods_end),
        begin("stopped agent", a_pod_leaves_a_node_whose_agent_stands_still),
        begin("cut link", a_pod_leaves_a_node_that_is_cut_off),
        begin("connection", an_idle_connection_is_reset_when_its_pod_leaves_a_lost_node),
        begin("minority", no_pod_moves_while_fewer_than_half_are_heard),
        begin("not ready", a_node_that_cannot_work_keeps_its_pods),
        begin("operator", an_operator_taints_a_node_and_deletes_it),
    ];
    let failed: Vec<&str> = cases.into_iter().filter_map(|(name, case)| case.join().is_err().then_some(name)).collect();
    assert!(failed.is_empty(), "{failed:?}");
}

fn begin<F: Future<Output = ()> + 'static>(name: &'static str, case: fn() -> F) -> (&'static str, JoinHandle<()>) {
    let run = move || tokio::runtime::Runtime::new().expect("a runtime").block_on(case());
    (name, std::thread::Builder::new().name(name.to_owned()).spawn(run).expect("a thread"))
}

async fn start(nodes: &[&str], apiservers: usize) -> Cluster {
    let nodes = nodes.iter().map(|name| NodeOptions::with_memory(name, "1Gi")).collect();
    let apiserver_flags = vec!["--node-grace=5s".to_owned()];
    Cluster::start_with(Options { apiservers, apiserver_flags, ..Options::new(bin_dir(), nodes) }).await
}

/// The pod of the example `move.yaml`, bound to `node`. `spec` is one more line for its spec. Its process ignores
/// SIGTERM.
fn movable(name: &str, node: &str, spec: &str) -> Pod {
    let mut pod = pod(&format!("{}  nodeName: {node}\n  {spec}\n", example("move.yaml")));
    name.clone_into(&mut pod.meta_mut().name);
    pod
}

fn plain(name: &str, node: &str, spec: &str) -> Pod {
    let mut pod = movable(name, node, spec);
    pod.meta_mut().annotations.remove(node_loss::ANNOTATION);
    pod
}

/// A pod with the process id and start time of its container's first run.
struct Started {
    pod: Pod,
    process: (u32, u64),
}

impl Started {
    async fn new(cluster: &Cluster, pod: Pod) -> Started {
        let name = cluster.create(pod).await.name().to_owned();
        let pod = cluster.until_phase(&name, "Running").await;
        Started { process: process(&pod).expect("its container runs"), pod }
    }

    async fn assert_untouched(&self, cluster: &Cluster) {
        let now = cluster.until_phase(self.pod.name(), "Running").await;
        assert_eq!((now.uid(), now.is_terminating()), (self.pod.uid(), false));
        assert_eq!(process(&self.pod), Some(self.process), "{}", self.pod.name());
    }

    /// Waits until the same pod runs again after its lease expired.
    async fn runs_again(&self, cluster: &Cluster, exit_code: i32) {
        let ended = wait::until("the pod to run again", || async {
            let now = cluster.pod(self.pod.name()).await?;
            assert_eq!((now.uid(), now.is_terminal()), (self.pod.uid(), false));
            let app = now.status().container_statuses[0].clone();
            app.last_state.and_then(|last| last.terminated).filter(|_| app.ready).ok_or(format!("{:?}", now.status()))
        })
        .await;
        assert_eq!((ended.reason.as_str(), ended.exit_code), ("LeaseExpired", exit_code));
        assert_ne!(process(&self.pod).expect("its container runs"), self.process);
    }
}

fn process(pod: &Pod) -> Option<(u32, u64)> {
    kernel::containers(pod.uid()).get("app").map(|process| (process.pid, process.start_ticks))
}

fn minictl(cluster: &Cluster, arguments: &[&str]) {
    let done = cluster.minictl(arguments);
    assert!(done.status.success(), "{arguments:?}: {}", text(&done.stderr));
}

async fn until_output_contains(cluster: &Cluster, arguments: &[&str], part: &str) {
    wait::until(&format!("minictl {arguments:?} to say {part:?}"), || async {
        let output = text(&cluster.minictl(arguments).stdout);
        if output.contains(part) {
            return Ok(());
        }
        // Wait longer than usual between attempts, because each one starts a minictl process.
        tokio::time::sleep(Duration::from_millis(500)).await;
        Err(output)
    })
    .await;
}

fn pause(cluster: &mut Cluster, daemon: &str, is_paused: bool) {
    cluster.local.daemon(daemon).expect("a daemon").pause(is_paused);
}

async fn without_api_servers_only_movable_pods_end() {
    let mut cluster = start(&["a"], 1).await;
    let stayer = Started::new(&cluster, plain("stayer", "a", "")).await;
    let failover_pod = Started::new(&cluster, movable("mover", "a", "")).await;
    // This process exits with 0 when it gets SIGTERM, although its work is not done.
    let mut job = movable("job", "a", "restartPolicy: Never");
    job.spec_mut().containers[0].command =
        ["sh", "-c", "trap 'exit 0' TERM; sleep infinity & wait"].map(str::to_owned).into();
    let job = Started::new(&cluster, job).await;

    cluster.local.daemon("apiserver").expect("it runs").kill();
    // The outage lasts a minute, which is longer than every timeout. The agent restarts meanwhile. It can get no lease,
    // so it must not start the movable pods.
    tokio::time::sleep(Duration::from_secs(50)).await;
    cluster.local.restart("a").expect("started again");
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!([&stayer, &failover_pod, &job].map(|one| process(&one.pod)), [Some(stayer.process), None, None]);

    cluster.local.restart("apiserver").expect("started again");
    failover_pod.runs_again(&cluster, 137).await;
    job.runs_again(&cluster, 0).await;
    stayer.assert_untouched(&cluster).await;
}

async fn a_pod_leaves_a_node_whose_agent_stands_still() {
    let mut cluster = start(&["a", "b"], 1).await;
    minictl(&cluster, &["apply", "-f", concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/examples/move.yaml")]);
    let failover_pod = cluster.until_phase("mover", "Running").await;
    let (lost, other) = if failover_pod.node_name() == Some("a") { ("a", "b") } else { ("b", "a") };
    let stayer = Started::new(&cluster, plain("stayer", lost, "")).await;
    let toleration = "tolerations: [{operator: Exists, effect: NoExecute, tolerationSeconds: 3600}]";
    let patient = Started::new(&cluster, movable("patient", lost, toleration)).await;
    let neighbour = Started::new(&cluster, movable("neighbour", other, "")).await;
    // Restart the other node's agent. The new process must take over the lease of the pod there.
    cluster.local.restart(other).expect("started again");

    pause(&mut cluster, lost, true);
    let moved = cluster.until_moved(&failover_pod).await;
    until_output_contains(&cluster, &["why", "mover"], &format!("Moved: node {lost} is lost")).await;
    until_output_contains(&cluster, &["why", "stayer"], "the pod waits for its node").await;
    until_output_contains(&cluster, &["why", "patient"], "made anew for another node in about 3").await;
    until_output_contains(&cluster, &["describe", "node", lost], "node.kubernetes.io/unreachable:NoExecute").await;

    pause(&mut cluster, lost, false);
    cluster.until_reachable(lost).await;
    cluster.assert_no_pod_leftovers(&failover_pod).await;
    patient.runs_again(&cluster, 137).await;
    stayer.assert_untouched(&cluster).await;
    neighbour.assert_untouched(&cluster).await;
    assert!(process(&moved).is_some());
    cluster.delete_completely("mover").await;
}

async fn a_pod_leaves_a_node_that_is_cut_off() {
    let cluster = start(&["a", "b"], 3).await;
    let stayer = Started::new(&cluster, plain("stayer", "a", "")).await;
    let failover_pod = Started::new(&cluster, movable("mover", "a", "")).await;
    let deleted = Started::new(&cluster, movable("deleted", "a", "")).await;

    cluster.cut_link("a", true);
    tokio::join!(cluster.until_moved(&failover_pod.pod), cluster.delete("deleted"));
    assert_eq!([process(&stayer.pod), process(&deleted.pod)], [Some(stayer.process), None]);

    cluster.cut_link("a", false);
    cluster.until_reachable("a").await;
    cluster.assert_no_pod_leftovers(&failover_pod.pod).await;
    cluster.assert_no_pod_leftovers(&deleted.pod).await;
    stayer.assert_untouched(&cluster).await;
}

async fn an_idle_connection_is_reset_when_its_pod_leaves_a_lost_node() {
    let cluster = start(&["a", "b"], 1).await;
    let mut server = movable("echo", "a", "");
    server.meta_mut().labels.insert("app".to_owned(), "echo".to_owned());
    server.spec_mut().containers[0].command = ["nc", "-ll", "-p", "7000", "-e", "/bin/cat"].map(str::to_owned).into();
    Started::new(&cluster, server).await;
    minictl(&cluster, &["expose", "pod", "echo", "--port=7000", "--type=NodePort"]);

    let node_port = cluster.minictl(&["get", "service", "echo", "-o", "jsonpath={.spec.ports[0].nodePort}"]);
    let node_port: u16 = text(&node_port.stdout).trim().parse().expect("a node port");
    let address = SocketAddr::from((cluster.local.names().node_ip(1), node_port));
    let mut connection = wait::blocking("an echo", || connect_to_echo(address).map_err(|error| error.to_string()));

    cluster.cut_link("a", true);
    connection.set_read_timeout(Some(wait::WAIT_TIMEOUT)).expect("a timeout");
    assert_eq!(connection.read_exact(&mut [0]).map_err(|error| error.kind()), Err(ErrorKind::ConnectionReset));
    wait::blocking("an echo of the new pod", || connect_to_echo(address).map_err(|error| error.to_string()));
}

fn connect_to_echo(address: SocketAddr) -> io::Result<TcpStream> {
    let timeout = Duration::from_secs(5);
    let mut stream = TcpStream::connect_timeout(&address, timeout)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.write_all(b"\n")?;
    stream.read_exact(&mut [0])?;
    Ok(stream)
}

async fn no_pod_moves_while_fewer_than_half_are_heard() {
    let mut cluster = start(&["a", "b", "c"], 1).await;
    let failover_pod = Started::new(&cluster, movable("mover", "a", "")).await;
    pause(&mut cluster, "b", true);
    cluster.local.daemon("a").expect("it runs").kill();
    until_output_contains(&cluster, &["why", "mover"], "MoveHeld: only").await;
    until_output_contains(&cluster, &["why", "mover"], "while fewer than half of the nodes are heard (1 of 3)").await;
    assert_eq!(cluster.pod("mover").await.expect("it is there").uid(), failover_pod.pod.uid());
    assert_eq!(process(&failover_pod.pod), None);

    pause(&mut cluster, "b", false);
    cluster.until_moved(&failover_pod.pod).await;
    cluster.local.restart("a").expect("started again");
    cluster.assert_no_pod_leftovers(&failover_pod.pod).await;
}

async fn a_node_that_cannot_work_keeps_its_pods() {
    const LACK: &str = "the names of Services do not work";
    let cluster = start(&["a"], 1).await;
    let running = Started::new(&cluster, plain("runs", "a", "")).await;
    // The DNS server exits when its lock file is removed, and this directory keeps the next one from starting.
    let run_dir = cluster.local.names().node_run_dir(0);
    std::fs::create_dir(run_dir.join("dns.draft")).expect("a directory");
    std::fs::remove_file(run_dir.join("dns.lock")).expect("a DNS server runs");
    until_output_contains(&cluster, &["describe", "node", "a"], LACK).await;
    until_output_contains(&cluster, &["why", "runs"], LACK).await;
    cluster.create(plain("waits", "''", "")).await;
    until_output_contains(&cluster, &["why", "waits"], LACK).await;
    running.assert_untouched(&cluster).await;

    std::fs::remove_dir(run_dir.join("dns.draft")).expect("removed");
    cluster.until_phase("waits", "Running").await;
    running.assert_untouched(&cluster).await;
}

async fn an_operator_taints_a_node_and_deletes_it() {
    let cluster = start(&["a", "b", "c"], 1).await;
    // The API server removes the pods of a deleted node only after 40 s. The test uses this wait to check taints on
    // node a.
    let failover_pod = Started::new(&cluster, movable("mover", "c", "")).await;
    cluster.cut_link("c", true);
    minictl(&cluster, &["delete", "node", "c"]);

    let tolerating =
        |seconds: &str| format!("tolerations: [{{key: repair, operator: Exists, effect: NoExecute{seconds}}}]");
    let at_once = Started::new(&cluster, plain("at-once", "a", "")).await;
    let soon = Started::new(&cluster, plain("soon", "a", &tolerating(", tolerationSeconds: 3"))).await;
    let late = Started::new(&cluster, plain("late", "a", &tolerating(", tolerationSeconds: 3600"))).await;
    let never = Started::new(&cluster, plain("never", "a", &tolerating(""))).await;
    minictl(&cluster, &["patch", "node", "a", "-p", r#"{"spec":{"taints":[{"key":"repair","effect":"NoExecute"}]}}"#]);
    until_output_contains(&cluster, &["why", "late"], "the taint repair:NoExecute of its node ends the pod in about 3")
        .await;
    until_output_contains(&cluster, &["get", "events"], "TaintManagerEviction").await;

    assert_eq!(cluster.until_moved(&failover_pod.pod).await.node_name(), Some("b"));
    cluster.assert_no_pod_leftovers(&at_once.pod).await;
    cluster.assert_no_pod_leftovers(&soon.pod).await;
    late.assert_untouched(&cluster).await;
    never.assert_untouched(&cluster).await;
}
