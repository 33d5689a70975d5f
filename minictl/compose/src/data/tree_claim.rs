//! The PVC that holds a project's uploaded files.

use minictl_core::connection::{Connection, WITHOUT_WARNINGS};
use minictl_core::volumes::operations;
use minipod_client::ClientError;
use minipod_compose::PROJECT_LABEL;
use minipod_compose::data_layout::TREE_CLAIM;
use minipod_proto::Resource;
use minipod_proto::claims::{ONE_NODE, STORAGE};
use minipod_proto::host_paths::INITIAL_NODE;
use minipod_proto::v1::{PersistentVolumeClaim, PersistentVolumeClaimSpec, ResourceRequirements};

/// The built-in StorageClass does not enforce the size, and `up` can raise it.
const SIZE: &str = "1Mi";

/// A new PVC that starts on this node.
pub fn on_node(namespace: &str, name: &str, node: &str) -> PersistentVolumeClaim {
    let mut claim = unplaced(namespace, name);

    claim.meta_mut().annotations.insert(INITIAL_NODE.to_owned(), node.to_owned());
    claim
}

/// Whether the default StorageClass belongs to a storage driver. Only a pod can fill such a volume. A dry run tells,
/// because a tenant may not read the classes. The real write reports any error.
pub async fn would_belong_to_driver(connection: &Connection, namespace: &str) -> bool {
    // The project's namespace may not exist yet.
    for namespace in [namespace, "default"] {
        let dry_run = connection.client.create_object(unplaced(namespace, TREE_CLAIM).into(), true);

        match WITHOUT_WARNINGS.scope((), dry_run).await {
            Err(ClientError::NotFound { .. }) => {}
            created => return created.is_ok_and(|object| object.as_claim().is_some_and(|claim| !claim.is_directory())),
        }
    }

    false
}

fn unplaced(namespace: &str, name: &str) -> PersistentVolumeClaim {
    let mut metadata = operations::named(namespace, name);
    metadata.labels.insert(PROJECT_LABEL.to_owned(), namespace.to_owned());

    let requests = [(STORAGE.to_owned(), SIZE.to_owned())].into();
    let spec = PersistentVolumeClaimSpec {
        access_modes: vec![ONE_NODE.to_owned()],
        resources: Some(ResourceRequirements { requests, ..ResourceRequirements::default() }),
        ..PersistentVolumeClaimSpec::default()
    };
    PersistentVolumeClaim { metadata: Some(metadata), spec: Some(spec), ..PersistentVolumeClaim::default() }
}
