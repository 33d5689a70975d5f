//! Reads what the checks need. The cluster may run any earlier release, so this tolerates unknown kinds and calls.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use minipod_api_types::inactive::TOKEN_SECRET;
use minipod_client::{Client, ClientError, Query};
use minipod_proto::Kind;
use minipod_proto::v1::{Node, Object};

use super::checks::Check;
use super::release::Release;
use crate::console::print_warning;

/// How long to wait for the version of each further API server in the context.
const VERSION_TIMEOUT: Duration = Duration::from_secs(5);

/// The state of a cluster. An `Err` says why a part could not be read.
#[derive(Debug)]
pub struct Facts {
    pub objects: BTreeMap<Kind, Result<Vec<Object>, String>>,
    /// The names of the datastore's members.
    pub members: Result<Vec<String>, String>,
}

impl Default for Facts {
    fn default() -> Facts {
        Facts { objects: BTreeMap::new(), members: Ok(Vec::new()) }
    }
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
            print_warning!("{error}: assuming that a node runs 0.1.0; name the oldest version with --from");
            Ok(Release::V010)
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
        .map(|info| Release::reported(&info.kubelet_version))
        .fold(of_servers, Release::min)
}

async fn server_release(client: &Client) -> Result<Release, ClientError> {
    match client.server_version().await {
        Err(ClientError::Unsupported { .. }) => Ok(Release::V010),
        response => response.map(|version| Release::reported(&version)),
    }
}

/// Reads the facts for these checks. Fails only if the cluster does not respond.
pub async fn read(client: &Client, checks: impl Iterator<Item = Check>) -> Result<Facts, ClientError> {
    let mut kinds = BTreeSet::new();
    let mut needs_members = false;
    for check in checks {
        match check {
            Check::Always => {}
            Check::Objects(of_check, _) => kinds.extend(of_check.iter().copied()),
            Check::DuplicateMembers => needs_members = true,
        }
    }

    let mut facts = Facts::default();
    for kind in kinds {
        let objects = match list(client, kind).await {
            Err(error @ (ClientError::Unreachable { .. } | ClientError::Timeout { .. })) => return Err(error),
            objects => objects.map_err(|error| error.to_string()),
        };
        facts.objects.insert(kind, objects);
    }

    if needs_members {
        facts.members = match client.store_status().await {
            Ok(status) => Ok(status.members.into_iter().map(|member| member.name).collect()),
            Err(error) => Err(error.to_string()),
        };
    }
    Ok(facts)
}

async fn list(client: &Client, kind: Kind) -> Result<Vec<Object>, ClientError> {
    // No check needs the other Secrets and ConfigMaps, which may be confidential or large.
    let mut query = Query::all();
    match kind {
        Kind::Secret => query.fields = format!("type={TOKEN_SECRET}"),
        Kind::ConfigMap => "kube-system".clone_into(&mut query.namespace),
        _ => {}
    }

    match client.list_objects(kind, &query).await {
        // A server rejects a kind that it does not know, and so has no such objects. With a field selector, it may
        // have rejected that instead.
        Err(ClientError::Invalid { .. }) if query.fields.is_empty() => Ok(Vec::new()),
        response => response.map(|list| list.items),
    }
}
