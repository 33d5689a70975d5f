//! Tests a Sidecar's pod selection: running pods gain or lose the injected container, wait for it, or are skipped.

use minipod_client::DeleteOptions;
use minipod_proto::Kind;
use minipod_proto::sidecars::Phase;
use minipod_proto::v1::Pod;
use minipod_tests::cluster::{Cluster, pod};

use super::processes::Processes;
use super::team::{APP, TestNamespace};

async fn a_running_pod_gets_and_loses_the_sidecar(team: TestNamespace) {
    team.add_pod("a", "", "").await;
    let before = team.until_ready().await;
    let sidecar = team.add_sidecar("selector: {matchExpressions: [{key: alone, operator: DoesNotExist}]}").await;
    assert_eq!(sidecar.until("the pod", |status| status.selected_pods == 1).await.status.pods, 0);
    team.assert_runs(&before, &[]).await;

    sidecar.change("attach: Running").await;
    sidecar.until("the sidecar", |status| status.ready_pods == 1).await;
    team.assert_runs(&before, &["v1"]).await;

    team.patch(Kind::Pod, "a", "metadata: {labels: {alone: please}}").await;
    team.until_without_sidecars().await;
    team.assert_runs(&before, &[]).await;

    team.patch(Kind::Pod, "a", "metadata: {labels: null}").await;
    team.until_pods("with a helper", |pod| pod.status().init_container_statuses.iter().any(|it| it.ready)).await;
    team.assert_runs(&before, &["v1"]).await;

    sidecar.delete().await;
    team.until_without_sidecars().await;
    team.assert_runs(&before, &[]).await;
}

async fn the_second_sidecar_waits_for_the_name(team: TestNamespace) {
    let first = team.add_sidecar_as(Kind::Sidecar, "first", "").await;
    team.add_pod("a", "", "").await;
    let before = team.until_ready().await;
    let second = team.add_sidecar_as(Kind::Sidecar, "second", "attach: Running, container: {args: [other]}").await;
    let status = second.until_problem("NameConflict").await;
    assert_eq!((status.skipped_pods, status.problems[0].pod.as_str()), (1, "conflict/a"));
    assert!(status.problems[0].message.contains("first"), "want the name's owner: {:?}", status.problems);
    assert_eq!(team.processes().await.helpers(), before.helpers());

    first.delete().await;
    second.until("the sidecar", |status| status.ready_pods == 1 && status.problems.is_empty()).await;
    team.until_pods("with one helper", |pod| pod.spec().helpers.len() == 1).await;
    team.assert_runs(&before, &["other"]).await;
}

async fn a_pod_without_the_volume_is_skipped(team: TestNamespace) {
    const MOUNT: &str = "volumeMounts: [{name: journal, mountPath: /journal}]";
    team.add_pod("with", "volumes: [{name: journal, emptyDir: {}}]", MOUNT).await;
    team.add_pod("without", "", "").await;
    let before = team.until_ready().await;
    team.exec("with", "app", "echo entry >/journal/a").await;
    let sidecar = team.add_sidecar(&format!("attach: Running, container: {{{MOUNT}}}")).await;
    let status = sidecar.until_ended(Phase::Complete).await;
    let [problem] = &status.problems[..] else { panic!("{:?}", status.problems) };
    assert_eq!([&problem.pod, &problem.reason], ["volume/without", "MissingVolume"]);
    assert!(problem.message.contains("journal"), "{problem:?}");
    team.assert_runs(&before, &["v1"]).await;
    assert_eq!(team.exec("with", "helper", "cat /journal/a").await, "entry");

    sidecar.delete().await;
    team.until_without_sidecars().await;
    assert_eq!(team.exec("with", "app", "cat /journal/a").await, "entry");
}

/// The node has capacity for two of the three requests. No other case requests memory.
async fn an_overlap_waits_for_room(team: TestNamespace) {
    const REQUEST: &str = "resources: {requests: {memory: 400Mi}}";
    team.add_pod("filler", "", REQUEST).await;
    let sidecar = team.add_sidecar(&format!("handover: Overlap, container: {{{REQUEST}}}")).await;
    team.add_pod("a", "", "").await;
    let before = team.until_ready().await;
    sidecar.change("container: {args: [v2]}").await;
    let status = sidecar.until_problem("NoRoom").await;
    assert_eq!((status.phase, status.waiting_pods), (Phase::Progressing, 1));
    assert_eq!(team.processes().await.helpers(), before.helpers());

    let before = Processes::of(&team.pods().await[..1]);
    team.client.delete::<Pod>(&team.namespace, "filler", &DeleteOptions::default()).await.expect("deleted");
    sidecar.until_ended(Phase::Complete).await;
    team.assert_runs(&before, &["v2"]).await;
}

async fn a_larger_sidecar_waits_for_quota(team: TestNamespace) {
    team.add(Kind::ResourceQuota, "a", "spec: {hard: {pods: 1, requests.cpu: 20m}}").await;
    let sidecar = team.add_sidecar("container: {resources: {requests: {cpu: 10m}}}").await;
    team.add_pod("a", "", "resources: {requests: {cpu: 10m}}").await;
    let before = team.until_ready().await;
    // The quota is full, but the dry run of a new pod must not count the pod twice.
    sidecar.release("container: {args: [v2]}").await;

    sidecar.change("container: {args: [v3], resources: {requests: {cpu: 20m}}}").await;
    let status = sidecar.until("a waiting pod", |status| status.waiting_pods == 1).await.status;
    assert!(status.problems[0].message.contains("exceeded quota"), "{:?}", status.problems);
    team.assert_runs(&before, &["v2"]).await;
    team.patch(Kind::ResourceQuota, "a", "spec: {hard: {requests.cpu: 30m}}").await;
    sidecar.until_ended(Phase::Complete).await;
    team.assert_runs(&before, &["v3"]).await;
}

async fn a_refused_pod_rolls_an_untried_revision_back(team: TestNamespace) {
    let requests = "resources: {requests: {cpu: 10m}}";
    team.add(Kind::ResourceQuota, "a", "spec: {hard: {requests.cpu: 100m}}").await;
    let sidecar = team.add_sidecar(&format!("container: {{{requests}}}")).await;
    team.add_pod("a", "", requests).await;
    sidecar.until("a verified revision", |status| status.find(1).is_some_and(|first| first.released)).await;
    team.client.delete_object(Kind::Pod, &team.namespace, "a", &DeleteOptions::default()).await.expect("deleted");
    sidecar.until("no pod", |status| status.selected_pods == 0).await;
    sidecar.release("container: {resources: null}").await;

    let metadata = format!("{{name: b, namespace: {}}}", team.namespace);
    let spec = format!("{{containers: [{{{APP}, {requests}}}]}}");
    let refused = pod(&format!("{{apiVersion: v1, kind: Pod, metadata: {metadata}, spec: {spec}}}"));
    team.client.create_object(refused.into(), false).await.expect_err("the quota requires requests");
    sidecar.until("the rollback", |status| status.phase == Phase::RolledBack).await;
    team.add_pod("b", "", requests).await;
    team.until_ready().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pods_get_the_sidecar_or_the_status_says_why_not() {
    let cluster = Cluster::start(&[("a", "1Gi")]).await;
    tokio::join!(
        a_running_pod_gets_and_loses_the_sidecar(TestNamespace::new(&cluster, "attach").await),
        the_second_sidecar_waits_for_the_name(TestNamespace::new(&cluster, "conflict").await),
        a_pod_without_the_volume_is_skipped(TestNamespace::new(&cluster, "volume").await),
        an_overlap_waits_for_room(TestNamespace::new(&cluster, "room").await),
        a_larger_sidecar_waits_for_quota(TestNamespace::new(&cluster, "quota").await),
        a_refused_pod_rolls_an_untried_revision_back(TestNamespace::new(&cluster, "refused").await),
    );
    super::check_and_stop(cluster).await;
}
