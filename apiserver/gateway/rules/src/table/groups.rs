//! Partitions Ingresses into *groups* whose members can affect each other, and computes each group's routing table
//! rows. Together, the groups give the same result as one computation over all Ingresses. A *site* is the row for one
//! virtual host. A *topic* is anything that groups contribute to or depend on, such as a row or a Secret.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use minipod_routing::table::SITE_PREFIX;

use super::{
    builder::{TableBuilder, Topic},
    object_cache::{CachingReader, ObjectKey},
};
use crate::{
    gateway_api::{self, ApiObject, GatewayApiInputs, GatewayApiOutcome, inner_ports::InnerPorts},
    ingress::Ingress,
    sites::{self, NamespaceUsage, ReferencedObjects, SiteDecision, SiteInputs},
    text::wildcard_of,
};

pub(super) type GroupId = u64;
/// The group for all objects of the Gateway API. It has no members.
pub(super) const GATEWAY_API: GroupId = 0;
/// The group for [`sites::decide_common`]. It has no members.
pub(super) const COMMON: GroupId = 1;
/// The key of the member that stands for the hosts of all shared Gateways (those on the nodes' ports 80 and 443). All
/// other members are Ingresses.
pub(super) const SHARED_HOSTS: &str = "";

/// A reason for which two members can affect each other. Members with the same link are in one group.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum MemberLink {
    /// Both refer to this host.
    Host(String),
    /// Both are in this namespace. This link counts only while the namespace has a `DefaultBackend` link or has reached
    /// a limit, in which case the ages of all its Ingresses decide which of them are served.
    Namespace(String),
    /// An Ingress of this namespace has only a default backend, which all hosts of the namespace get.
    DefaultBackend(String),
}

pub(super) struct Group {
    pub members: Vec<String>,
    pub decision: SiteDecision,
    /// The objects that the computation read.
    objects: BTreeSet<ObjectKey>,
}

impl Group {
    fn topics(&self) -> Vec<Topic> {
        let SiteDecision { rows, backends, notes, served, uncertified_hosts, .. } = &self.decision;
        let sources: BTreeSet<&String> = self.members.iter().chain(notes.keys()).chain(served).collect();
        let mut topics: Vec<Topic> = sources.into_iter().cloned().map(Topic::Source).collect();
        topics.extend(rows.keys().cloned().map(Topic::Row));
        topics.extend(self.objects.iter().cloned().map(Topic::Object));
        for (name, used) in backends {
            topics.push(Topic::Backend(name.clone()));
            topics.extend(used.sources.iter().map(|source| Topic::BackendOf(source.clone(), name.clone())));
        }
        for (host, sources) in uncertified_hosts {
            topics.push(Topic::Uncertified(host.clone()));
            topics.extend(sources.iter().map(|source| Topic::UncertifiedFor(host.clone(), source.clone())));
        }

        topics
    }

    fn sites(&self) -> impl Iterator<Item = Arc<str>> {
        self.decision.rows.keys().filter(|key| key.starts_with(SITE_PREFIX)).cloned()
    }
}

impl TableBuilder {
    /// Translates all Gateway API objects, which must be sorted [oldest first](ApiObject::sort).
    pub fn decide_gateways(
        &mut self,
        objects: &[&ApiObject],
        labels_of: &dyn Fn(&str) -> BTreeMap<String, String>,
        inner_ports: &InnerPorts,
        source: &mut dyn ReferencedObjects,
        now_s: i64,
    ) -> GatewayApiOutcome {
        let inputs = GatewayApiInputs { objects, labels_of, settings: &self.settings, now_s };
        let mut kept = CachingReader { source, kept: &mut self.object_cache, asked: BTreeSet::new() };
        let (mut outcome, mut decision) = gateway_api::decide(&inputs, &mut kept);
        outcome.add_ports(inner_ports, &mut decision);
        let group = Group { members: Vec::new(), decision, objects: kept.asked };
        self.remove_group(GATEWAY_API);
        self.add_group(GATEWAY_API, group);
        (self.has_stale_gateways, self.has_stale_common) = (false, true);
        if outcome.shared_hosts != self.shared_hosts {
            self.has_new_host_claims = true;
            let shared_hosts = std::mem::take(&mut outcome.shared_hosts);
            self.change_member(SHARED_HOSTS, |builder| builder.shared_hosts = shared_hosts);
        }

        outcome
    }

    /// Recomputes the stale groups. Returns the next time at which a certificate of these groups or of a Gateway
    /// becomes valid or expires, in seconds since 1970.
    pub fn decide(&mut self, source: &mut dyn ReferencedObjects, now_s: i64) -> Option<i64> {
        let mut old_sites = BTreeSet::new();
        let first_new = COMMON + self.formed_groups + 1;

        // A namespace that reaches a limit makes its members stale once more.
        while !self.stale_members.is_empty() {
            for members in self.regroup(&mut old_sites) {
                let group = self.decide_group(members, source, now_s);
                for (namespace, spent) in &group.decision.spent {
                    if spent.refusals > 0 && self.full_namespaces.insert(namespace.clone()) {
                        self.stale_members.extend(self.links.get(MemberLink::Namespace(namespace.clone())).cloned());
                        self.has_stale_common = true;
                    }
                }
                self.formed_groups += 1;
                self.add_group(COMMON + self.formed_groups, group);
            }
        }

        self.full_namespaces.retain(|namespace| self.spent.get(namespace).is_some_and(|spent| spent.refusals > 0));
        let new_sites: BTreeSet<_> = self.groups.range(first_new..).flat_map(|(_, group)| group.sites()).collect();
        if std::mem::take(&mut self.has_stale_common) || old_sites != new_sites {
            self.remove_group(COMMON);
            // A cluster without routes has no rows.
            if matches!(self.topics.keys_from(Topic::Row("".into())).next(), Some(Topic::Row(_))) {
                let common = self.decide_group(Vec::new(), source, now_s);
                self.add_group(COMMON, common);
            }
        }

        let decided = self.groups.range(..=COMMON).chain(self.groups.range(first_new..));
        decided.filter_map(|(_, group)| group.decision.changes_at_s).min()
    }

    /// Applies a change to one member, and updates its links in the index.
    pub(super) fn change_member(&mut self, key: &str, change: impl FnOnce(&mut TableBuilder)) {
        self.links_of(key).into_iter().for_each(|link| self.links.set(link, key.to_owned(), false));
        change(self);
        self.links_of(key).into_iter().for_each(|link| self.links.set(link, key.to_owned(), true));
        self.stale_members.insert(key.to_owned());
    }

    /// Empty for a member that is gone.
    fn links_of(&self, key: &str) -> Vec<MemberLink> {
        if key == SHARED_HOSTS {
            // An Ingress's wildcard reserves the names that it covers against other tenants' routes.
            let hosts = self
                .shared_hosts
                .iter()
                .flat_map(|requested| [Some(requested.host.clone()), wildcard_of(&requested.host)]);
            return hosts.flatten().map(MemberLink::Host).collect();
        }

        let Some(ingress) = self.ingresses.get(key) else { return Vec::new() };
        let mut links: Vec<MemberLink> = ingress.named_hosts().map(|host| MemberLink::Host(host.to_owned())).collect();
        links.push(MemberLink::Namespace(ingress.namespace.clone()));
        let is_default_backend = !ingress.has_rules && ingress.hosts.contains_key("");
        links.extend(is_default_backend.then(|| MemberLink::DefaultBackend(ingress.namespace.clone())));
        links
    }

    fn counts(&self, link: &MemberLink) -> bool {
        let MemberLink::Namespace(namespace) = link else { return true };
        self.full_namespaces.contains(namespace) || self.links.has(MemberLink::DefaultBackend(namespace.clone()))
    }

    /// Removes the groups of the stale members, and of all members that are linked to them now. Returns the members of
    /// each new group. `old_sites` gets the sites of the removed groups.
    fn regroup(&mut self, old_sites: &mut BTreeSet<Arc<str>>) -> Vec<Vec<String>> {
        let mut seen_members = BTreeSet::new();
        let mut seen_links = BTreeSet::new();
        let mut groups = Vec::new();
        while let Some(first) = self.stale_members.pop_first() {
            let mut members = Vec::new();
            let mut waiting = vec![first];
            while let Some(key) = waiting.pop() {
                if !seen_members.insert(key.clone()) {
                    continue;
                }

                let id = self.topics.get(Topic::Source(key.clone())).next().copied();
                if let Some(old) = id.and_then(|id| self.remove_group(id)) {
                    old_sites.extend(old.sites());
                    self.stale_members.extend(old.members);
                }

                let links = self.links_of(&key);
                members.extend((!links.is_empty()).then_some(key));
                for link in links.into_iter().filter(|link| self.counts(link) && seen_links.insert(link.clone())) {
                    waiting.extend(self.links.get(link).cloned());
                }
            }

            members.sort();
            groups.extend((!members.is_empty()).then_some(members));
        }

        groups
    }

    /// Without members, the result is the group [`COMMON`].
    fn decide_group(&mut self, members: Vec<String>, source: &mut dyn ReferencedObjects, now_s: i64) -> Group {
        let (orphans, mut ingresses): (Vec<&Ingress>, Vec<&Ingress>) =
            members.iter().filter_map(|key| self.ingresses.get(key)).partition(|ingress| ingress.is_orphan);
        Ingress::sort(&mut ingresses);
        let inputs = SiteInputs {
            ingresses: &ingresses,
            orphans: &orphans,
            shared_hosts: if members.iter().any(|key| key == SHARED_HOSTS) { &self.shared_hosts[..] } else { &[] },
            records: &self.records,
            plan: &self.plan,
            settings: &self.settings,
            spent_elsewhere: &self.spent,
            now_s,
        };

        let mut kept = CachingReader { source, kept: &mut self.object_cache, asked: BTreeSet::new() };
        let mut decision = SiteDecision::default();
        let decision = if members.is_empty() {
            let has_site = |host: &str| self.topics.has(Topic::Row(format!("{SITE_PREFIX}{host}").into()));
            decision.uncertified_hosts.insert(String::new(), BTreeSet::new());
            sites::decide_common(&inputs, &mut kept, &has_site, decision)
        } else {
            sites::decide(&inputs, &mut kept, decision)
        };
        Group { members, decision, objects: kept.asked }
    }

    fn add_group(&mut self, id: GroupId, group: Group) {
        self.count_group(id, &group, true);
        let unknown = group.decision.backends.keys().filter(|name| !self.backends.contains_key(*name));
        self.stale_backends.extend(unknown.cloned());
        self.groups.insert(id, group);
    }

    fn remove_group(&mut self, id: GroupId) -> Option<Group> {
        self.groups.remove(&id).inspect(|group| self.count_group(id, group, false))
    }

    /// Adds a group to the index and to the per-namespace totals, or removes it from both. A Secret that several groups
    /// reference is counted several times, so a total may reach a limit too early. The namespace then becomes one
    /// group, for which the count is exact.
    fn count_group(&mut self, id: GroupId, group: &Group, is_present: bool) {
        for topic in group.topics() {
            self.topics.set(topic.clone(), id, is_present);
            self.unpublished.insert(topic);
        }

        let count = |sum: usize, part: usize| if is_present { sum + part } else { sum - part };
        for (namespace, part) in &group.decision.spent {
            let sum = self.spent.remove(namespace).unwrap_or_default();
            let sum = NamespaceUsage {
                bytes: count(sum.bytes, part.bytes),
                patterns: count(sum.patterns, part.patterns),
                refusals: count(sum.refusals, part.refusals),
            };
            self.spent.extend((sum != NamespaceUsage::default()).then(|| (namespace.clone(), sum)));
        }
    }
}
