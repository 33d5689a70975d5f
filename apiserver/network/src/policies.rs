//! Maintains the table of NetworkPolicies that is pushed to the node agents.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use minipod_apiserver_cache::{ChangeListener, States, entry::CachedObject};
use minipod_apiserver_nodes::policies::{PolicyTable, PolicyTables};
use minipod_apiserver_runtime::{Runtime, retry::caught_up};
use minipod_apiserver_write::registry::Registry;
use minipod_decisions::policies::{Resolver, address_of, address_of_gateway};
use minipod_proto::{Kind, sleep_ignore::Ignored};
use tokio::sync::watch;

/// The minimum interval between two updates of the table, because each update sends a message to every node.
const MIN_UPDATE_INTERVAL: Duration = Duration::from_millis(5);

/// Starts the task that keeps the table up to date.
pub fn start(runtime: &Runtime) -> PolicyTables {
    let registry = Arc::clone(&runtime.registry);
    let change_listener = registry.cache.follow(|kind, has_policies| match kind {
        Kind::NetworkPolicy | Kind::Deployment | Kind::StatefulSet => true,
        Kind::Pod | Kind::Node | Kind::Namespace => has_policies,
        _ => false,
    });
    let (sender, table) = watch::channel(PolicyTable::default());
    runtime.spawn(run(registry, Arc::clone(&change_listener), sender));
    PolicyTables { table, change_listener }
}

async fn run(registry: Arc<Registry>, change_listener: Arc<ChangeListener>, table: watch::Sender<PolicyTable>) {
    let cache = &*registry.cache;
    caught_up(&registry).await;
    let mut resolver = Resolver::default();
    loop {
        let (changes, policy_changes) = change_listener.next_with_policy_changes().await;
        let start = Instant::now();
        match changes {
            Some(changes) => {
                let stale: BTreeSet<(Kind, &str)> = changes.iter().filter_map(concerned).collect();
                for (kind, key) in stale {
                    resolver.refresh(kind, key, cache);
                    tokio::task::coop::consume_budget().await;
                }
            }
            None => resolver.refresh_all(cache),
        }

        change_listener.need_peers(resolver.has_named_groups());
        let changes = resolver.take_changes();
        table.send_if_modified(|table| table.advance(changes, policy_changes));

        // Sleep at least as long as the work took, which limits the task to half a core.
        tokio::time::sleep(start.elapsed().max(MIN_UPDATE_INTERVAL)).await;
    }
}

/// The changed object, if the change may affect a policy, or the set of clients whose traffic does not wake an idle
/// workload.
fn concerned((before, after): &States) -> Option<(Kind, &str)> {
    fn selected_by(entry: Option<&Arc<CachedObject>>) -> Option<impl PartialEq> {
        let object = &entry?.object;
        let address = match (object.as_pod(), object.as_node()) {
            (Some(pod), _) => Some(address_of(pod)?),
            (_, Some(node)) => Some(address_of_gateway(node)?),
            _ => None,
        };
        Some((&object.meta().labels, address))
    }

    let entry = after.as_ref().or(before.as_ref())?;
    let kind = entry.object.kind_of()?;
    let ignored = |entry: Option<&Arc<CachedObject>>| {
        entry.map(|entry| Ignored::of(entry.object.peek_metadata().meta())).unwrap_or_default()
    };
    let matters = match kind {
        Kind::NetworkPolicy => true,
        Kind::Deployment | Kind::StatefulSet => ignored(before.as_ref()) != ignored(after.as_ref()),
        _ => selected_by(before.as_ref()) != selected_by(after.as_ref()),
    };
    matters.then_some((kind, entry.key.as_str()))
}
