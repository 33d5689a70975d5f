//! Keeps the table of Services that the sessions send to the nodes.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use minipod_controllers::network;
use minipod_proto::{Kind, v1::NetworkRules};
use prost::Message;
use tokio::sync::watch;

use crate::{
    cache::{Cache, States},
    nodes::network::{Rows, RuleTable},
    registry::Registry,
};

/// The minimum pause between two updates of the table, because each update sends a message to every node.
const SETTLE: Duration = Duration::from_millis(5);

/// Keeps the table up to date.
pub async fn run(registry: Arc<Registry>, tables: watch::Sender<Option<Arc<RuleTable>>>) {
    let cache = &*registry.cache;
    super::routes::caught_up(cache, &registry.storage).await;
    let follower = cache.follow(|kind, _| matches!(kind, Kind::Service | Kind::EndpointSlice));
    let (mut rows, mut number) = (Rows::new(), 0);
    loop {
        let (changes, start) = (follower.next().await, Instant::now());
        let all = |kind: Kind| cache.all(kind).into_iter().map(move |entry| (kind, entry.key.as_str().into()));
        let mut stale: BTreeSet<(Kind, Arc<str>)> = changes.iter().flatten().flat_map(concerned).collect();
        if changes.is_none() {
            stale.extend(rows.keys().cloned().chain(all(Kind::Service)));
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
            tables.send_replace(Some(Arc::new(RuleTable::new(number, rows.clone()))));
        }
        // The pause is at least as long as the work, so the task takes at most half of a core.
        tokio::time::sleep(start.elapsed().max(SETTLE)).await;
    }
}

/// The keys of the table's rows that a change affects directly.
fn concerned((before, after): &States) -> impl Iterator<Item = (Kind, Arc<str>)> {
    before.iter().chain(after).filter_map(|entry| match entry.object.kind_of()? {
        Kind::EndpointSlice => Some((Kind::Service, network::service_of(&entry.object)?.into())),
        Kind::Service => Some((Kind::Service, entry.key.as_str().into())),
        _ => None,
    })
}

fn row(cache: &Cache, key: &str) -> Option<NetworkRules> {
    Some(NetworkRules { services: vec![network::route(key, cache)?], ..NetworkRules::default() })
}
