//! Keeps the table that sees the use of pods, and holds the packets for those that rest.
//!
//! The table sees a packet after the NetworkPolicies. The kernel notes the time of each pod's last packet itself, as
//! the expiry of an element in the set `used`. So the agent has to look only when a pod may have become unused.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use minipod_proto::{duration, sleep::MAX_AFTER_S};

use super::queue_rule::{self, CHAIN, WithoutAgent};
use crate::{conntrack, firewall};

/// The bit in the marks of the packets and connections of probes, which are no use of a pod.
pub const PROBE_MARK: u32 = 0x1000;
/// The life of an element in the set `used`.
const REMEMBERED: Duration = Duration::from_secs(MAX_AFTER_S as u64 + 86_400);

/// The addresses of the pods that can sleep.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Watched {
    /// All of them.
    pub all: BTreeSet<Ipv4Addr>,
    /// Those whose new connections go through the queue.
    pub resting: BTreeSet<Ipv4Addr>,
    /// Those for which the data on their own connections goes through the queue too.
    pub frozen: BTreeSet<Ipv4Addr>,
}

/// The table that this agent has given to the kernel.
#[derive(Debug)]
pub struct SleepRules {
    bridge: String,
    name: String,
    /// `None` while the kernel has no table, or an unknown one.
    applied: Option<Watched>,
}

impl SleepRules {
    /// Changes nothing in the kernel yet.
    #[must_use]
    pub fn new(bridge: &str) -> Self {
        Self { bridge: bridge.to_owned(), name: firewall::table_name(bridge) + firewall::SLEEP, applied: None }
    }

    /// Removes the table of an earlier agent.
    ///
    /// # Errors
    /// An error of nft.
    pub fn remove_old(&self) -> io::Result<()> {
        if queue_rule::has_table(&self.name) { firewall::nft(&firewall::delete_table(&self.name)) } else { Ok(()) }
    }

    /// Whether the kernel has had the table since the last call of [`SleepRules::apply`].
    pub fn is_intact(&mut self) -> bool {
        self.applied.take_if(|_| !queue_rule::has_table(&self.name));
        self.applied.is_some()
    }

    /// Makes the kernel watch these pods. The table stays without pods, because the kernel drops all held packets when
    /// a table goes.
    ///
    /// # Errors
    /// An error of nft, or a kernel without the queue. The next call makes a new table.
    pub fn apply(&mut self, wanted: &Watched) -> io::Result<()> {
        let old = match self.applied.take() {
            Some(old) => old,
            None => {
                firewall::nft(&(firewall::delete_table(&self.name) + &rules(&self.name)))?;
                queue_rule::insert(&self.name, &self.bridge, WithoutAgent::Pass)?;
                Watched::default()
            }
        };
        let mut commands = String::new();
        let sets = [
            ("watched", &old.all, &wanted.all),
            ("resting", &old.resting, &wanted.resting),
            ("frozen", &old.frozen, &wanted.frozen),
        ];
        for (set, old, new) in sets {
            for (verb, addresses) in [("delete", old.difference(new)), ("add", new.difference(old))] {
                let elements: Vec<String> = addresses.map(Ipv4Addr::to_string).collect();
                if !elements.is_empty() {
                    let _ = writeln!(commands, "{verb} element ip {} {set} {{ {} }}", self.name, elements.join(", "));
                }
            }
        }
        if !commands.is_empty() {
            firewall::nft(&commands)?;
        }
        self.applied = Some(wanted.clone());
        Ok(())
    }

    /// The time since the last use of each of these pods: zero while it has an open connection, and very long if it has
    /// never been used. A pod that was used within its time in `after` needs no look at its connections.
    ///
    /// # Errors
    /// An error of nft or netlink.
    pub fn unused_times(&self, after: &BTreeMap<Ipv4Addr, Duration>) -> io::Result<BTreeMap<Ipv4Addr, Duration>> {
        let used = parse_used(&firewall::run_nft(&["list", "set", "ip", &self.name, "used"], "")?);
        let mut times: BTreeMap<_, _> =
            after.keys().map(|it| (*it, used.get(it).copied().unwrap_or(REMEMBERED))).collect();
        let quiet: BTreeSet<Ipv4Addr> =
            after.iter().filter(|(it, after)| times[*it] >= **after).map(|(it, _)| *it).collect();
        if !quiet.is_empty() {
            let connected = conntrack::with_open_connections(&quiet, PROBE_MARK)?;
            times.extend(connected.into_iter().map(|address| (address, Duration::ZERO)));
        }
        Ok(times)
    }
}

/// Reads elements such as `10.42.0.5 expires 7d23h59m58s12ms`. An unknown form of the time counts as use.
fn parse_used(listing: &str) -> BTreeMap<Ipv4Addr, Duration> {
    let elements = listing.split_once("elements = {").unwrap_or_default().1.split([',', '}']);
    let parse = |element: &str| {
        let mut words = element.split_whitespace();
        let address = words.next()?.parse().ok()?;
        let left = words.skip_while(|word| *word != "expires").nth(1).and_then(|time| duration::parse(time).ok());
        Some((address, REMEMBERED.saturating_sub(left.unwrap_or(REMEMBERED))))
    };
    elements.filter_map(parse).collect()
}

/// Chain `to_pod`: the connections that a pod has opened itself are no use. Their data still wakes a frozen pod, which
/// would otherwise miss it. Their bare acknowledgements do not, or TCP's keep-alive would keep each pod awake.
fn rules(name: &str) -> String {
    let remembered_s = REMEMBERED.as_secs();
    format!(
        r"table ip {name} {{
    set watched {{ type ipv4_addr; }}
    set resting {{ type ipv4_addr; }}
    set frozen {{ type ipv4_addr; }}
    set used {{ type ipv4_addr; flags dynamic, timeout; timeout {remembered_s}s; size 65536; }}
    chain {CHAIN} {{
    }}
    chain to_pod {{
        meta mark & {PROBE_MARK} != 0 ct mark set ct mark | {PROBE_MARK}
        ct mark & {PROBE_MARK} != 0 return
        ct direction original update @used {{ ip daddr }}
        ip daddr != @resting return
        ct state new goto {CHAIN}
        ct direction original meta l4proto != tcp goto {CHAIN}
        ip daddr != @frozen return
        ct state established meta l4proto != tcp goto {CHAIN}
        ct state established tcp flags & psh != 0 goto {CHAIN}
    }}
    chain postrouting {{
        type filter hook postrouting priority filter; policy accept;
        ip daddr @watched jump to_pod
    }}
}}
"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_since_the_last_use_follows_from_the_expiry() {
        let listing = "set used {\n\ttimeout 8d\n\telements = { 10.0.0.1 expires 7d23h59m58s12ms, 10.0.0.2 timeout 8d expires 7d,\n\t 10.0.0.3 }\n}";
        let found: Vec<_> =
            parse_used(listing).into_iter().map(|(it, time)| (it.octets()[3], time.as_millis())).collect();
        assert_eq!(found, [(1, 1_988), (2, 86_400_000), (3, 0)]);
        assert_eq!(parse_used("set used {\n\ttimeout 8d\n}"), BTreeMap::new());
    }
}
