//! Keeps the table of NetworkPolicies that the sessions send to the nodes.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use minipod_controllers::policies;
use minipod_proto::{Kind, v1::NetworkRules};
use prost::Message;
use tokio::sync::watch;

use crate::{
    cache::{Cache, States},
    entry::Entry,
    nodes::policies::{PolicyTable, Rows},
    registry::Registry,
};

/// The minimum pause between two updates of the table, because each update sends a message to every node.
const SETTLE: Duration = Duration::from_millis(5);

/// Keeps the table up to date.
pub async fn run(registry: Arc<Registry>, tables: watch::Sender<Option<Arc<PolicyTable>>>) {
    let cache = &*registry.cache;
    super::routes::caught_up(cache, &registry.storage).await;
    let follower = cache.follow(|kind, has_policies| match kind {
        Kind::NetworkPolicy => true,
        Kind::Pod | Kind::Namespace => has_policies,
        _ => false,
    });
    let (mut rows, mut number) = (Rows::new(), 0);
    loop {
        let (changes, start) = (follower.next().await, Instant::now());
        let all = |kind: Kind| cache.all(kind).into_iter().map(move |entry| (kind, entry.key.as_str().into()));
        let mut stale: BTreeSet<(Kind, Arc<str>)> = changes.iter().flatten().flat_map(concerned).collect();
        if changes.is_none() {
            stale.extend(rows.keys().cloned());
        }
        if changes.is_none_or(|changes| changes.iter().any(may_change_policies)) {
            stale.extend(all(Kind::NetworkPolicy));
        }
        let mut has_changed = number == 0;
        for key in stale {
            let row = row(cache, &key.1).map(|row| row.encode_to_vec().into());
            has_changed |= row.as_ref() != rows.get(&key);
            match row {
                Some(row) => rows.insert(key, row),
                None => rows.remove(&key),
            };
            tokio::task::coop::consume_budget().await;
        }
        if has_changed {
            number += 1;
            tables.send_replace(Some(Arc::new(PolicyTable::new(number, rows.clone()))));
        }
        // The pause is at least as long as the work, so the task takes at most half of a core.
        tokio::time::sleep(start.elapsed().max(SETTLE)).await;
    }
}

/// The keys of the table's rows that a change affects directly.
fn concerned((before, after): &States) -> impl Iterator<Item = (Kind, Arc<str>)> {
    before.iter().chain(after).filter_map(|entry| match entry.object.kind_of()? {
        Kind::NetworkPolicy => Some((Kind::NetworkPolicy, entry.key.as_str().into())),
        _ => None,
    })
}

fn may_change_policies((before, after): &States) -> bool {
    fn selected_by(entry: &Option<Arc<Entry>>) -> Option<impl PartialEq> {
        let object = &entry.as_ref()?.object;
        let address = object.as_pod().filter(|pod| !pod.is_terminal()).map(|pod| &pod.status().pod_ip);
        let is_selectable = address.is_some_and(|ip| !ip.is_empty()) || object.kind_of() == Some(Kind::Namespace);
        is_selectable.then_some((&object.meta().labels, address))
    }
    selected_by(before) != selected_by(after)
}

fn row(cache: &Cache, key: &str) -> Option<NetworkRules> {
    Some(NetworkRules { policies: vec![policies::policy(key, cache)?], ..NetworkRules::default() })
}
