//! Records which LoadBalancer has which address of the pool, and keeps the list of moving addresses for the nodes.

use std::{collections::BTreeSet, net::Ipv4Addr, sync::Arc, time::Duration};

use minipod_apiserver_cache::{Cache, Follower, entry::CachedObject};
use minipod_apiserver_pki::{Pki, PkiSlot};
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::{chain::WriteChain, registry::Verdict};
use minipod_controllers::address_pool;
use minipod_decisions::exposure;
use minipod_proto::{
    Kind, Resource,
    v1::{ConfigMap, MovingAddresses, Object},
};
use minipod_routing::pool::{self, Pool};
use ring::hmac;
use tokio::sync::watch;

/// The minimum pause between two rounds, each of which looks at all Services.
const SETTLE: Duration = Duration::from_millis(100);
/// Pause before a failed write is tried again.
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// Kubernetes' label for a node that should get no connections from outside.
const EXCLUDED: &str = "node.kubernetes.io/exclude-from-external-load-balancers";

/// Keeps `lists` up to date. `api_port` is this server's secure port.
pub async fn run(chain: Arc<WriteChain>, pki: PkiSlot, api_port: u16, lists: watch::Sender<Option<MovingAddresses>>) {
    let (registry, pki) = (&chain.registry, pki.wait().await);
    let cache = &*registry.cache;
    super::routes::caught_up(cache, &registry.storage).await;
    let follower =
        cache.follow(|kind, _| matches!(kind, Kind::ConfigMap | Kind::Service | Kind::Namespace | Kind::Node));
    let mut told = Vec::new();
    loop {
        let mut list = MovingAddresses::default();
        let mut has_failed = false;
        if let Some(stored) = exposure::stored_pool(cache) {
            let settings = registry.settings.get();
            let of_nodes = addresses_of_nodes(cache);
            let is_usable = |ip: Ipv4Addr| {
                !of_nodes.contains(&ip) && !settings.pods.contains(ip) && !settings.services.contains(ip)
            };
            let pool = exposure::pool(cache);
            let problems = problems(&pool, is_usable);
            for problem in problems.iter().filter(|problem| !told.contains(*problem)) {
                chain.recorder.of_controlled(
                    Kind::ConfigMap,
                    stored.meta(),
                    ("Warning", "BadAddress", problem.clone()),
                );
            }
            told = problems;
            list = list_of(&pool, is_usable, &pki, api_port);
            list.spared_nodes =
                cache.all(Kind::Node).iter().filter(|it| is_spared(it)).map(|it| it.key.clone()).collect();
            let next = address_pool::next(&stored, cache, is_usable, registry.now());
            if next != stored && settings.has_controllers {
                let written = write(&chain, next).await;
                has_failed = written.inspect_err(|error| tracing::debug!(%error, "addresses are given soon")).is_err();
            }
        }
        lists.send_if_modified(|known| known.replace(list.clone()) != Some(list));
        tokio::time::sleep(SETTLE).await;
        // Both arms are cancel safe.
        tokio::select! {
            () = until_concerned(&follower, cache) => {}
            () = tokio::time::sleep(RETRY_PAUSE), if has_failed => {}
        }
    }
}

/// Waits for a change of the ConfigMap. While it exists, LoadBalancers, their switch and spared nodes count too.
async fn until_concerned(follower: &Follower, cache: &Cache) {
    let key = exposure::pool_key();
    while let Some(changes) = follower.next().await {
        let has_pool = cache.has(Kind::ConfigMap, &key);
        let mut states = changes.iter().flat_map(|(before, after)| before.iter().chain(after));
        let is_concerned = states.any(|entry| match entry.object.stored_kind() {
            Kind::ConfigMap => entry.key == key,
            Kind::Service => has_pool && entry.typed().is_some_and(exposure::may_have_places),
            Kind::Node => false,
            _ => has_pool && entry.key == exposure::SWITCH_NAMESPACE,
        });
        let spares = |state: &Option<Arc<CachedObject>>| state.as_deref().is_some_and(is_spared);
        if is_concerned || (has_pool && changes.iter().any(|(before, after)| spares(before) != spares(after))) {
            return;
        }
    }
}

/// Whether this is a node that should hold an address only while no other one can.
fn is_spared(entry: &CachedObject) -> bool {
    entry.object.stored_kind() == Kind::Node
        && entry
            .object
            .peek()
            .as_node()
            .is_some_and(|it| it.spec().unschedulable || it.meta().labels.contains_key(EXCLUDED))
}

/// The own addresses of the nodes and of the API servers.
fn addresses_of_nodes(cache: &Cache) -> BTreeSet<Ipv4Addr> {
    let nodes = cache.all(Kind::Node);
    let of_nodes = nodes.iter().filter_map(|node| node.object.as_node()).flat_map(|node| &node.status().addresses);
    let of_servers = cache.replicas().into_values().filter_map(|it| it.secure.rsplit_once(':')?.0.parse().ok());
    of_nodes.filter_map(|address| address.address.parse().ok()).chain(of_servers).collect()
}

fn problems(pool: &Pool, is_usable: impl Fn(Ipv4Addr) -> bool) -> Vec<String> {
    let of_pool = pool.addresses.iter().copied().find(|address| !is_usable(*address));
    let named = [(pool::POOL, of_pool), (pool::GATEWAY, pool.gateway), (pool::API, pool.api)];
    let of_classes = pool.classes.iter().map(|address| (pool::CLASSES, Some(*address)));
    let unusable = named.into_iter().chain(of_classes).filter_map(|(key, address)| {
        let address = address.filter(|address| !is_usable(*address))?;
        Some(format!("{key}: found {address}: a node, the pods or the Services have it, so choose a free address"))
    });
    pool.problems.iter().cloned().chain(unusable).collect()
}

fn list_of(pool: &Pool, is_usable: impl Fn(Ipv4Addr) -> bool, pki: &Pki, api_port: u16) -> MovingAddresses {
    let text = |address: Option<Ipv4Addr>| address.filter(|it| is_usable(*it)).map(|it| it.to_string());
    let of_services = pool.given.iter().filter_map(|(key, address)| Some((key.clone(), text(Some(*address))?)));
    let list = MovingAddresses {
        of_services: of_services.collect(),
        of_gateway: text(pool.gateway).unwrap_or_default(),
        of_classes: pool.classes.iter().filter_map(|address| text(Some(*address))).collect(),
        of_api: text(pool.api).unwrap_or_default(),
        ..MovingAddresses::default()
    };
    if list == MovingAddresses::default() {
        return list;
    }
    // Each API server derives the same key, and nothing of the CA's key follows from it.
    let key = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, pki.authority.key().as_bytes()), b"moving addresses");
    let authority = pki.authority.certificate().to_owned();
    MovingAddresses { api_port: api_port.into(), authority, key: key.as_ref().to_vec().into(), ..list }
}

/// Does nothing if the ConfigMap has changed since it was read.
async fn write(chain: &WriteChain, next: ConfigMap) -> Result<(), ApiError> {
    let decide = |stored: &Object| {
        let is_unchanged = stored.meta().resource_version == next.meta().resource_version;
        Ok(if is_unchanged { Verdict::put(next.clone()) } else { Verdict::Keep })
    };
    chain.registry.modify_without_admission(Kind::ConfigMap, &next.key(), decide).await.map(drop)
}
