//! Pulls images from registries (OCI distribution specification 1.1, and Docker's registry v2 before it).
//!
//! The steps of a pull: fetch the manifest and the config, find out which layers are missing on the node, fetch these
//! into a temporary directory (the *layout*, in OCI's format for archives), and load the layout into the image store.
//! So every image enters the store in the same way. A *blob* is a file in the registry, named by its digest. A blob
//! that several pulls need at the same time is fetched once, and so is each manifest, see `ManifestCache`.
//!
//! For each image the node agent tries the registry's mirrors first and then the registry itself, each with all
//! credentials that match, see `PullAttempts`.

mod attempt;
mod attempts;
mod blobs;
mod error;
mod inspect;
mod manifests;
mod rate_limits;
mod repair;

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use tokio::sync::Semaphore;

use self::attempt::PullAttempt;
use self::attempts::PullAttempts;
use self::blobs::{Blob, Blobs, Key};
pub use self::error::PullError;
use self::manifests::{ManifestCache, RawManifest};
use self::rate_limits::RateLimits;
use super::access::PodCredentials;
use super::archive::{self, Descriptor, MAX_INDEX_DEPTH, ManifestContent};
use super::error::{io_error, too_big};
use super::keyring::Keyring;
use super::layout::{Layout, run_blocking};
pub use super::progress::{Fetched, Progress};
use super::record::architecture;
pub use super::registries::{Address, Credentials, DEFAULT_CERTS_DIR, Registries};
use super::registry::{Clients, Registry, RequestedImage};
use super::{Digest, ImageError, ImageRecord, ImageStore, LoadOptions, Reference};

/// Maximum number of layers of one image that a pull fetches at the same time. Other container tools have the same
/// limit.
const LAYERS_AT_A_TIME: usize = 3;
/// Maximum number of layers that the node fetches from one registry at the same time, for all pulls together.
/// Additional layers wait in a queue. Without this limit, a node that starts thirty pods on a slow connection would
/// divide the bandwidth among all of them: the first pod would start as late as the last, or all pulls would time out.
/// Each registry has its own limit, so that a registry that hangs does not delay the others.
const LAYERS_PER_REGISTRY: usize = 2 * LAYERS_AT_A_TIME;
const OCI_INDEX: &str = "application/vnd.oci.image.index.v1+json";
const OCI_MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
/// The media type of the placeholder `{}` that an artifact has in place of a config (OCI image specification,
/// "Guidelines for Artifact Usage").
const EMPTY_CONFIG: &str = "application/vnd.oci.empty.v1+json";
/// The suffix of an encrypted layer's media type.
const ENCRYPTED: &str = "+encrypted";

/// Pulls images into a store.
#[derive(Debug)]
pub struct Puller {
    store: Arc<ImageStore>,
    registries: Registries,
    clients: OnceLock<Result<Arc<Clients>, String>>,
    manifests: ManifestCache,
    blobs: Arc<Blobs>,
    /// By registry: the free slots for fetching layers.
    download_slots: Mutex<HashMap<String, Weak<Semaphore>>>,
    rate_limits: Mutex<RateLimits>,
}

/// The parts of a manifest that a pull needs.
struct Manifest {
    /// The digests of the index, if there is one, and of the manifest.
    digests: Vec<Digest>,
    config: Descriptor,
    layers: Vec<Descriptor>,
    artifact_type: Option<String>,
    /// Whether the config has to specify this node's architecture, because the index does not say which platform the
    /// manifest is for.
    requires_native_arch: bool,
}

impl Puller {
    /// Creates a puller that pulls images into `store`.
    #[must_use]
    pub fn new(store: Arc<ImageStore>, registries: Registries) -> Self {
        // An error means that the process has already chosen its TLS provider.
        let _ = minipod_tls::provider().install_default();
        let manifests = ManifestCache::new(store.limits().metadata_bytes);
        let blobs = Arc::new(Blobs::new(store.clone()));
        Self {
            store,
            registries,
            clients: OnceLock::new(),
            manifests,
            blobs,
            download_slots: Mutex::default(),
            rate_limits: Mutex::default(),
        }
    }

    /// Pulls an image into the store, under the name `reference`. Fetches only the missing layers. The credentials in
    /// `keys` are tried before the node's own.
    ///
    /// # Errors
    /// See [`PullError`]. The store then has no part of the image. The fetched blobs are kept for a few minutes, for
    /// the next attempt.
    pub async fn pull(&self, reference: &str, keys: &Keyring, progress: &Progress) -> Result<ImageRecord, PullError> {
        let image = Reference::parse(reference).map_err(PullError::Reference)?;
        self.pull_with(self.attempts(&image, keys)?, progress).await
    }

    /// As [`Puller::pull`], for an image that no pod waits for yet. It sends no request while a rate limit lasts.
    ///
    /// # Errors
    /// As [`Puller::pull`].
    pub async fn pull_ahead(
        &self,
        reference: &str,
        keys: &Keyring,
        progress: &Progress,
    ) -> Result<ImageRecord, PullError> {
        let image = Reference::parse(reference).map_err(PullError::Reference)?;
        self.pull_with(self.attempts(&image, keys)?.within_rate_limits(), progress).await
    }

    async fn pull_with(&self, mut attempts: PullAttempts<'_>, progress: &Progress) -> Result<ImageRecord, PullError> {
        while let Some(attempt) = attempts.next() {
            match self.pull_from(&attempt, progress).await {
                Ok(record) => return Ok(record),
                Err(error) => attempts.failed(&attempt, error),
            }
        }
        Err(attempts.error())
    }

    /// The digest that a tag currently resolves to in the registry. The caller can tell from the digest whether a pull
    /// would change anything. For a reference that contains a digest, returns that digest without a request.
    /// Sends no request while a rate limit lasts.
    ///
    /// # Errors
    /// As [`Puller::pull`].
    pub async fn digest(&self, reference: &str, keys: &Keyring) -> Result<Digest, PullError> {
        let image = Reference::parse(reference).map_err(PullError::Reference)?;
        match &image.digest {
            Some(digest) => Ok(digest.clone()),
            None => {
                self.fetch_digest(self.attempts(&image, keys)?.within_rate_limits()).await.map(|(digest, _)| digest)
            }
        }
    }

    /// Asks the registry whether `reference` still resolves to the image `local_image`, and whether it accepts the
    /// credentials for that image. If so, records that pods with the accepted credentials may use the image, and
    /// returns true. A reference with a digest is immutable, so the agent asks the registry about such a reference only
    /// if `must_ask` is set.
    ///
    /// # Errors
    /// As [`Puller::pull`].
    pub async fn confirm(
        &self,
        reference: &str,
        keys: &Keyring,
        local_image: &ImageRecord,
        must_ask: bool,
    ) -> Result<bool, PullError> {
        let image = Reference::parse(reference).map_err(PullError::Reference)?;
        if let Some(digest) = image.digest.as_ref().filter(|_| !must_ask) {
            return Ok(local_image.has_manifest(digest));
        }

        let (digest, pod_credentials) = self.fetch_digest(self.attempts(&image, keys)?).await?;
        if !local_image.has_manifest(&digest)
            || !local_image.access.repository_may_grant(&local_image.id, &image.repository, pod_credentials.as_ref())
        {
            return Ok(false);
        }

        let store = self.store.clone();
        let id = local_image.id.clone();
        let note = move || store.record_access(&id, (&image, &digest), pod_credentials.as_ref());
        tokio::task::spawn_blocking(note).await.map_err(|error| PullError::Http(error.to_string()))??;
        Ok(true)
    }

    async fn fetch_digest(
        &self,
        mut attempts: PullAttempts<'_>,
    ) -> Result<(Digest, Option<PodCredentials>), PullError> {
        while let Some(attempt) = attempts.next() {
            match self.manifests.resolve(&attempt).await {
                Ok(digest) => return Ok((digest, attempt.pod_credentials)),
                Err(error) => attempts.failed(&attempt, error),
            }
        }
        Err(attempts.error())
    }

    /// The credentials of `keys` that the agent would send to a registry or its mirrors for an image of `repository`.
    #[must_use]
    pub fn credentials_for(&self, repository: &str, keys: &Keyring) -> Vec<PodCredentials> {
        let (own, path) = repository.split_once('/').unwrap_or((repository, ""));
        self.addresses(own).flat_map(|(address, _)| pod_credentials_for(&address.name(), path, keys)).collect()
    }

    /// Deletes the blobs that failed pulls have kept for their next attempts. Returns whether there were any.
    pub fn drop_retained_blobs(&self) -> bool {
        self.blobs.drop_retained()
    }

    /// The addresses of the mirrors of the registry `own`, then the address of the registry itself. The bool is true
    /// for a mirror.
    fn addresses(&self, own: &str) -> impl Iterator<Item = (Address, bool)> {
        let mirrors = self.registries.mirrors.get(own).into_iter().flatten().cloned();
        mirrors.map(|mirror| (mirror, true)).chain([(Address::of_host(own), false)])
    }

    fn attempts<'a>(&'a self, image: &'a Reference, keys: &Keyring) -> Result<PullAttempts<'a>, PullError> {
        let path = image.repository.split_once('/').map_or(image.repository.as_str(), |(_, path)| path);
        let own = registry_of(image);
        let mut queue = VecDeque::new();
        let node_keyring = run_blocking(|| self.registries.node_credentials());
        for (address, is_mirror) in self.addresses(own) {
            let registry = address.name();
            let repository = format!("{registry}/{path}");
            let of_node = node_keyring.for_repository(&repository);
            let of_pod = pod_credentials_for(&registry, path, keys)
                .into_iter()
                .map(|pod_credentials| (Some(pod_credentials.credentials.clone()), Some(pod_credentials)));
            let mut all: Vec<_> = of_pod.chain(of_node.into_iter().map(|own| (Some(own.clone()), None))).collect();
            if all.is_empty() {
                all.push((None, None));
            }

            let helper =
                keys.credential_helper_for(&repository).or_else(|| node_keyring.credential_helper_for(&repository));
            let requested = RequestedImage { path, mirror_of: is_mirror.then_some(own) };
            for (credentials, pod_credentials) in all {
                queue.push_back(PullAttempt {
                    client: self.client(&address, requested, credentials.clone())?,
                    registry: registry.clone(),
                    is_mirror,
                    image,
                    idle_timeout: self.registries.idle_timeout,
                    credentials,
                    pod_credentials,
                    helper: helper.map(str::to_owned),
                });
            }
        }

        Ok(PullAttempts::new(image, queue, &self.rate_limits))
    }

    fn client(
        &self,
        address: &Address,
        requested: RequestedImage<'_>,
        credentials: Option<Credentials>,
    ) -> Result<Registry, PullError> {
        let Registries { idle_timeout, certs_dir, .. } = &self.registries;
        let build_clients = || {
            Clients::new(*idle_timeout, certs_dir.clone())
                .map(Arc::new)
                .map_err(|error| minipod_component_base::report::chain(&error))
        };
        let clients = self.clients.get_or_init(build_clients).clone().map_err(PullError::Http)?;
        let registry_error =
            |source| PullError::Registry { registry: address.name(), operation: "reach it".to_owned(), source };
        Registry::new(clients, address, requested, &self.registries, credentials).map_err(registry_error)
    }

    async fn pull_from(&self, attempt: &PullAttempt<'_>, progress: &Progress) -> Result<ImageRecord, PullError> {
        let mut layout = run_blocking(|| Layout::create(&self.store))?;
        let Manifest { config, layers, artifact_type, requires_native_arch, .. } =
            self.fetch_manifests(attempt, &layout).await?;
        let config_bytes = attempt.small_blob(&config, self.store.limits().metadata_bytes).await?;
        run_blocking(|| layout.write(&config.digest, &config_bytes))?;

        let parsed = archive::parse_config(&config_bytes, &config.digest, requires_native_arch.then(architecture));
        if let Some(kind) = type_of_artifact(&config, artifact_type.as_deref(), parsed.is_ok()) {
            let artifact = format!("{} is an artifact of type {kind}, not an image", attempt.image);
            return Err(ImageError::Unsupported(artifact).into());
        }

        let diff_ids = parsed?.diff_ids;
        let missing: Vec<&Descriptor> = run_blocking(|| {
            let repository = &attempt.image.repository;
            let pod_credentials = attempt.pod_credentials.as_ref();
            let mut try_reuse = |diff: &Digest| layout.reuse_layer(diff, repository, pod_credentials);
            let mut is_missing = |number: usize| !diff_ids.get(number).is_some_and(&mut try_reuse);
            layers.iter().enumerate().filter(|(number, _)| is_missing(*number)).map(|(_, layer)| layer).collect()
        });
        self.check_size(attempt, layers.len(), &missing)?;
        if let Some(layer) = missing.iter().find(|layer| layer.media_type.ends_with(ENCRYPTED)) {
            return Err(ImageError::Unsupported(format!("layer {} is encrypted", layer.digest)).into());
        }

        // The pull keeps its blobs until the store has the layers, because a blob deletes its file when its last user
        // drops it.
        let blob = |layer: &&Descriptor| {
            let registry = attempt.registry.clone();
            let credentials = attempt.credentials.clone();
            self.blobs.get(Key { registry, credentials, digest: layer.digest.clone() }, &attempt.image.repository)
        };
        let blobs: Vec<Arc<Blob>> = run_blocking(|| missing.iter().map(blob).collect::<Result<_, _>>())?;
        let is_of_other_repository = |blob: &Arc<Blob>| blob.repository != attempt.image.repository;
        layout.reused.need_same_credentials |=
            attempt.pod_credentials.is_some() && blobs.iter().any(is_of_other_repository);
        progress
            .begin(blobs.iter().zip(&missing).map(|(blob, layer)| (blob.received_bytes.clone(), layer.size)).collect());

        let slots = self.download_slots_of(&attempt.registry);
        // Boxed, because the compiler cannot prove that a stream of borrowing futures is `Send`.
        let fetches: Vec<BoxFuture<'_, _>> = missing
            .into_iter()
            .zip(&blobs)
            .map(|(layer, blob)| fetch_layer(attempt, layer, (blob, &slots), &layout).boxed())
            .collect();
        let fetched = stream::iter(fetches).buffer_unordered(LAYERS_AT_A_TIME).try_collect::<()>().await;

        if let Err(error) = fetched {
            // After a disk error nothing is kept: the disk may be full.
            if !matches!(error, PullError::Image(ImageError::Io { .. })) {
                self.blobs.keep(blobs);
            }
            return Err(error);
        }

        let pulled = Some(attempt.image.clone());
        let pod_credentials = attempt.pod_credentials.clone();
        let options =
            LoadOptions { pulled, pod_credentials, reused_layers: layout.reused.clone(), ..LoadOptions::default() };
        let loaded = self.store.load_queued(layout.dir.clone(), options).await;
        self.blobs.release(&blobs);
        drop(blobs);
        let none = || ImageError::Malformed("the registry's manifest has no image for this machine".to_owned());
        Ok(loaded?.into_iter().next().ok_or_else(none)?)
    }

    /// Checks the image's size before anything is fetched. The store has the same limits, but checks them only after
    /// the download.
    fn check_size(&self, attempt: &PullAttempt<'_>, layers: usize, missing: &[&Descriptor]) -> Result<(), PullError> {
        let limits = self.store.limits();
        if layers > limits.layers {
            return Err(too_big(limits.layers as u64, "layers", format!("{} has {layers}", attempt.image)).into());
        }

        let limit = limits.archive_bytes;
        let sum = missing.iter().fold(0_u64, |sum, layer| sum.saturating_add(layer.size));
        if sum <= limit {
            return Ok(());
        }
        Err(too_big(limit, "bytes", format!("layers of {sum} bytes")).into())
    }

    /// Fetches the index, if there is one, and the manifest. Writes them to the layout, and returns the config and the
    /// layers.
    async fn fetch_manifests(&self, attempt: &PullAttempt<'_>, layout: &Layout) -> Result<Manifest, PullError> {
        let mut reference = attempt.manifest_reference();
        let mut requires_native_arch = false;
        let mut digests = Vec::new();
        for depth in 0..=MAX_INDEX_DEPTH {
            let RawManifest { digest, bytes } = self.manifests.fetch(attempt, &reference).await?;

            let (media_type, artifact_type) = manifest_types(&bytes);
            run_blocking(|| {
                layout.write(&digest, &bytes)?;
                if depth == 0 { layout.write_index(&media_type, &digest, bytes.len()) } else { Ok(()) }
            })?;

            digests.push(digest.clone());
            match archive::parse_manifest(&format!("manifest {digest}"), &media_type, &bytes)? {
                ManifestContent::Image { config, layers } => {
                    return Ok(Manifest { digests, config, layers, artifact_type, requires_native_arch });
                }
                ManifestContent::Index(inner) => {
                    requires_native_arch = !inner.has_platform();
                    reference = inner.digest.to_string();
                }
            }
        }

        Err(ImageError::Malformed("indexes are nested too deep".to_owned()).into())
    }

    fn download_slots_of(&self, registry: &str) -> Arc<Semaphore> {
        let mut all_slots = self.download_slots.lock().unwrap_or_else(PoisonError::into_inner);
        all_slots.retain(|_, slots| slots.strong_count() > 0);
        if let Some(slots) = all_slots.get(registry).and_then(Weak::upgrade) {
            return slots;
        }
        let slots = Arc::new(Semaphore::new(LAYERS_PER_REGISTRY));
        all_slots.insert(registry.to_owned(), Arc::downgrade(&slots));
        slots
    }
}

/// Fetches a layer's blob when the registry has a free slot. If another pull is fetching the blob, waits for that
/// download. Then hard-links the blob into the layout.
async fn fetch_layer(
    attempt: &PullAttempt<'_>,
    layer: &Descriptor,
    (blob, slots): (&Blob, &Semaphore),
    layout: &Layout,
) -> Result<(), PullError> {
    let fetch = || async {
        // An error is impossible, because this semaphore is never closed.
        let _permit = slots.acquire().await;
        attempt.fetch(layer, blob).await
    };
    blob.fetched.get_or_try_init(fetch).await?;

    let link = layout.blob_file(&layer.digest);
    tokio::fs::hard_link(blob.file(), &link)
        .await
        .or_else(|error| if error.kind() == std::io::ErrorKind::AlreadyExists { Ok(()) } else { Err(error) })
        .map_err(io_error("link", &link))?;
    Ok(())
}

/// The credentials in `keys` for the repository `path` of `registry`.
fn pod_credentials_for(registry: &str, path: &str, keys: &Keyring) -> Vec<PodCredentials> {
    let found = keys.for_repository(&format!("{registry}/{path}")).into_iter().cloned();
    found.map(|credentials| PodCredentials { registry: registry.to_owned(), credentials }).collect()
}

fn registry_of(image: &Reference) -> &str {
    image.repository.split('/').next().unwrap_or_default()
}

/// The media type of a manifest, and the type of the artifact if it describes one. The oldest OCI manifests lack the
/// media type. Then a field `manifests` marks an index.
fn manifest_types(bytes: &[u8]) -> (String, Option<String>) {
    #[derive(serde::Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Kind {
        media_type: Option<String>,
        manifests: Option<serde_json::Value>,
        artifact_type: Option<String>,
    }

    match serde_json::from_slice::<Kind>(bytes) {
        Ok(Kind { media_type: Some(media_type), artifact_type, .. }) => (media_type, artifact_type),
        Ok(Kind { manifests: Some(_), .. }) => (OCI_INDEX.to_owned(), None),
        Ok(Kind { artifact_type, .. }) => (OCI_MANIFEST.to_owned(), artifact_type),
        Err(_) => (OCI_MANIFEST.to_owned(), None),
    }
}

/// The type of an artifact that is not an image, such as a Helm chart. Images have configs of many media types, so an
/// unknown type means an artifact only if the config cannot be read as an image's (`is_readable`).
fn type_of_artifact<'a>(config: &'a Descriptor, artifact_type: Option<&'a str>, is_readable: bool) -> Option<&'a str> {
    let kind = config.media_type.as_str();
    let is_image = kind.is_empty() || kind.contains(".image.") || kind == "application/octet-stream";
    let is_artifact = kind == EMPTY_CONFIG || !is_image && !is_readable;
    is_artifact.then(|| artifact_type.filter(|own| !own.is_empty()).unwrap_or(kind))
}
