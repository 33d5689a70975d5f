//! Tests the search for deleted (`gone`) pods, whose logs nodes retain for a day, when a node is unreachable (`silent`)
//! or its agent is too old.

use minipod_proto::{
    features,
    v1::{FindRetainedPodsRequest, kept_logs_client::KeptLogsClient},
};

use crate::support::*;

#[tokio::test]
async fn a_search_names_a_node_that_is_away_and_only_counts_an_old_agent() {
    let cluster = Cluster::start().await;
    cluster.server.until_default_namespace().await;
    let mut away = node("away", "4", "4Gi", "10");
    away.status_mut().declared_features.push(features::KEPT_LOGS.into());
    register(&cluster.server, away).await;
    register(&cluster.server, node("old", "4", "4Gi", "10")).await;
    let request = FindRetainedPodsRequest { namespace: "default".into(), ..FindRetainedPodsRequest::default() };
    let found = KeptLogsClient::new(cluster.server.channel().await).find(request).await.expect("a list").into_inner();
    assert_eq!((Vec::from_iter(found.silent_nodes.into_keys()), found.nodes_without_keeping), (vec!["away".into()], 1));
}
