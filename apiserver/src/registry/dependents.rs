//! Frees the *dependents* of an object that is deleted with the policy `Orphan`. A dependent names that object in its
//! `ownerReferences`, so a garbage collector would delete it too.

use std::sync::Arc;

use minipod_proto::{
    Kind,
    v1::{Object, ObjectMeta},
};

use super::{ANY_WRITE, Changed, Registry};
use crate::{entry::Entry, error::ApiError};

/// The finalizer that keeps the owner until its dependents are free. Its controller adopts nothing meanwhile.
pub(super) const ORPHAN: &str = "orphan";

impl Registry {
    /// The objects that name this one as an owner. An owner in a namespace has dependents only there.
    async fn dependents(&self, owner: &ObjectMeta) -> Result<Vec<(Kind, Arc<Entry>)>, ApiError> {
        self.catch_up().await?;
        let is_dependent =
            |entry: &Arc<Entry>| entry.object.meta().owner_references.iter().any(|one| one.uid == owner.uid);
        let mut found = Vec::new();
        for (kind, entries) in self.cache.in_namespace(&owner.namespace) {
            found.extend(entries.into_iter().filter(is_dependent).map(|entry| (kind, entry)));
        }
        Ok(found)
    }

    /// Takes an owner out of all its dependents, and then takes [`ORPHAN`] from it. If the server ends in between, a
    /// second deletion finishes the work.
    pub(super) async fn free_dependents(&self, kind: Kind, owner: &Object) -> Result<(), ApiError> {
        let uid = &owner.meta().uid;
        for (kind, entry) in self.dependents(owner.meta()).await? {
            self.change_metadata(kind, &entry.key, |meta| meta.owner_references.retain(|owner| owner.uid != *uid))
                .await?;
        }
        self.change_metadata(kind, &owner.key(), |meta| meta.finalizers.retain(|name| name != ORPHAN)).await
    }

    async fn change_metadata(&self, kind: Kind, key: &str, change: impl Fn(&mut ObjectMeta)) -> Result<(), ApiError> {
        let edit = |old: &Object| {
            let mut new = old.clone();
            new.meta_mut().into_iter().for_each(&change);
            Ok(new)
        };
        match self.rewrite((kind, key, Changed::Spec), (false, ANY_WRITE), edit).await {
            Ok(_) | Err(ApiError::NotFound { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
