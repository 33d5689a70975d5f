//! The running API servers: the addresses at which agents and pods reach them, and their flags. The data comes from
//! each server's *summary*, its heartbeat record in the datastore.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use minipod_apiserver_cache::{Cache, ObservedReplica};
use minipod_apiserver_storage::level::Levels;
use minipod_proto::v1::ServerFlags;

use crate::sessions::Identity;

/// Each API server writes its addresses into the datastore at least every five seconds. A server counts as down when it
/// has not done so for this long.
const SUMMARY_TIMEOUT: Duration = Duration::from_secs(15);

/// The summaries of running servers. Those in a restored snapshot arrive anew with each start of this server.
fn recent(cache: &Cache) -> Vec<ObservedReplica> {
    let restored_at = cache.restored_at();
    let all = cache.replicas().into_values();

    all.filter(|seen| seen.at.elapsed() < SUMMARY_TIMEOUT && seen.revision >= restored_at).collect()
}

/// The TLS addresses of all running API servers. This server's address comes first.
pub(super) fn running(own: &Identity, cache: &Cache) -> Vec<String> {
    let is_other = |address: &String| *address != own.secure;
    let fresh = recent(cache).into_iter();
    let others: BTreeSet<String> = fresh.map(|seen| seen.secure).filter(is_other).collect();
    std::iter::once(own.secure.clone()).chain(others).filter(|address| !address.is_empty()).collect()
}

/// The last heartbeat record of each other running API server. A server that has restarted counts once.
pub fn others_running(own: &Identity, cache: &Cache) -> Vec<ObservedReplica> {
    let mut fresh = recent(cache);
    fresh.retain(|seen| seen.relay != own.relay);
    fresh.sort_by(|one, other| (&one.relay, other.revision).cmp(&(&other.relay, one.revision)));
    fresh.dedup_by(|later, first| later.relay == first.relay);
    fresh
}

/// The address that identifies a server in problems and in `minictl scrub`. Its plaintext address may be the same on all
/// machines.
pub fn name(secure: &str, relay: &str) -> String {
    if secure.is_empty() { relay.rsplit('/').next().unwrap_or_default() } else { secure }.to_owned()
}

/// The peer address of each other known API server, including unreachable ones, by its [`name`].
pub fn relays_by_name(own: &Identity, cache: &Cache) -> BTreeMap<String, String> {
    // A server that was killed and restarted has two summaries for a while. The newer one wins.
    let mut known = Vec::from_iter(cache.replicas().into_values());
    known.sort_by_key(|seen| seen.revision);

    let mut relays = BTreeMap::from_iter(known.into_iter().map(|seen| (name(&seen.secure, &seen.relay), seen.relay)));
    relays.remove(&name(&own.secure, &own.relay));
    relays
}

/// The release of an API server.
#[derive(Debug, Clone)]
pub struct ServerRelease {
    /// Its version, with the commit.
    pub version: String,
    /// The cluster levels that it supports.
    pub levels: Levels,
    /// Whether the server has reported recently.
    pub is_running: bool,
}

/// The releases of this server and of all other known ones, including unreachable ones, by [`name`].
pub fn releases(own: &Identity, cache: &Cache) -> BTreeMap<String, ServerRelease> {
    // A server that was killed and restarted has two summaries for a while. The newer one wins.
    let mut known = Vec::from_iter(cache.replicas().into_values());
    known.sort_by_key(|seen| seen.revision);

    let mut releases = BTreeMap::new();
    for seen in known {
        let is_running = seen.at.elapsed() < SUMMARY_TIMEOUT;
        let release = ServerRelease { version: seen.version, levels: seen.levels, is_running };
        releases.insert(name(&seen.secure, &seen.relay), release);
    }

    let version = minipod_component_base::version::full().to_owned();
    releases.insert(name(&own.secure, &own.relay), ServerRelease { version, levels: own.levels, is_running: true });
    releases
}

/// The TLS addresses of all known API servers, including unreachable ones. This server's address comes first.
pub fn secure_addresses(own: &Identity, cache: &Cache) -> Vec<String> {
    // The servers in a restored snapshot may still run the original cluster, which accepts the same credentials.
    let restored_at = cache.restored_at();
    let others = cache.replicas().into_iter().filter(|(id, seen)| *id != own.id && seen.revision >= restored_at);
    let all = std::iter::once(own.secure.clone()).chain(others.map(|(_, seen)| seen.secure));
    let mut found: Vec<String> = Vec::new();
    for address in all.filter(|address| !address.is_empty()) {
        if !found.contains(&address) {
            found.push(address);
        }
    }
    found
}

/// Maps each known dual-stack API server's TLS address to its address in the other IP family.
pub fn second_addresses(own: &Identity, cache: &Cache) -> BTreeMap<String, String> {
    let others = cache.replicas().into_values().map(|seen| (seen.secure, seen.second));
    others.chain([(own.secure.clone(), own.second.clone())]).filter(|(_, second)| !second.is_empty()).collect()
}

/// The address that identifies a server in messages.
fn shown(secure: String, address: String) -> String {
    if secure.is_empty() { address } else { secure }
}

/// Each running API server's values for the flags that should match across servers. This server comes first.
pub fn flags_of_running(own: &Identity, cache: &Cache) -> Vec<ServerFlags> {
    let mut others = BTreeMap::new();
    // A server that was killed and restarted has two summaries for a while. The newer one wins.
    let mut fresh = recent(cache);
    fresh.sort_by_key(|seen| seen.revision);
    for seen in fresh {
        others.insert(shown(seen.secure, seen.address), seen.flags);
    }

    let own_address = shown(own.secure.clone(), own.address.clone());
    others.remove(&own_address);
    let all = std::iter::once((own_address, own.flags.clone())).chain(others);
    all.map(|(address, flags)| ServerFlags { address, flags }).collect()
}
