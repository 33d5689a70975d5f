//! A node's resource *ledger*: the stored record of its allocatable and used resources, with which the API server
//! prevents overcommitment. A *charge* is what one pod uses. Pure arithmetic, without I/O.
//!
//! `used` is the sum of the requests of all non-terminal pods bound to the node. It changes only in the transaction
//! that binds, resizes, terminates or deletes a pod, so it is correct at every datastore revision.

pub mod writers;

use std::collections::BTreeMap;

use minipod_proto::{
    resize,
    resources::{self, PODS, ResourceError, Resources},
    scheduling,
    v1::{Node, Pod},
};

/// A host port in use by a pod.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PortUse {
    /// The port number.
    #[prost(int32, tag = "1")]
    pub port: i32,
    /// TCP, UDP or SCTP.
    #[prost(string, tag = "2")]
    pub protocol: String,
    /// The host IP; empty means all addresses.
    #[prost(string, tag = "3")]
    pub host_ip: String,
    /// The uid of the pod that uses the port.
    #[prost(string, tag = "4")]
    pub pod_uid: String,
}

impl PortUse {
    fn collides(&self, other: &PortUse) -> bool {
        let any = |ip: &str| ip.is_empty() || ip == "0.0.0.0" || ip == "::";
        self.port == other.port
            && self.protocol == other.protocol
            && (any(&self.host_ip) || any(&other.host_ip) || self.host_ip == other.host_ip)
    }
}

/// The ledger of a node, as stored under `/minipod/ledger/<node>`. CPU is in millicores, memory and storage are in
/// bytes, and all other resources are in whole units.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Ledger {
    /// Amounts that pods may use, by resource.
    #[prost(btree_map = "string, int64", tag = "1")]
    pub allocatable: BTreeMap<String, i64>,
    /// Amounts in use, by resource; `pods` is the number of pods. Zeros are omitted.
    #[prost(btree_map = "string, int64", tag = "2")]
    pub used: BTreeMap<String, i64>,
    /// Host ports in use.
    #[prost(message, repeated, tag = "3")]
    pub ports: Vec<PortUse>,
    /// The node's `spec.unschedulable`.
    #[prost(bool, tag = "4")]
    pub unschedulable: bool,
    /// Whether the Node object has been deleted. The ledger stays until the node's last pod has terminated.
    #[prost(bool, tag = "5")]
    pub deleting: bool,
    /// Whether the node has a Ready condition that is not `True`.
    #[prost(bool, tag = "6")]
    pub not_ready: bool,
}

/// The resources that one pod uses on its node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Charge {
    /// The uid of the pod.
    pub uid: String,
    /// Requests, with `pods` = 1.
    pub requests: Resources,
    /// Host ports.
    pub ports: Vec<PortUse>,
    /// Whether the pod tolerates a node that is marked unschedulable.
    pub tolerates_unschedulable: bool,
    /// Whether the pod's manifest sets `spec.nodeName`. As in Kubernetes, such a pod may be bound to a node that is
    /// cordoned or not ready.
    pub names_node: bool,
}

/// Why a node cannot accept a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NodeFitError {
    /// The node has been deleted.
    Gone,
    /// The node accepts no new pods, for the given reason.
    Unschedulable(&'static str),
    /// The node has insufficient resources, or a host port is in use. The message gives the details.
    NoFit(String),
}

/// The charge of a pod. It does not depend on the node.
///
/// # Errors
/// When its quantities cannot be summed (validation rejects such a pod).
pub fn charge(pod: &Pod) -> Result<Charge, ResourceError> {
    let uid = pod.metadata.as_ref().map_or("", |meta| &meta.uid);
    let spec = pod.spec();
    let ports = spec.host_ports().map(|port| PortUse {
        port: port.host_port,
        protocol: if port.protocol.is_empty() { "TCP".to_owned() } else { port.protocol.clone() },
        host_ip: port.host_ip.clone(),
        pod_uid: uid.to_owned(),
    });
    Ok(Charge {
        uid: uid.to_owned(),
        requests: resize::bound_requests(pod)?,
        ports: ports.collect(),
        tolerates_unschedulable: scheduling::tolerates_unschedulable(&spec.tolerations),
        names_node: false,
    })
}

/// The node and the charge of a pod; `None` unless the pod is bound and has not terminated.
///
/// # Errors
/// When its quantities cannot be summed.
pub fn charged(pod: &Pod) -> Result<Option<(&str, Charge)>, ResourceError> {
    match pod.node_name() {
        Some(node) if !pod.is_terminal() => Ok(Some((node, charge(pod)?))),
        _ => Ok(None),
    }
}

impl Ledger {
    /// A ledger for a new node.
    ///
    /// # Errors
    /// When an allocatable amount is not a valid quantity.
    pub fn of_node(node: &Node) -> Result<Ledger, ResourceError> {
        let mut ledger = Ledger::default();
        ledger.follow(node)?;
        Ok(ledger)
    }

    /// Copies the node's allocatable resources and its state into the ledger. The amounts in use do not change.
    ///
    /// # Errors
    /// When an allocatable amount is not a valid quantity.
    pub fn follow(&mut self, node: &Node) -> Result<(), ResourceError> {
        let allocatable = resources::node_allocatable(node)?;
        self.allocatable = allocatable.iter().filter(|(_, n)| *n != 0).map(|(name, n)| (name.to_owned(), n)).collect();
        self.unschedulable = node.spec().unschedulable;
        // A node without a Ready condition is new and may be used. A node whose Ready condition is not True may not.
        self.not_ready = node.condition("Ready").is_some_and(|ready| ready.status != "True");
        self.deleting = false;
        Ok(())
    }

    /// Checks whether the node can currently accept a pod.
    ///
    /// # Errors
    /// The reason, if it cannot.
    pub fn admits(&self, charge: &Charge) -> Result<(), NodeFitError> {
        if self.deleting {
            return Err(NodeFitError::Gone);
        }
        if self.unschedulable && !charge.tolerates_unschedulable && !charge.names_node {
            return Err(NodeFitError::Unschedulable("it is marked unschedulable"));
        }
        if self.not_ready && !charge.names_node {
            return Err(NodeFitError::Unschedulable("it is not ready"));
        }

        self.check_capacity(None, charge).map_err(|(short, _)| NodeFitError::NoFit(short))
    }

    /// Checks whether a pod may grow from `before` to `after`; `before` is `None` for a pod that is new to the node.
    /// Only resources that grow are checked, because the node may be overcommitted: its allocatable amounts may have
    /// shrunk since the pods were bound.
    ///
    /// # Errors
    /// A description of all shortfalls, and a flag that is true if the pod would be too large even if it were alone on
    /// the node.
    pub fn check_capacity(&self, before: Option<&Charge>, after: &Charge) -> Result<(), (String, bool)> {
        let mut shortfalls = Vec::new();
        let mut never_fits = false;
        for (name, requested) in after.requests.iter() {
            let own = before.map_or(0, |before| before.requests.get(name));
            let growth = requested.saturating_sub(own);
            if growth > 0 && growth > self.free(name) {
                let free = self.free(name).saturating_add(own);
                never_fits |= requested > self.allocatable.get(name).copied().unwrap_or(0);
                shortfalls.push(resources::Shortfall { resource: name.to_owned(), requested, free }.to_string());
            }
        }

        let new_ports = after.ports.iter().filter(|port| before.is_none_or(|before| !before.ports.contains(port)));
        shortfalls.extend(new_ports.filter_map(|port| self.collision(port)));
        if shortfalls.is_empty() { Ok(()) } else { Err((shortfalls.join(", "), never_fits)) }
    }

    /// The error message for the charge's first host port that another pod uses.
    pub fn taken_port(&self, charge: &Charge) -> Option<String> {
        charge.ports.iter().find_map(|port| self.collision(port))
    }

    /// The error message if another pod uses this port.
    fn collision(&self, port: &PortUse) -> Option<String> {
        let is_taken = self.ports.iter().any(|taken| taken.pod_uid != port.pod_uid && taken.collides(port));
        is_taken.then(|| format!("host port {}/{} is taken", port.port, port.protocol))
    }

    fn free(&self, name: &str) -> i64 {
        let of = |map: &BTreeMap<String, i64>| map.get(name).copied().unwrap_or(0);
        of(&self.allocatable).saturating_sub(of(&self.used))
    }

    /// Adds the resources of a pod, whether or not they fit.
    pub fn take(&mut self, charge: &Charge) {
        for (name, amount) in charge.requests.iter() {
            self.change(name, amount);
        }
        self.ports.extend(charge.ports.iter().cloned());
    }

    /// Removes what [`Ledger::take`] added.
    pub fn release(&mut self, charge: &Charge) {
        for (name, amount) in charge.requests.iter() {
            self.change(name, amount.saturating_neg());
        }
        self.ports.retain(|port| port.pod_uid != charge.uid);
    }

    fn change(&mut self, name: &str, by: i64) {
        if by == 0 {
            return;
        }

        match self.used.get_mut(name) {
            Some(value) => {
                *value = value.saturating_add(by);
                if *value == 0 {
                    self.used.remove(name);
                }
            }
            None => drop(self.used.insert(name.to_owned(), by)),
        }
    }

    /// Number of bound pods that have not terminated.
    pub fn pods(&self) -> i64 {
        self.used.get(PODS).copied().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resize_checks_only_the_resources_that_grow() {
        let ledger = Ledger {
            allocatable: [("cpu".to_owned(), 4000), ("memory".to_owned(), 100)].into(),
            // The node is overcommitted in memory: its allocatable amount has shrunk.
            used: [("cpu".to_owned(), 3000), ("memory".to_owned(), 150)].into(),
            ..Ledger::default()
        };

        let charge = |cpu_milli, memory_bytes| Charge {
            uid: "u".into(),
            requests: Resources { cpu_milli, memory_bytes, pods: 1, ..Resources::default() },
            ports: Vec::new(),
            tolerates_unschedulable: false,
            names_node: false,
        };
        let before = charge(1000, 50);

        for ((cpu, memory), want) in [
            ((2000, 50), Ok(())),
            ((500, 20), Ok(())),
            ((2001, 50), Err(("cpu short by 1m", false))),
            ((4001, 50), Err(("cpu short by 2001m", true))),
            ((1000, 51), Err(("memory short by 51", false))),
        ] {
            let got = ledger.check_capacity(Some(&before), &charge(cpu, memory));
            assert_eq!(got, want.map_err(|(text, never)| (text.to_owned(), never)), "{cpu} {memory}");
        }
    }
}
