//! Signs and verifies the heartbeats that the owners of virtual IPs send.
//!
//! A packet has an HMAC-SHA256 of the rest (32 bytes), an id for the sending process (8), a counter (8), its node's id
//! (8), flags (1), and 4 bytes for each address. Numbers are big-endian. The counter prevents replay attacks, even on
//! machines without a clock.

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;

use ring::rand::{SecureRandom as _, SystemRandom};
use ring::{digest, hmac};

/// Enough for 256 Service addresses, plus those of the gateway (the built-in ingress proxy) and the API.
pub(super) const MAX_BYTES: usize = 1_200;
/// The maximum number of senders whose counters a node keeps.
const MAX_SENDERS: usize = 4_096;
const OUTDATED: u8 = 1;

/// How unsuitable a node is as the owner of an address. The node with the lowest penalty wins. In a packet, it occupies
/// the flag bits above [`OUTDATED`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Penalty(u8);

impl Penalty {
    pub(super) const WORST: Penalty = Penalty(u8::MAX >> 1);

    /// In decreasing order of weight: the ports that the node's gateway lacks, the Services at the address that the
    /// node cannot serve, and an administrator's preference to avoid the node.
    #[must_use]
    pub fn new(lacking_ports: usize, unserved: usize, is_avoided: bool) -> Penalty {
        let sum = lacking_ports.min(3) * 32 + unserved.min(15) * 2 + usize::from(is_avoided);
        u8::try_from(sum).map_or(Penalty::WORST, Penalty)
    }
}

/// A message in which a node lists the addresses that it owns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Heartbeat {
    pub node: u64,
    pub is_outdated: bool,
    pub penalty: Penalty,
    pub held: Vec<Ipv4Addr>,
}

/// The key, and the counters of this process and of all others.
pub(super) struct Signer {
    key: hmac::Key,
    process: u64,
    sent: u64,
    heard: BTreeMap<u64, u64>,
}

impl Signer {
    pub fn new(key: &[u8]) -> io::Result<Signer> {
        let mut process = [0; 8];
        SystemRandom::new().fill(&mut process).map_err(|_| io::Error::other("the system has no random numbers"))?;
        let key = hmac::Key::new(hmac::HMAC_SHA256, key);
        Ok(Signer { key, process: u64::from_be_bytes(process), sent: 0, heard: BTreeMap::new() })
    }

    pub fn sign(&mut self, heartbeat: &Heartbeat) -> Vec<u8> {
        self.sent += 1;
        let mut body = [self.process, self.sent, heartbeat.node].map(u64::to_be_bytes).concat();
        body.push((heartbeat.penalty.0 << 1) | if heartbeat.is_outdated { OUTDATED } else { 0 });
        body.extend(heartbeat.held.iter().flat_map(Ipv4Addr::octets));
        [hmac::sign(&self.key, &body).as_ref(), &body].concat()
    }

    /// `None` for a packet that no node of this cluster has signed, or that is a replay.
    pub fn check(&mut self, packet: &[u8]) -> Option<Heartbeat> {
        let (signature, body) = packet.split_at_checked(digest::SHA256_OUTPUT_LEN)?;
        hmac::verify(&self.key, body, signature).ok()?;
        let (numbers, rest) = body.split_at_checked(24)?;
        let ([process, counter, node], []) = numbers.as_chunks::<8>() else { return None };
        let [process, counter, node] = [*process, *counter, *node].map(u64::from_be_bytes);
        let (flags, addresses) = rest.split_first()?;
        if self.heard.get(&process).is_some_and(|last| *last >= counter) {
            return None;
        }
        if self.heard.len() >= MAX_SENDERS {
            self.heard.pop_first();
        }

        self.heard.insert(process, counter);
        let held = addresses.as_chunks::<4>().0.iter().copied().map(Ipv4Addr::from).collect();
        Some(Heartbeat { node, is_outdated: flags & OUTDATED != 0, penalty: Penalty(flags >> 1), held })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_fresh_and_intact_heartbeat_of_this_cluster_is_accepted() {
        let [mut sender, mut receiver, mut stranger] =
            [b"ours", b"ours", b"else"].map(|key| Signer::new(key).expect("random numbers"));
        let mut random = fastrand::Rng::with_seed(1);
        for count in 0..=274 {
            let held = (0..count).map(|_| Ipv4Addr::from_bits(random.u32(..))).collect();
            let heartbeat = Heartbeat {
                node: random.u64(..),
                is_outdated: random.bool(),
                penalty: Penalty(random.u8(..128)),
                held,
            };
            let packet = sender.sign(&heartbeat);
            assert!(packet.len() <= MAX_BYTES);

            let mut changed = packet.clone();
            changed[random.usize(..packet.len())] ^= random.u8(1..);
            for bad in [&changed, &packet[..random.usize(..packet.len())], &stranger.sign(&heartbeat)] {
                assert_eq!(receiver.check(bad), None);
            }

            assert_eq!(receiver.check(&packet), Some(heartbeat));
            assert_eq!(receiver.check(&packet), None);
        }
    }
}
