//! Gives one side of the `whole-cluster` benchmark a past: many Job pods that run briefly and are deleted.

use std::time::Duration;

use minipod_tests::rest::{JSON, RestClient};
use minipod_tests::wait;
use serde_json::{Value as Json, json};
use tokio::time::MissedTickBehavior;

const JOBS: &str = "/apis/batch/v1/namespaces/default/jobs";
const PODS: &str = "/api/v1/namespaces/default/pods";
const PODS_PER_JOB: u32 = 50;
const PARALLEL_PODS: u32 = 10;
/// The minimum time between the starts of two Jobs. At a higher rate minipod would drop events, and so have less to
/// keep than Kubernetes.
const JOB_PERIOD: Duration = Duration::from_secs(10);

/// Deletes the existing pods. Then runs `pods` more in one Job after another, and deletes each Job with its pods.
pub async fn run(rest: &RestClient, pods: u32) -> Result<(), String> {
    request(rest, "DELETE", PODS, String::new()).await?;
    until_no_pods(rest).await;

    let mut ticks = tokio::time::interval(JOB_PERIOD);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for first in (0..pods).step_by(PODS_PER_JOB as usize) {
        ticks.tick().await;
        run_job(rest, &format!("churn-{first}"), PODS_PER_JOB.min(pods - first)).await?;
    }
    Ok(())
}

async fn run_job(rest: &RestClient, name: &str, pods: u32) -> Result<(), String> {
    request(rest, "POST", JOBS, job(name, pods).to_string()).await?;

    let path = format!("{JOBS}/{name}");
    wait::until(&format!("the Job {name} to complete"), || async {
        let status = &request(rest, "GET", &path, String::new()).await?["status"];
        if status["succeeded"] == pods { Ok(()) } else { Err(status.to_string()) }
    })
    .await;

    // By default, the pods would outlive their Job.
    request(rest, "DELETE", &format!("{path}?propagationPolicy=Background"), String::new()).await?;
    until_no_pods(rest).await;
    Ok(())
}

fn job(name: &str, pods: u32) -> Json {
    let container = json!({
        "name": "app",
        "image": "minipod.local/busybox",
        "imagePullPolicy": "Never",
        "command": ["echo", "done"],
    });
    let template = json!({"spec": {"restartPolicy": "Never", "containers": [container]}});
    let spec = json!({"completions": pods, "parallelism": PARALLEL_PODS, "template": template});
    json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec})
}

async fn until_no_pods(rest: &RestClient) {
    wait::until("all pods to be deleted", || async {
        let list = request(rest, "GET", &format!("{PODS}?limit=1"), String::new()).await?;
        match list["items"].get(0) {
            None => Ok(()),
            Some(pod) => Err(format!("{} remains", pod["metadata"]["name"])),
        }
    })
    .await;
}

/// Sends a request that must succeed, and returns the response's body.
async fn request(rest: &RestClient, method: &str, path: &str, body: String) -> Result<Json, String> {
    match rest.send(method, path, JSON, body).await? {
        (200..300, body) => serde_json::from_slice(&body).map_err(|error| format!("{method} {path}: {error}")),
        other => Err(format!("{method} {path}: {other:?}")),
    }
}
