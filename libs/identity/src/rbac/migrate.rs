//! Decides which default roles an existing cluster gets. A binding may refer to a role that does not exist, for example
//! because it came with a Helm chart. Such a binding grants nothing, and an upgrade must not change that.

use super::{
    defaults::{BOOTSTRAPPING_LABEL, EXTERNAL_IPS, LATER_ROLES, defaults},
    types::{ClusterObjects, ClusterRoleBinding, Objects, Subject},
};
use crate::user::AUTHENTICATED;

/// The binding that lets anyone who may write a Service set its `externalIPs`, as version 0.1.1 did. It is not a
/// default binding: a cluster gets it once, when it is upgraded.
#[must_use]
pub fn external_ips_for_all() -> ClusterRoleBinding {
    ClusterRoleBinding::new(EXTERNAL_IPS, EXTERNAL_IPS, vec![Subject::group(AUTHENTICATED)])
}

/// The default roles and bindings that a cluster with these objects should have. Also returns a log message about each
/// role that the cluster does not get.
#[must_use]
pub fn applicable_defaults(existing: &Objects) -> (ClusterObjects, Vec<String>) {
    let mut applicable = defaults();
    let mut notices = Vec::new();
    let stored = |name: &str| existing.cluster.roles.iter().find(|role| role.metadata.name == name);

    // Dangling bindings can exist only in a cluster whose API server has already written the default roles.
    if stored("system:aggregate-to-edit").is_none() {
        return (applicable, notices);
    }

    for (name, ..) in LATER_ROLES {
        match stored(name) {
            Some(role) if role.metadata.labels.contains_key(BOOTSTRAPPING_LABEL) => continue,
            // A user has created a role with this name.
            Some(_) => {}
            None => {
                let Some(binding) = first_binding(existing, name) else { continue };
                notices.push(format!(
                    "the default ClusterRole {name:?} is not created, because the {binding} would then grant \
                     permissions; to get the role, delete the binding and restart the API server"
                ));
            }
        }

        applicable.roles.retain(|role| role.metadata.name != *name);
        applicable.bindings.retain(|binding| binding.role_ref.name != *name);
    }

    (applicable, notices)
}

/// The kind and the name of a binding that refers to a ClusterRole. A default binding does not count, because a server
/// may have stored it just before its role.
fn first_binding(existing: &Objects, role: &str) -> Option<String> {
    let mut of_cluster =
        existing.cluster.bindings.iter().filter(|it| !it.metadata.labels.contains_key(BOOTSTRAPPING_LABEL));
    if let Some(binding) = of_cluster.find(|it| it.role_ref.name == role) {
        return Some(format!("ClusterRoleBinding {}", binding.metadata.name));
    }
    let binding = existing.bindings.iter().find(|it| it.role_ref.kind == "ClusterRole" && it.role_ref.name == role)?;
    Some(format!("RoleBinding {}/{}", binding.metadata.namespace, binding.metadata.name))
}

#[cfg(test)]
mod tests {
    use super::{
        super::{ClusterRole, ClusterRoleBinding, RoleBinding, RoleRef, Subject},
        *,
    };

    const ROLE: &str = "system:monitoring";

    #[test]
    fn an_upgrade_grants_nothing_through_a_stored_binding() {
        let eve = || vec![Subject::user("eve")];
        for (stored, gets_role, notice) in [
            ("", true, ""),
            ("binding of a Role", true, ""),
            ("default binding", true, ""),
            ("cluster binding, new cluster", true, ""),
            ("cluster binding, default role", true, ""),
            ("cluster binding", false, "ClusterRoleBinding b "),
            ("binding of a ClusterRole", false, "RoleBinding n/b "),
            ("own role", false, ""),
        ] {
            let mut existing = Objects { cluster: defaults(), ..Objects::default() };
            existing.cluster.roles.retain(|role| role.metadata.name != ROLE || stored.contains("default role"));
            existing.cluster.bindings.retain(|_| stored == "default binding");
            if stored.contains("new cluster") {
                existing.cluster.roles.clear();
            }

            match stored.split(',').next().unwrap() {
                "cluster binding" => existing.cluster.bindings.push(ClusterRoleBinding::new("b", ROLE, eve())),
                "binding of a Role" => existing.bindings.push(RoleBinding::new("n", "b", RoleRef::role(ROLE), eve())),
                "binding of a ClusterRole" => {
                    existing.bindings.push(RoleBinding::new("n", "b", RoleRef::cluster_role(ROLE), eve()));
                }
                "own role" => existing.cluster.roles.push(ClusterRole::new(ROLE, Vec::new())),
                _ => {}
            }

            let (applicable, notices) = applicable_defaults(&existing);
            assert_eq!(applicable.roles.iter().any(|role| role.metadata.name == ROLE), gets_role, "{stored}");
            assert_eq!(applicable.bindings.iter().any(|binding| binding.role_ref.name == ROLE), gets_role, "{stored}");
            assert_eq!(notices.is_empty(), notice.is_empty(), "{stored}");
            assert!(notices.concat().contains(notice), "{stored}: {notices:?}");
        }
    }
}
