//! Rolls out an injected sidecar to 200 pods of Deployments, a StatefulSet and a Job, with and without crashes of the
//! daemons. Identifiers call a rollout a "release", and the test's namespace `team`.

use minictl_machine::local::{NodeOptions, Options};
use minipod_client::Query;
use minipod_proto::sidecars::Phase;
use minipod_proto::{Kind, Resource};
use minipod_tests::cluster::{Cluster, bin_dir, text};
use minipod_tests::wait;

use super::processes::Processes;
use super::team::{APP, SidecarRef, TestNamespace};

const PODS: usize = 200;
const NODES: [&str; 2] = ["a", "b"];
const STEPS: &str = "rollout: {steps: [1, 10%, 100%], maxUnavailable: 100%}";
/// The number of new sidecars before the first step and after each step.
const UPDATED: [usize; 4] = [0, 1, 20, PODS];

async fn add_workloads(team: &TestNamespace) {
    for (kind, name, fields) in [
        (Kind::Deployment, "shop", "replicas: 100"),
        (Kind::Deployment, "blog", "replicas: 78"),
        (Kind::StatefulSet, "db", "replicas: 20, podManagementPolicy: Parallel"),
    ] {
        let pod = format!("{{containers: [{{{APP}, command: [sleep, infinity]}}]}}");
        let template = format!("{{metadata: {{labels: {{app: {name}}}}}, spec: {pod}}}");
        let spec = format!("spec: {{{fields}, selector: {{matchLabels: {{app: {name}}}}}, template: {template}}}");
        team.add(kind, name, &spec).await;
    }

    let app = format!("{{{APP}, command: [sh, -c, 'until [ -e /tmp/done ]; do sleep 0.5; done']}}");
    let template = format!("{{spec: {{restartPolicy: Never, containers: [{app}]}}}}");
    team.add(Kind::Job, "batch", &format!("spec: {{completions: 2, parallelism: 2, template: {template}}}")).await;
}

/// The name and the generation of each workload and of each of its revisions.
async fn workloads(team: &TestNamespace) -> Vec<(String, i64)> {
    let mut all = Vec::new();
    for kind in [Kind::Deployment, Kind::ReplicaSet, Kind::StatefulSet, Kind::ControllerRevision, Kind::Job] {
        let objects = team.client.list_objects(kind, &Query::namespace(&team.namespace)).await.expect("a list");
        all.extend(objects.items.iter().map(|object| (object.key(), object.meta().generation)));
    }
    all
}

async fn assert_released(team: &TestNamespace, before: &Processes, version: &str) {
    team.assert_runs(before, &[version; PODS]).await;
    for pod in team.pods().await {
        let sidecars = pod.status().init_container_statuses.iter();
        let shown: Vec<_> = sidecars.map(|sidecar| (sidecar.name.as_str(), sidecar.restart_count)).collect();
        assert_eq!(shown, [("helper", 0)], "{}", pod.name());
    }
}

fn freeze_agents(cluster: &mut Cluster, is_frozen: bool) {
    for node in NODES {
        cluster.local.daemon(node).expect("an agent").pause(is_frozen);
    }
}

/// Kills the agents and the API server, which runs the controller, when the first new sidecar of each step runs.
async fn release_with_crashes(cluster: &mut Cluster, team: &TestNamespace, sidecar: &SidecarRef, version: &str) {
    let pods = team.pods().await;
    // The handover strategy (stop the old container first, or overlap both) is not part of the revision, so one rollout
    // can use both.
    for (step, handover) in [(1, "Overlap"), (2, "Restart"), (3, "Overlap")] {
        // A step cannot finish while the agents are frozen. So exactly one step begins, however slow this test is.
        freeze_agents(cluster, true);
        let fields = format!("container: {{args: [{version}]}}, handover: {handover}, rollout: {{pauseSeconds: 0}}");
        sidecar.change(&fields).await;
        sidecar.until("the next step", |status| status.step == step).await;
        sidecar.change("rollout: {pauseSeconds: 3600}").await;
        freeze_agents(cluster, false);

        wait::until_true("a new helper", || Processes::of(&pods).count(version) > UPDATED[step - 1]).await;
        for daemon in ["apiserver"].into_iter().chain(NODES) {
            cluster.local.restart(daemon).expect("killed and started");
        }
        sidecar.until("the step's end", |it| it.step_done_at.is_some() || it.phase != Phase::Progressing).await;
        assert_eq!(Processes::of(&pods).count(version), UPDATED[step], "after step {step}");
    }

    sidecar.release("rollout: {pauseSeconds: 0}").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollout_changes_every_sidecar_and_no_app() {
    let nodes = NODES.map(|name| NodeOptions::with_memory(name, "4Gi")).into();
    // A rollout waits for unreachable nodes, and the frozen agents must not count as such.
    let apiserver_flags = vec!["--node-grace=1h".to_owned()];
    let mut cluster = Cluster::start_with(Options { apiserver_flags, ..Options::new(bin_dir(), nodes) }).await;
    let team = TestNamespace::new(&cluster, "fleet").await;
    let sidecar = team.add_sidecar(STEPS).await;
    add_workloads(&team).await;
    sidecar.until("all helpers", |status| status.ready_pods == PODS).await;
    let before = team.until_ready().await;
    let workloads_before = workloads(&team).await;
    assert_eq!(before.count("v1"), PODS);

    let status = sidecar.release("container: {args: [v2]}").await;
    assert_eq!((status.stable_revision, status.updated_pods, status.ready_pods), (2, PODS, PODS));
    assert_released(&team, &before, "v2").await;

    release_with_crashes(&mut cluster, &team, &sidecar, "v3").await;
    assert_released(&team, &before, "v3").await;
    assert_eq!(workloads(&team).await, workloads_before, "a workload has rolled");

    let mut of_job = team.pods().await;
    of_job.retain(|pod| pod.name().starts_with("batch-"));
    for pod in &of_job {
        team.exec(pod.name(), "app", "touch /tmp/done").await;
    }
    let done = cluster.minictl(&["wait", "-n", "fleet", "job/batch", "--for=condition=Complete", "--timeout=3m"]);
    assert!(done.status.success(), "{}", text(&done.stderr));
    assert_eq!(Processes::of(&of_job).helpers(), []);
    super::check_and_stop(cluster).await;
}
