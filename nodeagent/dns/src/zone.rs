//! The DNS records for Services and pods, as in Kubernetes.
//!
//! | name, below the cluster's domain | records |
//! |---|---|
//! | `SERVICE.NAMESPACE.svc` | the cluster IP, the ready endpoints of a headless Service, or the external name |
//! | `HOST.SERVICE.NAMESPACE.svc` | a ready endpoint of the Service, by its hostname or its address with hyphens |
//! | `_PORT._tcp.SERVICE.NAMESPACE.svc` | SRV |
//! | `10-42-0-5.NAMESPACE.pod` | that address |
//!
//! Cluster IPs, and the endpoints of Services that are headless or forward all ports, also have PTR records for reverse
//! lookups. The pods of Compose projects resolve short names first.
//!
//! The parents of these names exist too, without records. If the server answered `NXDomain` for a parent, a resolver
//! could conclude that no name below it exists (RFC 8020).

use std::{
    collections::{BTreeSet, HashMap},
    net::Ipv4Addr,
};

use hickory_proto::rr::{
    Name, RData,
    rdata::{CNAME, PTR, SOA, SRV},
};
use minipod_proto::v1::ServiceRoute;

use crate::{CLUSTER_DOMAIN, clients::Client, short_names::ShortNameIndex};

/// How long a client may cache a record, or a negative response, in seconds.
pub const TTL_S: u32 = 5;

/// The records of the cluster. All names are in lower case and lack the trailing dot.
#[derive(Default)]
pub(crate) struct Zone {
    /// The Services that have a name, by namespace and name.
    namespaces: HashMap<String, HashMap<String, ServiceNames>>,
    /// The hosts of each reverse name. Several headless Services may have the same endpoint.
    hosts: HashMap<String, Vec<Name>>,
    short_names: ShortNameIndex,
}

/// What a name means for the pod of a Compose project.
pub(crate) enum ShortLookup {
    /// It is a short name with these records.
    Records(Vec<RData>),
    /// It is the name of a service that is stopped or on another network.
    Missing,
    /// It means the same as for any other client.
    Unknown,
}

/// The names of one Service.
#[derive(Default)]
struct ServiceNames {
    records: HashMap<String, Vec<RData>>,
    has_cluster_ip: bool,
    /// Each reverse name with its host.
    pointers: Vec<(String, Name)>,
    /// The ready endpoints behind a cluster IP, each with its hostname. Few clients look up their names, so they get no
    /// records, which would take ten times the memory.
    endpoints: Vec<(Ipv4Addr, Box<str>)>,
}

fn ipv4_address(record: &RData) -> Option<Ipv4Addr> {
    if let RData::A(address) = record { Some(address.0) } else { None }
}

fn fully_qualified(name: &str) -> Option<Name> {
    Name::from_ascii(format!("{}.", name.trim_end_matches('.'))).ok()
}

/// Whether a name is in the cluster's domain. The server never forwards queries for such names.
pub(crate) fn is_cluster_name(name: &str) -> bool {
    name.strip_suffix(CLUSTER_DOMAIN).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

/// The name and the SOA record of the zone that contains `name`. The record's last field is the negative caching TTL
/// (RFC 2308). The other fields are for secondary servers, and there are none.
pub(crate) fn authority(name: &str) -> Option<(Name, RData)> {
    let zone = fully_qualified(if is_cluster_name(name) { CLUSTER_DOMAIN } else { "in-addr.arpa" })?;
    let server = fully_qualified(&format!("ns.dns.{CLUSTER_DOMAIN}"))?;
    let contact = fully_qualified(&format!("hostmaster.{CLUSTER_DOMAIN}"))?;
    Some((zone, RData::SOA(SOA::new(server, contact, 1, 7_200, 1_800, 86_400, TTL_S))))
}

impl Zone {
    /// Adds a Service, or replaces the one with its key. The cost depends on the size of this Service alone.
    pub fn set(&mut self, service: &ServiceRoute) {
        self.remove(&service.key);
        self.short_names.add(service);
        let Some((namespace, name)) = service.key.split_once('/') else { return };
        let names = ServiceNames::of(service, &format!("{name}.{namespace}.svc.{CLUSTER_DOMAIN}"));
        if names.records.is_empty() || service.is_stopped {
            return;
        }
        for (reverse, host) in &names.pointers {
            self.hosts.entry(reverse.clone()).or_default().push(host.clone());
        }

        self.namespaces.entry(namespace.to_owned()).or_default().insert(name.to_owned(), names);
    }

    /// Removes the Service with the key `NAMESPACE/NAME`, if the zone has it.
    pub fn remove(&mut self, key: &str) {
        self.short_names.remove(key);
        let Some((namespace, name)) = key.split_once('/') else { return };
        let Some(services) = self.namespaces.get_mut(namespace) else { return };
        let Some(names) = services.remove(name) else { return };
        if services.is_empty() {
            self.namespaces.remove(namespace);
        }

        for (reverse, host) in names.pointers {
            let Some(hosts) = self.hosts.get_mut(&reverse) else { continue };
            hosts.retain(|other| *other != host);
            if hosts.is_empty() {
                self.hosts.remove(&reverse);
            }
        }
    }

    /// Looks up a name, with or without the client's search domain, among the short names. The client's own namespace
    /// comes first, even if its service is stopped: another project's `db` must never take the place of its own.
    pub fn find_short(&self, client: &Client, name: &str) -> ShortLookup {
        let domain = format!(".{}.svc.{CLUSTER_DOMAIN}", client.namespace);
        let short = match name.strip_suffix(&domain) {
            Some(short) => short,
            None if is_cluster_name(name) => return ShortLookup::Unknown,
            None => name,
        };

        if let Some(services) = self.short_names.own(client, short) {
            // An alias on another network must not hide a public name.
            if services.is_empty() && short == name {
                return ShortLookup::Unknown;
            }
            return self.addresses_for(client, &client.namespace, &services);
        }

        // A Service from a manifest has only its own name.
        if !short.contains('.')
            && let Some(records) = self.find(&format!("{short}{domain}"))
        {
            return ShortLookup::Records(records);
        }

        match self.short_names.foreign(client, short) {
            Some((namespace, services)) => self.addresses_for(client, namespace, &services),
            None => ShortLookup::Unknown,
        }
    }

    /// A pod finds itself under its own names even before it is ready, and does not go through its cluster IP.
    fn addresses_for(&self, client: &Client, namespace: &str, services: &BTreeSet<&str>) -> ShortLookup {
        let mut addresses = BTreeSet::new();
        for service in services {
            let is_own = namespace == client.namespace && client.belongs_to(service);
            if is_own {
                addresses.insert(client.address);
            }

            let Some(names) = self.namespaces.get(namespace).and_then(|all| all.get(*service)) else { continue };
            if !(is_own && names.has_cluster_ip) {
                let records = names.records.get(&format!("{service}.{namespace}.svc.{CLUSTER_DOMAIN}"));
                addresses.extend(records.into_iter().flatten().filter_map(ipv4_address));
            }
        }

        if addresses.is_empty() {
            return ShortLookup::Missing;
        }
        ShortLookup::Records(addresses.into_iter().map(|address| RData::A(address.into())).collect())
    }

    /// All records of a name; `None` if the zone has no such name.
    pub fn find(&self, name: &str) -> Option<Vec<RData>> {
        if !is_cluster_name(name) {
            return Some(self.hosts.get(name)?.iter().map(|host| RData::PTR(PTR(host.clone()))).collect());
        }

        let labels: Vec<&str> = name.strip_suffix(CLUSTER_DOMAIN)?.split_terminator('.').collect();
        match labels[..] {
            [] => Some(vec![authority(name)?.1]),
            ["svc" | "pod"] | [_, "pod"] => Some(Vec::new()),
            [address, _, "pod"] => Some(vec![RData::A(address.replace('-', ".").parse::<Ipv4Addr>().ok()?.into())]),
            [namespace, "svc"] => self.namespaces.contains_key(namespace).then(Vec::new),
            // Compose files use host names such as `my_db`, which are not valid Service names.
            [service, namespace, "svc"] if service.contains('_') => {
                self.find(&format!("{}.{namespace}.svc.{CLUSTER_DOMAIN}", service.replace('_', "-")))
            }
            [ref below @ .., service, namespace, "svc"] => {
                let names = self.namespaces.get(namespace)?.get(service)?;
                names.records.get(name).cloned().or_else(|| names.endpoint(below))
            }
            _ => None,
        }
    }
}

impl ServiceNames {
    /// `own` is the Service's DNS name.
    fn of(service: &ServiceRoute, own: &str) -> Self {
        let mut names = Self::default();
        if let Ok(ip) = service.cluster_ip.parse() {
            names.has_cluster_ip = true;
            names.add_host(own, ip);
            names.add_ports(service, own, own, service.ports.iter().map(|port| port.port));
            let ready = service.endpoints.iter().filter(|endpoint| !endpoint.is_ending);
            names.endpoints = ready.filter_map(|it| Some((it.ip.parse().ok()?, it.hostname.as_str().into()))).collect();
            if service.forwards_all_ports {
                for (pod, _) in names.endpoints.clone() {
                    names.add_host(&format!("{}.{own}", pod.to_string().replace('.', "-")), pod);
                }
            }
        } else if service.cluster_ip.is_empty() {
            // An IP address cannot be resolved as a name, so it becomes an address record, as in CoreDNS.
            if let Ok(ip) = service.external_name.parse::<Ipv4Addr>() {
                names.add(own, RData::A(ip.into()));
            } else if let Some(target) = fully_qualified(&service.external_name) {
                names.add(own, RData::CNAME(CNAME(target)));
            }
        } else {
            for endpoint in service.endpoints.iter().filter(|endpoint| !endpoint.is_ending) {
                let Ok(ip) = endpoint.ip.parse::<Ipv4Addr>() else { continue };
                let label = match endpoint.hostname.as_str() {
                    "" => endpoint.ip.replace('.', "-"),
                    hostname => hostname.to_owned(),
                };
                let host = format!("{label}.{own}");
                names.add(own, RData::A(ip.into()));
                names.add_host(&host, ip);
                names.add_ports(service, own, &host, endpoint.ports.iter().copied());
            }
        }

        names
    }

    /// The records of an endpoint behind the cluster IP. `labels` come before the Service's DNS name.
    fn endpoint(&self, labels: &[&str]) -> Option<Vec<RData>> {
        let [label] = *labels else { return None };
        let address = label.replace('-', ".").parse::<Ipv4Addr>().ok();
        let named = self.endpoints.iter().filter(|(ip, hostname)| Some(*ip) == address || **hostname == *label);
        let addresses: BTreeSet<Ipv4Addr> = named.map(|(ip, _)| *ip).collect();
        (!addresses.is_empty()).then(|| addresses.into_iter().map(|ip| RData::A(ip.into())).collect())
    }

    fn add(&mut self, name: &str, record: RData) {
        self.records.entry(name.to_owned()).or_default().push(record);
    }

    fn add_host(&mut self, name: &str, ip: Ipv4Addr) {
        let [a, b, c, d] = ip.octets();
        self.add(name, RData::A(ip.into()));
        if let Some(host) = fully_qualified(name) {
            self.pointers.push((format!("{d}.{c}.{b}.{a}.in-addr.arpa"), host));
        }
    }

    /// Adds the SRV records that point to `host`. `own` is the Service's DNS name. `numbers` has the port number on
    /// `host` for each of the Service's ports, in order.
    fn add_ports(&mut self, service: &ServiceRoute, own: &str, host: &str, numbers: impl Iterator<Item = u32>) {
        let Some(host) = fully_qualified(host) else { return };
        for (port, number) in service.ports.iter().zip(numbers) {
            let Ok(number @ 1..) = u16::try_from(number) else { continue };
            let record = RData::SRV(SRV::new(0, 100, number, host.clone()));
            self.add(own, record.clone());
            if !port.name.is_empty() {
                let protocol = format!("_{}.{own}", port.protocol.to_ascii_lowercase());
                self.add(&format!("_{}.{protocol}", port.name), record);
                self.records.entry(protocol).or_default();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::service_route::Endpoint;

    use super::*;

    #[test]
    fn a_change_leaves_nothing_of_the_former_service() {
        let headless = |key: &str, ip: &str| ServiceRoute {
            key: key.into(),
            cluster_ip: "None".into(),
            endpoints: vec![Endpoint { ip: ip.into(), ..Endpoint::default() }],
            ..ServiceRoute::default()
        };

        let count = |zone: &Zone, name: &str| zone.find(name).map(|records| records.len());
        let mut zone = Zone::default();
        zone.set(&headless("n/a", "10.42.0.1"));
        zone.set(&headless("n/b", "10.42.0.1"));
        assert_eq!(count(&zone, "1.0.42.10.in-addr.arpa"), Some(2));

        zone.set(&headless("n/a", "10.42.0.2"));
        assert_eq!(count(&zone, "1.0.42.10.in-addr.arpa"), Some(1));
        assert_eq!(count(&zone, "10-42-0-1.a.n.svc.cluster.local"), None);
        assert_eq!(count(&zone, "10-42-0-2.a.n.svc.cluster.local"), Some(1));

        zone.remove("n/a");
        assert_eq!(count(&zone, "n.svc.cluster.local"), Some(0));
        zone.remove("n/b");
        assert!(zone.namespaces.is_empty() && zone.hosts.is_empty());
    }
}
