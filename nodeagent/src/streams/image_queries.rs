//! Resolves, inspects and pulls images before their pods arrive: for a guarded rollout, an automatic update, a volume
//! move or a Compose project.

use std::sync::Arc;

use minipod_cluster_images::{ImageFailure, ImageFailureKind, ImageQuery, ImageWorkResponse, QUERY_HEARTBEAT};
use minipod_component_base::version::architecture;
use minipod_proto::image_declarations::InspectedImage;
use minipod_proto::image_pins::{ImagePin, is_pinnable};
use minipod_proto::v1::ImagePullProgress;
use minipod_proto::v1::tunnel_frame::Frame;
use minipod_proto::volume_work::WantedImage;
use tokio::task::JoinSet;
use tonic::Status;

use super::tunnel::Tunnel;
use crate::image::pull::{Fetched, Progress, PullError};
use crate::image::{ImageError, ImageRecord, Keyring, secrets};
use crate::pod::execute::StepError;
use crate::pod::execute::image_lookup::{ImageLocation, ImageRequest, RequestedPin, digest_reference, pulled_as};
use crate::pod::images::Images;
use crate::report::chain;

/// Responds to a query, and sends heartbeats until then.
pub(super) async fn serve(images: &Arc<Images>, tunnel: &mut Tunnel, query: ImageQuery) -> Result<(), Status> {
    let progress = Arc::new(Progress::default());
    let work = respond(images.clone(), query, progress.clone());

    send_with_heartbeats(tunnel, &progress, async { ImageWorkResponse::Queried(work.await) }).await
}

/// Responds with what an image declares, and sends heartbeats until then.
pub(super) async fn serve_inspection(
    images: &Arc<Images>,
    tunnel: &mut Tunnel,
    wanted: WantedImage,
    pin: Option<ImagePin>,
) -> Result<(), Status> {
    let images = images.clone();
    let work = async move {
        let result = Box::pin(inspect(&images, wanted, pin)).await;
        ImageWorkResponse::Inspected(result.map_err(|error| failure_of(&error)))
    };

    send_with_heartbeats(tunnel, &Progress::default(), work).await
}

async fn send_with_heartbeats(
    tunnel: &mut Tunnel,
    progress: &Progress,
    work: impl Future<Output = ImageWorkResponse> + Send + 'static,
) -> Result<(), Status> {
    // A pull can block on the disk, so it has its own task. Dropping the set aborts it.
    let mut task = JoinSet::new();
    task.spawn(work);

    loop {
        tokio::select! {
            // Cancel safe: the result of a finished task stays in the set.
            Some(finished) = task.join_next() => {
                let response = finished.map_err(|error| Status::internal(error.to_string()))?;
                return tunnel.send(response.to_frame()).await;
            }
            () = tokio::time::sleep(QUERY_HEARTBEAT) => {
                let Fetched { bytes, of_bytes } = progress.now();
                tunnel.send(Frame::Pulling(ImagePullProgress { bytes, of_bytes })).await?;
            }
            // The API server sends nothing more, so this arm only notices a disconnect.
            _ = tunnel.incoming.message() => return Err(Status::cancelled("the API server has ended the query")),
        }
    }
}

async fn respond(images: Arc<Images>, query: ImageQuery, progress: Arc<Progress>) -> Result<ImagePin, ImageFailure> {
    let result = match query {
        ImageQuery::Resolve(wanted) => resolve(&images, &wanted).await,
        ImageQuery::Provide(wanted, pin) => provide(&images, wanted, pin, &progress).await,
    };
    result.map_err(|error| failure_of(&error))
}

fn failure_of(error: &StepError) -> ImageFailure {
    ImageFailure { kind: failure_kind(error), message: chain(error) }
}

/// Reads the config of the image that a pod with this pin would get.
async fn inspect(images: &Images, wanted: WantedImage, pin: Option<ImagePin>) -> Result<InspectedImage, StepError> {
    let keys = credentials(&wanted);
    let by_digest = pin.as_ref().and_then(|pin| digest_reference(&wanted.reference, pin));
    let reference = match &by_digest {
        Some(pinned) if wanted.policy != "Never" => pinned,
        _ => &wanted.reference,
    };
    let pin = pin.map(RequestedPin::Claimed);
    let request = ImageRequest { reference, policy: &wanted.policy, keys: &keys, pin: pin.as_ref() };

    match images.locate(request).await? {
        ImageLocation::Node(image, _) => {
            images.check_pin(request, &image)?;
            Ok(Box::pin(inspect_stored(images, &image, request)).await)
        }
        ImageLocation::Cluster(found) => {
            let read = Box::pin(images.cluster.declarations(&found.version, &images.blob_client)).await;
            let declared = read.map_err(|source| StepError::Fetch { image: wanted.reference.clone(), source })?;
            Ok(InspectedImage { version: ImagePin::of_id(architecture(), &found.version.id), declared })
        }
        ImageLocation::Registry(reference) => {
            let inspected = Box::pin(images.puller.inspect(&reference, &keys)).await;
            inspected.map_err(|source| images.pull_error(&reference, &wanted.policy, source))
        }
    }
}

/// A record may lack part of the config. The image's source has it, if it is still available.
async fn inspect_stored(images: &Images, image: &ImageRecord, request: ImageRequest<'_>) -> InspectedImage {
    let in_registry = pulled_as(image, request.reference, request.pin.map(RequestedPin::content));
    let mut version = ImagePin::of_image_id(&in_registry, architecture()).unwrap_or_default();
    version.ids.insert(architecture().to_owned(), image.id.to_string());

    let stored = image.declarations();
    let complete = if !stored.is_partial {
        None
    } else if let Some(found) = images.cluster.find(image.id.as_str()) {
        images.cluster.declarations(&found.version, &images.blob_client).await.ok()
    } else if !in_registry.is_empty() && request.policy != "Never" {
        images.puller.inspect(&in_registry, request.keys).await.ok().map(|inspected| inspected.declared)
    } else {
        None
    };

    InspectedImage { version, declared: complete.unwrap_or(stored) }
}

/// The content that a new pod without a pin would get.
async fn resolve(images: &Images, wanted: &WantedImage) -> Result<ImagePin, StepError> {
    let WantedImage { reference, policy, .. } = wanted;
    if images.cluster.find_for(reference, policy).is_some()
        && let Some(pin) = images.cluster.table().rows.values().find_map(|row| row.pin_of(reference))
    {
        return Ok(pin);
    }

    let keys = credentials(wanted);
    let request = ImageRequest { reference, policy, keys: &keys, pin: None };
    if (policy != "Always" || !is_pinnable(reference))
        && let ImageLocation::Node(image, _) = images.locate(request).await?
    {
        let mut pin = ImagePin::of_image_id(&pulled_as(&image, reference, None), architecture()).unwrap_or_default();
        pin.ids.insert(architecture().to_owned(), image.id.to_string());
        return Ok(pin);
    }

    match Box::pin(images.puller.digest(reference, &keys)).await {
        Ok(digest) => Ok(ImagePin::of_digest(digest.as_str())),
        Err(source) => Err(images.pull_error(reference, policy, source)),
    }
}

/// Obtains the image in the form in which a pinned pod will request it.
async fn provide(
    images: &Images,
    mut wanted: WantedImage,
    pin: Option<ImagePin>,
    progress: &Progress,
) -> Result<ImagePin, StepError> {
    let mut pin = match pin {
        Some(pin) => pin,
        None => resolve(images, &wanted).await?,
    };
    if wanted.policy != "Never"
        && let Some(pinned) = digest_reference(&wanted.reference, &pin)
    {
        wanted.reference = pinned;
    }

    let image = obtain(images, &wanted, Some(&RequestedPin::Claimed(pin.clone())), progress).await?;
    if !pin.keys().any(|key| key == image.id.as_str()) {
        pin.ids.insert(architecture().to_owned(), image.id.to_string());
    }
    Ok(pin)
}

/// Finds, fetches or pulls an image, and reserves it for the pod that will follow.
pub(super) async fn obtain(
    images: &Images,
    wanted: &WantedImage,
    pin: Option<&RequestedPin>,
    progress: &Progress,
) -> Result<Arc<ImageRecord>, StepError> {
    let keys = credentials(wanted);
    let request = ImageRequest { reference: &wanted.reference, policy: &wanted.policy, keys: &keys, pin };
    let image = match images.locate(request).await? {
        ImageLocation::Node(image, _) => image,
        ImageLocation::Cluster(version) => {
            let fetched = images.fetch(&version, progress).await;
            fetched.map_err(|source| StepError::Fetch { image: wanted.reference.clone(), source })?
        }
        ImageLocation::Registry(reference) => {
            let pulled = Box::pin(images.puller.pull_ahead(&reference, &keys, progress)).await;
            let image = pulled.map_err(|source| images.pull_error(&reference, &wanted.policy, source))?;
            images.notify_loaded();
            images.suspect_reused_layers(&image);
            Arc::new(image)
        }
    };

    images.check_pin(request, &image)?;
    images.repair_known_damage(&image, &keys).await.map_err(StepError::ImageDamaged)?;
    images.store.reserve(&image.id);
    Ok(image)
}

/// Ignores a malformed Secret, as pod startup does.
fn credentials(wanted: &WantedImage) -> Keyring {
    let mut keys = Keyring::default();
    for secret in &wanted.secrets {
        let data = secret.iter().map(|(key, value)| (key.clone(), value.0.clone().into_bytes())).collect();
        keys.append(secrets::read(&data).unwrap_or_default());
    }
    keys
}

fn failure_kind(error: &StepError) -> ImageFailureKind {
    match error {
        StepError::ImageAbsent { .. } | StepError::PinnedImageAbsent { .. } => ImageFailureKind::NotFound,
        StepError::ImageNeedsCredentials { .. } => ImageFailureKind::AccessDenied,
        StepError::Pull { source, .. }
        | StepError::Unconfirmed { source, .. }
        | StepError::RegistryBeforeCluster { source, .. } => pull_failure_kind(source),
        StepError::Fetch { source, .. } => store_failure_kind(source),
        _ => ImageFailureKind::Unavailable,
    }
}

fn pull_failure_kind(error: &PullError) -> ImageFailureKind {
    if let Some(delay) = error.rate_limit() {
        let retry_after_s = u32::try_from(delay.as_millis().div_ceil(1000)).unwrap_or(u32::MAX);
        return ImageFailureKind::RateLimited { retry_after_s };
    }

    match error.of_registry() {
        PullError::Reference(_) => ImageFailureKind::Invalid,
        PullError::NotFound { .. } => ImageFailureKind::NotFound,
        PullError::Unauthorized { .. } => ImageFailureKind::AccessDenied,
        PullError::Image(error) => store_failure_kind(error),
        PullError::Registry { .. } | PullError::Mirrored { .. } | PullError::Http(_) => ImageFailureKind::Unavailable,
    }
}

/// A digest mismatch can pass, because a proxy or a disk may have damaged the content.
fn store_failure_kind(error: &ImageError) -> ImageFailureKind {
    match error {
        ImageError::NoneForNode { .. } => ImageFailureKind::NotFound,
        ImageError::Malformed(_)
        | ImageError::Unsupported(_)
        | ImageError::Refused { .. }
        | ImageError::TooBig { .. }
        | ImageError::BadReference { .. } => ImageFailureKind::Invalid,
        _ => ImageFailureKind::Unavailable,
    }
}
