//! Adds images to the image store. The steps of a load: read the archive's structure, unpack the layers that the node
//! lacks, flush them to disk, and write the images' records. Only the last step makes the images visible. A layer that
//! is already on the node is not unpacked again if the image may use it (see `can_reuse`).
//!
//! A pull ends with a load too: its archive is the directory of downloaded files. A layer has two digests: that of its
//! *blob*, the file as it arrives, and the *diff id* of its uncompressed tar. The store identifies layers by diff id.

use std::collections::{BTreeMap, HashSet};
use std::fs::{File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::{Stream, StreamExt as _};
use minipod_component_base::lock;
use minipod_component_base::report::chain;
use minipod_fs::replace::Fsync;
use minipod_scrub::Pass;
use tokio::io::AsyncWriteExt as _;

use super::{ClusterName, ImageStore, LayerHealth, LoadOptions};
use crate::access::{Access, LayerAccess};
use crate::archive::{self, Archive, PlannedImage, PlannedLayer};
use crate::error::{io_error, too_big};
use crate::integrity::{Checksums, ContentChecksums};
use crate::layers::UnpackLock;
use crate::layout::{Layout, run_blocking};
use crate::record::{NameOrigin, architecture};
use crate::unpack::{self, Budget, Unpacked};
use crate::{Digest, ImageError, ImageRecord, implied};

/// How far a load can trust the digests of its layers' blobs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum BlobTrust {
    /// The archive states them, and they are unverified.
    Claimed,
    /// The node has verified each blob against its digest.
    Checked,
    /// As `Checked`, and the load has to verify that each blob unpacks to its layer.
    VerifyUnpack,
}

/// The state of one load.
struct Load<'a, 'l> {
    /// A temporary directory for unfinished files.
    work_dir: &'a Path,
    source: &'a Archive,
    budget: Budget<'l>,
    /// Layers that this load has pinned: the store does not remove them before the load finishes.
    pinned: &'a mut Vec<Digest>,
    options: &'a LoadOptions,
    /// Layers that the archive's images may use without a permission check: this load has unpacked them from the
    /// archive, or the pull has checked them already.
    usable_layers: HashSet<Digest>,
    trust: BlobTrust,
}

/// Records the origin of an image. A registry decides which pods may use a pulled image. All pods may use an image that
/// was loaded from a file.
fn record_origin(record: &mut ImageRecord, options: &LoadOptions) {
    let id = record.id.clone();
    if let Some(reference) = &options.pulled {
        if let Some(digest) = record.manifest_digest.clone() {
            record.record_pulled(reference, &digest);
        }
        record.access.grant(&id, &reference.repository, options.pod_credentials.as_ref());
        if options.reused_layers.need_same_credentials {
            record.access.mark_partial(&reference.repository);
        }
        return;
    }

    for name in record.repositories().collect::<Vec<_>>() {
        record.access.grant(&id, &name, None);
    }

    for name in &record.names {
        if let Some((_, current)) = options.cluster_images.find(name, architecture()) {
            record.name_origins.insert(name.clone(), NameOrigin::overriding(current));
        }
    }
}

impl ImageStore {
    /// Loads an archive: a tar with an oci-layout, a docker-archive or a plain root file system, optionally compressed
    /// with gzip or zstd; or a directory with an oci-layout. Blocks. If the store already has the image, the image only
    /// gets additional names and permissions.
    ///
    /// # Errors
    /// See [`ImageError`]. The store is then unchanged, unless the disk failed while the store wrote the images'
    /// records.
    pub fn load(&self, archive: &Path, options: &LoadOptions) -> Result<Vec<ImageRecord>, ImageError> {
        let work_dir = self.layers.temporary_dir()?;
        let mut pinned = Vec::new();
        let loaded = self.load_in(&work_dir, archive, options, &mut pinned);
        self.layers.unpin(&pinned);

        // Removes the layers of an archive that was rejected, and of images that were removed during the load.
        let removed = self.move_unused_layers(&pinned, &work_dir).map(drop);
        if let Err(error) =
            removed.and_then(|()| minipod_fs::remove::tree(&work_dir).map_err(io_error("remove", &work_dir)))
        {
            tracing::warn!(error = chain(&error), "a load's temporary files stay; the next start removes them");
        }

        loaded
    }

    /// Like [`ImageStore::load`], on a separate thread. Waits until fewer than `LOADS_AT_A_TIME` other loads run.
    ///
    /// # Errors
    /// See [`ImageStore::load`].
    pub async fn load_queued(
        self: &Arc<Self>,
        archive: PathBuf,
        options: LoadOptions,
    ) -> Result<Vec<ImageRecord>, ImageError> {
        let store = self.clone();
        self.in_load_slot(move || store.load(&archive, &options)).await
    }

    /// Runs work that unpacks layers on a separate thread, when a slot is free.
    pub(crate) async fn in_load_slot<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, ImageError> + Send + 'static,
    ) -> Result<T, ImageError> {
        // An error is impossible, because this semaphore is never closed.
        let permit = self.load_slots.clone().acquire_owned().await;
        let working = tokio::task::spawn_blocking(move || {
            // The slot becomes free when the work finishes, even if the caller no longer waits for the result.
            let _permit = permit;
            work()
        });
        working.await.unwrap_or_else(|error| Err(io_error("load an image into", &self.root)(io::Error::other(error))))
    }

    /// Loads a version of a cluster image (one that the cluster stores and distributes without a registry). `layout`
    /// has the verified blobs of all layers that it has not reused. Blocks.
    pub(crate) fn load_version(
        &self,
        layout: &mut Layout,
        source: &Archive,
        image: PlannedImage,
        name: &ClusterName,
    ) -> Result<ImageRecord, ImageError> {
        let options = LoadOptions { reused_layers: layout.reused.clone(), ..LoadOptions::default() };
        let mut load = self.begin_load(&layout.dir, &mut layout.pinned, source, &options, BlobTrust::Checked);
        let record = self.load_image(&mut load, image)?;
        self.layers.flush(load.pinned)?;
        let _records_guard = lock(&self.records_lock);
        self.publish_version(record, name)
    }

    /// Verifies that digest-checked blobs unpack to their layers, and returns the diff ids. Adds the layers to
    /// `pinned`. Blocks.
    pub(crate) fn unpack_layers(
        &self,
        work_dir: &Path,
        pinned: &mut Vec<Digest>,
        source: &Archive,
        layers: &[&PlannedLayer],
        room_bytes: Option<u64>,
    ) -> Result<Vec<Digest>, ImageError> {
        let options = LoadOptions { room_bytes, ..LoadOptions::default() };
        let mut load = self.begin_load(work_dir, pinned, source, &options, BlobTrust::VerifyUnpack);
        layers.iter().map(|layer| Ok(self.load_layer(&mut load, layer)?.0)).collect()
    }

    fn begin_load<'a>(
        &'a self,
        work_dir: &'a Path,
        pinned: &'a mut Vec<Digest>,
        source: &'a Archive,
        options: &'a LoadOptions,
        trust: BlobTrust,
    ) -> Load<'a, 'a> {
        // One budget for all images: an archive of many images has the same limits as an archive of one.
        let mut budget = Budget::new(&self.options.limits);
        budget.room_bytes = options.room_bytes;
        let usable_layers = options.reused_layers.layers.clone();
        Load { work_dir, source, budget, pinned, options, usable_layers, trust }
    }

    fn load_in(
        &self,
        work_dir: &Path,
        archive: &Path,
        options: &LoadOptions,
        pinned: &mut Vec<Digest>,
    ) -> Result<Vec<ImageRecord>, ImageError> {
        let limits = &self.options.limits;
        let mut archive = archive.to_owned();
        if archive.is_file() && unpack::is_compressed(&archive).map_err(io_error("read", &archive))? {
            let plain = work_dir.join("archive");
            unpack::inflate(&archive, &plain, limits)?;
            archive = plain;
        }

        let source = Archive::open(&archive, limits)?;
        let planned = archive::plan(&source, options, limits)?;
        let trust = if options.pulled.is_some() { BlobTrust::Checked } else { BlobTrust::Claimed };
        let mut load = self.begin_load(work_dir, pinned, &source, options, trust);
        let mut loaded = Vec::new();
        for image in planned {
            let mut record = self.load_image(&mut load, image)?;
            record_origin(&mut record, options);
            loaded.push(record);
        }

        // A record must never refer to a layer that a power failure could still corrupt.
        self.layers.flush(load.pinned)?;

        // Only now do the images become visible: all images of the archive, or only some of them if the agent crashes
        // between the writes of two records.
        let _records_guard = lock(&self.records_lock);
        if options.pulled.is_none() {
            loaded.iter().try_for_each(|record| self.check_platform(record))?;
        }

        loaded.into_iter().map(|record| self.publish(record)).collect()
    }

    /// Rejects an image for another architecture if it would take over the name of an image that runs on this node. By
    /// default, `minictl image load` sends an archive to the nodes of all architectures.
    fn check_platform(&self, record: &ImageRecord) -> Result<(), ImageError> {
        let Some(warning) = record.platform_warning() else { return Ok(()) };
        let runs_here = |name: &&String| self.get(name).is_some_and(|old| old.platform_warning().is_none());
        match record.names.iter().find(runs_here) {
            Some(name) => Err(ImageError::WouldNotRun { name: name.clone(), warning }),
            None => Ok(()),
        }
    }

    /// Unpacks the image's layers and builds its record. Until the record is published, the layers belong to no image,
    /// but other loads may already use them.
    fn load_image(&self, load: &mut Load<'_, '_>, image: PlannedImage) -> Result<ImageRecord, ImageError> {
        let mut layers: Vec<Digest> = Vec::new();
        let mut sizes: BTreeMap<Digest, u64> = BTreeMap::new();
        for layer in &image.layers {
            let (diff, bytes) = self.load_layer(load, layer)?;
            sizes.insert(diff.clone(), bytes);
            layers.push(diff);
        }

        let id = image.id_with(&layers);
        layers.extend(self.load_implied(load.work_dir, load.pinned, &layers)?);
        let mut record = ImageRecord {
            id,
            names: image.names,
            manifest_digest: image.manifests.first().cloned(),
            digests: BTreeMap::new(),
            pulled: BTreeMap::new(),
            name_origins: BTreeMap::new(),
            former_names: Some(Default::default()),
            was_pulled: false,
            config: image.config,
            has_all_declarations: true,
            foreign_architecture: if image.architecture == architecture() { String::new() } else { image.architecture },
            layers,
            size_bytes: sizes.values().sum(),
            loaded_wall_ms: minipod_component_base::clock::wall_ms(),
            access: Access::default(),
        };
        record.record_digests(&image.manifests);
        Ok(record)
    }

    fn load_layer(&self, load: &mut Load<'_, '_>, layer: &PlannedLayer) -> Result<(Digest, u64), ImageError> {
        let unpack_lock = layer.diff.as_ref().map(|diff| self.pin(load, diff));
        // Several loads may need the layer. The first load that gets the lock unpacks the layer for all of them.
        let mut blobs = unpack_lock.as_ref().map(|unpack_lock| lock(unpack_lock));
        if let (Some(diff), Some(blobs)) = (&layer.diff, &blobs)
            && let Some(bytes) = self.layers.bytes(diff)
            && self.can_reuse(load, layer, diff, blobs)
            && !self.needs_repair(load, diff)
        {
            load.usable_layers.insert(diff.clone());
            return Ok((diff.clone(), bytes));
        }

        let label = layer.diff.as_ref().map_or_else(|| "of the root file system".to_owned(), Digest::to_string);
        let (dir, fs) = new_layer(load.work_dir)?;
        let mut unpacked = unpack::unpack(load.source.read(&layer.name)?, &label, &fs, &mut load.budget)?;
        if let Some(blob) = layer.blob.as_ref().filter(|blob| **blob != unpacked.blob) {
            return Err(archive::mismatch("layer blob", blob, &unpacked.blob));
        }
        if let Some(diff) = layer.diff.as_ref().filter(|diff| **diff != unpacked.diff) {
            return Err(archive::mismatch("unpacked layer", diff, &unpacked.diff));
        }

        if layer.diff.is_none() {
            if !unpacked.is_complete {
                return Err(ImageError::Malformed(format!("layer {label} has no end: it is cut short")));
            }
            lock(&self.pin(load, &unpacked.diff)).insert(unpacked.blob.clone());
        }

        let checksums = finish_unpacked(&dir, &mut unpacked)?;
        self.add_layer(&unpacked.diff, &dir, &checksums, "a new load or pull of the image")?;
        if let Some(blobs) = &mut blobs {
            blobs.insert(unpacked.blob);
        }

        load.usable_layers.insert(unpacked.diff.clone());
        Ok((unpacked.diff, unpacked.bytes))
    }

    /// Whether a layer that is on the node must be compared with its blob. A user who loads an archive again may want
    /// just that, and the blob is at hand only now, so such a load reads the layer. Pods do not wait for that in a
    /// pull.
    fn needs_repair(&self, load: &Load<'_, '_>, diff: &Digest) -> bool {
        if load.usable_layers.contains(diff) {
            return false;
        }

        match load.trust {
            BlobTrust::Claimed => !matches!(self.check_layer(diff, &Pass::unlimited()), Ok(LayerHealth::Intact)),
            BlobTrust::Checked | BlobTrust::VerifyUnpack => self.is_damaged(diff),
        }
    }

    /// Makes the node's copy of a layer equal to the blob `blob` in `layout`. `source` names the blob's origin.
    pub(crate) async fn repair_layer(
        self: &Arc<Self>,
        layer: &Digest,
        mut layout: Layout,
        blob: &Digest,
        source: String,
        room_bytes: u64,
    ) -> Result<(), ImageError> {
        let store = self.clone();
        let layer = layer.clone();
        let blob_file = layout.blob_file(blob);
        self.in_load_slot(move || {
            store.layers.pin(&layer);
            layout.pinned.push(layer.clone());

            let mut budget = Budget::new(store.limits());
            budget.room_bytes = Some(room_bytes);
            let (dir, fs) = new_layer(&layout.dir)?;
            let blob = File::open(&blob_file).map_err(io_error("open", &blob_file))?;
            let mut unpacked = unpack::unpack(blob, layer.as_str(), &fs, &mut budget)?;
            if unpacked.diff != layer {
                return Err(archive::mismatch("unpacked layer", &layer, &unpacked.diff));
            }

            let checksums = finish_unpacked(&dir, &mut unpacked)?;
            store.add_layer(&layer, &dir, &checksums, &source)
        })
        .await
    }

    /// Repairs `layer` if it is the image's generated top layer, and the layers below it are not damaged.
    ///
    /// # Errors
    /// When the disk fails.
    pub async fn regenerate_layer(self: &Arc<Self>, image: &ImageRecord, layer: &Digest) -> Result<(), ImageError> {
        let Some((top, lower)) = image.layers.split_last() else { return Ok(()) };
        if top != layer || lower.iter().any(|layer| self.is_damaged(layer)) {
            return Ok(());
        }

        let store = self.clone();
        let lower = lower.to_vec();
        self.in_load_slot(move || {
            let mut layout = Layout::create(&store)?;
            store.load_implied(&layout.dir, &mut layout.pinned, &lower).map(drop)
        })
        .await
    }

    /// Whether the image may use a layer that is on the node, although this load does not unpack it from the archive.
    /// The diff id in the image's config is not enough for that: a config can list any diff id, even that of a layer
    /// which this image's users may not read.
    fn can_reuse(&self, load: &Load<'_, '_>, layer: &PlannedLayer, diff: &Digest, blobs: &HashSet<Digest>) -> bool {
        let LoadOptions { pulled, pod_credentials, .. } = load.options;
        let repository = pulled.as_ref().map_or("", |reference| reference.repository.as_str());

        // If an earlier load has unpacked a blob with the same digest into this layer, unpacking the blob again would
        // give the same layer. For an uncompressed blob, the digest is the diff id itself.
        let is_proven = layer.blob.as_ref().is_some_and(|blob| blob == diff || blobs.contains(blob));
        if load.trust == BlobTrust::VerifyUnpack {
            return is_proven;
        }

        load.usable_layers.contains(diff)
            || (is_proven && load.trust == BlobTrust::Checked)
            || self.layer_access(diff, repository, pod_credentials.as_ref()) == Some(LayerAccess::RepositoryUsers)
    }

    /// Creates the extra layer for an image whose layers lack entries for some of their directories (see `implied.rs`).
    fn load_implied(
        &self,
        work_dir: &Path,
        pinned: &mut Vec<Digest>,
        layers: &[Digest],
    ) -> Result<Option<Digest>, ImageError> {
        let layer_dirs: Vec<PathBuf> = layers.iter().rev().map(|layer| self.layers.layer_dir(layer)).collect();
        let Some(corrected) = implied::corrected_dirs(&layer_dirs, self.options.limits.directory_bytes)? else {
            return Ok(None);
        };

        let (dir, fs) = new_layer(work_dir)?;
        let diff = corrected.create_in(&fs)?;
        self.layers.pin(&diff);
        pinned.push(diff.clone());

        let checksums = finish_layer(&dir, 0, ContentChecksums::new())?;
        self.add_layer(&diff, &dir, &checksums, "the layers below it")?;
        Ok(Some(diff))
    }

    fn pin(&self, load: &mut Load<'_, '_>, layer: &Digest) -> Arc<UnpackLock> {
        load.pinned.push(layer.clone());
        self.layers.pin(layer)
    }

    /// Writes the record, and removes its names from the images that had them before.
    pub(super) fn publish(&self, mut record: ImageRecord) -> Result<ImageRecord, ImageError> {
        let mut changed = Vec::new();
        for other in self.all() {
            if other.id == record.id {
                record.access.merge_older(&other.access);
                record.former_names.clone_from(&other.former_names);
                for (name, digest) in &other.pulled {
                    record.pulled.entry(name.clone()).or_insert_with(|| digest.clone());
                }
                for (repository, digests) in &other.digests {
                    record.digests.entry(repository.clone()).or_default().merge_older(digests);
                }

                let origins = other.name_origins.iter().filter(|(name, _)| !record.names.contains(name));
                record.name_origins.extend(origins.map(|(name, origin)| (name.clone(), origin.clone())));
                record.names.extend(
                    other.names.iter().filter(|name| !record.names.contains(name)).cloned().collect::<Vec<_>>(),
                );
            } else if other.names.iter().any(|name| record.names.contains(name)) {
                let mut other = ImageRecord::clone(&other);
                other.was_pulled = !other.may_be_loaded();
                for name in other.names.iter().filter(|name| record.names.contains(name)) {
                    other.former_names.get_or_insert_default().insert(name.clone());
                }

                other.names.retain(|name| !record.names.contains(name));
                other.pulled.retain(|name, _| !record.names.contains(name));
                other.name_origins.retain(|name, _| !record.names.contains(name));
                changed.push(other);
            }
        }

        record.names.sort();
        // The new record is written first. After a crash between the writes two images have the same name, and look-ups
        // choose the image that was loaded last.
        self.write_record(&record)?;
        self.mark_used(&HashSet::from([record.id.clone()]));
        for other in changed {
            self.write_record(&other)?;
        }

        Ok(record)
    }

    /// Like [`ImageStore::load`] for an archive that arrives in chunks. A temporary file keeps them until the archive
    /// is complete.
    ///
    /// # Errors
    /// See [`ImageError`]. A stream error becomes [`ImageError::Archive`].
    pub async fn load_stream<S>(
        self: &Arc<Self>,
        mut chunks: S,
        options: LoadOptions,
    ) -> Result<Vec<ImageRecord>, ImageError>
    where
        S: Stream<Item = io::Result<Vec<u8>>> + Unpin + Send,
    {
        let work_dir = run_blocking(|| self.layers.temporary_dir())?;
        let archive = work_dir.join("archive");
        let loaded = match self.save_upload(&mut chunks, &archive).await {
            Ok(()) => self.load_queued(archive, options).await,
            Err(error) => Err(error),
        };

        if let Err(error) = tokio::fs::remove_dir_all(&work_dir).await {
            tracing::warn!(dir = %work_dir.display(), %error, "remove an upload; the next start does it");
        }
        loaded
    }

    async fn save_upload<S>(&self, chunks: &mut S, archive: &Path) -> Result<(), ImageError>
    where
        S: Stream<Item = io::Result<Vec<u8>>> + Unpin + Send,
    {
        let limit = self.options.limits.archive_bytes;
        let mut file = tokio::fs::File::create_new(archive).await.map_err(io_error("create", archive))?;
        let mut bytes = 0;
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(ImageError::Archive)?;
            bytes += chunk.len() as u64;
            if bytes > limit {
                return Err(too_big(limit, "bytes", "the archive"));
            }
            file.write_all(&chunk).await.map_err(io_error("write", archive))?;
        }

        file.flush().await.map_err(io_error("write", archive))
    }
}

/// Creates an empty layer in `work_dir`. Returns the layer's directory, and its subdirectory `fs` for the layer's
/// files.
fn new_layer(work_dir: &Path) -> Result<(PathBuf, PathBuf), ImageError> {
    let dir = work_dir.join("layer");
    // The directory still exists if another load was faster and had already moved in the same layer.
    if dir.exists() {
        minipod_fs::remove::tree(&dir).map_err(io_error("remove", &dir))?;
    }
    let fs = dir.join("fs");
    std::fs::create_dir_all(&fs).map_err(io_error("create", &fs))?;
    std::fs::set_permissions(&fs, Permissions::from_mode(0o755)).map_err(io_error("set mode of", &fs))?;
    Ok((dir, fs))
}

fn finish_unpacked(layer: &Path, unpacked: &mut Unpacked) -> Result<Checksums, ImageError> {
    implied::write(layer, &unpacked.implied)?;
    finish_layer(layer, unpacked.bytes, std::mem::take(&mut unpacked.contents))
}

/// Writes a new layer's size and checksums.
fn finish_layer(layer: &Path, bytes: u64, contents: ContentChecksums) -> Result<Checksums, ImageError> {
    let file = layer.join("bytes");
    std::fs::write(&file, bytes.to_string()).map_err(io_error("write", &file))?;

    let checksums = Checksums::of_unpacked(layer, contents)?;
    checksums.write(layer, Fsync::Nothing)?;
    Ok(checksums)
}
