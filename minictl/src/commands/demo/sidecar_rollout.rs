//! The demo's chapter on Sidecars: a log collector and a proxy get new versions while a visitor sends requests.

use std::collections::BTreeMap;

use minipod_client::{DeleteOptions, Query};
use minipod_proto::sidecars::{Phase, Sidecar};
use minipod_proto::v1::{Namespace, Pod};
use minipod_proto::{Kind, Resource};

use super::processes::{self, Process};
use super::runner::DemoRunner;
use crate::container_states::status_of;
use crate::error::CliError;
use crate::operations;

const NAMESPACE: &str = "blog";
/// The two pods of the blog, and the visitor.
const PODS: usize = 3;
/// A checkout has this image. An installation does not, because it is larger than both other images together.
const PROXY_IMAGE: &str = "minipod.local/nginx:latest";

/// `images` has the names of the images on the nodes.
pub async fn run(stage: &DemoRunner, images: &[String]) -> Result<(), CliError> {
    let stage = &stage.in_namespace(NAMESPACE);
    let claim = "A Sidecar gives a log collector to all pods of a namespace.\n\
                 Helpers get new versions while a visitor asks. No app restarts, and no request fails.";
    stage.chapter("release: new sidecars in running pods", claim).await;
    stage.say(&format!("minictl create namespace {NAMESPACE}"));
    stage.client.create(Namespace { metadata: Some(operations::named("", NAMESPACE)), ..Default::default() }).await?;
    stage.apply("release-collector.yaml").await?;
    let before = ready_apps(stage).await?;
    stage.patch(Kind::Sidecar, "logs", r#"{"spec":{"files":{"/etc/version":"2"}}}"#).await?;
    until_rolled_out(stage, "logs").await?;
    for pod in before.keys() {
        stage.until_logged(pod, "collector", &["collector version 2"]).await?;
    }
    if images.iter().any(|image| image == PROXY_IMAGE) {
        roll_out_proxy(stage).await?;
    } else {
        stage.say("the demo leaves out release-proxy.yaml, because only a checkout has the image of nginx");
    }

    let log = stage.logs("visitor", "app").await?;
    let counts = log.lines().last().unwrap_or_default();
    stage.show_command("logs visitor -c app --tail=1");
    stage.quote(counts);
    stage.prove("no request has failed", counts.contains(", 0 failed,"), &log)?;
    let after = ready_apps(stage).await?;
    let claim = "all apps kept their PIDs, start times and restart counts";
    stage.prove(claim, before == after, &format!("before {before:?}, after {after:?}"))?;
    stage.say(&format!("minictl delete namespace {NAMESPACE}"));
    stage.client.delete_object(Kind::Namespace, "", NAMESPACE, &DeleteOptions::default()).await?;
    Ok(())
}

async fn roll_out_proxy(stage: &DemoRunner) -> Result<(), CliError> {
    stage.pause_for_reading().await;
    stage.say("now nginx joins the running pods as their proxy, and then gets a new version");
    for object in stage.read("release-proxy.yaml")? {
        stage.client.create_object(object, false).await?;
    }

    until_rolled_out(stage, "proxy").await?;
    stage.patch(Kind::Service, "blog", r#"{"spec":{"ports":[{"port":80,"targetPort":8000}]}}"#).await?;
    stage.until_logged("visitor", "app", &["proxy version 1"]).await?;
    stage.patch(Kind::Sidecar, "proxy", r#"{"spec":{"files":{"/etc/nginx/version.conf":"set $version 2;"}}}"#).await?;
    until_rolled_out(stage, "proxy").await?;
    stage.until_logged("visitor", "app", &["proxy version 2"]).await.map(drop)
}

/// Waits until all pods are ready. Returns the process and the restart count of each app, by the pod's name.
async fn ready_apps(stage: &DemoRunner) -> Result<BTreeMap<String, (Process, i32)>, CliError> {
    let app_of = |pod: &Pod| {
        let process = processes::of_pod(pod.uid()).remove("app")?;
        Some((pod.name().to_owned(), (process, status_of(pod, "app")?.restart_count)))
    };
    let poll = async || {
        let pods = stage.client.list::<Pod>(&Query::namespace(NAMESPACE)).await?.items;
        let apps: BTreeMap<_, _> = pods.iter().filter(|pod| pod.condition_true("Ready")).filter_map(app_of).collect();
        Ok(if apps.len() == PODS { Ok(apps) } else { Err(format!("{} of {PODS} are ready", apps.len())) })
    };
    stage.until_some("the blog and its visitor are ready", poll).await
}

async fn until_rolled_out(stage: &DemoRunner, name: &str) -> Result<(), CliError> {
    stage.show_command(&format!("rollout status sidecar/{name}"));
    let poll = async || {
        let object = stage.client.get_object(Kind::Sidecar, NAMESPACE, name).await?;
        let Sidecar { metadata, status, .. } = object.as_document().and_then(Sidecar::read).unwrap_or_default();
        let is_complete = status.observed_generation == metadata.generation && status.phase == Phase::Complete;
        Ok(if is_complete { Ok(status.message) } else { Err(status.message) })
    };
    stage.quote(&stage.until_some(&format!("the release of {name} is complete"), poll).await?);
    Ok(())
}
