//! Client calls that depend on what uses an image.

use minipod_proto::v1::images_client::ImagesClient;
use minipod_proto::v1::{
    ImageInfo, ImageUsersRequest, ImageUsersResponse, RemoveUnusedTagsRequest, RemoveUnusedTagsResponse,
};

use crate::access::IMAGES_TIMEOUT;
use crate::client::{Client, MAX_MESSAGE_BYTES};
use crate::error::{ClientError, Operation};
use crate::servers::Retry;

impl Client {
    /// Finds what uses these images from [`Client::list_images`], and each cluster image.
    ///
    /// # Errors
    /// The errors common to all calls.
    pub async fn image_users(&self, images: Vec<ImageInfo>) -> Result<ImageUsersResponse, ClientError> {
        let request = &ImageUsersRequest { images };
        let call = |channel| async move {
            ImagesClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES).list_users(request.clone()).await
        };
        let operation = Operation::new("list", "the users of images");
        self.call_for(IMAGES_TIMEOUT, operation, Retry::Always, call).await
    }

    /// Removes the cluster images that nothing uses, or with `dry_run` only lists them.
    ///
    /// # Errors
    /// The errors common to all calls.
    pub async fn remove_unused_tags(&self, dry_run: bool) -> Result<RemoveUnusedTagsResponse, ClientError> {
        let request = RemoveUnusedTagsRequest { dry_run };
        let call = |channel| async move { ImagesClient::new(channel).remove_unused_tags(request).await };
        let operation = Operation::new("remove", "unused tags");
        self.call_for(IMAGES_TIMEOUT, operation, Retry::NeverSent, call).await
    }
}
