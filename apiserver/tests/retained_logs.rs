//! Tests the search for deleted pods, whose logs nodes retain for a day, when a node is unreachable
//! or retains no logs.

use minipod_proto::{
    features,
    v1::{FindRetainedPodsRequest, pod_access_client::PodAccessClient},
};

use crate::support::*;

#[tokio::test]
async fn a_search_names_a_node_that_is_away_and_only_counts_one_that_retains_nothing() {
    let cluster = Cluster::start().await;
    cluster.server.until_default_namespace().await;
    let mut away = node("away", "4", "4Gi", "10");
    away.status_mut().declared_features.push(features::RETAINED_LOGS.into());
    register(&cluster.server, away).await;
    register(&cluster.server, node("forgetful", "4", "4Gi", "10")).await;
    let request = FindRetainedPodsRequest { namespace: "default".into(), ..FindRetainedPodsRequest::default() };
    let found = PodAccessClient::new(cluster.server.channel().await)
        .find_deleted_pods(request)
        .await
        .expect("a list")
        .into_inner();
    assert_eq!((Vec::from_iter(found.silent_nodes.into_keys()), found.nodes_without_keeping), (vec!["away".into()], 1));
}
