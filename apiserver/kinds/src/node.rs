//! The strategy of nodes.

use minipod_apiserver_storage::error::ApiError;
use minipod_proto::{
    node_loss,
    v1::{Node, NodeStatus},
};

use crate::{Subresource, WriteContext, strategy::Strategy};

pub struct NodeStrategy;

impl Strategy for NodeStrategy {
    type Resource = Node;

    fn prepare_create(&self, node: &mut Node, context: &WriteContext) {
        node_loss::date_taints(node, &[], context.now);
    }

    fn prepare_update(&self, old: &Node, new: &mut Node, context: &WriteContext) {
        new.status.clone_from(&old.status);
        new.spec_mut().pod_cidr.clone_from(&old.spec().pod_cidr);
        new.spec_mut().pod_cidrs.clone_from(&old.spec().pod_cidrs);
        node_loss::date_taints(new, &old.spec().taints, context.now);
    }

    fn prepare_subresource(&self, _: Subresource, stored: &mut Node, sent: &Node) -> Result<(), ApiError> {
        // JSON lacks this field, and the agent reports it only when it changes.
        let refused_ports = stored.status().refused_ports.clone();
        stored.status = sent.status.clone().map(|status| NodeStatus { refused_ports, ..status });
        Ok(())
    }
}
