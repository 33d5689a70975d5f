//! Represents a node's gateway (the built-in ingress proxy) as a pod, so that NetworkPolicy rules can select it as a
//! peer.

use std::{collections::BTreeMap, net::Ipv4Addr};

use minipod_proto::v1::{Node, Object, ObjectMeta, Pod, PodStatus};
pub(super) use minipod_routing::NAMESPACE;
use minipod_routing::{POD_LABEL_KEY, POD_LABEL_VALUE};

/// The address from which the node's gateway connects to pods.
#[must_use]
pub fn address_of_gateway(node: &Node) -> Option<Ipv4Addr> {
    node.status().gateway.as_ref()?.address.parse().ok()
}

pub(super) fn labels() -> BTreeMap<String, String> {
    [(POD_LABEL_KEY.to_owned(), POD_LABEL_VALUE.to_owned())].into()
}

/// No real pod has a colon in its name.
fn name(node: &str) -> String {
    format!("gateway:{node}")
}

/// The key of [`as_pod`].
pub(super) fn key(node: &str) -> String {
    format!("{NAMESPACE}/{}", name(node))
}

/// `None` if the node runs no gateway.
pub(super) fn as_pod(node: &Object) -> Option<Object> {
    let pod_ip = address_of_gateway(node.as_node()?)?.to_string();
    let name = name(&node.meta().name);
    let meta = ObjectMeta { namespace: NAMESPACE.to_owned(), name, labels: labels(), ..ObjectMeta::default() };
    let status = PodStatus { pod_ip, ..PodStatus::default() };
    Some(Pod { metadata: Some(meta), status: Some(status), ..Pod::default() }.into())
}
