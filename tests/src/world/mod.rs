//! An encrypted cluster across a simulated wide-area network (WAN). Each machine is at its own site: at a hosting
//! provider, behind NAT, or IPv6-only. [`internet`] simulates the network between them. The nodes join with a token and
//! are not told their addresses.
//!
//! The test itself runs on the API server's machine, so the cluster's client and minictl work as usual.

pub mod internet;

use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use minictl_machine::local::{DaemonCommand, LocalCluster, NodeOptions, Options};
use minipod_client::Query;
use minipod_proto::Resource;
use minipod_proto::encryption::RELAY_LABEL;
use minipod_proto::v1::node_path::State;
use minipod_proto::v1::{EncryptionStage, Node, Pod};
use tokio::runtime::Runtime;

use crate::cluster::{Cluster, bin_dir, images, text};
use crate::netns::Netns;
use crate::wait;
use internet::{Internet, Site};

/// The nodes that forward packets between nodes without a direct path. The first is a relay because it runs the API
/// server, and the second because of its label.
pub const RELAYS: [Site; 2] = [Site::Hub, Site::Rented];
/// Shorter than [`wait::WAIT_TIMEOUT`], because the test continues after a subtest fails.
const PART_TIMEOUT: Duration = Duration::from_secs(90);
/// The name of the API server's daemon.
const API_SERVER: &str = "apiserver";
/// Prints a machine's addresses, rules and routes.
const SHOW_NETWORK: &str = "ip -brief address; ip -4 rule; ip -4 route show table all | grep -v 'table local'";
/// A shell expression for a machine's WireGuard device name. All machines see the sockets of every wireguard-go.
pub const DEVICE: &str = "\"$(ip -brief link | grep -o '^mpw[0-9a-f]*')\"";

/// The cluster and its network.
pub struct WanCluster {
    /// The cluster. It has a machine for each site, and an agent runs on those of the `members`.
    pub cluster: Cluster,
    /// The sites whose nodes have joined.
    pub members: Vec<Site>,
    runtime: Runtime,
    failures: Vec<String>,
}

impl WanCluster {
    /// Starts a cluster with the [`RELAYS`] and the nodes of these sites, and calls `test` when all paths work.
    ///
    /// # Panics
    /// When the cluster does not start, or the test or one of its subtests fails.
    pub fn run(sites: &[Site], test: fn(&mut WanCluster)) {
        let mut world = WanCluster::build();
        let hub = world.internet().machine(Site::Hub);
        hub.within(|| {
            world.part("the start", |world| world.begin(sites));
            if world.failures.is_empty() {
                world.part("the test", test);
            }
        });
        assert!(world.failures.is_empty(), "these parts have failed:\n\n{}", world.failures.join("\n\n"));
        world.cluster.local.stop().expect("taken down");
    }

    /// Runs a subtest. On failure, prints the network state and lets the test continue.
    pub fn part(&mut self, name: &str, part: impl FnOnce(&mut WanCluster)) {
        let start = Instant::now();
        let outcome = catch_unwind(AssertUnwindSafe(|| part(self)));
        eprintln!("{name}: {} after {:.1?}", if outcome.is_ok() { "ended" } else { "FAILED" }, start.elapsed());
        if let Err(panic) = outcome {
            let cause = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
            self.failures.push(format!("{name}: {}", cause.unwrap_or_default()));
            self.print_state();
        }
    }

    /// Reuses an ordinary cluster's namespaces, command lines and teardown, but discards its data.
    fn build() -> WanCluster {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.expect("a runtime");
        let nodes = Site::ALL.map(|site| NodeOptions::with_memory(site.name(), "1Gi"));
        let started = runtime.block_on(LocalCluster::start(Options::new(bin_dir(), nodes.into())));
        let mut local = started.unwrap_or_else(|error| panic!("start the cluster: {error}"));
        for (_, daemon) in local.daemons() {
            daemon.kill();
            fs::write(daemon.log(), "").expect("an empty log");
        }
        for site in Site::ALL {
            local.power_off(site.name()).expect("switched off");
            fs::remove_dir_all(local.names().node_data_dir(site as usize)).expect("the node's data");
        }

        fs::remove_dir_all(local.names().data().join("store")).expect("the datastore");
        let world = WanCluster { cluster: Cluster { local }, members: Vec::new(), runtime, failures: Vec::new() };
        world.internet().create();

        // The runtime's only worker opens the connections for the cluster's client.
        let hub = world.internet().machine(Site::Hub);
        world.block_on(world.runtime.spawn(async move { hub.enter() })).expect("the worker is at the hub");
        world
    }

    fn begin(&mut self, sites: &[Site]) {
        fs::create_dir(self.shared_dir()).expect("a directory");
        self.launch(API_SERVER).set_flag("secure-listen", Some("[::]:6443"));
        self.launch(API_SERVER).arguments.push("--ipv6".to_owned());
        self.launch("scheduler-0").set_flag("server", Some("https://127.0.0.1:6443"));
        self.restart(API_SERVER);
        self.restart("scheduler-0");
        until("the API server", || self.try_minictl("get serviceaccount default"));
        self.minictl("network encrypt");
        self.join(&RELAYS);
        self.minictl(&format!("label node {} {RELAY_LABEL}=true", Site::Rented.name()));
        self.join(sites);
        self.until_paths_work();
    }

    /// Lets the machines of these sites join at the same time, and starts a [server](WanCluster::start_server) on each.
    ///
    /// # Panics
    /// When a node or its pod does not become ready.
    pub fn join(&mut self, sites: &[Site]) {
        self.join_unlabelled(sites);

        // Beside a home, the public machines would publish nothing.
        for site in self.members.clone() {
            if !self.node(site).is_ok_and(|node| minipod_proto::publishing::is_public(&node)) {
                continue;
            }
            self.minictl(&format!("label node {} --overwrite minipod.dev/publish=all", site.name()));
        }
    }

    /// As [`WanCluster::join`], but leaves the public nodes' policy for published ports to the cluster.
    ///
    /// # Panics
    /// When a node or its pod does not become ready.
    pub fn join_unlabelled(&mut self, sites: &[Site]) {
        if sites.is_empty() {
            return;
        }

        let token = self.minictl(&format!("token create --uses={}", sites.len()));
        let no_nameservers = self.cluster.local.names().data().join("resolv.conf");
        fs::write(&no_nameservers, "").expect("written");
        for &site in sites {
            let launch = self.launch(site.name());
            for flag in ["server", "kubeconfig", "node-ip"] {
                launch.set_flag(flag, None);
            }
            launch.set_flag("join", Some(token.trim()));
            launch.set_flag("resolv-conf", Some(&no_nameservers.to_string_lossy()));
            self.restart(site.name());
            self.members.push(site);
        }

        for &site in sites {
            let name = site.name();
            until(&format!("node {name} to be ready"), || {
                let node = self.node(site)?;
                if node.is_ready() { Ok(()) } else { Err(format!("{:?}", node.status().conditions)) }
            });
            for archive in images() {
                self.minictl(&format!("image load {} --node {name}", archive.display()));
            }
            self.start_server(&pod_of(site), site, false);
        }

        for &site in sites {
            self.pod(&pod_of(site));
        }
    }

    /// Creates a pod with the label `name`. It serves the files of [`WanCluster::shared_dir`] on TCP port 8080, and
    /// appends everything received on UDP port 9000 to the file `heard` there.
    pub fn start_server(&self, name: &str, site: Site, has_host_network: bool) {
        let node = site.name();
        let dir = self.shared_dir().display().to_string();
        self.create(&format!(
            "{{apiVersion: v1, kind: Pod, metadata: {{name: {name}, labels: {{name: {name}}}}}, spec: {{
              nodeName: {node}, hostNetwork: {has_host_network}, terminationGracePeriodSeconds: 0,
              volumes: [{{name: shared, hostPath: {{path: {dir}}}}}],
              containers: [{{name: main, image: minipod.local/toolbox, imagePullPolicy: Never,
                command: [sh, -c, '/bin/nc -dulk 9000 >>/shared/heard & exec httpd -f -p 8080 -h /shared'],
                volumeMounts: [{{name: shared, mountPath: /shared}}]}}]}}}}"
        ));
    }

    /// A directory that the test shares with the pods of all nodes.
    #[must_use]
    pub fn shared_dir(&self) -> PathBuf {
        self.cluster.local.names().data().join("shared")
    }

    /// The network between the machines.
    #[must_use]
    pub fn internet(&self) -> Internet<'_> {
        Internet(self.cluster.local.names())
    }

    /// Restarts a daemon, killing it first if it is running.
    ///
    /// # Panics
    /// When the daemon does not start.
    pub fn restart(&mut self, daemon: &str) {
        self.cluster.local.restart(daemon).unwrap_or_else(|error| panic!("start {daemon}: {error}"));
    }

    /// Cuts the power of a machine other than `Hub`, and boots it. Only its disk keeps its state.
    ///
    /// # Panics
    /// When that fails.
    pub fn reboot(&mut self, site: Site) {
        self.reboot_with(site, |_| ());
    }

    /// As [`WanCluster::reboot`], but calls `prepare` with the machine's new namespace before the agent starts.
    ///
    /// # Panics
    /// When the machine does not boot.
    pub fn reboot_with<T>(&mut self, site: Site, prepare: impl FnOnce(&Netns) -> T) -> T {
        self.internet().machine(site).run("ip link delete wan");
        self.cluster.local.power_off(site.name()).expect("switched off");
        self.internet().connect_machine(site);

        let prepared = prepare(&self.internet().machine(site));
        self.restart(site.name());
        prepared
    }

    fn launch(&mut self, daemon: &str) -> &mut DaemonCommand {
        self.cluster.local.daemon(daemon).expect("a daemon of the cluster").launch()
    }

    /// Runs a future, such as a function of [`Cluster`].
    pub fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.block_on(future)
    }

    /// Creates the objects of a manifest.
    pub fn create(&self, manifest: &str) {
        self.block_on(self.cluster.create_all(manifest));
    }

    /// Runs minictl, and returns its standard output. Spaces separate the arguments.
    ///
    /// # Errors
    /// When minictl fails. The error includes its output.
    pub fn try_minictl(&self, line: &str) -> Result<String, String> {
        let output = self.cluster.minictl(&Vec::from_iter(line.split(' ')));
        let printed = text(&output.stdout);
        let errors = text(&output.stderr);
        if output.status.success() { Ok(printed) } else { Err(printed + &errors) }
    }

    /// As [`WanCluster::try_minictl`], for a command that must succeed.
    ///
    /// # Panics
    /// When minictl fails.
    pub fn minictl(&self, line: &str) -> String {
        self.try_minictl(line).unwrap_or_else(|output| panic!("minictl {line}: {output}"))
    }

    /// The node of a site.
    ///
    /// # Errors
    /// When the node cannot be read.
    pub fn node(&self, site: Site) -> Result<Node, String> {
        self.block_on(self.cluster.client().get("", site.name())).map_err(|error| error.to_string())
    }

    /// Waits until a pod runs. Returns its address and its network namespace.
    pub fn pod(&self, name: &str) -> (String, Netns) {
        until(&format!("pod {name} to run"), || {
            let pod: Pod = self.block_on(self.cluster.pod(name))?;
            if !pod.condition_true("Ready") {
                return Err(format!("{:?}", pod.status()));
            }
            Ok((pod.status().pod_ip.clone(), Netns::of_pod(&pod)?))
        })
    }

    /// Waits until encryption is on everywhere, all node-to-node paths work, and relays are used exactly where needed.
    pub fn until_paths_work(&self) {
        until("the best paths", || {
            let listed = self.block_on(self.cluster.client().list::<Node>(&Query::all()));
            let nodes = listed.map_err(|error| error.to_string())?.items;
            self.members.iter().try_for_each(|&site| {
                let node = nodes.iter().find(|node| node.name() == site.name());
                self.check_paths(site, node.ok_or_else(|| format!("node {} is missing", site.name()))?)
            })
        });
    }

    fn check_paths(&self, site: Site, node: &Node) -> Result<(), String> {
        let paths = node.network().map_or(&[][..], |network| &network.paths);
        let mut relayed = Vec::from_iter(paths.iter().filter(|path| !path.relay.is_empty()).map(|path| &*path.node));
        let mut wanted =
            Vec::from_iter(self.members.iter().filter(|other| site.needs_relay_to(**other)).map(|other| other.name()));
        relayed.sort_unstable();
        wanted.sort_unstable();

        let works = node.is_ready() && paths.iter().all(|path| path.state() == State::Works);
        if works && node.encryption_stage() == EncryptionStage::On && relayed == wanted {
            return Ok(());
        }
        Err(format!("node {} should be ready, with relays to {wanted:?} only: {:?}", site.name(), node.network()))
    }

    fn print_state(&mut self) {
        for line in ["network status", "get nodes -o wide", "get pods -o wide"] {
            eprintln!("--- minictl {line}\n{}", self.try_minictl(line).unwrap_or_else(|output| output));
        }
        for (name, daemon) in self.cluster.local.daemons() {
            eprintln!("--- the log of {name}\n{}", daemon.tail());
        }

        for &site in &self.members {
            let script = format!("{SHOW_NETWORK}; nft list tables; wg show {DEVICE}");
            let shown = self.internet().machine(site).try_run(&script).unwrap_or_else(|output| output);
            eprintln!("--- the network of {}\n{shown}", site.name());
        }
    }
}

/// The name of the server pod that each node gets when it joins.
#[must_use]
pub fn pod_of(site: Site) -> String {
    format!("pod-{}", site as u8)
}

/// As [`wait::blocking`], with the shorter timeout of a subtest.
pub fn until<T>(what: &str, attempt: impl FnMut() -> Result<T, String>) -> T {
    wait::at_most(PART_TIMEOUT, what, attempt)
}
