//! Checks the namespace of each new object, so that no object appears in a namespace that is missing or being deleted.

use std::sync::Arc;

use minipod_apiserver_storage::{Guard, error::ApiError, keys};
use minipod_proto::Kind;

use super::Registry;

impl Registry {
    /// Checks that the namespace of a new object exists and is not being deleted.
    /// Returns a guard that fails if the namespace changes meanwhile; `None` for a cluster-scoped object.
    pub(crate) async fn namespace_guard(&self, kind: Kind, key: &str) -> Result<Option<Guard>, ApiError> {
        let Some(namespace) = keys::namespace_of(kind, key) else { return Ok(None) };
        let mut known = self.cache.get(Kind::Namespace, namespace);
        if known.is_none() {
            known = self.read(Kind::Namespace, namespace).await?.map(Arc::new);
        }
        let known = known.map(|entry| (entry.object.meta().deletion_timestamp.is_some(), entry.revision));
        match known {
            Some((false, revision)) => Ok(Some(Guard::new(keys::object(Kind::Namespace, namespace), revision))),
            Some((true, _)) => Err(ApiError::NamespaceTerminating { namespace: namespace.to_owned() }),
            None => Err(ApiError::NotFound { kind: Kind::Namespace, key: namespace.to_owned() }),
        }
    }
}
