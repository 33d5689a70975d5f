//! `minictl describe`: shows objects in detail, with their events. A PVC's users include placeholder pods, which
//! represent sleeping (scaled-to-zero) workloads.

pub(crate) mod json;
pub(crate) mod view;

use clap::Args;
use minipod_client::Query;
use minipod_proto::sidecars::Sidecar;
use minipod_proto::v1::{Node, Object, Pod, object};
use minipod_proto::{Resource, claims};

use crate::args::JsonArgs;
use crate::connection::Connection;
use crate::console::{print, print_json_items, print_stderr};
use crate::error::CliError;
use crate::network::view::NetworkReports;
use crate::targets::{self, TargetArgs};
use crate::why::view::problems::subject_of;
use crate::{resources, sleep_workloads};
use json::Description;

/// The arguments of `minictl describe`.
#[derive(Debug, Args)]
pub struct DescribeArgs {
    #[command(flatten)]
    target: TargetArgs,
    #[command(flatten)]
    output: JsonArgs,
}

/// Prints the description of each object.
pub async fn run(connection: &Connection, args: &DescribeArgs) -> Result<(), CliError> {
    let options = &args.target;
    let (mut objects, targets) = match resources::custom(connection, &options.targets).await {
        Some((resource, names)) => (resource.objects(connection, &names, &options.select).await?, Vec::new()),
        None => (Vec::new(), targets::parse(&options.targets)?),
    };
    for target in targets {
        target.warn_if_idle();
        if target.names.is_empty() {
            let query = options.select.query(connection, target.kind);
            objects.extend(connection.client.list_objects(target.kind, &query).await?.items);
        }
        for name in &target.names {
            objects.push(connection.get(target.kind, name).await?);
        }
    }

    if args.output.is_json() {
        let mut descriptions = Vec::new();
        for object in &objects {
            descriptions.push(json_description(connection, object).await?);
        }
        return print_json_items(descriptions);
    }
    if objects.is_empty() {
        print_stderr!("nothing found");
    }

    let nodes: Vec<&Node> = objects.iter().filter_map(Object::as_node).collect();
    let all_nodes = crate::network::list_nodes_for_findings(&connection.client, &nodes).await;
    let network_reports = NetworkReports::new(&all_nodes);
    let claims = objects.iter().filter(|object| object.as_claim().is_some());
    let problems = crate::why::problems::of_subjects(connection, claims.map(subject_of).collect()).await;
    let now = minipod_clock::now().into();
    for (index, object) in objects.iter().enumerate() {
        let gap = if index == 0 { "" } else { "\n\n" };
        let events = crate::events::readable(connection, object).await?;
        let text = match &object.kind {
            Some(object::Kind::Pod(pod)) => view::pod(pod, &events, now),
            Some(object::Kind::Node(node)) => {
                let query = Query::all().with_fields(format!("spec.nodeName={}", node.name()));
                view::node(node, &network_reports, &readable_pods(connection, &query).await?, &events, now)
            }
            Some(object::Kind::PodDisruptionBudget(budget)) => view::budget(budget, &events, now),
            Some(object::Kind::PersistentVolumeClaim(claim)) => {
                let query = Query::namespace(claim.namespace());
                let measured = crate::why::volumes::measure(connection, claim).await;
                let mut pods = readable_pods(connection, &query).await?;
                let placeholder_pods = sleep_workloads::placeholder_pods(connection, claim.namespace(), &pods).await;
                pods.extend(placeholder_pods);
                view::claim(claim, measured.as_ref(), &problems, &pods, &events, now)
            }
            _ => match object.as_document().and_then(Sidecar::read) {
                Some(sidecar) => view::sidecar(&sidecar, &events, now),
                None => view::other(object, &events, now),
            },
        };
        print(&format!("{gap}{text}"))?;
    }

    Ok(())
}

async fn json_description(connection: &Connection, object: &Object) -> Result<Description, CliError> {
    let mut description = Description::new(object.clone(), crate::events::readable(connection, object).await?);
    let pods = if let Some(node) = object.as_node() {
        readable_pods(connection, &Query::all().with_fields(format!("spec.nodeName={}", node.name()))).await?
    } else if let Some(claim) = object.as_claim() {
        description.used_bytes = crate::why::volumes::measure(connection, claim).await.map(|measured| measured.bytes);
        let mut pods = readable_pods(connection, &Query::namespace(claim.namespace())).await?;
        pods.retain(|pod| claims::all_of_pod(pod).contains(claim.name()));
        pods
    } else {
        return Ok(description);
    };

    description.pods = Some(pods.iter().map(|pod| format!("{}/{}", pod.namespace(), pod.name())).collect());
    Ok(description)
}

/// The pods on a node, or those that use a PVC.
async fn readable_pods(connection: &Connection, query: &Query) -> Result<Vec<Pod>, CliError> {
    targets::list_if_allowed(connection, query, "the pods and their requests").await
}
