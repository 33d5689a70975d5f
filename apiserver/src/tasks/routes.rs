//! Keeps the table of routes: the address and the pod address range of each node. Sessions send it to their agents
//! whenever it changes.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures_util::FutureExt;
use minipod_apiserver_cache::{Cache, Filter, entry::CachedObject};
use minipod_apiserver_nodes::RouteTable;
use minipod_apiserver_storage::Storage;
use minipod_component_base::backoff::Backoff;
use minipod_proto::{Kind, v1::routes::Route};
use tokio::sync::watch;

/// Pause after each update of the table, because every update sends a message to every node. If many nodes register
/// during the pause, one update covers them all.
const SETTLE: Duration = Duration::from_millis(50);
/// The pause grows by this time for each node, so that the updates need a bounded share of the CPU in any cluster.
const SETTLE_PER_NODE: Duration = Duration::from_micros(200);

/// Keeps the table up to date. It sends nothing before the cache has caught up with the store.
pub async fn run(cache: Arc<Cache>, storage: Storage, table: watch::Sender<Arc<RouteTable>>) {
    let Ok(filter) = Filter::everything(Kind::Node) else { return };
    caught_up(&cache, &storage).await;
    let (mut is_known, mut by_node) = (false, RoutesByNode::new());
    while let Ok(mut changes) = cache.subscribe(Kind::Node, filter.clone(), 0) {
        let (mut is_current, mut ended) = (false, false);
        loop {
            if is_current {
                // The content of the change is not needed, because the table is computed from all nodes.
                ended = changes.next().await.is_err();
            }
            let routes = routes(&cache, &mut by_node);
            let pause = SETTLE + SETTLE_PER_NODE * u32::try_from(routes.len()).unwrap_or(u32::MAX);
            table.send_if_modified(|old| {
                let differs = !is_known || old.routes() != routes;
                if differs {
                    *old = Arc::new(RouteTable::new(routes));
                }
                differs
            });
            is_known = true;
            if ended {
                break;
            }
            tokio::time::sleep(pause).await;
            is_current = true;
            // All changes that came during the pause go into the table at once.
            while let Some(next) = changes.next().now_or_never() {
                is_current = false;
                if next.is_err() {
                    ended = true;
                    break;
                }
            }
        }
    }
}

/// Waits until the cache has everything that was in the store when this server started. Before that, the cache is empty
/// or shows a past revision. A table built from it could lack nodes, and the agents would remove their routes to these
/// nodes.
pub(crate) async fn caught_up(cache: &Cache, storage: &Storage) {
    let mut backoff = Backoff::new(SETTLE, Duration::from_secs(2));
    loop {
        if let Ok(now) = storage.revision().await
            && cache.reach(now).await.is_ok()
        {
            return;
        }
        tokio::time::sleep(backoff.next_wait()).await;
    }
}

/// The route of each node, with the revision of the Node object that it was made from.
type RoutesByNode = HashMap<String, (i64, Option<Route>)>;

/// The routes in the order of the nodes' names. It reads only the nodes that have changed since the last call.
fn routes(cache: &Cache, by_node: &mut RoutesByNode) -> Vec<Route> {
    let (mut old, mut routes) = (std::mem::take(by_node), Vec::new());
    for entry in cache.all(Kind::Node) {
        let unchanged = old.remove_entry(&entry.key).filter(|(_, (revision, _))| *revision == entry.revision);
        let (name, known) = unchanged.unwrap_or_else(|| (entry.key.clone(), (entry.revision, route(&entry))));
        routes.extend(known.1.clone());
        by_node.insert(name, known);
    }
    routes
}

fn route(entry: &CachedObject) -> Option<Route> {
    let object = entry.object.peek();
    let node = object.as_node()?;
    let via = node.address("InternalIP").filter(|via| !via.is_empty())?;
    let cidr = node.spec().pod_cidr.as_str();
    (!cidr.is_empty()).then(|| Route { node: entry.key.clone(), pod_cidr: cidr.to_owned(), via: via.to_owned() })
}
