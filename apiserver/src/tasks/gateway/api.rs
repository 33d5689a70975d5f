//! The objects of the Gateway API, and the writes that they need. A spec is read again only when it changes.

use std::{collections::BTreeMap, sync::Arc};

use minipod_api_types::EndpointSlice;
use minipod_apiserver_cache::{Cache, entry::CachedObject};
use minipod_apiserver_ingress::objects::content;
use minipod_apiserver_ingress::{
    gateway_api::{
        self, ApiObject, Inputs, Outcome,
        inner_ports::InnerPorts,
        service::{self, Balancer, Cluster, NodeGateway},
        status::Status,
    },
    settings::Settings,
    sites::{Decision, Objects},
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

use super::{api_writes::ApiWrite, records::data_of, writer::MANAGER};

struct Known {
    entry: Arc<CachedObject>,
    object: ApiObject,
    status: Status,
}

#[derive(Default)]
pub(super) struct GatewayApi {
    all: BTreeMap<Source, Known>,
    /// The stored inner ports, and the metadata of their ConfigMap.
    inner_ports: InnerPorts,
    inner_ports_meta: Option<ObjectMeta>,
    pub outcome: Outcome,
}

impl GatewayApi {
    /// Follows the present state of an object. Returns whether more than its status or its metadata has changed.
    pub fn set(&mut self, source: Source, entry: Option<Arc<CachedObject>>) -> bool {
        let old = self.all.remove(&source).map(|old| old.object);
        let Some(entry) = entry else { return old.is_some() };
        let stored = entry.object.peek();
        let meta = stored.meta();
        let same = old.filter(|old| old.uid == meta.uid && old.generation == meta.generation);
        let has_changed = same.is_none();
        let object = same.unwrap_or_else(|| ApiObject::read(source.kind, meta, content(&stored)));
        let status = Status::read(content(&stored));
        drop(stored);
        self.all.insert(source, Known { entry, object, status });
        has_changed
    }

    /// Follows the present state of the ConfigMap with the inner ports.
    pub fn set_inner_ports(&mut self, entry: Option<&CachedObject>) {
        self.inner_ports = entry.map(|entry| InnerPorts::read(data_of(&entry.object))).unwrap_or_default();
        self.inner_ports_meta = entry.map(|entry| entry.object.meta().clone());
    }

    /// Follows all objects after some changes were missed.
    pub fn reload(&mut self, cache: &Cache) {
        // The records come first. With older Gateways, a plan would end the record of a new one.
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

    pub fn entry(&self, source: &Source) -> Option<&CachedObject> {
        self.all.get(source).map(|known| &*known.entry)
    }

    /// Decides again, and returns the Gateways' part of the table.
    pub fn decide(&mut self, cache: &Cache, lookups: &mut dyn Objects, settings: &Settings, now_s: i64) -> Decision {
        let mut objects: Vec<&ApiObject> = self.all.values().map(|known| &known.object).collect();
        ApiObject::sort(&mut objects);
        let labels_of =
            |name: &str| cache.get(Kind::Namespace, name).map(|it| it.object.meta().labels.clone()).unwrap_or_default();
        let (outcome, mut decision) =
            gateway_api::decide(&Inputs { objects: &objects, labels_of: &labels_of, settings, now_s }, lookups);
        decision.rows.extend(outcome.port_rows(&self.inner_ports));
        self.outcome = outcome;
        decision
    }

    /// The writes that the last decision needs. [`Cluster`] explains `gateways` and `shared_addresses`.
    pub fn writes(
        &self,
        cache: &Cache,
        gateways: &[NodeGateway<'_>],
        shared_addresses: &[&str],
        now: &str,
    ) -> Vec<ApiWrite> {
        let cluster = Cluster { inner_ports: &self.inner_ports, balancer: balancer(cache), gateways, shared_addresses };
        let mut writes = Vec::from_iter(self.new_inner_ports(cache));
        for known in self.all.values() {
            let status = match known.object.source.kind {
                ApiKind::Gateway => self.plan_gateway(known, cache, &cluster, now, &mut writes),
                _ => Some(known.status.next(&known.object, &self.outcome, now)),
            };
            if let Some(status) = status.filter(|status| *status != known.status) {
                writes.push(ApiWrite::Status(Arc::clone(&known.entry), Box::new(status)));
            }
        }
        writes
    }

    fn new_inner_ports(&self, cache: &Cache) -> Option<ApiWrite> {
        let next = if self.inner_ports_meta.is_some() {
            Some(self.inner_ports.next(&self.outcome)).filter(|next| *next != self.inner_ports)?
        } else {
            let slices =
                self.outcome.gateways.keys().filter_map(|it| cache.get(Kind::EndpointSlice, &key_of_parts(it)));
            let ports = slices.flat_map(|slice| EndpointSlice::of(&slice.object).ports);
            let start = InnerPorts::after(ports.filter_map(|port| port.port().try_into().ok()));
            Some(start.next(&self.outcome)).filter(|next| !next.is_empty())?
        };
        let new_meta =
            || ObjectMeta { namespace: NAMESPACE.to_owned(), name: PORTS.to_owned(), ..ObjectMeta::default() };
        let metadata = Some(self.inner_ports_meta.clone().unwrap_or_else(new_meta));
        Some(ApiWrite::Own(
            Kind::ConfigMap,
            Box::new(ConfigMap { metadata, data: next.to_data(), ..ConfigMap::default() }.into()),
        ))
    }

    /// Adds the writes of a Gateway's Service and EndpointSlice, and returns its status.
    fn plan_gateway(
        &self,
        known: &Known,
        cache: &Cache,
        cluster: &Cluster<'_>,
        now: &str,
        writes: &mut Vec<ApiWrite>,
    ) -> Option<Status> {
        let Known { entry, object, status } = known;
        let meta = entry.object.meta();
        let key = key_of_parts(&object.source);
        let kinds = [Kind::Service, Kind::EndpointSlice];
        let parts = kinds.map(|kind| cache.get(kind, &key));
        // The garbage collector handles the parts of a Gateway that is being deleted.
        if meta.deletion_timestamp.is_some() {
            return None;
        }
        let gateway = self.outcome.gateways.get(&object.source);
        if let Some(gateway) = gateway.filter(|gateway| gateway.is_accepted()) {
            let [service, slice] = parts.each_ref().map(|part| part.as_ref().and_then(|it| it.object.as_document()));
            let plan = gateway.plan(cluster, service, slice);
            for (kind, part) in kinds.into_iter().zip([plan.service, plan.slice]) {
                let write =
                    |part| ApiWrite::Part { kind, object: Box::new(Object::from(part)), gateway: Arc::clone(entry) };
                writes.extend(part.map(write));
            }
            return Some(status.next_of_gateway(object, gateway, plan.addresses, now));
        }
        // The Service stays until another controller has the Gateway, so that a slip does not give its address away.
        let is_orphan = self.controller_of(object).is_none_or(|controller| controller == CONTROLLER);
        let [service, slice] = parts;
        let needless = service.filter(|_| !is_orphan).into_iter().chain(slice);
        let own = needless.filter(|part| service::belongs_to(part.object.meta(), &object.uid));
        writes.extend(own.map(|part| ApiWrite::Delete { part, gateway: Arc::clone(entry) }));
        match gateway {
            Some(gateway) => Some(status.next_of_gateway(object, gateway, Ok(Vec::new()), now)),
            None => {
                (is_orphan && meta.managed_fields_json.contains(MANAGER)).then(|| status.without_class(object, now))
            }
        }
    }
}

/// The key of a Gateway's Service and EndpointSlice.
fn key_of_parts(gateway: &Source) -> String {
    format!("{}/{}", gateway.namespace, service::name_for(&gateway.name))
}

fn balancer(cache: &Cache) -> Balancer {
    let pool = exposure::pool(cache);
    if !exposure::is_balancer_on(cache) {
        Balancer::Foreign
    } else if pool.since_s.is_some() && !pool.addresses.is_empty() {
        Balancer::Pool
    } else {
        Balancer::Absent
    }
}
