//! The node's part of `minictl image load` into the cluster: reads an archive whose files were uploaded as blobs, and
//! describes its images to the API server.
//!
//! The replica holder (the node that stores the blobs) unpacks each new layer once. A bad archive therefore fails just
//! as it would on a single node, and the diff ids in the cluster's image list are verified.

use std::collections::{BTreeSet, HashMap};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use minipod_cluster_images::{ArchiveFile, DescribedImage, ImageBlob, ImageLayer, ImageVersion};
use minipod_component_base::clock::boot_ms;
use minipod_component_base::lock;

use super::ClusterImageStore;
use super::blobs::parse_digest;
use crate::archive::{self, Archive, PlannedImage, PlannedLayer};
use crate::error::{io_error, too_big};
use crate::layout::Layout;
use crate::{Digest, ImageError, LoadOptions, unpack};

/// How long the unpacked layers are kept, so that the subsequent `provide` request, which adds the image to the node's
/// image store, need not unpack them again.
const KEEP_LAYERS: Duration = Duration::from_secs(60);

/// The files of an archive as blobs of this node, by their paths.
type FileBlobs = HashMap<String, ImageBlob>;

impl ClusterImageStore {
    /// Describes the images of an archive for all architectures. Afterwards the node has every blob of the result. The
    /// node's image names do not change.
    ///
    /// # Errors
    /// As [`crate::ImageStore::load`]. Also when the node lacks one of the files.
    pub async fn describe(
        self: &Arc<Self>,
        files: Vec<ArchiveFile>,
        options: LoadOptions,
    ) -> Result<Vec<DescribedImage>, ImageError> {
        let cluster = self.clone();
        let work = move || {
            let _transfer = cluster.blobs.begin_transfer();
            let mut layout = Layout::create(&cluster.store)?;
            let described = cluster.describe_in(&mut layout, &files, &options);
            Ok((described.map_err(|error| cluster.diagnose_corruption(&files, error))?, layout))
        };
        let (described, layout) = self.store.in_load_slot(work).await?;

        let dir = layout.dir.clone();
        lock(&self.described_layouts).insert(dir.clone(), layout);
        let cluster = Arc::downgrade(self);
        tokio::spawn(async move {
            tokio::time::sleep(KEEP_LAYERS).await;
            drop(cluster.upgrade().and_then(|cluster| lock(&cluster.described_layouts).remove(&dir)));
        });
        Ok(described)
    }

    /// Gives up what earlier loads have reserved to speed up their next step or a retry: their unpacked layers at once,
    /// and their blobs soon. Blocks.
    pub fn release_load_leftovers(&self) {
        let layouts = std::mem::take(&mut *lock(&self.described_layouts));
        drop(layouts);
        lock(&self.blobs.retention).shorten_pins(boot_ms());
    }

    /// The size of these layers, as far as they are unpacked on this node.
    fn unpacked_bytes<'a>(&self, diff_ids: impl IntoIterator<Item = &'a Digest>) -> u64 {
        BTreeSet::from_iter(diff_ids).into_iter().filter_map(|diff_id| self.store.layers().bytes(diff_id)).sum()
    }

    /// Checks whether a corrupt blob from an earlier load caused `error`. The check deletes such a blob, so that the
    /// next load uploads it again.
    fn diagnose_corruption(&self, files: &[ArchiveFile], error: ImageError) -> ImageError {
        use ImageError::{Archive, BlobDamaged, DigestMismatch, Io, Malformed};
        if !matches!(error, Archive(_) | DigestMismatch { .. } | Io(_) | Malformed(_)) {
            return error;
        }
        let errors = files.iter().filter_map(|file| self.blobs.verify(&file.blob).err());
        errors.fold(error, |error, found| if matches!(found, BlobDamaged { .. }) { found } else { error })
    }

    fn describe_in(
        &self,
        layout: &mut Layout,
        files: &[ArchiveFile],
        options: &LoadOptions,
    ) -> Result<Vec<DescribedImage>, ImageError> {
        let limits = self.store.limits();
        let listed = Vec::from_iter(files.iter().map(|file| file.blob.clone()).collect::<BTreeSet<_>>());
        if listed.iter().map(|blob| blob.bytes).fold(0, u64::saturating_add) > limits.archive_bytes {
            return Err(too_big(limits.archive_bytes, "bytes", "the archive"));
        }
        if let Some(blob) = self.blobs.missing(&listed).pop() {
            return Err(ImageError::BlobAbsent(blob.digest));
        }

        let mut blobs: FileBlobs = files.iter().map(|file| (file.path.clone(), file.blob.clone())).collect();
        let plain = layout.dir.join("archive");
        let source = match blobs.get("") {
            Some(whole) => self.open_whole(whole, &plain)?,
            None => self.as_archive(&blobs)?,
        };
        let mut planned = archive::plan_all(&source, options, limits)?;
        for image in &mut planned {
            self.find_blobs(image, &source, &mut blobs)?;
        }

        minipod_fs::remove::file(&plain)?;
        let diff_ids = self.verify_layers(layout, &planned, &self.as_archive(&blobs)?, options.room_bytes)?;
        if let Some(whole) = blobs.get("").filter(|_| planned.iter().all(|image| image.id.is_some())) {
            // The archive's files are stored as separate blobs by this point.
            lock(&self.blobs.retention).release(&whole.digest);
            self.blobs.changed.notify_one();
        }

        let mut images = Vec::from_iter(planned.into_iter().map(|image| described(image, &blobs, &diff_ids)));
        for image in &mut images {
            image.unpacked_bytes =
                self.unpacked_bytes(image.version.layers.iter().map(|layer| &diff_ids[&layer.digest]));
        }
        Ok(images)
    }

    /// Opens an archive that has arrived as one blob. A compressed one is first decompressed to `plain`.
    fn open_whole(&self, whole: &ImageBlob, plain: &Path) -> Result<Archive, ImageError> {
        let path = self.blobs.path(&whole.digest)?;
        let limits = self.store.limits();
        if !unpack::is_compressed(&path).map_err(io_error("read", &path))? {
            return Archive::open(&path, limits);
        }
        unpack::inflate(&path, plain, limits)?;
        Archive::open(plain, limits)
    }

    fn as_archive(&self, blobs: &FileBlobs) -> Result<Archive, ImageError> {
        let paths = blobs.iter().map(|(name, blob)| Ok((name.clone(), self.blobs.path(&blob.digest)?)));
        paths.collect::<Result<_, _>>().map(Archive::Listed)
    }

    /// Stores each file of the image as a blob unless it already is one, and sets each layer's blob digest.
    fn find_blobs(&self, image: &mut PlannedImage, source: &Archive, blobs: &mut FileBlobs) -> Result<(), ImageError> {
        if let Some(id) = &image.id {
            self.find_blob(&image.config_file, Some(id), source, blobs)?;
        }
        for layer in &mut image.layers {
            layer.blob = Some(self.find_blob(&layer.name, layer.blob.as_ref(), source, blobs)?);
        }
        Ok(())
    }

    fn find_blob(
        &self,
        name: &str,
        expected: Option<&Digest>,
        source: &Archive,
        blobs: &mut FileBlobs,
    ) -> Result<Digest, ImageError> {
        if !blobs.contains_key(name) {
            blobs.insert(name.to_owned(), self.blobs.add(source.read(name)?, None)?);
        }
        let actual = parse_digest(&blobs[name].digest)?;
        match expected.filter(|expected| **expected != actual) {
            Some(expected) => Err(archive::mismatch("layer blob", expected, &actual)),
            None => Ok(actual),
        }
    }

    /// Unpacks the layers that no earlier load has verified. Returns the diff ids, by the digests of the blobs.
    fn verify_layers(
        &self,
        layout: &mut Layout,
        planned: &[PlannedImage],
        source: &Archive,
        mut room_bytes: Option<u64>,
    ) -> Result<HashMap<String, Digest>, ImageError> {
        let table = self.table();
        let known = table.rows.values().flat_map(|row| &row.versions).flat_map(|version| &version.layers);
        let mut diff_ids: HashMap<String, Digest> =
            known.filter_map(|layer| Some((layer.digest.clone(), Digest::parse(&layer.diff_id)?))).collect();

        // A node unpacks one architecture, so the limits apply to each separately.
        for architecture in planned.iter().map(PlannedImage::listed_architecture).collect::<BTreeSet<_>>() {
            let images = planned.iter().filter(|image| image.listed_architecture() == architecture);
            let is_new = |layer: &&PlannedLayer| {
                let proven = layer.blob.as_ref().and_then(|blob| diff_ids.get(blob.as_str()));
                proven.is_none() || (layer.diff.is_some() && layer.diff.as_ref() != proven)
            };
            let layers: Vec<&PlannedLayer> = images.flat_map(|image| &image.layers).filter(is_new).collect();
            let unpacked = self.store.unpack_layers(&layout.dir, &mut layout.pinned, source, &layers, room_bytes)?;
            room_bytes = room_bytes.map(|room| room.saturating_sub(self.unpacked_bytes(&unpacked)));
            diff_ids.extend(layers.iter().flat_map(|layer| &layer.blob).map(Digest::to_string).zip(unpacked));
        }

        Ok(diff_ids)
    }
}

/// Both maps must cover all files of the image.
fn described(image: PlannedImage, blobs: &FileBlobs, diff_ids: &HashMap<String, Digest>) -> DescribedImage {
    let mut layers = Vec::new();
    for ImageBlob { digest, bytes } in image.layers.iter().map(|layer| blobs[&layer.name].clone()) {
        layers.push(ImageLayer { diff_id: diff_ids[&digest].to_string(), digest, bytes });
    }

    let own_diff_ids: Vec<Digest> = layers.iter().map(|layer| diff_ids[&layer.digest].clone()).collect();
    let is_rootfs = image.id.is_none();
    let version = ImageVersion {
        id: image.id_with(&own_diff_ids).to_string(),
        architecture: image.listed_architecture().to_owned(),
        manifests: image.manifests.iter().map(Digest::to_string).collect(),
        config: (!is_rootfs).then(|| blobs[&image.config_file].clone()),
        entrypoint: if is_rootfs { image.config.entrypoint } else { Vec::new() },
        layers,
        ..ImageVersion::default()
    };
    DescribedImage { names: image.names, version, unpacked_bytes: 0 }
}
