//! Verifies unpacked layers, remembers which are damaged, and repairs one when a good copy has been unpacked.
//!
//! A damaged layer has the file `damaged` in its directory, so that it stays blocked after a restart. The file contains
//! the path at which the damage was found.

use std::collections::HashMap;
use std::error::Error;
use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::path::{Path, PathBuf};

use minipod_component_base::lock;
use minipod_component_base::report::chain;
use minipod_fs::{FileError, is_disk_failure};
use minipod_scrub::{Area, Pass, is_damage};

use super::ImageStore;
use crate::error::io_error;
use crate::integrity::{CHECKSUMS_FILE, Checksums, restore};
use crate::tree::is_blocked;
use crate::{Digest, ImageError, ImageRecord};

const DAMAGE_FILE: &str = "damaged";
/// The most images that a finding names.
const MAX_NAMED_IMAGES: usize = 3;

/// The result of reading a layer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LayerHealth {
    /// It has the content that its blob had.
    Intact,
    /// It has not changed since its checksums were computed, but they were not computed from its blob.
    Unproven,
    /// It has changed, or cannot be read.
    Damaged,
}

/// The first damaged entry of each damaged layer.
pub(super) type DamagedLayers = HashMap<Digest, PathBuf>;

impl ImageStore {
    /// Finds the layers that are missing, or that an earlier process has found damaged.
    pub(super) fn load_damaged_layers(&self) {
        for layer in self.layers_of_images() {
            let dir = self.layers.layer_dir(&layer);
            let damaged_path = match std::fs::read(dir.join(DAMAGE_FILE)) {
                Ok(path) => dir.join(OsString::from_vec(path)),
                Err(_) if !dir.join("fs").is_dir() => dir.join("fs"),
                Err(_) => continue,
            };
            lock(&self.damaged_layers).insert(layer, damaged_path);
        }
    }

    /// Whether a layer is known to be damaged. Reads no file.
    #[must_use]
    pub fn is_damaged(&self, layer: &Digest) -> bool {
        lock(&self.damaged_layers).contains_key(layer)
    }

    /// Fails if one of the image's layers is known to be damaged. Reads no file.
    ///
    /// # Errors
    /// [`ImageError::LayerDamaged`].
    pub fn refuse_if_damaged(&self, image: &ImageRecord) -> Result<(), ImageError> {
        let damaged_layers = lock(&self.damaged_layers);
        match image.layers.iter().find_map(|layer| damaged_layers.get(layer)) {
            Some(path) => Err(ImageError::LayerDamaged {
                image: image.display_name(),
                path: path.clone(),
                remedy: image.remedy(&self.node),
            }),
            None => Ok(()),
        }
    }

    /// The layers of all images. Top layers come last, because a generated one is repaired from those below it.
    #[must_use]
    pub fn all_layers(&self) -> Vec<Digest> {
        let images = self.all();
        let mut layers = Vec::from_iter(self.layers_of_images());
        layers.sort_by_cached_key(|layer| images.iter().any(|image| image.layers.last() == Some(layer)));
        layers
    }

    /// The images that have a layer. Those with a name come first.
    #[must_use]
    pub fn images_with(&self, layer: &Digest) -> Vec<ImageRecord> {
        let all = self.all();
        let images = all.iter().filter(|image| image.layers.contains(layer));
        let mut images: Vec<ImageRecord> = images.map(|image| ImageRecord::clone(image)).collect();
        images.sort_by_key(|image| image.names.is_empty());
        images
    }

    /// Reads a layer from the disk, and blocks it if it is damaged. A layer without checksums gets them now. Blocks.
    ///
    /// # Errors
    /// When the layer could not be read for a reason other than damage.
    pub fn check_layer(&self, layer: &Digest, pass: &Pass) -> Result<LayerHealth, ImageError> {
        let health = match self.verify_layer(layer, pass) {
            Err(error) if is_layer_damage(&error) => LayerHealth::Damaged,
            result => result?,
        };
        if (health == LayerHealth::Damaged) == self.is_damaged(layer) {
            return Ok(health);
        }

        // The slow reading holds no lock, so it may have overlapped with a repair or a removal. A change of the layer's
        // state therefore needs a second reading.
        let _repair_guard = lock(&self.repair_lock);
        match self.verify_layer(layer, &Pass::unlimited()) {
            Ok(LayerHealth::Damaged) => Ok(LayerHealth::Damaged),
            Ok(health) => self.unblock(layer).map(|_| health),
            Err(error) if is_layer_damage(&error) => {
                self.block(layer, error.path);
                Ok(LayerHealth::Damaged)
            }
            Err(error) => Err(error.into()),
        }
    }

    fn verify_layer(&self, layer: &Digest, pass: &Pass) -> Result<LayerHealth, FileError> {
        let dir = self.layers.layer_dir(layer);
        let checksums = match Checksums::read(&dir, pass) {
            Ok(checksums) => checksums,
            // New checksums would declare the known damage correct.
            Err(error) if is_damage(&error) && self.is_damaged(layer) => return Ok(LayerHealth::Damaged),
            Err(error) if is_damage(&error) => return self.record_first_sight(layer, &error, pass),
            Err(source) => return Err(FileError { operation: "read", path: dir.join(CHECKSUMS_FILE), source }),
        };

        checksums.verify(&dir, pass)?;
        for path in checksums.restore_side_files(&dir, pass, self.fsync())? {
            self.report_repair(&path, "has changed", "the layer's checksums");
        }

        Ok(if checksums.is_from_source { LayerHealth::Intact } else { LayerHealth::Unproven })
    }

    /// `absence` says why the layer has no usable checksums.
    fn record_first_sight(&self, layer: &Digest, absence: &io::Error, pass: &Pass) -> Result<LayerHealth, FileError> {
        let dir = self.layers.layer_dir(layer);
        let checksums = Checksums::at_first_sight(&dir, pass)?;

        // A repair may have written better ones meanwhile. Without the file, the layer stays usable.
        if !self.has_checksums_from_source(layer) {
            match checksums.write(&dir, self.fsync()) {
                Ok(()) if absence.kind() == io::ErrorKind::NotFound => {}
                Ok(()) => self.report_repair(&dir.join(CHECKSUMS_FILE), "is damaged", "the layer as it is now"),
                Err(error) => tracing::warn!(error = chain(&error), "record the checksums of an image layer"),
            }
        }

        Ok(LayerHealth::Unproven)
    }

    fn has_checksums_from_source(&self, layer: &Digest) -> bool {
        let checksums = Checksums::read(&self.layers.layer_dir(layer), &Pass::unlimited());
        checksums.is_ok_and(|checksums| checksums.is_from_source)
    }

    fn block(&self, layer: &Digest, damaged_path: PathBuf) {
        let dir = self.layers.layer_dir(layer);
        let is_removed = !dir.exists() && !self.layers_of_images().contains(layer);
        if is_removed || self.is_damaged(layer) {
            return;
        }

        // On a full or read-only disk, the block lasts until the agent exits.
        let relative_path = damaged_path.strip_prefix(&dir).unwrap_or(&damaged_path);
        if let Err(error) = std::fs::write(dir.join(DAMAGE_FILE), relative_path.as_os_str().as_bytes()) {
            tracing::warn!(dir = %dir.display(), %error, "mark an image layer as damaged");
        }

        lock(&self.damaged_layers).insert(layer.clone(), damaged_path);
    }

    /// Returns where the layer was damaged, if it was blocked.
    fn unblock(&self, layer: &Digest) -> Result<Option<PathBuf>, ImageError> {
        if !self.is_damaged(layer) {
            return Ok(None);
        }

        minipod_fs::remove::file(&self.layers.layer_dir(layer).join(DAMAGE_FILE))?;
        // The cached user may come from a damaged /etc/passwd.
        *lock(&self.last_user) = None;
        Ok(lock(&self.damaged_layers).remove(layer))
    }

    /// Forgets the damage of layers that are gone, so that a later load starts afresh.
    pub(super) fn forget_removed_layers(&self) {
        if lock(&self.damaged_layers).is_empty() {
            return;
        }

        let remaining = self.layers_of_images();
        let mut damaged_layers = lock(&self.damaged_layers);
        let count_before = damaged_layers.len();
        damaged_layers.retain(|layer, _| remaining.contains(layer) || self.layers.layer_dir(layer).exists());
        if damaged_layers.len() < count_before {
            // Only a pass withdraws their findings.
            self.scrubber.request(Area::Images);
        }
    }

    /// Adds the layer that was unpacked in `unpacked`, which the caller has pinned. If the node has the layer, but not
    /// provably intact, it is repaired. `source` names the origin of the blob.
    pub(super) fn add_layer(
        &self,
        layer: &Digest,
        unpacked: &Path,
        checksums: &Checksums,
        source: &str,
    ) -> Result<(), ImageError> {
        let dir = self.layers.layer_dir(layer);
        let is_complete = || self.layers.bytes(layer).is_some() && self.has_checksums_from_source(layer);
        if !self.is_damaged(layer) && (!dir.exists() || is_complete()) {
            return self.layers.commit_layer(unpacked, layer);
        }

        let _repair_guard = lock(&self.repair_lock);
        std::fs::create_dir_all(&dir).map_err(io_error("create", &dir))?;
        let first_change = restore(&dir, unpacked, checksums)?;

        // The checksums and the end of the block must not reach the disk before the files.
        self.layers.flush_all()?;
        checksums.write(&dir, self.fsync())?;
        checksums.restore_side_files(&dir, &Pass::unlimited(), self.fsync())?;
        if first_change.is_some() {
            checksums.verify(&dir, &Pass::unlimited()).inspect_err(|error| self.block(layer, error.path.clone()))?;
            *lock(&self.last_user) = None;
        }

        if let Some(path) = self.unblock(layer)?.or(first_change) {
            self.report_repair(&path, &self.describe_damage(layer), source);
        }
        Ok(())
    }

    /// Records the layer in `pass`, if it is known to be damaged. `obstacle` says why it could not be repaired.
    pub fn record_unrepaired(&self, layer: &Digest, obstacle: Option<&(dyn Error + 'static)>, pass: &Pass) {
        let Some(path) = lock(&self.damaged_layers).get(layer).cloned() else { return };
        let Some(image) = self.images_with(layer).into_iter().next() else { return };

        let mut damage = self.describe_damage(layer) + ", so no new container can use it";
        if let Some(obstacle) = obstacle {
            damage = format!("{damage} (the repair failed: {})", chain(obstacle));
        }

        let remedy = if obstacle.is_some_and(is_disk_failure) {
            format!("make the disk writable, and run `minictl scrub --node {}`", self.node)
        } else {
            image.remedy(&self.node)
        };
        pass.unrepaired(&path, damage, remedy);
    }

    fn describe_damage(&self, layer: &Digest) -> String {
        let images = self.images_with(layer);
        let mut names: Vec<String> = images.iter().take(MAX_NAMED_IMAGES).map(ImageRecord::display_name).collect();
        if images.len() > MAX_NAMED_IMAGES {
            names.push(format!("{} more", images.len() - MAX_NAMED_IMAGES));
        }
        format!("of image {} has changed or is unreadable", names.join(", "))
    }

    /// Loads, pulls and scrubs all repair files, so the store publishes repairs itself.
    pub(crate) fn report_repair(&self, path: &Path, damage: &str, source: &str) {
        let pass = Pass::unlimited();
        pass.repaired(path, damage, source);
        self.publish_findings(&pass);
    }

    /// Publishes the findings of a check outside a scrub.
    pub fn publish_findings(&self, pass: &Pass) {
        self.scrubber.report(Area::Images, pass);
    }
}

fn is_layer_damage(error: &FileError) -> bool {
    is_damage(&error.source) || is_blocked(&error.source)
}
