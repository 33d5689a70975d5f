//! The write rules (strategy) for nodes.

use minipod_kube_schema::RuleError;
use minipod_proto::{
    Resource,
    conditions::OUTSIDE_OF_RANGE,
    node_loss,
    resources::is_extended,
    v1::{Node, NodeStatus},
};

use crate::{
    KindProperties, Subresource, WriteContext,
    strategy::{Strategy, SubresourceWrite},
};

pub struct NodeStrategy;

impl Strategy for NodeStrategy {
    type Resource = Node;
    const PROPERTIES: KindProperties = KindProperties {
        subresources: &[Subresource::Action("proxy"), Subresource::Status],
        server_annotations: &["minipod.dev/agent", "minipod.dev/agent-resources", OUTSIDE_OF_RANGE],
        has_field_owners: false,
        ..KindProperties::DEFAULT
    };

    fn prepare_create(&self, node: &mut Node, context: &WriteContext) {
        node_loss::date_taints(node, &[], context.now);
    }

    fn prepare_update(&self, old: &Node, new: &mut Node, context: &WriteContext) {
        new.status.clone_from(&old.status);
        new.spec_mut().pod_cidr.clone_from(&old.spec().pod_cidr);
        new.spec_mut().pod_cidrs.clone_from(&old.spec().pod_cidrs);
        node_loss::date_taints(new, &old.spec().taints, context.now);
        if old.spec().unschedulable && !new.spec().unschedulable {
            new.meta_mut().annotations.remove(minipod_volume_binding::LEAVE_CLAIMS);
        }
    }

    fn prepare_subresource(&self, write: SubresourceWrite<Node>, new: &mut Node) -> Result<(), RuleError> {
        // JSON lacks these fields, and the agent reports them only when they change. `gateway` is the built-in ingress
        // proxy, and `moving_addresses` are virtual IPs.
        let refused_ports = new.status().refused_ports.clone();
        let gateway = new.status().gateway.clone();
        let moving_addresses = new.status().moving_addresses.clone();
        let network = new.status().network.clone();
        let warnings = new.status().warnings.clone();
        let images_verified_at = new.status().images_verified_at;
        let levels = new.status().levels;
        let unreachable_peers = new.status().unreachable_peers.clone();
        let status = write.sent.status.clone().map(|status| follow_capacity(new.status(), status));
        new.status = status.map(|status| NodeStatus {
            refused_ports,
            gateway,
            moving_addresses,
            network,
            warnings,
            images_verified_at,
            levels,
            unreachable_peers,
            ..status
        });
        Ok(())
    }
}

/// If a write changes only the capacity of an extended resource, the allocatable amount follows. In Kubernetes, the
/// kubelet does that.
fn follow_capacity(old: &NodeStatus, mut new: NodeStatus) -> NodeStatus {
    for name in old.capacity.keys().chain(new.capacity.keys()).filter(|name| is_extended(name)) {
        if old.capacity.get(name) != new.capacity.get(name) && old.allocatable.get(name) == new.allocatable.get(name) {
            match new.capacity.get(name) {
                Some(amount) => new.allocatable.insert(name.clone(), amount.clone()),
                None => new.allocatable.remove(name),
            };
        }
    }
    new
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `amounts` has the capacity and the allocatable amount. 0 stands for none.
    fn status(name: &str, amounts: [u8; 2]) -> NodeStatus {
        let [capacity, allocatable] =
            amounts.map(|amount| (amount > 0).then(|| (name.to_owned(), amount.to_string())).into_iter().collect());
        NodeStatus { capacity, allocatable, ..NodeStatus::default() }
    }

    #[test]
    fn pods_may_use_the_capacity_that_a_user_adds() {
        for (name, old, sent, want) in [
            ("example.com/a", [0, 0], [4, 0], [4, 4]),
            ("example.com/a", [4, 4], [0, 4], [0, 0]),
            ("example.com/a", [4, 4], [6, 5], [6, 5]),
            ("example.com/a", [4, 3], [4, 3], [4, 3]),
            ("cpu", [4, 3], [6, 3], [6, 3]),
        ] {
            assert_eq!(follow_capacity(&status(name, old), status(name, sent)), status(name, want), "{old:?} {sent:?}");
        }
    }
}
