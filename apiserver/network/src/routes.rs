//! Maintains the node-to-node route table: how far WireGuard encryption is enabled (the encryption stage), each node's
//! address, pod CIDR and WireGuard key, and the owners of virtual IPs. It is pushed to the node agents whenever it
//! changes, together with the cluster's level.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use minipod_apiserver_nodes::{RouteTable, peers, vip_owners::VipOwners, virtual_ips::VirtualIpLists};
use minipod_apiserver_runtime::retry::caught_up;
use minipod_apiserver_write::registry::Registry;
use minipod_decisions::exposure;
use minipod_proto::{
    Kind, Resource,
    v1::{EncryptionStage, Node, routes::Route},
};
use tokio::sync::watch;

/// The delay after each update, because every update goes to every node. Nodes that register meanwhile share one
/// update.
const MIN_UPDATE_INTERVAL: Duration = Duration::from_millis(50);
/// The interval grows by this time for each node, so that the updates need a bounded share of the CPU in any cluster.
const UPDATE_INTERVAL_PER_NODE: Duration = Duration::from_micros(200);

/// Keeps the table up to date. It sends nothing before the cache has caught up with the datastore.
pub async fn run(registry: Arc<Registry>, mut lists: VirtualIpLists, table: watch::Sender<Option<Arc<RouteTable>>>) {
    caught_up(&registry).await;
    let cache = &registry.cache;
    let change_listener = cache.follow(|kind, _| kind == Kind::Node);
    let mut known_stage = None;
    let mut routes = BTreeMap::<String, Route>::new();
    let mut holders = VipOwners::default();

    loop {
        // All arms are cancel safe.
        tokio::select! {
            () = change_listener.changed() => {}
            () = cache.encryption_stage_changed() => {}
            () = cache.level_changed() => {}
            Ok(()) = lists.changed() => {}
        }

        let stage = cache.encryption_stage();
        let is_same_stage = known_stage.replace(stage) == Some(stage);
        let changes = change_listener.take().filter(|_| is_same_stage).unwrap_or_else(|| {
            routes.clear();
            holders = VipOwners::default();
            cache.all(Kind::Node).into_iter().map(|node| (None, Some(node))).collect()
        });

        for (before, after) in changes {
            if let Some(node) = before {
                routes.remove(&node.key);
                holders.set(&node.key, None);
            }
            let Some(entry) = after else { continue };
            if let Some(node) = entry.object.peek().as_node() {
                routes.extend(route(node, stage.stage).map(|route| (entry.key.clone(), route)));
                holders.set(&entry.key, Some((node, entry.revision)));
            }
        }

        let moving = match &*lists.borrow_and_update() {
            _ if stage.stage == EncryptionStage::Off => BTreeMap::new(),
            Some(list) => holders.of(&list.all),
            // A server without the cluster's keys never gets a virtual IP list.
            None if exposure::stored_pool(&**cache).is_none() => BTreeMap::new(),
            // A table without the virtual IPs would tell the nodes that there are none.
            None => continue,
        };
        let level = cache.level().level;
        if table.borrow().as_ref().is_none_or(|sent| !sent.has(routes.values(), stage, level, &moving)) {
            table.send_replace(Some(Arc::new(RouteTable::new(
                routes.values().cloned().collect(),
                stage,
                level,
                moving,
            ))));
        }
        tokio::time::sleep(
            MIN_UPDATE_INTERVAL + UPDATE_INTERVAL_PER_NODE * u32::try_from(routes.len()).unwrap_or(u32::MAX),
        )
        .await;
    }
}

fn route(node: &Node, stage: EncryptionStage) -> Option<Route> {
    let via = node.address("InternalIP").filter(|via| !via.is_empty())?.to_owned();
    let pod_cidr = Some(node.spec().pod_cidr.clone()).filter(|cidr| !cidr.is_empty())?;
    let peer = if stage == EncryptionStage::Off { None } else { peers::peer(node) };
    Some(Route { node: node.name().to_owned(), pod_cidr, via, peer })
}
