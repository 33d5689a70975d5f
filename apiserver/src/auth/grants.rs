//! The rule that nobody grants more rights than they have: who may write a role or a binding.

use minipod_identity::{
    User,
    rbac::{ClusterRoleBinding, Escalation, RoleBinding},
};
use minipod_proto::{
    Kind,
    v1::{Document, Object, object},
};
use serde::de::DeserializeOwned;

use super::Access;
use crate::error::ApiError;

impl Access {
    /// Checks that a user may write this object, if it is a role or a binding. `old`: the stored object that the new one
    /// replaces.
    ///
    /// # Errors
    /// [`ApiError::Forbidden`] when the object would grant rights that the user lacks.
    pub fn may_write(&self, user: &User, old: Option<&Object>, new: &Object) -> Result<(), ApiError> {
        let (Some(kind), Some(document)) = (new.kind_of(), document_in(new)) else { return Ok(()) };
        let old = old.and_then(document_in);
        self.may_grant(user, kind, old, document).map_err(|refused| ApiError::Forbidden(refused.to_string()))
    }

    fn may_grant(&self, user: &User, kind: Kind, old: Option<&Document>, new: &Document) -> Result<(), Escalation> {
        let policy = self.policy();
        // The registry refuses an object that cannot be read.
        match kind {
            Kind::Role => match new.read() {
                Ok(new) => policy.may_write_role(user, stored(old).as_ref(), &new),
                Err(_) => Ok(()),
            },
            Kind::ClusterRole => match new.read() {
                Ok(new) => policy.may_write_cluster_role(user, stored(old).as_ref(), &new),
                Err(_) => Ok(()),
            },
            Kind::RoleBinding => match (new.read::<RoleBinding>(), stored::<RoleBinding>(old)) {
                (Ok(new), Some(old)) if (&old.subjects, &old.role_ref) == (&new.subjects, &new.role_ref) => Ok(()),
                (Ok(new), _) => policy.may_bind(user, &new.metadata.namespace, &new.role_ref),
                (Err(_), _) => Ok(()),
            },
            Kind::ClusterRoleBinding => match (new.read::<ClusterRoleBinding>(), stored::<ClusterRoleBinding>(old)) {
                (Ok(new), Some(old)) if (&old.subjects, &old.role_ref) == (&new.subjects, &new.role_ref) => Ok(()),
                (Ok(new), _) => policy.may_bind(user, "", &new.role_ref),
                (Err(_), _) => Ok(()),
            },
            _ => Ok(()),
        }
    }
}

fn document_in(object: &Object) -> Option<&Document> {
    match &object.kind {
        Some(object::Kind::Document(document)) => Some(document),
        _ => None,
    }
}

fn stored<T: DeserializeOwned>(old: Option<&Document>) -> Option<T> {
    old.and_then(|old| old.read().ok())
}
