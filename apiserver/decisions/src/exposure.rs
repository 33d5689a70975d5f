//! The ports that a Service requests outside its cluster IP (its *exposure*), and when it first requested them. If two
//! Services request the same port, the first one keeps it. The built-in LoadBalancer serves a Service on the nodes' own
//! addresses, or on a virtual IP from the cluster's *pool*.
//!
//! Most ports are requested when the Service is created. The API server records later additions in the annotation
//! [`ADDED_AT`], so that an update to an old Service cannot steal the port of a newer one.

use std::{
    collections::BTreeMap,
    fmt,
    net::{IpAddr, Ipv4Addr},
};

use minipod_api_types::{Service, ServicePort, ServiceSpec, ServiceType};
use minipod_proto::{
    Kind,
    publishing::Publication,
    v1::{ConfigMap, Node, Object, ObjectMeta},
};
use minipod_routing::{
    HTTP_PORT, HTTPS_PORT,
    pool::{self, Pool},
};

use crate::{ClusterView, SharedObject, owner::created_ms, restrictions};

/// The annotation with the later additions: entries such as `TCP/80=TIME`, `192.0.2.1=TIME` and `LoadBalancer=TIME`,
/// separated by commas. A time is in Unix milliseconds.
pub const ADDED_AT: &str = "minipod.dev/ports-added-at";
/// The namespace with the annotation [`BALANCER_SWITCH`].
pub const SWITCH_NAMESPACE: &str = "kube-system";
/// With the value `off`, the nodes do not serve LoadBalancers. The other value is `on`.
pub const BALANCER_SWITCH: &str = "minipod.dev/load-balancer";
/// The annotations that MetalLB and kube-vip use instead of `loadBalancerIP`. Each holds a comma-separated list.
const ADDRESS_ANNOTATIONS: [&str; 3] =
    ["metallb.io/loadBalancerIPs", "metallb.universe.tf/loadBalancerIPs", "kube-vip.io/loadbalancerIPs"];
/// LoadBalancers of one namespace with the same value in one of these annotations may share an address.
const SHARING_ANNOTATIONS: [&str; 3] =
    ["minipod.dev/shared-address", "metallb.io/allow-shared-ip", "metallb.universe.tf/allow-shared-ip"];
/// The annotation on the pool's ConfigMap that stores [`Pool::older`]: the comma-separated keys of the LoadBalancers
/// that predate the pool.
pub const OLDER_SERVICES: &str = "minipod.dev/older-services";
const BALANCER: &str = "LoadBalancer";
/// Nodes forward only the cluster IP of this Service.
const API_SERVICE: &str = "default/kubernetes";

/// Whether the built-in LoadBalancer is switched on.
#[must_use]
pub fn is_balancer_on(view: &dyn ClusterView) -> bool {
    view.get(Kind::Namespace, SWITCH_NAMESPACE).is_none_or(|namespace| !switches_off(&namespace))
}

/// Whether this namespace has the annotation that turns the built-in LoadBalancers off.
pub fn switches_off(namespace: &Object) -> bool {
    let meta = namespace.meta();
    meta.name == SWITCH_NAMESPACE && meta.annotations.get(BALANCER_SWITCH).is_some_and(|value| value == "off")
}

/// The key of the ConfigMap with the cluster's virtual IPs.
#[must_use]
pub fn pool_key() -> String {
    format!("{}/{}", minipod_routing::NAMESPACE, pool::CONFIG_MAP)
}

/// That ConfigMap, if the cluster has it.
#[must_use]
pub fn stored_pool(view: &dyn ClusterView) -> Option<ConfigMap> {
    Object::clone(&*view.get(Kind::ConfigMap, &pool_key())?).try_into().ok()
}

/// The cluster's virtual IPs.
#[must_use]
pub fn pool(view: &dyn ClusterView) -> Pool {
    stored_pool(view).map(|stored| pool_in(&stored, view)).unwrap_or_default()
}

/// While the built-in LoadBalancer is off, the pool has no addresses for Services.
pub fn pool_in(stored: &ConfigMap, view: &dyn ClusterView) -> Pool {
    let pool = Pool::read(&stored.data);
    if is_balancer_on(view) {
        let older = stored.metadata.as_ref().and_then(|meta| meta.annotations.get(OLDER_SERVICES));
        let older = older.filter(|_| pool.since_s.is_some()).map(|keys| keys.split(',').map(str::to_owned).collect());
        return Pool { older, ..pool };
    }
    Pool { gateway: pool.gateway, classes: pool.classes, api: pool.api, problems: pool.problems, ..Pool::default() }
}

/// A port with its protocol, displayed as in `TCP/80`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Port {
    /// TCP, UDP or SCTP.
    pub protocol: String,
    /// 1 to 65535.
    pub number: u64,
}

impl fmt::Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.protocol, self.number)
    }
}

/// The addresses at which a Service exposes its ports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExposedAt {
    /// At the nodes' own addresses, as a LoadBalancer. [`Exposure::publication`] says at which.
    Nodes,
    /// At one of its `externalIPs`.
    Address(IpAddr),
}

impl fmt::Display for ExposedAt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ExposedAt::Nodes => f.write_str(BALANCER),
            ExposedAt::Address(ip) => ip.fmt(f),
        }
    }
}

/// The exposure of one Service: it requests each of its `ports` at each of its `places`.
#[derive(Debug, Clone, Default)]
pub struct Exposure {
    /// The Service's key.
    pub key: String,
    /// Empty for a Service without a cluster IP. A LoadBalancer with a `loadBalancerClass` lacks [`ExposedAt::Nodes`].
    pub places: Vec<ExposedAt>,
    /// In the order of `spec.ports`.
    pub ports: Vec<Port>,
    /// Its `nodePort`s, and its `healthCheckNodePort` if that has an effect.
    pub node_ports: Vec<Port>,
    /// After [`Exposure::with_pool`]: the address that a LoadBalancer has from the pool, instead of
    /// [`ExposedAt::Nodes`].
    pub virtual_ip: Option<Ipv4Addr>,
    /// After [`Exposure::with_pool`]: a message for each address that the Service is denied.
    pub denied: Vec<String>,
    /// The address that it requests from the pool: its `loadBalancerIP`, or else that of an annotation. It may be empty
    /// or invalid.
    pub named_address: String,
    /// Its [`sharing_key`], if that has an effect.
    pub sharing_key: Option<String>,
    /// Where its node ports and its ports at [`ExposedAt::Nodes`] are open. `None`: nowhere, because its annotations
    /// are invalid.
    pub publication: Option<Publication>,
    created_ms: i64,
    added_ms: BTreeMap<String, i64>,
}

impl Exposure {
    /// The exposure of a Service, which need not be valid.
    #[must_use]
    pub fn of(service: &Object) -> Exposure {
        Exposure::with_spec(service, &Service::of(service).spec)
    }

    /// Same as [`Exposure::of`], for a Service that is parsed already.
    pub fn with_spec(service: &Object, spec: &ServiceSpec) -> Exposure {
        let key = service.key();
        let mut places = Vec::new();
        if spec.r#type != ServiceType::ExternalName && !spec.is_headless() && key != API_SERVICE {
            if spec.r#type == ServiceType::LoadBalancer && spec.load_balancer_class.is_none() {
                places.push(ExposedAt::Nodes);
            }
            places.extend(spec.external_ips.iter().filter_map(|ip| ip.parse().ok().map(ExposedAt::Address)));
        }

        let numbered = |port: &ServicePort, number: i64| {
            Some(Port { protocol: port.protocol.as_str().to_owned(), number: number.try_into().ok()? })
        };
        let entries = service.meta().annotations.get(ADDED_AT).into_iter().flat_map(|entries| entries.split(','));
        let entry = |entry: &str| {
            let (name, time) = entry.split_once('=')?;
            Some((name.to_owned(), time.parse().ok()?))
        };

        let node_ports =
            spec.ports.iter().filter(|port| port.node_port != 0).filter_map(|port| numbered(port, port.node_port));
        let health_port = Some(spec.health_check_node_port).filter(|number| *number != 0);
        let health_port = health_port.and_then(|number| numbered(&ServicePort::default(), number));
        Exposure {
            key,
            places,
            ports: spec.ports.iter().filter_map(|port| numbered(port, port.port)).collect(),
            node_ports: node_ports.chain(health_port).collect(),
            virtual_ip: None,
            denied: Vec::new(),
            named_address: named_address(service, spec),
            sharing_key: sharing_key(service.meta()).cloned(),
            publication: Publication::of(service.meta()).ok(),
            created_ms: created_ms(service),
            added_ms: entries.filter_map(entry).collect(),
        }
    }

    /// Like [`Exposure::with_spec`]. In a cluster that is closed by default, a restriction also holds in the forms that
    /// other systems use, or nothing is published.
    pub fn in_cluster(service: &Object, spec: &ServiceSpec, view: &dyn ClusterView) -> Exposure {
        let mut exposure = Exposure::with_spec(service, spec);
        if !view.is_closed_by_default() {
            return exposure;
        }

        if !restrictions::mistakes_in(service.meta()).is_empty() {
            exposure.publication = None;
            exposure.places.retain(|place| *place == ExposedAt::Nodes);
        }

        let is_at_named_address = !exposure.named_address.is_empty()
            && exposure.published_address().is_none()
            && exposure.places.contains(&ExposedAt::Nodes)
            && is_balancer_on(view)
            && !exposure.uses_pool(&pool(view));
        if is_at_named_address {
            // Only the annotation may name 127.0.0.1, which needs a permission.
            let named = Publication::parse(None, Some(&exposure.named_address)).ok().filter(|it| !it.is_loopback());
            exposure.publication =
                exposure.publication.zip(named).map(|(own, named)| Publication { address: named.address, ..own });
        }

        exposure
    }

    /// Whether the Service chooses the nodes or the address at which it is published.
    #[must_use]
    pub fn is_restricted(&self) -> bool {
        self.publication != Some(Publication::default())
    }

    /// The only address at which the Service asks to be published.
    #[must_use]
    pub fn published_address(&self) -> Option<Ipv4Addr> {
        self.publication.as_ref()?.address
    }

    /// Whether this node opens the Service's node ports, and its ports at [`ExposedAt::Nodes`].
    #[must_use]
    pub fn is_on(&self, node: &Node) -> bool {
        self.publication.as_ref().is_some_and(|publication| publication.is_on(node))
    }

    /// Whether this LoadBalancer gets its address from the pool. One that predates the pool stays on the nodes'
    /// addresses until it requests a pool address. A restricted one always stays there.
    pub fn uses_pool(&self, pool: &Pool) -> bool {
        if self.is_restricted() {
            return false;
        }

        let is_younger = match &pool.older {
            Some(older) => !older.contains(&self.key),
            None => pool.since_s.is_some_and(|since_s| self.since_ms(&ExposedAt::Nodes) / 1_000 >= since_s),
        };
        let is_offered =
            |ip| pool.addresses.contains(&ip) || (pool.is_of_gateway(ip) && pool.is_granted(ip, &self.key));
        let has_one = self.named_address.parse().is_ok_and(is_offered) || pool.address_of(&self.key).is_some();
        self.places.contains(&ExposedAt::Nodes) && (has_one || (is_younger && !pool.addresses.is_empty()))
    }

    /// Whether the Service may have this virtual IP, ignoring conflicts with other Services.
    pub fn may_use_virtual_ip(&self, ip: Ipv4Addr, pool: &Pool) -> bool {
        let is_for_web =
            |port: &Port| port.protocol == "TCP" && [HTTP_PORT, HTTPS_PORT].map(u64::from).contains(&port.number);
        pool.addresses.contains(&ip)
            || (pool.is_of_gateway(ip) && pool.is_granted(ip, &self.key) && !self.ports.iter().any(is_for_web))
    }

    /// The exposure in a cluster with this pool. No Service gets a virtual IP as an external IP.
    #[must_use]
    pub fn with_pool(mut self, pool: &Pool) -> Exposure {
        let is_moving =
            |exposed_at: &mut ExposedAt| matches!(*exposed_at, ExposedAt::Address(IpAddr::V4(ip)) if pool.contains(ip));
        let moving = self.places.extract_if(.., is_moving);
        self.denied =
            moving.map(|ip| format!("the external IP {ip}: it is one of the cluster's virtual IPs")).collect();
        if !self.uses_pool(pool) {
            return self;
        }

        self.places.retain(|exposed_at| *exposed_at != ExposedAt::Nodes);
        self.virtual_ip = pool.address_of(&self.key).filter(|ip| self.may_use_virtual_ip(*ip, pool));
        let named = &self.named_address;
        let why = match named.parse() {
            _ if self.virtual_ip.is_some() => None,
            _ if named.is_empty() => (pool.count_free() == 0).then(|| "the pool has no free one".into()),
            Ok(ip) if self.may_use_virtual_ip(ip, pool) => pool.given.values().any(|given| *given == ip).then(|| {
                format!(
                    "another Service has the loadBalancerIP {ip}. To share it, they need different ports, and either \
                     one namespace and the same annotation {}, or a grant: minictl address set --share",
                    SHARING_ANNOTATIONS[0]
                )
            }),
            Ok(ip) if pool.is_of_gateway(ip) => Some(format!(
                "the gateway has the loadBalancerIP {ip}. To share it, a Service needs other ports than TCP 80 and \
                 443, and a grant: minictl address set --share {ip}=NAMESPACE"
            )),
            _ => Some(format!("the loadBalancerIP {named:.50} is not in the pool")),
        };
        self.denied.extend(why.map(|why| format!("an address: {why}")));
        self
    }

    /// The external IPs in `places`.
    pub fn external_ips(&self) -> impl Iterator<Item = IpAddr> {
        self.places.iter().filter_map(|exposed_at| match exposed_at {
            ExposedAt::Address(ip) => Some(*ip),
            ExposedAt::Nodes => None,
        })
    }

    /// When the Service first requested this port or `ExposedAt`, in Unix milliseconds.
    #[must_use]
    pub fn since_ms(&self, part: &dyn fmt::Display) -> i64 {
        self.added_ms.get(&part.to_string()).map_or(self.created_ms, |added_ms| self.created_ms.max(*added_ms))
    }

    /// Whether the Service requests this port at these addresses.
    #[must_use]
    pub fn wants(&self, exposed_at: ExposedAt, port: &Port) -> bool {
        self.ports.contains(port) && self.places.contains(&exposed_at)
    }

    /// Whether this Service requested a port before `other`. Nodes use the same order.
    pub fn precedes(&self, other: &Exposure, exposed_at: ExposedAt, port: &Port) -> bool {
        let since_ms = |it: &Exposure| it.since_ms(&exposed_at).max(it.since_ms(port));
        self.wants(exposed_at, port) && (since_ms(self), &self.key) < (since_ms(other), &other.key)
    }

    /// The value of [`ADDED_AT`] when this state replaces `old`; `None`: no annotation.
    #[must_use]
    pub fn added_at(&self, old: &Exposure, now_ms: i64) -> Option<String> {
        if self.places.is_empty() {
            return None;
        }

        let places = self.places.iter().map(|exposed_at| (exposed_at.to_string(), old.places.contains(exposed_at)));
        let ports = self.ports.iter().map(|port| (port.to_string(), old.ports.contains(port)));
        let entry = |(name, is_old): (String, bool)| {
            let added_ms = if is_old { *old.added_ms.get(&name)? } else { now_ms };
            Some(format!("{name}={added_ms}"))
        };
        let entries: Vec<String> = places.chain(ports).filter_map(entry).collect();
        (!entries.is_empty()).then(|| entries.join(","))
    }
}

/// The annotation value with which a LoadBalancer opts into sharing its address.
#[must_use]
pub fn sharing_key(service: &ObjectMeta) -> Option<&String> {
    SHARING_ANNOTATIONS.iter().find_map(|key| service.annotations.get(*key)).filter(|value| !value.is_empty())
}

fn named_address(service: &Object, spec: &ServiceSpec) -> String {
    let annotated = ADDRESS_ANNOTATIONS.iter().find_map(|key| service.meta().annotations.get(*key));
    let of_ipv4 = annotated.and_then(|list| list.split(',').map(str::trim).find(|address| !address.contains(':')));
    of_ipv4.filter(|_| spec.load_balancer_ip.is_empty()).unwrap_or(&spec.load_balancer_ip).to_owned()
}

/// Whether a Service may be exposed on the nodes or at an external IP. This is much faster than building its
/// [`Exposure`].
#[must_use]
pub fn may_be_exposed(service: &Service) -> bool {
    service.spec.may_have_external_addresses()
}

/// The Services other than `key` that have one of these [external ports](ServiceSpec::external_ports), in the order of
/// their keys.
#[must_use]
pub fn others_with_ports(view: &dyn ClusterView, key: &str, numbers: impl IntoIterator<Item = u64>) -> Vec<Exposure> {
    let services = numbers.into_iter().flat_map(|number| view.services_with_port(number));
    let mut others: BTreeMap<String, SharedObject> = services.map(|service| (service.key(), service)).collect();
    others.remove(key);
    let pool = if others.is_empty() { Pool::default() } else { pool(view) };
    let exposure = |object: &SharedObject| Some(Exposure::in_cluster(object, &object.content::<Service>()?.spec, view));
    others.values().filter_map(exposure).map(|other| other.with_pool(&pool)).collect()
}

/// The other exposed Services that request one of the ports of `own`.
#[must_use]
pub fn competing_services(view: &dyn ClusterView, own: &Exposure) -> Vec<Exposure> {
    if own.places.is_empty() {
        return Vec::new();
    }
    let mut rivals = others_with_ports(view, &own.key, own.ports.iter().map(|port| port.number));
    rivals.retain(|rival| !rival.places.is_empty() && rival.ports.iter().any(|port| own.ports.contains(port)));
    rivals
}

/// The key of the Service other than `key` that has this node port.
#[must_use]
pub fn node_port_owner(view: &dyn ClusterView, key: &str, port: &Port) -> Option<String> {
    let mut others = others_with_ports(view, key, [port.number]).into_iter();
    others.find(|other| other.node_ports.contains(port)).map(|owner| owner.key)
}

#[cfg(test)]
mod tests {
    use minipod_proto::manifest;

    use super::*;

    #[test]
    fn an_annotation_of_metallb_stands_for_load_balancer_ip() {
        let named = ["", "loadBalancerIP: 192.0.2.9"].map(|spec| {
            let meta = "{name: a, annotations: {metallb.io/loadBalancerIPs: '2001:db8::1, 192.0.2.1'}}";
            let json = manifest::parse_value(&format!("{{metadata: {meta}, spec: {{{spec}}}}}")).expect("YAML");
            Exposure::of(&Object::from_json(Kind::Service, json).expect("a Service")).named_address
        });
        assert_eq!(named, ["192.0.2.1", "192.0.2.9"]);
    }

    #[test]
    fn additions_are_recorded_and_a_client_cannot_change_the_record() {
        let exposure = |spec: &str, record: &str| {
            let yaml = format!("{{metadata: {{name: a, annotations: {{{ADDED_AT}: '{record}'}}}}, spec: {{{spec}}}}}");
            let json = manifest::parse_value(&yaml).expect("YAML");
            Exposure::of(&Object::from_json(Kind::Service, json).expect("a Service"))
        };

        let balancer = "type: LoadBalancer, ports: [{port: 80}]";
        for (old, record, new, want) in [
            (balancer, "", balancer, None),
            (balancer, "TCP/80=5", balancer, Some("TCP/80=5")),
            ("ports: [{port: 80}]", "", balancer, Some("LoadBalancer=9")),
            (balancer, "TCP/80=5", "type: LoadBalancer, ports: [{port: 80, protocol: UDP}]", Some("UDP/80=9")),
            (balancer, "TCP/80=5", "externalIPs: [192.0.2.1], ports: [{port: 80}]", Some("192.0.2.1=9,TCP/80=5")),
            (balancer, "TCP/80=5", "ports: [{port: 81}]", None),
        ] {
            let found = exposure(new, "TCP/80=1").added_at(&exposure(old, record), 9);
            assert_eq!(found.as_deref(), want, "{old} > {new}");
        }
    }
}
