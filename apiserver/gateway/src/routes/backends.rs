//! Resolves backend Services to endpoints, for the routing table of the gateway (the built-in ingress proxy).

use std::{collections::HashMap, net::Ipv4Addr};

use minipod_api_types::ClusterView;
use minipod_apiserver_cache::{Cache, States};
use minipod_apiserver_gateway_rules::{
    endpoints::{AddressOwner, BackendRef, Network, ServiceEndpoints},
    key_pair::encode,
    objects::{BackendService, BackendSlice},
    table::{ResolvedBackend, TableBuilder},
};
use minipod_apiserver_network_rules::services::slices_of;
use minipod_proto::{Kind, v1::Object};
use minipod_routing::{NAMESPACE, table::Row};

/// Records the IP addresses that a pod has gained or lost.
pub(super) fn follow_pod(builder: &mut TableBuilder, (before, after): &States) {
    let addresses =
        [before, after].map(|pod| held_by(&pod.as_ref()?.object.peek_metadata()).map(|(address, _)| address));
    if addresses[0] != addresses[1] {
        addresses.into_iter().flatten().for_each(|address| builder.note_address(address));
    }
}

/// Resolves the stale backends.
pub(super) async fn refresh(builder: &mut TableBuilder, cache: &Cache, network: &Network) {
    let stale = builder.take_stale_backends();
    let mut digests = HashMap::new();
    for backends in stale.chunk_by(|first, second| first.service == second.service) {
        let namespace = backends[0].service.split('/').next().unwrap_or_default();
        let digest = *digests.entry(namespace).or_insert_with(|| policy_digest(cache, namespace));
        resolve(builder, cache, network, backends, digest);
        tokio::task::coop::consume_budget().await;
    }
}

/// The sum of the revisions of the NetworkPolicies between the gateways and a namespace. All API servers agree on it.
fn policy_digest(cache: &Cache, namespace: &str) -> Option<u64> {
    [namespace, NAMESPACE]
        .into_iter()
        .flat_map(|namespace| ClusterView::list(cache, Kind::NetworkPolicy, namespace))
        .filter_map(|policy| cache.get(Kind::NetworkPolicy, &policy.key()))
        .map(|entry| entry.revision.unsigned_abs())
        .reduce(u64::wrapping_add)
}

/// `backends` are ports of one Service.
fn resolve(
    builder: &mut TableBuilder,
    cache: &Cache,
    network: &Network,
    backends: &[BackendRef],
    policy_digest: Option<u64>,
) {
    let key = &backends[0].service;
    let slices: Vec<BackendSlice> = slices_of(key, cache).iter().filter_map(|slice| BackendSlice::of(slice)).collect();
    let service = cache.get(Kind::Service, key).map(|entry| BackendService::of(&entry.object.peek()));
    let endpoints = ServiceEndpoints { service: service.as_ref(), slices: &slices, network };
    let namespace = key.split('/').next().unwrap_or_default();
    let mut holders = AddressOwners { cache, namespace, checked: HashMap::new(), has_all: false };

    for backend in backends {
        let mut addresses = Vec::new();
        let (mut row, note) = endpoints.resolve(backend, &mut |address, pod| {
            addresses.push(address);
            holders.find(address, pod)
        });
        row.policy_digest = policy_digest;
        builder.set_backend(&backend.name, ResolvedBackend { row: encode(&Row::Backend(row)).1, note, addresses });
    }
}

/// The address of a pod that has not terminated.
fn held_by(object: &Object) -> Option<(Ipv4Addr, AddressOwner)> {
    let pod = object.as_pod().filter(|pod| !pod.is_terminal())?;
    let holder = if pod.spec().host_network { AddressOwner::HostNetworkPod } else { AddressOwner::Pod };
    Some((pod.status().pod_ip.parse().ok()?, holder))
}

/// Finds the pods of one namespace by their addresses.
struct AddressOwners<'a> {
    cache: &'a Cache,
    namespace: &'a str,
    checked: HashMap<Ipv4Addr, AddressOwner>,
    /// Whether `checked` has all pods of the namespace.
    has_all: bool,
}

impl AddressOwners<'_> {
    /// Lists all pods in the namespace only if an endpoint has no pod reference.
    fn find(&mut self, address: Ipv4Addr, pod: Option<&str>) -> AddressOwner {
        match pod {
            _ if self.has_all || self.checked.contains_key(&address) => {}
            Some(name) => {
                let pod = self.cache.get(Kind::Pod, &format!("{}/{name}", self.namespace));
                self.checked.extend(pod.and_then(|pod| held_by(&pod.object.peek())));
            }
            None => {
                let pods = ClusterView::list(self.cache, Kind::Pod, self.namespace);
                self.checked.extend(pods.iter().filter_map(|pod| held_by(pod)));
                self.has_all = true;
            }
        }

        self.checked.get(&address).copied().unwrap_or(AddressOwner::Nobody)
    }
}
