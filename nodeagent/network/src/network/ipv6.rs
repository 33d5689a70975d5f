//! The methods of [`Network`] for the pods' outgoing IPv6 connections.

use std::net::Ipv6Addr;
use std::sync::{MutexGuard, PoisonError};

use minipod_proto::ipv6_egress::Ipv6Egress;

use super::{Network, POD_IFNAME, Shared};
use crate::ipv6::{Ipv6Report, PodIpv6};
use crate::{NetError, Netns, PolicyPlan};

impl Network {
    /// Applies the cluster's setting. Call it every few seconds, because the result depends on the machine's default
    /// routes, and the call also restores deleted rules.
    pub fn set_ipv6_egress(&self, setting: Ipv6Egress) -> Ipv6Report {
        self.shared.ipv6_of_live_pods().follow(setting)
    }

    /// Enforces the plan's NetworkPolicies for IPv6. No IPv6 connection can be opened before the first call, or while
    /// the rules cannot be loaded.
    pub fn set_ipv6_policies(&self, plan: &PolicyPlan) {
        self.shared.ipv6().set_policies(plan.ipv6());
    }

    /// Gives an attached pod an IPv6 address and a default route, if it had them before or the setting asks for them.
    ///
    /// # Errors
    /// An error from netlink. The pod's IPv4 is not affected.
    pub fn add_ipv6(&self, uid: &str, netns: &Netns) -> Result<Option<Ipv6Addr>, NetError> {
        let mut ipv6 = self.shared.ipv6_of_live_pods();
        if !ipv6.is_needed() {
            return Ok(None);
        }

        let Some(ipv4) = self.address(uid) else { return Ok(None) };
        ipv6.add_pod(uid, ipv4, netns, POD_IFNAME)
    }
}

impl Shared {
    pub(super) fn ipv6(&self) -> MutexGuard<'_, PodIpv6> {
        self.ipv6.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn ipv6_of_live_pods(&self) -> MutexGuard<'_, PodIpv6> {
        let mut ipv6 = self.ipv6();
        ipv6.retain_pods(|uid| self.lock().ipam.get(uid));
        ipv6
    }
}
