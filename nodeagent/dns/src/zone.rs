//! The records of the cluster's names, as in Kubernetes.
//!
//! | name, below the cluster's domain | records |
//! |---|---|
//! | `SERVICE.NAMESPACE.svc` | the cluster IP, the ready endpoints of a headless Service, or the external name |
//! | `HOST.SERVICE.NAMESPACE.svc` | an endpoint of a headless Service, by its hostname or its address with hyphens |
//! | `_PORT._tcp.SERVICE.NAMESPACE.svc` | SRV |
//! | `10-42-0-5.NAMESPACE.pod` | that address |
//!
//! Cluster IPs and the endpoints of headless Services also have PTR records for reverse lookups.

use std::{collections::HashMap, net::Ipv4Addr};

use hickory_proto::rr::{
    Name, RData,
    rdata::{CNAME, PTR, SRV},
};
use minipod_proto::v1::ServiceRoute;

use crate::CLUSTER_DOMAIN;

/// The records, by their name in lower case without the last dot.
pub(crate) struct Zone(HashMap<String, Vec<RData>>);

fn full(name: &str) -> Option<Name> {
    Name::from_ascii(format!("{}.", name.trim_end_matches('.'))).ok()
}

/// Whether a name is in the cluster's domain. The server never forwards queries for such names.
pub(crate) fn is_ours(name: &str) -> bool {
    name.strip_suffix(CLUSTER_DOMAIN).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

impl Zone {
    pub fn of(services: &[ServiceRoute]) -> Zone {
        let mut zone = Zone(HashMap::new());
        for service in services {
            let Some((namespace, name)) = service.key.split_once('/') else { continue };
            let own = format!("{name}.{namespace}.svc.{CLUSTER_DOMAIN}");
            if let Ok(ip) = service.cluster_ip.parse() {
                zone.add_host(&own, ip);
                zone.add_ports(service, &own, &own, service.ports.iter().map(|port| port.port));
            } else if service.cluster_ip.is_empty() {
                zone.add(own, full(&service.external_name).map(|name| RData::CNAME(CNAME(name))));
            } else {
                for endpoint in service.endpoints.iter().filter(|endpoint| !endpoint.is_ending) {
                    let Ok(ip) = endpoint.ip.parse::<Ipv4Addr>() else { continue };
                    let host = if endpoint.hostname.is_empty() {
                        endpoint.ip.replace('.', "-")
                    } else {
                        endpoint.hostname.clone()
                    };
                    let host = format!("{host}.{own}");
                    zone.add(own.clone(), Some(RData::A(ip.into())));
                    zone.add_host(&host, ip);
                    zone.add_ports(service, &own, &host, endpoint.ports.iter().copied());
                }
            }
        }
        zone
    }

    fn add(&mut self, name: String, record: Option<RData>) {
        record.into_iter().for_each(|record| self.0.entry(name.clone()).or_default().push(record));
    }

    fn add_host(&mut self, name: &str, ip: Ipv4Addr) {
        let [a, b, c, d] = ip.octets();
        self.add(name.to_owned(), Some(RData::A(ip.into())));
        self.add(format!("{d}.{c}.{b}.{a}.in-addr.arpa"), full(name).map(|name| RData::PTR(PTR(name))));
    }

    /// Adds the SRV records that point to `host`. `own` is the Service's DNS name. `numbers` has the port number on
    /// `host` for each of the Service's ports, in order.
    fn add_ports(&mut self, service: &ServiceRoute, own: &str, host: &str, numbers: impl Iterator<Item = u32>) {
        for (port, number) in service.ports.iter().zip(numbers).filter(|(_, number)| *number > 0) {
            let record = full(host)
                .zip(u16::try_from(number).ok())
                .map(|(host, number)| RData::SRV(SRV::new(0, 100, number, host)));
            self.add(own.to_owned(), record.clone());
            self.add(
                format!("_{}._{}.{own}", port.name, port.protocol.to_ascii_lowercase()),
                record.filter(|_| !port.name.is_empty()),
            );
        }
    }

    /// All records of a name; `None` if the zone has no such name.
    pub fn find(&self, name: &str) -> Option<Vec<RData>> {
        let of_pod = || {
            let (address, namespace) = name.strip_suffix(CLUSTER_DOMAIN)?.strip_suffix(".pod.")?.split_once('.')?;
            let ip = address.replace('-', ".").parse::<Ipv4Addr>().ok().filter(|_| !namespace.contains('.'))?;
            Some(vec![RData::A(ip.into())])
        };
        self.0.get(name).cloned().or_else(of_pod)
    }
}
