//! Checks the namespace of each new object, so that no object appears in a namespace that is missing or being deleted.
//! Creates the well-known namespaces on demand.

use std::sync::Arc;

use minipod_apiserver_storage::{Guard, error::ApiError, keys};
use minipod_proto::{
    Kind,
    v1::{CreateRequest, Namespace, Object},
};

use super::Registry;

/// The namespace that always exists.
pub const DEFAULT_NAMESPACE: &str = "default";

/// The namespaces that every cluster of Kubernetes has. Charts and controllers rely on them, so each is created when
/// the first object is put into it.
const WELL_KNOWN: [&str; 4] = [DEFAULT_NAMESPACE, "kube-system", "kube-public", "kube-node-lease"];

/// Creates the namespace `default` unless it exists.
///
/// # Errors
/// When the store cannot be written.
pub async fn ensure_default(registry: &Registry) -> Result<(), ApiError> {
    ensure(registry, DEFAULT_NAMESPACE).await
}

async fn ensure(registry: &Registry, name: &str) -> Result<(), ApiError> {
    // `encryption` must run before `default` is created. It turns on the encryption of Secrets in a new cluster, and it
    // considers a cluster new only while `default` is missing.
    registry.storage.encryption().await?;
    let mut namespace = Namespace::default();
    namespace.metadata.get_or_insert_default().name = name.into();
    let request = CreateRequest { object: Some(Object::from(namespace)), dry_run: false };
    match registry.create(request).await {
        Ok(_) | Err(ApiError::Exists { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

impl Registry {
    /// Checks that the namespace of a new object exists and is not being deleted. A missing namespace in `WELL_KNOWN`
    /// is created. Returns a guard that fails if the namespace changes meanwhile; `None` for a cluster-scoped object.
    pub(crate) async fn namespace_guard(&self, kind: Kind, key: &str) -> Result<Option<Guard>, ApiError> {
        let Some(namespace) = keys::namespace_of(kind, key) else { return Ok(None) };
        let mut known = self.cache.get(Kind::Namespace, namespace);
        if known.is_none() {
            known = self.read(Kind::Namespace, namespace).await?.map(Arc::new);
        }
        if known.is_none() && WELL_KNOWN.contains(&namespace) {
            Box::pin(ensure(self, namespace)).await?;
            known = self.read(Kind::Namespace, namespace).await?.map(Arc::new);
        }
        let known = known.map(|entry| (entry.object.meta().deletion_timestamp.is_some(), entry.revision));
        match known {
            Some((false, revision)) => Ok(Some(Guard::new(keys::object(Kind::Namespace, namespace), revision))),
            Some((true, _)) => Err(ApiError::Precondition(format!(
                "namespace {namespace} is being deleted: nothing new is made in it"
            ))),
            None => Err(ApiError::NotFound { kind: Kind::Namespace, key: namespace.to_owned() }),
        }
    }
}
