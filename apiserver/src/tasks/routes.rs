//! Keeps the table of routes: the stage of encryption, and each node's address, pod address range and key. Sessions
//! send it to their agents whenever it changes.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use minipod_apiserver_cache::entry::CachedObject;
use minipod_apiserver_nodes::{RouteTable, peers};
use minipod_apiserver_write::registry::Registry;
use minipod_proto::{
    Kind,
    v1::{EncryptionStage, routes::Route},
};
use tokio::sync::watch;

/// Pause after each update of the table, because every update sends a message to every node. If many nodes register
/// during the pause, one update covers them all.
const SETTLE: Duration = Duration::from_millis(50);
/// The pause grows by this time for each node, so that the updates need a bounded share of the CPU in any cluster.
const SETTLE_PER_NODE: Duration = Duration::from_micros(200);

/// Keeps the table up to date. It sends nothing before the cache has caught up with the store.
pub async fn run(registry: Arc<Registry>, table: watch::Sender<Option<Arc<RouteTable>>>) {
    super::retry::caught_up(&registry).await;
    let cache = &registry.cache;
    let follower = cache.follow(|kind, _| kind == Kind::Node);
    let (mut sent_stage, mut routes) = (None, BTreeMap::<String, Route>::new());
    loop {
        // Both arms are cancel safe.
        tokio::select! {
            () = follower.changed() => {}
            () = cache.encryption_stage_changed() => {}
        }
        let stage = cache.encryption_stage();
        let is_same_stage = sent_stage.replace(stage) == Some(stage);
        let changes = follower.take().filter(|_| is_same_stage).unwrap_or_else(|| {
            routes.clear();
            cache.all(Kind::Node).into_iter().map(|node| (None, Some(node))).collect()
        });
        for (before, after) in changes {
            if let Some(node) = before {
                routes.remove(&node.key);
            }
            routes.extend(after.and_then(|node| Some((node.key.clone(), route(&node, stage.stage)?))));
        }
        if !is_same_stage || table.borrow().as_ref().is_none_or(|sent| !sent.routes().iter().eq(routes.values())) {
            table.send_replace(Some(Arc::new(RouteTable::new(routes.values().cloned().collect(), stage))));
        }
        tokio::time::sleep(SETTLE + SETTLE_PER_NODE * u32::try_from(routes.len()).unwrap_or(u32::MAX)).await;
    }
}

fn route(entry: &CachedObject, stage: EncryptionStage) -> Option<Route> {
    let object = entry.object.peek();
    let node = object.as_node()?;
    let via = node.address("InternalIP").filter(|via| !via.is_empty())?.to_owned();
    let pod_cidr = Some(node.spec().pod_cidr.clone()).filter(|cidr| !cidr.is_empty())?;
    let peer = if stage == EncryptionStage::Off { None } else { peers::peer(node) };
    Some(Route { node: entry.key.clone(), pod_cidr, via, peer })
}
