//! Reports where this node is, in the Node's `status.network`: its site, and all its addresses. From these the cluster
//! decides whether the node is public, and which Services it [publishes](minipod_proto::publishing).

use std::net::IpAddr;

use minipod_component_base::hash::fnv1a;
use minipod_proto::publishing::{MAX_MACHINE_ADDRESSES, is_public_address};
use minipod_proto::v1::NodeNetwork;

use crate::net::{machine_addresses, router_hardware_address};

/// How long a known site stays valid. Finding it reads all routes, and a node has one for each other node.
const SITE_LIFETIME_MS: u64 = 60_000;

/// The last known location of the machine.
#[derive(Debug)]
pub struct Location {
    bridge: String,
    addresses: Vec<IpAddr>,
    site: String,
    /// When to look for the site again, on the boot clock.
    site_due_ms: u64,
}

impl Location {
    /// `bridge` is the name of the pods' bridge. Reads nothing yet.
    #[must_use]
    pub fn new(bridge: &str) -> Self {
        Self { bridge: bridge.to_owned(), addresses: Vec::new(), site: String::new(), site_due_ms: 0 }
    }

    /// Reads the location and writes it into the status. What cannot be read keeps its last value.
    pub fn report(&mut self, status: &mut NodeNetwork, now_ms: u64) {
        match machine_addresses(&self.bridge) {
            Ok(addresses) => self.addresses = most_exposed(addresses.into_iter().collect()),
            Err(error) => tracing::debug!(%error, "the machine's addresses are not known"),
        }

        if now_ms >= self.site_due_ms
            && let Some(router) = router_hardware_address()
        {
            self.site = site_name(&router);
            self.site_due_ms = now_ms + SITE_LIFETIME_MS;
        }

        status.machine_addresses = self.addresses.iter().map(IpAddr::to_string).collect();
        status.detected_site.clone_from(&self.site);
    }
}

/// The addresses that fit into the status. Public ones come first, so that a public node is always known as such.
fn most_exposed(mut addresses: Vec<IpAddr>) -> Vec<IpAddr> {
    addresses.sort_by_key(|address| !is_public_address(*address));
    addresses.truncate(MAX_MACHINE_ADDRESSES);
    addresses
}

/// Services select sites by this name, so it must not change between releases.
fn site_name(router: &str) -> String {
    format!("lan-{:06x}", fnv1a(router.bytes()) & 0xff_ffff)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_site_is_stable() {
        assert_eq!(site_name("02:00:00:00:00:01"), "lan-4bf84c");
    }

    #[test]
    fn many_private_addresses_do_not_hide_a_public_one() {
        let public = IpAddr::from([203, 0, 113, 5]);
        let all = (0..100).map(|number| IpAddr::from([172, 17, number, 1])).chain([public]).collect();
        let reported = most_exposed(all);
        assert_eq!((reported.len(), reported[0]), (MAX_MACHINE_ADDRESSES, public));
    }
}
