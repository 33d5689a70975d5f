//! The server side of `minictl image load`. One node receives the archive's files and parses the images. A second node
//! gets a replica. The API server records both replica holders (`keepers`), and all ready nodes unpack the images.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use futures_util::{StreamExt, future::BoxFuture, stream};
use minipod_apiserver_write::chain::WriteChain;
use minipod_cluster_images::{
    ArchiveFile, ClusterImage, DescribedImage, ImageBlob, ImageVersion, ImageWork, ImageWorkResponse, WANTED_COPIES,
    is_digest, object_name, version_for,
};
use minipod_decisions::cluster_images::{
    OLD_VERSION_GRACE, add_load, architecture_of, can_hold_replicas, fits, is_mistaken_load, reconcile_status,
    renew_expiry,
};
use minipod_proto::{
    Kind,
    images::{self, FREE_SPACE_HINT},
    v1::{ClusterImageLoadStart, ClusterImageLoadSummary, cluster_image_load_summary, image_load_summary::PerNode},
};
use tonic::Status;

use crate::{
    BlobStream, ImageReplicas,
    copying::total_bytes,
    transfer::{ImageCall, STALL_TIMEOUT, UNPACK_TIMEOUT, of_node, with_timeout},
    usage::{MayList, current_usage},
};

/// An archive has at most 64 images of 128 layers. The list of this many files still fits into one message.
const MAX_FILES: usize = 10_000;
/// The number of nodes that unpack concurrently. All of them read from the same two replica holders.
const UNPACKING_NODES: usize = 16;

/// The loaded versions, by image name.
type LoadedVersions = BTreeMap<String, Vec<ImageVersion>>;

/// An image load that is waiting for the client's blobs. `chain` is the write pipeline (admission, validation and
/// storage).
pub struct ImageLoad {
    replicas: ImageReplicas,
    chain: Arc<WriteChain>,
    start: ClusterImageLoadStart,
    /// The node that reads the archive.
    node: String,
    /// The blobs that the client has to send, in this order.
    pub wanted: Vec<ImageBlob>,
}

impl ImageLoad {
    /// Chooses the node that reads the archive, and sends it the blobs that other nodes have.
    ///
    /// # Errors
    /// UNAVAILABLE if no node is ready.
    pub fn begin(
        replicas: ImageReplicas,
        chain: Arc<WriteChain>,
        start: ClusterImageLoadStart,
    ) -> BoxFuture<'static, Result<ImageLoad, Status>> {
        Box::pin(async move {
            check_files(&start)?;
            check_options(&start)?;
            replicas.registry.catch_up().await?;
            let nodes = replicas.ready_nodes();
            if nodes.is_empty() {
                return Err(Status::unavailable("no ready node can keep images for the cluster"));
            }
            let blobs = Vec::from_iter(BTreeSet::from_iter(files(&start).into_iter().map(|file| file.blob)));
            let (inventory, wanted) = replicas.copy_to_best_node(nodes, &blobs, None).await?;
            Ok(ImageLoad { replicas, chain, start, node: inventory.node, wanted })
        })
    }

    /// Completes the load. `upload` streams the bytes of the wanted blobs.
    pub fn finish(
        self,
        upload: BlobStream,
        may_list: MayList,
    ) -> BoxFuture<'static, Result<ClusterImageLoadSummary, Status>> {
        Box::pin(async move {
            let mut described = self.describe(upload).await.map_err(|error| of_node(&self.node, &error))?;
            for (name, versions) in by_name(&described) {
                self.check_repository(&name)?;
                self.check_architecture(&name, &versions)?;
            }

            let mut summary = ClusterImageLoadSummary::default();
            for image in &mut described {
                image.version = self.replicate(image.version.clone(), &mut summary.warnings).await?;
            }

            // Whatever can fail comes before the first record.
            let usage = current_usage(&self.replicas.registry).await?;
            for DescribedImage { version, .. } in &described {
                for node in &version.nodes {
                    self.replicas.confirm_replica(node, version).await?;
                }
            }

            let mut loaded = by_name(&described);
            for (name, versions) in &mut loaded {
                summary.images.extend(self.record(name, versions).await?);
            }
            for image in summary.images.iter_mut().filter(|image| !image.is_unchanged) {
                image.users = Some(usage.followers(&image.name).visible(&may_list));
            }

            self.distribute(loaded, &described, &mut summary).await;
            Ok(summary)
        })
    }

    /// The auth middleware has checked the caller's permission for the repositories in the request.
    fn check_repository(&self, name: &str) -> Result<(), Status> {
        let allowed = &self.start.repositories;
        if allowed.is_empty() || allowed.contains(&images::repository(name)) {
            return Ok(());
        }
        Err(Status::permission_denied(format!(
            "nothing was loaded: the archive has image {name}, and this load is limited to {}",
            allowed.join(", ")
        )))
    }

    fn check_architecture(&self, name: &str, versions: &[ImageVersion]) -> Result<(), Status> {
        let entries = self.replicas.registry.cache.all(Kind::Node);
        let nodes = Vec::from_iter(entries.iter().filter_map(|entry| entry.object.as_node()));
        let image = self.replicas.image(&object_name(name)).unwrap_or_else(|| ClusterImage::new(name));
        if !is_mistaken_load(&image, versions, &nodes) {
            return Ok(());
        }
        Err(Status::failed_precondition(format!(
            "nothing was loaded: {name} stays as it is, because the archive is for {}, and no node is. Build it for \
             the nodes' architecture, or first add such a node",
            architectures_of(versions)
        )))
    }

    async fn describe(&self, upload: BlobStream) -> Result<Vec<DescribedImage>, Status> {
        if !self.wanted.is_empty() {
            self.replicas.put(&self.node, &self.wanted, exactly(upload, total_bytes(&self.wanted))).await?;
        }

        let ClusterImageLoadStart { name, entrypoint, .. } = self.start.clone();
        let work = ImageWork::Describe { files: files(&self.start), name, entrypoint };
        let response = self.replicas.tunnels.call(&self.node, ImageCall(work), UNPACK_TIMEOUT).await;
        match response.inspect_err(|error| self.replicas.record_failure(&self.node, error))? {
            ImageWorkResponse::Described(images) if !images.is_empty() => Ok(images),
            _ => Err(Status::internal("it has described no image")),
        }
    }

    /// Replicates a version, and returns it with its replica holders.
    async fn replicate(&self, version: ImageVersion, warnings: &mut Vec<String>) -> Result<ImageVersion, Status> {
        let candidates = (self.replicas.ready_nodes(), WANTED_COPIES);
        let (mut nodes, failure) = self.replicas.copy(&version, candidates, Some(&self.node)).await;
        let why = failure.as_ref().map_or("no other ready node can keep one", Status::message);
        let warning = match nodes.as_slice() {
            [] => return Err(Status::unavailable(format!("keep a copy of the image: {why}"))),
            [only] => Some(format!("only node {only} has a copy until the cluster can make a second one: {why}")),
            _ => None,
        };
        warnings.extend(warning.filter(|warning| !warnings.contains(warning)));
        nodes.sort();
        Ok(ImageVersion { nodes, damaged_nodes: Vec::new(), ..version })
    }

    /// Writes an image name's versions into its ClusterImage, and replaces them with their stored form.
    async fn record(
        &self,
        name: &str,
        versions: &mut Vec<ImageVersion>,
    ) -> Result<Vec<cluster_image_load_summary::Image>, Status> {
        let new = ClusterImage::new(name);
        if !self.replicas.registry.cache.has(Kind::ClusterImage, &new.metadata.name) {
            self.chain.create_if_missing(new.to_object()).await?;
        }

        let states = self.replicas.states();
        let now = self.replicas.registry.now();
        let mut before = Vec::new();
        let mut add = |image: &mut ClusterImage| {
            before = image.named_by(name).iter().map(|version| version.id.clone()).collect();
            if image.metadata.deletion_timestamp.is_none() {
                add_load(&mut image.status, versions);
                renew_expiry(&mut image.status, self.start.expire_after_seconds);
                reconcile_status(&mut image.status, &states, now);
            }
        };
        let image = self.replicas.edit(&new.metadata.name, &mut add).await?;
        if image.metadata.deletion_timestamp.is_some() {
            let text = format!("ClusterImage {} is being deleted, and waits for its finalizers", new.metadata.name);
            return Err(Status::failed_precondition(text));
        }

        let mut stored = image.status.versions;
        stored.retain(|version| versions.iter().any(|loaded| loaded.id == version.id));
        *versions = stored;
        let rows = versions.iter().map(|version| cluster_image_load_summary::Image {
            name: name.to_owned(),
            id: version.id.clone(),
            architecture: version.architecture.clone(),
            keepers: version.nodes.clone(),
            bytes: version.bytes(),
            is_unchanged: before.contains(&version.id),
            expires: image.status.expiry.is_some(),
            users: None,
        });
        Ok(rows.collect())
    }

    async fn distribute(
        &self,
        mut loaded: LoadedVersions,
        described: &[DescribedImage],
        summary: &mut ClusterImageLoadSummary,
    ) {
        let mut nodes = Vec::new();
        let mut architectures = BTreeSet::from([String::new()]);
        for entry in self.replicas.registry.cache.all(Kind::Node) {
            let Some(node) = entry.object.as_node().filter(|node| node.is_ready()) else { continue };
            let architecture = architecture_of(node).to_owned();
            architectures.insert(architecture.clone());
            if can_hold_replicas(node) && !self.start.on_demand {
                nodes.push((entry.key.clone(), architecture));
            }
        }

        for (name, versions) in &mut loaded {
            if !versions.iter().any(|version| architectures.contains(&version.architecture)) {
                summary.warnings.push(format!("{name} is for {}, and no ready node is", architectures_of(versions)));
            }

            // Nodes with other architectures keep the versions that were loaded for them.
            let stored = self.replicas.image(&object_name(name)).unwrap_or_default();
            versions.extend(stored.status.versions.into_iter().filter(|version| version.current));
        }

        let unpacking = Vec::from_iter(
            nodes.into_iter().map(|(node, architecture)| self.unpack_on(node, architecture, &loaded, described)),
        );
        let results: Vec<_> = stream::iter(unpacking).buffered(UNPACKING_NODES).collect().await;
        for (result, warnings) in results {
            summary.nodes.push(result);
            summary.warnings.extend(warnings);
        }
    }

    /// Whether a node can unpack a version without evicting pods. The node that read the archive has done so already.
    async fn has_room(&self, node: &str, version: &ImageVersion, described: &[DescribedImage]) -> bool {
        let bytes =
            described.iter().find(|image| image.version.id == version.id).map_or(0, |image| image.unpacked_bytes);
        if bytes == 0 || node == self.node {
            return true;
        }

        // The attempt to unpack reports a node that does not respond.
        let inventory = self.replicas.inventory(node, &[]).await;
        !inventory.is_ok_and(|inventory| inventory.room_bytes < bytes)
    }

    /// Returns the node's result, and warnings about the images that it has skipped.
    fn unpack_on<'a>(
        &'a self,
        node: String,
        architecture: String,
        loaded: &'a LoadedVersions,
        described: &'a [DescribedImage],
    ) -> BoxFuture<'a, (PerNode, Vec<String>)> {
        Box::pin(async move {
            let mut result = PerNode { node: node.clone(), ..PerNode::default() };
            let mut warnings = Vec::new();
            for (name, versions) in loaded {
                let Some(version) = version_for(versions, &architecture) else { continue };
                if !self.has_room(&node, version, described).await {
                    warnings.push(format!("node {node} has no room to unpack {name} in advance; {FREE_SPACE_HINT}"));
                    continue;
                }

                match self.replicas.provide(&node, name, version).await {
                    // An image with several names is reported once, with all of them.
                    Ok(images) => {
                        result.images.retain(|earlier| images.iter().all(|image| image.digest != earlier.digest));
                        result.images.extend(images);
                    }
                    // The version is recorded for other nodes, so the load has not failed.
                    Err(_) if !fits(version, &architecture) => {
                        warnings.push(format!(
                            "node {node} has not unpacked {name}, which is for {}",
                            version.architecture
                        ));
                    }
                    Err(error) => result.error = error.message().to_owned(),
                }
            }
            (result, warnings)
        })
    }
}

fn by_name(described: &[DescribedImage]) -> LoadedVersions {
    let mut loaded = LoadedVersions::new();
    for image in described {
        for name in &image.names {
            loaded.entry(name.clone()).or_default().push(image.version.clone());
        }
    }
    loaded
}

fn architectures_of(versions: &[ImageVersion]) -> String {
    Vec::from_iter(versions.iter().map(|version| version.architecture.as_str())).join(" and ")
}

fn check_options(start: &ClusterImageLoadStart) -> Result<(), Status> {
    let seconds = u64::from(start.expire_after_seconds);
    let least = OLD_VERSION_GRACE.as_secs();
    if (1..least).contains(&seconds) {
        return Err(Status::invalid_argument(format!("expireAfterSeconds: {seconds}; want 0, or at least {least}")));
    }

    match start.repositories.iter().find(|name| name.is_empty() || images::repository(name) != **name) {
        Some(name) => Err(Status::invalid_argument(format!(
            "repositories: {name:?}; want an image name without a tag, docker.io/ and library/, such as shop/web"
        ))),
        None => Ok(()),
    }
}

fn check_files(start: &ClusterImageLoadStart) -> Result<(), Status> {
    let count = start.files.len();
    if !(1..=MAX_FILES).contains(&count) {
        return Err(Status::invalid_argument(format!("files: {count}; want 1 to {MAX_FILES}")));
    }

    let mut sizes = BTreeMap::new();
    for (index, file) in start.files.iter().enumerate() {
        let problem = if !is_digest(&file.digest) {
            format!("digest: {:?}; want sha256: and 64 hex digits in lower case", file.digest)
        } else if *sizes.entry(&file.digest).or_insert(file.bytes) != file.bytes {
            format!("bytes: {}; want the size of the earlier file with this digest", file.bytes)
        } else {
            continue;
        };
        return Err(Status::invalid_argument(format!("files[{index}].{problem}")));
    }

    Ok(())
}

fn files(start: &ClusterImageLoadStart) -> Vec<ArchiveFile> {
    let files = start.files.iter().cloned();
    files
        .map(|file| ArchiveFile { path: file.path, blob: ImageBlob { digest: file.digest, bytes: file.bytes } })
        .collect()
}

/// Ends the stream after exactly this many bytes, even if the client keeps it open. Fails if the upload has a different
/// length.
fn exactly(upload: BlobStream, bytes: u64) -> BlobStream {
    let chunks = stream::try_unfold((upload, bytes), |(mut upload, left)| async move {
        if left == 0 {
            return Ok(None);
        }
        let chunk = with_timeout(STALL_TIMEOUT, async { upload.next().await.transpose() }).await?;
        let chunk = chunk.ok_or_else(|| Status::aborted("the upload broke off"))?;
        let too_long = || Status::invalid_argument("data: more bytes than the wanted blobs have");
        let left = left.checked_sub(chunk.len() as u64).ok_or_else(too_long)?;
        Ok(Some((chunk, (upload, left))))
    });
    chunks.boxed()
}
