//! A chaos test's cluster and its background load. A test consists of *rounds*: it breaks something, and then
//! [`Run::settle`] heals everything and checks the invariants.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use fastrand::Rng;
use minictl_machine::local::{ClusterSlot, Daemon, LocalCluster, NodeOptions, Options};
use minipod_client::{Client, DeleteOptions, Query};
use minipod_proto::v1::Pod;
use minipod_proto::{Resource, node_loss};
use minipod_tests::cluster::{self, Cluster, bin_dir, text};
use minipod_tests::failing_disk::FailingDisk;
use minipod_tests::port::free_port;
use minipod_tests::wait;
use tempfile::TempDir;

use crate::disruptions::Damage;
use crate::invariants::{self, Baseline};
use crate::journal::{Journal, lock};
use crate::load::Load;
use crate::pods::{self, Template};
use crate::programs;

/// The CPU that each node has for pods.
pub const NODE_MILLICORES: i64 = 4_000;

/// The shape of a test's cluster. All timers have their default values.
#[derive(Clone)]
pub struct Setup {
    pub nodes: usize,
    pub servers: usize,
    pub schedulers: usize,
    pub server_flags: &'static [&'static str],
    /// Whether agents and API servers are the builds with failpoints.
    pub has_failpoints: bool,
    /// An environment variable for all agents and API servers.
    pub variable: Option<(&'static str, &'static str)>,
    /// The multiplier for the load's delays.
    pub slowness: u64,
    /// Whether the test is about PVC data. The load then creates no pods, and volume operations can be paused at each
    /// step.
    pub is_for_claims: bool,
    /// Without the load, a test checks no invariants, and cannot call [`Run::settle`].
    pub has_load: bool,
}

impl Setup {
    pub const USUAL: Setup = Setup {
        nodes: 3,
        servers: 3,
        schedulers: 2,
        server_flags: &[],
        has_failpoints: false,
        variable: None,
        slowness: 1,
        is_for_claims: false,
        has_load: true,
    };

    /// The environment variables for all daemons.
    fn environment(&self, steps_dir: &Path) -> Vec<(String, String)> {
        let mut variables: BTreeMap<&str, String> = self.variable.iter().map(|it| (it.0, it.1.to_owned())).collect();
        if self.is_for_claims {
            let others = variables.remove("FAILPOINTS").unwrap_or_default();
            variables.insert("FAILPOINTS", format!("data-steps=return({});{others}", steps_dir.display()));
        }
        variables.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }
}

pub struct Run {
    /// The test's random choices.
    pub rng: Rng,
    pub journal: Arc<Journal>,
    pub load: Arc<Load>,
    /// The effects of the disruptions. This field comes before the cluster, so that its processes are stopped first.
    pub damage: Damage,
    pub cluster: Cluster,
    pub nodes: Vec<String>,
    pub servers: Vec<String>,
    pub schedulers: Vec<String>,
    /// The pods at the beginning of the round, and those that the round may disturb.
    pub baseline: Baseline,
    /// Holds the files that pause volume operations at their steps.
    pub steps_dir: TempDir,
    /// The disk space that the test's PVCs may reserve.
    pub reserved_kb: u64,
    /// The machines that have a disk of their own, by name.
    pub failing_disks: BTreeMap<String, FailingDisk>,
    has_long_lived_pods: bool,
    last_number: usize,
}

impl Run {
    pub async fn start(setup: &Setup, seed: u64, journal: Arc<Journal>) -> Run {
        let nodes: Vec<String> =
            (b'a'..).take(setup.nodes).map(|letter| format!("node-{}", char::from(letter))).collect();
        let node = |name: &String| NodeOptions {
            name: name.clone(),
            allocatable: format!("cpu={NODE_MILLICORES}m,memory=2Gi"),
            // A container that is killed in many rounds would otherwise wait for up to five minutes.
            flags: vec!["--max-restart-backoff-ms=2000".to_owned()],
            ..NodeOptions::default()
        };

        let steps_dir = tempfile::tempdir().expect("a directory");
        let options = Options {
            apiservers: setup.servers,
            has_servers_apart: true,
            schedulers: setup.schedulers,
            apiserver_flags: setup.server_flags.iter().map(|&flag| flag.to_owned()).collect(),
            environment: setup.environment(steps_dir.path()),
            registry_port: Some(free_port()),
            ..Options::new(
                if setup.has_failpoints { programs::with_failpoints() } else { bin_dir() },
                nodes.iter().map(node).collect(),
            )
        };
        let local = LocalCluster::start(options).await.unwrap_or_else(|error| panic!("start the cluster: {error}"));
        let mut cluster = Cluster { local };
        let mut named = |prefix| {
            cluster.local.daemons().map(|(name, _)| name.clone()).filter(|name| name.starts_with(prefix)).collect()
        };
        let servers = named("apiserver");
        let schedulers = named("scheduler");
        let loaded = cluster.minictl(&["image", "load", &cluster::image("busybox").to_string_lossy()]);
        assert!(loaded.status.success(), "{}", text(&loaded.stderr));

        let mut rng = Rng::with_seed(seed);
        let load = if setup.has_load {
            Load::start(cluster.client(), Arc::clone(&journal), setup.slowness, !setup.is_for_claims, &mut rng).await
        } else {
            Arc::new(Load::idle(cluster.client(), Arc::clone(&journal)))
        };
        let run = Run {
            rng,
            journal,
            load,
            damage: Damage::default(),
            cluster,
            nodes,
            servers,
            schedulers,
            baseline: Baseline::default(),
            steps_dir,
            reserved_kb: 0,
            failing_disks: BTreeMap::new(),
            has_long_lived_pods: !setup.is_for_claims,
            last_number: 0,
        };
        std::fs::create_dir(run.beats_dir()).expect("created");
        run.journal.note(format_args!("the cluster {} is up", run.slot().number()));
        run
    }

    /// Ends the round: heals everything, waits until the cluster has converged, and checks all invariants. The load
    /// pauses during the checks.
    pub async fn settle(&mut self) {
        self.heal();
        let paused = Arc::clone(&self.load.writers).write_owned().await;
        let mut pods = invariants::check(self).await;
        if self.has_long_lived_pods && self.add_long_lived_pods(&pods).await {
            pods = invariants::converged(self).await;
        }
        self.baseline = Baseline::of(self, &pods);
        drop(paused);
    }

    /// Stops the load and deletes all pods, which must leave nothing behind.
    pub async fn empty(&mut self) {
        let _paused = Arc::clone(&self.load.writers).write_owned().await;
        *lock(&self.load.acknowledged_writes) = Default::default();
        self.baseline = Baseline::default();
        for pod in self.pods().await {
            self.delete(pod.name(), None).await;
        }
        invariants::check(self).await;
    }

    /// Ensures that each node has a pod pinned to it and a failover-enabled pod: at the start, and after evictions and
    /// moves. Returns whether a pod was missing.
    async fn add_long_lived_pods(&mut self, pods: &[Pod]) -> bool {
        let mut missing = Vec::new();
        let (failover_pods, others): (Vec<&Pod>, Vec<&Pod>) =
            pods.iter().filter(|pod| pods::is_built_from_template(pod)).partition(|pod| node_loss::wish(pod).is_some());
        let mut surplus: Vec<&Pod> = failover_pods.clone();
        for node in &self.nodes.clone() {
            let pinned_pod = others.iter().find(|pod| pod.name() == pods::pinned_pod_of(node));
            if pinned_pod.is_none_or(|pinned_pod| pinned_pod.is_terminal()) {
                surplus.extend(pinned_pod);
                missing.push(pods::pinned_pod(node));
            }

            if let Some(own) = failover_pods.iter().find(|pod| pod.node_name() == Some(node) && !pod.is_terminal()) {
                surplus.retain(|pod| pod.uid() != own.uid());
            } else {
                missing.push(pods::failover_pod(&format!("mover-{}", self.next_number()), node, &self.beats_dir()));
            }
        }

        for pod in surplus {
            self.delete(pod.name(), None).await;
            self.cluster.until_gone(pod.name()).await;
        }
        if !missing.is_empty() {
            self.apply(&missing.iter().map(Template::manifest).collect::<Vec<_>>()).await;
        }

        !missing.is_empty()
    }

    /// A number that makes a name unique.
    pub fn next_number(&mut self) -> usize {
        self.last_number += 1;
        self.last_number
    }

    pub fn slot(&self) -> &ClusterSlot {
        self.cluster.local.names()
    }

    pub fn client(&self) -> &Client {
        self.cluster.client()
    }

    pub fn daemon(&mut self, name: &str) -> &mut Daemon {
        self.cluster.local.daemon(name).unwrap_or_else(|| panic!("no daemon {name}"))
    }

    /// The number of the network namespace of a node or an API server.
    pub fn machine(&self, name: &str) -> usize {
        self.nodes.iter().chain(&self.servers).position(|known| known == name).unwrap_or_else(|| panic!("no {name}"))
    }

    /// The client that uses only this API server.
    pub fn client_of(&self, server: &str) -> Client {
        self.load.servers[self.machine(server) - self.nodes.len()].clone()
    }

    pub fn any_node(&mut self) -> String {
        self.rng.choice(&self.nodes).expect("a node").clone()
    }

    pub fn any_server(&mut self) -> String {
        self.rng.choice(&self.servers).expect("a server").clone()
    }

    /// The API server that hosts the datastore leader.
    pub async fn leader(&self) -> String {
        self.cluster.store_leader().await
    }

    pub fn beats_dir(&self) -> PathBuf {
        self.slot().data().join("beats")
    }

    /// The directory that a pod mounts at `/marks`, where its containers record their starts.
    pub fn marks_dir(&self, pod: &Pod) -> PathBuf {
        let node = self.slot().node_data_dir(self.machine(pod.node_name().expect("the pod is bound")));
        node.join("pods").join(pod.uid()).join("volumes/marks")
    }

    pub fn marks(&self, pod: &Pod) -> Vec<String> {
        let text = std::fs::read_to_string(self.marks_dir(pod).join("log")).unwrap_or_default();
        // A power cut leaves zeros in place of the marks that were not synced.
        text.replace('\0', "").lines().map(str::to_owned).collect()
    }

    /// Runs minictl until it succeeds, and returns its output.
    pub async fn minictl(&self, arguments: &[&str]) -> String {
        wait::until(&format!("minictl {arguments:?}"), || async {
            let done = self.cluster.minictl(arguments);
            if done.status.success() { Ok(text(&done.stdout)) } else { Err(text(&done.stderr)) }
        })
        .await
    }

    /// Applies the manifests with one command.
    pub async fn apply(&self, manifests: &[String]) {
        let file = self.slot().data().join("applied.yaml");
        std::fs::write(&file, manifests.join("\n---\n")).expect("written");
        self.minictl(&["apply", "-f", &file.to_string_lossy()]).await;
    }

    pub async fn pods(&self) -> Vec<Pod> {
        wait::until("a list of the pods", || async { self.client().list(&Query::all()).await }).await.items
    }

    pub async fn pod(&self, name: &str) -> Pod {
        wait::until(&format!("the pod {name}"), || self.cluster.pod(name)).await
    }

    /// Creates a pod, retrying while the cluster is unavailable.
    pub async fn create(&self, template: &Template) -> Pod {
        wait::until(&format!("the creation of {}", template.name), || async {
            match self.client().create(template.pod()).await {
                Err(error) if error.is_already_exists() => self.client().get("default", &template.name).await,
                created => created,
            }
        })
        .await
    }

    /// Creates a pod and waits until it is ready.
    pub async fn launch(&self, template: &Template) -> Pod {
        self.create(template).await;
        self.cluster.until_phase(&template.name, "Running").await
    }

    pub async fn delete(&self, name: &str, grace_seconds: Option<i64>) {
        let options = DeleteOptions { grace_seconds, ..DeleteOptions::default() };
        wait::until(&format!("the deletion of {name}"), || async {
            let deleted = self.client().delete::<Pod>("default", name, &options).await;
            deleted.map(drop).or_else(|error| if error.is_not_found() { Ok(()) } else { Err(error) })
        })
        .await;
    }

    /// Waits until the load's writer has received two more acknowledgements.
    pub async fn until_writes(&self) {
        let began = Instant::now();
        let before = lock(&self.load.counter).writes;
        wait::until_true("writes to be acknowledged", || lock(&self.load.counter).writes >= before + 2).await;
        self.journal.note(format_args!("two writes took {} ms", began.elapsed().as_millis()));
    }

    /// Waits until the cluster has served a typical user: writes, a new pod on `node`, and an exec in that pod.
    pub async fn until_served(&mut self, node: &str) {
        self.until_writes().await;
        let name = format!("probe-{}", self.next_number());
        self.launch(&Template::new(&name).on(node)).await;
        wait::until(&format!("a program in {name}"), || self.cluster.exec(&name, "app", &["true"])).await;
        self.delete(&name, None).await;
        self.journal.note(format_args!("a new pod has run on {node}"));
    }
}
