//! Tests injected sidecars whose image comes from a registry that requires credentials.

use minipod_proto::Kind;
use minipod_proto::v1::Pod;
use minipod_tests::cluster::image;
use minipod_tests::registry::Registry;

use super::team::TestNamespace;

async fn image_ids(team: &TestNamespace) -> Vec<String> {
    team.pods().await.iter().map(|pod| pod.status().init_container_statuses[0].image_id.clone()).collect()
}

fn app_lacks_credentials(pod: &Pod) -> bool {
    let waiting = pod.status().container_statuses.first().and_then(|app| app.state.clone()?.waiting);
    waiting.is_some_and(|waiting| waiting.message.contains("wants credentials"))
}

#[tokio::test(flavor = "multi_thread")]
async fn all_pods_get_one_image_with_the_pull_secret_of_another_namespace() {
    let (cluster, registry) = super::start_with_registry(Registry::closed_at).await;
    let push = |archive: &str| registry.push_as(&image(archive), "tool:stable", &["--dest-creds=user:word"]);
    let pulled = format!("image: '{}/tool:stable', imagePullPolicy: Always", registry.host);
    let platform = TestNamespace::new(&cluster, "platform").await;
    let shop = TestNamespace::new(&cluster, "shop").await;
    let credentials = format!(r#"{{"auths": {{"{}": {{"username": "user", "password": "word"}}}}}}"#, registry.host);
    let secret = format!("type: kubernetes.io/dockerconfigjson, stringData: {{.dockerconfigjson: '{credentials}'}}");
    platform.add(Kind::Secret, "login", &secret).await;
    let rollout = "rollout: {steps: [1, 100%], pauseSeconds: 3600}";
    let sidecar = platform.add_sidecar_as(Kind::ClusterSidecar, "tool", rollout).await;
    for node in ["a", "b"] {
        shop.add_pod(node, &format!("nodeName: {node}"), "").await;
    }
    let before = shop.until_ready().await;

    // The tag moves after the first node has pulled it.
    push("toolbox");
    let secrets = "imagePullSecrets: [{name: login, namespace: platform}]";
    sidecar.change(&format!("container: {{args: [v2], {pulled}}}, {secrets}")).await;
    sidecar.until("the first step", |status| status.step_done_at.is_some()).await;
    push("busybox");
    sidecar.release("rollout: {pauseSeconds: 0}").await;
    shop.assert_runs(&before, &["v2"; 2]).await;
    shop.add_pod("later", "", "").await;
    shop.until_ready().await;
    let pinned = image_ids(&shop).await;
    assert_eq!(pinned, [pinned[0].as_str(); 3]);

    sidecar.release("restartedAt: now").await;
    let moved = image_ids(&shop).await;
    assert_eq!(moved, [moved[0].as_str(); 3]);
    assert_ne!(moved, pinned, "a new revision looks the tag up again");

    // The pull secret applies only to the injected sidecar.
    let blog = TestNamespace::new(&cluster, "blog").await;
    blog.add(Kind::Pod, "a", &format!("spec: {{containers: [{{name: app, {pulled}}}]}}")).await;
    assert_eq!(blog.until_pods("without their app's image", app_lacks_credentials).await.versions(), ["v2"]);
    super::check_and_stop(cluster).await;
}
