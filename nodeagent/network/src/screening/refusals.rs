//! Finds the ports at which the host firewall refuses outside clients. The kernel counts each port's new connections
//! before and after the firewall, so this works with any firewall, but only once a client has tried.
//!
//! A firewall may admit one network and refuse the rest on purpose. So once a port has admitted clients, only those
//! count.

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;

use netlink_sys::Socket;
use nix::libc::{IPPROTO_SCTP, IPPROTO_TCP, IPPROTO_UDP};

use super::{AFTER_FIREWALLS, SCREENED_MARK, TABLE, from_outside};
use crate::nftables::{element_key, element_packets, for_each_element};
use crate::{Protocol, firewall, nfnetlink};

/// The sets with a counter for each port, before and after the firewall.
const ARRIVALS: &str = "arrivals";
const ADMISSIONS: &str = "admissions";
/// A port that admits a client is not blocked for this many rounds, so that mixed results do not change the node's
/// status all the time.
const QUIET_ROUNDS: u32 = 2;

/// A port at one of the machine's addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CalledPort {
    pub(crate) address: Ipv4Addr,
    pub(crate) protocol: Protocol,
    pub(crate) number: u16,
}

impl CalledPort {
    /// Each of the key's three fields is padded to four bytes.
    fn from_key(key: &[u8]) -> Option<Self> {
        let ([address, [protocol, ..], [high, low, ..]], []) = key.as_chunks::<4>() else { return None };
        let protocol = match i32::from(*protocol) {
            IPPROTO_TCP => Protocol::Tcp,
            IPPROTO_UDP => Protocol::Udp,
            IPPROTO_SCTP => Protocol::Sctp,
            _ => return None,
        };

        Some(Self { address: Ipv4Addr::from(*address), protocol, number: u16::from_be_bytes([*high, *low]) })
    }
}

/// The kernel's counters of one port. They start again when it forgets the port.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ConnectionCounts {
    arrived: u64,
    admitted: u64,
}

/// The sets and chains that count the connections to published ports and to the gateway.
///
/// The kernel forgets a refusal after an hour without another one. The sizes bound its memory at about 2 MB. A lookup
/// would advance an element's counter, so `open_ports` repeats the keys of the admissions.
pub(super) fn counting_rules(bridge: &str) -> String {
    let port = "ip daddr . meta l4proto . th dport";
    let port_type = "ipv4_addr . inet_proto . inet_service";
    let published = format!("meta mark & {SCREENED_MARK} != 0");
    let gateway = format!("tcp dport {{ 80, 443 }} ct state new {}", from_outside(bridge));
    let just_after_firewalls = AFTER_FIREWALLS - 1;

    format!(
        "    set {ARRIVALS} {{ type {port_type}; flags dynamic, timeout; timeout 1h; size 1024; }}
    set {ADMISSIONS} {{ type {port_type}; flags dynamic, timeout; timeout 30d; size 1024; }}
    set open_ports {{ type {port_type}; flags dynamic, timeout; timeout 30d; size 1024; }}
    set admitted_clients {{ type ipv4_addr . {port_type}; flags dynamic, timeout; timeout 7d; size 16384; }}
    chain count_arrival {{
        {port} @open_ports ip saddr . {port} != @admitted_clients return
        update @{ARRIVALS} {{ {port} counter }}
    }}
    chain count_admission {{
        update @{ADMISSIONS} {{ {port} counter }}
        update @open_ports {{ {port} }}
        update @admitted_clients {{ ip saddr . {port} }}
    }}
    chain before_firewalls {{
        type filter hook input priority -{AFTER_FIREWALLS}; policy accept;
        {published} goto count_arrival
        {gateway} goto count_arrival
    }}
    chain after_firewalls {{
        type filter hook input priority {just_after_firewalls}; policy accept;
        {published} goto count_admission
        {gateway} goto count_admission
    }}
"
    )
}

/// The counters of the ports that clients have called within the last hour.
///
/// # Errors
/// An error from netlink, also if the table is missing.
pub(crate) fn read_counts(bridge: &str) -> io::Result<BTreeMap<CalledPort, ConnectionCounts>> {
    let table = firewall::table_name(bridge) + TABLE;
    let socket = nfnetlink::open()?;

    // In this order, a connection that begins in between cannot look refused.
    let arrivals = read_set(&socket, &table, ARRIVALS)?;
    let admissions = read_set(&socket, &table, ADMISSIONS)?;

    let counts = arrivals.into_iter().map(|(port, arrived)| {
        let admitted = admissions.get(&port).copied().unwrap_or(0);
        (port, ConnectionCounts { arrived, admitted })
    });
    Ok(counts.collect())
}

fn read_set(socket: &Socket, table: &str, set: &str) -> io::Result<BTreeMap<CalledPort, u64>> {
    let mut packets = BTreeMap::new();
    for_each_element(socket, nfnetlink::AF_INET, table, set, |element| {
        let port = element_key(element).and_then(CalledPort::from_key);
        packets.extend(port.zip(element_packets(element)));
    })?;

    Ok(packets)
}

#[derive(Debug, Clone, Copy, Default)]
struct PortHistory {
    counts: ConnectionCounts,
    /// Whether a client has arrived since the last one was admitted.
    has_refused: bool,
    /// The rounds since the last client was admitted, or since the first one arrived.
    quiet_rounds: u32,
}

impl PortHistory {
    fn after(self, counts: ConnectionCounts) -> Self {
        if counts.admitted != self.counts.admitted && counts.admitted > 0 {
            return Self { counts, has_refused: false, quiet_rounds: 0 };
        }

        let has_refused = self.has_refused || counts.arrived != self.counts.arrived;
        Self { counts, has_refused, quiet_rounds: self.quiet_rounds.saturating_add(1) }
    }
}

/// Compares the counters from round to round.
#[derive(Debug, Default)]
pub(crate) struct RefusalTracker(BTreeMap<CalledPort, PortHistory>);

impl RefusalTracker {
    /// Records a round's counters, and returns the blocked ports.
    pub(crate) fn record(&mut self, counts: &BTreeMap<CalledPort, ConnectionCounts>) -> Vec<CalledPort> {
        self.0.retain(|port, _| counts.contains_key(port));

        let mut blocked = Vec::new();
        for (port, counts) in counts {
            let history = self.0.entry(*port).or_default();
            *history = history.after(*counts);
            if history.has_refused && history.quiet_rounds >= QUIET_ROUNDS {
                blocked.push(*port);
            }
        }

        blocked
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_is_blocked_from_a_refusal_until_the_next_admission() {
        let port = CalledPort { address: Ipv4Addr::new(192, 0, 2, 1), protocol: Protocol::Tcp, number: 5432 };

        // Each round's arrivals and admissions, or `-` if the kernel has forgotten the port. `!` marks it as blocked.
        for (what, rounds) in [
            ("open", "1/1 5/5 5/5 5/5 5/5"),
            ("never open", "1/0 1/0! 1/0! 4/0!"),
            ("opened", "3/0 3/0! 4/1 4/1 4/1 4/1"),
            ("closed later", "2/2 2/2 2/2 3/2! 3/2!"),
            ("closed a moment ago", "2/2 3/2 3/2!"),
            ("some clients get in", "2/1 4/1 6/2 8/2 9/3"),
            ("a connection between the two readings", "1/0 1/1 1/1 1/1"),
            ("no client for an hour", "1/0 1/0! - -"),
            ("the table was replaced", "9/9 1/0 1/0!"),
        ] {
            let mut tracker = RefusalTracker::default();
            for round in rounds.split(' ') {
                let counts = round.trim_end_matches('!').split_once('/').map(|(arrived, admitted)| {
                    let [arrived, admitted] = [arrived, admitted].map(|count| count.parse().expect("a number"));
                    (port, ConnectionCounts { arrived, admitted })
                });

                let blocked = tracker.record(&BTreeMap::from_iter(counts));
                assert_eq!(blocked.contains(&port), round.ends_with('!'), "{what}: {round}");
            }
        }
    }
}
