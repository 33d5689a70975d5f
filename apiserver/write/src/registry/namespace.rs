//! Checks the namespace of each new object, so that no object appears in a namespace that is missing or being deleted.

use minipod_apiserver_storage::{Guard, error::ApiError, keys};
use minipod_proto::Kind;

use super::Registry;

impl Registry {
    /// Checks that the namespace of a new object exists and is not being deleted. Returns a guard (transaction
    /// precondition) that fails if the namespace changes meanwhile; `None` for a cluster-scoped object.
    pub async fn namespace_guard(&self, kind: Kind, key: &str) -> Result<Option<Guard>, ApiError> {
        let Some(namespace) = keys::namespace_of(kind, key) else { return Ok(None) };
        match self.cached_or_stored(Kind::Namespace, namespace).await? {
            Some(entry) if entry.object.meta().deletion_timestamp.is_some() => {
                Err(ApiError::NamespaceTerminating { namespace: namespace.to_owned() })
            }
            Some(entry) => Ok(Some(Guard::new(keys::object(Kind::Namespace, namespace), entry.revision))),
            None => Err(ApiError::NotFound { kind: Kind::Namespace, key: namespace.to_owned() }),
        }
    }
}
