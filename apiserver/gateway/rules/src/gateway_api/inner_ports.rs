//! Allocates an *inner port* for each port of a Gateway: the target port on the per-node gateway proxies to which the
//! Gateway's Service forwards. The allocations are recorded in the ConfigMap [`minipod_routing::PORTS`], because a
//! tenant can edit its own Service.

use std::collections::{BTreeMap, HashSet};

use minipod_routing::gateway_api::INNER_PORTS;

use super::GatewayApiOutcome;

/// The maximum number of Gateway ports in a cluster. Their records fill half of a ConfigMap.
pub(super) const MAX_PORTS: usize = 10_000;
/// Holds one `UID PORT INNER` line per port.
const RECORDS_KEY: &str = "ports";
/// Holds the most recently allocated inner port.
const LAST_KEY: &str = "last";

/// The inner port allocations.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct InnerPorts {
    /// By the Gateway's uid and its port.
    given: BTreeMap<(String, u16), u16>,
    last: u16,
}

impl InnerPorts {
    /// Parses the ConfigMap's data. Drops invalid lines, and lines that repeat an inner port.
    #[must_use]
    pub fn read(data: &BTreeMap<String, String>) -> InnerPorts {
        let mut seen = HashSet::new();
        let record = |line: &str| {
            let [uid, port, inner] = line.split(' ').collect::<Vec<_>>()[..] else { return None };
            let key = (uid.to_owned(), port.parse().ok()?);
            Some((key, inner.parse().ok().filter(|inner: &u16| INNER_PORTS.contains(inner) && seen.insert(*inner))?))
        };
        InnerPorts {
            given: data.get(RECORDS_KEY).into_iter().flat_map(|text| text.lines()).filter_map(record).collect(),
            last: data.get(LAST_KEY).and_then(|text| text.parse().ok()).unwrap_or(0),
        }
    }

    /// Empty allocations, for a cluster that has lost its ConfigMap. `used` holds the ports that the Services still
    /// target.
    pub fn after(used: impl Iterator<Item = u16>) -> InnerPorts {
        InnerPorts { given: BTreeMap::new(), last: used.filter(|port| INNER_PORTS.contains(port)).max().unwrap_or(0) }
    }

    /// The ConfigMap's data.
    #[must_use]
    pub fn to_data(&self) -> BTreeMap<String, String> {
        let lines: Vec<String> =
            self.given.iter().map(|((uid, port), inner)| format!("{uid} {port} {inner}")).collect();
        [(RECORDS_KEY.to_owned(), lines.join("\n")), (LAST_KEY.to_owned(), self.last.to_string())].into()
    }

    pub(super) fn get(&self, uid: &str, port: u16) -> Option<u16> {
        self.given.get(&(uid.to_owned(), port)).copied()
    }

    /// Whether no port has a record.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.given.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.given.len() >= MAX_PORTS
    }

    /// The allocations that these Gateways need. Inner ports are allocated round-robin, so that a node with stale
    /// firewall rules does not send a deleted Gateway's clients to a new one.
    #[must_use]
    pub fn next(&self, outcome: &GatewayApiOutcome) -> InnerPorts {
        let wanted =
            outcome.gateways.values().flat_map(|it| it.ports().into_iter().map(|port| (it.uid.clone(), port.number)));
        let (old, new): (Vec<_>, Vec<_>) = wanted.partition(|key| self.given.contains_key(key));
        let mut next =
            InnerPorts { given: old.into_iter().map(|key| (key.clone(), self.given[&key])).collect(), ..*self };
        let used: HashSet<u16> = self.given.values().copied().collect();
        let circle = INNER_PORTS.filter(|port| *port > self.last).chain(INNER_PORTS.filter(|port| *port <= self.last));
        let capacity = MAX_PORTS.saturating_sub(next.given.len());
        for (key, inner) in new.into_iter().zip(circle.filter(|port| !used.contains(port))).take(capacity) {
            next.given.insert(key, inner);
            next.last = inner;
        }

        next
    }
}
