//! Reads the cluster's state for `minictl check`, without evaluating it: the datastore, including each node's ledger
//! (the record of its capacity and its pods' requests), the API servers' lists, and the nodes' kernel state.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::StreamExt;
use futures_util::future::join_all;
use minipod_client::{Client, ClientError, Query};
use minipod_proto::node_loss::is_marked_silent;
use minipod_proto::v1::{Node, NodeInspection, Object, Pod, StoredObject};
use minipod_proto::{Kind, Resource};

use super::cluster_state::{ClusterState, ListedRevisions, SourceError, StoreSnapshot};
use super::finding::{LISTED_KINDS, Source};
use super::params;

/// The number of nodes that minictl inspects concurrently. Each request costs the API server a new TLS connection. The
/// server also limits pending node requests to 1,024 across all users.
const NODES_AT_ONCE: usize = 64;

/// Updates `cluster_state`: reads the datastore, and then the sources in `only`, or all sources if `only` is `None`.
pub async fn refresh(
    client: &Client,
    cluster_state: &mut ClusterState,
    only: Option<&BTreeSet<Source>>,
) -> Result<(), ClientError> {
    // Frees the previous copy first, so that a large datastore is not in memory twice.
    cluster_state.store = StoreSnapshot::default();
    cluster_state.store = stored(client).await?;
    let had_policies = params::has_policies(cluster_state);
    let ClusterState { store, objects, lists, members, kernels, .. } = cluster_state;
    let is_wanted = |source: Source| only.is_none_or(|only| only.contains(&source));
    kernels.retain(|name, _| store.nodes.contains_key(name));

    let read_lists = async {
        if is_wanted(Source::Lists) {
            *lists = all_lists(client).await;
        }
    };

    let read_objects = async {
        for &(kind, _) in LISTED_KINDS {
            // The list of events can be long and produces only warnings, so it is read once per check.
            if kind == Kind::Event && matches!(objects.get(&kind), Some(Ok(_))) {
                continue;
            }

            // No rule needs the events of pods.
            let fields = if kind == Kind::Event { "involvedObject.kind!=Pod".to_owned() } else { String::new() };
            let list = client.list_objects(kind, &Query { fields, ..Query::all() }).await;
            objects.insert(kind, list.map(|list| list.items).map_err(source_error));
        }
    };

    let read_members = async {
        if is_wanted(Source::Members) {
            *members = Some((store.revision, client.inspect_members(store.revision).await.map_err(source_error)));
        }
    };

    let nodes = store.nodes.values().filter(|node| is_wanted(Source::Node(node.name().to_owned())));
    let requests: Vec<_> = nodes.map(|node| named_kernel(client, node)).collect();
    let read_kernels = futures_util::stream::iter(requests).buffer_unordered(NODES_AT_ONCE).collect::<Vec<_>>();
    let ((), (), (), responses, problems) =
        tokio::join!(read_objects, read_lists, read_members, read_kernels, client.problems(""));
    kernels.extend(responses);
    cluster_state.problems = Some(problems.map_err(source_error));
    if only.is_none() {
        cluster_state.recovery = client.recovery_report("", false).await.unwrap_or_default().apps;
        cluster_state.set_aside = match client.list_set_aside().await {
            Err(ClientError::Denied { .. }) => None,
            entries => Some(entries.map_err(source_error)),
        };
    }

    // Missing parameters only cause warnings, so they are looked up again only if listing the policies failed.
    if !had_policies {
        let needs = params::requirements(cluster_state);
        cluster_state.missing_params = params::missing(client, needs).await;
    }
    Ok(())
}

async fn stored(client: &Client) -> Result<StoreSnapshot, ClientError> {
    let mut store = StoreSnapshot::default();
    let read = client.inspect_store(|chunk| {
        (store.revision, store.now_ms) = (chunk.revision, chunk.now_ms);
        store.settings = chunk.settings;
        store.servers = chunk.servers;
        for node in chunk.nodes {
            let node = decode::<Node>(node, &mut store.damaged);
            store.nodes.extend(node.map(|node| (node.name().to_owned(), node)));
        }
        for pod in chunk.pods {
            store.pods.extend(decode::<Pod>(pod, &mut store.damaged));
        }
        store.ledgers.extend(chunk.ledgers.into_iter().map(|ledger| (ledger.node.clone(), ledger)));
    });
    read.await?;
    Ok(store)
}

fn decode<K: Resource>(stored: StoredObject, damaged: &mut Vec<(Kind, String, String)>) -> Option<K> {
    match Object::decode_inner(K::KIND, &stored.value) {
        Ok(mut object) => {
            object.shrink_to_fit();
            let mut object = K::try_from(object).ok()?;
            object.meta_mut().resource_version = stored.revision.to_string();
            Some(object)
        }
        Err(error) => {
            damaged.push((K::KIND, stored.key, error.to_string()));
            None
        }
    }
}

async fn all_lists(client: &Client) -> BTreeMap<String, Result<ListedRevisions, SourceError>> {
    let servers: Vec<Client> = client.each().collect();
    let responses = join_all(servers.iter().map(listed)).await;
    servers.iter().map(Client::servers).zip(responses).collect()
}

async fn listed(server: &Client) -> Result<ListedRevisions, SourceError> {
    let mut all = ListedRevisions::new();
    for kind in [Kind::Node, Kind::Pod] {
        let list = server.list_objects(kind, &Query::all()).await.map_err(source_error)?;
        let revision = |object: &Object| object.meta().resource_version.parse().unwrap_or(0);
        all.extend(list.items.iter().map(|object| ((kind, object.key()), revision(object))));
    }
    Ok(all)
}

async fn named_kernel(client: &Client, node: &Node) -> (String, Result<NodeInspection, SourceError>) {
    let not_asked = |reason: &str| Err(SourceError { reason: reason.to_owned(), is_transient: false });
    let response = if is_marked_silent(node) {
        not_asked("it is unreachable")
    } else if !node.has_agent() {
        not_asked("it has no agent")
    } else {
        client.inspect_node(node.name()).await.map_err(source_error)
    };
    (node.name().to_owned(), response)
}

fn source_error(error: ClientError) -> SourceError {
    let is_transient = !matches!(error, ClientError::Denied { .. });
    SourceError { reason: error.to_string(), is_transient }
}
