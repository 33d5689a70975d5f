//! Determines which ServiceCIDRs cluster IPs may be allocated from.

use std::net::Ipv4Addr;

use minipod_proto::{
    cidr::{self, Ipv4Net},
    v1::ObjectMeta,
};

use crate::ServiceCIDR;

/// The name of the ServiceCIDR that shows the cluster's `--service-cidr`.
pub const DEFAULT_SERVICE_CIDR: &str = "kubernetes";

/// Reserved ranges: "this host", loopback, link-local and multicast.
const SPECIAL: [Ipv4Net; 4] = [
    Ipv4Net::new_assert(Ipv4Addr::UNSPECIFIED, 8),
    Ipv4Net::new_assert(Ipv4Addr::new(127, 0, 0, 0), 8),
    Ipv4Net::new_assert(Ipv4Addr::new(169, 254, 0, 0), 16),
    Ipv4Net::new_assert(Ipv4Addr::new(224, 0, 0, 0), 4),
];

/// Whether a ServiceCIDR is an *additional range*: any but [`DEFAULT_SERVICE_CIDR`], which only mirrors the cluster's
/// setting.
#[must_use]
pub fn is_additional(meta: &ObjectMeta) -> bool {
    meta.name != DEFAULT_SERVICE_CIDR
}

/// The IPv4 network of an additional range. `pods` is the cluster's pod CIDR.
///
/// # Errors
/// The reason why Services get no address from the ServiceCIDR.
pub fn usable_network(range: &ServiceCIDR, pods: Ipv4Net) -> Result<Ipv4Net, String> {
    let Some(network) = range.spec.cidrs.iter().find_map(|text| cidr::parse_v4(text)).map(|found| found.trunc()) else {
        return Err("spec.cidrs: want a range of IPv4, because this cluster has no IPv6".to_owned());
    };
    let overlaps = |other: &Ipv4Net| other.contains(&network) || network.contains(other);
    let wanted = if !(8..=30).contains(&network.prefix_len()) {
        "a prefix of 8 to 30 bits".to_owned()
    } else if overlaps(&pods) {
        format!("a range outside of {pods}, the range of pods")
    } else if let Some(special) = SPECIAL.into_iter().find(overlaps) {
        format!("a range outside of {special}, whose addresses have a special meaning")
    } else {
        return Ok(network);
    };
    Err(format!("spec.cidrs: found {network}: want {wanted}"))
}
