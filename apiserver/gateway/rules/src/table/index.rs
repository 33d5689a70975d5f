//! An ordered multimap.

use std::collections::BTreeSet;

/// The default of `V` must be its smallest value.
pub(super) struct Index<K, V>(BTreeSet<(K, V)>);

impl<K, V> Default for Index<K, V> {
    fn default() -> Self {
        Index(BTreeSet::new())
    }
}

impl<K: Ord + Clone, V: Ord + Default> Index<K, V> {
    pub fn set(&mut self, key: K, value: V, is_present: bool) {
        if is_present {
            self.0.insert((key, value));
        } else {
            self.0.remove(&(key, value));
        }
    }

    pub fn get(&self, key: K) -> impl Iterator<Item = &V> {
        let entries = self.0.range((key.clone(), V::default())..);
        entries.take_while(move |(found, _)| *found == key).map(|(_, value)| value)
    }

    pub fn has(&self, key: K) -> bool {
        self.get(key).next().is_some()
    }

    /// The keys in order, starting at `first`. A key appears once for each of its values.
    pub fn keys_from(&self, first: K) -> impl Iterator<Item = &K> {
        self.0.range((first, V::default())..).map(|(key, _)| key)
    }
}
