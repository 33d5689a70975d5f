//! *Locked* Secrets are those that this API server cannot decrypt. Its watch cache holds only their names. Readers must
//! get an error for them, and must not conclude that they do not exist.
//!
//! The set changes only when the cache reloads the whole datastore, which terminates all watches. So a watch needs to
//! be checked only when it begins.

use std::{collections::BTreeSet, sync::Arc};

use minipod_apiserver_storage::{RawEvent, SECRETS, StoreError, error::ApiError, is_locked};
use minipod_proto::Kind;

use crate::{Cache, state::key_prefix};

/// The Secrets that this server cannot decrypt, as `namespace/name`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LockedSecrets(Arc<BTreeSet<String>>);

fn name(key: &[u8]) -> Option<&str> {
    std::str::from_utf8(key.strip_prefix(SECRETS.as_bytes())?).ok()
}

fn has_locked_value(event: &RawEvent) -> bool {
    event.value.as_ref().is_some_and(|value| is_locked(&event.key, value))
}

impl FromIterator<String> for LockedSecrets {
    fn from_iter<I: IntoIterator<Item = String>>(secrets: I) -> LockedSecrets {
        LockedSecrets(Arc::new(secrets.into_iter().collect()))
    }
}

impl LockedSecrets {
    /// Removes the locked Secrets from the listed items, and returns their names.
    pub(super) fn take_from(items: &mut Vec<RawEvent>) -> Vec<String> {
        let locked = items.extract_if(.., |item| has_locked_value(item));
        locked.filter_map(|item| name(&item.key).map(str::to_owned)).collect()
    }

    /// Whether an event adds, changes or removes a locked Secret.
    pub(super) fn is_changed_by(&self, event: &RawEvent) -> bool {
        name(&event.key).is_some_and(|name| self.contains(name)) || has_locked_value(event)
    }

    /// Whether this server can decrypt all Secrets.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the Secret `namespace/name` is locked.
    pub fn contains(&self, secret: &str) -> bool {
        self.0.contains(secret)
    }

    /// The first locked Secret in `namespace`, or in any namespace if `namespace` is empty.
    pub fn first_in(&self, namespace: &str) -> Option<&str> {
        let prefix = key_prefix(namespace);
        self.0.range(prefix.clone()..).next().map(String::as_str).filter(|secret| secret.starts_with(&prefix))
    }
}

impl Cache {
    /// The Secrets that this server currently cannot decrypt.
    pub fn locked(&self) -> LockedSecrets {
        self.read().locked.clone()
    }

    /// Checks that the set of locked Secrets has not changed since [`Cache::locked`] returned `before`.
    ///
    /// # Errors
    /// UNAVAILABLE if it has.
    pub fn check_locked(&self, before: &LockedSecrets) -> Result<(), ApiError> {
        if Arc::ptr_eq(&self.read().locked.0, &before.0) {
            return Ok(());
        }
        Err(ApiError::Unavailable("the Secrets that this API server can decrypt have just changed; try again".into()))
    }

    /// Calls `read` only if no locked Secret would be missing from its result. `read` lists or starts watching `kind`
    /// in `namespace` (empty: in all namespaces).
    ///
    /// # Errors
    /// UNAVAILABLE if this server cannot decrypt one of the objects.
    pub fn read_unless_locked<T>(&self, kind: Kind, namespace: &str, read: impl FnOnce() -> T) -> Result<T, ApiError> {
        if kind != Kind::Secret {
            return Ok(read());
        }
        let locked = self.locked();
        if let Some(secret) = locked.first_in(namespace) {
            return Err(StoreError::locked(secret).into());
        }
        let found = read();
        self.check_locked(&locked).map(|()| found)
    }
}
