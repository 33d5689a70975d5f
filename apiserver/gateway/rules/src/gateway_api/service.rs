//! The Service and the EndpointSlice that give a Gateway its address. The endpoints are the gateways (the built-in
//! proxies) on the nodes, at an *inner port* that is allocated for each Gateway port. The address thus gets every
//! Service feature: a DNS name, a virtual IP from the address pool, NetworkPolicies, quotas and third-party load
//! balancers.

use std::{collections::BTreeMap, net::Ipv4Addr};

use minipod_api_types::{
    AddressType, Endpoint, EndpointConditions, EndpointPort, EndpointSlice, IntOrString, Protocol, Service,
    ServicePort, ServiceSpec, ServiceType, TrafficPolicy,
};
use minipod_proto::{
    Kind,
    v1::{Document, ObjectMeta, OwnerReference},
};
use minipod_routing::gateway_api::{ApiKind, GROUP, Source};
use serde_json::json;

use super::{
    Gateway,
    inner_ports::{InnerPorts, MAX_PORTS},
    status::ConditionFailure,
};

/// The label of both objects. Its value is the Gateway's name, if that fits into a label.
const GATEWAY_LABEL: &str = "gateway.networking.k8s.io/gateway-name";
/// These annotations list the keys that were copied from `spec.infrastructure`, so that they can be removed again.
const COPIED_LABELS: &str = "minipod.dev/copied-labels";
const COPIED_ANNOTATIONS: &str = "minipod.dev/copied-annotations";
/// The name suffix of both objects.
pub const SUFFIX: &str = "-minipod";
/// The maximum length of a Service's name, and of a label's value.
const NAME_BYTES: usize = 63;
/// The maximum number of endpoints in an EndpointSlice.
const ENDPOINTS: usize = 1_000;
const NOT_ASSIGNED: &str = "AddressNotAssigned";

/// The source of addresses for LoadBalancers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LoadBalancerProvider {
    /// None: a LoadBalancer would take the nodes' ports, so a Gateway gets a cluster IP.
    Absent,
    /// The cluster's pool of virtual IPs.
    Pool,
    /// Another controller, such as MetalLB or a cloud provider's.
    ThirdParty,
}

/// The gateway of one node.
pub struct NodeGateway<'a> {
    /// The node's name.
    pub node: &'a str,
    /// The gateway's own address.
    pub address: Ipv4Addr,
    /// Whether the node is ready.
    pub is_ready: bool,
}

/// The cluster state that a Gateway's address depends on.
pub struct Cluster<'a> {
    /// The stored target port allocations.
    pub inner_ports: &'a InnerPorts,
    /// The source of addresses.
    pub balancer: LoadBalancerProvider,
    /// The gateways of the nodes.
    pub gateways: &'a [NodeGateway<'a>],
    /// The addresses at which the Ingresses are served.
    pub shared_addresses: &'a [&'a str],
}

/// The writes for one Gateway, and its addresses.
pub struct GatewayServicePlan {
    /// The Service, if it must be created or changed.
    pub service: Option<Document>,
    /// The same for the EndpointSlice.
    pub slice: Option<Document>,
    /// The addresses, or why the Gateway has none that works.
    pub addresses: Result<Vec<String>, ConditionFailure>,
}

/// The name of a Gateway's Service and EndpointSlice.
#[must_use]
pub fn name_for(gateway: &str) -> String {
    let starts_with_letter = gateway.starts_with(|first: char| first.is_ascii_lowercase());
    if starts_with_letter && !gateway.contains('.') && gateway.len() + SUFFIX.len() <= NAME_BYTES {
        return format!("{gateway}{SUFFIX}");
    }
    let digest = ring::digest::digest(&ring::digest::SHA256, gateway.as_bytes());
    let digest = digest.as_ref().first_chunk().copied().map_or(0, u32::from_be_bytes);
    let stem: String = gateway.chars().take(40).map(|letter| if letter == '.' { '-' } else { letter }).collect();
    format!("g-{stem}-{digest:08x}{SUFFIX}")
}

/// The key of a Gateway's Service and EndpointSlice.
#[must_use]
pub fn key_for(gateway: &Source) -> String {
    format!("{}/{}", gateway.namespace, name_for(&gateway.name))
}

/// Whether a Service or an EndpointSlice belongs to the Gateway with this uid.
#[must_use]
pub fn belongs_to(meta: &ObjectMeta, uid: &str) -> bool {
    meta.labels.contains_key(GATEWAY_LABEL) && meta.owner_references.iter().any(|owner| owner.uid == uid)
}

impl Gateway {
    /// Whether the Gateway needs a Service.
    #[must_use]
    pub fn is_accepted(&self) -> bool {
        self.accepted.is_true
    }

    /// Compares the stored objects named by [`name_for`] to those that an accepted Gateway needs.
    #[must_use]
    pub fn plan(
        &self,
        cluster: &Cluster<'_>,
        service: Option<&Document>,
        slice: Option<&Document>,
    ) -> GatewayServicePlan {
        let name = name_for(&self.source.name);
        let without_writes = |problem| GatewayServicePlan { service: None, slice: None, addresses: Err(problem) };
        if service.into_iter().chain(slice).any(|stored| !belongs_to(stored.meta(), &self.uid)) {
            let message =
                format!("a Service or an EndpointSlice {name} exists already: delete it, or rename the Gateway");
            return without_writes(ConditionFailure::new(NOT_ASSIGNED, message));
        }
        let with_inner = |number: u16| Some((number, cluster.inner_ports.get(&self.uid, number)?));
        let Some(ports) = self.ports().iter().map(|port| with_inner(port.number)).collect::<Option<Vec<_>>>() else {
            return without_writes(match cluster.inner_ports.is_full() {
                true => {
                    ConditionFailure::new("NoResources", format!("all Gateways may have {MAX_PORTS} ports together"))
                }
                false => ConditionFailure::pending("the API server has not stored the Gateway's ports yet"),
            });
        };
        let stored = service.map(Service::of_document).unwrap_or_default();
        let stored_slice = slice.map(EndpointSlice::of_document).unwrap_or_default();
        let spec = self.spec(cluster.balancer, &ports, &stored.spec);
        let wanted_slice = wanted_slice(&ports, cluster.gateways);
        let addresses = if !cluster.gateways.iter().any(|gateway| gateway.is_ready) {
            Err(ConditionFailure::pending("no ready node runs a gateway yet"))
        } else if stored.spec.r#type != spec.r#type
            || stored.spec.ports != spec.ports
            || stored_slice.endpoints.is_empty()
        {
            Err(ConditionFailure::pending(&format!(
                "the Service {name} is not written yet. The Gateway's events have the errors"
            )))
        } else {
            self.addresses(cluster, &stored, &name)
        };

        let mut new_service = self.document(service, Kind::Service, &name, &[]);
        if stored.spec != spec {
            new_service.set_content(json!(Service { spec, ..stored }));
        }
        let mut new_slice = self.document(slice, Kind::EndpointSlice, &name, &slice_labels(&name));
        if !is_same_slice(&stored_slice, &wanted_slice) {
            new_slice.set_content(json!(wanted_slice));
        }
        GatewayServicePlan {
            service: Some(new_service).filter(|new| Some(new) != service),
            slice: Some(new_slice).filter(|new| Some(new) != slice),
            addresses,
        }
    }

    /// The stored spec with the fields that the gateway sets.
    fn spec(&self, balancer: LoadBalancerProvider, ports: &[(u16, u16)], stored: &ServiceSpec) -> ServiceSpec {
        // A shared Gateway uses the same addresses as the Ingresses, so a pool address would be wasted.
        let is_balanced = balancer != LoadBalancerProvider::Absent && !self.is_shared && !self.is_internal;
        let has_node_ports = is_balanced && balancer == LoadBalancerProvider::ThirdParty;
        let port = |&(number, inner): &(u16, u16)| {
            let present = stored.ports.iter().find(|port| port.port == i64::from(number));
            ServicePort {
                name: port_name(number),
                protocol: Protocol::TCP,
                port: number.into(),
                target_port: Some(IntOrString::Int(inner.into())),
                node_port: present.filter(|_| is_balanced).map_or(0, |port| port.node_port),
                ..present.cloned().unwrap_or_default()
            }
        };
        ServiceSpec {
            r#type: if is_balanced { ServiceType::LoadBalancer } else { ServiceType::ClusterIP },
            ports: ports.iter().map(port).collect(),
            selector: BTreeMap::new(),
            // With this policy the gateway sees the clients' addresses.
            external_traffic_policy: if is_balanced { TrafficPolicy::Local } else { TrafficPolicy::Unset },
            allocate_load_balancer_node_ports: is_balanced.then_some(has_node_ports),
            load_balancer_ip: self
                .address
                .filter(|_| is_balanced)
                .map(|address| address.to_string())
                .unwrap_or_default(),
            ..stored.clone()
        }
    }

    fn addresses(&self, cluster: &Cluster<'_>, stored: &Service, name: &str) -> Result<Vec<String>, ConditionFailure> {
        let addresses: Vec<String> = if self.is_shared && !cluster.shared_addresses.is_empty() {
            cluster.shared_addresses.iter().map(|address| (*address).to_owned()).collect()
        } else if stored.spec.r#type == ServiceType::LoadBalancer {
            let assigned = stored.status.load_balancer.ingress.iter();
            assigned
                .map(|it| if it.ip.is_empty() { &it.hostname } else { &it.ip })
                .filter(|it| !it.is_empty())
                .cloned()
                .collect()
        } else {
            vec![stored.spec.cluster_ip.clone()]
        };
        let cause = match (cluster.balancer, stored.status.conditions.iter().find(|it| it.status == "True")) {
            _ if self.is_shared => "a shared Gateway has the addresses of the Ingresses",
            (LoadBalancerProvider::Absent, _) => {
                "the cluster has no pool. An administrator can set one: minictl address set --pool"
            }
            (_, Some(conflict)) => &conflict.message,
            (LoadBalancerProvider::Pool, None) => "the pool has not given it yet",
            (LoadBalancerProvider::ThirdParty, None) => "the controller for LoadBalancers has not given it yet",
        };

        match self.address.map(|wanted| wanted.to_string()) {
            Some(wanted) if !addresses.contains(&wanted) => {
                let message = format!("the Gateway does not get {wanted}: {cause}");
                Err(ConditionFailure::new("AddressNotUsable", message))
            }
            _ if addresses.is_empty() => {
                Err(ConditionFailure::new(NOT_ASSIGNED, format!("the Service {name} has no address: {cause}")))
            }
            _ => Ok(addresses),
        }
    }

    /// The stored object or a new one, with the required metadata. A `Document` is a JSON-encoded object.
    fn document(&self, stored: Option<&Document>, kind: Kind, name: &str, labels: &[(&str, &str)]) -> Document {
        let Source { namespace, name: gateway, .. } = &self.source;
        let mut document = stored.cloned().unwrap_or_else(|| {
            let owner = OwnerReference {
                api_version: format!("{GROUP}/v1"),
                kind: ApiKind::Gateway.name().to_owned(),
                name: gateway.clone(),
                uid: self.uid.clone(),
                controller: Some(true),
                block_owner_deletion: None,
            };

            let mut new = Document::empty(kind);
            let meta = new.meta_mut();
            (meta.namespace, meta.name, meta.owner_references) = (namespace.clone(), name.to_owned(), vec![owner]);
            new
        });
        let meta = document.meta_mut();
        let [old_labels, old_annotations] = [COPIED_LABELS, COPIED_ANNOTATIONS].map(|key| meta.annotations.remove(key));
        let copied_labels = copy(&self.infrastructure.labels, old_labels, &mut meta.labels);
        let copied_annotations = copy(&self.infrastructure.annotations, old_annotations, &mut meta.annotations);
        meta.annotations.extend(copied_labels.map(|keys| (COPIED_LABELS.to_owned(), keys)));
        meta.annotations.extend(copied_annotations.map(|keys| (COPIED_ANNOTATIONS.to_owned(), keys)));

        let own = (GATEWAY_LABEL, if gateway.len() <= NAME_BYTES { gateway.as_str() } else { name });
        meta.labels.extend(labels.iter().chain([&own]).map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
        document
    }
}

/// Replaces the entries with the `old_keys` by `new`. Returns the new keys as a comma-separated list.
fn copy(
    new: &BTreeMap<String, String>,
    old_keys: Option<String>,
    map: &mut BTreeMap<String, String>,
) -> Option<String> {
    for key in old_keys.unwrap_or_default().split(',') {
        map.remove(key);
    }
    map.extend(new.clone());
    (!new.is_empty()).then(|| new.keys().map(String::as_str).collect::<Vec<_>>().join(","))
}

pub(crate) fn slice_labels(service: &str) -> [(&str, &str); 2] {
    [("kubernetes.io/service-name", service), ("endpointslice.kubernetes.io/managed-by", "gateway.minipod.dev")]
}

pub(crate) fn port_name(number: u16) -> String {
    format!("port-{number}")
}

/// Whether a stored slice has the fields that [`wanted_slice`] sets. A webhook may have added others.
pub(crate) fn is_same_slice(stored: &EndpointSlice, wanted: &EndpointSlice) -> bool {
    let port = |port: &EndpointPort| (port.name.clone(), port.protocol.clone(), port.port);
    let endpoint =
        |endpoint: &Endpoint| (endpoint.addresses.clone(), endpoint.node_name.clone(), endpoint.conditions().ready);
    stored.address_type == wanted.address_type
        && stored.ports.iter().map(port).eq(wanted.ports.iter().map(port))
        && stored.endpoints.iter().map(endpoint).eq(wanted.endpoints.iter().map(endpoint))
}

pub(crate) fn wanted_slice(ports: &[(u16, u16)], gateways: &[NodeGateway<'_>]) -> EndpointSlice {
    // If no node is ready, the API servers may be at fault. An empty list would certainly fail all requests.
    let has_ready = gateways.iter().any(|gateway| gateway.is_ready);
    let port = |&(number, inner): &(u16, u16)| EndpointPort {
        name: port_name(number),
        port: Some(inner.into()),
        ..Default::default()
    };

    let endpoint = |NodeGateway { node, address, .. }: &NodeGateway<'_>| Endpoint {
        addresses: vec![address.to_string()],
        node_name: Some((*node).to_owned()),
        conditions: Some(EndpointConditions { ready: Some(true), ..Default::default() }),
        ..Endpoint::default()
    };
    EndpointSlice {
        address_type: AddressType::IPv4,
        ports: ports.iter().map(port).collect(),
        endpoints: gateways.iter().filter(|it| it.is_ready || !has_ready).take(ENDPOINTS).map(endpoint).collect(),
        ..EndpointSlice::default()
    }
}
