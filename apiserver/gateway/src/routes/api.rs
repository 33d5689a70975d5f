//! Tracks the Gateway API objects for the gateway (minipod's built-in ingress proxy), and computes the writes that they
//! require. An *inner port* is the port on which the gateway proxy actually serves a Gateway's listener, behind that
//! Gateway's Service.

use std::{collections::BTreeMap, sync::Arc};

use minipod_api_types::EndpointSlice;
use minipod_apiserver_cache::{Cache, entry::CachedObject};
use minipod_apiserver_gateway_rules::{
    gateway_api::{
        ApiObject, GatewayApiOutcome,
        inner_ports::InnerPorts,
        service::{self, Cluster, LoadBalancerProvider, key_for},
        status::GatewayApiStatus,
    },
    objects::data_of,
    own_service,
    sites::ReferencedObjects,
    table::TableBuilder,
};
use minipod_decisions::exposure;
use minipod_proto::{
    Kind,
    v1::{ConfigMap, Object, ObjectMeta},
};
use minipod_routing::{
    CONTROLLER, NAMESPACE, PORTS,
    gateway_api::{ApiKind, Source},
};
use serde_json::json;

use super::{
    nodes::GatewayNodes,
    writes::{GatewayWrite, MANAGER},
};

struct TrackedObject {
    entry: Arc<CachedObject>,
    object: ApiObject,
}

#[derive(Default)]
pub(super) struct GatewayApi {
    all: BTreeMap<Source, TrackedObject>,
    /// The stored inner ports, and the metadata of their ConfigMap.
    inner_ports: InnerPorts,
    inner_ports_meta: Option<ObjectMeta>,
    pub outcome: GatewayApiOutcome,
}

impl GatewayApi {
    /// Records the current state of an object. Returns whether more than its status or its metadata has changed.
    pub fn set(&mut self, source: Source, entry: Option<Arc<CachedObject>>) -> bool {
        let old = self.all.remove(&source).map(|old| old.object);
        let Some(entry) = entry else { return old.is_some() };
        let new = ApiObject::of(source.kind, &entry.object.peek());

        // Reuse the old spec, which caches the result of the slow pattern validation.
        let (object, has_changed) = match old.filter(|old| old.uid == new.uid && old.generation == new.generation) {
            Some(mut old) => {
                old.status = new.status;
                (old, false)
            }
            None => (new, true),
        };
        self.all.insert(source, TrackedObject { entry, object });
        has_changed
    }

    /// Records the current state of the ConfigMap with the inner ports.
    pub fn set_inner_ports(&mut self, entry: Option<&CachedObject>) {
        self.inner_ports = entry.map(|entry| InnerPorts::read(data_of(&entry.object))).unwrap_or_default();
        self.inner_ports_meta = entry.map(|entry| entry.object.meta().clone());
    }

    /// Reloads all objects after missed changes.
    pub fn reload(&mut self, cache: &Cache) {
        // Read the stored ports first. If the Gateways were older than that record, the next pass would drop a new
        // Gateway's entry.
        self.set_inner_ports(cache.get(Kind::ConfigMap, &format!("{NAMESPACE}/{PORTS}")).as_deref());
        self.all.retain(|source, _| cache.has(Kind::Custom, &source.stored_key()));
        for entry in cache.all(Kind::Custom) {
            if let Some(source) = Source::of_stored_key(&entry.key) {
                self.set(source, Some(entry));
            }
        }
    }

    fn controller_of(&self, gateway: &ApiObject) -> Option<&str> {
        self.all.get(&Source::new(ApiKind::GatewayClass, "", gateway.class()?))?.object.controller()
    }

    /// Whether a Gateway has one of minipod's classes.
    pub fn has_gateways(&self) -> bool {
        self.all.values().any(|known| self.controller_of(&known.object) == Some(CONTROLLER))
    }

    pub fn entries(&self) -> impl Iterator<Item = (&Source, &CachedObject)> {
        self.all.iter().map(|(source, known)| (source, &*known.entry))
    }

    pub fn entry(&self, source: &Source) -> Option<&CachedObject> {
        self.all.get(source).map(|known| &*known.entry)
    }

    /// Recomputes `outcome`.
    pub fn decide(
        &mut self,
        cache: &Cache,
        builder: &mut TableBuilder,
        source: &mut dyn ReferencedObjects,
        now_s: i64,
    ) {
        let mut objects: Vec<&ApiObject> = self.all.values().map(|known| &known.object).collect();
        ApiObject::sort(&mut objects);
        let labels_of = |name: &str| {
            cache.get(Kind::Namespace, name).map(|namespace| namespace.object.meta().labels.clone()).unwrap_or_default()
        };
        self.outcome = builder.decide_gateways(&objects, &labels_of, &self.inner_ports, source, now_s);
    }

    /// The writes required by `outcome` and by the gateway's own Service. [`Cluster`] explains `shared_addresses`.
    pub fn writes(
        &self,
        cache: &Cache,
        nodes: &GatewayNodes,
        shared_addresses: &[&str],
        now: &str,
    ) -> Vec<GatewayWrite> {
        let gateways = &nodes.gateways();
        let cluster = Cluster { inner_ports: &self.inner_ports, balancer: balancer(cache), gateways, shared_addresses };
        let mut writes = Vec::from_iter(self.new_inner_ports(cache).into_iter().chain(own_service_write(cache, nodes)));
        for known in self.all.values() {
            let status = match known.object.source.kind {
                ApiKind::Gateway => self.plan_gateway(known, cache, &cluster, now, &mut writes),
                _ => Some(known.object.status.next(&known.object, &self.outcome, now)),
            };
            if let Some(status) = status.filter(|status| *status != known.object.status) {
                writes.push(GatewayWrite::Status(Arc::clone(&known.entry), json!(status).into()));
            }
        }

        writes
    }

    fn new_inner_ports(&self, cache: &Cache) -> Option<GatewayWrite> {
        let next = if self.inner_ports_meta.is_some() {
            Some(self.inner_ports.next(&self.outcome)).filter(|next| *next != self.inner_ports)?
        } else {
            let slices =
                self.outcome.gateways.keys().filter_map(|gateway| cache.get(Kind::EndpointSlice, &key_for(gateway)));
            let ports = slices.flat_map(|slice| EndpointSlice::of(&slice.object).ports);
            let start = InnerPorts::after(ports.filter_map(|port| port.port().try_into().ok()));
            Some(start.next(&self.outcome)).filter(|next| !next.is_empty())?
        };

        let new_meta =
            || ObjectMeta { namespace: NAMESPACE.to_owned(), name: PORTS.to_owned(), ..ObjectMeta::default() };
        let metadata = Some(self.inner_ports_meta.clone().unwrap_or_else(new_meta));
        Some(GatewayWrite::Own(
            Kind::ConfigMap,
            Box::new(ConfigMap { metadata, data: next.to_data(), ..ConfigMap::default() }.into()),
        ))
    }

    /// Adds the writes of a Gateway's Service and EndpointSlice, and returns its status.
    fn plan_gateway(
        &self,
        known: &TrackedObject,
        cache: &Cache,
        cluster: &Cluster<'_>,
        now: &str,
        writes: &mut Vec<GatewayWrite>,
    ) -> Option<GatewayApiStatus> {
        let TrackedObject { entry, object } = known;
        let meta = entry.object.meta();
        let status = &object.status;
        let key = key_for(&object.source);
        let kinds = [Kind::Service, Kind::EndpointSlice];
        let parts = kinds.map(|kind| cache.get(kind, &key));

        // The garbage collector handles the dependents of a Gateway that is being deleted.
        if meta.deletion_timestamp.is_some() {
            return None;
        }

        let gateway = self.outcome.gateways.get(&object.source);
        if let Some(gateway) = gateway.filter(|gateway| gateway.is_accepted()) {
            let [service, slice] = parts.each_ref().map(|part| part.as_ref()?.object.as_document());
            let plan = gateway.plan(cluster, service, slice);
            for (kind, part) in kinds.into_iter().zip([plan.service, plan.slice]) {
                let write = |part| GatewayWrite::Part {
                    kind,
                    object: Box::new(Object::from(part)),
                    gateway: Arc::clone(entry),
                };
                writes.extend(part.map(write));
            }
            return Some(status.next_of_gateway(object, gateway, plan.addresses, now));
        }

        // The Service stays until another controller takes over the Gateway, so that a typo does not release its
        // address.
        let is_orphan = self.controller_of(object).is_none_or(|controller| controller == CONTROLLER);
        let [service, slice] = parts;
        let needless = service.filter(|_| !is_orphan).into_iter().chain(slice);
        let own = needless.filter(|part| service::belongs_to(part.object.meta(), &object.uid));
        writes.extend(own.map(|part| GatewayWrite::Delete { part, gateway: Arc::clone(entry) }));

        match gateway {
            Some(gateway) => Some(status.next_of_gateway(object, gateway, Ok(Vec::new()), now)),
            None => {
                (is_orphan && meta.managed_fields_json.contains(MANAGER)).then(|| status.without_class(object, now))
            }
        }
    }
}

/// The write that the gateway's own Service needs next.
fn own_service_write(cache: &Cache, nodes: &GatewayNodes) -> Option<GatewayWrite> {
    let key = format!("{NAMESPACE}/{}", own_service::NAME);
    let stored = [Kind::Service, Kind::EndpointSlice].map(|kind| cache.get(kind, &key));
    let [service, slice] = stored.each_ref().map(|entry| entry.as_ref()?.object.as_document());
    let next = own_service::next_write(service, slice, &nodes.gateways())?;
    Some(GatewayWrite::Own(next.kind_of()?, Box::new(next.into())))
}

fn balancer(cache: &Cache) -> LoadBalancerProvider {
    let pool = exposure::pool(cache);
    if !exposure::is_balancer_on(cache) {
        LoadBalancerProvider::ThirdParty
    } else if pool.since_s.is_some() && !pool.addresses.is_empty() {
        LoadBalancerProvider::Pool
    } else {
        LoadBalancerProvider::Absent
    }
}
