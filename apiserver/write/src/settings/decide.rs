//! Decides the cluster's settings when an API server starts. No I/O.
//!
//! A flag that the operator set explicitly changes the cluster's setting, and a default never does. For the address
//! ranges, the addresses in use count too: a wrong flag on one server must not cut off the nodes.

use std::{collections::BTreeMap, net::Ipv4Addr};

use minipod_proto::cidr;

use super::{ClusterCidr, ConfiguredSettings, ServiceRange, Setting, Settings};

/// The prefix length that is assumed for a range of which only the lowest address is known.
const USUAL_BITS: u32 = 16;

/// The addresses that the cluster has allocated.
#[derive(Debug, Default)]
pub struct AddressesInUse {
    /// The pod subnet of each node.
    pub parts: Vec<NodeSubnet>,
    /// The cluster IP of the Service `kubernetes`.
    pub api_address: Option<Ipv4Addr>,
    /// The cluster IPs of all other Services.
    pub services: Vec<Ipv4Addr>,
}

/// A node's subnet of the pod address range.
#[derive(Debug)]
pub struct NodeSubnet {
    /// The node's `spec.podCIDR`.
    pub range: String,
    /// The index under which the datastore has reserved the subnet.
    pub index: u32,
}

impl NodeSubnet {
    /// Whether the subnet has the same index in `pods`. With another index, a second node could get the same addresses.
    fn fits(&self, pods: ClusterCidr) -> bool {
        pods.index(&self.range) == Some(self.index)
    }

    /// The lowest address of the range from which the subnet was taken, and the subnet's prefix length.
    fn origin(&self) -> Option<(u32, u32)> {
        let part = cidr::parse_v4(&self.range).filter(|part| (8..=28).contains(&part.prefix_len()))?;
        let offset = self.index.checked_mul(1_u32 << (32 - part.prefix_len()))?;
        Some((part.addr().to_bits().checked_sub(offset)?, part.prefix_len().into()))
    }
}

/// The cluster's settings after the start of a server with the command line `own`. `stored` is `None` if the cluster
/// has stored none.
#[must_use]
pub fn decide(
    stored: Option<&ConfiguredSettings>,
    own: &ConfiguredSettings,
    in_use: &AddressesInUse,
) -> ConfiguredSettings {
    let before = stored.cloned().unwrap_or_else(|| inferred(in_use));
    let pods = proposed_pods(&before, own).filter(|pods| may_replace_pods(&before, *pods, in_use));
    let with_services = |pods| Some((pods, services_beside(pods, &before, own, in_use)?));
    let ranges = pods.and_then(with_services).or_else(|| with_services(before.values.pods));
    let (pods, services) = ranges.unwrap_or((before.values.pods, before.values.services));
    let source = |setting| if own.names(setting) { own.values } else { before.values };
    let values = Settings {
        pods,
        services,
        pod_security: source(Setting::PodSecurity).pod_security,
        has_controllers: source(Setting::Controllers).has_controllers,
    };
    let accepted = own.named.iter().filter(|setting| values.flag(**setting) == own.values.flag(**setting));
    ConfiguredSettings { values, named: before.named.iter().chain(accepted).copied().collect() }
}

/// The pod CIDR after applying the explicitly set flags. `None` if the result is invalid.
fn proposed_pods(before: &ConfiguredSettings, own: &ConfiguredSettings) -> Option<ClusterCidr> {
    let source = |setting| if own.names(setting) { own.values.pods } else { before.values.pods };
    source(Setting::ClusterCidr).with_node_bits(source(Setting::NodeCidrMaskSize).node_bits()).ok()
}

fn may_replace_pods(before: &ConfiguredSettings, new: ClusterCidr, in_use: &AddressesInUse) -> bool {
    let old = before.values.pods;
    let fitting = |pods| in_use.parts.iter().filter(|part| part.fits(pods)).count();
    let keeps_all = in_use.parts.iter().all(|part| part.fits(new) || !part.fits(old));
    // Servers with conflicting flags have allocated subnets from both ranges. The operator has explicitly chosen only
    // the new one.
    let (base, bits) = new.network();
    let beats_default = !before.names(Setting::ClusterCidr) && !old.overlaps(base, bits) && fitting(new) > 0;
    // An additional ServiceCIDR may have supplied addresses outside the main Service CIDR.
    let takes_service = in_use.services.iter().any(|address| new.contains(*address) && !old.contains(*address));
    (keeps_all && !takes_service) || beats_default || fitting(new) > fitting(old)
}

/// The Service CIDR for a cluster with the pod CIDR `pods`. `None` if the current range overlaps `pods`, and must stay.
fn services_beside(
    pods: ClusterCidr,
    before: &ConfiguredSettings,
    own: &ConfiguredSettings,
    in_use: &AddressesInUse,
) -> Option<ServiceRange> {
    let old = before.values.services;
    let new = own.values.services;
    let is_old_named = before.names(Setting::ServiceCidr);
    let keeps_all = in_use.services.iter().all(|address| new.contains(*address) || !old.contains(*address));
    let is_free = !new.overlaps(pods) && !in_use.services.contains(&new.api_address());
    if own.names(Setting::ServiceCidr) && is_free && (keeps_all || !is_old_named) {
        return Some(new);
    }
    if !old.overlaps(pods) {
        return Some(old);
    }

    let is_used = in_use.services.iter().any(|address| old.contains(*address));
    (!is_old_named && !is_used).then(|| ServiceRange::default_not_overlapping(pods))
}

/// The settings of a cluster that has stored none: the ranges of its nodes and Services, and otherwise the defaults.
fn inferred(in_use: &AddressesInUse) -> ConfiguredSettings {
    let pods = inferred_pods(&in_use.parts).unwrap_or_default();
    let services = in_use.api_address.and_then(|address| {
        let base = address.to_bits().checked_sub(1)?;
        format!("{}/{}", Ipv4Addr::from_bits(base), aligned(base, USUAL_BITS)).parse::<ServiceRange>().ok()
    });
    let services =
        services.filter(|range| !range.overlaps(pods)).unwrap_or(ServiceRange::default_not_overlapping(pods));
    ConfiguredSettings { values: Settings { pods, services, ..Settings::default() }, ..ConfiguredSettings::default() }
}

/// The range from which most nodes have their subnets. In a tie the default range loses, because somebody has chosen
/// the other one.
fn inferred_pods(parts: &[NodeSubnet]) -> Option<ClusterCidr> {
    let mut indices: BTreeMap<(u32, u32), Vec<u32>> = BTreeMap::new();
    for part in parts {
        if let Some(origin) = part.origin() {
            indices.entry(origin).or_default().push(part.index);
        }
    }

    let (default_base, _) = ClusterCidr::default().network();
    let most = indices.into_iter().max_by_key(|((base, _), indices)| (indices.len(), *base != default_base));
    let ((base, node_bits), indices) = most?;
    let index_bits = 32 - indices.into_iter().max()?.leading_zeros();
    let bits = aligned(base, USUAL_BITS.min(node_bits.checked_sub(index_bits)?));
    format!("{}/{bits}", Ipv4Addr::from_bits(base)).parse::<ClusterCidr>().ok()?.with_node_bits(node_bits).ok()
}

/// The shortest prefix length, at least `bits`, for which `base` is a network address.
fn aligned(base: u32, bits: u32) -> u32 {
    bits.max(32 - base.trailing_zeros())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads a command line such as `cluster-cidr=10.99.0.0/16 controllers=none`.
    fn command_line(text: &str) -> ConfiguredSettings {
        let mut own = ConfiguredSettings::default();
        for (name, value) in text.split_whitespace().filter_map(|word| word.split_once('=')) {
            let setting = Setting::ALL.into_iter().find(|setting| setting.name() == name).expect(name);
            let values = &mut own.values;
            match setting {
                Setting::ClusterCidr => values.pods = value.parse().expect(value),
                Setting::NodeCidrMaskSize => {
                    values.pods = values.pods.with_node_bits(value.parse().expect(value)).expect(value);
                }
                Setting::ServiceCidr => values.services = value.parse().expect(value),
                Setting::PodSecurity => values.pod_security = value.parse().expect(value),
                Setting::Controllers => values.has_controllers = value == "all",
            }
            own.named.insert(setting);
        }

        own
    }

    /// Reads words such as `3:10.99.3.0/24` (a node's subnet with its index), `api:10.43.0.1` and `svc:10.43.7.7`.
    fn in_use(text: &str) -> AddressesInUse {
        let mut in_use = AddressesInUse::default();
        for word in text.split_whitespace() {
            match word.split_once(':').expect(word) {
                ("api", address) => in_use.api_address = Some(address.parse().expect(word)),
                ("svc", address) => in_use.services.push(address.parse().expect(word)),
                (index, range) => {
                    in_use.parts.push(NodeSubnet { range: range.into(), index: index.parse().expect(word) })
                }
            }
        }

        in_use
    }

    const ONE_OUTSIDE: &str = "0:10.99.0.0/24 1:10.99.1.0/24 2:10.42.2.0/24";
    const TWO_OUTSIDE: &str = "0:10.99.0.0/24 1:10.42.1.0/24 2:10.42.2.0/24";
    const DEFAULT_NODES: &str = "0:10.42.0.0/24 1:10.42.1.0/24";

    #[test]
    fn servers_start_one_after_the_other() {
        // Each row has the addresses in use, the command lines with `|` between them, and the final settings that
        // differ from the defaults.
        for (used, starts, expected) in [
            ("", "", ""),
            (
                "",
                "cluster-cidr=10.99.0.0/16 pod-security=baseline |",
                "cluster-cidr=10.99.0.0/16 pod-security=baseline",
            ),
            ("", "| cluster-cidr=10.0.0.0/8 |", "cluster-cidr=10.0.0.0/8 service-cidr=172.30.0.0/16"),
            ("", "controllers=none |", "controllers=none"),
            ("", "controllers=none pod-security=restricted | controllers=all pod-security=privileged", ""),
            (
                "",
                "node-cidr-mask-size=21 | cluster-cidr=10.9.0.0/16",
                "cluster-cidr=10.9.0.0/16 node-cidr-mask-size=21",
            ),
            ("", "service-cidr=10.96.0.0/12 | cluster-cidr=10.99.0.0/16", "service-cidr=10.96.0.0/12"),
            // A range may grow, but must keep the nodes' subnets and their indexes.
            (DEFAULT_NODES, "| cluster-cidr=10.99.0.0/16", ""),
            (DEFAULT_NODES, "cluster-cidr=10.99.0.0/16", ""),
            (DEFAULT_NODES, "| cluster-cidr=10.42.0.0/24", ""),
            (DEFAULT_NODES, "| cluster-cidr=10.40.0.0/14", ""),
            (DEFAULT_NODES, "| node-cidr-mask-size=25", ""),
            (DEFAULT_NODES, "| cluster-cidr=10.42.0.0/15", "cluster-cidr=10.42.0.0/15 service-cidr=172.30.0.0/16"),
            ("svc:10.43.7.7", "| cluster-cidr=10.42.0.0/15", ""),
            ("svc:10.99.7.7", "| cluster-cidr=10.99.0.0/16", ""),
            // Servers with conflicting flags, in both start orders.
            (ONE_OUTSIDE, "", "cluster-cidr=10.99.0.0/16"),
            (ONE_OUTSIDE, "| cluster-cidr=10.99.0.0/20", "cluster-cidr=10.99.0.0/20"),
            (TWO_OUTSIDE, "| cluster-cidr=10.99.0.0/16 |", "cluster-cidr=10.99.0.0/16"),
            (TWO_OUTSIDE, "cluster-cidr=10.99.0.0/16 |", "cluster-cidr=10.99.0.0/16"),
            (TWO_OUTSIDE, "cluster-cidr=10.42.0.0/16 | cluster-cidr=10.99.0.0/16", ""),
            (TWO_OUTSIDE, "cluster-cidr=10.99.0.0/16 | cluster-cidr=10.42.0.0/16", ""),
            (
                "0:10.7.0.0/24 1:10.8.1.0/24",
                "cluster-cidr=10.7.0.0/16 | cluster-cidr=10.8.0.0/16",
                "cluster-cidr=10.7.0.0/16",
            ),
            // A backup without settings, and a server without flags.
            ("0:10.7.0.0/24 1:10.42.1.0/24", "", "cluster-cidr=10.7.0.0/16"),
            ("1:192.168.129.0/24", "", "cluster-cidr=192.168.128.0/17"),
            ("300:10.1.44.0/24", "", "cluster-cidr=10.0.0.0/15"),
            ("3:10.9.24.0/21", "", "cluster-cidr=10.9.0.0/16 node-cidr-mask-size=21"),
            ("9:0.0.1.0/24 0:nonsense 4000000000:10.0.0.0/24 0:10.0.0.0/0 api:0.0.0.0", "", ""),
            ("api:10.96.0.1", "", "service-cidr=10.96.0.0/16"),
            ("api:10.96.0.17", "", "service-cidr=10.96.0.16/28"),
            ("api:10.43.0.1 svc:10.43.7.7", "| service-cidr=10.96.0.0/12 |", "service-cidr=10.96.0.0/12"),
            // The API needs the first address.
            ("svc:10.43.7.1", "| service-cidr=10.43.7.0/24", ""),
            ("svc:10.96.7.7", "service-cidr=10.96.0.0/16 | service-cidr=10.97.0.0/16", "service-cidr=10.96.0.0/16"),
            ("svc:10.96.7.7", "service-cidr=10.96.0.0/16 | service-cidr=10.96.0.0/12", "service-cidr=10.96.0.0/12"),
        ] {
            let mut stored = None;
            for own in starts.split('|').map(command_line) {
                let chosen = decide(stored.as_ref(), &own, &in_use(used));
                assert_eq!(decide(Some(&chosen), &own, &in_use(used)), chosen, "a restart changes nothing: {starts}");
                assert_eq!(ConfiguredSettings::decode(&chosen.encode()).expect("a record"), chosen);
                stored = Some(chosen);
            }
            assert_eq!(stored.expect("settings").values, command_line(expected).values, "{used}: {starts}");
        }
    }
}
