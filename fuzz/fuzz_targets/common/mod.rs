//! An in-memory image store for the fuzz targets. The canary file `witness` is next to the store's directory. If that
//! file changes, an image has written outside the store.

use std::collections::HashSet;
use std::path::Path;
use std::sync::Arc;

use minipod_nodeagent_image::{ImageRecord, ImageStore, Limits, LoadKind, LoadOptions, StoreOptions};
use sha2::{Digest as _, Sha256};

/// A node's directory, with its image store.
pub struct Node {
    dir: tempfile::TempDir,
    /// The node's images.
    pub store: Arc<ImageStore>,
}

const WITNESS: &str = "untouched";

impl Node {
    /// Creates an empty image store on an in-memory file system.
    pub fn new() -> Self {
        let dir = tempfile::tempdir_in("/dev/shm").expect("a directory in /dev/shm");
        std::fs::write(dir.path().join("witness"), WITNESS).expect("a file");
        let limits = Limits {
            unpacked_bytes: 4 << 20,
            entries: 2_000,
            metadata_bytes: 64 << 10,
            directory_bytes: 256 << 10,
            ..Limits::default()
        };
        let store = ImageStore::open(&dir.path().join("data"), StoreOptions { limits, durable: false });
        Self { dir, store: store.expect("a store") }
    }

    /// Loads an archive. Returns no images if the store refuses it.
    pub fn load(&self, archive: &[u8], kind: LoadKind) -> Vec<ImageRecord> {
        let file = self.dir.path().join("archive.tar");
        std::fs::write(&file, archive).expect("a file");
        let options = LoadOptions { kind, name: Some("fuzz.example/loaded:1".to_owned()), ..LoadOptions::default() };
        self.store.load(&file, &options).unwrap_or_default()
    }

    /// Removes an image. No pod uses it, so the removal must succeed.
    pub fn remove(&self, image: &ImageRecord) {
        self.store.remove(image.id.as_str(), &HashSet::new()).expect("an image that nobody uses");
    }

    /// Checks that no layer or image remains in the store, and that nothing outside the store has changed.
    pub fn assert_clean(&self) {
        let data = self.dir.path().join("data");
        for part in ["layers", "images"] {
            // The store keeps its lock file as long as it is open.
            let left: Vec<String> = names(&data.join(part)).into_iter().filter(|name| name != ".lock").collect();
            assert_eq!(left, [""; 0], "in {part}");
        }

        let witness = std::fs::read_to_string(self.dir.path().join("witness"));
        assert_eq!(witness.as_deref().ok(), Some(WITNESS));
        let beside = names(self.dir.path());
        assert!(beside.iter().all(|name| ["archive.tar", "data", "witness"].contains(&name.as_str())), "{beside:?}");
    }
}

/// The SHA-256 digest of a blob, as `sha256:HEX`.
#[allow(dead_code)]
pub fn digest(bytes: &[u8]) -> String {
    let hex: String = Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect();
    format!("sha256:{hex}")
}

fn names(dir: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
}
