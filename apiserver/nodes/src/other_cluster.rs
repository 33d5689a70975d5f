//! Detects a node whose pods belong to a different cluster than the one in this API server's datastore. This happens
//! when the datastore was replaced by an empty one.

use minipod_proto::{
    Resource,
    v1::{Node, RegisterRequest},
};

/// Whether the node has pods from another cluster. `cluster` is the cluster id in this datastore, or `None` if the
/// datastore has none. `stored` is the Node in the datastore.
pub fn is_of_other_cluster(cluster: Option<&str>, stored: Option<&Node>, request: &RegisterRequest) -> bool {
    let Some(cluster) = cluster else { return false };
    // A node whose uid is in this datastore belongs here, even if the cluster ids differ. A datastore that is restored
    // from a snapshot without a cluster id gets a new one, but keeps the uids of its Node objects.
    let is_known_here =
        stored.is_some_and(|stored| !request.node_uid.is_empty() && stored.meta().uid == request.node_uid);
    !request.cluster_id.is_empty() && request.cluster_id != cluster && !is_known_here
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::ObjectMeta;

    use super::*;

    /// Each row has the cluster id and the node's uid in the datastore, the cluster id and the uid that the agent
    /// sends, and whether the node's pods belong to another cluster.
    #[test]
    fn nodes_of_other_clusters() {
        for (cluster, uid, clusters, uids, other) in [
            (Some("a"), Some("u1"), "a", "u1", false),
            (Some("a"), None, "a", "u1", false),
            // The node has no pods, or its agent has never received a cluster id.
            (Some("a"), None, "", "", false),
            (Some("b"), None, "a", "u1", true),
            (Some("b"), Some("u2"), "a", "u1", true),
            (Some("b"), Some(""), "a", "", true),
            // The datastore was restored from a snapshot without an id.
            (Some("b"), Some("u1"), "a", "u1", false),
            (None, None, "a", "u1", false),
        ] {
            let stored = uid.map(|uid| Node {
                metadata: Some(ObjectMeta { uid: uid.into(), ..ObjectMeta::default() }),
                ..Node::default()
            });
            let request =
                RegisterRequest { cluster_id: clusters.into(), node_uid: uids.into(), ..RegisterRequest::default() };
            let found = is_of_other_cluster(cluster, stored.as_ref(), &request);
            assert_eq!(found, other, "{cluster:?} {uid:?} {clusters} {uids}");
        }
    }
}
