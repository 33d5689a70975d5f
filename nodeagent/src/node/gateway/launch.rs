//! Starts the gateway (the node's ingress proxy) with its own pod network address and cgroup, and cleans them up.

use std::collections::BTreeMap;
use std::error::Error;
use std::ffi::OsString;
use std::fs;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::net::Ipv4Addr;
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use minipod_fs::FileError;
use minipod_podshim::cgroup::{CgroupHandle, Cgroups};
use minipod_podshim::protocol::Limits;
use minipod_proto::v1::daemon_failure::{Daemon, Reason};
use minipod_proto::v1::{DaemonFailure, NodeGateway};

use super::ports::{self, PortState, Ports};
use super::table::Table;
use super::{files, process};
use crate::clock::boot_ms;
use crate::net::{Netns, Network};
use crate::node::daemon::{self, NodeDaemon};
use crate::node::lock;
use crate::node::policies::{GATEWAY_UID, NodePolicies, gateway_pod};
use crate::paths::Paths;
use crate::report::chain;

/// The memory limit for all gateway processes together, including old ones that are still draining connections.
const MEMORY_LIMIT_BYTES: u64 = 1 << 30;
const MAX_THREADS: u64 = 512;
/// The back-off after a failed start.
const RETRY_MS: u64 = 5_000;

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

/// The host ports on which a gateway listens.
pub(in crate::node) fn ports_of(gateway: &daemon::RunningDaemon) -> Vec<u16> {
    ports::parse(gateway.settings.split(' ').next().unwrap_or_default())
}

/// Starts and stops the gateway.
#[derive(Debug)]
pub struct Launcher {
    dir: PathBuf,
    cgroup_root: String,
    policies: Arc<NodePolicies>,
    node_daemon: NodeDaemon,
    ports: Ports,
    /// The ports that routes need, but that something else has.
    conflicts: BTreeMap<Reason, Vec<i32>>,
    /// The routing table version that was last written to disk.
    saved: u64,
    /// The time and error of the last start, if it failed.
    failure: Option<(u64, String)>,
}

impl Launcher {
    /// Starts nothing yet. `cgroup_root` is the name of the cgroup that contains all pods.
    #[must_use]
    pub fn new(paths: &Paths, cgroup_root: String, policies: Arc<NodePolicies>) -> Self {
        let dir = paths.gateway();
        let drain_time = minipod_nodeagent_gateway::Limits::default().drain;
        let node_daemon = NodeDaemon::new(dir.join(files::LOCK)).with_drain_time(drain_time);
        Self {
            dir,
            cgroup_root,
            policies,
            node_daemon,
            ports: Ports::default(),
            conflicts: BTreeMap::new(),
            saved: 0,
            failure: None,
        }
    }

    /// Ensures that the gateway runs with this routing table and the agent's binary. An error says why no gateway is
    /// running.
    pub(super) fn run(&mut self, network: &Network, table: &Mutex<Table>) -> Result<NodeGateway, String> {
        let mut problems: Vec<String> = self.save(table).err().into_iter().collect();
        let held = self.held_ports().unwrap_or_default();
        let mut wanted = lock(table).ports();
        self.conflicts.clear();
        wanted.retain(|port| {
            let is_host_port = network.forwards_tcp(*port);
            let now = if is_host_port {
                PortState::Other("a pod has it as its hostPort".to_owned())
            } else if held.contains(port) {
                PortState::Own
            } else {
                ports::probe(*port)
            };
            if matches!(now, PortState::Other(_)) {
                let reason = if is_host_port { Reason::HostPortConflict } else { Reason::PortInUse };
                self.conflicts.entry(reason).or_default().push(i32::from(*port));
            }

            self.ports.decide(*port, now, boot_ms()).map_err(|why| problems.push(why)).is_ok()
        });
        if wanted.is_empty() && !lock(table).has_gateways() {
            self.stop(Some(network), table)?;
            problems.extend(problems.is_empty().then(|| "a Service has the ports 80 and 443".to_owned()));
            return Err(problems.join("; "));
        }

        problems.extend(self.ensure(network, &wanted).err());
        let problem = problems.join("; ");
        let (Some(ports), Some(address)) = (self.held_ports(), network.address(GATEWAY_UID)) else {
            return Err(problem);
        };
        Ok(NodeGateway { address: address.to_string(), ports: ports.into_iter().map(i32::from).collect(), problem })
    }

    /// Why the gateway does not run, or lacks ports.
    pub(super) fn failures(&self) -> Vec<DaemonFailure> {
        let mut failures = Vec::new();
        if let Some((_, error)) = &self.failure
            && self.held_ports().is_none()
        {
            failures.push(daemon::start_failure(Daemon::Gateway, error));
        }

        for (reason, ports) in &self.conflicts {
            failures.push(DaemonFailure { ports: ports.clone(), ..daemon::failure(Daemon::Gateway, *reason) });
        }
        failures
    }

    /// Stops the gateway and frees its address. The routing table is kept for a later start.
    pub(super) fn stop(&mut self, network: Option<&Network>, table: &Mutex<Table>) -> Result<(), String> {
        self.end(network).map_err(|error| format!("end the gateway: {}", chain(&*error)))?;
        self.save(table)
    }

    /// Stops the gateway, and removes its files, including the private keys.
    pub(super) fn remove(&mut self, network: Option<&Network>) -> Result<(), String> {
        self.end(network).map_err(|error| format!("end the gateway: {}", chain(&*error)))?;
        let removed = minipod_fs::ignore_absence(fs::remove_dir_all(&self.dir));
        removed.map_err(|error| format!("remove {}: {error}", self.dir.display()))
    }

    fn save(&mut self, table: &Mutex<Table>) -> Result<(), String> {
        let Some(contents) = lock(table).newer_than(self.saved) else { return Ok(()) };
        let failed = |error| format!("routes do not follow changes: write into {}: {error}", self.dir.display());
        contents.save(&self.dir).map_err(failed)?;
        self.saved = contents.version;
        Ok(())
    }

    /// The ports of the running gateway; `None` if there is none.
    fn held_ports(&self) -> Option<Vec<u16>> {
        daemon::running(&self.dir.join(files::LOCK)).as_ref().map(ports_of)
    }

    fn ensure(&mut self, network: &Network, ports: &[u16]) -> Result<(), String> {
        if let Some((_, problem)) = self.failure.as_ref().filter(|(at_ms, _)| boot_ms() < at_ms + RETRY_MS) {
            return Err(problem.clone());
        }
        let started = self.start_unless_running(network, ports);
        let started = started.map_err(|error| format!("start the gateway: {}", chain(&*error)));
        self.failure = started.clone().err().map(|problem| (boot_ms(), problem));
        started
    }

    fn start_unless_running(&mut self, network: &Network, ports: &[u16]) -> Outcome {
        let address = match network.address(GATEWAY_UID) {
            Some(address) => address,
            None => network.reserve(GATEWAY_UID, &self.policies.listed_addresses(network))?,
        };

        let is_for_traces = |(name, _): &(OsString, OsString)| name.as_encoded_bytes().starts_with(b"OTEL_");
        let variables: Vec<_> = std::env::vars_os().filter(is_for_traces).collect();
        let digest = BuildHasherDefault::<DefaultHasher>::default().hash_one(&variables);
        let settings = format!("{} {address} {digest:x}", ports::to_text(ports));
        if self.node_daemon.runs_with(&settings)? {
            return Ok(());
        }

        let netns = self.connect(network, address)?;
        let limits =
            Limits { memory_limit_bytes: Some(MEMORY_LIMIT_BYTES), pids_limit: Some(MAX_THREADS), ..Limits::default() };
        let cgroup = cgroup(&self.cgroup_root)?;
        cgroup.create(&limits)?;

        let mut command = NodeDaemon::command(process::FLAG);
        command.envs(variables).arg(&self.dir).arg(ports::to_text(ports));
        command.arg(format!("/proc/{}/fd/{}", std::process::id(), netns.as_fd().as_raw_fd()));
        command.args(cgroup.directories().into_iter().map(|(_, dir)| dir));
        self.node_daemon.start(command, &settings)?;
        tracing::info!(?ports, %address, "the gateway runs");
        Ok(())
    }

    /// The gateway's network namespace. A new gateway shares it with the previous one, whose connections stay open.
    fn connect(&self, network: &Network, address: Ipv4Addr) -> Outcome<Netns> {
        let former = daemon::running(&self.dir.join(files::LOCK)).and_then(|former| Netns::of_pid(former.pid).ok());
        // The pid may have been reused, but an unrelated process would not have this address.
        let former = former.filter(|netns| network.addresses_in(netns).is_ok_and(|found| found == [address]));
        let netns = former.map_or_else(Netns::create, Ok)?;
        self.policies.admit(network, &gateway_pod(), address)?;
        network.attach(GATEWAY_UID, &netns, &[])?;
        Ok(netns)
    }

    fn end(&mut self, network: Option<&Network>) -> Outcome {
        let lock: &Path = &self.dir.join(files::LOCK);
        let attached = network.filter(|network| network.address(GATEWAY_UID).is_some());
        if attached.is_none() && !lock.exists() {
            return Ok(());
        }

        // The cgroup also contains previous gateways that are still draining connections.
        let cgroup = cgroup(&self.cgroup_root)?;
        cgroup.kill_until_empty()?;
        self.node_daemon.collect_exit_codes();
        cgroup.remove_when_empty()?;

        if let Some(network) = attached {
            self.policies.release(GATEWAY_UID);
            network.detach(GATEWAY_UID)?;
        }
        if lock.exists() {
            fs::remove_file(lock)?;
        }

        self.failure = None;
        Ok(())
    }
}

/// The gateway's cgroup. It is outside of the pods' cgroup `cgroup_root`, so that the gateway can still start threads
/// when the pods have reached their limit.
///
/// # Errors
/// When the machine has no cgroups.
pub fn cgroup(cgroup_root: &str) -> Result<CgroupHandle, FileError> {
    Ok(Cgroups::detect()?.root(&format!("{cgroup_root}-{GATEWAY_UID}")))
}
