//! Gives the `control-plane` role label to nodes whose machine runs an API server. Helm charts select nodes by that
//! label.
//!
//! A node chooses its own name, addresses and labels. So the flag `status.network.hasApiServer`, which lets the node
//! relay packets for others, also requires the registration's source address as proof. The flag stays when the API
//! server is removed, because the machine has had the cluster's keys.

use minipod_apiserver_cache::Cache;
use minipod_component_base::ip;
use minipod_proto::{
    Resource,
    scheduling::node_matches,
    v1::{Node, Pod},
};

const LABEL: &str = "node-role.kubernetes.io/control-plane";

/// The node with the label and the `hasApiServer` flag, if it lacks one of them and should get it now. `servers` are
/// the addresses of the running API servers, as `HOST:PORT`.
#[must_use]
pub fn labelled(node: &Node, servers: &[String], cache: &Cache) -> Option<Node> {
    let ends_a_pod = |new: &Node| {
        let pods = cache.pods_of(node.name());
        pods.iter().any(|entry| entry.object.peek().as_pod().is_some_and(|pod| would_be_displaced(pod, node, new)))
    };
    let labelled = with_label(node, servers).filter(|new| !ends_a_pod(new));
    with_api_server_flag(labelled.as_ref().unwrap_or(node), servers).or(labelled)
}

/// Whether a node whose registration comes from this machine also reports a name or address that matches it. Nodes
/// behind a local proxy do not.
pub(crate) fn names_this_machine(node: &Node, servers: &[String]) -> bool {
    names_a_server(node, servers) || addresses(node).filter_map(|own| own.parse().ok()).any(ip::routes_to_this_host)
}

/// Whether a server's `HOST:PORT` has the DNS name that `minictl` has given to this machine. Any other name may belong
/// to a load balancer.
#[must_use]
pub fn has_own_name(server: &str) -> bool {
    server.rsplit_once(':').is_some_and(|(host, _)| minipod_identity::connect::is_own_name(host))
}

fn hosts(servers: &[String]) -> impl Iterator<Item = &str> {
    servers.iter().filter_map(|server| Some(server.rsplit_once(':')?.0.trim_matches(['[', ']'])))
}

fn addresses(node: &Node) -> impl Iterator<Item = &String> {
    let of_machine = node.network().into_iter().flat_map(|network| &network.addresses);
    node.status().addresses.iter().map(|named| &named.address).chain(of_machine)
}

fn names_a_server(node: &Node, servers: &[String]) -> bool {
    hosts(servers).any(|host| host == node.name() || node.status().addresses.iter().any(|own| own.address == host))
}

/// Sets `hasApiServer` on a node that registered from an API server's address, and reports that address as its own.
fn with_api_server_flag(node: &Node, servers: &[String]) -> Option<Node> {
    let source = &node.network().filter(|network| !network.has_api_server)?.registered_from;
    if !hosts(servers).any(|host| host == source) || !addresses(node).any(|own| own == source) {
        return None;
    }
    let mut node = node.clone();
    node.status_mut().network.as_mut()?.has_api_server = true;
    Some(node)
}

fn with_label(node: &Node, servers: &[String]) -> Option<Node> {
    // A node does not report the DNS name of its machine's API server.
    let has_named_server = node.network().is_some_and(|network| network.has_api_server)
        && servers.first().is_some_and(|own| has_own_name(own));
    if node.meta().labels.contains_key(LABEL) || !(has_named_server || names_a_server(node, servers)) {
        return None;
    }
    let mut node = node.clone();
    node.meta_mut().labels.insert(LABEL.to_owned(), String::new());
    Some(node)
}

/// Whether a pod avoids nodes with the label. Its DaemonSet would delete it, and another workload could not replace it.
fn would_be_displaced(pod: &Pod, old: &Node, new: &Node) -> bool {
    let matches = |node: &Node| node_matches(pod.spec(), &node.meta().labels, node.name());
    !pod.is_terminal() && matches(old) && !matches(new)
}

#[cfg(test)]
mod tests {
    use minipod_proto::{
        manifest,
        v1::{NodeAddress, NodeNetwork},
    };

    use super::*;

    fn node() -> Node {
        let mut node = Node::default();
        node.meta_mut().name = "m1".into();
        node.status_mut().addresses = vec![NodeAddress { r#type: "InternalIP".into(), address: "10.0.0.1".into() }];
        node
    }

    #[test]
    fn a_node_with_the_name_or_the_address_of_a_server_gets_the_label_once() {
        for (server, gets_label) in [("10.0.0.1:6443", true), ("m1:6443", true), ("10.0.0.11:6443", false)] {
            let servers = [server.to_owned()];
            let new = with_label(&node(), &servers);
            assert_eq!(new.as_ref().is_some_and(|new| new.meta().labels.contains_key(LABEL)), gets_label, "{server}");
            assert_eq!(new.and_then(|new| with_label(&new, &servers)), None, "{server}");
        }
    }

    #[test]
    fn only_a_node_that_connects_from_a_server_address_gets_the_marker() {
        for (server, source, gets_mark) in [
            ("10.0.0.1:6443", "10.0.0.1", true),
            // The node only claims the server's address or name.
            ("10.0.0.1:6443", "10.0.0.2", false),
            ("m1:6443", "10.0.0.1", false),
            // The node shares a router with the server.
            ("203.0.113.1:6443", "203.0.113.1", false),
        ] {
            let mut node = node();
            let servers = [server.to_owned()];
            let network = NodeNetwork { registered_from: source.into(), ..NodeNetwork::default() };
            node.status_mut().network = Some(Box::new(network));
            let new = with_api_server_flag(&node, &servers);
            assert_eq!(new.as_ref().is_some_and(minipod_proto::encryption::is_relay), gets_mark, "{server} {source}");
            assert_eq!(new.and_then(|new| with_api_server_flag(&new, &servers)), None, "{server} {source}");
        }
    }

    #[test]
    fn only_a_pod_that_avoids_the_label_holds_it_back() {
        let new = with_label(&node(), &["m1:6443".to_owned()]).expect("the label");
        for (key, operator, holds_back) in
            [(LABEL, "DoesNotExist", true), (LABEL, "Exists", false), ("other", "DoesNotExist", false)]
        {
            let terms = format!("nodeSelectorTerms: [{{matchExpressions: [{{key: {key}, operator: {operator}}}]}}]");
            let text = format!(
                "{{apiVersion: v1, kind: Pod, metadata: {{name: a}}, spec: {{containers: [{{name: a, image: a}}], \
                 affinity: {{nodeAffinity: {{requiredDuringSchedulingIgnoredDuringExecution: {{{terms}}}}}}}}}}}"
            );
            let pod = manifest::parse(&text).expect("a pod").remove(0);
            assert_eq!(would_be_displaced(pod.as_pod().expect("a pod"), &node(), &new), holds_back, "{key} {operator}");
        }
    }
}
