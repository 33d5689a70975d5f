//! Create on update: the write chain (admission pipeline) creates the object if a client's update or server-side apply
//! finds none. gRPC and Kubernetes' HTTP API share these rules.

use minipod_apiserver_auth::permissions::Permission;
use minipod_apiserver_kinds::{Subresource, properties_of};
use minipod_apiserver_storage::error::ApiError;
use minipod_proto::{manifest, v1::Object};

use super::WriteChain;
use crate::{
    registry::CreatedObject,
    request::{Operation, WriteRequest},
};

impl WriteRequest<'_> {
    /// Whether a replacement or a server-side apply that has failed with `error` falls back to
    /// [`WriteChain::create_missing`].
    pub fn falls_back_to_create(&self, error: &ApiError) -> bool {
        let kind = self.resource.kind();
        matches!(error, ApiError::NotFound { kind: missing, .. } if *missing == kind)
            && self.subresource == Subresource::None
            && (self.is_apply || properties_of(kind).is_created_by_update)
    }
}

impl WriteChain {
    /// Creates the object that `update` has not found. `new` must have its namespace.
    ///
    /// # Errors
    /// When a replacement specifies a uid, or the user lacks the permission to create the object. Otherwise as
    /// [`WriteChain::create`].
    pub async fn create_missing(&self, update: &WriteRequest<'_>, new: Object) -> Result<CreatedObject, ApiError> {
        let resource = &update.resource;
        let meta = new.meta();

        // A client that has read the object sends its uid. That client must not bring back a deleted object. A
        // server-side apply has checked the uid by its own rule.
        if !update.is_apply && !meta.uid.is_empty() {
            let message = "Precondition failed: no object has this uid; leave out metadata.uid to create a new one";
            return Err(ApiError::Precondition(message.into()));
        }

        // The auth middleware has checked only the permission to update.
        let permission = Permission {
            namespace: if resource.is_namespaced() { meta.namespace.clone() } else { String::new() },
            name: meta.name.clone(),
            ..Permission::new("create", resource.group(), resource.plural())
        };
        self.access
            .check(update.user, &[permission])
            .map_err(|status| ApiError::Forbidden(status.message().to_owned()))?;

        let request = WriteRequest { operation: Operation::Create, ..update.clone() };
        self.create(&request, manifest::for_creation(new)).await
    }
}
