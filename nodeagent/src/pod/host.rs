//! The node agent components that all pods share. Each pod has a *worker*, a task that runs *steps* such as starting a
//! container, and a *supervisor*, the parent process of its containers.

use std::fs::File;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use minipod_nodeagent_storage::Mounter;
use minipod_proto::v1::Pod;
use tokio::sync::watch;

use super::images::Images;
use super::pods::Pods;
use super::shim::Supervisors;
use super::spec_view::granted;
use super::state::PodStates;
use super::step_permits::StepPermits;
use crate::api::leases::Leases;
use crate::api::outbox::Outbox;
use crate::api::sources::Sources;
use crate::api::tokens::Tokens;
use crate::devices::DeviceManager;
use crate::freezer::Freezer;
use crate::kubelet_dirs::KubeletDirs;
use crate::logs::retained::RetainedLogs;
use crate::manifest::Uid;
use crate::metrics::Metrics;
use crate::node::allocatable::PodLimits;
use crate::node::local::LocalNode;
use crate::node::network::NodeNetwork;
use crate::node::policies::NodePolicies;
use crate::node::services::NodeServices;
use crate::node::sleep::NodeSleep;
use crate::paths::Paths;
use crate::pod_context::PodContext;
use crate::security::Security;

/// The settings for pods from the agent's flags.
#[derive(Debug, Clone, Default)]
pub struct PodSettings {
    /// The maximum restart back-off of a crash-looping container.
    pub max_restart_backoff_ms: u64,
    /// The file with the node's DNS settings.
    pub resolv_conf: PathBuf,
    /// Size at which a container's log file is rotated.
    pub log_max_bytes: u64,
    /// The number of log files kept per container instance, including the current file.
    pub log_max_files: u32,
    /// The soft and hard limit of open files for containers: the agent's own limits before it raised them.
    pub open_files: Option<(u64, u64)>,
}

/// The agent components that pod workers and their steps use.
#[derive(Debug)]
pub struct PodHost {
    /// Tracks which pods are frozen.
    pub freezer: Freezer,
    /// Detects idle pods and puts them to sleep, by freezing them or scaling their workload to zero.
    pub sleep: Arc<NodeSleep>,
    /// The settings for pods.
    pub settings: PodSettings,
    /// The limits that keep memory and process ids free for the daemons.
    pub limits: PodLimits,
    /// The paths of the agent's files.
    pub paths: Paths,
    /// The node's view of `/var/lib/kubelet` and `/var/log`.
    pub kubelet_dirs: KubeletDirs,
    /// The retained logs of deleted pods.
    pub retained_logs: RetainedLogs,
    /// This node.
    pub node: Arc<LocalNode>,
    /// The pods' addresses, and the routes to the pods of other nodes.
    pub network: Arc<NodeNetwork>,
    /// The cluster's Services, and the nameserver for them.
    pub services: Arc<NodeServices>,
    /// The NetworkPolicies, which must be enforced before a pod gets its network.
    pub policies: Arc<NodePolicies>,
    /// The ConfigMaps, Secrets and PersistentVolumeClaims that the pods refer to.
    pub sources: Arc<Sources>,
    /// The pods' ServiceAccount tokens.
    pub tokens: Arc<Tokens>,
    /// Mounts CSI volumes, network file systems and PersistentVolumes.
    pub mounter: Arc<Mounter>,
    /// Held while volumes are updated, so that older contents never replace newer ones.
    pub refreshing: Mutex<()>,
    /// Queues pod statuses and events for the API server.
    pub outbox: Arc<Outbox>,
    /// The devices that device plugins provide.
    pub devices: Arc<DeviceManager>,
    /// Rereads and repairs the node's files.
    pub scrubber: Arc<minipod_scrub::Scrubber>,
    /// The node's images.
    pub images: Arc<Images>,
    /// The pods' user id ranges and security settings.
    pub security: Arc<Security>,
    /// Starts the supervisors of pods.
    pub supervisors: Supervisors,
    /// Limits the number of running steps.
    pub steps: StepPermits,
    /// The time-limited permissions to run, for pods that fail over when their node is lost.
    pub leases: Arc<Leases>,
    /// The pods' states, which their workers publish for other tasks.
    pub states: Arc<PodStates>,
    /// Signals that images were loaded or that ConfigMaps or Secrets have changed. Pods whose start failed then check
    /// whether another attempt makes sense.
    pub start_inputs: watch::Sender<()>,
    /// Incremented whenever a volume is populated with its initial content.
    pub fills: AtomicU64,
    /// The agent's metrics.
    pub metrics: Arc<Metrics>,
    /// The file lock that prevents a second agent from managing these pods. Every running step shares this `PodHost`,
    /// so the lock is held until the last step has finished.
    pub lock: File,
}

impl PodHost {
    /// The name of the cgroup that contains all pods.
    #[must_use]
    pub fn cgroup_root(&self) -> &str {
        &self.supervisors.cgroup_root
    }

    /// Wakes the pods that are waiting for a volume's initial content.
    pub fn notify_volume_filled(&self) {
        self.fills.fetch_add(1, Ordering::SeqCst);
        self.start_inputs.send_replace(());
    }

    /// The values that the manifest of a pod can refer to. Values that are known only later, such as the pod's IP
    /// address, stay empty.
    #[must_use]
    pub fn pod_context(&self, pod: &Pod) -> PodContext {
        PodContext {
            node_name: self.node.name.clone(),
            kubelet_dirs: self.kubelet_dirs.clone(),
            host_ip: self.node.ip().to_string(),
            allocatable: self.node.machine.allocatable(),
            sources: self.sources.of_pod(pod),
            tokens: Uid::of(pod).map(|uid| self.tokens.of(&uid)).unwrap_or_default(),
            // Only pods with a service account get the API's address in their environment.
            api: self.network.api().map(|api| api.service).filter(|_| !pod.spec().service_account_name.is_empty()),
            ..PodContext::default()
        }
    }

    /// Updates the volumes that contain ConfigMaps, Secrets, tokens or fields of the pod, for pods that `concerns`
    /// selects. Call this after a change of one of these objects. Also wakes the pods whose start has failed, so that
    /// they check whether another attempt makes sense. Blocks.
    pub fn refresh_volumes(&self, pods: &Pods, concerns: impl Fn(&Pod) -> bool) {
        let _guard = self.refreshing.lock().unwrap_or_else(PoisonError::into_inner);
        for uid in pods.uids() {
            let Some(pod) = pods.get(&uid).filter(|pod| concerns(pod)) else { continue };
            let pod = granted(pod, None);
            let how = (&self.sources.writing, self.security.users_of(&uid));
            for error in crate::volumes::refresh(&pod, &self.paths.pod(&uid), &self.pod_context(&pod), how) {
                tracing::warn!(%uid, error = crate::report::chain(&error), "a volume keeps its former content");
            }
        }

        self.start_inputs.send_replace(());
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::path::Path;
    use std::sync::Mutex;

    use minipod_podshim::program::Program;

    use super::*;
    use crate::api::cluster::Membership;
    use crate::image::pull::{Puller, Registries};
    use crate::image::{ImageStore, StoreOptions};
    use crate::net::{Cidr, NetConfig, PolicyRules, Tunnel};
    use crate::node::local::{NodeSettings, StatusInputs};
    use crate::node::machine::Machine;
    use crate::pod::volume_hooks::AgentVolumeHooks;
    use crate::seccomp::Profiles;
    use crate::security::users::{IdPool, UserRanges};
    use crate::volumes::external::mounter;

    fn net_config(data_dir: &Path) -> NetConfig {
        NetConfig {
            bridge: "minipod0".to_owned(),
            pod_cidr: Cidr { base: std::net::Ipv4Addr::UNSPECIFIED, prefix: 32 },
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
            screens_clients: false,
            paths_changed: Arc::default(),
        }
    }

    /// A `PodHost` whose directories are below `dir`. Pods cannot start, because `/bin/true` replaces the podshim and
    /// pause binaries.
    pub(in crate::pod) fn host_in(dir: &Path) -> Arc<PodHost> {
        let data_dir = dir.join("data-dir");
        let paths = Paths::new(&dir.join("run-dir"), &data_dir);
        let network = Arc::new(NodeNetwork::new(net_config(&data_dir), paths.pod_cidr()));
        let cluster = Arc::new(Membership::load(paths.cluster()));
        let store = ImageStore::open(&data_dir, StoreOptions::default()).expect("an image store");
        let outbox = Arc::<Outbox>::default();
        let inputs = StatusInputs { network: network.clone(), cluster, images: store.clone(), outbox: outbox.clone() };
        let settings = NodeSettings {
            bridge: "mptest0".to_owned(),
            labels: Vec::new(),
            taints: Vec::new(),
            features: Vec::new(),
            data_dir: data_dir.clone(),
            kubelet_port: None,
            peer: Default::default(),
            configured_ip: Some([127, 0, 0, 1].into()),
            servers: minipod_client::DEFAULT_SERVER.parse().expect("a server"),
        };

        let machine = Machine::read(&data_dir, Default::default());
        let node = Arc::new(LocalNode::new("node".to_owned(), machine, settings, inputs));
        let states = Arc::<PodStates>::default();
        let start_inputs = watch::Sender::new(());
        let images = Images {
            session: watch::channel(None).1,
            cluster: crate::image::cluster::ClusterImageStore::open(store.clone(), node.name.clone())
                .expect("no blobs"),
            blob_client: crate::api::image_blobs::BlobClient::new(node.name.clone(), Default::default()),
            repairs: Default::default(),
            eviction_thresholds: Vec::new(),
            puller: Puller::new(store.clone(), Registries::default()),
            store,
            dir: paths.images(),
            claims: paths.claims(),
            pods: states.clone(),
            node: node.clone(),
            start_inputs: start_inputs.clone(),
        };

        let security = Security {
            users: Mutex::new(UserRanges::open(paths.users(), IdPool::default()).expect("the ranges")),
            seccomp: Profiles::new(data_dir.join("seccomp")),
            seccomp_default: true,
            apparmor: crate::apparmor::Support::None,
            allowed_sysctls: Vec::new(),
        };

        let rules = crate::net::ServiceRules::new("mptest0", "node");
        let dns = crate::node::dns::DnsProcess::new(paths.clone(), PathBuf::new());
        let freezer = Freezer::new("minipod");
        let sleep = Arc::new(NodeSleep::new("mptest0", freezer.clone()));
        let stub = PathBuf::from("/bin/true");
        Arc::new(PodHost {
            limits: PodLimits::new(Default::default()),
            tokens: Arc::new(Tokens::new(1_000)),
            kubelet_dirs: KubeletDirs::choose(crate::kubelet_dirs::View::Own, &paths),
            retained_logs: RetainedLogs::new(paths.retained_logs(), Default::default()),
            mounter: mounter(
                &node,
                &paths,
                Default::default(),
                &Tokens::new(1_000),
                Arc::<AgentVolumeHooks>::default(),
            )
            .expect("no records"),
            refreshing: Mutex::default(),
            freezer,
            sleep: sleep.clone(),
            settings: PodSettings { max_restart_backoff_ms: 300_000, ..PodSettings::default() },
            node,
            services: Arc::new(NodeServices::load(network.clone(), paths.network_rules(), rules, dns, sleep)),
            policies: Arc::new(NodePolicies::load(network.clone(), &paths, PolicyRules::new("mptest0"), Vec::new())),
            network,
            sources: Arc::new(crate::api::sources::Sources::load(paths.sources())),
            outbox,
            images: Arc::new(images),
            devices: DeviceManager::load(Default::default(), &paths, KubeletDirs::default()),
            security: Arc::new(security),
            supervisors: Supervisors::new(Program::plain(stub.clone()), stub, "minipod".to_owned()),
            steps: StepPermits::default(),
            leases: Arc::default(),
            states,
            start_inputs,
            fills: AtomicU64::default(),
            metrics: Arc::default(),
            scrubber: minipod_scrub::Scrubber::load(None),
            lock: File::create(dir.join("agent.lock")).expect("a file"),
            paths,
        })
    }
}
