//! The unpacked image layers in `<data-dir>/layers/<diff id>/`: adding, reference counting, flushing and removing. The
//! diff id is the digest of the layer's uncompressed tar.
//!
//! A load (from an archive) or a pull (from a registry) *pins* the layers that it needs: it raises their reference
//! counts. A layer is removed when no image has it and it is not pinned. Loads and pulls pin a layer before they check
//! whether it exists, so that the layer cannot disappear after the check.

use std::collections::{HashMap, HashSet};
use std::fs::{File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use minipod_component_base::lock;

use super::error::io_error;
use super::{Digest, ImageError};

/// The name prefix of temporary directories. The node agent removes them at its next startup.
const TEMPORARY_PREFIX: &str = ".work-";

/// All layers of this node.
#[derive(Debug)]
pub(super) struct Layers {
    dir: PathBuf,
    /// Whether layers are flushed to disk. Tests turn this off.
    durable: bool,
    /// The number of the next temporary directory.
    next: AtomicU64,
    pins: Mutex<HashMap<Digest, LayerPin>>,
    /// Layers that are not flushed yet, so that a power failure could corrupt them. A load must flush its layers before
    /// it writes the image's record, the file that lists them.
    unflushed: Mutex<HashSet<Digest>>,
}

#[derive(Debug, Default)]
struct LayerPin {
    count: usize,
    unpack_lock: Arc<UnpackLock>,
}

/// Layers that were removed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct RemovedLayers {
    pub(super) layers: usize,
    /// The total file size of these layers in bytes.
    pub(super) bytes: u64,
}

/// The lock for unpacking one layer, so that two loads never unpack it at the same time. A layer arrives as a blob: a
/// tar file, often compressed. The set has the digests of the blobs that are known to unpack to this layer.
pub(super) type UnpackLock = Mutex<HashSet<Digest>>;

impl Layers {
    pub(super) fn new(dir: PathBuf, durable: bool) -> Self {
        let (next, pins, unflushed) = Default::default();
        Self { dir, durable, next, pins, unflushed }
    }

    /// The layer's directory, whether or not it exists.
    pub(super) fn layer_dir(&self, diff: &Digest) -> PathBuf {
        self.dir.join(diff.hex())
    }

    /// A layer's total file size in bytes; `None` if the layer does not exist.
    pub(super) fn bytes(&self, diff: &Digest) -> Option<u64> {
        std::fs::read_to_string(self.layer_dir(diff).join("bytes")).ok()?.trim().parse().ok()
    }

    /// Protects the layer from removal until `unpin` has been called for it as often as `pin`. The layer need not
    /// exist yet. Returns the lock for unpacking it.
    pub(super) fn pin(&self, diff: &Digest) -> Arc<UnpackLock> {
        let mut pins = lock(&self.pins);
        let pin = pins.entry(diff.clone()).or_default();
        pin.count += 1;
        pin.unpack_lock.clone()
    }

    /// Removes one pin from each of the layers.
    pub(super) fn unpin(&self, layers: &[Digest]) {
        let mut pins = lock(&self.pins);
        for layer in layers {
            if let Some(pin) = pins.get_mut(layer) {
                pin.count -= 1;
                if pin.count == 0 {
                    pins.remove(layer);
                }
            }
        }
    }

    /// Moves an unpacked layer, which the caller has pinned, to its final location. The layer is not flushed yet.
    pub(super) fn commit_layer(&self, from: &Path, diff: &Digest) -> Result<(), ImageError> {
        let layer_dir = self.layer_dir(diff);
        // Take the lock before the rename, so that a load which finds the layer also finds it in `unflushed`.
        let mut unflushed = lock(&self.unflushed);
        match std::fs::rename(from, &layer_dir) {
            // Another load has already moved in the same layer.
            Err(_) if layer_dir.is_dir() => {}
            moved => {
                moved.map_err(io_error("move in", &layer_dir))?;
                unflushed.insert(diff.clone());
            }
        }

        Ok(())
    }

    /// Makes sure that these layers, which the caller has pinned, survive a power failure. Linux cannot flush a
    /// directory tree, so this flushes the whole file system. Does nothing if the layers are already flushed, or if
    /// `durable` is off.
    pub(super) fn flush(&self, layers: &[Digest]) -> Result<(), ImageError> {
        if !self.durable || !self.has_unflushed(layers) {
            return Ok(());
        }

        self.flush_all()?;
        let mut unflushed = lock(&self.unflushed);
        for layer in layers {
            unflushed.remove(layer);
        }

        Ok(())
    }

    /// Flushes the whole file system, unless `durable` is off.
    pub(super) fn flush_all(&self) -> Result<(), ImageError> {
        if !self.durable {
            return Ok(());
        }

        let open = File::open(&self.dir).map_err(io_error("open", &self.dir))?;
        nix::unistd::syncfs(&open).map_err(|errno| io_error("flush", &self.dir)(errno.into()))
    }

    fn has_unflushed(&self, layers: &[Digest]) -> bool {
        let unflushed = lock(&self.unflushed);
        layers.iter().any(|layer| unflushed.contains(layer))
    }

    /// Moves each unused layer in `layers` to the directory `to`. A layer is unused if it is not pinned and no image
    /// has it. Each layer moves in one rename, so that a crash leaves no incomplete layer under its digest.
    pub(super) fn move_unused_layers(
        &self,
        layers: &[Digest],
        layers_of_images: impl FnOnce() -> HashSet<Digest>,
        to: &Path,
    ) -> Result<RemovedLayers, ImageError> {
        let pins = lock(&self.pins);
        // `pins` must be locked before the images are read. A load unpins its layers only after its image exists, so
        // every needed layer is then in `pins` or in `in_use`.
        let in_use = layers_of_images();
        let mut removed = RemovedLayers::default();

        for layer in layers.iter().filter(|layer| !pins.contains_key(layer) && !in_use.contains(layer)) {
            let layer_dir = self.layer_dir(layer);
            let bytes = self.bytes(layer).unwrap_or(0);
            match std::fs::rename(&layer_dir, to.join(layer.hex())) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                moved => {
                    moved.map_err(io_error("move out", &layer_dir))?;
                    lock(&self.unflushed).remove(layer);
                    removed.layers += 1;
                    removed.bytes += bytes;
                }
            }
        }

        Ok(removed)
    }

    /// Creates a temporary directory on the file system of the layers.
    pub(super) fn temporary_dir(&self) -> Result<PathBuf, ImageError> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let dir = self.dir.join(format!("{TEMPORARY_PREFIX}{number}"));
        std::fs::create_dir(&dir).map_err(io_error("create", &dir))?;
        std::fs::set_permissions(&dir, Permissions::from_mode(0o700)).map_err(io_error("set mode of", &dir))?;
        Ok(dir)
    }

    /// Removes the leftovers of a crash: temporary directories, and layers that no image has.
    pub(super) fn remove_leftovers(&self, layers_of_images: &HashSet<Digest>) -> Result<(), ImageError> {
        let in_use: HashSet<&str> = layers_of_images.iter().map(Digest::hex).collect();
        for entry in std::fs::read_dir(&self.dir).map_err(io_error("list", &self.dir))? {
            let entry = entry.map_err(io_error("list", &self.dir))?;
            let path = entry.path();
            let name = entry.file_name().to_string_lossy().into_owned();
            if !path.is_dir() || in_use.contains(name.as_str()) {
                continue;
            }

            let mut to_remove = path.clone();
            if !name.starts_with(TEMPORARY_PREFIX) {
                // Rename the layer first. If the agent exits during the removal, it finds the temporary name at its
                // next startup and finishes the removal.
                to_remove = self.dir.join(format!("{TEMPORARY_PREFIX}{name}"));
                std::fs::rename(&path, &to_remove).map_err(io_error("move out", &path))?;
            }
            minipod_fs::remove::tree(&to_remove).map_err(io_error("remove", &to_remove))?;
        }

        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn layers_are_flushed_together_and_once() {
        let dir = tempfile::tempdir().expect("tempdir");
        let layers = Layers::new(dir.path().to_owned(), true);
        let all: Vec<Digest> = (0..3).map(|number| Digest::from_hash(&[number; 32])).collect();
        let add_layer = |layer: &Digest| {
            let from = layers.temporary_dir().expect("make");
            std::fs::write(from.join("bytes"), "1").expect("write");
            layers.pin(layer);
            layers.commit_layer(&from, layer).expect("move in");
        };

        let unflushed_count = || all.iter().filter(|layer| layers.has_unflushed(std::slice::from_ref(*layer))).count();
        all.iter().for_each(add_layer);
        assert_eq!(unflushed_count(), 3);

        // A load that needs two of these layers flushes them, although other loads have unpacked them.
        layers.flush(&all[1..]).expect("flush");
        assert_eq!(unflushed_count(), 1);

        add_layer(&all[1]);
        assert_eq!(unflushed_count(), 1, "it was there");
        layers.unpin(&all);
        let to = layers.temporary_dir().expect("make");
        let removed = layers.move_unused_layers(&all[..1], HashSet::new, &to).expect("move out");
        assert_eq!(removed, RemovedLayers { layers: 1, bytes: 1 });
        assert_eq!(unflushed_count(), 0, "what is gone is not waited for");
    }
}
