//! The *plan* is the file from which the virtual IP (VIP) daemon reads its configuration: the API server's VIP list,
//! without the VIPs of Services that this node cannot serve. While the agent is connected to an API server, it keeps
//! touching the file, so the daemon knows how stale the plan is.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::net::Ipv4Addr;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::time::SystemTime;

use minipod_fs::replace::{Fsync, ReadableBy, replace};
use minipod_proto::v1::MovingAddresses;
use prost::Message as _;

use crate::net::virtual_ip::{Freshness, Penalty};

const FILE: &str = "plan";
/// If the file is not touched for longer than this, the agent counts as disconnected from the API servers.
const GAP_MS: u64 = 5_000;
/// How long the agent must be connected for the node to count as current, or disconnected for it to count as outdated.
/// This is longer than agents need to notice that an API server has gone down or come up. Current nodes take over the
/// VIPs of outdated ones.
const SETTLE_MS: u64 = 30_000;

/// All VIPs (`MovingAddresses` in the API) in a list or a plan.
pub(super) fn all(list: &MovingAddresses) -> impl Iterator<Item = Ipv4Addr> {
    list.of_services.values().chain(of_gateway(list)).chain([&list.of_api]).filter_map(|address| address.parse().ok())
}

fn of_gateway(list: &MovingAddresses) -> impl Iterator<Item = &String> {
    list.of_classes.iter().chain([&list.of_gateway])
}

/// The VIPs at which this node can serve something. `gateway_ports` is the number of ports on which its gateway
/// (ingress proxy) listens.
pub(super) fn served(
    plan: &MovingAddresses,
    node: &str,
    gateway_ports: usize,
    is_api_ready: bool,
) -> BTreeMap<Ipv4Addr, Penalty> {
    let is_avoided = plan.spared_nodes.iter().any(|name| name == node);
    let mut unserved: BTreeMap<&String, usize> = BTreeMap::new();
    plan.unserved.iter().for_each(|address| *unserved.entry(address).or_default() += 1);
    let evaluate = |address: &String| {
        let needed_ports: usize = if of_gateway(plan).any(|own| own == address) { 2 } else { 0 };
        let unserved = unserved.get(address).copied().unwrap_or(0);
        Some((address.parse().ok()?, Penalty::new(needed_ports.saturating_sub(gateway_ports), unserved, is_avoided)))
    };
    let of_programs = of_gateway(plan).filter(|_| gateway_ports > 0).chain(is_api_ready.then_some(&plan.of_api));
    plan.of_services.values().chain(of_programs).filter_map(evaluate).collect()
}

pub(super) fn read(dir: &Path) -> Option<MovingAddresses> {
    MovingAddresses::decode(fs::read(dir.join(FILE)).ok()?.as_slice()).ok()
}

/// Only root may enter the directory, because the plan contains the secret key for the election heartbeats.
pub(super) fn write(dir: &Path, plan: &MovingAddresses, is_connected: bool) -> io::Result<()> {
    let path = dir.join(FILE);
    if read(dir).as_ref() == Some(plan) {
        return if is_connected { File::open(path)?.set_modified(SystemTime::now()) } else { Ok(()) };
    }
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    replace(&path, &path.with_extension("new"), &plan.encode_to_vec(), ReadableBy::Umask, Fsync::Nothing)
}

/// The file's modification time. Only its changes count, so the wall clock may be wrong.
pub(super) fn stamp(dir: &Path) -> Option<SystemTime> {
    fs::metadata(dir.join(FILE)).and_then(|file| file.modified()).ok()
}

/// Tracks the agent's connection to the API servers through changes of the [`stamp`].
pub(super) struct ContactTracker {
    stamp: Option<SystemTime>,
    /// When the file was first and last touched during the agent's latest connection.
    began_ms: u64,
    seen_ms: u64,
}

impl ContactTracker {
    pub fn new(now_ms: u64) -> ContactTracker {
        ContactTracker { stamp: None, began_ms: now_ms, seen_ms: now_ms }
    }

    pub fn freshness(&mut self, stamp: Option<SystemTime>, now_ms: u64) -> Freshness {
        if std::mem::replace(&mut self.stamp, stamp) != stamp {
            if now_ms > self.seen_ms + GAP_MS {
                self.began_ms = now_ms;
            }
            self.seen_ms = now_ms;
        }

        if now_ms >= self.seen_ms + SETTLE_MS {
            Freshness::Outdated
        } else if now_ms <= self.seen_ms + GAP_MS && self.seen_ms >= self.began_ms + SETTLE_MS {
            Freshness::Current
        } else {
            Freshness::Unsettled
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_node_is_unsettled_between_current_and_outdated() {
        let mut contact = ContactTracker::new(0);
        let mut stamp = None;
        let mut changes = vec![(0, Freshness::Unsettled)];
        for second in 0..200 {
            if !(50..100).contains(&second) {
                // The clock runs backwards.
                stamp = Some(SystemTime::UNIX_EPOCH + Duration::from_secs(1_000 - second));
            }
            let freshness = contact.freshness(stamp, second * 1_000);
            if changes.last().is_some_and(|(_, last)| *last != freshness) {
                changes.push((second, freshness));
            }
        }

        use Freshness::{Current, Outdated, Unsettled};
        let want = [(0, Unsettled), (30, Current), (55, Unsettled), (79, Outdated), (100, Unsettled), (130, Current)];
        assert_eq!(changes, want);
    }

    #[test]
    fn a_node_reports_its_unmet_requirements_for_each_virtual_ip() {
        let ip = |last: u8| format!("192.0.2.{last}");
        let plan = MovingAddresses {
            of_gateway: ip(1),
            of_classes: vec![ip(2)],
            of_services: [("git/ssh".into(), ip(1)), ("dns/tcp".into(), ip(3))].into(),
            unserved: vec![ip(3), ip(4)],
            spared_nodes: vec!["b".into()],
            ..MovingAddresses::default()
        };

        for (node, ports, want) in [
            ("a", 2, &[(1, 0, 0), (2, 0, 0), (3, 0, 1)][..]),
            ("b", 1, &[(1, 1, 0), (2, 1, 0), (3, 0, 1)]),
            ("a", 0, &[(1, 2, 0), (3, 0, 1)]),
        ] {
            let entry =
                |&(last, ports, unserved)| (Ipv4Addr::new(192, 0, 2, last), Penalty::new(ports, unserved, node == "b"));
            assert_eq!(served(&plan, node, ports, false), want.iter().map(entry).collect(), "{node} {ports}");
        }
    }
}
