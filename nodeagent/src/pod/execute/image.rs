//! Obtains the image of a container or a volume. Unless it is already on the node, the agent pulls it from a registry,
//! or fetches it from other nodes if it is a cluster image (one loaded with `minictl image load`).

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use minipod_proto::references::Reference as Source;

use super::{StepContext, StepError, StepOutput, container};
use crate::api::events::{FETCH_WAITS, PULL_WAITS, pull_progress};
use crate::clock::boot_ms;
use crate::image::cluster::NamedVersion;
use crate::image::pull::Progress;
use crate::image::{Digest, ImageRecord, Keyring, Reference, secrets};
use crate::pod::images::Images;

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

/// Provides an image according to `policy`, the imagePullPolicy. `Never` does not contact the registry, and
/// `IfNotPresent` pulls only a missing image. With `Always` the agent checks with the registry whether the image on the
/// node is still up to date, and pulls only if it is not. The agent also contacts the registry if the image was pulled
/// with credentials that this pod does not have, because the registry decides whether the pod may use the image. `name`
/// is the container that the events refer to, or empty for the image of a volume.
///
/// A cluster image counts as being on the node, so `Never` and `IfNotPresent` fetch it.
pub(super) async fn obtain_image(
    context: &StepContext,
    image: &str,
    policy: &str,
    name: &str,
) -> Result<(Arc<ImageRecord>, ImageOrigin), StepError> {
    let images = &context.host.images.store;
    let puller = &context.host.images.puller;
    let keys = pull_credentials(context, name);

    if let Some(wanted) = context.host.images.cluster.find_for(image, policy) {
        return Box::pin(obtain_version(context, image, wanted, name)).await;
    }

    if let Some(found) = find_image(&context.host.images, image, policy, &keys).await? {
        return Ok(found);
    }

    context.add_event(name, "Pulling", format!("Pulling image \"{image}\""));
    let began_ms = boot_ms();
    let progress = Progress::default();
    let pulled = tokio::select! {
        // Boxed, because the future of every step would otherwise be as large as that of a pull.
        pulled = Box::pin(puller.pull(image, &keys, &progress)) => pulled,
        never = report_progress(context, name, image, &progress, PULL_WAITS) => match never {},
    };

    let record = pulled.map_err(|source| match context.host.images.cluster.find(image) {
        Some(_) if policy == "Always" => StepError::RegistryBeforeCluster { image: image.to_owned(), source },
        _ => StepError::Pull { image: image.to_owned(), source },
    })?;

    context.host.images.notify_loaded();
    // `get_for_use` marks the image as used now. The image may have been on the node before, under another name, and
    // unused for a long time.
    let record = images.get_for_use(record.id.as_str()).unwrap_or_else(|| Arc::new(record));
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

async fn obtain_version(
    context: &StepContext,
    image: &str,
    wanted: NamedVersion,
    name: &str,
) -> Result<(Arc<ImageRecord>, ImageOrigin), StepError> {
    let images = &context.host.images;
    if let Some(record) = images.cluster.get_for_use(&wanted) {
        return Ok((record, ImageOrigin::Present));
    }

    context.add_event(name, "Pulling", format!("Pulling image \"{image}\" from the cluster"));
    let began_ms = boot_ms();
    let progress = Progress::default();
    let fetched = tokio::select! {
        fetched = images.fetch(&wanted, &progress) => fetched,
        never = report_progress(context, name, image, &progress, FETCH_WAITS) => match never {},
    };

    let record = fetched.map_err(|source| StepError::Fetch { image: image.to_owned(), source })?;
    Ok((record, ImageOrigin::Fetched { ms: boot_ms() - began_ms }))
}

/// Finds an image on the node that a pod with this policy and these credentials may use. `None` means that a pull is
/// needed.
///
/// # Errors
/// When the policy forbids that pull, or the registry does not confirm the image.
pub async fn find_image(
    images: &Images,
    image: &str,
    policy: &str,
    keys: &Keyring,
) -> Result<Option<(Arc<ImageRecord>, ImageOrigin)>, StepError> {
    let Images { store: images, puller, .. } = images;
    let pull_error = |source| StepError::Pull { image: image.to_owned(), source };
    let pod_credentials = |repository: &str| puller.credentials_for(repository, keys);
    let may_use = |record: &ImageRecord| match Reference::parse(image) {
        Ok(reference) if Digest::parse(image).is_none() => {
            record.access.allows(&record.id, &reference.repository, pod_credentials)
        }
        _ => record.access.allows_in_any_repository(&record.id, pod_credentials),
    };

    match (policy, images.get_for_use(image)) {
        ("Never", None) => return Err(StepError::ImageAbsent { image: image.to_owned() }),
        ("Never" | "IfNotPresent", Some(record)) if may_use(&record) => {
            return Ok(Some((record, ImageOrigin::Present)));
        }
        ("Never", Some(_)) => return Err(StepError::ImageNeedsCredentials { image: image.to_owned() }),
        (_, Some(record)) => {
            let needs_authorization = !may_use(&record);
            let unconfirmed = |source| {
                if needs_authorization {
                    pull_error(source)
                } else {
                    StepError::Unconfirmed { image: image.to_owned(), source }
                }
            };

            // Looks up the image again, because it may have been removed in the meantime. In that case the agent pulls
            // it.
            if Box::pin(puller.confirm(image, keys, &record, needs_authorization)).await.map_err(unconfirmed)?
                && let Some(record) = images.get_for_use(record.id.as_str())
            {
                return Ok(Some((record, ImageOrigin::Confirmed)));
            }
        }
        (_, None) => {}
    }

    Ok(None)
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
