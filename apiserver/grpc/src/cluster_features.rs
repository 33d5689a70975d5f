//! The `ClusterFeatures` gRPC service: which features every node and API server has. Tenants may not list nodes, but
//! must know what their pods can rely on.

use std::sync::Arc;

use minipod_apiserver_tunnels::servers::without_publishing;
use minipod_apiserver_write::registry::Registry;
use minipod_component_base::grpc_service;
use minipod_proto::{
    Kind,
    features::CLUSTER_WIDE,
    v1::{ClusterFeatureList, ListClusterFeaturesRequest, Node, cluster_features_server::ClusterFeatures},
};
use tonic::{Request, Response, Status};

/// The `ClusterFeatures` gRPC service.
pub struct ClusterFeaturesApi(pub Arc<Registry>);

grpc_service! {
    impl ClusterFeatures for ClusterFeaturesApi {
        fn list(ListClusterFeaturesRequest) -> ClusterFeatureList;
    }
}

impl ClusterFeaturesApi {
    async fn list(&self, _: Request<ListClusterFeaturesRequest>) -> Result<Response<ClusterFeatureList>, Status> {
        let cache = &self.0.cache;
        cache.wait_until_loaded().await?;

        // All of these features came with the same release as restricted publishing.
        if !without_publishing(cache).is_empty() {
            return Ok(Response::new(ClusterFeatureList::default()));
        }

        let cached = cache.all(Kind::Node);
        let nodes: Vec<&Node> = cached.iter().filter_map(|node| node.object.as_node()).collect();

        Ok(Response::new(ClusterFeatureList { features: common_features(&nodes) }))
    }
}

/// A Node object without an agent does not count, because it runs no pods.
fn common_features(nodes: &[&Node]) -> Vec<String> {
    let with_agents: Vec<&&Node> = nodes.iter().filter(|node| node.status().node_info.is_some()).collect();

    CLUSTER_WIDE
        .into_iter()
        .filter(|feature| with_agents.iter().all(|node| node.declares(feature)))
        .map(str::to_owned)
        .collect()
}

#[cfg(test)]
mod tests {
    use minipod_proto::features::{CONTAINER_EXITS, HOST_PATHS};
    use minipod_proto::v1::NodeSystemInfo;

    use super::*;

    fn agent_with(features: &[&str]) -> Node {
        let mut node = Node::default();
        node.status_mut().node_info = Some(NodeSystemInfo::default());
        node.status_mut().declared_features = features.iter().map(|feature| (*feature).to_owned()).collect();
        node
    }

    #[test]
    fn a_feature_counts_only_if_every_agent_has_it() {
        let current = agent_with(&CLUSTER_WIDE);
        let partial = agent_with(&[CONTAINER_EXITS, HOST_PATHS]);

        assert_eq!(common_features(&[&current, &Node::default()]), CLUSTER_WIDE);
        assert_eq!(common_features(&[&current, &partial]), [CONTAINER_EXITS, HOST_PATHS]);
        assert_eq!(common_features(&[&current, &agent_with(&[])]), [""; 0]);
    }
}
