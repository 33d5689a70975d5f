//! A running cluster on this machine: starts its daemons in order, and restarts or stops them. Its `ClusterSlot` is a
//! locked cluster number, from which its names, addresses and directories are derived. The optional *uplink* gives the
//! nodes NAT access to outside networks. Without it, the cluster is isolated.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use minictl_core::local_clusters::SitePorts;
use minipod_client::{Client, ClientError, Credentials, Options as ClientOptions, Query};
use minipod_identity::user::{MASTERS, NODES, SCHEDULER, User};
use minipod_proto::conditions::KERNEL_UNUSABLE;
use minipod_proto::v1::Node;
use minipod_proto::{Kind, Resource, unwritable};

use super::allocation::allocate;
use super::error::LocalError;
use super::options::{Options, Store};
use super::pki::{self, LocalPki};
use super::process::{self, Daemon, DaemonCommand};
use super::remove::{power_off, remove};
use super::saved::SavedCluster;
use super::servers::{self, ServerAddresses};
use super::slot::ClusterSlot;
use super::uplink::{self, Nameservers};
use super::{directories, isolation, network, site_ports};

/// How long the nodes may take to become ready. An emulated machine can need most of a minute.
const START_TIMEOUT: Duration = Duration::from_secs(180);
/// How often to check whether the nodes are ready.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// One object (kind, namespace, name) from each API server task that populates a new cluster.
const FIRST_OBJECTS: [(Kind, &str, &str); 4] = [
    (Kind::Service, "default", "kubernetes"),
    (Kind::ServiceAccount, "default", "default"),
    (Kind::ConfigMap, "default", "kube-root-ca.crt"),
    (Kind::ClusterRole, "", "view"),
];
/// Waiting does not help a node that is not ready for one of these reasons.
const FINAL_REASONS: [&str; 3] = [KERNEL_UNUSABLE, "CgroupsUnusable", unwritable::REASON];
/// These reasons mean that the kernel lacks a feature of nftables, if they outlast [`RULES_TIMEOUT`].
const RULES_REASONS: [&str; 3] = ["PacketRulesFailed", "ServiceRulesFailed", "PolicyRulesFailed"];
/// An agent retries its firewall rules at least every 10 s.
const RULES_TIMEOUT: Duration = Duration::from_secs(30);

/// The objects that a starting cluster waits for.
#[derive(Default)]
struct Missing {
    names: Vec<String>,
    /// Whether one of them will not come.
    is_final: bool,
}

/// A running cluster. Dropping this value removes the cluster, unless [`keep`](LocalCluster::keep) was called.
#[derive(Debug)]
pub struct LocalCluster {
    slot: ClusterSlot,
    /// False after the cluster was detached or removed.
    is_owned: bool,
    options: Options,
    /// The daemons by name, as in [`LocalCluster::daemon`].
    daemons: BTreeMap<String, Daemon>,
    server: String,
    /// The URLs of the API servers' plaintext and TLS ports.
    all_urls: Vec<String>,
    client: Client,
    /// The DNS servers of the nodes. `None` without [`Options::has_uplink`].
    nameservers: Option<Nameservers>,
    warnings: Vec<String>,
}

impl LocalCluster {
    /// Starts the cluster and waits until all nodes are ready.
    ///
    /// # Errors
    /// When the cluster cannot be set up, for example because a binary is missing or a daemon does not start. For a
    /// missing binary, the error says what to install. The parts that were already started are removed.
    pub async fn start(options: Options) -> Result<LocalCluster, LocalError> {
        let etcd = match options.store {
            Store::Etcd => Some(process::find("etcd").ok_or(LocalError::NotInstalled("etcd", "etcd-server"))?),
            Store::Embedded => None,
        };

        if !options.is_on_loopback && !directories::is_root() {
            return Err(LocalError::NotRoot);
        }

        let slot = allocate(&options.name)?;
        let own_host = if options.is_on_loopback { Ipv4Addr::LOCALHOST } else { slot.gateway() };
        let host = |index| options.machine_of_server(index).map_or(own_host, |machine| slot.node_ip(machine));
        let servers = match SavedCluster::read(slot.number()) {
            Some(saved) if saved.shape == options.shape() => saved.servers,
            Some(SavedCluster { name, shape, .. }) => {
                return remove(&slot).and(Err(LocalError::FlagsMismatch { name, shape }));
            }
            None => servers::choose_addresses(host, options.apiservers)?,
        };
        let addresses: Vec<String> = servers.iter().map(ServerAddresses::url).collect();
        let server = addresses.join(",");
        let client = connect(&server, None)?;
        let nameservers = options.has_uplink.then(|| Nameservers::of_machine(slot.gateway()));
        let number = slot.number();
        let daemons = BTreeMap::new();
        let warnings = Vec::new();
        let all_urls = addresses.into_iter().chain(servers.iter().map(ServerAddresses::secure_url)).collect();
        let mut cluster =
            LocalCluster { slot, is_owned: true, options, daemons, server, all_urls, client, nameservers, warnings };
        cluster.start_all(etcd, &servers).await?;
        if cluster.options.keeps_data {
            SavedCluster { name: cluster.options.name.clone(), shape: cluster.options.shape(), servers }
                .write(number)?;
        }

        Ok(cluster)
    }

    async fn start_all(&mut self, etcd: Option<PathBuf>, servers: &[ServerAddresses]) -> Result<(), LocalError> {
        if !self.options.is_on_loopback {
            network::create(&self.slot, self.options.machines())?;
        }
        if self.options.is_isolated() {
            isolation::create(&self.slot, self.options.nodes.len())?;
        }

        let etcd = etcd.map(|etcd| self.start_etcd(&etcd)).transpose()?;
        let secure = servers.iter().map(ServerAddresses::secure_url).collect();
        let pki = LocalPki::create(&self.slot.data().join("certs"), &servers::peers(servers), secure)?;
        let admin = self.admin_kubeconfig();
        pki.write(&admin, "admin", MASTERS)?;
        if self.options.has_servers_apart || self.options.is_on_loopback {
            self.server = pki.servers().join(",");
            self.client = connect(&self.server, Some(pki::credentials(&admin)?))?;
        }

        for (index, server) in servers.iter().enumerate() {
            let slot = &self.slot;
            let own = &self.options.apiserver_flags;
            let mut arguments = servers::arguments(server, servers, etcd.as_deref(), &slot.data());
            arguments.push(format!("--cluster-cidr={}", slot.cluster_cidr()));
            arguments.extend(pki.apiserver_flags());
            arguments.extend(own.iter().cloned());
            self.spawn(&server.name, "minipod-apiserver", &arguments, self.options.machine_of_server(index))?;
        }

        for index in 0..self.options.schedulers {
            self.start_scheduler(index, &pki)?;
        }
        for index in 0..self.options.nodes.len() {
            self.start_agent(index, &pki)?;
        }

        // Creating the uplink takes some milliseconds. It comes last, so that the daemons start up in the meantime.
        if let Some(nameservers) = &self.nameservers
            && let Err(error) = uplink::create(&self.slot, self.options.nodes.len(), nameservers)
        {
            self.warnings.push(format!("the nodes reach no registry: {error}"));
        }

        self.wait_ready().await
    }

    fn start_etcd(&mut self, etcd: &Path) -> Result<String, LocalError> {
        let client_port = process::free_port()?;
        let peer_port = process::free_port()?;
        let host = if self.options.has_servers_apart { self.slot.gateway() } else { Ipv4Addr::LOCALHOST };
        let client_url = format!("http://{host}:{client_port}");
        let peer_url = format!("http://127.0.0.1:{peer_port}");
        let arguments = [
            format!("--data-dir={}", self.slot.data().join("etcd").display()),
            format!("--listen-client-urls={client_url}"),
            format!("--advertise-client-urls={client_url}"),
            format!("--listen-peer-urls={peer_url}"),
            format!("--initial-advertise-peer-urls={peer_url}"),
            format!("--initial-cluster=default={peer_url}"),
            "--logger=zap".to_owned(),
            "--log-level=warn".to_owned(),
        ];
        self.spawn_program("etcd", etcd, &arguments, None)?;
        Ok(format!("etcd://{host}:{client_port}"))
    }

    fn start_scheduler(&mut self, index: usize, pki: &LocalPki) -> Result<(), LocalError> {
        let name = format!("scheduler-{index}");
        let kubeconfig = self.slot.data().join(format!("{name}.conf"));
        pki.write(&kubeconfig, SCHEDULER, "")?;

        // Each scheduler gets a different API server first in its list, so that the schedulers spread over the API
        // servers.
        let mut addresses = pki.servers().to_vec();
        let first = index % addresses.len().max(1);
        addresses.rotate_left(first);
        let arguments = [format!("--server={}", addresses.join(",")), format!("--kubeconfig={}", kubeconfig.display())];
        self.spawn(&name, "minipod-scheduler", &arguments, None)
    }

    fn start_agent(&mut self, index: usize, pki: &LocalPki) -> Result<(), LocalError> {
        let slot = &self.slot;
        let node = self.options.nodes[index].clone();
        let kubeconfig = slot.data().join(format!("agent-{index}.conf"));
        pki.write(&kubeconfig, &User::node(&node.name).name, NODES)?;
        let mut arguments = vec![
            format!("--server={}", pki.servers().join(",")),
            format!("--kubeconfig={}", kubeconfig.display()),
            format!("--name={}", node.name),
            format!("--run-dir={}", slot.node_run_dir(index).display()),
            format!("--data-dir={}", slot.node_data_dir(index).display()),
            format!("--cgroup-root={}", slot.node_cgroup(index)),
            format!("--bridge={}", slot.node_bridge(index)),
            // The nodes share their disk with everything else on this machine, so a full disk must not evict their
            // pods.
            "--eviction-hard=memory.available<50Mi".to_owned(),
            "--image-gc-high-threshold=100".to_owned(),
            format!("--node-ip={}", slot.node_ip(index)),
            format!("--pod-user-ids={}", slot.node_pod_user_ids(index, self.options.nodes.len())?),
        ];
        if !node.allocatable.is_empty() {
            arguments.push(format!("--allocatable={}", node.allocatable));
        }

        if let Some(text) = self.nameservers.as_ref().and_then(Nameservers::for_pods) {
            let file = slot.run().join(format!("resolv-{index}.conf"));
            std::fs::write(&file, text).map_err(LocalError::file("write", &file))?;
            arguments.push(format!("--resolv-conf={}", file.display()));
        } else if self.options.is_isolated() {
            arguments.push(isolation::AGENT_FLAG.to_owned());
        }

        // The node agent rejects these flags if they are given twice.
        arguments.retain(|own| !node.flags.iter().any(|flag| option_name(flag) == option_name(own)));
        if let Some(port) = self.options.registry_port {
            let registry = format!("{}:{port}", slot.gateway());
            arguments.push(format!("--registry-http={registry}"));
            arguments.push(format!("--registry-mirror=minipod.local={registry}"));
        }

        arguments.extend(node.flags.iter().cloned());
        self.spawn(&node.name, "minipod-nodeagent", &arguments, Some(index))
    }

    fn spawn(
        &mut self,
        name: &str,
        binary: &str,
        arguments: &[String],
        machine: Option<usize>,
    ) -> Result<(), LocalError> {
        let (program, first) = process::find_daemon(&self.options.bin_dir, binary)?;
        self.spawn_program(name, &program, &[&first, arguments].concat(), machine)
    }

    fn spawn_program(
        &mut self,
        name: &str,
        program: &Path,
        arguments: &[String],
        machine: Option<usize>,
    ) -> Result<(), LocalError> {
        let slot = &self.slot;
        let node = machine.and_then(|index| self.options.nodes.get(index));
        let own_variables = node.into_iter().flat_map(|node| &node.environment);
        // systemd-creds would otherwise leave a key on the machine.
        let host_key = ("SYSTEMD_CREDENTIAL_SECRET".to_owned(), format!("{}/credential.secret", slot.data().display()));
        let mut launch = DaemonCommand {
            program: program.to_owned(),
            arguments: arguments.to_vec(),
            environment: self.options.environment.iter().chain(own_variables).cloned().chain([host_key]).collect(),
            hidden_variables: &[],
            group: None,
            netns: machine.map(|index| slot.netns_path(index)),
            log: slot.data().join(format!("{name}.log")),
        };
        if self.options.is_isolated() {
            isolation::confine(slot, &mut launch);
        }

        let daemon = launch.start()?;
        slot.record_pid(daemon.pid(), daemon.start_ticks())?;
        self.daemons.insert(name.to_owned(), daemon);
        Ok(())
    }

    /// Opens two loopback ports that forward to the nodes' ingress proxies. `bin_dir` contains the minictl binary.
    ///
    /// # Errors
    /// When no port is free, or the process that serves the ports cannot be started.
    pub fn open_site_ports(&self, bin_dir: &Path) -> Result<SitePorts, LocalError> {
        site_ports::open(&self.slot, self.options.nodes.len(), self.all_urls.clone(), bin_dir)
    }

    /// Restarts a daemon with the same options. Kills it first if it is still running.
    ///
    /// # Errors
    /// When there is no daemon with this name, or it cannot be started.
    pub fn restart(&mut self, name: &str) -> Result<(), LocalError> {
        let daemon = self.daemons.get_mut(name).ok_or_else(|| LocalError::NoSuchDaemon(name.to_owned()))?;
        daemon.kill();
        *daemon = daemon.launch().start()?;
        let pid = daemon.pid();
        let start_ticks = daemon.start_ticks();
        self.slot.record_pid(pid, start_ticks)
    }

    /// Simulates a power cut on a node: kills the agent and all pods, and keeps only the data directory.
    /// [`restart`](LocalCluster::restart) switches the node on again.
    ///
    /// # Errors
    /// When there is no such node, or a part of it cannot be removed.
    pub fn power_off(&mut self, node: &str) -> Result<(), LocalError> {
        let index = self.options.nodes.iter().position(|known| known.name == node);
        let (index, agent) =
            index.zip(self.daemons.get_mut(node)).ok_or_else(|| LocalError::NoSuchDaemon(node.to_owned()))?;
        agent.kill();
        power_off(&self.slot, index)?;
        if self.options.is_isolated() {
            isolation::prepare_node(&self.slot, index)?;
        }
        Ok(())
    }

    async fn wait_ready(&mut self) -> Result<(), LocalError> {
        let start = Instant::now();
        loop {
            self.check_alive()?;
            let missing = if self.options.is_on_loopback {
                self.missing_objects().await
            } else {
                self.unready_nodes(start.elapsed()).await
            };
            let (state, is_final) = match missing {
                Ok(missing) if missing.names.is_empty() => return Ok(()),
                Ok(missing) => (format!("not ready: {}", missing.names.join(", ")), missing.is_final),
                Err(error) => (error.to_string(), false),
            };
            if is_final || start.elapsed() > START_TIMEOUT {
                return Err(LocalError::NotReady { seconds: start.elapsed().as_secs(), state, logs: self.slot.data() });
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// The built-in objects that do not exist yet. Without nodes to wait for, the API would be usable before they are
    /// created, and a test must not observe that state.
    async fn missing_objects(&self) -> Result<Missing, ClientError> {
        let mut missing = Missing::default();
        for (kind, namespace, name) in FIRST_OBJECTS {
            match self.client.get_object(kind, namespace, name).await {
                Err(ClientError::NotFound { .. }) => missing.names.push(format!("{}/{name}", kind.plural())),
                found => drop(found?),
            }
        }
        Ok(missing)
    }

    async fn unready_nodes(&self, waited: Duration) -> Result<Missing, ClientError> {
        // A node is still stored as it was in the last run. Only a response shows that its agent has registered.
        let mut silent = Vec::new();
        if self.options.keeps_data {
            let responses = self.client.list_images(Vec::new()).await?.nodes.into_iter();
            silent.extend(responses.filter(|response| !response.error.is_empty()).map(|response| response.node));
        }

        let listed = self.client.list::<Node>(&Query::all()).await?.items;
        let mut missing = Missing::default();
        for name in self.options.nodes.iter().map(|node| &node.name) {
            let node = listed.iter().find(|node| node.name() == name && !silent.contains(name));
            // A node that waits for `minictl node accept` needs the cluster to stay up.
            if node.is_some_and(|node| node.is_ready() || minictl_core::acceptance::is_waiting(node)) {
                continue;
            }

            match node.and_then(|node| node.condition("Ready")) {
                Some(ready) => {
                    missing.names.push(format!("{name} ({})", ready.message));
                    let reason = ready.reason.as_str();
                    missing.is_final |= FINAL_REASONS.contains(&reason);
                    missing.is_final |= RULES_REASONS.contains(&reason) && waited > RULES_TIMEOUT;
                }
                None => missing.names.push(name.clone()),
            }
        }

        Ok(missing)
    }

    /// Fails if a daemon has exited, because the cluster cannot become ready without it.
    fn check_alive(&mut self) -> Result<(), LocalError> {
        for (name, daemon) in &mut self.daemons {
            if let Some(how) = daemon.ended() {
                return Err(LocalError::DaemonExited { name: name.clone(), how, log: daemon.tail() });
            }
        }
        Ok(())
    }

    /// The kubeconfig file with an administrator's credentials for the API servers' TLS ports.
    #[must_use]
    pub fn admin_kubeconfig(&self) -> PathBuf {
        self.slot.data().join("admin.conf")
    }

    /// The URLs of the API servers' plaintext ports, separated by commas as in `MINIPOD_SERVER`. These ports accept
    /// only processes running as root. With [`Options::has_servers_apart`] or [`Options::is_on_loopback`] the result
    /// has the URLs of the TLS ports instead.
    #[must_use]
    pub fn server(&self) -> &str {
        &self.server
    }

    /// A client for the API servers.
    #[must_use]
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// A message for each optional feature that could not be set up, such as the uplink. The cluster runs without these
    /// features.
    #[must_use]
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// The options of the cluster.
    #[must_use]
    pub fn options(&self) -> &Options {
        &self.options
    }

    /// The cluster's number, names and directories.
    #[must_use]
    pub fn names(&self) -> &ClusterSlot {
        &self.slot
    }

    /// A daemon by its name: `etcd`, `apiserver` (or `apiserver-0` and so on if there are several), `scheduler-0`, or a
    /// node's name for its agent.
    pub fn daemon(&mut self, name: &str) -> Option<&mut Daemon> {
        self.daemons.get_mut(name)
    }

    /// All daemons with their names.
    pub fn daemons(&mut self) -> impl Iterator<Item = (&String, &mut Daemon)> {
        self.daemons.iter_mut()
    }

    /// Keeps the cluster running after this value is dropped. `minictl down` stops it.
    ///
    /// # Errors
    /// When the file that marks the cluster as detached cannot be written.
    pub fn keep(mut self) -> Result<(), LocalError> {
        self.is_owned = false;
        self.slot.keep(&self.server)
    }

    /// Removes the cluster: pods, daemons, network and files.
    ///
    /// # Errors
    /// When some parts of the cluster could not be removed.
    pub fn stop(mut self) -> Result<(), LocalError> {
        self.take_down()
    }

    fn take_down(&mut self) -> Result<(), LocalError> {
        if !std::mem::take(&mut self.is_owned) {
            return Ok(());
        }
        // The other daemons use etcd, so etcd gets SIGTERM last. `remove` kills daemons that ignore the signal.
        let (stores, others): (Vec<_>, Vec<_>) = self.daemons.values_mut().partition(|daemon| daemon.is_store());
        others.into_iter().chain(stores).for_each(Daemon::terminate);
        let removed = remove(&self.slot);
        self.daemons.values_mut().for_each(Daemon::reap);
        removed
    }
}

/// The `--NAME` of `--NAME=VALUE`.
fn option_name(option: &str) -> &str {
    option.split_once('=').map_or(option, |(name, _)| name)
}

fn connect(servers: &str, credentials: Option<Credentials>) -> Result<Client, LocalError> {
    let options = ClientOptions { credentials, ..ClientOptions::servers(servers) };
    Client::new(&options).map_err(|error| LocalError::Client(Box::new(error)))
}

impl Drop for LocalCluster {
    fn drop(&mut self) {
        if let Err(error) = self.take_down() {
            eprintln!("the cluster could not be taken down completely: {error}");
        }
    }
}
