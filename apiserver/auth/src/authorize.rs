//! Authorization: decides whether a user has a permission, based on RBAC and, for a node, on the pods that it runs.

use minipod_identity::{
    User,
    rbac::{Decision, Request as Question},
};
use minipod_proto::{Kind, references::Reference};
use tonic::Status;

use crate::{AccessControl, permissions::Permission};

impl AccessControl {
    /// Checks that a user has all these permissions.
    ///
    /// # Errors
    /// PERMISSION_DENIED for the first missing permission; the message suggests a role that would grant it. An empty
    /// `permissions` is refused too.
    pub fn check(&self, user: &User, permissions: &[Permission]) -> Result<(), Status> {
        if permissions.is_empty() {
            return Err(Status::permission_denied("the request names no object, so no role allows it"));
        }

        for permission in permissions {
            if user.node_name() == Some(permission.pods_of_node.as_str()) {
                continue;
            }
            let Permission { verb, group, resource, subresource, namespace, name, .. } = permission;
            let query = Question { user, verb, group, resource, subresource, namespace, name };
            if let Decision::Denied { reason } = self.authorize(&query) {
                return Err(Status::permission_denied(reason));
            }
        }

        Ok(())
    }

    /// Decides whether a user may do something.
    pub fn authorize(&self, query: &Question) -> Decision {
        if query.user.node_name().is_some_and(|node| self.reads_its_own(node, query)) {
            return Decision::Allowed;
        }
        self.roles.policy().authorize(query)
    }

    /// Whether a node reads its Node object, one of its pods, or an object that one of its pods refers to.
    fn reads_its_own(&self, node: &str, query: &Question) -> bool {
        let Question { verb, group, resource, subresource, namespace, name, .. } = *query;
        if !matches!(verb, "get" | "list" | "watch") || !group.is_empty() || !subresource.is_empty() {
            return false;
        }

        let wanted = match resource {
            "nodes" => return name == node,
            // A node may only `get` a pod by name. A watch would also show a later pod of that name on another node.
            "pods" if verb == "get" => {
                return self.cache.get(Kind::Pod, &format!("{namespace}/{name}")).is_some_and(|pod| pod.node() == node);
            }
            "secrets" => Reference::Secret(name.to_owned()),
            "configmaps" => Reference::ConfigMap(name.to_owned()),
            "persistentvolumeclaims" => Reference::Claim(name.to_owned()),
            _ => return false,
        };
        let pods = self.cache.pods_of(node);
        pods.iter().any(|pod| pod.namespace() == namespace && pod.summary.references.contains(&wanted))
    }
}
