//! `minictl why`: explains why a pod, workload, Service or Sidecar (which injects a container into pods) is not ready,
//! where a PersistentVolumeClaim's (PVC's) data is, and why a URL or site does not work. Also covers workloads that
//! *sleep*, that is, pause or scale to zero while idle.

use std::collections::BTreeSet;

use clap::Args;
use minipod_client::Query;
use minipod_proto::v1::{Event, Explanation, Node, Pod, Time};
use minipod_proto::{Kind, Resource, node_loss, sidecars};

use super::{events, scale::SCALABLE};
use crate::args::ExplanationFormat;
use crate::connection::Connection;
use crate::console::{print, print_note, print_stderr};
use crate::error::CliError;
use crate::sleep_workloads::{self, SleepWorkload};
use crate::view::network::{self, NetworkReports, Severity};
use crate::view::{
    admission_denials, claim_data, eviction_forecast, explanation, sidecar, text, why, why_blocked, why_workload,
};
use crate::{fields, loaded_images, objects, targets};

/// Maximum number of nodes that are read for a workload or a Service.
const NODES: usize = 20;

#[derive(Debug, Args)]
pub struct WhyArgs {
    /// Pod name, URL, or KIND/NAME, such as deployment/web, service/web, ingress/web, httproute/web, pvc/data or
    /// node/a.
    #[arg(value_name = "OBJECT")]
    pub pod: String,
    /// Output format: wide lists every node; json prints the scheduler's response.
    #[arg(short, long, value_enum)]
    pub output: Option<ExplanationFormat>,
}

/// Prints the reasons. For an unscheduled pod it queries the scheduler. For any other pod it checks the pod's node.
pub async fn run(connection: &Connection, options: &WhyArgs) -> Result<(), CliError> {
    let Ok(name) = targets::pod_name(&options.pod) else {
        if options.output == Some(ExplanationFormat::Json) {
            return Err(CliError::usage("only the explanation of a pod has a JSON form", "leave out -o json"));
        }
        return match crate::sites::RouteObject::parse(&options.pod) {
            Some(served) => super::why_route::object(connection, served).await,
            None if options.pod.contains("://") => super::why_route::url(connection, &options.pod).await,
            None => print(&of_object(connection, &options.pod).await?),
        };
    };

    let pod = match connection.client.get::<Pod>(&connection.namespace, name).await {
        Err(error) if error.is_not_found() && options.output != Some(ExplanationFormat::Json) => {
            let set = sleep_workloads::stateful_set_of(connection, &connection.namespace, name)
                .await
                .filter(SleepWorkload::lacks_pods);
            return print(&of_object(connection, &set.ok_or(error)?.name()).await?);
        }
        pod => pod?,
    };
    print(&of_pod(connection, &pod, options.output).await?)?;
    if options.output == Some(ExplanationFormat::Json) {
        return Ok(());
    }

    // The user can read the first part while a slow node delays the second.
    print(&pod_context(connection, &pod).await)
}

/// The state of a pod, with its reasons and its events.
pub async fn of_pod(connection: &Connection, pod: &Pod, output: Option<ExplanationFormat>) -> Result<String, CliError> {
    let response = match pod.node_name() {
        None => connection.client.explain(pod.namespace(), pod.name()).await,
        Some(node) => Ok(Explanation { state: format!("bound to {node}"), ..Explanation::default() }),
    };
    let response = match (response, output) {
        (Ok(response), Some(ExplanationFormat::Json)) => return Ok(explanation::json(&response)),
        (Ok(response), _) => Some(response),
        (Err(error), Some(_)) => return Err(error.into()),
        (Err(error), None) => {
            // This is not an error, because the pod's status still has the last reason that the scheduler gave.
            print_stderr!("the scheduler cannot be asked, this is what it said last: {error}");
            None
        }
    };

    let events = events::readable(connection, &pod.clone().into()).await?;
    let is_wide = output == Some(ExplanationFormat::Wide);
    let reasons = match pod.node_name() {
        None => {
            let lacks = super::why_nodes::not_ready_reasons(connection, response.as_ref()).await;
            response.map(|response| explanation::text(&response, is_wide) + &lacks)
        }
        // The pod has terminated, so the state of its node does not matter.
        Some(_) if pod.is_terminal() => None,
        Some(node) => Some(node_problems(connection, pod, node).await?),
    };
    let reasons = super::why_placement::with_lost_claims(connection, pod, reasons).await;
    Ok(why::why(pod, reasons.as_deref(), &events, minipod_clock::now().into()))
}

/// The rest of a pod's explanation: the clients that keep it awake, the images that it waits for, and its PVCs.
pub async fn pod_context(connection: &Connection, pod: &Pod) -> String {
    let (clients, images, claims) = tokio::join!(
        super::why_sleep::clients(connection, std::slice::from_ref(pod)),
        loaded_images::explain_waits(&connection.client, std::slice::from_ref(pod)),
        super::why_claims::of_pod(connection, pod),
    );
    joined(&[clients, images, claims].concat())
}

/// The state of a workload, an autoscaler, a Service or a Sidecar, and the problems of its pods. `word` is `KIND/NAME`.
pub async fn of_object(connection: &Connection, word: &str) -> Result<String, CliError> {
    let others = [Kind::DaemonSet, Kind::Job, Kind::CronJob, Kind::HorizontalPodAutoscaler, Kind::Service, Kind::Pod];
    let named = targets::OneObjectArgs { object: vec![word.to_owned()] };
    let without_pods = [Kind::PersistentVolumeClaim, Kind::Node, Kind::APIService];
    let kinds = [&SCALABLE[..], &others, &sidecars::KINDS, &why_blocked::PARENT_KINDS, &without_pods];
    let (kind, object) = named.get(connection, &kinds.concat()).await?;

    if let Some(node) = object.as_node() {
        let name = &object.meta().name;
        let ready = if node.is_ready() { joined(&[format!("node {name} is ready")]) } else { String::new() };
        let problems = why::node_problems(name, Some(node), minipod_clock::now().into());
        let affected = if node.is_ready() { Vec::new() } else { super::why_nodes::affected(connection, name).await };
        return Ok(ready + &problems + &unusual_paths(connection, node, Severity::Note).await + &joined(&affected));
    }

    if let Some(claim) = object.as_claim() {
        let mut lines = super::why_claims::of_claim(connection, claim).await;
        let stopped = sleep_workloads::placeholder_pods(connection, &connection.namespace, &[]).await;
        lines.extend(claim_data::users(claim, &stopped).iter().map(|user| format!("  used by {user}")));
        if object.meta().deletion_timestamp.is_some() {
            // A user who may not list the pods still gets the rest of the output.
            let pods = connection.client.list::<Pod>(&Query::namespace(&connection.namespace)).await;
            lines.extend(why_blocked::claim_deletion(claim, &pods.map(|list| list.items).unwrap_or_default()));
        }
        return Ok(joined(&lines));
    }

    if kind == Kind::APIService {
        return Ok(joined(&[why_workload::api_service(&object)]));
    }
    if let Some(found) = objects::sidecar(&object)? {
        return Ok(joined(&sidecar::why::lines(&found)));
    }
    if why_blocked::PARENT_KINDS.contains(&kind) {
        return Ok(joined(&why_blocked::deletion(kind, &object)));
    }

    let mut pods = Vec::new();
    if let Some(selector) = fields::pod_selector(&object) {
        let query = Query::namespace(&connection.namespace).with_labels(selector.to_string());
        pods = connection.client.list(&query).await?.items;
    }

    let events = events::readable(connection, &object).await?;
    let mut lines = why_workload::lines(kind, &object, &pods, &events);
    if kind == Kind::Deployment && !fields::conditions(&object).iter().any(|it| it.r#type == "ReplicaFailure") {
        let refused = replica_set_rejections(connection, &object.meta().name).await;
        lines.splice(1..1, refused.iter().map(|line| format!("  {line}")));
    }

    why_blocked::add_to(&mut lines, &object, &pods, &events);
    super::why_rollout::add_to(&mut lines, connection, &object, &pods).await;
    super::why_sleep::add_to(&mut lines, connection, &object, &pods).await;
    lines.extend(super::why_placement::one_node(connection, kind, &pods).await);
    lines.extend(cut_off_nodes(connection, &pods).await);
    lines.extend(loaded_images::explain_waits(&connection.client, &pods).await.iter().map(|line| format!("  {line}")));
    Ok(joined(&lines))
}

/// Why the pods of a Deployment's ReplicaSets are rejected. Empty if the user may not read events.
async fn replica_set_rejections(connection: &Connection, deployment: &str) -> Vec<String> {
    let query = Query::namespace(&connection.namespace).with_fields("involvedObject.kind=ReplicaSet");
    let events = connection.client.list::<Event>(&query).await.map(|list| list.items).unwrap_or_default();
    let is_own = |name: &str| name.rsplit_once('-').is_some_and(|(owner, _)| owner == deployment);
    let own = events.iter().filter(|event| event.involved_object.as_ref().is_some_and(|set| is_own(&set.name)));
    let now: Time = minipod_clock::now().into();
    admission_denials::lines(own, now.unix_ms())
}

fn joined(lines: &[String]) -> String {
    lines.iter().map(|line| format!("{}\n", text::line(line))).collect()
}

/// One line per network problem on these pods' nodes. Skips nodes that the user may not read.
async fn cut_off_nodes(connection: &Connection, pods: &[Pod]) -> Vec<String> {
    let names: BTreeSet<&str> = pods.iter().filter(|pod| !pod.is_terminal()).filter_map(Pod::node_name).collect();
    let mut lines = Vec::new();
    for name in names.into_iter().take(NODES) {
        if let Ok(node) = connection.client.get::<Node>("", name).await {
            let problems = why::network_problems(name, &node, minipod_clock::now().into());
            lines.extend(problems.iter().map(|problem| format!("  {problem}")));
        }
    }
    lines
}

/// A line for each finding about a node's network paths with at least the severity `least`.
async fn unusual_paths(connection: &Connection, node: &Node, least: Severity) -> String {
    let all = super::network::list_nodes_for_findings(&connection.client, &[node]).await;
    let mut findings = NetworkReports::new(&all).findings_for(node);
    findings.retain(|finding| finding.severity <= least);
    network::shortened(findings).iter().map(|finding| format!("{}\n", text::line(&finding.text))).collect()
}

/// Describes the problems of a pod's node, and their consequences for the pod.
async fn node_problems(connection: &Connection, pod: &Pod, name: &str) -> Result<String, CliError> {
    let node = match connection.client.get::<Node>("", name).await {
        Ok(node) => Some(node),
        Err(error) if error.is_not_found() => None,
        Err(minipod_client::ClientError::Denied { .. }) => {
            print_note!("you may not read nodes, so the state of node {name} is left out");
            return Ok(String::new());
        }
        Err(error) => return Err(error.into()),
    };

    let now = minipod_clock::now().into();
    let problems = why::node_problems(name, node.as_ref(), now);
    let is_movable = node_loss::is_movable(pod);
    let Some(node) = node else {
        let moves = is_movable && !pod.is_terminating() && !eviction_forecast::waits_for_promotion(pod);
        return Ok(problems + if moves { "this pod is then made anew for another node\n" } else { "" });
    };

    let mut all = Vec::new();
    if (is_movable || node_loss::replacer(pod).is_some()) && node_loss::unreachable(&node).is_some() {
        // The pod fails over to another node only while enough nodes are reachable, so the explanation needs all nodes.
        // A user who may not list them still gets the rest of the explanation.
        all = connection.client.list::<Node>(&Query::all()).await.map(|list| list.items).unwrap_or_default();
    }

    let paths = unusual_paths(connection, &node, Severity::Fault).await;
    Ok(problems + &paths + &eviction_forecast::forecast(pod, &node, &all, now))
}
