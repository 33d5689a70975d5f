//! Tracks how many bytes of an image pull have been downloaded.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

/// The progress of a pull. Other tasks can read it while the pull runs.
#[derive(Debug, Default)]
pub struct Progress {
    /// For each missing layer: the bytes received, and the layer's size in bytes. This includes layers that another
    /// pull is fetching.
    layers: Mutex<Vec<(Arc<AtomicU64>, u64)>>,
}

/// How much of an image a pull has fetched.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Fetched {
    /// Bytes received so far.
    pub bytes: u64,
    /// The total size of all missing layers in bytes. This is 0 while the manifest is not known yet, and also if no
    /// layer is missing.
    pub of_bytes: u64,
}

impl Progress {
    /// The current progress.
    #[must_use]
    pub fn now(&self) -> Fetched {
        let layers = self.layers.lock().unwrap_or_else(PoisonError::into_inner);
        layers.iter().fold(Fetched::default(), |sum, (received, size)| Fetched {
            bytes: sum.bytes.saturating_add(received.load(Ordering::Relaxed)),
            of_bytes: sum.of_bytes.saturating_add(*size),
        })
    }

    pub(super) fn begin(&self, layers: Vec<(Arc<AtomicU64>, u64)>) {
        *self.layers.lock().unwrap_or_else(PoisonError::into_inner) = layers;
    }
}
