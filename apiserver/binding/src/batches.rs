//! Splits pod bindings into *batches*, each small enough for one datastore transaction. No I/O.
//!
//! A binding writes the pod, possibly its PVCs, and the node's resource *ledger* (the record
//! of its resources in use). So three pods without PVCs on one node need four keys.

use std::collections::{BTreeMap, BTreeSet};

/// The limits of one transaction.
#[derive(Debug, Clone, Copy)]
pub struct TransactionLimits {
    /// Maximum number of keys that the transaction may compare. The same limit applies to the keys that it writes.
    pub keys: usize,
    /// Maximum number of bytes that the transaction may write.
    pub bytes: usize,
}

/// The keys and bytes that one binding adds to a transaction. The node's ledger key is counted separately, because all
/// bindings to the node share it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BindingLoad<'a> {
    /// The proposed node.
    pub node: &'a str,
    /// The number of keys for the pod and its PVCs.
    pub keys: usize,
    /// The size of the pod plus its share of the node's ledger.
    pub bytes: usize,
}

/// Creates batches that keep the order of the items.
pub fn in_order<T>(items: Vec<T>, load_of: impl Fn(&T) -> BindingLoad<'_>, limits: TransactionLimits) -> Vec<Vec<T>> {
    let mut batches = Vec::<Vec<T>>::new();
    let mut nodes = BTreeSet::new();

    // The last batch's key count and size. The count excludes ledger keys.
    let mut keys = 0_usize;
    let mut bytes = 0_usize;
    for item in items {
        let load = load_of(&item);
        let keys_with_item = keys + load.keys + nodes.len() + usize::from(!nodes.contains(load.node));
        if batches.is_empty() || keys_with_item > limits.keys || bytes.saturating_add(load.bytes) > limits.bytes {
            nodes.clear();
            (keys, bytes) = (0, 0);
            batches.push(Vec::new());
        }

        nodes.insert(load.node.to_owned());
        (keys, bytes) = (keys + load.keys, bytes.saturating_add(load.bytes));
        if let Some(batch) = batches.last_mut() {
            batch.push(item);
        }
    }

    batches
}

/// Creates batches that keep each node's pods together. They are split only if they do not fit into one transaction.
pub fn by_node<T>(items: Vec<T>, load_of: impl Fn(&T) -> BindingLoad<'_>, limits: TransactionLimits) -> Vec<Vec<T>> {
    let mut nodes: BTreeMap<String, Vec<T>> = BTreeMap::new();
    for item in items {
        match nodes.get_mut(load_of(&item).node) {
            Some(group) => group.push(item),
            None => drop(nodes.insert(load_of(&item).node.to_owned(), vec![item])),
        }
    }

    let mut batches: Vec<Vec<T>> = Vec::new();
    // The last batch's key count and size. `keys` starts at the limit, so the first group opens a new batch.
    let mut keys = limits.keys;
    let mut bytes = 0_usize;
    for mut group in nodes.into_values() {
        while !group.is_empty() {
            let (count, group_keys, group_bytes) = fitting_prefix(group.iter().map(&load_of), limits);
            let rest = group.split_off(count);
            match batches.last_mut() {
                Some(last)
                    if keys.saturating_add(group_keys + 1) <= limits.keys
                        && bytes.saturating_add(group_bytes) <= limits.bytes =>
                {
                    (keys, bytes) = (keys + group_keys + 1, bytes + group_bytes);
                    last.append(&mut group);
                }
                _ => {
                    (keys, bytes) = (group_keys + 1, group_bytes);
                    batches.push(std::mem::take(&mut group));
                }
            }
            group = rest;
        }
    }

    batches
}

/// How many of a node's first items fit into one transaction, as (items, keys without the ledger, bytes). The first
/// item always counts as fitting.
fn fitting_prefix<'a>(
    loads: impl Iterator<Item = BindingLoad<'a>>,
    limits: TransactionLimits,
) -> (usize, usize, usize) {
    let mut count = 0;
    let mut keys = 0;
    let mut bytes = 0_usize;
    for load in loads {
        if count > 0 && (keys + load.keys + 1 > limits.keys || bytes.saturating_add(load.bytes) > limits.bytes) {
            break;
        }
        (count, keys, bytes) = (count + 1, keys + load.keys, bytes.saturating_add(load.bytes));
    }

    (count, keys, bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    type Item = (char, &'static str, usize, usize);

    fn load_of(item: &Item) -> BindingLoad<'_> {
        BindingLoad { node: item.1, bytes: item.2, keys: item.3 }
    }

    /// Batches the `given` items with the method that `way` selects. `a:n1:10` is a ten-byte item for node n1, and
    /// `a:n1:10:3` is one with three keys.
    fn check(way: &str, limits: TransactionLimits, given: &'static str, want: &str) {
        let items = given.split_whitespace().map(|word| {
            let mut parts = word.split(':');
            let name = parts.next().and_then(|name| name.chars().next()).expect("a name");
            let node = parts.next().expect("a node");
            let bytes = parts.next().expect("a size");
            let keys = parts.next().map_or(1, |keys| keys.parse().expect("a number"));
            (name, node, bytes.parse().expect("a number"), keys)
        });
        let items: Vec<Item> = items.collect();
        let batches =
            if way == "in order" { in_order(items, load_of, limits) } else { by_node(items, load_of, limits) };

        for batch in &batches {
            let nodes: BTreeSet<&str> = batch.iter().map(|item| item.1).collect();
            let bytes: usize = batch.iter().map(|item| item.2).sum();
            let keys: usize = batch.iter().map(|item| item.3).sum();
            let fits = keys + nodes.len() <= limits.keys && bytes <= limits.bytes;
            assert!(batch.len() == 1 || fits, "{batches:?}");
        }

        let shown: Vec<String> =
            batches.iter().map(|batch| batch.iter().map(|item| item.0.to_string()).collect::<String>()).collect();
        assert_eq!(shown.join(" "), want, "{way}, {limits:?}: {given}");
    }

    #[test]
    fn binding_batch_cases() {
        let keys = |keys| TransactionLimits { keys, bytes: 1_000 };
        let mixed = "a:n2:1 b:n1:1 c:n2:1 d:n1:1 e:n3:1";
        check("in order", keys(100), mixed, "abcde");
        check("by node", keys(100), mixed, "bdace");
        check("in order", keys(4), mixed, "ab cd e");
        check("by node", keys(4), mixed, "bd ac e");
        check("by node", keys(6), mixed, "bdac e");
        check("by node", keys(3), "a:n:1 b:n:1 c:n:1", "ab c");

        // PVCs count as keys too.
        check("in order", keys(4), "a:n:1 b:n:1:2 c:n:1 d:n:1:9 e:n:1", "ab c d e");
        check("by node", keys(4), "a:n:1 b:n:1:2 c:n:1 d:n:1:9 e:n:1", "ab c d e");

        // An item that is too large for any transaction gets one of its own, and the datastore rejects it.
        check("in order", keys(100), "a:n:600 b:n:600 c:m:400 d:m:1001 e:m:1", "a bc d e");
        check("by node", keys(100), "a:n:600 b:n:600 c:m:400 d:m:1001 e:m:1", "c d ea b");
        check("in order", keys(1), "a:n:1 b:n:1", "a b");
        check("by node", keys(1), "a:n:1 b:n:1", "a b");
        check("by node", keys(100), "", "");
    }
}
