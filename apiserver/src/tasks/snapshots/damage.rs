//! Rereads the saved snapshots from the disk, and finds the damaged ones.

use std::{
    collections::BTreeSet,
    io::{self, ErrorKind, Read as _},
    path::{Path, PathBuf},
};

use minipod_scrub::{Pass, is_damage};
use ring::digest::{Context, SHA256, SHA256_OUTPUT_LEN};

use super::{
    content::sha256,
    files::{METADATA, SnapshotDir, parse_metadata},
    keys::{ALL_KEYS, ROTATED_KEYS},
    policy::{self, Metadata},
};

const READ_BYTES: u64 = 256 << 10;
const WRONG_CHECKSUM: &str = "does not match its checksum";

/// The first damaged file of a snapshot.
#[derive(Debug)]
pub(super) struct Damage {
    pub path: PathBuf,
    /// What is wrong, as a clause that follows the path.
    pub description: String,
    /// Whether the data is intact, and only `NAME.db.json` is damaged.
    pub is_metadata: bool,
    /// The snapshot's metadata, if that is intact.
    pub metadata: Option<Metadata>,
}

impl SnapshotDir {
    /// The names of the snapshots that the server may have saved, including those with only their metadata left.
    pub(super) fn names_to_check(&self) -> io::Result<BTreeSet<String>> {
        let files = self.file_names()?;
        let names = files.iter().map(|file| file.strip_suffix(METADATA).unwrap_or(file));

        Ok(names.filter(|name| policy::is_server_name(name)).map(str::to_owned).collect())
    }

    /// Reads all files of a snapshot.
    pub(super) fn find_damage(&self, name: &str, pass: &Pass) -> io::Result<Option<Damage>> {
        let data_path = self.0.join(name);
        let metadata_path = self.beside(name, METADATA);
        let stored = pass.read(&metadata_path);
        let metadata = stored.as_deref().ok().and_then(parse_metadata);

        // Scheduled snapshots of earlier versions have no metadata. Any other file without it belongs to the user.
        let has_no_metadata = stored.as_ref().is_err_and(|error| error.kind() == ErrorKind::NotFound);
        let is_earlier_snapshot = policy::is_scheduled_name(name) && data_path.exists();
        if (has_no_metadata && !is_earlier_snapshot) || metadata.as_ref().is_some_and(|metadata| metadata.name != name)
        {
            return Ok(None);
        }

        if let Some(description) = describe(has_valid_digest(&data_path, pass))? {
            return Ok(Some(Damage { path: data_path, description, is_metadata: false, metadata }));
        }

        let Some(metadata) = metadata else {
            let description = describe(if has_no_metadata { Ok(true) } else { stored.map(|_| false) })?;
            return Ok(description.map(|description| Damage {
                path: metadata_path,
                description,
                is_metadata: true,
                metadata: None,
            }));
        };

        let path = self.keys_path(name);
        let has_right_keys = match pass.read(&path) {
            // The metadata of a snapshot without keys has the digest of an empty file.
            Err(error) if error.kind() == ErrorKind::NotFound && metadata.keys_digest == sha256(&[]) => Ok(true),
            keys => keys.map(|keys| sha256(&keys) == metadata.keys_digest),
        };
        let description = describe(has_right_keys)?;
        Ok(description.map(|description| Damage { path, description, is_metadata: false, metadata: Some(metadata) }))
    }

    fn keys_path(&self, name: &str) -> PathBuf {
        let rotated = self.beside(name, ROTATED_KEYS);

        if rotated.exists() { rotated } else { self.beside(name, ALL_KEYS) }
    }
}

/// Describes the result of a file's check; `None` if the file is intact.
fn describe(is_intact: io::Result<bool>) -> io::Result<Option<String>> {
    match is_intact {
        Ok(true) => Ok(None),
        Ok(false) => Ok(Some(WRONG_CHECKSUM.to_owned())),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Some("is missing".to_owned())),
        Err(error) if is_damage(&error) => Ok(Some(format!("is unreadable: {error}"))),
        Err(error) => Err(error),
    }
}

/// Whether a file ends with the SHA-256 of its other bytes, as a snapshot in etcd's format does.
fn has_valid_digest(path: &Path, pass: &Pass) -> io::Result<bool> {
    let mut reader = pass.open(path)?;
    let mut hasher = Context::new(&SHA256);
    let mut unhashed = Vec::new();

    while reader.by_ref().take(READ_BYTES).read_to_end(&mut unhashed)? > 0 {
        let content_len = unhashed.len().saturating_sub(SHA256_OUTPUT_LEN);
        hasher.update(unhashed.drain(..content_len).as_slice());
    }

    Ok(hasher.finish().as_ref() == unhashed)
}
