//! Tests of an API server that has not read its datastore yet.

use minipod_proto::v1::{
    CreateJoinTokenRequest, CreateTokenRequest, ExplainRequest, ListOpenPortsRequest, PodUseRequest,
    ReviewTokenRequest, explaining_client::ExplainingClient, identities_client::IdentitiesClient,
    inspections_client::InspectionsClient, network_client::NetworkClient,
};
use tonic::{Code, Status};

use crate::support::*;

#[track_caller]
fn assert_waited<T: std::fmt::Debug>(response: Result<T, Status>) {
    let status = response.expect_err("the cache is empty");
    assert_eq!(status.code(), Code::Unavailable, "{status}");
    assert!(status.message().contains("revision 1 was not reached"), "{status}");
}

/// Other users already wait for the cache during authentication.
#[tokio::test(flavor = "multi_thread")]
async fn an_administrator_gets_no_answer_from_an_empty_cache() {
    let mut cluster = Cluster::start().await;
    create_pod(&cluster.server, pod("web", "1m", "1Mi")).await;
    cluster.etcd.kill();
    let second = Server::start(config(&cluster.etcd)).await;
    let channel = second.channel().await;

    let explain = ExplainRequest { namespace: "default".into(), pod: "web".into() };
    let pod_use = PodUseRequest { namespace: "default".into(), pod: "web".into() };
    let token = CreateTokenRequest { namespace: "default".into(), name: "app".into(), ..Default::default() };
    let join_token = CreateJoinTokenRequest { daemon: "node".into(), ..Default::default() };
    let identities = || IdentitiesClient::new(channel.clone());

    tokio::join!(
        async { assert_waited(ExplainingClient::new(channel.clone()).explain(explain).await) },
        async { assert_waited(InspectionsClient::new(channel.clone()).get_pod_use(pod_use).await) },
        async {
            assert_waited(NetworkClient::new(channel.clone()).list_open_ports(ListOpenPortsRequest::default()).await)
        },
        async { assert_waited(identities().review_token(ReviewTokenRequest::default()).await) },
        async { assert_waited(identities().create_token(token).await) },
        async { assert_waited(identities().create_join_token(join_token).await) },
    );
}
