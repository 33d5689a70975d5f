//! Writes the objects that the API server provides, such as the ServiceAccount `default` of each namespace. They go
//! through the write chain (the admission pipeline).

use futures_util::future::BoxFuture;
use minipod_apiserver_kinds::{kind_of, managed_fields};
use minipod_apiserver_storage::error::ApiError;
use minipod_kube_schema::managed_fields::{FieldManager, ManagedFields};
use minipod_proto::{
    Kind, Resource,
    accounts::DEFAULT_ACCOUNT,
    defaults,
    v1::{ConfigMap, Document, Namespace, Object, ObjectMeta, object},
};

use super::WriteChain;
use crate::{
    admission::ingress_class::built_in_ingress_class,
    request::{Operation, WriteRequest},
};

/// The namespaces that every Kubernetes cluster has. Charts and controllers rely on them, so a missing one is created
/// along with its first object.
const WELL_KNOWN_NAMESPACES: [&str; 4] = ["default", "kube-system", "kube-public", "kube-node-lease"];

impl WriteChain {
    /// Creates an object, unless it exists or its namespace is being deleted.
    ///
    /// # Errors
    /// The other errors of [`WriteChain::create`].
    pub async fn create_if_missing(&self, object: Object) -> Result<(), ApiError> {
        let request = WriteRequest::by_server(Operation::Create, kind_of(&object)?);
        match self.create(&request, object).await {
            Ok(_) | Err(ApiError::Exists { .. } | ApiError::NamespaceTerminating { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Replaces an object except for its status.
    ///
    /// # Errors
    /// Same as [`WriteChain::update`].
    pub async fn update_as_server(&self, object: Object) -> Result<(), ApiError> {
        let request = WriteRequest::by_server(Operation::Update, kind_of(&object)?);
        self.update(&request, &object.key(), &|_| Ok(object.clone())).await.map(drop)
    }

    /// Same as [`WriteChain::update_as_server`], for an object in which only the top-level field `field` is new.
    /// `managedFields` shows the write as a forced apply of that field by `manager`.
    ///
    /// # Errors
    /// Same as [`WriteChain::update`].
    pub async fn apply_as_server(&self, object: Object, field: &str, manager: &str) -> Result<(), ApiError> {
        let kind = kind_of(&object)?;
        let update = WriteRequest::by_server(Operation::Update, kind);
        let request = WriteRequest { is_apply: true, field_manager: manager, ..update };

        let writer = request.field_owner(self.registry.now());
        let fields = serde_json::json!({field: object.to_json()[field]});
        let applied = |old: &Object| Ok(with_forced_ownership(&object, old, kind, &fields, &writer));
        self.update(&request, &object.key(), &applied).await.map(drop)
    }

    /// Creates a namespace if it is a well-known one and does not exist. The future is boxed, because a creation calls
    /// this function.
    pub fn ensure_well_known_namespace<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), ApiError>> {
        Box::pin(async move {
            if !WELL_KNOWN_NAMESPACES.contains(&name) {
                return Ok(());
            }

            // `encryption` turns on the encryption of Secrets in a new cluster, and it considers a cluster new only
            // while `default` is missing.
            self.registry.storage.encryption().await?;

            // The same holds for the built-in IngressClass. In an upgraded cluster it must not become the default.
            if name == defaults::NAMESPACE && self.registry.read(Kind::Namespace, name).await?.is_none() {
                Box::pin(self.create_if_missing(built_in_ingress_class(true))).await?;
            }

            let mut namespace = Namespace::default();
            namespace.meta_mut().name = name.into();
            Box::pin(self.create_if_missing(namespace.into())).await
        })
    }

    /// Creates the account `default` of a namespace, unless it exists or the namespace is being deleted.
    ///
    /// # Errors
    /// When the namespace does not exist, or the datastore cannot be written.
    pub async fn ensure_default_account(&self, namespace: &str) -> Result<(), ApiError> {
        if self.registry.cache.has(Kind::ServiceAccount, &format!("{namespace}/{DEFAULT_ACCOUNT}")) {
            return Ok(());
        }

        let meta = ObjectMeta { namespace: namespace.into(), name: DEFAULT_ACCOUNT.into(), ..ObjectMeta::default() };
        self.create_if_missing(Document { metadata: Some(meta), ..Document::empty(Kind::ServiceAccount) }.into()).await
    }

    /// Creates a ConfigMap, or corrects it if its data differs.
    ///
    /// # Errors
    /// When the write fails.
    pub async fn ensure_config_map(&self, wanted: ConfigMap) -> Result<(), ApiError> {
        let Some(entry) = self.registry.cache.get(Kind::ConfigMap, &wanted.key()) else {
            return self.create_if_missing(wanted.into()).await;
        };

        if matches!(&entry.object.kind, Some(object::Kind::ConfigMap(stored)) if stored.data != wanted.data) {
            self.update_as_server(wanted.into()).await?;
        }
        Ok(())
    }
}

/// A copy of `object` with the `managedFields` that result from a forced apply of `fields` to `old` by `writer`.
fn with_forced_ownership(
    object: &Object,
    old: &Object,
    kind: Kind,
    fields: &serde_json::Value,
    writer: &FieldManager,
) -> Object {
    let mut owners = ManagedFields::parse(&old.meta().managed_fields_json).unwrap_or_default();
    let merged = owners.apply(managed_fields::schema(kind, None), &old.to_json(), fields, writer, true);

    let mut new = object.clone();
    if let Some(meta) = new.meta_mut()
        && merged.is_ok()
    {
        meta.managed_fields_json = owners.to_text();
    }
    new
}
