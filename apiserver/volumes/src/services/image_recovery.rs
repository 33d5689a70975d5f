//! Restores cluster images (from `minictl image load`) from backups.

use std::{collections::BTreeSet, sync::Arc};

use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};
use minipod_apiserver_image_replicas::ImageReplicas;
use minipod_backup::FoundBlobs;
use minipod_cluster_images::{ClusterImage, ImageBlob, ImageVersion};
use minipod_proto::v1::{BackupName, RestoredImage};
use tonic::{Request, Response, Status};

use super::BackupsApi;
use crate::{
    backup::{destination::DestinationClient, logic::read_saved_blob},
    jobs::cluster::blocking,
};

pub(super) type RestoreImagesStream = BoxStream<'static, Result<RestoredImage, Status>>;

struct ImageRestore {
    replicas: ImageReplicas,
    /// `None` if the backup destination has no cluster repository.
    found: Option<Arc<FoundBlobs>>,
    /// The connection through which `found` reads.
    _destination: DestinationClient,
}

impl BackupsApi {
    pub(super) async fn restore_images(
        &self,
        request: Request<BackupName>,
    ) -> Result<Response<RestoreImagesStream>, Status> {
        self.0.registry().catch_up().await?;
        let replicas = self.0.image_replicas.clone();
        let images = replicas.images();
        let blobs = images.iter().flat_map(|image| &image.status.versions).flat_map(ImageVersion::blobs);
        let digests = BTreeSet::from_iter(blobs.map(|blob| blob.digest));
        if digests.is_empty() {
            return Ok(Response::new(stream::empty().boxed()));
        }

        let destination = DestinationClient::open(&self.0, &request.get_ref().destination).await?;
        let found = match destination.repository("").await? {
            Some(repository) => Some(Arc::new(blocking(move || repository.find_blobs(&digests)).await?)),
            None => None,
        };
        let restore = Arc::new(ImageRestore { replicas, found, _destination: destination });
        let results = stream::iter(images).filter_map(move |image| Arc::clone(&restore).of(image));
        Ok(Response::new(results.map(Ok).boxed()))
    }
}

impl ImageRestore {
    /// `None` if the image needs no restore. An older image version that is in no backup does not fail the restore,
    /// because loading the image again could not fix that. `minictl check` reports it.
    async fn of(self: Arc<Self>, image: ClusterImage) -> Option<RestoredImage> {
        let open = |blob: &ImageBlob| match &self.found {
            Some(found) => read_saved_blob(found, blob),
            None => stream::iter([Err(Status::not_found("the destination has no backup of the cluster"))]).boxed(),
        };

        let mut is_restored = false;
        let mut error = String::new();
        for version in image.status.versions.iter().rev() {
            match self.replicas.refill(&image, version, &open).await {
                Ok(is_filled) => is_restored |= is_filled,
                Err(status) if version.current => error = status.message().to_owned(),
                Err(status) => {
                    let name = &image.spec.image;
                    let reason = status.message();
                    tracing::warn!(image = name, id = version.id, reason, "an older version is not restored");
                }
            }
        }

        (is_restored || !error.is_empty()).then_some(RestoredImage { name: image.spec.image, error })
    }
}
