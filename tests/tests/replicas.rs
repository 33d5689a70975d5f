//! Three API servers, each with a replica of the datastore, with schedulers and agents. The test kills each server in
//! turn, the datastore's leader included, and suspends one for a while. The pods must keep running, and the other
//! servers must do all the work.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use minictl_machine::local::{NodeOptions, Options};
use minipod_client::{ChangeKind, Client, Query};
use minipod_proto::Resource;
use minipod_proto::v1::{FindRetainedPodsRequest, LogsRequest, Node, Pod};
use minipod_tests::cluster::{Cluster, bin_dir, client_of, exec, logs, pod, text};
use minipod_tests::kernel::{self, Process};
use minipod_tests::wait;

const SERVERS: [&str; 3] = ["apiserver-0", "apiserver-1", "apiserver-2"];
/// The time without a heartbeat after which a node counts as not ready. It is short, so that the test can suspend a
/// server for longer than this time.
const GRACE: Duration = Duration::from_secs(5);
const NODES: [&str; 3] = ["node-a", "node-b", "node-c"];

/// A pod for the given node, or for any node.
fn manifest(name: &str, node: Option<&str>) -> String {
    let place = node.map_or_else(String::new, |node| format!("  nodeSelector: {{kubernetes.io/hostname: {node}}}\n"));
    format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}}}\nspec:\n  terminationGracePeriodSeconds: 0\n{place}  \
         containers:\n  - name: app\n    image: minipod.local/busybox\n    imagePullPolicy: IfNotPresent\n    \
         command: [sh, -c, 'echo this is {name}; exec sleep infinity']\n"
    )
}

/// The nodes to which each pod was ever bound, by the pod's uid. They come from a watch that continues at another
/// server when one dies.
#[derive(Clone, Default)]
struct Audit(Arc<Mutex<BTreeMap<String, Vec<String>>>>);

impl Audit {
    async fn follow(self, client: Client, mut revision: i64) {
        loop {
            if let Ok(mut watch) = client.watch::<Pod>(&Query::all(), revision).await {
                while let Ok(Some(change)) = watch.next().await {
                    assert!(change.revision >= revision, "revision {} after {revision}", change.revision);
                    revision = change.revision;
                    let (ChangeKind::Added(pod) | ChangeKind::Modified(pod)) = change.kind else { continue };
                    let Some(node) = pod.node_name() else { continue };
                    let mut nodes = self.0.lock().expect("no panic");
                    let nodes = nodes.entry(pod.uid().to_owned()).or_default();
                    if nodes.last().is_none_or(|last| last != node) {
                        nodes.push(node.to_owned());
                    }
                }
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

/// The running pods, with the main process of each.
struct Running {
    pods: BTreeMap<String, (Pod, Process)>,
}

impl Running {
    async fn add(&mut self, cluster: &Cluster, name: &str) {
        let pod = cluster.until_phase(name, "Running").await;
        let process = kernel::containers(pod.uid()).remove("app").expect("its container runs");
        self.pods.insert(name.to_owned(), (pod, process));
    }

    /// Checks that all pods still have the same process, uid, node and address.
    async fn are_untouched(&self, cluster: &Cluster) {
        for (name, (before, process)) in &self.pods {
            // The command line is not compared: when first sampled, the shell may not have exec'd the command yet.
            let same = |process: &Process| (process.pid, process.start_ticks);
            assert_eq!(kernel::containers(before.uid()).get("app").map(same), Some(same(process)), "{name}");
            let now = cluster.pod(name).await.expect("it is there");
            let facts =
                |pod: &Pod| (pod.uid().to_owned(), pod.node_name().map(str::to_owned), pod.status().pod_ip.clone());
            assert_eq!(facts(&now), facts(before), "{name}");
            assert_eq!(now.status().container_statuses[0].restart_count, 0, "{name}");
        }
    }

    /// Reads every pod's log and runs a command in every pod through the given server, even if the pod's node is
    /// connected to another server.
    async fn are_reached_through(&self, server: &str) {
        let client = client_of(server);
        for name in self.pods.keys() {
            wait::until(&format!("{name} to be reached through {server}"), || async {
                let hostname = exec(&client, name, "app", &["hostname"]).await?;
                assert_eq!(hostname.trim(), name);
                let log = logs(&client, name, "app").await?;
                if log == format!("this is {name}\n") { Ok(()) } else { Err(log) }
            })
            .await;
        }
    }
}

/// The address of each API server.
fn addresses(cluster: &Cluster) -> Vec<String> {
    cluster.local.server().split(',').map(str::to_owned).collect()
}

/// Applies a pod with minictl. Like a user's, this minictl knows all servers, including the dead one.
async fn apply(cluster: &Cluster, name: &str) {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(file.path(), manifest(name, None)).expect("written");
    wait::until(&format!("{name} to be applied"), || async {
        let applied = cluster.minictl(&["apply", "-f", &file.path().to_string_lossy()]);
        if applied.status.success() { Ok(()) } else { Err(text(&applied.stderr)) }
    })
    .await;
}

async fn until_nodes_are_ready(cluster: &Cluster) {
    wait::until("all nodes to be ready", || async {
        let nodes = cluster.client().list::<Node>(&Query::all()).await.map_err(|error| error.to_string())?.items;
        let ready = nodes.iter().filter(|node| node.is_ready()).count();
        if ready == NODES.len() { Ok(()) } else { Err(format!("{ready} are ready")) }
    })
    .await;
}

/// Every server finds and reads the logs of all `count` deleted pods, and reports a node that does not respond.
async fn kept_logs_are_reached_through_each_server(cluster: &mut Cluster, count: usize) {
    let all = FindRetainedPodsRequest { namespace: "default".into(), ..FindRetainedPodsRequest::default() };
    for server in addresses(cluster) {
        let client = client_of(&server);
        let pods = wait::until(&format!("the deleted pods through {server}"), || async {
            let found = client.find_gone_pods(all.clone()).await.map_err(|error| error.to_string())?;
            if found.pods.len() == count { Ok(found.pods) } else { Err(format!("{found:?}")) }
        })
        .await;
        for pod in pods {
            let mut log = client.gone_pod_logs(&pod, LogsRequest::default()).await.expect("opened");
            assert_eq!(log.next().await.expect("read"), Some(format!("this is {}\n", pod.name).into()));
        }
    }

    cluster.local.daemon(NODES[0]).expect("it runs").pause(true);
    let found = cluster.client().find_gone_pods(all).await.expect("an answer");
    cluster.local.daemon(NODES[0]).expect("it runs").pause(false);
    assert!(found.silent_nodes.contains_key(NODES[0]), "{found:?}");
    assert!(found.pods.iter().all(|pod| pod.node != NODES[0]), "{found:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn any_api_server_may_die_or_stand_still_and_pods_do_not_notice() {
    let nodes = NODES.map(|name| NodeOptions::with_memory(name, "1Gi"));
    let apiserver_flags = vec![format!("--node-grace={}s", GRACE.as_secs())];
    let options = Options { apiservers: 3, schedulers: 2, apiserver_flags, ..Options::new(bin_dir(), nodes.into()) };
    let mut cluster = Cluster::start_with(options).await;
    let servers = addresses(&cluster);
    assert_eq!(servers.len(), 3);
    let revision = cluster.client().list::<Pod>(&Query::all()).await.expect("listed").revision;
    let audit = Audit::default();
    let auditor = tokio::spawn(audit.clone().follow(cluster.client().clone(), revision));

    let mut running = Running { pods: BTreeMap::new() };
    for node in NODES {
        let name = format!("on-{node}");
        cluster.create(pod(&manifest(&name, Some(node)))).await;
        running.add(&cluster, &name).await;
    }
    for server in &servers {
        running.are_reached_through(server).await;
    }

    // Kill each server once, so that the datastore leader is killed too. The others must do all the work in the
    // meantime, and the killed server must work again after its restart.
    for dead in 0..3 {
        cluster.local.daemon(SERVERS[dead]).expect("it runs").kill();
        let name = format!("without-{dead}");
        apply(&cluster, &name).await;
        running.add(&cluster, &name).await;
        for (_, server) in servers.iter().enumerate().filter(|(index, _)| *index != dead) {
            running.are_reached_through(server).await;
        }

        running.are_untouched(&cluster).await;
        cluster.local.restart(SERVERS[dead]).expect("started again");
        running.are_reached_through(&servers[dead]).await;
        until_nodes_are_ready(&cluster).await;
    }

    // Suspend one server. Its agents and clients must switch to another, and it must do no harm when it resumes.
    let since = Instant::now();
    cluster.local.daemon(SERVERS[0]).expect("it runs").pause(true);
    for server in &servers[1..] {
        running.are_reached_through(server).await;
    }
    eprintln!("all pods are reached {:.1} s after a server was stopped", since.elapsed().as_secs_f64());
    apply(&cluster, "meanwhile").await;
    running.add(&cluster, "meanwhile").await;
    // Wait until everything that the suspended server knows about the nodes is older than the grace period.
    tokio::time::sleep((GRACE * 3 / 2).saturating_sub(since.elapsed())).await;
    cluster.local.daemon(SERVERS[0]).expect("it runs").pause(false);
    running.are_reached_through(&servers[0]).await;
    until_nodes_are_ready(&cluster).await;
    running.are_untouched(&cluster).await;

    // The audit's watch may have been on the suspended server, and then lags behind.
    let has_seen_all = || audit.0.lock().expect("no panic").len() >= running.pods.len();
    wait::until_true("the audit to see all pods", || has_seen_all() || auditor.is_finished()).await;
    let bound = audit.0.lock().expect("no panic").clone();
    for (pod, _) in running.pods.values() {
        let nodes = bound.get(pod.uid()).map(Vec::as_slice);
        assert_eq!(nodes, Some(&[pod.node_name().expect("bound").to_owned()][..]), "{} is bound once", pod.name());
    }
    assert_eq!(bound.len(), running.pods.len());
    assert!(!auditor.is_finished(), "the audit found nothing wrong");
    auditor.abort();
    for name in running.pods.keys() {
        cluster.delete_completely(name).await;
    }
    kept_logs_are_reached_through_each_server(&mut cluster, running.pods.len()).await;
    cluster.local.stop().expect("taken down");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_binary_rejects_an_invalid_server_list() {
    let list = "http://127.0.0.1:7650,http://127.0.0.1:0";
    let want = "server address \"http://127.0.0.1:0\": the port is not between 1 and 65535";
    for (program, arguments) in
        [("minictl", &["get", "pods"][..]), ("minipod-scheduler", &[]), ("minipod-nodeagent", &[])]
    {
        let mut command = std::process::Command::new(bin_dir().join(program));
        command.args(arguments).arg(format!("--server={list}")).stdin(std::process::Stdio::null());
        let output = command.output().expect("it starts");
        let error_text = text(&output.stderr);
        assert!(!output.status.success() && error_text.contains(want), "{program}: {error_text}");
    }
}
