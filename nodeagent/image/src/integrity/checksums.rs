//! The file `checksums` in a layer's directory: JSON, followed by its CRC-32. It has the fingerprints of the entries in
//! `fs`, and copies of the layer's two other files.

use std::io;
use std::path::{Path, PathBuf};

use minipod_fs::replace::{Fsync, ReadableBy, replace};
use minipod_fs::{FileError, file_error};
use minipod_scrub::{Pass, is_damage};
use serde::{Deserialize, Serialize};

use super::fingerprint::{ContentChecksums, Fingerprinter};

pub(crate) const CHECKSUMS_FILE: &str = "checksums";
/// The layer's size, and its implied directories. An empty one does not exist.
const SIDE_FILES: [&str; 2] = ["bytes", "implied"];

/// What a layer's directory must contain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Checksums {
    /// Whether they were computed from a verified blob. Otherwise they describe the layer as it was first seen.
    pub(crate) is_from_source: bool,
    /// The content of [`SIDE_FILES`], in hex.
    side_files: [String; 2],
    /// Sorted.
    fingerprints: Vec<u64>,
}

impl Checksums {
    /// The checksums of a layer that was just unpacked. `contents` covers all its files, so none is read.
    pub(crate) fn of_unpacked(layer: &Path, contents: ContentChecksums) -> Result<Self, FileError> {
        let checksums = Self::compute(layer, Fingerprinter { pass: &Pass::unlimited(), known: contents })?;
        Ok(Self { is_from_source: true, ..checksums })
    }

    /// The checksums of a layer as it is on the disk.
    pub(crate) fn at_first_sight(layer: &Path, pass: &Pass) -> Result<Self, FileError> {
        Self::compute(layer, Fingerprinter { pass, known: ContentChecksums::new() })
    }

    fn compute(layer: &Path, mut fingerprinter: Fingerprinter<'_>) -> Result<Self, FileError> {
        let mut fingerprints = Vec::new();
        fingerprinter.walk(&layer.join("fs"), |fingerprint| {
            fingerprints.push(fingerprint);
            Ok(())
        })?;
        fingerprints.sort_unstable();

        let mut side_files = <[String; 2]>::default();
        for (content, name) in side_files.iter_mut().zip(SIDE_FILES) {
            let path = layer.join(name);
            *content = hex::encode(or_empty(std::fs::read(&path)).map_err(file_error("read", &path))?);
        }

        Ok(Self { is_from_source: false, side_files, fingerprints })
    }

    /// Fails with `InvalidData` if the file is damaged.
    pub(crate) fn read(layer: &Path, pass: &Pass) -> io::Result<Self> {
        let stored = pass.read(&layer.join(CHECKSUMS_FILE))?;
        match stored.split_last_chunk() {
            Some((json, checksum)) if crc32fast::hash(json) == u32::from_le_bytes(*checksum) => {
                serde_json::from_slice(json).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
            }
            _ => Err(changed()),
        }
    }

    pub(crate) fn write(&self, layer: &Path, fsync: Fsync) -> Result<(), FileError> {
        let mut stored = serde_json::to_vec(self).unwrap_or_default();
        stored.extend(crc32fast::hash(&stored).to_le_bytes());
        write_file(&layer.join(CHECKSUMS_FILE), &stored, fsync)
    }

    pub(super) fn has(&self, fingerprint: u64) -> bool {
        self.fingerprints.binary_search(&fingerprint).is_ok()
    }

    /// Reads all entries in `fs`. Fails with `InvalidData` at the first one that has changed.
    pub(crate) fn verify(&self, layer: &Path, pass: &Pass) -> Result<(), FileError> {
        let mut fingerprinter = Fingerprinter { pass, known: ContentChecksums::new() };
        fingerprinter.walk(&layer.join("fs"), |fingerprint| if self.has(fingerprint) { Ok(()) } else { Err(changed()) })
    }

    /// Writes the side files that have changed, and returns their paths.
    pub(crate) fn restore_side_files(
        &self,
        layer: &Path,
        pass: &Pass,
        fsync: Fsync,
    ) -> Result<Vec<PathBuf>, FileError> {
        let mut restored = Vec::new();
        for (content, name) in self.side_files.iter().zip(SIDE_FILES) {
            let path = layer.join(name);
            let content = hex::decode(content).unwrap_or_default();
            match or_empty(pass.read(&path)) {
                Ok(found) if found == content => continue,
                Err(error) if !is_damage(&error) => return Err(file_error("read", &path)(error)),
                _ => write_file(&path, &content, fsync)?,
            }
            restored.push(path);
        }

        Ok(restored)
    }
}

fn write_file(path: &Path, content: &[u8], fsync: Fsync) -> Result<(), FileError> {
    replace(path, &path.with_extension("new"), content, ReadableBy::Owner, fsync).map_err(file_error("write", path))
}

fn or_empty(read: io::Result<Vec<u8>>) -> io::Result<Vec<u8>> {
    match read {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        read => read,
    }
}

fn changed() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "its checksum has changed")
}
