//! The client calls for volume data on the nodes that is not the current directory of a PersistentVolumeClaim.

use minipod_proto::v1::volumes_client::VolumesClient;
use minipod_proto::v1::{
    ListVolumeDirectoriesRequest, RecoverVolumeRequest, RemoveVolumeDirectoryRequest, VolumeDirectory,
    VolumeDirectoryList,
};

use crate::client::Client;
use crate::error::{ClientError, Operation};
use crate::servers::Retry;

impl Client {
    /// Lists the volume data that nothing owns, and the copies that are kept on purpose. An empty `node` means all.
    /// With a `namespace`, lists only its deleted volumes.
    ///
    /// # Errors
    /// The errors common to all calls. An unreachable node is no error.
    pub async fn list_volume_directories(
        &self,
        node: &str,
        namespace: &str,
    ) -> Result<VolumeDirectoryList, ClientError> {
        let request = ListVolumeDirectoriesRequest { node: node.to_owned(), namespace: namespace.to_owned() };
        let call = |channel| async { VolumesClient::new(channel).list_directories(request.clone()).await };
        self.call(Operation::new("list", "the volume directories"), Retry::Always, call).await
    }

    /// Deletes volume data that nothing owns. With a `namespace`, it must be one of its deleted volumes.
    ///
    /// # Errors
    /// When it has an owner or a pod uses it, and as [`Client::list_volume_directories`].
    pub async fn remove_volume_directory(
        &self,
        node: &str,
        path: &str,
        namespace: &str,
    ) -> Result<VolumeDirectory, ClientError> {
        let request = RemoveVolumeDirectoryRequest {
            node: node.to_owned(),
            path: path.to_owned(),
            namespace: namespace.to_owned(),
        };
        let call = |channel| async { VolumesClient::new(channel).remove_directory(request.clone()).await };
        self.call(Operation::new("delete", format!("{node}:{path}")), Retry::NeverSent, call).await
    }

    /// Makes a deleted volume the copy to which the next undo of the PersistentVolumeClaim `claim` switches.
    ///
    /// # Errors
    /// When the volume is gone or does not suit that claim, and as [`Client::list_volume_directories`].
    pub async fn recover_volume(&self, volume: &VolumeDirectory, claim: &str) -> Result<(), ClientError> {
        let request = RecoverVolumeRequest {
            node: volume.node.clone(),
            path: volume.path.clone(),
            namespace: volume.namespace.clone(),
            claim: claim.to_owned(),
        };
        let call = |channel| async { VolumesClient::new(channel).recover(request.clone()).await };
        self.call(Operation::new("recover", format!("the data of {claim}")), Retry::NeverSent, call).await.map(drop)
    }
}
