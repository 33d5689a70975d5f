//! Obtains the image of a container or a volume. Unless it is already on the node, the agent pulls it from a registry,
//! or fetches it from other nodes if it is a cluster image (one loaded with `minictl image load`).

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use minipod_proto::Resource as _;
use minipod_proto::image_pins::{ImagePin, ImagePins};
use minipod_proto::references::Reference as Source;

use super::image_lookup::{ImageLocation, ImageRequest, RequestedPin};
use super::{StepContext, StepError, StepOutput, container};
use crate::api::events::{FETCH_WAITS, PULL_WAITS, pull_progress};
use crate::clock::boot_ms;
use crate::image::cluster::NamedVersion;
use crate::image::pull::Progress;
use crate::image::{ImageRecord, Keyring, secrets};

/// The agent reports the progress of a pull that takes longer than this.
const FIRST_PROGRESS_DELAY: Duration = Duration::from_secs(2);

/// How the node got an image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ImageOrigin {
    /// The image was already on the node.
    Present,
    /// The image was already on the node, and the registry has confirmed that it is up to date.
    Confirmed,
    /// The agent has pulled the image.
    Pulled {
        /// Duration of the pull, in milliseconds.
        ms: u64,
    },
    /// It is a cluster image, which the agent has fetched.
    Fetched {
        /// Duration of the fetch, in milliseconds.
        ms: u64,
    },
}

impl ImageOrigin {
    /// The message of the `Pulled` event.
    #[must_use]
    pub fn message(self, image: &str, record: &ImageRecord) -> String {
        let bytes = record.size_bytes;
        let message = match self {
            Self::Present => format!("Container image \"{image}\" already present on machine"),
            Self::Confirmed => format!("Container image \"{image}\" is what the registry has"),
            Self::Pulled { ms } => format!("Successfully pulled image \"{image}\" in {ms} ms: {bytes} bytes"),
            Self::Fetched { ms } => {
                format!("Successfully pulled image \"{image}\" from the cluster in {ms} ms: {bytes} bytes")
            }
        };

        match record.platform_warning() {
            Some(warning) => format!("{message}; {warning}"),
            None => message,
        }
    }
}

pub(super) async fn prepare_image(context: &StepContext, name: &str) -> Result<StepOutput, StepError> {
    let container = container(context, name)?;
    let (record, origin) = obtain_image(context, &container.image, &container.image_pull_policy, name).await?;
    Ok(StepOutput::Image(record, origin, None))
}

/// Provides an image according to its pin and to `policy`, the imagePullPolicy. `name` is the container that the events
/// refer to, or empty for the image of a volume.
pub(super) async fn obtain_image(
    context: &StepContext,
    image: &str,
    policy: &str,
    name: &str,
) -> Result<(Arc<ImageRecord>, ImageOrigin), StepError> {
    let images = &context.host.images;
    let keys = pull_credentials(context, name);
    let pin = pin_of(context, image, name)?;
    let request = ImageRequest { reference: image, policy, keys: &keys, pin: pin.as_ref() };

    let (record, origin) = match images.locate(request).await? {
        ImageLocation::Node(record, origin) => (record, origin),
        ImageLocation::Cluster(version) => Box::pin(fetch(context, image, &version, name)).await?,
        ImageLocation::Registry(reference) => pull(context, &reference, request, name).await?,
    };

    images.check_pin(request, &record)?;
    images.repair_known_damage(&record, &keys).await.map_err(StepError::ImageDamaged)?;
    images.store.end_reservation(&record.id);
    Ok((record, origin))
}

/// The pin of an image of the container `name`. An injected sidecar gets the content that its revision runs in other
/// pods, or previously ran here. The pod's annotation applies to all other images.
pub(super) fn pin_of(context: &StepContext, image: &str, name: &str) -> Result<Option<RequestedPin>, StepError> {
    let record = context.record.containers.get(name);
    if let Some(injected) = context.pod.spec().helper_run_as(name) {
        if !container(context, name).is_ok_and(|container| container.image == image) {
            return Ok(None);
        }

        // A webhook may have given this pod a different image than the others.
        let of_revision = injected.pinned_image.clone().filter(|pin| pin.name == image);
        let pinned = of_revision.or_else(|| record?.sidecar_image());
        return Ok(pinned.map(|pinned| RequestedPin::Trusted(ImagePin::from(&pinned))));
    }

    let Some(claimed) = ImagePins::of_pod(context.pod.meta())?.get(image).cloned() else { return Ok(None) };
    match record.and_then(|record| record.pin_of_last_run(image)) {
        Some(previous) if previous.is_same_content(&claimed) => Ok(Some(RequestedPin::Trusted(previous))),
        _ => Ok(Some(RequestedPin::Claimed(claimed))),
    }
}

async fn pull(
    context: &StepContext,
    image: &str,
    request: ImageRequest<'_>,
    name: &str,
) -> Result<(Arc<ImageRecord>, ImageOrigin), StepError> {
    let images = &context.host.images;
    context.add_event(name, "Pulling", format!("Pulling image \"{image}\""));
    let began_ms = boot_ms();
    let progress = Progress::default();
    let pulled = tokio::select! {
        // Boxed, because the future of every step would otherwise be as large as that of a pull.
        pulled = Box::pin(images.puller.pull(image, request.keys, &progress)) => pulled,
        never = report_progress(context, name, image, &progress, PULL_WAITS) => match never {},
    };

    let record = pulled.map_err(|source| images.pull_error(image, request.policy, source))?;
    images.notify_loaded();
    images.suspect_reused_layers(&record);

    // `get_for_use` marks the image as used now. The image may have been on the node before, under another name, and
    // unused for a long time.
    let record = images.store.get_for_use(record.id.as_str()).unwrap_or_else(|| Arc::new(record));
    Ok((record, ImageOrigin::Pulled { ms: boot_ms() - began_ms }))
}

/// Collects the registry credentials for a container, including an injected sidecar's (`helper`) own pull Secrets. Each
/// unusable pull Secret causes a warning event.
fn pull_credentials(context: &StepContext, name: &str) -> Keyring {
    let objects = context.host.sources.of_pod(&context.pod);
    let data_of = |name: &str| objects.get(&Source::Secret(name.to_owned())).map(|content| &content.data);
    let (mut keys, mut problems) = secrets::credentials(&context.pod, data_of);

    for key in context.pod.spec().helper_run_as(name).iter().flat_map(|injected| &injected.image_pull_secrets) {
        let (namespace, secret) = key.split_once('/').unwrap_or_default();
        let content = context.host.sources.get(namespace, &Source::Secret(secret.to_owned()));
        match content.map_or(Err("not found".to_owned()), |content| secrets::read(&content.data)) {
            Ok(credentials) => keys.append(credentials),
            Err(why) => problems.push(format!("imagePullSecrets: secret {key:?}: {why}")),
        }
    }

    for problem in problems {
        context.warn("", "FailedToRetrieveImagePullSecret", problem);
    }

    keys
}

async fn fetch(
    context: &StepContext,
    image: &str,
    wanted: &NamedVersion,
    name: &str,
) -> Result<(Arc<ImageRecord>, ImageOrigin), StepError> {
    let images = &context.host.images;
    context.add_event(name, "Pulling", format!("Pulling image \"{image}\" from the cluster"));
    let began_ms = boot_ms();
    let progress = Progress::default();
    let fetched = tokio::select! {
        fetched = images.fetch(wanted, &progress) => fetched,
        never = report_progress(context, name, image, &progress, FETCH_WAITS) => match never {},
    };

    let record = fetched.map_err(|source| StepError::Fetch { image: image.to_owned(), source })?;
    Ok((record, ImageOrigin::Fetched { ms: boot_ms() - began_ms }))
}

/// Reports the progress of a long pull as events. The interval between events doubles, so that even a very long pull
/// has few events. `wait` explains why the size may still be unknown.
async fn report_progress(
    context: &StepContext,
    name: &str,
    image: &str,
    progress: &Progress,
    wait: &str,
) -> Infallible {
    let mut delay = FIRST_PROGRESS_DELAY;
    let began = Instant::now();
    loop {
        tokio::time::sleep(delay).await;
        context.add_event(name, "Pulling", pull_progress(image, progress.now(), began.elapsed().as_secs(), wait));
        delay = began.elapsed();
    }
}
