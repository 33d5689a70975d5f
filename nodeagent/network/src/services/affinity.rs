//! Generates the nftables rules for Service session affinity (`sessionAffinity: ClientIP`).
//!
//! Each backend (endpoint) has a set of its clients. The kernel adds a client at each new connection, and forgets it
//! after the timeout. The set is deleted with its backend, so no client returns to a backend that was removed in the
//! meantime. All of a Service's *frontends* (its addresses and ports) use the same sets, so a client reaches the same
//! pod at all of them.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use sha2::{Digest, Sha256};

use super::frontends::Frontend;
use super::targets::Target;

/// Kubernetes' default for `sessionAffinityConfig.clientIP.timeoutSeconds`.
const DEFAULT_TIMEOUT_S: u32 = 10_800;
/// Each backend costs a set and two rules, and each change of the Service writes all these rules again. With more
/// backends, a hash of the client's address selects the backend.
const MAX_BACKENDS: usize = 250;
/// The kernel limits a set without a size to 65,535 elements. With a size, it would reserve 1 MiB for each set at once.
/// By default it would scan for expired elements each second.
const SET_TYPE: &str = "type ipv4_addr; flags dynamic, timeout; gc-interval 1m;";

/// A chain that sends a known client to its backend, and that chooses and records the backend of a new client.
#[derive(Debug)]
pub(super) struct AffinityChain {
    /// A digest of the rules, so a chain never changes, and frontends with equal rules share one.
    pub name: String,
    sets: Vec<String>,
    rules: String,
}

impl AffinityChain {
    /// `mark` is the bit for packets that go to a backend. The chain `by_address` gets the clients that do not fit into
    /// a set.
    pub fn of(frontend: &Frontend, target: &Target, mark: u32, by_address: &str) -> Option<AffinityChain> {
        let count = target.backends.len();
        let affinity = target.affinity.as_ref().filter(|_| count <= MAX_BACKENDS)?;
        let timeout_s = affinity.timeout_s.unwrap_or(DEFAULT_TIMEOUT_S);
        let protocol = frontend.protocol.name();
        let mut sets = Vec::new();
        let mut known = String::new();
        let mut new = String::new();

        for (number, backend) in target.backends.iter().enumerate() {
            // Several backends have one address if they differ in their ports.
            let rank = number - target.backends.partition_point(|other| other.ip() < backend.ip());
            let set = digest_name("clients", &format!("{} {} {rank}", affinity.service, backend.ip()));
            let action =
                format!("meta l4proto {protocol} update @{set} {{ ip saddr timeout {timeout_s}s }} dnat to {backend}");

            // The seed is fixed, so that all nodes make the same choice and an upgrade moves no client.
            let choice = match affinity.timeout_s {
                None => format!("jhash ip saddr mod {count} seed 1 == {number}"),
                Some(_) => format!("numgen random mod {} == 0", count - number),
            };

            let _ = writeln!(known, "ip saddr @{set} {action}");
            let _ = writeln!(new, "{choice} {action}");
            sets.push(set);
        }

        let rules = format!("meta mark set meta mark | {mark}\n{known}{new}goto {by_address}\n");
        Some(AffinityChain { name: digest_name("affinity", &rules), sets, rules })
    }
}

/// Derives the name of a chain or a set from a hash of `text`.
pub(super) fn digest_name(prefix: &str, text: &str) -> String {
    format!("{prefix}_{:032x}", Sha256::digest(text).first_chunk().copied().map_or(0, u128::from_be_bytes))
}

/// The chains and sets in the kernel's table, each with its reference count.
#[derive(Debug, Default)]
pub(super) struct AffinityParts {
    chains: BTreeMap<String, usize>,
    pub sets: BTreeMap<String, usize>,
}

impl AffinityParts {
    /// Adds a reference to a frontend's chain. Returns the commands that add the new parts.
    pub fn add(&mut self, table: &str, chain: AffinityChain) -> String {
        let mut commands = String::new();
        if count_up(&mut self.chains, &chain.name) {
            for set in chain.sets.iter().filter(|set| count_up(&mut self.sets, set)) {
                let _ = writeln!(commands, "add set ip {table} {set} {{ {SET_TYPE} }}");
            }
            let _ = writeln!(commands, "table ip {table} {{\nchain {} {{\n{}}}\n}}", chain.name, chain.rules);
        }
        commands
    }

    /// Drops a reference to a frontend's chain. Returns the commands that delete the unused parts.
    pub fn remove(&mut self, table: &str, chain: AffinityChain) -> String {
        let mut commands = String::new();
        if count_down(&mut self.chains, &chain.name) {
            let _ = writeln!(commands, "delete chain ip {table} {}", chain.name);
            for set in chain.sets.iter().filter(|set| count_down(&mut self.sets, set)) {
                let _ = writeln!(commands, "delete set ip {table} {set}");
            }
        }
        commands
    }
}

/// Returns whether this is the first use.
fn count_up(counts: &mut BTreeMap<String, usize>, name: &str) -> bool {
    let uses = counts.entry(name.to_owned()).or_default();
    *uses += 1;
    *uses == 1
}

/// Returns whether this was the last use.
fn count_down(counts: &mut BTreeMap<String, usize>, name: &str) -> bool {
    let Some(uses) = counts.get_mut(name) else { return false };
    *uses -= 1;
    *uses == 0 && counts.remove(name).is_some()
}
