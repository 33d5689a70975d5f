//! Tracks this node's state and reports it to the API server.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use minipod_client::Servers;
use minipod_component_base::ip::default_addresses;
use minipod_proto::v1::{
    DaemonEndpoint, EventReport, LevelRange, Node, NodeDaemonEndpoints, NodeGateway, NodeMovingAddresses, NodeStatus,
    NodeWarnings, RefusedPort, Taint,
};
use minipod_release::levels::Levels;
use tokio::sync::watch;

use super::address::{addresses_towards, is_outdated, is_usable_by_peers, own_addresses};
use super::encryption::{LocalPeer, MAX_PROBLEM_CHARS};
use super::location::Location;
use super::lock;
use super::machine::Machine;
use super::network::NodeNetwork;
use super::pressure::eviction::PressureConditions;
use super::pressure::reports::ResourceReports;
use super::status::{self, NodeMeasurements};
use crate::api::cluster::Membership;
use crate::api::outbox::Outbox;
use crate::clock::{boot_ms, wall_ms};
use crate::image::ImageStore;
use crate::net::encryption::{Stage, saved_stage};
use crate::net::{FirewallSummary, Ipv6Report};

/// Shortest time between two regular measurements of the node.
const MEASURE_EVERY_MS: u64 = 10_000;

/// The node's settings from the agent's flags.
#[derive(Debug, Clone)]
pub struct NodeSettings {
    /// Labels of the Node object.
    pub labels: Vec<(String, String)>,
    /// Taints that the Node object has when the node first registers.
    pub taints: Vec<Taint>,
    /// The value of `status.declaredFeatures`, which tells the API server what this agent supports.
    pub features: Vec<String>,
    /// The agent's data directory. Its file system is the disk that pods use.
    pub data_dir: PathBuf,
    /// The name of the pods' bridge.
    pub bridge: String,
    /// The node's address, if the operator has set it.
    pub configured_ip: Option<IpAddr>,
    /// The flags for WireGuard. The node adds its key and its addresses.
    pub peer: LocalPeer,
    /// The port at which the node serves the kubelet's endpoints, if it has one.
    pub kubelet_port: Option<u16>,
    /// The API servers. The node's address is the one that it uses to reach them.
    pub servers: Servers,
}

impl NodeSettings {
    /// The node's IP address: `configured_ip` if it is set, or else the source address of the route to the first API
    /// server that has a route. A node that encrypts its traffic with WireGuard ignores a full-tunnel VPN.
    ///
    /// # Errors
    /// When there is no route to any API server.
    pub fn find_ip(&self) -> std::io::Result<IpAddr> {
        self.find_addresses(saved_stage(&self.data_dir) == Stage::On).map(|(ip, _)| ip)
    }

    /// The node's IP address, and the route source addresses found while determining it.
    fn find_addresses(&self, ignores_vpn: bool) -> std::io::Result<(IpAddr, Vec<IpAddr>)> {
        if let Some(specified) = self.configured_ip {
            return Ok((specified, Vec::new()));
        }

        let mut found = Err(std::io::ErrorKind::NotFound.into());
        for server in self.servers.as_slice() {
            found = addresses_towards(server, ignores_vpn);
            if found.is_ok() {
                break;
            }
        }

        found
    }
}

/// The parts of the agent on which the node's status depends, and the outbox for the reports.
#[derive(Debug, Clone)]
pub struct StatusInputs {
    /// The pod network.
    pub network: Arc<NodeNetwork>,
    /// The cluster that the node's pods belong to.
    pub cluster: Arc<Membership>,
    /// The node's images.
    pub images: Arc<ImageStore>,
    /// The queue of reports to the API server.
    pub outbox: Arc<Outbox>,
}

/// The number of devices of one resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeviceCount {
    /// The node's capacity.
    pub all: usize,
    /// The allocatable part.
    pub healthy: usize,
}

/// The parts of the node's status that other agent tasks provide.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct NodeObservations {
    /// The conditions for memory, disk and process ids.
    pub conditions: PressureConditions,
    /// The details of these conditions, and whether the node is overcommitted.
    pub reports: ResourceReports,
    /// The ports that Services request but may not use on this node.
    pub refused_ports: Vec<RefusedPort>,
    /// The state of the gateway (the node's ingress proxy); `None` if the cluster has no routes.
    pub gateway: Option<NodeGateway>,
    /// The state of this node's virtual IPs; `None` if the cluster has none.
    pub moving_addresses: Option<NodeMovingAddresses>,
    /// `None` on a healthy node.
    pub warnings: Option<NodeWarnings>,
    /// The firewall that filters the machine's incoming packets; empty if none is known.
    pub host_firewall: FirewallSummary,
    /// The devices from device plugins, by resource name.
    pub devices: BTreeMap<String, DeviceCount>,
    /// When the scrubber last read all images, and found them intact.
    pub images_verified_at: Option<minipod_proto::v1::Time>,
    is_shutting_down: bool,
}

/// This node.
#[derive(Debug)]
pub struct LocalNode {
    /// The node's name.
    pub name: String,
    /// Properties of the machine, such as its capacity.
    pub machine: Machine,
    settings: NodeSettings,
    inputs: StatusInputs,
    ip: watch::Sender<IpAddr>,
    /// Whether a full-tunnel VPN was ignored when `ip` was last determined.
    ignores_vpn: AtomicBool,
    peer: Mutex<LocalPeer>,
    location: Mutex<Location>,
    /// The last measured status, and the time of the measurement on the boot clock.
    last_status: Mutex<Option<(u64, NodeStatus)>>,
    /// Held from a measurement until its report is queued, so that an older status cannot replace a newer one.
    reporting: Mutex<()>,
    observations: Mutex<NodeObservations>,
}

impl LocalNode {
    /// Determines the node's address, and reads or generates its WireGuard key. Measures nothing yet.
    #[must_use]
    pub fn new(name: String, machine: Machine, settings: NodeSettings, inputs: StatusInputs) -> Self {
        let ip = watch::Sender::new(settings.find_ip().unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST)));
        let mut peer = settings.peer.clone();
        peer.load_key(&settings.data_dir);
        let peer = Mutex::new(peer);
        let location = Mutex::new(Location::new(&settings.bridge));
        Self {
            name,
            machine,
            settings,
            inputs,
            ip,
            ignores_vpn: AtomicBool::new(false),
            peer,
            location,
            last_status: Mutex::default(),
            reporting: Mutex::default(),
            observations: Mutex::default(),
        }
    }

    /// This node's IP address.
    #[must_use]
    pub fn ip(&self) -> IpAddr {
        *self.ip.borrow()
    }

    /// Signals each change of [`LocalNode::ip`].
    #[must_use]
    pub fn watch_ip(&self) -> watch::Receiver<IpAddr> {
        self.ip.subscribe()
    }

    /// Determines this node's IP addresses again. They may have changed, or the agent may have started before the
    /// machine's network. `server` is the URL of the API server at which the node is about to register.
    pub fn refresh_ip(&self, server: Option<&str>) {
        let ignores_vpn = self.is_encrypted();
        let found = self.settings.find_addresses(ignores_vpn).ok();
        let Some((ip, sources)) = found.or_else(|| addresses_towards(server?, ignores_vpn).ok()) else { return };
        self.ignores_vpn.store(ignores_vpn, Ordering::Relaxed);

        let has_changed = self.ip.send_if_modified(|own| std::mem::replace(own, ip) != ip);
        self.inputs.network.set_node_ip(ip);
        if server.is_some() || has_changed {
            let addresses = own_addresses(ip, server, sources);
            lock(&self.peer).addresses = addresses;
        }
    }

    /// Whether encryption has been turned on or off since the last [`LocalNode::refresh_ip`].
    #[must_use]
    pub fn is_ip_of_other_stage(&self) -> bool {
        self.ignores_vpn.load(Ordering::Relaxed) != self.is_encrypted()
    }

    fn is_encrypted(&self) -> bool {
        self.inputs.network.wanted_stage() == Stage::On
    }

    /// The Node object to register.
    #[must_use]
    pub fn object(&self) -> Node {
        let _order = lock(&self.reporting);
        let status = self.measure();
        self.inputs.outbox.renew_node_status(&status);
        status::node_object(&self.name, &self.settings.labels, &self.settings.taints, status)
    }

    /// Measures the node and reports its status if that has changed. Does nothing and returns `false` if the last
    /// measurement is too recent.
    pub fn refresh_status(self: &Arc<Self>) -> bool {
        if lock(&self.last_status).as_ref().is_some_and(|(at_ms, _)| boot_ms() < at_ms + MEASURE_EVERY_MS) {
            return false;
        }

        // The agent refreshes its address whenever it connects and registers. But an agent on the API server's machine
        // stays connected when the machine's network changes. So an outdated address is also refreshed here.
        if self.is_ip_of_other_stage() || is_outdated(self.ip(), is_usable_by_peers(self.ip()), default_addresses) {
            // Without a network, the lookup of the API server's name can take long. The lookup must not delay the
            // heartbeats, so it runs in the background. The next measurement uses the new address.
            let node = Arc::clone(self);
            tokio::task::spawn_blocking(move || node.refresh_ip(None));
        }

        self.report_changed_status();
        true
    }

    /// Measures the node now and reports its status if that has changed.
    ///
    /// This is needed after the first registration, for example. The API server's response contains the address range
    /// for the pod network, and with that network the node becomes ready.
    pub fn report_changed_status(&self) {
        let _order = lock(&self.reporting);
        let old = lock(&self.last_status).clone();
        let new = self.measure();
        if old.is_none_or(|(_, old)| status::differs(&old, &new)) {
            self.inputs.outbox.node_status(new);
        }
    }

    /// Measures the node now and reports its status.
    pub fn report_status(&self) {
        let _order = lock(&self.reporting);
        self.inputs.outbox.node_status(self.measure());
    }

    /// Reports an event about the node.
    pub fn report_event(&self, event: EventReport) {
        self.inputs.outbox.event(event);
    }

    /// See [`Membership::is_following`].
    pub fn follows_datastore(&self) -> bool {
        self.inputs.cluster.is_following()
    }

    /// The node's conditions for memory, disk and process ids.
    #[must_use]
    pub fn conditions(&self) -> PressureConditions {
        lock(&self.observations).conditions
    }

    /// Updates the observations, and reports the node's status if they changed.
    pub fn update_observations(&self, change: impl FnOnce(&mut NodeObservations)) {
        let mut observations = lock(&self.observations);
        let before = observations.clone();
        change(&mut observations);
        if *observations != before {
            drop(observations);
            self.report_changed_status();
        }
    }

    /// Reports the node as not ready because its machine is shutting down.
    pub fn announce_shutdown(&self) {
        lock(&self.observations).is_shutting_down = true;
        self.report_status();
    }

    fn measure(&self) -> NodeStatus {
        let StatusInputs { network, cluster, images, .. } = &self.inputs;
        let warnings = lock(&self.observations).warnings.clone();
        let reachability = network.reachability_with(warnings.as_ref());
        let datastore_mismatch = cluster.not_ready_reason(&self.name);
        let measured =
            NodeMeasurements::now(&self.settings.data_dir, (network.is_set_up(), &reachability), self.conditions());
        let mut last = lock(&self.last_status);
        let NodeObservations {
            reports,
            refused_ports,
            images_verified_at,
            gateway,
            moving_addresses,
            warnings,
            devices,
            is_shutting_down,
            host_firewall,
            ..
        } = lock(&self.observations).clone();
        let not_ready_reason = network.problems.not_ready_reason();
        let measured = NodeMeasurements {
            datastore_mismatch: datastore_mismatch.as_ref(),
            reports: Some(&reports),
            not_ready_reason: not_ready_reason.as_ref(),
            is_shutting_down,
            ..measured
        };
        let previous = last.as_ref().map(|(_, status)| status);
        let mut status = status::node_status(&self.machine, self.ip(), measured, &images.list(), (previous, wall_ms()));
        for (resource, count) in devices {
            status.capacity.insert(resource.clone(), count.all.to_string());
            status.allocatable.insert(resource, count.healthy.to_string());
        }
        let endpoints =
            |port: u16| NodeDaemonEndpoints { kubelet_endpoint: Some(DaemonEndpoint { port: port.into() }) };
        status.daemon_endpoints = self.settings.kubelet_port.map(endpoints);
        status.declared_features.clone_from(&self.settings.features);
        let Levels { lowest, highest } = Levels::OF_THIS_RELEASE;
        status.levels = Some(LevelRange { lowest, highest });
        status.refused_ports = refused_ports;
        status.images_verified_at = images_verified_at;
        status.gateway = gateway.map(Box::new);
        status.moving_addresses = moving_addresses.map(Box::new);
        status.warnings = warnings.map(Box::new);

        let encryption = network.encryption();
        let mut peer = lock(&self.peer);
        peer.load_key(&self.settings.data_dir);
        let network_status = status.network.insert(Box::new(peer.status(&encryption)));
        host_firewall.name.clone_into(&mut network_status.host_firewall);
        network_status.filters_forwarded_ports = host_firewall.filters_forwarded_ports;
        lock(&self.location).report(network_status, boot_ms());
        report_ipv6(&mut status, network.ipv6());
        *last = Some((boot_ms(), status.clone()));
        status
    }
}

fn report_ipv6(status: &mut NodeStatus, report: Ipv6Report) {
    let network = status.network.get_or_insert_default();
    network.has_ipv6_egress = report.has_egress;
    network.ipv6_problem = report.problem.unwrap_or_default().chars().take(MAX_PROBLEM_CHARS).collect();
}
