//! The write rules (strategy) for roles and their bindings. The crate minipod-identity has their types and rules.

use minipod_identity::rbac::{ClusterRole, ClusterRoleBinding, Role, RoleBinding, validate};
use minipod_proto::problem::Problem;
use serde::{Serialize, de::DeserializeOwned};

use crate::{KindProperties, ObjectDraft, WriteContext, strategy::Strategy};

pub const ROLE: RbacStrategy<Role> = RbacStrategy { set_defaults: |_| {}, validate: |_, role| validate::role(role) };
pub const CLUSTER_ROLE: RbacStrategy<ClusterRole> =
    RbacStrategy { set_defaults: |_| {}, validate: |_, role| validate::cluster_role(role) };
pub const ROLE_BINDING: RbacStrategy<RoleBinding> =
    RbacStrategy { set_defaults: RoleBinding::set_defaults, validate: validate::role_binding };
pub const CLUSTER_ROLE_BINDING: RbacStrategy<ClusterRoleBinding> =
    RbacStrategy { set_defaults: ClusterRoleBinding::set_defaults, validate: validate::cluster_role_binding };

/// The rules of a role or a binding of the type `T`.
pub struct RbacStrategy<T> {
    set_defaults: fn(&mut T),
    /// Receives the stored object (for an update) and the new one.
    validate: fn(Option<&T>, &T) -> Vec<Problem>,
}

impl<T: Serialize + DeserializeOwned> Strategy for RbacStrategy<T> {
    type Resource = ObjectDraft;
    const PROPERTIES: KindProperties = KindProperties { is_created_by_update: true, ..KindProperties::DEFAULT };

    fn set_defaults(&self, document: &mut ObjectDraft, _: &WriteContext) {
        let Ok(mut typed) = document.read::<T>() else { return };
        (self.set_defaults)(&mut typed);
        document.set_unsorted_content(serde_json::to_value(typed).unwrap_or_default());
    }

    fn validate(&self, old: Option<&ObjectDraft>, new: &ObjectDraft) -> Vec<Problem> {
        match new.read::<T>() {
            Ok(new) => (self.validate)(old.and_then(|old| old.read().ok()).as_ref(), &new),
            Err(error) => vec![Problem::new("", error.to_string())],
        }
    }
}
