//! The strategy of namespaces.

use minipod_apiserver_storage::error::ApiError;
use minipod_kube_schema::namespace::{enforce_finalizers, is_dormant};
use minipod_proto::{Resource, defaults, v1::Namespace};

use crate::{Subresource, WriteContext, strategy::Strategy};

/// The namespaces that nobody can delete, as in Kubernetes.
const PROTECTED: [&str; 3] = ["default", "kube-system", "kube-public"];

pub struct NamespaceStrategy;

impl Strategy for NamespaceStrategy {
    type Resource = Namespace;

    fn prepare_create(&self, namespace: &mut Namespace, _: &WriteContext) {
        namespace.status.insert(Default::default()).phase = "Active".into();
        // The defaults could not know a generated name.
        defaults::label_namespace(namespace);
        enforce_finalizers(namespace);
    }

    fn prepare_update(&self, old: &Namespace, new: &mut Namespace, context: &WriteContext) {
        new.status.clone_from(&old.status);
        // The spec has only the finalizers, which the subresource `finalize` changes. Dormant ones may be dropped by
        // the write that would give them their effect.
        if !is_dormant(&old.clone().into()) {
            new.spec.clone_from(&old.spec);
        }
        if context.client.is_some() {
            enforce_finalizers(new);
        }
    }

    fn prepare_subresource(&self, _: Subresource, stored: &mut Namespace, sent: &Namespace) -> Result<(), ApiError> {
        stored.spec.clone_from(&sent.spec);
        enforce_finalizers(stored);
        Ok(())
    }

    /// The objects in the namespace go first.
    fn needs_cleanup(&self, _: &Namespace) -> bool {
        true
    }

    fn prepare_delete(&self, namespace: &mut Namespace) -> Result<(), ApiError> {
        if PROTECTED.contains(&namespace.name()) {
            return Err(ApiError::NamespaceProtected { namespace: namespace.name().to_owned() });
        }
        namespace.status.get_or_insert_default().phase = "Terminating".into();
        Ok(())
    }
}
