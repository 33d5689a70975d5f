//! The endpoints of the Services that the routes lead to. A change of a Service, of its slices or of one of its pods
//! makes only that Service's rows stale.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    net::Ipv4Addr,
    ops::Bound,
};

use minipod_api_types::ClusterView;
use minipod_apiserver_cache::{Cache, States, entry::CachedObject};
use minipod_apiserver_ingress::{
    endpoints::{BackendRef, Holder, Network, Source},
    key_pair::{EncodedRow, encode},
    note::Note,
    objects::BackendSlice,
    sites::UsedBackend,
};
use minipod_controllers::network::service_of;
use minipod_proto::{Kind, v1::Object};
use minipod_routing::table::Row;

use super::lookups::read_service;

/// The row of a backend, and the note for the Ingresses that use it.
pub(super) struct Resolved {
    pub row: EncodedRow,
    pub note: Option<Note>,
}

#[derive(Default)]
pub(super) struct Backends {
    /// The keys of the EndpointSlices of every Service, by the Service's key.
    slices: HashMap<String, BTreeSet<String>>,
    /// The Services that the routes lead to, by key. A stale one is absent, or has no backends.
    services: BTreeMap<String, UsedService>,
    has_stale: bool,
}

#[derive(Default)]
struct UsedService {
    /// By the backend's name.
    backends: HashMap<String, Resolved>,
    /// The addresses in its slices, also the refused ones.
    addresses: HashSet<Ipv4Addr>,
}

impl Backends {
    /// The backends after some changes were missed. All are stale.
    pub fn reload(cache: &Cache) -> Backends {
        let mut backends = Backends { has_stale: true, ..Backends::default() };
        cache.all(Kind::EndpointSlice).iter().for_each(|slice| backends.follow_slice(slice, true));
        backends
    }

    pub fn has_stale(&self) -> bool {
        self.has_stale
    }

    pub fn mark_stale(&mut self, service: &str) {
        self.has_stale |= self.services.remove(service).is_some();
    }

    pub fn mark_all_stale(&mut self) {
        self.has_stale |= !std::mem::take(&mut self.services).is_empty();
    }

    /// Notes that a state of an EndpointSlice has come or gone.
    pub fn follow_slice(&mut self, slice: &CachedObject, has_come: bool) {
        let Some(service) = service_of(&slice.object.peek()) else { return };
        self.mark_stale(&service);
        if has_come {
            self.slices.entry(service).or_default().insert(slice.key.clone());
        } else if self.slices.get_mut(&service).is_some_and(|keys| keys.remove(&slice.key) && keys.is_empty()) {
            self.slices.remove(&service);
        }
    }

    /// Marks the Services that list an address which a pod has got or lost.
    pub fn follow_pod(&mut self, namespace: &str, (before, after): &States) {
        let prefix = format!("{namespace}/");
        let services = self.services.range::<str, _>((Bound::Included(prefix.as_str()), Bound::Unbounded));
        let mut services = services.take_while(|(key, _)| key.starts_with(&prefix)).peekable();
        if services.peek().is_none() {
            return;
        }
        let addresses =
            [before, after].map(|pod| held_by(&pod.as_ref()?.object.peek_head()).map(|(address, _)| address));
        if addresses[0] == addresses[1] {
            return;
        }
        let listing =
            services.filter(|(_, service)| addresses.iter().flatten().any(|it| service.addresses.contains(it)));
        let stale: Vec<String> = listing.map(|(key, _)| key.clone()).collect();
        stale.iter().for_each(|key| self.mark_stale(key));
    }

    /// Resolves the stale and the new ones of `used`, and forgets the others.
    pub async fn refresh(&mut self, cache: &Cache, network: &Network, used: &BTreeMap<String, UsedBackend>) {
        let mut missing: BTreeMap<&str, Vec<&BackendRef>> = BTreeMap::new();
        for UsedBackend { backend, .. } in used.values().filter(|used| self.get(&used.backend).is_none()) {
            missing.entry(&backend.service).or_default().push(backend);
        }
        for (key, backends) in missing {
            self.resolve(cache, network, key, &backends);
            tokio::task::coop::consume_budget().await;
        }
        self.services.retain(|_, service| {
            service.backends.retain(|name, _| used.contains_key(name));
            !service.backends.is_empty()
        });
        self.has_stale = false;
    }

    pub fn get(&self, backend: &BackendRef) -> Option<&Resolved> {
        self.services.get(&backend.service)?.backends.get(&backend.name)
    }

    fn resolve(&mut self, cache: &Cache, network: &Network, key: &str, backends: &[&BackendRef]) {
        let namespace = key.split('/').next().unwrap_or_default();
        let read_slice = |slice: &String| -> Option<BackendSlice> {
            let entry = cache.get(Kind::EndpointSlice, slice)?;
            let object = entry.object.peek();
            // The cache may be ahead of the index.
            service_of(&object).filter(|service| service == key)?;
            BackendSlice::of(&object)
        };
        let slices: Vec<BackendSlice> = self.slices.get(key).into_iter().flatten().filter_map(read_slice).collect();
        let service = read_service(cache, key);
        let source = Source { service: service.as_ref(), slices: &slices, network };
        let used = self.services.entry(key.to_owned()).or_default();
        let mut holders = Holders { cache, namespace, checked: HashMap::new(), has_all: false };
        for backend in backends {
            let (row, note) = source.resolve(backend, &mut |address, pod| {
                used.addresses.insert(address);
                holders.find(address, pod)
            });
            used.backends.insert(backend.name.clone(), Resolved { row: encode(&Row::Backend(row)), note });
        }
    }
}

/// The address of a pod that has not ended.
fn held_by(object: &Object) -> Option<(Ipv4Addr, Holder)> {
    let pod = object.as_pod().filter(|pod| !pod.is_terminal())?;
    let holder = if pod.spec().host_network { Holder::HostNetworkPod } else { Holder::Pod };
    Some((pod.status().pod_ip.parse().ok()?, holder))
}

/// Finds the pods of one namespace by their addresses.
struct Holders<'a> {
    cache: &'a Cache,
    namespace: &'a str,
    checked: HashMap<Ipv4Addr, Holder>,
    /// Whether `checked` has all pods of the namespace.
    has_all: bool,
}

impl Holders<'_> {
    /// Only an endpoint that names no pod makes this read all pods of the namespace.
    fn find(&mut self, address: Ipv4Addr, pod: Option<&str>) -> Holder {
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
        self.checked.get(&address).copied().unwrap_or(Holder::Nobody)
    }
}
