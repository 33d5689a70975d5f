//! Tests the permissions to load images and to see what uses them.

use minipod_proto::v1::{
    ClusterImageLoadRequest, ClusterImageLoadStart, ImageInfo, ImageUsersRequest, cluster_image_load_request::Message,
    images_client::ImagesClient,
};
use tonic::Code;

use super::{binding, object};
use crate::identity::SecureCluster;

#[tokio::test]
async fn a_team_loads_only_its_repositories_and_sees_only_its_workloads() {
    let secure = SecureCluster::start().await;
    let rules = "rules: [{apiGroups: [minipod.dev], resources: [images], verbs: [list]}, \
                 {apiGroups: [minipod.dev], resources: [imagerepositories], verbs: [create], \
                 resourceNames: [own/web]}]";
    secure.add(object("ClusterRole", "name: loader", rules)).await;
    secure.add(binding("", "eve", "loader")).await;
    for namespace in ["own", "other"] {
        secure.add(object("Namespace", &format!("name: {namespace}"), "")).await;
        let spec = "spec: {containers: [{name: app, image: 'own/web:1'}]}";
        secure.add(object("Pod", &format!("name: web, namespace: {namespace}"), spec)).await;
    }
    secure.add(binding("own", "eve", "view")).await;

    let image = ImageInfo { names: vec!["own/web:1".into()], digest: "id".into(), ..ImageInfo::default() };
    let mut client = ImagesClient::new(secure.user("eve", ""));
    let users = client.list_users(ImageUsersRequest { images: vec![image] }).await.expect("allowed").into_inner();
    assert_eq!(users.node_images["id"].to_string(), "Pod own/web and 1 more");

    for (repositories, code, words) in [
        ("", Code::PermissionDenied, "replaces the images of all namespaces"),
        ("own/web other/web", Code::PermissionDenied, "--resource-name="),
        // This load passes authorization.
        ("own/web", Code::InvalidArgument, "files: 0"),
    ] {
        let repositories = repositories.split_whitespace().map(str::to_owned).collect();
        let start = Message::Start(ClusterImageLoadStart { repositories, ..Default::default() });
        let requests = tokio_stream::once(ClusterImageLoadRequest { message: Some(start) });
        let refusal = client.load_into_cluster(requests).await.expect_err("refused");
        assert!(refusal.code() == code && refusal.message().contains(words), "{refusal}");
    }
}
