//! Prevents privilege escalation. Rejects a write that would give its sender more than their own permissions allow: a
//! role or a binding with additional permissions, or `externalIPs`, with which a Service intercepts the packets that
//! pods and nodes send to that address.

use minipod_api_types::Service;
use minipod_apiserver_auth::{AccessControl, permissions::Permission, roles};
use minipod_apiserver_kinds::ObjectDraft;
use minipod_apiserver_storage::error::ApiError;
use minipod_decisions::exposure::{ExposedAt, Exposure};
use minipod_identity::{User, rbac::RoleBinding, user::MASTERS};
use minipod_proto::Kind;
use serde::de::DeserializeOwned;

/// Checks a valid object. `old` is the stored object of an update.
pub fn check(
    access: &AccessControl,
    user: &User,
    old: Option<&ObjectDraft>,
    new: &ObjectDraft,
) -> Result<(), ApiError> {
    match new.kind_of() {
        Some(Kind::Service) if !user.is_in(MASTERS) => check_external_ips(access, user, old, new),
        // An update that changes nothing grants nothing.
        Some(kind) if roles::KINDS.contains(&kind) && old != Some(new) => check_grants(access, user, old, new),
        _ => Ok(()),
    }
}

fn check_grants(
    access: &AccessControl,
    user: &User,
    old: Option<&ObjectDraft>,
    new: &ObjectDraft,
) -> Result<(), ApiError> {
    let policy = access.roles.policy();
    let decision = match new.kind_of() {
        Some(Kind::Role) => policy.may_write_role(user, old.and_then(|old| old.read().ok()).as_ref(), &read(new)?),
        Some(Kind::ClusterRole) => {
            policy.may_write_cluster_role(user, old.and_then(|old| old.read().ok()).as_ref(), &read(new)?)
        }
        // A change of a binding's metadata grants nothing.
        _ if old.is_some_and(|old| old.has_same_content(new)) => Ok(()),
        // Both kinds of bindings have the same fields.
        Some(Kind::RoleBinding) => policy.may_bind(user, &new.meta().namespace, &read::<RoleBinding>(new)?.role_ref),
        _ => policy.may_bind(user, "", &read::<RoleBinding>(new)?.role_ref),
    };
    decision.map_err(|refused| ApiError::Forbidden(refused.to_string()))
}

fn read<T: DeserializeOwned>(object: &ObjectDraft) -> Result<T, ApiError> {
    object.read().map_err(|error| ApiError::invalid_field("object", error.to_string()))
}

/// A write needs the permission for each external IP that it adds, and for all of them if it adds a port.
fn check_external_ips(
    access: &AccessControl,
    user: &User,
    old: Option<&ObjectDraft>,
    new: &ObjectDraft,
) -> Result<(), ApiError> {
    let exposure =
        |service: &ObjectDraft| Exposure::with_spec(service.maybe_without_text(), &service.typed::<Service>().spec);
    let before = old.map(exposure).unwrap_or_default();
    let after = exposure(new);
    let has_new_port = after.ports.iter().any(|port| !before.ports.contains(port));

    for ip in after.external_ips().filter(|ip| has_new_port || !before.places.contains(&ExposedAt::Address(*ip))) {
        let namespace = new.meta().namespace.clone();
        let name = ip.to_string();
        let permission = Permission { namespace, name, ..Permission::new("use", "minipod.dev", "externalips") };
        let checked = access.check(user, &[permission]);
        checked.map_err(|denied| ApiError::Forbidden(format!("spec.externalIPs: {}", denied.message())))?;
    }

    Ok(())
}
