//! Tests the sleep mode (`Depth`) `Stop`, which scales an idle workload to zero until a connection arrives.

use std::io::ErrorKind;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use minipod_proto::sleep::{CannotWake, Depth, Obstacle, State};
use minipod_proto::{Kind, Resource};
use minipod_tests::cluster::{Cluster, pod};
use minipod_tests::sleeper::{NGINX, SleepingApp, ask, get};
use minipod_tests::web::{client::Client, ingress, node_ip};
use minipod_tests::{kernel, wait};
use tokio::net::TcpStream;

use super::{assert_only_friends_wake, assert_stays, cluster_with_clients, until_woken_by};
use crate::manual::shell::Shell;

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_workload_serves_each_connection_that_may_wake_it() {
    minipod_component_base::open_file_limit::raise_open_files();
    let (mut cluster, shell) = cluster_with_clients().await;
    // Each case has its own Service, so they run concurrently.
    let runtime = tokio::runtime::Handle::current();
    tokio::task::block_in_place(|| {
        std::thread::scope(|scope| {
            scope.spawn(|| runtime.block_on(clients_of_all_kinds(&cluster, &shell)));
            scope.spawn(|| runtime.block_on(a_crowd_at_a_slow_app(&cluster)));
            scope.spawn(|| runtime.block_on(connections_around_the_end(&cluster)));
            scope.spawn(|| runtime.block_on(a_workload_that_cannot_wake(&cluster, &shell)));
            scope.spawn(|| runtime.block_on(a_workload_whose_pod_is_refused(&cluster, &shell)));
            scope.spawn(|| runtime.block_on(a_workload_whose_room_is_taken(&cluster, &shell)));
        });
    });

    a_drain_takes_the_data_along(&cluster, &shell).await;

    // The client retransmits its first packet until the agent is back.
    let web = SleepingApp::new("web", Depth::Stop, 30_080);
    web.until_asleep(&cluster).await;
    cluster.local.daemon("a").expect("an agent").kill();
    let answer = tokio::spawn(get(web.address(&cluster, 0)));
    cluster.local.restart("a").expect("started");
    assert!(answer.await.expect("a task").expect("an answer").starts_with("web-"));
    cluster.local.stop().expect("taken down");
}

async fn clients_of_all_kinds(cluster: &Cluster, shell: &Shell) {
    let of_container = "readinessProbe: {tcpSocket: {port: http}, periodSeconds: 1},".to_owned();
    let web =
        SleepingApp { of_container, of_pod: "nodeName: a,".to_owned(), ..SleepingApp::new("web", Depth::Stop, 30_080) };
    cluster.create_all(&web.manifest()).await;
    cluster.create_all(&ingress("web", "web.localhost")).await;
    web.until_asleep(cluster).await;
    shell.output_of("minictl rollout status deployment/web && minictl wait deployment/web --for=condition=Available");
    for command in ["get deployments web", "why deployment/web", "why service/web"] {
        let said = shell.output_of(&format!("minictl {command}"));
        assert!(said.contains("sleeping since"), "{said}");
    }
    assert_only_friends_wake(cluster, shell, &web, State::Stopped).await;

    web.until_asleep(cluster).await;
    let answer = Client::new(node_ip(cluster, 1)).get("web.localhost", "/").expect("an answer");
    assert!(answer.starts_with("200 web-"), "{answer}");
    until_woken_by(cluster, "the gateway of b").await;
}

/// The app has no probe, and listens only a second after its start.
async fn a_crowd_at_a_slow_app(cluster: &Cluster) {
    let slow = SleepingApp { command: format!("sleep 1; {NGINX}"), ..SleepingApp::new("slow", Depth::Stop, 30_081) };
    cluster.create_all(&slow.manifest()).await;
    slow.until_asleep(cluster).await;
    let crowd = (0..1_000).map(|number| tokio::spawn(get(slow.address(cluster, number % 2))));
    for answer in join_all(crowd).await {
        assert!(answer.expect("a task").expect("an answer").starts_with("slow-"));
    }
}

async fn connections_around_the_end(cluster: &Cluster) {
    let set = SleepingApp { kind: Kind::StatefulSet, ..SleepingApp::new("db", Depth::Stop, 30_082) };
    cluster.create_all(&set.manifest()).await;
    let address = set.address(cluster, 1);
    // On a busy machine the test may miss the first state. The connection must be served in both.
    let leaves = async || set.is(cluster, State::FallingAsleep).await.or(set.is(cluster, State::Stopped).await);
    wait::until("the set to fall asleep", leaves).await;
    let open = TcpStream::connect(address).await.expect("connected");
    set.until(cluster, State::Woken).await;
    let pod = set.pods(cluster).await.remove(0);
    assert_stays(cluster, &set, State::Woken).await;
    assert_eq!(ask(open).await.expect("an answer"), "db-0");

    // The old pod has the name until it is gone.
    set.until(cluster, State::Stopped).await;
    assert_eq!(get(address).await.expect("an answer"), "db-0");
    wait::until_true("the end of the old pod", || kernel::containers(pod.uid()).is_empty()).await;
}

async fn a_workload_that_cannot_wake(cluster: &Cluster, shell: &Shell) {
    let of_pod = "nodeSelector: {has: room},".to_owned();
    let stuck = SleepingApp { of_pod, wake_timeout: "2s", ..SleepingApp::new("stuck", Depth::Stop, 30_083) };
    shell.output_of("minictl label node a has=room");
    cluster.create_all(&stuck.manifest()).await;
    stuck.until_asleep(cluster).await;
    shell.output_of("minictl label node a has-");
    until_obstacle(cluster, &stuck, Some(Obstacle::Node), 0).await;

    let began = Instant::now();
    let refusal = get(stuck.address(cluster, 0)).await.expect_err("no pod fits");
    assert_eq!(refusal.kind(), ErrorKind::ConnectionRefused);
    assert!(began.elapsed() >= Duration::from_secs(2));

    stuck.until(cluster, State::WakeFailed).await;
    for object in ["deployment/stuck", "service/stuck"] {
        let said = shell.output_of(&format!("minictl why {object}"));
        assert!(said.contains("no pod was ready within 2 s") && said.contains("no node can take the pod"), "{said}");
    }
}

/// Its Service targets a port that only its injected sidecar declares.
async fn a_workload_whose_pod_is_refused(cluster: &Cluster, shell: &Shell) {
    let sidecar = "{apiVersion: minipod.dev/v1, kind: Sidecar, metadata: {name: front}, spec: {attach: Running,
        selector: {matchLabels: {app: shy}}, container: {name: front, image: minipod.local/busybox,
        imagePullPolicy: Never, ports: [{name: front, containerPort: 9000}],
        command: [sh, -c, 'trap exit TERM; echo front >/tmp/index.html; httpd -f -p 9000 -h /tmp & wait']}}}";
    let of_pod = "serviceAccountName: shy, automountServiceAccountToken: false,".to_owned();
    let shy = SleepingApp { of_pod, after: "1h", ..SleepingApp::new("shy", Depth::Stop, 30_085) };
    shell.output_of("minictl create serviceaccount shy");
    cluster.create_all(sidecar).await;
    cluster.create_all(&shy.manifest().replace("targetPort: http", "targetPort: front")).await;
    shy.until(cluster, State::Awake).await;
    shell.output_of("minictl delete serviceaccount shy");
    shell.output_of("minictl annotate deployment shy --overwrite minipod.dev/sleep-after=1s");
    until_obstacle(cluster, &shy, Some(Obstacle::Admission), 1).await;
    assert_stays(cluster, &shy, State::Awake).await;
    shell.output_of("minictl create serviceaccount shy");
    shy.until_asleep(cluster).await;
    assert_eq!(get(shy.address(cluster, 0)).await.expect("an answer"), "front");

    for (kind, hold_s, purpose, want) in [
        (Kind::Job, 1, "", "want Deployment or StatefulSet"),
        (Kind::Deployment, 86_401, "", "86401, want 1 to 86400"),
        (Kind::Deployment, 1, "two\nlines", "want one line"),
    ] {
        let answer = cluster.client().wake(kind, "default", "shy", Duration::from_secs(hold_s), purpose).await;
        let refusal = answer.expect_err(want).to_string();
        assert!(refusal.contains(want), "{refusal}");
    }
}

/// Only one such pod fits on the node, so the workload scales to zero only if its own pod's resources count as free.
async fn a_workload_whose_room_is_taken(cluster: &Cluster, shell: &Shell) {
    let requests = "resources: {requests: {memory: 600Mi}},";
    let of_pod = "nodeName: a,".to_owned();
    let of_container = requests.to_owned();
    let large = SleepingApp { of_pod, of_container, ..SleepingApp::new("large", Depth::Stop, 30_086) };
    cluster.create_all(&large.manifest()).await;
    large.until_asleep(cluster).await;

    let rival = format!(
        "{{apiVersion: v1, kind: Pod, metadata: {{name: rival}}, spec: {{nodeName: a, containers: [{{{requests} name: c,
          image: minipod.local/busybox, imagePullPolicy: Never, command: [sleep, infinity]}}]}}}}"
    );
    cluster.create(pod(&rival)).await;
    until_obstacle(cluster, &large, Some(Obstacle::Node), 0).await;
    shell.output_of("minictl delete pod rival --grace-period=1");
    until_obstacle(cluster, &large, None, 1).await;
    large.is(cluster, State::Stopped).await.expect("the check wakes nothing");
}

async fn until_obstacle(cluster: &Cluster, app: &SleepingApp, cause: Option<Obstacle>, ready: i64) {
    wait::until(&format!("{} to have the obstacle {cause:?} and {ready} ready pods", app.name), async || {
        let stored = cluster.client().get_object(app.kind, "default", &app.name).await.map_err(|it| it.to_string())?;
        let status = &stored.to_json()["status"];
        let found = (CannotWake::of(status).map(|it| it.cause), status["readyReplicas"].as_i64().unwrap_or(0));
        if found == (cause, ready) { Ok(()) } else { Err(status.to_string()) }
    })
    .await;
}

async fn a_drain_takes_the_data_along(cluster: &Cluster, shell: &Shell) {
    let claim =
        "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, spec: {accessModes: [ReadWriteOnce],
        resources: {requests: {storage: 8Mi}}}}";
    let app_with_data = SleepingApp {
        after: "3s",
        of_pod: "volumes: [{name: v, persistentVolumeClaim: {claimName: data}}],".to_owned(),
        of_container: "volumeMounts: [{name: v, mountPath: /v}],".to_owned(),
        ..SleepingApp::new("keeper", Depth::Stop, 30_084)
    };

    shell.output_of("minictl delete pod friend stranger --grace-period=1 && minictl cordon a");
    cluster.create_all(&format!("{claim}\n---\n{}", app_with_data.manifest())).await;
    app_with_data.until_asleep(cluster).await;
    shell.output_of("minictl uncordon a");
    a_user_with_few_rights(cluster, shell, &app_with_data).await;

    let said = shell.output_of("minictl drain b --force");
    assert!(said.contains(r#"PVC "default/data" moved to a"#), "{said}");
    assert!(get(app_with_data.address(cluster, 0)).await.expect("an answer").starts_with("keeper-"));
}

/// The user may drain nodes and patch the Deployment `web`, but not `app_with_data`.
async fn a_user_with_few_rights(cluster: &Cluster, shell: &Shell, app_with_data: &SleepingApp) {
    let role = "{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: few}, rules: [
        {apiGroups: ['*'], resources: ['*'], verbs: [get, list, watch]},
        {apiGroups: ['', apps], resources: [nodes, deployments], resourceNames: [b, web], verbs: [patch]}]}";
    cluster.create_all(role).await;
    shell.output_of("minictl create clusterrolebinding few --clusterrole=few --user=bob");

    let as_bob = "env -u MINIPOD_SERVER minictl --kubeconfig admin.conf --as bob";
    let annotate = format!("{as_bob} annotate deployment web --overwrite --dry-run minipod.dev/sleep-after");
    wait::until("the role counts", || async { shell.run(&format!("{annotate}=1h")) }).await;
    let refused = shell.run(&format!("{annotate}=soon")).expect_err("the server checks the value");
    assert!(refused.contains("want a duration"), "{refused}");

    // Otherwise the volume would leave the cordoned node by itself.
    shell.output_of("minictl cordon a");
    let said = shell.output_of(&format!("{as_bob} drain b --force 2>&1"));
    assert!(said.contains("keeper sleeps on") && said.contains("node/b drained"), "{said}");

    app_with_data.is(cluster, State::Stopped).await.expect("the drain has not woken it");
    shell.output_of("minictl uncordon b && minictl uncordon a");
}
