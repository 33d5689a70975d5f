//! The routing table builder: receives cluster changes, and marks the results that they make stale. Ingresses that can
//! affect each other form a *group*, which is recomputed as a whole. A *source* is an Ingress or a Gateway API object.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    net::Ipv4Addr,
    sync::Arc,
};

use bytes::Bytes;
use minipod_clock::Timers;
use minipod_proto::Kind;

use super::{
    groups::{COMMON, GATEWAY_API, Group, GroupId, MemberLink, SHARED_HOSTS},
    index::Index,
    object_cache::{CachedObject, ObjectKey},
};
use crate::{
    hosts::{HostPlan, HostRecords},
    ingress::Ingress,
    note::Note,
    ports::GatewayPorts,
    settings::Settings,
    sites::{NamespaceUsage, SharedHost},
};

/// Something that several groups can contribute to or depend on.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Topic {
    /// A member of the group, or an object for which it has notes (diagnostics).
    Source(String),
    Row(Arc<str>),
    /// A backend, by its name.
    Backend(String),
    /// A source, and the name of one of its backends.
    BackendOf(String, String),
    /// A host that needs a certificate from the cluster.
    Uncertified(String),
    /// Such a host, and a source that gets the events of its certificate.
    UncertifiedFor(String, String),
    /// An object that the group's computation read.
    Object(ObjectKey),
}

/// The nodes and ports on which the gateways (the built-in ingress proxies) listen.
#[derive(Default, PartialEq)]
pub struct GatewayPlacement {
    /// The ports that the gateway should have.
    pub ports: GatewayPorts,
    /// The ports that the datastore records as the gateway's. A gateway binds no other port.
    pub recorded_ports: Vec<u16>,
    /// The nodes that run a gateway; `None`: all.
    pub nodes: Option<BTreeSet<String>>,
}

/// The endpoints of a backend.
pub struct ResolvedBackend {
    /// The JSON of its row.
    pub row: Bytes,
    /// The note for the routes that use it.
    pub note: Option<Note>,
    /// All addresses in its EndpointSlices, including rejected ones.
    pub addresses: Vec<Ipv4Addr>,
}

/// Keeps a [`GatewayTable`](super::GatewayTable) up to date. After some changes, the caller takes these steps:
///
/// 1. [`decide_gateways`](Self::decide_gateways), if the [Gateways are stale](Self::has_stale_gateways).
/// 2. [`plan_hosts`](Self::plan_hosts) and [`set_hosts`](Self::set_hosts), if there are [new host
///    claims](Self::has_new_host_claims) or new host ownership records.
/// 3. [`decide`](Self::decide).
/// 4. [`set_backend`](Self::set_backend) for each [stale backend](Self::take_stale_backends).
/// 5. [`publish`](Self::publish).
#[derive(Default)]
pub struct TableBuilder {
    /// The Ingresses of the gateway's classes, and those whose class is missing (orphans).
    pub(super) ingresses: BTreeMap<String, Ingress>,
    pub(super) shared_hosts: Vec<SharedHost>,
    pub(super) records: HostRecords,
    pub(super) plan: HostPlan,
    pub(super) settings: Settings,
    pub(super) placement: GatewayPlacement,
    pub(super) object_cache: HashMap<ObjectKey, CachedObject>,
    /// For each link (a reason to share a group), the keys of the members that have it.
    pub(super) links: Index<MemberLink, String>,

    pub(super) groups: BTreeMap<GroupId, Group>,
    /// The number of groups with members formed so far, from which new ids are derived.
    pub(super) formed_groups: GroupId,
    pub(super) topics: Index<Topic, GroupId>,
    /// Each namespace's usage of its limits, summed over all groups.
    pub(super) spent: HashMap<String, NamespaceUsage>,
    /// The namespaces that have reached a limit.
    pub(super) full_namespaces: HashSet<String>,
    /// By name.
    pub(super) backends: BTreeMap<String, ResolvedBackend>,
    pub(super) backends_by_address: Index<Ipv4Addr, String>,

    pub(super) stale_members: BTreeSet<String>,
    pub(super) has_stale_gateways: bool,
    pub(super) has_stale_common: bool,
    pub(super) has_new_host_claims: bool,
    pub(super) stale_backends: BTreeSet<String>,
    /// The topics whose entries in the table may be outdated.
    pub(super) unpublished: BTreeSet<Topic>,
}

impl TableBuilder {
    /// Updates an Ingress or an orphan. `None`: the Ingress is gone, or belongs to another controller.
    pub fn set_ingress(&mut self, key: &str, new: Option<Ingress>) {
        if new.is_none() && !self.ingresses.contains_key(key) {
            return;
        }
        self.has_new_host_claims |= self.ingresses.get(key).map(aged_claims) != new.as_ref().map(aged_claims);
        self.change_member(key, |builder| match new {
            Some(new) => drop(builder.ingresses.insert(key.to_owned(), new)),
            None => drop(builder.ingresses.remove(key)),
        });
    }

    /// Updates the settings.
    pub fn set_settings(&mut self, settings: Settings) {
        if std::mem::replace(&mut self.settings, settings) != self.settings {
            self.mark_all_stale();
        }
    }

    /// The host ownership records that the Ingresses and the shared Gateways need.
    #[must_use]
    pub fn plan_hosts(&self, stored: &HostRecords, timers: Timers) -> HostPlan {
        let mut ingresses: Vec<&Ingress> = self.ingresses.values().collect();
        Ingress::sort(&mut ingresses);
        HostPlan::new(stored, &ingresses, &self.shared_hosts, timers)
    }

    /// Updates the stored host records, and the plan with the reasons why some hosts lack a record.
    pub fn set_hosts(&mut self, stored: HostRecords, plan: HostPlan) {
        let old = self.plan.verdicts(&self.records);
        let new = plan.verdicts(&stored);
        for (host, ..) in old.symmetric_difference(&new) {
            self.stale_members.extend(self.links.get(MemberLink::Host((*host).to_owned())).cloned());
            self.has_stale_common = true;
        }
        (self.records, self.plan, self.has_new_host_claims) = (stored, plan, false);
    }

    /// Updates the nodes and the ports. Each Ingress has notes about them.
    pub fn set_placement(&mut self, placement: GatewayPlacement) {
        if std::mem::replace(&mut self.placement, placement) != self.placement {
            let all = self.topics.keys_from(Topic::Source(String::new()));
            self.unpublished.extend(all.take_while(|topic| matches!(topic, Topic::Source(_))).cloned());
        }
    }

    /// Records that a Service, Secret or ConfigMap was created, changed or deleted.
    pub fn note_object(&mut self, kind: Kind, key: &str) {
        if kind == Kind::Service {
            self.note_endpoints(key);
        }

        let key = (kind, key.to_owned());
        self.object_cache.remove(&key);
        for id in self.topics.get(Topic::Object(key)) {
            match *id {
                GATEWAY_API => self.has_stale_gateways = true,
                COMMON => self.has_stale_common = true,
                _ => self.stale_members.extend(self.groups[id].members.first().cloned()),
            }
        }
    }

    /// Records that an EndpointSlice of this Service has changed.
    pub fn note_endpoints(&mut self, service: &str) {
        self.stale_backends.extend(names_below(&self.backends, format!("{service}:")).cloned());
    }

    /// Records that a NetworkPolicy in this namespace has changed.
    pub fn note_policies(&mut self, namespace: &str) {
        let start = if namespace == minipod_routing::NAMESPACE { String::new() } else { format!("{namespace}/") };
        self.stale_backends.extend(names_below(&self.backends, start).cloned());
    }

    /// Records that a pod gained or lost an address.
    pub fn note_address(&mut self, address: Ipv4Addr) {
        self.stale_backends.extend(self.backends_by_address.get(address).cloned());
    }

    /// Records that any endpoint may have changed.
    pub fn note_all_endpoints(&mut self) {
        self.stale_backends.extend(self.backends.keys().cloned());
    }

    /// Records that any Service, Secret or ConfigMap may have changed.
    pub fn note_all_objects(&mut self) {
        self.object_cache.clear();
        self.mark_all_stale();
    }

    /// Records that an input of [`TableBuilder::decide_gateways`] has changed.
    pub fn note_gateways(&mut self) {
        self.has_stale_gateways = true;
    }

    /// Marks all groups for recomputation.
    pub fn mark_all_stale(&mut self) {
        self.stale_members.extend(self.ingresses.keys().cloned().chain([SHARED_HOSTS.to_owned()]));
        (self.has_stale_gateways, self.has_stale_common) = (true, true);
    }

    /// Whether a result is stale.
    #[must_use]
    pub fn has_work(&self) -> bool {
        self.has_stale_gateways
            || self.has_stale_common
            || !self.stale_members.is_empty()
            || !self.stale_backends.is_empty()
    }

    /// Whether the Gateway API objects must be translated again.
    #[must_use]
    pub fn has_stale_gateways(&self) -> bool {
        self.has_stale_gateways
    }

    /// Whether the Ingresses and Gateways request different hosts than at the last [`TableBuilder::set_hosts`].
    #[must_use]
    pub fn has_new_host_claims(&self) -> bool {
        self.has_new_host_claims
    }

    /// Whether an Ingress has one of the gateway's classes.
    #[must_use]
    pub fn has_ingresses(&self) -> bool {
        self.ingresses.values().any(|ingress| !ingress.is_orphan)
    }

    /// Whether a route forwards to a Service in this namespace.
    #[must_use]
    pub fn has_backends_in(&self, namespace: &str) -> bool {
        names_below(&self.backends, format!("{namespace}/")).next().is_some()
    }

    /// The keys of the Secrets that the routes need.
    pub fn secrets(&self) -> impl Iterator<Item = &str> {
        self.topics.keys_from(Topic::Object((Kind::Secret, String::new()))).map_while(|topic| match topic {
            Topic::Object((Kind::Secret, key)) => Some(key.as_str()),
            _ => None,
        })
    }
}

/// Everything that [`HostPlan`] reads from an Ingress, besides its key.
fn aged_claims(ingress: &Ingress) -> (i64, Vec<&str>) {
    (ingress.created_ms, ingress.claims().collect())
}

fn names_below(backends: &BTreeMap<String, ResolvedBackend>, start: String) -> impl Iterator<Item = &String> {
    backends.range(start.clone()..).map(|(name, _)| name).take_while(move |name| name.starts_with(&start))
}
