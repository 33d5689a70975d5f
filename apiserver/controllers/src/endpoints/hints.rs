//! Sets the zone of each endpoint, and its topology hints if the Service has a `trafficDistribution`.

use minipod_api_types::service_traffic::ZONE;
use minipod_api_types::{Endpoint, EndpointHints, ForNode, ForZone, TrafficDistribution};
use minipod_proto::Kind;

use super::StoredService;
use crate::ClusterView;

/// An endpoint is hinted for its own zone. With `PreferSameNode` it is also hinted for its own node, so that a node
/// without a local endpoint falls back to its zone.
pub(super) fn add(mut endpoint: Endpoint, service: &StoredService, view: &dyn ClusterView) -> Endpoint {
    let node = endpoint.node_name.as_ref().and_then(|name| view.get(Kind::Node, name));
    endpoint.zone = node.and_then(|node| node.meta().labels.get(ZONE).filter(|zone| !zone.is_empty()).cloned());
    let distribution = &service.spec().traffic_distribution;
    if matches!(distribution, TrafficDistribution::Unset | TrafficDistribution::Unknown(_)) {
        return endpoint;
    }

    let own_node = endpoint.node_name.as_ref().filter(|_| *distribution == TrafficDistribution::PreferSameNode);
    if endpoint.zone.is_some() || own_node.is_some() {
        let for_zones = endpoint.zone.iter().map(|name| ForZone { name: name.clone(), ..ForZone::default() }).collect();
        let for_nodes = own_node.into_iter().map(|name| ForNode { name: name.clone(), ..ForNode::default() }).collect();
        endpoint.hints = Some(EndpointHints { for_zones, for_nodes, ..EndpointHints::default() });
    }

    endpoint
}

#[cfg(test)]
mod tests {
    use crate::fake::Cluster;

    #[test]
    fn hints_follow_the_distribution_and_the_zone_of_the_node() {
        let mut cluster = Cluster::with(
            "kind: Node\nmetadata: {name: n}\n---\n\
             kind: Pod\nmetadata: {name: p, labels: {app: a}}\nspec: {nodeName: n}\nstatus: {podIP: 10.42.0.2}\n---\n\
             kind: Service\nmetadata: {name: s}\n\
             spec: {selector: {app: a}, ports: [{port: 80}], trafficDistribution: PreferSameNode}",
        );

        // Each change, and then the endpoint's zone and the hints for a zone and for a node.
        for (object, patch, want) in [
            ("Service s", "{}", ["", "", "n"]),
            ("Node n", "{metadata: {labels: {topology.kubernetes.io/zone: east}}}", ["east", "east", "n"]),
            ("Service s", "{spec: {trafficDistribution: PreferClose}}", ["east", "east", ""]),
            ("Node n", "{metadata: {labels: {topology.kubernetes.io/zone: west}}}", ["west", "west", ""]),
            ("Service s", "{spec: {trafficDistribution: PreferSameZone}}", ["west", "west", ""]),
            ("Service s", "{spec: {trafficDistribution: null}}", ["west", "", ""]),
            ("Node n", "{metadata: {labels: {topology.kubernetes.io/zone: east}}}", ["east", "", ""]),
        ] {
            cluster.patch(object, patch);
            let found = ["zone", "hints/forZones/0/name", "hints/forNodes/0/name"]
                .map(|field| cluster.column("EndpointSlice", &format!("/endpoints/0/{field}")));
            assert_eq!(found, want, "{patch}");
        }
    }
}
