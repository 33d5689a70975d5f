//! The datastore keys that keep concurrent bindings on two API servers from violating an inter-pod rule (affinity,
//! anti-affinity or topology spread).
//!
//! A binding is a transaction. When it *compares* a key, it fails if the key was written since the server read it.
//!
//! - `/minipod/rules/announced` lists the *registered selectors* of all rules. A server registers a rule's selector
//!   before it binds a pod with that rule. Every binding compares this key, so every binding knows all rules.
//! - `/minipod/turns/<number>` are the *conflict keys*. Each selector hashes to one of them. A binding compares and
//!   writes the conflict keys of the pod's own rules, and of all registered selectors that match the pod.
//!
//! For example, pod P has an anti-affinity rule that matches pod Q, and Q has no rules. Both bindings write that rule's
//! conflict key. So either the second binding has seen the first, or its transaction fails.
//!
//! A registered selector may match more pods than its rule: it ignores the topology, and treats a namespace selector as
//! any namespace. Matching too many pods only costs time, whereas matching too few would violate rules.

use std::collections::{BTreeSet, HashMap};

use minipod_component_base::hash::fnv1a;
use minipod_proto::{
    rules::{Labels, Who},
    selector::LabelSelector,
};
use prost::Message;

/// Number of conflict keys. Selectors share them by hash. With more keys, fewer bindings would wait for each other, but
/// all keys of one binding must fit into its transaction.
pub const CONFLICT_KEYS: usize = 16;
/// After this many new selectors, a server removes the selectors that no pod needs any more.
const PRUNE_EVERY: usize = 64;
/// Maximum number of selectors. This many use a few tens of kilobytes. Above this limit, the server merges them: first
/// into selectors for all pods of a namespace, and if there are still too many, into one selector for all pods of the
/// cluster.
const LIMIT: usize = 512;

/// A set of conflict keys, with one bit for each.
pub type ConflictKeys = u16;

/// The numbers of the keys in a set.
pub fn numbers(conflict_keys: ConflictKeys) -> impl Iterator<Item = usize> {
    (0..CONFLICT_KEYS).filter(move |conflict_key| conflict_keys & (1 << conflict_key) != 0)
}

/// The selector of a rule, in the datastore's format.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Message)]
pub struct RuleSelector {
    /// The namespaces of the pods, sorted. Empty if `anywhere` is true.
    #[prost(string, repeated, tag = "1")]
    pub namespaces: Vec<String>,
    /// Whether the pods may be in any namespace.
    #[prost(bool, tag = "2")]
    pub anywhere: bool,
    /// The label selector in string form; empty matches all pods in these namespaces.
    #[prost(string, tag = "3")]
    pub labels: String,
}

/// The value stored at `/minipod/rules/announced`.
#[derive(Clone, PartialEq, Eq, Message)]
struct Record {
    #[prost(message, repeated, tag = "1")]
    all: Vec<RuleSelector>,
}

impl RuleSelector {
    /// Converts a rule's pod selector (`Who`) to the stored form; `None` if it has no label selector, and so matches no
    /// pod.
    pub fn of(who: &Who) -> Option<RuleSelector> {
        let labels = who.labels.as_ref()?.to_string();
        let anywhere = who.namespace_selector.is_some();
        let namespaces = if anywhere { Vec::new() } else { who.namespaces.iter().cloned().collect() };
        Some(RuleSelector { namespaces, anywhere, labels })
    }

    /// Whether this selector is guaranteed to match all pods that `other` matches.
    fn covers(&self, other: &RuleSelector) -> bool {
        let has_all_namespaces = || {
            !other.anywhere && other.namespaces.iter().all(|namespace| self.namespaces.binary_search(namespace).is_ok())
        };
        (self.labels.is_empty() || self.labels == other.labels) && (self.anywhere || has_all_namespaces())
    }

    /// The selector's conflict key, as a set with one bit. The hash function is FNV-1a, which gives the same result in
    /// every server and every build.
    pub fn conflict_key(&self) -> ConflictKeys {
        let hash = fnv1a(self.encode_to_vec());
        // The murmur3 finalizer. Without it, strings that differ only in their suffix would map to just a few keys.
        let mixed = (hash ^ (hash >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
        1 << ((mixed ^ (mixed >> 33)) % CONFLICT_KEYS as u64)
    }
}

/// All selectors, with an index by namespace.
#[derive(Debug, Default)]
pub struct RegisteredRules {
    all: Vec<RuleSelector>,
    /// The parsed labels and the conflict key of each entry in `all`.
    parsed: Vec<(LabelSelector, ConflictKeys)>,
    /// Indexes into `all`.
    by_namespace: HashMap<String, Vec<usize>>,
    /// Indexes of the selectors for any namespace.
    anywhere: Vec<usize>,
}

impl RegisteredRules {
    /// Indexes these selectors.
    pub fn new(mut all: Vec<RuleSelector>) -> RegisteredRules {
        all.sort_unstable();
        all.dedup();
        let mut by_namespace = HashMap::<String, Vec<usize>>::new();
        let mut anywhere = Vec::new();
        for (index, rule_selector) in all.iter().enumerate() {
            if rule_selector.anywhere {
                anywhere.push(index);
            }
            for namespace in &rule_selector.namespaces {
                by_namespace.entry(namespace.clone()).or_default().push(index);
            }
        }

        // An invalid selector, which no server writes, matches everything. That costs time but cannot violate a rule.
        let parsed = all
            .iter()
            .map(|rule_selector| {
                (LabelSelector::parse(&rule_selector.labels).unwrap_or_default(), rule_selector.conflict_key())
            })
            .collect();
        RegisteredRules { all, parsed, by_namespace, anywhere }
    }

    /// Decodes the stored list of selectors.
    ///
    /// # Errors
    /// When the value cannot be decoded.
    pub fn decode(value: &[u8]) -> Result<RegisteredRules, prost::DecodeError> {
        Ok(RegisteredRules::new(Record::decode(value)?.all))
    }

    /// Encodes the list of selectors for the datastore.
    pub fn encode(&self) -> Vec<u8> {
        Record { all: self.all.clone() }.encode_to_vec()
    }

    /// The number of selectors.
    pub fn len(&self) -> usize {
        self.all.len()
    }

    /// Whether the server should remove outdated selectors when it adds this many new ones. The removal reads all pods,
    /// so it does not happen with every new selector.
    pub fn should_prune(&self, additions: usize) -> bool {
        let next = self.len() + additions;
        self.len() / PRUNE_EVERY < next / PRUNE_EVERY || next > LIMIT
    }

    /// Whether there is no selector.
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    fn in_namespace(&self, namespace: &str) -> impl Iterator<Item = (&RuleSelector, &(LabelSelector, ConflictKeys))> {
        let named = self.by_namespace.get(namespace).into_iter().flatten();
        named.chain(&self.anywhere).filter_map(|index| Some((self.all.get(*index)?, self.parsed.get(*index)?)))
    }

    /// Conflict keys of all selectors that match a pod with these labels.
    pub fn conflict_keys_of(&self, namespace: &str, labels: &Labels) -> ConflictKeys {
        let matching = self.in_namespace(namespace).filter(|(_, (selector, _))| selector.matches(labels));
        matching.fold(0, |conflict_keys, (_, (_, conflict_key))| conflict_keys | conflict_key)
    }

    /// Conflict keys of the selectors that cover `rule_selector` (match all its pods); `None` if none does.
    pub fn covering(&self, rule_selector: &RuleSelector) -> Option<ConflictKeys> {
        // A covering selector must include every namespace of `rule_selector`, so it is enough to search the first
        // namespace.
        let first = rule_selector.namespaces.first().map_or("", String::as_str);
        let covering = self.in_namespace(first).filter(|(other, _)| other.covers(rule_selector));
        let conflict_keys = covering.fold(0, |conflict_keys, (_, (_, conflict_key))| conflict_keys | conflict_key);
        (conflict_keys != 0).then_some(conflict_keys)
    }

    /// Returns a copy that includes `additions`, and the conflict keys of the pruned selectors. It prunes only if
    /// `needed` is given: an old selector then stays only if it covers a selector in `needed`. If the copy would exceed
    /// `LIMIT`, its selectors are merged.
    pub fn with(
        &self,
        additions: &[RuleSelector],
        needed: Option<&BTreeSet<RuleSelector>>,
    ) -> (RegisteredRules, ConflictKeys) {
        let mut all = self.all.clone();
        let mut dropped = 0;
        if let Some(needed) = needed {
            all.retain(|rule_selector| {
                let keep = needed.contains(rule_selector) || needed.iter().any(|other| rule_selector.covers(other));
                dropped |= if keep { 0 } else { rule_selector.conflict_key() };
                keep
            });
        }

        all.extend(additions.iter().cloned());
        let next = RegisteredRules::new(all);
        if next.len() <= LIMIT {
            return (next, dropped);
        }

        let coarse = next.all.into_iter().map(|rule_selector| RuleSelector { labels: String::new(), ..rule_selector });
        let coarse = RegisteredRules::new(coarse.collect());
        if coarse.len() <= LIMIT { (coarse, dropped) } else { (RegisteredRules::everything(), dropped) }
    }

    /// One selector for all pods: every binding then writes the same conflict key.
    pub fn everything() -> RegisteredRules {
        RegisteredRules::new(vec![RuleSelector { anywhere: true, ..RuleSelector::default() }])
    }
}

#[cfg(test)]
#[path = "registered_rules_tests.rs"]
mod tests;
