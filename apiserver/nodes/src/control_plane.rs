//! Gives the role `control-plane` to a node whose machine runs an API server. Charts select nodes by that label.

use minipod_apiserver_cache::Cache;
use minipod_proto::{
    Resource,
    scheduling::node_matches,
    v1::{Node, Pod},
};

const LABEL: &str = "node-role.kubernetes.io/control-plane";

/// The node with the label, if it lacks the label and should get it now. `servers` are the addresses of the running API
/// servers, as `HOST:PORT`.
#[must_use]
pub fn labelled(node: &Node, servers: &[String], cache: &Cache) -> Option<Node> {
    let new = with_label(node, servers)?;
    let pods = cache.pods_of(node.name());
    let ends_a_pod = pods.iter().any(|entry| entry.object.peek().as_pod().is_some_and(|pod| loses(pod, node, &new)));
    (!ends_a_pod).then_some(new)
}

fn with_label(node: &Node, servers: &[String]) -> Option<Node> {
    let mut hosts = servers.iter().filter_map(|server| Some(server.rsplit_once(':')?.0.trim_matches(['[', ']'])));
    let is_own = |host: &str| host == node.name() || node.status().addresses.iter().any(|own| own.address == host);
    if node.meta().labels.contains_key(LABEL) || !hosts.any(is_own) {
        return None;
    }
    let mut node = node.clone();
    node.meta_mut().labels.insert(LABEL.to_owned(), String::new());
    Some(node)
}

/// Whether a pod avoids nodes with the label. Its DaemonSet would delete it, and another workload could not replace it.
fn loses(pod: &Pod, old: &Node, new: &Node) -> bool {
    let matches = |node: &Node| node_matches(pod.spec(), &node.meta().labels, node.name());
    !pod.is_terminal() && matches(old) && !matches(new)
}

#[cfg(test)]
mod tests {
    use minipod_proto::{manifest, v1::NodeAddress};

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
            assert_eq!(loses(pod.as_pod().expect("a pod"), &node(), &new), holds_back, "{key} {operator}");
        }
    }
}
