//! Keeps the table of routes: the address and the pod address range of each node. Sessions send it to their agents
//! whenever it changes.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use minipod_apiserver_cache::entry::CachedObject;
use minipod_apiserver_nodes::RouteTable;
use minipod_apiserver_write::registry::Registry;
use minipod_proto::{Kind, v1::routes::Route};
use tokio::sync::watch;

/// Pause after each update of the table, because every update sends a message to every node. If many nodes register
/// during the pause, one update covers them all.
const SETTLE: Duration = Duration::from_millis(50);
/// The pause grows by this time for each node, so that the updates need a bounded share of the CPU in any cluster.
const SETTLE_PER_NODE: Duration = Duration::from_micros(200);

/// Keeps the table up to date. It sends nothing before the cache has caught up with the store.
pub async fn run(registry: Arc<Registry>, table: watch::Sender<Arc<RouteTable>>) {
    super::retry::caught_up(&registry).await;
    let follower = registry.cache.follow(|kind, _| kind == Kind::Node);
    let (mut is_sent, mut routes) = (false, BTreeMap::<String, Route>::new());
    loop {
        let changes = follower.next().await.unwrap_or_else(|| {
            routes.clear();
            registry.cache.all(Kind::Node).into_iter().map(|node| (None, Some(node))).collect()
        });
        for (before, after) in changes {
            if let Some(node) = before {
                routes.remove(&node.key);
            }
            routes.extend(after.and_then(|node| Some((node.key.clone(), route(&node)?))));
        }
        if !std::mem::replace(&mut is_sent, true) || !table.borrow().routes().iter().eq(routes.values()) {
            table.send_replace(Arc::new(RouteTable::new(routes.values().cloned().collect())));
        }
        tokio::time::sleep(SETTLE + SETTLE_PER_NODE * u32::try_from(routes.len()).unwrap_or(u32::MAX)).await;
    }
}

fn route(entry: &CachedObject) -> Option<Route> {
    let object = entry.object.peek();
    let node = object.as_node()?;
    let via = node.address("InternalIP").filter(|via| !via.is_empty())?;
    let cidr = node.spec().pod_cidr.as_str();
    (!cidr.is_empty()).then(|| Route { node: entry.key.clone(), pod_cidr: cidr.to_owned(), via: via.to_owned() })
}
