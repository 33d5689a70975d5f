//! Counts the files and bytes of a volume during a backup, and rejects excessively sparse volumes.

use std::collections::HashSet;

use crate::{
    error::Error,
    format::node::{Node, Type},
};

/// The apparent size that is always allowed. Holes and hard links cost a pod nothing, but each TiB of them adds 9 to 50
/// MB to a snapshot's directory listings.
const FREE_BYTES: u64 = 8 << 40;
/// Beyond `FREE_BYTES`, the maximum ratio of apparent size to actual data.
const MAX_RATIO: u64 = 100;

#[derive(Default)]
pub(super) struct VolumeTotals {
    pub bytes: u64,
    pub disk_bytes: u64,
    pub files: u64,
    shared_inodes: HashSet<u64>,
}

impl VolumeTotals {
    /// `data_bytes` is the file's size, excluding holes.
    pub(super) fn add(&mut self, node: &Node, data_bytes: u64) -> Result<(), Error> {
        self.files += u64::from(node.kind != Type::Dir);
        self.bytes = self.bytes.saturating_add(node.size);
        if node.shared_inode().is_none_or(|inode| self.shared_inodes.insert(inode)) {
            self.disk_bytes += data_bytes;
        }

        if self.bytes.saturating_sub(FREE_BYTES) / MAX_RATIO > self.disk_bytes {
            return Err(Error::new(format!(
                "with the file \"{}\", holes and hard links add up to more than 8 TiB: shorten such files, or leave \
                 them out with spec.exclude",
                node.name().escape_ascii()
            ))
            .into_volume_error());
        }

        Ok(())
    }
}
