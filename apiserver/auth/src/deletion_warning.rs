//! Warns a user who deletes a role, a binding or a node whose removal a finalizer blocks.
//!
//! As in Kubernetes, such a role or binding grants its permissions until it is gone: operators put finalizers on their
//! own bindings, so that they can clean up. A node keeps its credentials, so that a controller can drain it first.

use minipod_apiserver_http::notes;
use minipod_proto::{Kind, v1::DeleteResponse};

use crate::roles;

/// Adds a warning to the response if the deleted object still grants permissions.
pub fn warn(deleted: &DeleteResponse) {
    notes::add(|notes| notes.warnings.extend(warning(deleted)));
}

fn warning(deleted: &DeleteResponse) -> Option<String> {
    let object = deleted.object.as_ref().filter(|_| !deleted.gone)?;
    let kind = object.kind_of()?;
    let effect = match kind {
        Kind::Node => "keeps its credentials",
        _ if roles::KINDS.contains(&kind) => "grants its permissions",
        _ => return None,
    };
    let finalizers = object.meta().finalizers.join(", ");
    Some(format!("{kind} {} {effect} until its finalizers are removed: {finalizers}", object.key()))
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::Object;

    use super::*;

    #[test]
    fn only_objects_that_still_grant_something_get_a_warning() {
        for (kind, gone, want) in [
            (
                Kind::ClusterRoleBinding,
                false,
                "ClusterRoleBinding a grants its permissions until its finalizers are removed: b/c",
            ),
            (Kind::Node, false, "Node a keeps its credentials until its finalizers are removed: b/c"),
            (Kind::ClusterRoleBinding, true, ""),
            (Kind::ServiceAccount, false, ""),
        ] {
            let mut object = Object::empty(kind);
            let meta = object.meta_mut().expect("metadata");
            meta.name = "a".into();
            meta.finalizers = vec!["b/c".into()];
            assert_eq!(warning(&DeleteResponse { object: Some(object), gone }).unwrap_or_default(), want);
        }
    }
}
