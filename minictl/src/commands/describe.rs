//! `minictl describe`: shows objects in detail, with their events. A PVC's users include placeholder pods, which
//! represent sleeping (scaled-to-zero) workloads.

use minipod_client::Query;
use minipod_proto::Resource;
use minipod_proto::sidecars::Sidecar;
use minipod_proto::v1::{Node, Object, Pod, object};

use super::events;
use crate::connection::Connection;
use crate::console::{print, print_stderr};
use crate::error::CliError;
use crate::targets::{self, TargetArgs};
use crate::view::describe;
use crate::view::network::NetworkReports;
use crate::{resources, sleep_workloads};

/// Prints the description of each object.
pub async fn run(connection: &Connection, options: &TargetArgs) -> Result<(), CliError> {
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

    if objects.is_empty() {
        print_stderr!("nothing found");
    }

    let nodes: Vec<&Node> = objects.iter().filter_map(Object::as_node).collect();
    let all_nodes = super::network::list_nodes_for_findings(&connection.client, &nodes).await;
    let network_reports = NetworkReports::new(&all_nodes);
    let now = minipod_clock::now().into();
    for (index, object) in objects.iter().enumerate() {
        let gap = if index == 0 { "" } else { "\n\n" };
        let events = events::readable(connection, object).await?;
        let text = match &object.kind {
            Some(object::Kind::Pod(pod)) => describe::pod(pod, &events, now),
            Some(object::Kind::Node(node)) => {
                let query = Query::all().with_fields(format!("spec.nodeName={}", node.name()));
                describe::node(node, &network_reports, &readable_pods(connection, &query).await?, &events, now)
            }
            Some(object::Kind::PodDisruptionBudget(budget)) => describe::budget(budget, &events, now),
            Some(object::Kind::PersistentVolumeClaim(claim)) => {
                let query = Query::namespace(claim.namespace());
                let measured = super::why_claims::measure(connection, claim).await;
                let mut pods = readable_pods(connection, &query).await?;
                let placeholder_pods = sleep_workloads::placeholder_pods(connection, claim.namespace(), &pods).await;
                pods.extend(placeholder_pods);
                describe::claim(claim, measured.as_ref(), &pods, &events, now)
            }
            _ => match object.as_document().and_then(Sidecar::read) {
                Some(sidecar) => describe::sidecar(&sidecar, &events, now),
                None => describe::other(object, &events, now),
            },
        };
        print(&format!("{gap}{text}"))?;
    }

    Ok(())
}

/// The pods on a node, or those that use a PVC.
async fn readable_pods(connection: &Connection, query: &Query) -> Result<Vec<Pod>, CliError> {
    targets::list_if_allowed(connection, query, "the pods and their requests").await
}
