//! The watch cache's secondary indexes. They find objects by label, owner, port and so on, without scanning a whole
//! kind. A `group` is the set of objects that share one `IndexKey`.

use std::{
    collections::BTreeSet,
    hash::{BuildHasher, RandomState},
    sync::{Arc, LazyLock},
};

use minipod_api_types::{Ingress, Service};
use minipod_proto::{
    Kind,
    selector::{LabelSelector, Operator},
    sleep,
    v1::{Document, Object},
};

/// A property by which objects can be looked up.
#[derive(Clone, Copy, Hash)]
pub(crate) enum IndexKey<'a> {
    /// The objects with this uid in their `ownerReferences`.
    OwnedBy(&'a str),
    /// The objects that have a label with this key and value.
    Labelled(&'a str, &'a str),
    /// The workloads that pause or scale to zero when idle: those with the annotation [`sleep::AFTER`].
    SleepEnabled,
    /// The Services with this number among their [external ports](minipod_api_types::ServiceSpec::external_ports).
    WithExternalPort(u64),
    /// The Services that [may have external addresses](minipod_api_types::ServiceSpec::may_have_external_addresses).
    Exposed,
    /// The Ingresses that have a rule for this host, which may be empty.
    WithHost(&'a str),
    /// The PVCs whose node-local directory is on this node.
    ClaimsOn(&'a str),
    /// The nodes whose kernel has this boot id.
    WithBootId(&'a str),
}

impl IndexKey<'_> {
    /// The index stores this hash, which needs less memory than the strings. The hasher is randomly seeded, so users
    /// cannot craft collisions.
    fn digest(self) -> u64 {
        static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
        HASHER.hash_one(self)
    }

    /// The digests of the groups that an object belongs to.
    pub fn digests_of(object: &Object) -> Box<[u64]> {
        let meta = object.meta();
        let mut groups: Vec<_> = meta.labels.iter().map(|(key, value)| IndexKey::Labelled(key, value)).collect();
        groups.extend(meta.owner_references.iter().map(|owner| IndexKey::OwnedBy(&owner.uid)));
        groups.extend(meta.annotations.get(sleep::AFTER).map(|_| IndexKey::SleepEnabled));
        groups.extend(object.as_claim().and_then(|claim| claim.node()).map(IndexKey::ClaimsOn));
        let node_info = object.as_node().and_then(|node| node.status().node_info.as_ref());
        groups.extend(node_info.map(|info| IndexKey::WithBootId(&info.boot_id)));

        let kind = object.as_document().and_then(Document::kind_of);
        let rules = if kind == Some(Kind::Ingress) { Ingress::of(object).spec.rules } else { Vec::new() };
        groups.extend(rules.iter().map(|rule| IndexKey::WithHost(&rule.host)));
        if kind == Some(Kind::Service) {
            let spec = Service::of(object).spec;
            groups.extend(spec.external_ports().into_iter().map(IndexKey::WithExternalPort));
            groups.extend(spec.may_have_external_addresses().then_some(IndexKey::Exposed));
        }

        groups.iter().map(|group| group.digest()).collect()
    }
}

/// The index for one kind: pairs of an `IndexKey` hash and an object key.
#[derive(Default)]
pub(crate) struct SecondaryIndex(BTreeSet<(u64, Arc<str>)>);

impl SecondaryIndex {
    /// Updates the index for a changed object, given the digests of its old and new groups.
    pub fn change(&mut self, key: &Arc<str>, before: &[u64], after: &[u64]) {
        if before != after {
            for digest in before {
                self.0.remove(&(*digest, Arc::clone(key)));
            }
            self.0.extend(after.iter().map(|digest| (*digest, Arc::clone(key))));
        }
    }

    /// The keys in a group that begin with `prefix`, in sorted order.
    pub fn keys<'a>(&'a self, group: IndexKey, prefix: &'a str) -> impl Iterator<Item = &'a str> + Clone + use<'a> {
        let wanted = group.digest();
        let later = self.0.range((wanted, Arc::from(prefix))..);
        later.take_while(move |(digest, key)| *digest == wanted && key.starts_with(prefix)).map(|(_, key)| &**key)
    }

    /// The keys of the objects with the rarest label that a selector requires. `None` if it requires no exact value.
    pub fn candidates<'a>(
        &'a self,
        selector: &LabelSelector,
        prefix: &'a str,
    ) -> Option<impl Iterator<Item = &'a str> + use<'a>> {
        let demands =
            selector.requirements().iter().filter(|rule| rule.operator == Operator::In && rule.values.len() == 1);
        let mut groups: Vec<_> =
            demands.map(|rule| self.keys(IndexKey::Labelled(&rule.key, &rule.values[0]), prefix)).collect();

        // Advance all iterators in lockstep until one is exhausted, so that the cost depends only on the smallest
        // group.
        let mut rests = groups.clone();
        while groups.len() > 1 {
            if let Some(smallest) = rests.iter_mut().position(|rest| rest.next().is_none()) {
                return Some(groups.swap_remove(smallest));
            }
        }

        groups.pop()
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::manifest;

    use super::*;

    fn digests(kind: Kind, metadata: &str, spec: &str) -> Box<[u64]> {
        let yaml = format!("{{kind: {kind}, metadata: {{name: a, {metadata}}}, spec: {{{spec}}}}}");
        let object = Object::from_json(kind, manifest::parse_value(&yaml).expect("YAML")).expect("an object");
        IndexKey::digests_of(&object)
    }

    #[test]
    fn a_service_is_found_only_by_its_present_ports() {
        let mut index = SecondaryIndex::default();
        let mut before = Box::<[u64]>::default();
        let key = Arc::<str>::from("n/a");
        for (spec, want, is_exposed) in [
            ("type: LoadBalancer, ports: [{port: 80, nodePort: 30001}]", &[80, 30_001][..], true),
            ("type: NodePort, ports: [{port: 80, nodePort: 30002}]", &[30_002], false),
            ("ports: [{port: 80}]", &[], false),
            ("externalIPs: [192.0.2.1], ports: [{port: 80}]", &[80], true),
        ] {
            let after = digests(Kind::Service, "", spec);
            index.change(&key, &before, &after);
            before = after;
            let has = |group: IndexKey| index.keys(group, "").eq(["n/a"]);
            let found = [80, 30_001, 30_002].into_iter().filter(|number| has(IndexKey::WithExternalPort(*number)));
            assert_eq!(found.collect::<Vec<_>>(), want, "{spec}");
            assert_eq!(has(IndexKey::Exposed), is_exposed, "{spec}");
        }

        index.change(&key, &before, &[]);
        assert!(index.0.is_empty());
    }

    #[test]
    fn a_selector_passes_only_the_objects_with_its_rarest_label() {
        let mut index = SecondaryIndex::default();
        for (namespace, number) in ["m", "n"].into_iter().flat_map(|name| (0..50).map(move |number| (name, number))) {
            let labels = format!("labels: {{a: common, instance: i{number}, z: common}}");
            index.change(&format!("{namespace}/{number}").into(), &[], &digests(Kind::ReplicaSet, &labels, ""));
        }

        for (selector, prefix, want) in [
            ("a=common,instance=i7,z=common", "n/", Some(1)),
            ("a=common,instance=i7,z!=other", "", Some(2)),
            ("a=common,instance=none", "n/", Some(0)),
            ("a=common", "m/", Some(50)),
            ("instance in (i1,i2),a", "n/", None),
            ("", "", None),
        ] {
            let candidates = index.candidates(&LabelSelector::parse(selector).expect("a selector"), prefix);
            assert_eq!(candidates.map(Iterator::count), want, "{selector}");
        }
    }
}
