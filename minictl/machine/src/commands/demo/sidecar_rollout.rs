//! The `minictl demo` chapter on injected sidecars: a log collector and a proxy are updated while a client pod (the
//! visitor) sends requests.

use std::collections::BTreeMap;

use minictl_core::container_states::status_of;
use minictl_core::error::CliError;
use minictl_core::volumes::operations;
use minipod_client::{DeleteOptions, Query};
use minipod_proto::sidecars::{Phase, Sidecar};
use minipod_proto::v1::{Namespace, Pod};
use minipod_proto::{Kind, Resource};

use super::processes::{self, Process};
use super::runner::DemoRunner;

const NAMESPACE: &str = "blog";
/// The two pods of the blog, and the visitor.
const PODS: usize = 3;
/// This image exists in a source checkout. Installations omit it, because it is larger than the other two images
/// combined.
const PROXY_IMAGE: &str = "minipod.local/nginx:latest";

/// `images` lists the images on the nodes.
pub async fn run(runner: &DemoRunner, images: &[String]) -> Result<(), CliError> {
    let runner = &runner.in_namespace(NAMESPACE);
    let claim = "A Sidecar gives a log collector to all pods of a namespace.\n\
                 The sidecars get new versions while a visitor asks. No app restarts, and no request fails.";
    runner.chapter("rollout: new sidecars in running pods", claim).await;
    runner.say(&format!("minictl create namespace {NAMESPACE}"));
    runner.client.create(Namespace { metadata: Some(operations::named("", NAMESPACE)), ..Default::default() }).await?;
    runner.apply("release-collector.yaml").await?;
    let before = ready_apps(runner).await?;
    runner.patch(Kind::Sidecar, "logs", r#"{"spec":{"files":{"/etc/version":"2"}}}"#).await?;
    until_rolled_out(runner, "logs").await?;
    for pod in before.keys() {
        runner.until_logged(pod, "collector", &["collector version 2"]).await?;
    }
    if images.iter().any(|image| image == PROXY_IMAGE) {
        roll_out_proxy(runner).await?;
    } else {
        runner.say("the demo leaves out release-proxy.yaml, because only a checkout has the image of nginx");
    }

    let log = runner.logs("visitor", "app").await?;
    let counts = log.lines().last().unwrap_or_default();
    runner.show_command("logs visitor -c app --tail=1");
    runner.quote(counts);
    runner.prove("no request has failed", counts.contains(", 0 failed,"), &log)?;
    let after = ready_apps(runner).await?;
    let claim = "all apps kept their PIDs, start times and restart counts";
    runner.prove(claim, before == after, &format!("before {before:?}, after {after:?}"))?;
    runner.say(&format!("minictl delete namespace {NAMESPACE}"));
    runner.client.delete_object(Kind::Namespace, "", NAMESPACE, &DeleteOptions::default()).await?;
    Ok(())
}

async fn roll_out_proxy(runner: &DemoRunner) -> Result<(), CliError> {
    runner.pause_for_reading().await;
    runner.say("now nginx joins the running pods as their proxy, and then gets a new version");
    for object in runner.read("release-proxy.yaml")? {
        runner.client.create_object(object, false).await?;
    }

    until_rolled_out(runner, "proxy").await?;
    runner.patch(Kind::Service, "blog", r#"{"spec":{"ports":[{"port":80,"targetPort":8000}]}}"#).await?;
    runner.until_logged("visitor", "app", &["proxy version 1"]).await?;
    runner.patch(Kind::Sidecar, "proxy", r#"{"spec":{"files":{"/etc/nginx/version.conf":"set $version 2;"}}}"#).await?;
    until_rolled_out(runner, "proxy").await?;
    runner.until_logged("visitor", "app", &["proxy version 2"]).await.map(drop)
}

/// Waits until all pods are ready. Returns the process and the restart count of each app, keyed by pod name.
async fn ready_apps(runner: &DemoRunner) -> Result<BTreeMap<String, (Process, i32)>, CliError> {
    let app_of = |pod: &Pod| {
        let process = processes::of_pod(pod.uid()).remove("app")?;
        Some((pod.name().to_owned(), (process, status_of(pod, "app")?.restart_count)))
    };
    let poll = async || {
        let pods = runner.client.list::<Pod>(&Query::namespace(NAMESPACE)).await?.items;
        let apps: BTreeMap<_, _> = pods.iter().filter(|pod| pod.condition_true("Ready")).filter_map(app_of).collect();
        Ok(if apps.len() == PODS { Ok(apps) } else { Err(format!("{} of {PODS} are ready", apps.len())) })
    };
    runner.until_some("the blog and its visitor are ready", poll).await
}

async fn until_rolled_out(runner: &DemoRunner, name: &str) -> Result<(), CliError> {
    runner.show_command(&format!("rollout status sidecar/{name}"));
    let poll = async || {
        let object = runner.client.get_object(Kind::Sidecar, NAMESPACE, name).await?;
        let Sidecar { metadata, status, .. } = object.as_document().and_then(Sidecar::read).unwrap_or_default();
        let is_complete = status.observed_generation == metadata.generation && status.phase == Phase::Complete;
        Ok(if is_complete { Ok(status.message) } else { Err(status.message) })
    };
    runner.quote(&runner.until_some(&format!("the rollout of {name} is complete"), poll).await?);
    Ok(())
}
