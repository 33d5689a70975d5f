//! Checks writes of roles and bindings, so that users cannot grant rights that they lack themselves.

use minipod_apiserver_storage::error::ApiError;
use minipod_identity::{
    User,
    rbac::{Escalation, RoleBinding},
};
use minipod_proto::{
    Kind,
    v1::{Document, Object},
};

use crate::Access;

impl Access {
    /// Checks that a user may write this valid object, if it is a role, a binding or a Service. `old`: the stored
    /// object that the new one replaces.
    ///
    /// # Errors
    /// [`ApiError::Forbidden`] when the object would grant rights that the user lacks. [`ApiError::Invalid`] when the
    /// server cannot tell what the object would grant.
    pub fn may_write(&self, user: &User, old: Option<&Object>, new: &Object) -> Result<(), ApiError> {
        let (Some(kind), Some(document)) = (new.kind_of(), new.as_document()) else { return Ok(()) };
        if kind == Kind::Service {
            return self.may_use_external_ips(user, old, new);
        }
        if !super::roles::KINDS.contains(&kind) {
            return Ok(());
        }
        match self.may_grant(user, kind, old.and_then(Object::as_document), document) {
            Ok(decision) => decision.map_err(|refused| ApiError::Forbidden(refused.to_string())),
            Err(error) => Err(ApiError::Invalid(format!("object: {error}"))),
        }
    }

    fn may_grant(
        &self,
        user: &User,
        kind: Kind,
        old: Option<&Document>,
        new: &Document,
    ) -> serde_json::Result<Result<(), Escalation>> {
        let policy = self.roles.policy();
        Ok(match kind {
            Kind::Role => policy.may_write_role(user, old.and_then(|old| old.read().ok()).as_ref(), &new.read()?),
            Kind::ClusterRole => {
                policy.may_write_cluster_role(user, old.and_then(|old| old.read().ok()).as_ref(), &new.read()?)
            }
            // Both kinds of bindings have the same fields, so both are read as `RoleBinding`. A change of the metadata
            // alone grants nothing and needs no check.
            Kind::RoleBinding | Kind::ClusterRoleBinding if old.is_none_or(|old| old.content != new.content) => {
                let namespace = if kind.namespaced() { new.meta().namespace.as_str() } else { "" };
                policy.may_bind(user, namespace, &new.read::<RoleBinding>()?.role_ref)
            }
            _ => Ok(()),
        })
    }
}
