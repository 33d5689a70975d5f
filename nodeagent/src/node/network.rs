//! Manages this node's pod network. It opens the network with the pod CIDR, the address range that the API server
//! assigns to the node's pods. It also creates the routes to the pods of other nodes, and repairs the network and the
//! routes when other programs have changed them.

use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use minipod_component_base::ip;
use minipod_fs::replace::{Fsync, ReadableBy, replace};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::encryption::{DampedReport, ReportUrgency, translated_address};
use super::lock;
use super::problems::{Part, Problems};
use crate::net::encryption::{EncryptionReport, Peer, Stage};
use crate::net::{ApiForward, Changes, Cidr, NetConfig, NetError, Network, OtherNode, Reachability};
use crate::report::chain;

/// How long a new pod waits until the agent knows the node's pod CIDR. The API server sends it at the first
/// registration, which normally takes less time than this.
const POD_CIDR_TIMEOUT: Duration = Duration::from_secs(5);
/// How often the agent repairs routes and packet rules. A firewall service that reloads its rules deletes the agent's
/// rules, and a node that could not be reached may be reachable now.
const REPAIR_EVERY: Duration = Duration::from_secs(30);
/// How often the agent repairs them while the packet rules or the WireGuard device fail.
const RETRY_EVERY: Duration = Duration::from_secs(5);
/// The agent waits this long after a change of network interfaces (links) or routes, because more changes follow: an
/// interface that comes up gets its address and its routes.
const SETTLE: Duration = Duration::from_millis(200);
/// The time between two probes of the other nodes. The first value applies while the agent does not know yet how it can
/// reach some of them. The second value applies otherwise.
const PROBE_EVERY: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));
/// A change of paths alone waits this long for the node's status: the first value, and the second for each other node.
const PATHS_DELAY: (Duration, Duration) = (Duration::from_millis(500), Duration::from_millis(10));

/// The other nodes, as an API server has sent them.
#[derive(Debug, Clone, Default)]
pub struct OtherNodes {
    /// The cluster's stage. `None` if the API server knows no stages, so that the node keeps its stage and its peers.
    pub stage: Option<Stage>,
    /// All other nodes.
    pub nodes: Vec<OtherNode>,
    /// The nodes that have a key. Empty in the stage Off.
    pub peers: Vec<Peer>,
}

/// The address ranges that the cluster assigns to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ranges {
    /// The node's pod CIDR.
    pub node: Cidr,
    /// The CIDR of all pods in the cluster. `None` if the API server has an older version and does not send it.
    pub cluster: Option<Cidr>,
}

impl Ranges {
    /// Reads the ranges from the API server's answer. An empty `cluster` means that the API server has sent no cluster
    /// CIDR.
    ///
    /// # Errors
    /// When `node`, or a `cluster` that is not empty, is not a valid CIDR.
    pub fn parse(node: &str, cluster: &str) -> Result<Self, NetError> {
        let cluster = if cluster.is_empty() { None } else { Some(cluster.parse()?) };
        Ok(Self { node: node.parse()?, cluster })
    }
}

/// The format on disk: one range per line.
impl fmt::Display for Ranges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.node)?;
        self.cluster.map_or(Ok(()), |cluster| writeln!(f, "{cluster}"))
    }
}

impl FromStr for Ranges {
    type Err = NetError;

    fn from_str(text: &str) -> Result<Self, NetError> {
        let mut lines = text.lines();
        Self::parse(lines.next().unwrap_or_default(), lines.next().unwrap_or_default())
    }
}

/// The pod network of this node.
#[derive(Debug)]
pub struct NodeNetwork {
    /// The problems that keep the node from being ready. The other parts of the node record theirs here too.
    pub problems: Problems,
    /// The network's settings. The ranges in it are not used.
    config: NetConfig,
    /// The file in which the ranges are saved. So after a restart of the agent, pods can start without an API server.
    file: PathBuf,
    now: watch::Sender<Option<(Cidr, Arc<Network>)>>,
    /// The node's next ranges. They replace the current ranges when no pod has an address in the current pod CIDR any
    /// more. The lock is held while the ranges change, so that two networks are never open at the same time: each would
    /// know only the addresses and ports of its own pods.
    next: tokio::sync::Mutex<Option<Ranges>>,
    /// The address that other nodes use for this node.
    node_ip: Mutex<Option<IpAddr>>,
    /// The rule that forwards the API calls of pods to one API server.
    api: Mutex<Option<ApiForward>>,
    /// The routes to the other nodes. They are kept so that a network that is opened later gets them too.
    nodes: Mutex<Option<Arc<OtherNodes>>>,
    /// The last stage that an API server has named.
    stage: Mutex<Option<Stage>>,
    /// The address from which the API server gets this node's packets, if the machine does not have that address.
    seen_address: Mutex<Option<IpAddr>>,
    encryption: Mutex<DampedReport>,
    /// Held from reading the network's state until it is recorded, so that an older state cannot replace a newer one.
    observing: tokio::sync::Mutex<()>,
    /// Notified when a change of paths waits for the node's status.
    paths_waiting: Notify,
    /// The error of the last change of routes. Empty if that change succeeded.
    route_problem: Mutex<String>,
    /// Why the network could not be opened. Empty if there was no error.
    open_problem: Mutex<String>,
    /// The result of the last probes of other nodes.
    reach: Mutex<Reachability>,
    /// Notified when the state of the network has changed, so that the session sends a new status of the node.
    changed: Notify,
    /// Notified when the list of other nodes has changed.
    nodes_changed: Notify,
}

impl NodeNetwork {
    /// Opens no network yet. `file` is the file in which the ranges are saved. The ranges in `config` are not used.
    #[must_use]
    pub fn new(config: NetConfig, file: PathBuf) -> Self {
        Self {
            problems: Problems::default(),
            node_ip: Mutex::new(config.node_ip),
            api: Mutex::new(config.api),
            config,
            file,
            now: watch::Sender::new(None),
            next: tokio::sync::Mutex::default(),
            nodes: Mutex::default(),
            stage: Mutex::default(),
            seen_address: Mutex::default(),
            encryption: Mutex::default(),
            observing: tokio::sync::Mutex::default(),
            paths_waiting: Notify::new(),
            route_problem: Mutex::default(),
            open_problem: Mutex::default(),
            reach: Mutex::new(Reachability::Unknown),
            changed: Notify::new(),
            nodes_changed: Notify::new(),
        }
    }

    /// The network, if it is open.
    #[must_use]
    pub fn now(&self) -> Option<Arc<Network>> {
        self.now.borrow().as_ref().map(|(_, network)| network.clone())
    }

    /// Whether the network is open and, in a cluster that encrypts, knows the keys of the other nodes.
    #[must_use]
    pub fn is_set_up(&self) -> bool {
        self.now().is_some() && lock(&self.encryption).without_peers.is_none_or(|stage| stage < Stage::Sending)
    }

    /// The network for a pod's sandbox. A pod that has an address keeps it in its next sandbox, even if new pods must
    /// wait for another range.
    ///
    /// # Errors
    /// As [`NodeNetwork::for_new_pod`].
    pub async fn for_pod(&self, uid: &str) -> Result<Arc<Network>, String> {
        match self.now().filter(|network| network.address(uid).is_some()) {
            Some(network) => Ok(network),
            None => self.for_new_pod().await,
        }
    }

    /// The network for a new pod. Waits until the node's pod CIDR is known.
    ///
    /// # Errors
    /// When the pod CIDR is not known in time, because the agent has not reached an API server. Or when the node gets
    /// another pod CIDR and still has pods with addresses in the old one.
    pub async fn for_new_pod(&self) -> Result<Arc<Network>, String> {
        let mut next = self.next.lock().await;
        if let Some(ranges) = *next {
            self.change(&mut next, ranges).await?;
            if next.is_some() {
                return Err(format!(
                    "the node's pod CIDR becomes {} when the last pod of the old one is gone",
                    ranges.node
                ));
            }
        }
        drop(next);
        let mut receiver = self.now.subscribe();
        let known = tokio::time::timeout(POD_CIDR_TIMEOUT, receiver.wait_for(Option::is_some)).await;
        match known {
            Ok(Ok(network)) => Ok(network.as_ref().map(|(_, network)| network.clone()).ok_or("no pod network")?),
            _ => Err("the node has no pod CIDR yet: the API server was not reached".to_owned()),
        }
    }

    /// The ranges that an earlier run of the agent has saved. The agent requests the same pod CIDR from the API server
    /// again.
    #[must_use]
    pub fn saved_ranges(&self) -> Option<Ranges> {
        std::fs::read_to_string(&self.file).ok()?.parse().ok()
    }

    /// Opens the network with the saved ranges, so that pods need no API server.
    pub async fn open_saved(&self) {
        if let Some(ranges) = self.saved_ranges()
            && let Err(error) = self.use_ranges(ranges).await
        {
            tracing::error!(error, "the kept pod CIDR cannot be used");
        }
    }

    /// Uses the ranges that the cluster assigns to this node. The ranges stay the same while the Node object exists.
    /// New ranges mean that the Node object was deleted, and with it the node's pods. The old network stays open until
    /// none of these pods has an address any more.
    ///
    /// # Errors
    /// When the network cannot be set up.
    pub async fn use_ranges(&self, ranges: Ranges) -> Result<(), String> {
        let mut next = self.next.lock().await;
        let result = self.change(&mut next, ranges).await;
        *lock(&self.open_problem) = result.as_ref().err().cloned().unwrap_or_default();
        result
    }

    async fn change(&self, next: &mut Option<Ranges>, ranges: Ranges) -> Result<(), String> {
        let known = self.now.borrow().clone();
        let is_new = match known {
            Some((node, network)) if node == ranges.node => {
                let set = tokio::task::spawn_blocking(move || network.set_cluster(ranges.cluster)).await;
                if let Ok(Err(error)) = set {
                    tracing::warn!(
                        error = chain(&error),
                        "pods' packets within the cluster may not keep their address"
                    );
                }
                false
            }
            Some((node, network)) if !network.is_unused() => {
                tracing::warn!(%node, next = %ranges.node, "the cluster gives this node other addresses; pods of the old ones end first");
                *next = Some(ranges);
                return Ok(());
            }
            _ => true,
        };
        if is_new {
            let config = NetConfig {
                pod_cidr: ranges.node,
                cluster_cidr: ranges.cluster,
                api: self.api(),
                stage: *lock(&self.stage),
                ..self.config.clone()
            };
            let old = self.now();
            let open = move || {
                old.iter().for_each(|old| old.close());
                Network::open(config).map(Arc::new)
            };
            let network = tokio::task::spawn_blocking(open)
                .await
                .map_err(|error| error.to_string())?
                .map_err(|error| format!("set up the pod network: {}", chain(&error)))?;
            self.problems.note(Part::Firewall, network.rules_outcome());
            self.observe(Arc::clone(&network)).await;
            self.now.send_replace(Some((ranges.node, network)));
            self.apply_routes().await;
        }
        *next = None;
        if self.saved_ranges() != Some(ranges)
            && let Err(error) = self.save(ranges)
        {
            // The network works without this file, so a full disk must not prevent it.
            tracing::warn!(file = %self.file.display(), %error, "the pod CIDR is not kept for the next start");
        }
        Ok(())
    }

    fn save(&self, ranges: Ranges) -> std::io::Result<()> {
        let draft = self.file.with_extension("draft");
        replace(&self.file, &draft, ranges.to_string().as_bytes(), ReadableBy::Umask, Fsync::Nothing)
    }

    /// Sets the address with which this node registers. It takes effect with the next [`NodeNetwork::use_routes`].
    pub fn set_node_ip(&self, node_ip: IpAddr) {
        *lock(&self.node_ip) = Some(node_ip);
    }

    /// Where the node forwards the API calls of pods. `None` if the agent knows no API server with a TLS port.
    #[must_use]
    pub fn api(&self) -> Option<ApiForward> {
        *lock(&self.api)
    }

    /// Sets where the node forwards the API calls of pods. This also applies to a network that is opened later.
    pub async fn use_api(&self, api: Option<ApiForward>) {
        let _no_other_network = self.next.lock().await;
        *lock(&self.api) = api;
        let Some(network) = self.now() else { return };
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || network.set_api(api)).await {
            tracing::warn!(error = chain(&error), "pods may not reach the API");
        }
    }

    /// Takes the stage that a registration has brought. It also applies to a network that is opened later.
    pub async fn use_stage(&self, stage: Stage) {
        let _no_other_network = self.next.lock().await;
        *lock(&self.stage) = Some(stage);
        lock(&self.encryption).note_registration(stage);
        let is_new = lock(&self.encryption).latest.wanted != stage;
        if let Some(network) = self.now().filter(|_| is_new) {
            self.perform(network, move |network| network.set_stage(stage)).await;
        }
    }

    /// Takes the API server's view of this node. `seen_address` is the address that the node's packets come from.
    pub async fn use_nat(&self, is_behind_nat: bool, seen_address: Option<IpAddr>) {
        *lock(&self.seen_address) = seen_address.filter(|seen| !ip::is_own(*seen));
        let Some(network) = self.now() else { return };
        // An error means that the agent is ending.
        let _ = tokio::task::spawn_blocking(move || network.set_behind_nat(is_behind_nat)).await;
    }

    /// Makes the routes to the other nodes' pods.
    pub async fn use_routes(&self, others: OtherNodes) {
        if others.stage.is_some() {
            *lock(&self.stage) = others.stage;
        }
        *lock(&self.nodes) = Some(Arc::new(others));
        self.apply_routes().await;
        if lock(&self.encryption).without_peers.take().is_some() {
            lock(&self.encryption).show_latest();
            self.changed.notify_one();
        }
    }

    async fn apply_routes(&self) {
        let others = lock(&self.nodes).clone();
        let (Some(network), Some(others)) = (self.now(), others) else { return };
        // A registration may have brought a newer stage than the routes.
        let stage = others.stage.and(*lock(&self.stage));
        let node_ip = *lock(&self.node_ip);
        let set = move |network: &Network| {
            network.set_node_ip(node_ip);
            network.set_nodes(stage, &others.nodes, &others.peers)
        };
        self.perform(network, set).await;
        self.nodes_changed.notify_one();
    }

    /// Runs `work`, which changes the routes, and records its result and the network's new state.
    async fn perform(
        &self,
        network: Arc<Network>,
        work: impl FnOnce(&Network) -> Result<(), NetError> + Send + 'static,
    ) {
        let done = tokio::task::spawn_blocking(move || (work(&network), network)).await;
        // An error means that the agent is ending.
        let Ok((outcome, network)) = done else { return };
        self.note_routes(outcome);
        self.observe(network).await;
    }

    /// Records whether other nodes can be reached, and the state of the encryption.
    async fn observe(&self, network: Arc<Network>) {
        let _in_order = self.observing.lock().await;
        let read = tokio::task::spawn_blocking(move || (network.reachability(), network.encryption())).await;
        // An error means that the agent is ending.
        let Ok((reach, report)) = read else { return };
        self.note_encryption(report);
        let before = std::mem::replace(&mut *lock(&self.reach), reach.clone());
        if before != reach {
            if let Reachability::Broken(why) = &reach {
                tracing::warn!(why, "pods of other nodes cannot be reached");
            }
            // The paths explain the condition, so the status shows both together.
            lock(&self.encryption).show_latest();
            self.changed.notify_one();
        }
    }

    fn note_encryption(&self, report: EncryptionReport) {
        let is_needed = report.wanted >= Stage::Sending;
        // A success in a plain cluster would make the first failure count only after some time.
        if is_needed || self.problems.fails(Part::Encryption) {
            self.problems.note(Part::Encryption, report.problem.clone().filter(|_| is_needed).map_or(Ok(()), Err));
        }
        let mut reports = lock(&self.encryption);
        if report.problem.is_some() && reports.latest.problem.is_none() {
            self.config.paths_changed.notify_one();
        }
        match reports.note(report) {
            ReportUrgency::Now if reports.show_latest() => self.changed.notify_one(),
            ReportUrgency::Later => self.paths_waiting.notify_one(),
            _ => {}
        }
    }

    /// The state of the encryption for the node's status.
    #[must_use]
    pub fn encryption(&self) -> EncryptionReport {
        lock(&self.encryption).shown.clone()
    }

    /// Adapts the routes and the node's status to changed paths, and tries a failed WireGuard device again. Never
    /// returns.
    pub async fn keep_following_paths(&self) {
        let routes = async {
            loop {
                let has_problem = lock(&self.encryption).latest.problem.is_some();
                // Both arms are cancel safe: `Notify` keeps a wake-up.
                tokio::select! {
                    () = self.config.paths_changed.notified() => sleep(SETTLE).await,
                    () = sleep(RETRY_EVERY), if has_problem => {}
                }
                if let Some(network) = self.now() {
                    self.perform(network, Network::restore_routes).await;
                }
            }
        };
        let status = async {
            loop {
                self.paths_waiting.notified().await;
                let count = lock(&self.nodes).as_ref().map_or(0, |others| others.nodes.len());
                sleep(PATHS_DELAY.0 + PATHS_DELAY.1 * u32::try_from(count).unwrap_or(u32::MAX)).await;
                if lock(&self.encryption).show_latest() {
                    self.changed.notify_one();
                }
            }
        };
        tokio::select! {
            () = routes => {}
            () = status => {}
        }
    }

    /// Repairs routes and packet rules that other programs have changed. Never returns. The kernel removes routes
    /// together with their link, so the agent restores routes at once. The agent checks everything else at regular
    /// intervals.
    pub async fn keep_repaired(&self) {
        self.keep_repaired_every(REPAIR_EVERY).await;
    }

    async fn keep_repaired_every(&self, interval: Duration) {
        let mut repaired = Instant::now();
        let mut changes = Changes::listen().map_err(|error| {
            tracing::warn!(%error, "changes of links and routes are seen late");
        });
        loop {
            let change = async {
                match &mut changes {
                    Ok(changes) => changes.next().await,
                    Err(()) => std::future::pending().await,
                }
            };
            // The deadline is fixed, so that changes of links cannot postpone the repair.
            let due = repaired + if self.problems.fails(Part::Firewall) { RETRY_EVERY } else { interval };
            if let Ok(outcome) = timeout_at(due, change).await {
                if let Err(error) = outcome {
                    tracing::warn!(%error, "changes of links and routes are seen late");
                    changes = Err(());
                }
                sleep(SETTLE).await;
                if let Ok(changes) = &mut changes {
                    changes.skip();
                }
            }
            if Instant::now() >= due {
                self.repair().await;
                repaired = Instant::now();
            } else if let Some(network) = self.now() {
                self.perform(network, Network::restore_routes).await;
            }
        }
    }

    async fn repair(&self) {
        let Some(network) = self.now() else { return };
        self.perform(Arc::clone(&network), Network::repair).await;
        // The network's lock may be held while nft runs. An error means that the agent is ending.
        if let Ok(outcome) = tokio::task::spawn_blocking(move || network.rules_outcome()).await {
            self.problems.note(Part::Firewall, outcome);
        }
    }

    /// Probes the other nodes again and again. Never returns.
    pub async fn keep_probing(&self) {
        let (soon, late) = PROBE_EVERY;
        loop {
            sleep(soon).await;
            let Some(network) = self.now() else { continue };
            let prober = Arc::clone(&network);
            let is_undecided = match tokio::task::spawn_blocking(move || prober.probe_nodes()).await {
                Ok(Ok(probe)) => {
                    if probe.has_new_paths {
                        self.perform(network, Network::restore_routes).await;
                    } else {
                        self.observe(network).await;
                    }
                    probe.is_undecided
                }
                Ok(Err(error)) => {
                    tracing::warn!(error = chain(&error), "it is not known whether pods reach other nodes");
                    false
                }
                // The agent is ending.
                Err(_) => false,
            };
            if !is_undecided {
                // Cancel safe: `Notify` keeps a wake-up. After the timeout the next probe runs even if no node has
                // changed.
                let _ = timeout(late, self.nodes_changed.notified()).await;
            }
        }
    }

    /// Waits until the state of the network or the node's problems have changed, so that the node needs a new status.
    /// Cancel safe.
    pub async fn changed(&self) {
        // Both arms are cancel safe: `Notify` keeps a wake-up.
        tokio::select! {
            () = self.changed.notified() => {}
            () = self.problems.changed() => {}
        }
    }

    /// Records the result of a change of routes. Logs a problem once when it begins, and once when it is over.
    fn note_routes(&self, outcome: Result<(), NetError>) {
        let now = outcome.err().map(|error| chain(&error)).unwrap_or_default();
        let before = std::mem::replace(&mut *lock(&self.route_problem), now.clone());
        if before != now {
            self.changed.notify_one();
        }
        match (before == now, now.is_empty()) {
            (true, _) => {}
            (false, true) => tracing::info!("the pods of all other nodes have a route again"),
            (false, false) => tracing::warn!(error = now, "pods of other nodes cannot be reached"),
        }
    }

    /// Whether pods of other nodes can be reached, or why there is no network.
    #[must_use]
    pub fn reach(&self) -> Reachability {
        let known = [&self.open_problem, &self.route_problem].map(|trouble| lock(trouble).clone());
        let trouble = known.into_iter().find(|trouble| !trouble.is_empty());
        if let Some(trouble) = trouble {
            return Reachability::Broken(trouble);
        }
        let is_plain = lock(&self.encryption).latest.wanted < Stage::Sending;
        let addresses = lock(&self.node_ip).zip(*lock(&self.seen_address));
        match (lock(&self.reach).clone(), addresses) {
            (Reachability::Broken(effect), Some((named, seen))) if is_plain && named != seen => {
                Reachability::Broken(format!("{}; {effect}", translated_address(named, seen)))
            }
            (reach, _) => reach,
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::path::Path;

    use nix::sched::{CloneFlags, unshare};

    use super::*;
    use crate::net::{Netns, Tunnel};

    /// Settings with the defaults of the agent's flags.
    pub(in crate::node) fn config_of_test(data_dir: &Path) -> NetConfig {
        NetConfig {
            bridge: "mptest0".to_owned(),
            pod_cidr: "10.99.0.0/24".parse().expect("a range"),
            cluster_cidr: None,
            node_ip: None,
            tunnel: Tunnel::Needed,
            tunnel_port: 7659,
            data_dir: data_dir.to_owned(),
            mtu: None,
            api: None,
            wireguard_port: 7657,
            path_mtu: None,
            stage: None,
            paths_changed: Arc::default(),
        }
    }

    /// Runs in a network namespace that ends with the test's thread. Needs root.
    #[test]
    fn another_range_comes_when_the_pods_of_the_old_one_are_gone() {
        let node = std::thread::spawn(|| {
            unshare(CloneFlags::CLONE_NEWNET).expect("a network namespace; this test needs root");
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
            runtime.block_on(changes_its_range());
        });
        node.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    }

    async fn changes_its_range() {
        let dir = tempfile::tempdir().expect("a directory");
        let ranges = |node: &str| Ranges::parse(node, "10.99.0.0/16").expect("ranges");
        let config = config_of_test(dir.path());
        let node = || NodeNetwork::new(config.clone(), dir.path().join("pod-cidr"));
        let network = node();
        network.use_ranges(ranges("10.99.1.0/24")).await.expect("the first range");
        let old = network.for_new_pod().await.expect("a network");
        let pod = std::thread::spawn(|| {
            unshare(CloneFlags::CLONE_NEWNET).expect("a network namespace");
            Netns::at("/proc/thread-self/ns/net".as_ref()).expect("its file")
        });
        old.attach("uid-a", &pod.join().expect("the thread that made it"), &[]).expect("attach");

        network.use_ranges(ranges("10.99.2.0/24")).await.expect("it is taken note of");
        let refused = network.for_new_pod().await.expect_err("a pod has the old range");
        assert_eq!(refused, "the node's pod CIDR becomes 10.99.2.0/24 when the last pod of the old one is gone");
        let its_own = network.for_pod("uid-a").await.expect("it has an address");
        assert!(Arc::ptr_eq(&its_own, &old), "its next sandbox gets the same one");
        assert!(network.for_pod("uid-b").await.is_err(), "another pod waits");
        drop(its_own);
        assert_eq!(network.saved_ranges(), Some(ranges("10.99.1.0/24")));
        old.detach("uid-a").expect("detach");
        let (one, other) = tokio::join!(network.for_new_pod(), network.for_new_pod());
        assert!(Arc::ptr_eq(&one.expect("the new range"), &other.expect("the new range")), "there is one network");
        assert_eq!(network.saved_ranges(), Some(ranges("10.99.2.0/24")));

        let again = node();
        again.open_saved().await;
        assert!(again.now().is_some() && again.saved_ranges() == Some(ranges("10.99.2.0/24")));
    }

    fn ip(arguments: &[&str]) -> String {
        let output = std::process::Command::new("ip").args(arguments).output().expect("run ip; install iproute2");
        assert!(output.status.success(), "ip {arguments:?}: {output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    async fn until(what: &str, is_so: impl Fn() -> bool) {
        // Far less than the time between two regular repairs, so that a regular repair cannot hide a failure.
        let patience = REPAIR_EVERY / 3;
        let waiting = async {
            while !is_so() {
                sleep(Duration::from_millis(20)).await;
            }
        };
        assert!(
            timeout(patience, waiting).await.is_ok(),
            "not within {patience:?}: {what}; routes: {}",
            ip(&["route"])
        );
    }

    /// The kernel removes routes together with their link, and does not restore them.
    #[test]
    fn routes_come_back_with_their_link() {
        let node = std::thread::spawn(|| {
            unshare(CloneFlags::CLONE_NEWNET).expect("a network namespace; this test needs root");
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
            runtime.block_on(async {
                ip(&["link", "add", "up0", "type", "veth", "peer", "name", "wire"]);
                ip(&["link", "set", "wire", "up"]);
                ip(&["link", "set", "up0", "up"]);
                ip(&["address", "add", "192.168.77.1/24", "dev", "up0"]);
                let dir = tempfile::tempdir().expect("a directory");
                let config = config_of_test(dir.path());
                let network = NodeNetwork::new(config, dir.path().join("pod-cidr"));
                network
                    .use_ranges(Ranges::parse("10.99.1.0/24", "10.99.0.0/16").expect("ranges"))
                    .await
                    .expect("taken");
                let pod_cidr = "10.99.2.0/24".parse().expect("a range");
                let nodes = vec![OtherNode { name: "b".into(), pod_cidr, address: Some([192, 168, 77, 2].into()) }];
                network.use_routes(OtherNodes { nodes, ..OtherNodes::default() }).await;
                let has_route = || ip(&["route"]).contains("10.99.2.0/24 via 192.168.77.2");
                assert!(has_route());
                let flap = async {
                    ip(&["link", "set", "up0", "down"]);
                    assert!(!has_route());
                    until("that there is no way is known", || matches!(network.reach(), Reachability::Broken(_))).await;
                    network.changed().await;
                    ip(&["link", "set", "up0", "up"]);
                    until("the route is back", has_route).await;
                };
                tokio::select! {
                    biased;
                    () = network.keep_repaired() => {}
                    () = flap => {}
                }
            });
        });
        node.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    }

    #[test]
    fn changes_of_links_do_not_postpone_the_repair() {
        let node = std::thread::spawn(|| {
            unshare(CloneFlags::CLONE_NEWNET).expect("a network namespace; this test needs root");
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
            runtime.block_on(async {
                ip(&["link", "add", "up0", "type", "veth", "peer", "name", "wire"]);
                let dir = tempfile::tempdir().expect("a directory");
                let network = NodeNetwork::new(config_of_test(dir.path()), dir.path().join("pod-cidr"));
                let ranges = Ranges::parse("10.99.1.0/24", "10.99.0.0/16").expect("ranges");
                network.use_ranges(ranges).await.expect("taken");
                let nft = |command| std::process::Command::new("nft").arg(command).output().expect("run nft").status;
                assert!(nft("delete table ip minipod_mptest0").success());
                let is_back = || {
                    ip(&["link", "set", "up0", "up"]);
                    ip(&["link", "set", "up0", "down"]);
                    nft("list table ip minipod_mptest0").success()
                };
                tokio::select! {
                    biased;
                    () = network.keep_repaired_every(Duration::from_secs(1)) => {}
                    () = until("the table is back", is_back) => {}
                }
            });
        });
        node.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    }

    #[test]
    fn a_broken_plain_network_names_the_address_that_packets_come_from() {
        let network = NodeNetwork::new(config_of_test(Path::new("/nowhere")), PathBuf::new());
        *lock(&network.seen_address) = Some([203, 0, 113, 9].into());
        *lock(&network.reach) = Reachability::Broken("no answer".to_owned());
        network.set_node_ip([10, 0, 0, 5].into());
        let Reachability::Broken(why) = network.reach() else { panic!("it is broken") };
        assert!(why.contains("--node-ip=203.0.113.9") && why.ends_with("no answer"), "{why}");
        network.set_node_ip([203, 0, 113, 9].into());
        assert_eq!(network.reach(), Reachability::Broken("no answer".to_owned()));
    }

    #[test]
    fn a_missing_device_makes_a_node_unready_only_while_the_cluster_needs_it() {
        let network = NodeNetwork::new(config_of_test(Path::new("/nowhere")), PathBuf::new());
        for (wanted, reason) in
            [(Stage::Prepared, None), (Stage::Sending, Some("EncryptionFailed")), (Stage::Prepared, None)]
        {
            let problem = Some("install wireguard-go".to_owned());
            network.note_encryption(EncryptionReport { wanted, problem, ..EncryptionReport::default() });
            assert_eq!(network.problems.lack().map(|lack| lack.reason), reason, "{wanted:?}");
        }
    }

    #[test]
    fn ranges_are_kept_as_lines() {
        for text in ["10.42.1.0/24\n10.42.0.0/16\n", "10.42.1.0/24\n"] {
            assert_eq!(text.parse::<Ranges>().expect("ranges").to_string(), text);
        }
        assert_eq!("10.42.1.0/24".parse::<Ranges>().expect("of a former version").cluster, None);
        for text in ["", "x", "10.42.1.0/24\nx"] {
            assert!(text.parse::<Ranges>().is_err(), "{text:?}");
        }
    }
}
