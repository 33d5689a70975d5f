//! Client calls for cluster images: images from `minictl image load` that the cluster replicates across its nodes. The
//! server's responses during a load are called *news*.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use minipod_proto::image_declarations::InspectedImage;
use minipod_proto::image_pins::ImagePin;
use minipod_proto::v1::backups_client::BackupsClient;
use minipod_proto::v1::cluster_image_load_news::News;
use minipod_proto::v1::cluster_image_load_request::Message;
use minipod_proto::v1::images_client::ImagesClient;
use minipod_proto::v1::{
    BackupName, ClusterImageLoadNews, ClusterImageLoadRequest, ClusterImageLoadStart, ClusterImageLoadSummary,
    ImageConfigRequest, ResolveTagRequest, RestoredImage,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::access::{IMAGES_TIMEOUT, SEND_QUEUE_FRAMES};
use crate::client::{Client, MAX_MESSAGE_BYTES};
use crate::error::{ClientError, Operation};
use crate::response_stream::ResponseStream;
use crate::servers::Retry;

/// Timeout for restoring one image, which may be gigabytes over a slow link.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(86_400);

/// An image load that is waiting for its blobs. Dropping it cancels the load.
#[derive(Debug)]
pub struct ClusterImageLoad {
    /// The digests of the blobs that the cluster lacks.
    pub wanted: Vec<String>,
    news: ResponseStream<ClusterImageLoadNews>,
    requests: mpsc::Sender<ClusterImageLoadRequest>,
}

impl Client {
    /// Starts loading an image archive into the cluster.
    ///
    /// # Errors
    /// The errors common to all calls.
    pub async fn begin_image_load(&self, start: ClusterImageLoadStart) -> Result<ClusterImageLoad, ClientError> {
        let operation = Operation::new("load", "image");
        let first = ClusterImageLoadRequest { message: Some(Message::Start(start)) };
        let call = |channel| {
            let (requests, queued) = mpsc::channel(SEND_QUEUE_FRAMES);
            // The channel is new and empty, so it has room for the first message.
            let _ = requests.try_send(first.clone());
            let mut api = ImagesClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
            async move { Ok(api.load_into_cluster(ReceiverStream::new(queued)).await?.map(|news| (news, requests))) }
        };
        let begun = self.call_for(IMAGES_TIMEOUT, operation.clone(), Retry::NeverSent, call).await;
        let (stream, requests) = begun?;
        let mut news = ResponseStream { stream, operation };
        match news.next().await?.and_then(|message| message.news) {
            Some(News::Wanted(wanted)) => Ok(ClusterImageLoad { wanted: wanted.digests, news, requests }),
            _ => Err(ended_early(news.operation)),
        }
    }

    /// Has a node find the content behind an image tag.
    ///
    /// # Errors
    /// `Refused` when no node can resolve the tag, and the errors common to all calls.
    pub async fn resolve_image_tag(&self, request: &ResolveTagRequest) -> Result<ImagePin, ClientError> {
        let call = |channel| async move { ImagesClient::new(channel).resolve_tag(request.clone()).await };
        let operation = Operation::new("resolve", format!("image {}", request.image));
        let response = self.call_for(IMAGES_TIMEOUT, operation, Retry::Always, call).await;

        let resolved = response?;
        Ok(ImagePin { digest: resolved.digest, ids: resolved.ids })
    }

    /// Has a node read what an image declares.
    ///
    /// # Errors
    /// `Refused` when no node can read the image's config, and the errors common to all calls.
    pub async fn inspect_image(&self, request: &ImageConfigRequest) -> Result<InspectedImage, ClientError> {
        let call = |channel| async move { ImagesClient::new(channel).get_config(request.clone()).await };
        let operation = Operation::new("inspect", format!("image {}", request.image));
        let response = self.call_for(IMAGES_TIMEOUT, operation, Retry::Always, call).await;

        Ok(response?.into())
    }

    /// Restores images that have lost all replicas, from the cluster backups in the given BackupDestination. Passes
    /// each image's result to `take`.
    ///
    /// # Errors
    /// When the destination cannot be read, and the errors common to all calls.
    pub async fn restore_images(&self, destination: &str, take: impl FnMut(RestoredImage)) -> Result<(), ClientError> {
        let request = &BackupName { destination: destination.to_owned(), ..BackupName::default() };
        let call = |channel| async move { BackupsClient::new(channel).restore_images(request.clone()).await };
        let operation = Operation::new("restore", format!("the loaded images from destination {destination}"));
        let stream = self.call_for(IMAGES_TIMEOUT, operation.clone(), Retry::Always, call).await?;
        ResponseStream { stream, operation }.read_all(RESTORE_TIMEOUT, take).await
    }
}

impl ClusterImageLoad {
    /// Sends the wanted blobs, and waits for the load to finish. `data` yields their bytes in the order of `wanted`, in
    /// chunks of at most 256 KiB.
    ///
    /// # Errors
    /// `Input` when `data` fails, and the errors common to all calls. The summary has per-node errors.
    pub async fn finish(
        self,
        mut data: BoxStream<'_, io::Result<Bytes>>,
    ) -> Result<ClusterImageLoadSummary, ClientError> {
        let ClusterImageLoad { mut news, requests, .. } = self;
        let send = async {
            while let Some(chunk) = data.next().await {
                let message = Some(Message::Data(chunk?));
                if requests.send(ClusterImageLoadRequest { message }).await.is_err() {
                    // The server has closed the call, and its response has the reason.
                    break;
                }
            }
            io::Result::Ok(())
        };
        let response = tokio::select! {
            // The losing arm is dropped. After a complete `send`, only the response remains.
            Err(source) = send => {
                return Err(ClientError::Input { operation: news.operation, source: Arc::new(source) });
            }
            response = news.next() => response?,
        };
        match response.and_then(|message| message.news) {
            Some(News::Summary(summary)) => Ok(summary),
            _ => Err(ended_early(news.operation)),
        }
    }
}

fn ended_early(operation: Operation) -> ClientError {
    ClientError::Unavailable { operation, message: "the API server has ended the load early".to_owned() }
}
