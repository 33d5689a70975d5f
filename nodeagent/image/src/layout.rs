//! The temporary directory in which a pull collects an image's blobs: its manifest, config and layers. The directory
//! has the standard format "oci-layout", so the image store loads it like any archive. Loading or fetching a cluster
//! image (one uploaded with `minictl image load`) uses such a directory too.

use std::path::PathBuf;
use std::sync::Arc;

use tokio::runtime::{Handle, RuntimeFlavor};

use super::access::{LayerAccess, PodCredentials};
use super::archive;
use super::error::io_error;
use super::{Digest, ImageError, ImageStore, ReusedLayers};

/// Runs disk work inside an asynchronous task. The node agent has only two threads for all tasks: if both waited for a
/// stalled disk, no probe would run and no heartbeat would be sent.
pub(super) fn run_blocking<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        // Another thread takes over the other tasks.
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}

/// An oci-layout that a pull fills. Dropping it removes its directory.
#[derive(Debug)]
pub(super) struct Layout {
    store: Arc<ImageStore>,
    pub(super) dir: PathBuf,
    /// The image's layers that this pull has pinned: the store does not remove them before the pull finishes.
    pub(super) pinned: Vec<Digest>,
    /// The layers in `pinned` that are already on the node and need not be fetched.
    pub(super) reused: ReusedLayers,
}

impl Layout {
    pub(super) fn create(store: &Arc<ImageStore>) -> Result<Self, ImageError> {
        let layout = Self {
            store: store.clone(),
            dir: store.layers().temporary_dir()?,
            pinned: Vec::new(),
            reused: ReusedLayers::default(),
        };
        let blobs = layout.dir.join("blobs/sha256");
        std::fs::create_dir_all(&blobs).map_err(io_error("create", &blobs))?;

        let mark = layout.dir.join("oci-layout");
        std::fs::write(&mark, r#"{"imageLayoutVersion":"1.0.0"}"#).map_err(io_error("write", &mark))?;
        Ok(layout)
    }

    /// Pins a layer, and records it in `reused` if the pull need not fetch it. That is the case if the layer is on the
    /// node, is not damaged, and the pulling pod may use it in an image of `repository`. Returns whether the layer is
    /// reused. A pinned layer stays until this value is dropped, even if all images that have the layer are removed.
    pub(super) fn reuse_layer(
        &mut self,
        layer: &Digest,
        repository: &str,
        pod_credentials: Option<&PodCredentials>,
    ) -> bool {
        self.store.layers().pin(layer);
        self.pinned.push(layer.clone());
        let is_usable = self.store.layers().bytes(layer).is_some() && !self.store.is_damaged(layer);
        let access = if is_usable { self.store.layer_access(layer, repository, pod_credentials) } else { None };
        if let Some(access) = access {
            self.reused.layers.insert(layer.clone());
            self.reused.need_same_credentials |= access == LayerAccess::SameCredentials;
        }
        access.is_some()
    }

    pub(super) fn blob_file(&self, digest: &Digest) -> PathBuf {
        self.dir.join(archive::blob_name(digest))
    }

    pub(super) fn write(&self, digest: &Digest, bytes: &[u8]) -> Result<(), ImageError> {
        let path = self.blob_file(digest);
        std::fs::write(&path, bytes).map_err(io_error("write", &path))
    }

    pub(super) fn write_index(&self, media_type: &str, digest: &Digest, size: usize) -> Result<(), ImageError> {
        let entry = serde_json::json!({"mediaType": media_type, "digest": digest, "size": size});
        let index = serde_json::json!({"schemaVersion": 2, "manifests": [entry]});
        let path = self.dir.join("index.json");
        std::fs::write(&path, index.to_string()).map_err(io_error("write", &path))
    }
}

impl Drop for Layout {
    fn drop(&mut self) {
        run_blocking(|| {
            self.store.layers().unpin(&self.pinned);
            let moved = self.store.move_unused_layers(&self.pinned, &self.dir);
            let dir = std::mem::take(&mut self.dir);
            let has_layers = moved.as_ref().is_ok_and(|moved| moved.layers > 0);
            let remove = move || {
                if let Err(error) = moved.and_then(|_| minipod_fs::remove::tree(&dir).map_err(io_error("remove", &dir)))
                {
                    let error = minipod_component_base::report::chain(&error);
                    tracing::warn!(error, "a pull's files stay; the next start removes them");
                }
            };

            if has_layers {
                // The pull has failed, and was the last user of some unpacked layers. Layers have many files, so a
                // thread removes them in the background.
                std::thread::spawn(remove);
            } else {
                remove();
            }
        });
    }
}
