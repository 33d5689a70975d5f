//! Hashes a tree, so that two machines can compare theirs without a transfer.

use super::filter::Filter;
use super::walk::Walker;
use crate::entry::FileKind;
use crate::error::{Context, Error};
use std::path::Path;

/// A hash of the names, types, owners, modes and content in a tree. Timestamps and extended attributes do not count.
/// Nor does the root, if the filter selects a single file.
pub fn digest(root: &Path, filter: &Filter) -> Result<String, Error> {
    let mut walker = Walker::new(root)?;
    let mut hasher = blake3::Hasher::new();

    while walker.advance() {
        if !filter.selects(walker.path()) {
            continue;
        }
        let Some(entry) = walker.entry()? else { continue };
        if entry.path.is_empty() && filter.only_name.is_some() {
            continue;
        }

        let attributes = &entry.attributes;
        let header = (&entry.path, &entry.kind, entry.size, attributes.uid, attributes.gid, attributes.mode);
        hasher.update(format!("{header:?}").as_bytes());
        if entry.kind == FileKind::File
            && let Some(mut file) = walker.open(&entry)?
        {
            std::io::copy(&mut file, &mut hasher).at("read", &entry.path)?;
        }
    }

    Ok(hasher.finalize().to_hex().to_string())
}
