//! Implements Services, like kube-proxy, in a dedicated nftables table. The cost of an update is proportional to the
//! changed Services, not to all Services.
//!
//! | file | what it does |
//! |---|---|
//! | `listeners.rs` | finds the ports on which host processes listen |
//! | `socket_tables.rs` | parses the kernel's socket tables |
//! | `machine.rs` | the addresses and ports that are unavailable to Services |
//! | `restarts.rs` | keeps the loopback ports of host processes that are restarting |
//! | `published.rs` | decides which LoadBalancer ports and node ports this node opens |
//! | `grants.rs` | assigns node ports, LoadBalancer ports and external IP ports to Services |
//! | `targets.rs` | decides which endpoints of a Service this node uses, and which clients it accepts |
//! | `frontends.rs` | maps Service addresses and ports (frontends) to endpoints (backends) |
//! | `table.rs` | generates the nft commands that create or update the table |
//! | `affinity.rs` | generates the session affinity rules |
//! | `loopback.rs` | generates the rules for Services at 127.0.0.1 |
//! | `removal.rs` | empties the table, but preserves the session affinity state |
//! | `sessions.rs` | decides which UDP and SCTP flows must move to another endpoint |
//! | `resets.rs` | resets the TCP connections to the pods of lost nodes |

mod affinity;
mod frontends;
mod grants;
mod listeners;
mod loopback;
mod machine;
mod published;
mod removal;
mod resets;
mod restarts;
mod sessions;
mod socket_tables;
mod table;
mod targets;
#[cfg(test)]
mod testing;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use frontends::{Frontend, Routing};
pub use frontends::{ServiceChanges, WaitingPort, WaitingPorts};
use machine::Machine;
pub use machine::ServiceExclusions;
use minipod_proto::publishing::{Labels, POLICY_LABEL};
use minipod_proto::v1::RefusedPort;
use restarts::RecentListeners;
use table::Table;
pub use targets::{Gap, ServiceHealth};

use crate::network::delete_connections;
use crate::ports::HostPortPolicy;
use crate::sleep::queue_rule::{self, WithoutAgent};
use crate::{Cidr, NetError, Network, firewall};

/// How long a scan of the machine's addresses and ports stays valid. Slightly less than the interval between the
/// agent's periodic calls of [`ServiceRules::apply`].
const MACHINE_SCAN_INTERVAL: Duration = Duration::from_secs(4);

/// The rules that this agent has loaded into the kernel. The kernel keeps them when the agent exits.
#[derive(Debug)]
pub struct ServiceRules {
    bridge: String,
    routing: Routing,
    /// The changes that `routing` does not have yet.
    pending: ServiceChanges,
    /// The node's publishing policy, once its labels are known. It also applies to `hostPort`s.
    policy: Option<HostPortPolicy>,
    /// The time of the last scan of the machine, and the addresses that were reserved then.
    last_scan: Option<(Instant, ServiceExclusions)>,
    recent_listeners: RecentListeners,
    /// `None`: the kernel's table is not known, and has to be replaced.
    table: Option<Table>,
    /// The frontends whose conntrack entries may need deleting, as soon as the kernel has the new rules.
    pending_cleanup: BTreeSet<Frontend>,
}

/// The names and ranges that the rules contain.
#[derive(Debug, Clone, PartialEq, Eq)]
struct NetworkLayout {
    bridge: String,
    pods: Cidr,
    cluster: Cidr,
    screens_clients: bool,
}

impl NetworkLayout {
    fn table(&self) -> String {
        firewall::table_name(&self.bridge) + firewall::SERVICES
    }
}

impl ServiceRules {
    /// Changes nothing in the kernel yet.
    #[must_use]
    pub fn new(bridge: &str, node: &str) -> Self {
        Self {
            bridge: bridge.to_owned(),
            routing: Routing::new(node),
            pending: ServiceChanges::new(),
            policy: None,
            last_scan: None,
            recent_listeners: RecentListeners::default(),
            table: None,
            pending_cleanup: BTreeSet::new(),
        }
    }

    /// Sets the node's zone, which may be empty. The next [`ServiceRules::apply`] acts on it.
    pub fn set_zone(&mut self, zone: &str) {
        let stale = self.routing.set_zone(zone);
        self.reapply(stale);
    }

    /// Sets the labels by which Services select this node. The next [`ServiceRules::apply`] acts on them.
    pub fn set_labels(&mut self, labels: &Labels) {
        self.policy = Some(labels.get(POLICY_LABEL).map(|value| HostPortPolicy::parse(value)).unwrap_or_default());
        let stale = self.routing.set_labels(labels);
        self.reapply(stale);
    }

    fn reapply(&mut self, stale: ServiceChanges) {
        let newer = std::mem::replace(&mut self.pending, stale);
        self.pending.extend(newer);
    }

    /// Applies these changes to the kernel's rules, in one transaction. It runs nft only if a rule changes.
    ///
    /// # Errors
    /// An error from nft or netlink. The old rules stay, and the next call retries these changes.
    pub fn apply(
        &mut self,
        network: &Network,
        changes: ServiceChanges,
        reserved: &ServiceExclusions,
    ) -> Result<(), NetError> {
        network.set_service_cidr(reserved.services);
        let (pods, cluster) = network.ranges();
        let screens_clients = network.screens_clients();
        let layout =
            NetworkLayout { bridge: self.bridge.clone(), pods, cluster: cluster.unwrap_or(pods), screens_clients };
        let stale = self.routing.set_screening(screens_clients);
        self.reapply(stale);
        let stale = self.routing.set_shadowed_nodes(network.shadowed_nodes());
        self.reapply(stale);
        self.pending.extend(changes);
        if let Some(policy) = self.policy {
            network.set_host_port_policy(policy)?;
        }

        let is_fresh =
            self.last_scan.as_ref().is_some_and(|(at, then)| at.elapsed() < MACHINE_SCAN_INTERVAL && then == reserved);
        let mut machine = None;
        if self.routing.changes_requests(&self.pending) || (self.routing.has_requests() && !is_fresh) {
            let scanned = machine.insert(Machine::read(network, reserved)?);
            self.recent_listeners.complete(scanned, self.routing.loopback_requests(), Instant::now());
            self.last_scan = Some((Instant::now(), reserved.clone()));
        }

        let delta = self.routing.change(std::mem::take(&mut self.pending), machine);
        self.pending_cleanup.extend(sessions::concerned(&delta));
        let (mut table, commands) = Table::after(self.table.take(), &layout, self.routing.frontends(), &delta);
        table.load(&commands).map_err(NetError::Rules)?;
        if self.routing.needs_queue() && !std::mem::replace(&mut table.has_queue, true) {
            self.add_queue_rule(&layout.table());
        }

        if table.is_new() {
            // Endpoints may have been removed while the agent was down, and flows may have started while the rules were
            // missing.
            self.pending_cleanup
                .extend(self.routing.frontends().targets.keys().copied().filter(sessions::has_sessions));
            if let Err(error) = firewall::nft(&table::failover(&layout)) {
                tracing::warn!(%error, "new connections to Services may fail in the seconds after a node has died");
            }
        }

        self.table = Some(table);
        let pending_cleanup = std::mem::take(&mut self.pending_cleanup);
        if !pending_cleanup.is_empty() {
            delete_connections(|connection| sessions::must_move(connection, &pending_cleanup, &self.routing));
        }
        Ok(())
    }

    fn add_queue_rule(&self, table: &str) {
        // A client retransmits a dropped packet, so its connection attempt survives an agent restart.
        if let Err(error) = queue_rule::insert(table, &self.bridge, WithoutAgent::Drop) {
            tracing::warn!(%error, "no connection on this node waits for a new pod, or wakes a stopped workload");
            let _ = firewall::nft(&format!("flush chain ip {table} {}\n", queue_rule::CHAIN));
        }
    }

    /// The frontends at which new connections wait for a ready pod, as of the last successful
    /// [`ServiceRules::apply`]. `None` if the node has no Service whose connections may wait.
    #[must_use]
    pub fn waiting_ports(&self) -> Option<Arc<WaitingPorts>> {
        self.routing.needs_queue().then(|| Arc::clone(self.routing.waiting()))
    }

    /// The `healthCheckNodePort`s of the Services, each with this node's reply.
    #[must_use]
    pub fn health_ports(&self) -> BTreeMap<u16, ServiceHealth> {
        self.routing.health_ports()
    }

    /// Whether a Service requests a port outside of its cluster IP. Only then do the reserved addresses matter.
    #[must_use]
    pub fn has_requests(&self) -> bool {
        self.routing.has_requests()
    }

    /// The ports that this node does not give to Services, for the node's status.
    #[must_use]
    pub fn refused(&self) -> Vec<RefusedPort> {
        self.routing.refused()
    }

    /// Checks whether another process has deleted, emptied, disabled or replaced the rules. Then the next
    /// [`ServiceRules::apply`] recreates them.
    ///
    /// # Errors
    /// An error from netlink.
    pub fn check(&mut self) -> io::Result<()> {
        if let Some(table) = &self.table
            && !table.is_intact()?
        {
            self.table = None;
        }
        Ok(())
    }

    /// As [`ServiceRules::check`]. Returns whether this call has found that the rules must be recreated.
    pub fn has_lost_rules(&mut self) -> bool {
        self.table.is_some() && self.check().is_ok() && self.table.is_none()
    }
}
