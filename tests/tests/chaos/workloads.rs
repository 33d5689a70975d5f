//! Random disruptions during workload updates. Before each round, a Deployment and a StatefulSet start an update and a
//! new Job starts. All must converge (invariant W of `docs/development/chaos.md`). The StatefulSet's pods and the Job's
//! indexes write heartbeats, which show that none runs twice (invariant S).

use std::collections::BTreeSet;

use minipod_client::Query;
use minipod_proto::v1::Pod;
use minipod_proto::{Kind, Resource};
use minipod_tests::wait;
use serde_json::Value as Json;

use crate::case;
use crate::mix::Rounds;
use crate::pods::Template;
use crate::run::{Run, Setup};

const REPLICAS: usize = 3;
const PARTS: usize = 4;

/// The manifest of a workload. Its pods have the labels `app: NAME` and `round`.
fn workload(kind: &str, pod: &Template, fields: &str, round: u32) -> String {
    let name = &pod.name;
    let manifest = pod.manifest();
    let (group, selector) = if kind == "Job" {
        ("batch", String::new())
    } else {
        ("apps", format!("selector: {{matchLabels: {{app: {name}}}}}"))
    };

    let spec: String =
        manifest.lines().skip_while(|line| *line != "spec:").map(|line| format!("    {line}\n")).collect();
    format!(
        "apiVersion: {group}/v1\nkind: {kind}\nmetadata: {{name: {name}}}\nspec:\n  {selector}\n  {fields}\n  template:\n    \
         metadata: {{labels: {{app: {name}, round: '{round}'}}}}\n{spec}---\n"
    )
}

fn manifests(run: &Run, round: u32) -> String {
    let beating = |name: &str, repeat: &str, file: &str| Template {
        app: format!("{repeat}; do echo $POD_UID >> /beats/{file}; sleep 0.2; done"),
        beats: Some(run.beats_dir().display().to_string()),
        ..Template::new(name)
    };
    let job =
        beating(&format!("job-parts-{round}"), "for i in $(seq 15)", &format!("part-{round}-$JOB_COMPLETION_INDEX"));

    // With this policy an index gets its next pod only when the previous one has terminated.
    let indexed =
        format!("completionMode: Indexed\n  completions: {PARTS}\n  parallelism: 2\n  podReplacementPolicy: Failed");
    [
        workload("Deployment", &Template::new("web"), &format!("replicas: {REPLICAS}"), round),
        workload("StatefulSet", &beating("db", "while :", "db"), "replicas: 1", round),
        workload("Job", &job.with("restartPolicy: Never"), &indexed, round),
        "apiVersion: v1\nkind: Service\nmetadata: {name: web}\nspec: {selector: {app: web}, ports: [{port: 80}]}\n"
            .to_owned(),
    ]
    .concat()
}

async fn pods_of(run: &Run, app: &str) -> Result<Vec<Pod>, String> {
    let query = Query::all().with_labels(format!("app={app}"));
    Ok(run.client().list::<Pod>(&query).await.map_err(|error| error.to_string())?.items)
}

async fn documents(run: &Run, kind: Kind) -> Result<Vec<Json>, String> {
    let objects = run.client().list_objects(kind, &Query::all()).await.map_err(|error| error.to_string())?.items;
    Ok(objects.iter().filter_map(|object| Some(object.as_document()?.to_json())).collect())
}

/// The pods of a workload, if it has exactly `count`, and all are ready and of this round.
async fn updated(run: &Run, app: &str, count: usize, round: u32) -> Result<Vec<Pod>, String> {
    let pods = pods_of(run, app).await?;
    let is_new = |pod: &&Pod| pod.meta().labels.get("round") == Some(&round.to_string());
    let good = pods.iter().filter(is_new).filter(|pod| pod.condition_true("Ready") && !pod.is_terminating()).count();
    if (good, pods.len()) == (count, count) {
        Ok(pods)
    } else {
        Err(format!("{app} has {} pods, and {good} of {count} are new and ready", pods.len()))
    }
}

/// Invariant W: the workloads have their pods, the Service has its endpoints, and the Job is complete.
async fn converged(run: &Run, round: u32) -> Result<(), String> {
    updated(run, "db", 1, round).await?;
    let web = updated(run, "web", REPLICAS, round).await?;
    let mut slices = documents(run, Kind::EndpointSlice).await?;
    slices.retain(|slice| slice["metadata"]["labels"]["kubernetes.io/service-name"] != "kubernetes");
    let endpoints = slices.iter().filter_map(|slice| slice["endpoints"].as_array()).flatten();
    let listed: BTreeSet<_> =
        endpoints.map(|one| (one["addresses"][0].as_str(), one["conditions"]["ready"].as_bool())).collect();
    let wanted: BTreeSet<_> = web.iter().map(|pod| (Some(pod.status().pod_ip.as_str()), Some(true))).collect();
    if listed != wanted {
        return Err(format!("the Service has the endpoints {listed:?}, and not {wanted:?}"));
    }
    match &documents(run, Kind::Job).await?[..] {
        [job] if job["status"]["completionTime"].is_string() => Ok(()),
        other => Err(format!("the Job is not complete: {other:?}")),
    }
}

/// Deletes a workload, and waits until the garbage collector has deleted its pods.
async fn delete(run: &Run, kind: &str, name: &str) {
    run.minictl(&["delete", kind, name, "--ignore-not-found"]).await;
    wait::until(&format!("W: the pods of {name} to go"), || async {
        let left = pods_of(run, name).await?.len();
        if left == 0 { Ok(()) } else { Err(format!("{left} are left")) }
    })
    .await;
}

#[test]
fn mix_with_workloads() {
    case::passes("mix_with_workloads", &Setup::USUAL, async |run: &mut Run| {
        // This gives the test different disruptions from the `mix` test with the same seed.
        run.rng = run.rng.fork();
        let mut rounds = Rounds::of(run);
        let file = run.slot().data().join("workloads.yaml");
        while let Some(round) = rounds.next(run) {
            std::fs::write(&file, manifests(run, round)).expect("written");
            run.minictl(&["apply", "-f", &file.to_string_lossy()]).await;
            rounds.inject(run).await;
            run.heal();
            wait::until("W: the workloads to converge", || converged(run, round)).await;

            let job = format!("job-parts-{round}");
            let pods = wait::until("the pods of the Job", || pods_of(run, &job)).await;
            let succeeded = pods.iter().filter(|pod| pod.status().phase == "Succeeded");
            let index = |pod: &Pod| pod.meta().annotations["batch.kubernetes.io/job-completion-index"].parse();
            let mut parts: Vec<usize> = succeeded.map(|pod| index(pod).expect("an index")).collect();
            parts.sort_unstable();
            assert!(parts.iter().copied().eq(0..PARTS), "W: the Job has succeeded with the indexes {parts:?}");
            delete(run, "job", &job).await;
            run.settle().await;
        }

        delete(run, "deployment", "web").await;
        delete(run, "statefulset", "db").await;
    });
}
