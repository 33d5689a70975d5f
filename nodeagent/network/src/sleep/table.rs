//! Maintains the nftables table that tracks the network activity of pods that can *sleep* (be frozen or scaled to zero
//! when idle), and queues packets for idle ones.
//!
//! The table sees a packet after the NetworkPolicies. The kernel records the time of each pod's last packet itself, as
//! the expiry of an element in the set `used`. So the agent has to check only when a pod may have become idle.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use super::clients::{ACTIVITY_TTL, CLIENT_TTL, last_uses};
use super::ignored::IgnoredTraffic;
use super::probes::{PROBE_MARK, PROBE_MASK, for_connections_of_clients};
use super::queue_rule::{self, CHAIN, WithoutAgent};
use crate::firewall;
use crate::table_handle::{self, TableHandle};

/// A pod's network activity at the time of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PodActivity {
    /// The time since its last use: zero while it has an open connection, and very long if it has never been used.
    pub unused: Duration,
    /// Whether it has an open connection that does not count as activity.
    pub has_ignored_connection: bool,
}

/// The addresses of the pods that can sleep.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WatchedPods {
    /// All of them.
    pub all: BTreeSet<Ipv4Addr>,
    /// The idle pods, whose new connections go through the queue (the nftables set `resting`).
    pub idle: BTreeSet<Ipv4Addr>,
    /// The frozen pods, for which incoming data on their outbound connections goes through the queue too.
    pub frozen: BTreeSet<Ipv4Addr>,
    /// The traffic that does not count as activity.
    pub ignored: IgnoredTraffic,
}

/// The table that this agent has loaded into the kernel.
#[derive(Debug)]
pub struct SleepRules {
    bridge: String,
    name: String,
    /// `None` while the kernel has no table, or an unknown one.
    applied: Option<WatchedPods>,
    /// The kernel's number for the table that `applied` describes.
    handle: Option<TableHandle>,
}

impl SleepRules {
    /// Changes nothing in the kernel yet.
    #[must_use]
    pub fn new(bridge: &str) -> Self {
        Self {
            bridge: bridge.to_owned(),
            name: firewall::table_name(bridge) + firewall::SLEEP,
            applied: None,
            handle: None,
        }
    }

    /// Removes the table left by a previous agent run, or a saved copy of it, if it is in effect.
    ///
    /// # Errors
    /// An error from nft.
    pub fn remove_old(&self) -> io::Result<()> {
        if self.find().is_some() { firewall::nft(&firewall::delete_table(&self.name)) } else { Ok(()) }
    }

    /// Whether the kernel's table is still the one that [`SleepRules::apply`] has loaded, and in effect.
    pub fn is_intact(&mut self) -> bool {
        if self.applied.is_some() && self.find().is_none_or(|found| Some(found) != self.handle) {
            self.applied = None;
        }
        self.applied.is_some()
    }

    /// `None` also if the kernel cannot be asked.
    fn find(&self) -> Option<TableHandle> {
        table_handle::find_ipv4(&self.name, "postrouting").unwrap_or_default()
    }

    /// Makes the kernel watch these pods. The table is kept even without pods, because the kernel drops all queued
    /// packets when a table is deleted.
    ///
    /// # Errors
    /// An error from nft, or a kernel without NFQUEUE. The next call creates a new table.
    pub fn apply(&mut self, wanted: &WatchedPods) -> io::Result<()> {
        let old = match self.applied.take() {
            Some(old) => old,
            None => {
                firewall::nft(&(firewall::delete_table(&self.name) + &rules(&self.name)))?;
                queue_rule::insert(&self.name, &self.bridge, WithoutAgent::Pass)?;
                self.handle = self.find();
                WatchedPods::default()
            }
        };

        let mut commands = String::new();
        if old.ignored != wanted.ignored {
            commands += &wanted.ignored.commands(&old.ignored, &self.name);
        }

        let sets = [
            ("watched", &old.all, &wanted.all),
            ("resting", &old.idle, &wanted.idle),
            ("frozen", &old.frozen, &wanted.frozen),
        ];

        for (set, old, new) in sets {
            for (verb, addresses) in [("delete", old.difference(new)), ("add", new.difference(old))] {
                if let Some(elements) = firewall::set_of(addresses) {
                    let _ = writeln!(commands, "{verb} element ip {} {set} {elements}", self.name);
                }
            }
        }

        if !commands.is_empty() {
            firewall::nft(&commands)?;
        }

        self.applied = Some(wanted.clone());
        Ok(())
    }

    /// Reads the activity of these pods. Open connections are checked only for pods that have been inactive for their
    /// duration in `after`.
    ///
    /// # Errors
    /// An error from nft or netlink.
    pub fn read_activity(&self, after: &BTreeMap<Ipv4Addr, Duration>) -> io::Result<BTreeMap<Ipv4Addr, PodActivity>> {
        let used = last_uses(&self.name)?;
        let mut activities = BTreeMap::new();
        for pod in after.keys() {
            let unused = used.get(pod).copied().unwrap_or(ACTIVITY_TTL);
            activities.insert(*pod, PodActivity { unused, has_ignored_connection: false });
        }

        let quiet: BTreeSet<Ipv4Addr> =
            after.iter().filter(|(it, after)| activities[*it].unused >= **after).map(|(it, _)| *it).collect();
        if !quiet.is_empty() {
            for_connections_of_clients(|from, to| {
                let Some(activity) = activities.get_mut(to.ip()).filter(|_| quiet.contains(to.ip())) else { return };
                if self.applied.as_ref().is_some_and(|applied| applied.ignored.has(from, to)) {
                    activity.has_ignored_connection = true;
                } else {
                    activity.unused = Duration::ZERO;
                }
            })?;
        }

        Ok(activities)
    }

    /// Stops rejecting ignored connections, for pods that keep running without an agent.
    ///
    /// # Errors
    /// An error from nft.
    pub fn stop_rejecting(&mut self) -> io::Result<()> {
        let refuses = self.applied.as_ref().is_some_and(|applied| !applied.ignored.pods.is_empty());
        if refuses { self.apply(&WatchedPods::default()) } else { Ok(()) }
    }
}

/// Chain `to_pod`: the connections that a pod has opened itself do not count as activity. Their data still wakes a
/// frozen pod, which would otherwise miss it. Their bare acknowledgements do not, or TCP's keep-alive would keep each
/// pod awake.
///
/// Chain `client`: only the start and the end of a TCP connection go there, so its data costs no additional update.
fn rules(name: &str) -> String {
    let remembered_s = ACTIVITY_TTL.as_secs();
    let client_s = CLIENT_TTL.as_secs();
    format!(
        r"table ip {name} {{
    set watched {{ type ipv4_addr; }}
    set resting {{ type ipv4_addr; }}
    set frozen {{ type ipv4_addr; }}
    set used {{ type ipv4_addr; flags dynamic, timeout; timeout {remembered_s}s; size 65536; }}
    set clients {{
        type ipv4_addr . ipv4_addr . inet_service; flags dynamic, timeout; timeout {client_s}s; size 16384;
    }}
    chain skip {{
    }}
    chain client {{
        meta l4proto {{ tcp, udp, sctp }} update @clients {{ ip daddr . ip saddr . th dport }} return
        update @clients {{ ip daddr . ip saddr . th dport & 0 }}
    }}
    chain {CHAIN} {{
    }}
    chain to_pod {{
        meta mark & {PROBE_MASK} == {PROBE_MARK} fib saddr type local ct mark set ct mark | {PROBE_MARK} return
        ct mark & {PROBE_MASK} == {PROBE_MARK} fib saddr type local return
        jump skip
        ct direction original update @used {{ ip daddr }}
        tcp flags & (syn | fin | rst) != 0 ct direction original jump client
        meta l4proto != tcp ct direction original jump client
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
