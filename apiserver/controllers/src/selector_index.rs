//! Finds the selectors that match an object's labels, without a pass over all selectors of its namespace.

use std::{collections::HashMap, hash::BuildHasher};

use minipod_proto::{
    Kind,
    selector::{LabelSelector, Operator},
    v1::ObjectMeta,
};

/// The kind and the key of an object that has a selector.
type SelectorOwner = (Kind, String);

/// Each selector is in one *bucket*: that of a label it requires, or the bucket for selectors that require none.
#[derive(Default)]
pub(crate) struct SelectorIndex {
    buckets: HashMap<u64, Vec<(SelectorOwner, LabelSelector)>>,
    bucket_of_owner: HashMap<SelectorOwner, u64>,
}

impl SelectorIndex {
    /// Sets or removes the selector of an object. An object without a namespace selects in all namespaces.
    pub fn set(&mut self, owner: SelectorOwner, selector: Option<LabelSelector>) {
        if let Some(former) = self.bucket_of_owner.remove(&owner)
            && let Some(mut others) = self.buckets.remove(&former)
        {
            others.retain(|(other, _)| *other != owner);
            self.buckets.extend((!others.is_empty()).then_some((former, others)));
        }

        let Some(selector) = selector else { return };
        let namespace = owner.1.split_once('/').unwrap_or_default().0;
        let demands =
            selector.requirements().iter().filter(|rule| rule.operator == Operator::In && rule.values.len() == 1);

        // Many selectors may share a label such as `component=web`, so the emptiest bucket gets this one.
        let emptiest = demands
            .map(|rule| self.bucket(namespace, Some((&rule.key, &rule.values[0]))))
            .min_by_key(|bucket| self.buckets.get(bucket).map_or(0, Vec::len));
        let bucket = emptiest.unwrap_or_else(|| self.bucket(namespace, None));
        self.bucket_of_owner.insert(owner.clone(), bucket);
        self.buckets.entry(bucket).or_default().push((owner, selector));
    }

    /// The selectors that may match an object. The caller has to test each of them.
    pub fn candidates<'a>(&'a self, meta: &'a ObjectMeta) -> impl Iterator<Item = &'a (SelectorOwner, LabelSelector)> {
        let labels = meta.labels.iter().map(Some).chain([None]);
        let buckets =
            labels.flat_map(move |label| [meta.namespace.as_str(), ""].map(|scope| self.bucket(scope, label)));
        buckets.filter_map(|bucket| self.buckets.get(&bucket)).flatten()
    }

    fn bucket(&self, namespace: &str, label: Option<(&String, &String)>) -> u64 {
        self.buckets.hasher().hash_one((namespace, label))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn candidates(index: &SelectorIndex, namespace: &str, instance: &str) -> Vec<String> {
        let labels = [("a", "common"), ("instance", instance)].map(|(key, value)| (key.to_owned(), value.to_owned()));
        let meta = ObjectMeta { namespace: namespace.to_owned(), labels: labels.into(), ..ObjectMeta::default() };
        let mut keys: Vec<String> = index.candidates(&meta).map(|((_, key), _)| key.clone()).collect();
        keys.sort();
        keys
    }

    #[test]
    fn selector_checks_per_pod_do_not_grow_with_the_number_of_selectors() {
        for count in [30, 300] {
            let mut index = SelectorIndex::default();
            let mut set =
                |key: &str, text: &str| index.set((Kind::Service, key.into()), LabelSelector::parse(text).ok());
            (0..count).for_each(|number| set(&format!("n/s{number}"), &format!("a=common,instance=i{number}")));
            set("n/any", "instance in (i7,i8)");
            set("everywhere", "instance=i7");
            set("n/s9", "instance=moved");
            assert_eq!(candidates(&index, "n", "i7"), ["everywhere", "n/any", "n/s0", "n/s7"]);
            assert_eq!(candidates(&index, "n", "i9"), ["n/any", "n/s0"]);
            assert_eq!(candidates(&index, "n", "moved"), ["n/any", "n/s0", "n/s9"]);
            assert_eq!(candidates(&index, "other", "i7"), ["everywhere"]);

            for owner in Vec::from_iter(index.bucket_of_owner.keys().cloned()) {
                index.set(owner, None);
            }
            assert!(index.buckets.is_empty());
        }
    }
}
