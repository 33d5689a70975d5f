//! The client calls for volume data on the nodes that is not the current directory of a PersistentVolumeClaim.

use minipod_proto::v1::volume_directories_client::VolumeDirectoriesClient;
use minipod_proto::v1::{
    ListVolumeDirectoriesRequest, RemoveVolumeDirectoryRequest, VolumeDirectory, VolumeDirectoryList,
};

use crate::client::Client;
use crate::error::{ClientError, Operation};
use crate::servers::Retry;

impl Client {
    /// Lists the volume data that nothing owns, and the copies that are kept on purpose. An empty `node` means all.
    ///
    /// # Errors
    /// `Unsupported` from an older API server, and the errors common to all calls. An unreachable node is no error.
    pub async fn list_volume_directories(&self, node: &str) -> Result<VolumeDirectoryList, ClientError> {
        let request = ListVolumeDirectoriesRequest { node: node.to_owned() };
        let call = |channel| async { VolumeDirectoriesClient::new(channel).list(request.clone()).await };
        self.call(Operation::new("list", "the volume directories"), Retry::Always, call).await
    }

    /// Deletes volume data that nothing owns.
    ///
    /// # Errors
    /// When it has an owner or a pod uses it, and as [`Client::list_volume_directories`].
    pub async fn remove_volume_directory(&self, node: &str, path: &str) -> Result<VolumeDirectory, ClientError> {
        let request = RemoveVolumeDirectoryRequest { node: node.to_owned(), path: path.to_owned() };
        let call = |channel| async { VolumeDirectoriesClient::new(channel).remove(request.clone()).await };
        self.call(Operation::new("delete", format!("{node}:{path}")), Retry::NeverSent, call).await
    }
}
