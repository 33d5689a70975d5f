//! Compares the cluster's nodes with the WireGuard device's peers, and computes the changes to apply. A `Pair` holds
//! the state of the path to one peer, and is keyed by the peer's *link address*, its never-relayed address on the
//! device.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use super::pair::Pair;
use super::{PathContext, Via};
use crate::Cidr;
use crate::encryption::device::{PeerChange, PeerState};
use crate::encryption::key::PublicKey;
use crate::encryption::peer::{OwnNode, Peer, link_address, probe_address};

/// The device's peers, indexed for lookups.
pub(super) struct DevicePeers<'a> {
    by_key: BTreeMap<PublicKey, &'a PeerState>,
    owners: BTreeMap<Cidr, PublicKey>,
}

impl<'a> DevicePeers<'a> {
    pub(super) fn new(states: &'a [PeerState]) -> Self {
        let owners = states.iter().flat_map(|state| state.allowed.iter().map(|range| (*range, state.key))).collect();
        Self { by_key: states.iter().map(|state| (state.key, state)).collect(), owners }
    }

    pub(super) fn get(&self, key: PublicKey) -> Option<&'a PeerState> {
        self.by_key.get(&key).copied()
    }

    fn owner_of(&self, ip: Ipv4Addr) -> Option<PublicKey> {
        self.owners.get(&Cidr::around(ip, 32)).copied()
    }

    /// Whether the device has the peer with its current key and range.
    fn has(&self, peer: &Peer) -> bool {
        self.owner_of(link_address(peer.pod_cidr)) == Some(peer.key)
    }

    /// The path that was negotiated before the agent restarted.
    pub(super) fn path_to(&self, peer: &Peer, context: &PathContext) -> Via {
        let owner = self.owner_of(probe_address(peer.pod_cidr)).filter(|owner| *owner != peer.key && self.has(peer));
        let relay = owner.and_then(|owner| context.relays.iter().find(|(_, relay)| relay.key == owner));
        relay.map_or(Via::Direct, |(link_address, _)| Via::Relay(*link_address))
    }

    /// For each peer, whether it may be added to the device. Among nodes that share a key or a link address, only the
    /// one that the device already has is admitted. So a new node can neither receive another node's packets nor cut it
    /// off.
    pub(super) fn admits(&self, own: &OwnNode, peers: &[Peer]) -> Vec<bool> {
        let mut keys = BTreeMap::<_, u32>::new();
        let mut addresses = BTreeMap::<_, u32>::new();
        for peer in peers {
            *keys.entry(peer.key).or_default() += 1;
            *addresses.entry(link_address(peer.pod_cidr)).or_default() += 1;
        }

        let admitted = peers.iter().map(|peer| {
            let address = link_address(peer.pod_cidr);
            let is_unique = keys[&peer.key] == 1 && addresses[&address] == 1;
            peer.key != own.key && address != link_address(own.pod_cidr) && (is_unique || self.has(peer))
        });
        admitted.collect()
    }

    /// The changes that give the device exactly these pairs. An allowed IP range that remains in use is assigned to
    /// some peer at all times.
    pub(super) fn changes_for(&self, pairs: &BTreeMap<Ipv4Addr, Pair>, context: &PathContext) -> Vec<PeerChange> {
        let mut owners = BTreeMap::new();
        for (address, pair) in pairs {
            let owner = context.relay(pair.via).map_or(pair.peer.key, |relay| relay.key);
            owners.extend(pair.range_set.iter().map(|range| (*range, owner)));
            owners.insert(Cidr::around(*address, 32), pair.peer.key);
        }

        let mut gains: BTreeMap<PublicKey, Vec<Cidr>> = BTreeMap::new();
        for (range, owner) in owners.iter().filter(|(range, owner)| self.owners.get(range) != Some(owner)) {
            gains.entry(*owner).or_default().push(*range);
        }

        let mut changes = Vec::new();
        for pair in pairs.values() {
            let key = pair.peer.key;
            let state = self.get(pair.peer.key);
            let endpoint = pair.endpoints.present.filter(|_| state.is_none_or(|state| state.endpoint.is_none()));
            let keepalive_s =
                Some(pair.keepalive_s(context)).filter(|wanted| state.is_none_or(|state| state.keepalive_s != *wanted));
            let allow = gains.remove(&key).unwrap_or_default();
            if endpoint.is_some() || keepalive_s.is_some() || !allow.is_empty() {
                changes.push(PeerChange::Set { key, endpoint, keepalive_s, allow });
            }
        }

        let keys: BTreeSet<PublicKey> = pairs.values().map(|pair| pair.peer.key).collect();
        let unwanted = self.owners.iter().filter(|(range, owner)| !owners.contains_key(range) && keys.contains(owner));
        let unwanted: Vec<Cidr> = unwanted.map(|(range, _)| *range).collect();
        changes.extend((!unwanted.is_empty()).then_some(PeerChange::Disallow(unwanted)));
        changes.extend(self.by_key.keys().filter(|key| !keys.contains(key)).copied().map(PeerChange::Remove));
        changes
    }
}
