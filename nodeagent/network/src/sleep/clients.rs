//! Reads which clients have used a pod and when, for idle detection. The kernel records each time as the expiry of an
//! nftables set element.

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use minipod_proto::v1::{PodClient, PodUse};
use minipod_proto::{duration, sleep::MAX_AFTER_S};

use super::ignored::IgnoredTraffic;
use super::probes::for_connections_of_clients;
use crate::firewall;

/// The lifetime of an element in the set `used`.
pub(super) const ACTIVITY_TTL: Duration = Duration::from_secs(MAX_AFTER_S as u64 + 86_400);
/// The lifetime of an element in the set `clients`. It is shorter, because a full set accepts no new client.
pub(super) const CLIENT_TTL: Duration = Duration::from_secs(2 * 3_600);
/// The maximum number of clients in a [`PodUse`].
const MAX_CLIENTS: usize = 10;

/// A pod's activity during the last `watched`. Older entries in the kernel may belong to previous pods with the same
/// address.
///
/// # Errors
/// An error from nft or netlink.
pub fn activity_of(bridge: &str, pod: Ipv4Addr, watched: Duration, ignored: &IgnoredTraffic) -> io::Result<PodUse> {
    let table = firewall::table_name(bridge) + firewall::SLEEP;
    let mut open = Vec::new();
    for_connections_of_clients(|from, to| {
        if *to.ip() == pod && !ignored.has(from, to) {
            open.push((*from.ip(), to.port()));
        }
    })?;

    let mut clients = clients_of(pod, watched, &list(&table, "clients")?, &open);
    let more_clients = u32::try_from(clients.len().saturating_sub(MAX_CLIENTS)).unwrap_or(u32::MAX);
    clients.truncate(MAX_CLIENTS);
    let unused_ms = last_uses(&table)?.remove(&pod).filter(|time| *time <= watched).map(milliseconds);
    Ok(PodUse { is_watched: true, unused_ms, clients, more_clients, ..PodUse::default() })
}

/// The time since the last packet for each pod.
pub(super) fn last_uses(table: &str) -> io::Result<BTreeMap<Ipv4Addr, Duration>> {
    Ok(parse_used(&list(table, "used")?))
}

fn list(table: &str, set: &str) -> io::Result<String> {
    firewall::run_nft(&["list", "set", "ip", table, set], "")
}

fn parse_used(listing: &str) -> BTreeMap<Ipv4Addr, Duration> {
    elements(listing, ACTIVITY_TTL).filter_map(|(words, age)| Some((words.first()?.parse().ok()?, age))).collect()
}

/// `open` has the client and the port of each open connection.
fn clients_of(pod: Ipv4Addr, watched: Duration, listing: &str, open: &[(Ipv4Addr, u16)]) -> Vec<PodClient> {
    let mut found: BTreeMap<(Ipv4Addr, u16), PodClient> = BTreeMap::new();
    for (words, age) in elements(listing, CLIENT_TTL).filter(|(_, age)| *age <= watched) {
        if let [to, ".", from, ".", port, ..] = words[..]
            && to.parse() == Ok(pod)
            && let (Ok(from), Ok(port)) = (from.parse(), port.parse())
        {
            found.entry((from, port)).or_default().last_seen_ms = Some(milliseconds(age));
        }
    }

    for client in open {
        found.entry(*client).or_default().open_connections += 1;
    }

    let mut clients: Vec<PodClient> = found
        .into_iter()
        .map(|((address, port), client)| PodClient { address: address.to_string(), port: port.into(), ..client })
        .collect();
    clients.sort_by_key(|client| (client.open_connections == 0, client.last_seen_ms.unwrap_or(u64::MAX)));
    clients
}

/// The fields and the age of elements such as `10.42.0.5 expires 7d23h59m58s12ms`. An unknown time format counts as
/// now.
fn elements(listing: &str, ttl: Duration) -> impl Iterator<Item = (Vec<&str>, Duration)> {
    listing.split_once("elements = {").unwrap_or_default().1.split([',', '}']).map(move |element| {
        let left = element.split_whitespace().skip_while(|word| *word != "expires").nth(1);
        let left = left.and_then(|time| duration::parse(time).ok());
        (element.split_whitespace().collect(), ttl.saturating_sub(left.unwrap_or(ttl)))
    })
}

fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_with_connections_come_first_and_those_of_other_pods_are_left_out() {
        let listing =
            "elements = { 10.0.0.1 . 10.0.0.5 . 80 expires 1h59m50s, 10.0.0.1 . 10.0.0.6 . 0 expires 1h59m59s,
            10.0.0.2 . 10.0.0.7 . 80 expires 1h59m59s, 10.0.0.1 . 10.0.0.8 . 80 expires 1h }";
        let open = [(Ipv4Addr::new(10, 0, 0, 9), 5432); 2];
        let clients = clients_of(Ipv4Addr::new(10, 0, 0, 1), Duration::from_secs(60), listing, &open);
        let found: Vec<_> =
            clients.iter().map(|it| (it.address.as_str(), it.port, it.open_connections, it.last_seen_ms)).collect();
        let want = [("10.0.0.9", 5432, 2, None), ("10.0.0.6", 0, 0, Some(1_000)), ("10.0.0.5", 80, 0, Some(10_000))];
        assert_eq!(found, want);
    }

    #[test]
    fn the_time_since_the_last_use_follows_from_the_expiry() {
        let listing = "set used {\n\ttimeout 8d\n\telements = { 10.0.0.1 expires 7d23h59m58s12ms, 10.0.0.2 timeout 8d expires 7d,\n\t 10.0.0.3 }\n}";
        let found: Vec<_> =
            parse_used(listing).into_iter().map(|(it, time)| (it.octets()[3], time.as_millis())).collect();
        assert_eq!(found, [(1, 1_988), (2, 86_400_000), (3, 0)]);
        assert_eq!(parse_used("set used {\n\ttimeout 8d\n}"), BTreeMap::new());
    }
}
