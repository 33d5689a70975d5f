//! The release keys of a cluster or a machine. Both store them as files: `NAME.pem` for a trusted key, and
//! `NAME.removed` for one that must never be trusted again.

use std::collections::{BTreeMap, BTreeSet};

use crate::PublicKey;

/// The namespace of [`KEYS_CONFIG_MAP`].
pub const KEYS_NAMESPACE: &str = "kube-system";
/// The ConfigMap with the files of the cluster's [`KeySet`].
pub const KEYS_CONFIG_MAP: &str = "minipod-release-keys";

const TRUSTED: &str = "pem";
const REMOVED: &str = "removed";

/// Keys that are trusted or removed. A removal is final.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeySet {
    trusted: BTreeSet<PublicKey>,
    removed: BTreeSet<PublicKey>,
}

impl KeySet {
    /// Reads files by their names and contents. Ignores those without a key.
    #[must_use]
    pub fn from_files(files: &BTreeMap<String, String>) -> KeySet {
        let mut set = KeySet::default();
        for (name, text) in files {
            match (name.rsplit_once('.'), PublicKey::from_pem(text)) {
                (Some((_, TRUSTED)), Ok(key)) => set.add(key),
                (Some((_, REMOVED)), Ok(key)) => set.remove(key),
                _ => {}
            }
        }

        set
    }

    /// The files, named after the keys' ids.
    #[must_use]
    pub fn to_files(&self) -> BTreeMap<String, String> {
        let trusted = self.trusted.iter().map(|key| (key, TRUSTED));
        let all = trusted.chain(self.removed.iter().map(|key| (key, REMOVED)));

        all.map(|(key, extension)| (format!("{}.{extension}", key.id()), key.to_pem())).collect()
    }

    /// Trusts a key, unless it was removed.
    pub fn add(&mut self, key: PublicKey) {
        if !self.is_removed(&key) {
            self.trusted.insert(key);
        }
    }

    /// Distrusts a key for good.
    pub fn remove(&mut self, key: PublicKey) {
        self.trusted.remove(&key);
        self.removed.insert(key);
    }

    /// Adds and removes what `other` does.
    pub fn merge(&mut self, other: KeySet) {
        other.removed.into_iter().for_each(|key| self.remove(key));
        other.trusted.into_iter().for_each(|key| self.add(key));
    }

    /// The trusted keys.
    #[must_use]
    pub fn trusted(&self) -> &BTreeSet<PublicKey> {
        &self.trusted
    }

    /// Whether a key was removed.
    #[must_use]
    pub fn is_removed(&self, key: &PublicKey) -> bool {
        self.removed.contains(key)
    }
}
