//! Reads what the checks need. The cluster may still run the previous release.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use minipod_client::{Client, ClientError, Query};
use minipod_proto::Kind;
use minipod_proto::v1::{Node, Object};

use super::checks::Check;
use super::release::Release;
use crate::console::print_warning;

/// How long to wait for the version of each further API server in the context.
const VERSION_TIMEOUT: Duration = Duration::from_secs(5);

/// The state of a cluster. An `Err` says why a part could not be read.
#[derive(Debug, Default)]
pub struct Facts {
    pub objects: BTreeMap<Kind, Result<Vec<Object>, String>>,
}

/// The oldest release among the nodes and the API servers that the client knows.
pub async fn oldest_release(client: &Client) -> Result<Release, ClientError> {
    let mut oldest = server_release(client).await?;

    let servers: Vec<Client> = client.each().collect();
    let requests = servers.iter().map(|server| tokio::time::timeout(VERSION_TIMEOUT, server_release(server)));
    for (server, response) in servers.iter().zip(join_all(requests).await) {
        match response {
            Ok(Ok(release)) => oldest = oldest.min(release),
            _ => print_warning!(
                "API server {} does not report its version: if it is older, use --from",
                server.servers()
            ),
        }
    }

    match client.list::<Node>(&Query::all()).await {
        Ok(nodes) => Ok(oldest_with_nodes(oldest, &nodes.items)),
        Err(error @ ClientError::Denied { .. }) => {
            print_warning!(
                "{error}: assuming that a node runs the previous release; name the oldest version with --from"
            );
            Ok(Release::PREVIOUS)
        }
        Err(error) => Err(error),
    }
}

/// A Node without a version has never had an agent.
pub fn oldest_with_nodes(of_servers: Release, nodes: &[Node]) -> Release {
    nodes
        .iter()
        .filter_map(|node| node.status().node_info.as_ref())
        .filter(|info| !info.kubelet_version.is_empty())
        .map(|info| Release::of_version(&info.kubelet_version))
        .fold(of_servers, Release::min)
}

async fn server_release(client: &Client) -> Result<Release, ClientError> {
    Ok(Release::of_version(&client.server_version().await?))
}

/// Reads the facts for these checks. Fails only if the cluster does not respond.
pub async fn read(client: &Client, checks: impl Iterator<Item = Check>) -> Result<Facts, ClientError> {
    let mut kinds = BTreeSet::new();
    for check in checks {
        match check {
            Check::Always => {}
            Check::Objects(of_check, _) => kinds.extend(of_check.iter().copied()),
        }
    }

    let mut facts = Facts::default();
    for kind in kinds {
        let objects = match client.list_objects(kind, &Query::all()).await {
            Err(error @ (ClientError::Unreachable { .. } | ClientError::Timeout { .. })) => return Err(error),
            list => list.map(|list| list.items).map_err(|error| error.to_string()),
        };
        facts.objects.insert(kind, objects);
    }

    Ok(facts)
}
