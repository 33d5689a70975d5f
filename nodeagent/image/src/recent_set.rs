//! A bounded set that evicts its oldest values. Image records use it for digests and credential hashes.

use serde::{Deserialize, Serialize};

/// A set of at most 100 values, the newest last. This type limits the size of lists in an image's record that could
/// grow without bound.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RecentSet<T>(Vec<T>);

impl<T> Default for RecentSet<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T: PartialEq + Clone> RecentSet<T> {
    const MAX_VALUES: usize = 100;

    /// Adds a value. Returns whether it was new.
    pub fn insert(&mut self, value: T) -> bool {
        if self.contains(&value) {
            return false;
        }
        self.0.push(value);
        self.drop_oldest();
        true
    }

    /// Whether the set contains the value.
    #[must_use]
    pub fn contains(&self, value: &T) -> bool {
        self.0.contains(value)
    }

    pub(super) fn values(&self) -> &[T] {
        &self.0
    }

    /// Adds the values of another set. They count as older than all values of this set.
    pub fn merge_older(&mut self, older: &Self) {
        let others: Vec<T> = older.0.iter().filter(|value| !self.contains(value)).cloned().collect();
        self.0.splice(..0, others);
        self.drop_oldest();
    }

    fn drop_oldest(&mut self) {
        self.0.drain(..self.0.len().saturating_sub(Self::MAX_VALUES));
    }
}
