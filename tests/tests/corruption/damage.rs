//! The ways in which the sweep damages a file.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use minipod_tests::standby_disks;

use super::used_cluster::VOLUME_LINE;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Damage {
    FlippedBit,
    Truncated,
    Emptied,
    Deleted,
}

impl Damage {
    pub const ALL: [Damage; 4] = [Damage::FlippedBit, Damage::Truncated, Damage::Emptied, Damage::Deleted];

    /// Damages a file in place, as a disk would.
    pub fn apply(self, path: &Path, random: &mut fastrand::Rng) -> DamagedFile {
        let is_disk_image = path.extension().is_some_and(|extension| extension == "img");
        let original = if is_disk_image { None } else { fs::read(path).ok() };

        let file = File::options().read(true).write(true).open(path);
        let file = file.unwrap_or_else(|error| panic!("open {}: {error}", path.display()));
        // Preallocated files end in zeros, where damage would hit nothing.
        let used_bytes = match &original {
            Some(content) => content.iter().rposition(|&byte| byte != 0).map_or(0, |last| last as u64 + 1),
            None => file.metadata().expect("metadata").len(),
        };

        match self {
            Damage::FlippedBit if is_disk_image => standby_disks::damage(path, VOLUME_LINE),
            Damage::FlippedBit => flip_bit(&file, random.u64(0..used_bytes.max(1)), random.u8(0..8)),
            Damage::Truncated => file.set_len(used_bytes / 2).expect("truncated"),
            Damage::Emptied => file.set_len(0).expect("emptied"),
            Damage::Deleted => fs::remove_file(path).expect("deleted"),
        }

        let damaged = if is_disk_image { None } else { fs::read(path).ok() };
        DamagedFile { path: path.to_owned(), original, damaged }
    }
}

/// An empty file gets a byte.
fn flip_bit(file: &File, offset: u64, bit: u8) {
    let mut byte = [0];
    file.read_at(&mut byte, offset).expect("read");
    file.write_all_at(&[byte[0] ^ (1 << bit)], offset).expect("written");
}

/// A file with its content before and after the damage. A disk image is too large for that.
pub struct DamagedFile {
    pub path: PathBuf,
    original: Option<Vec<u8>>,
    damaged: Option<Vec<u8>>,
}

impl DamagedFile {
    /// Undoes damage that has had no effect, so that it does not add up with that of later rounds.
    pub fn undo_if_unchanged(&self) {
        if let Some(original) = &self.original
            && fs::read(&self.path).ok() == self.damaged
        {
            // Its directory may be gone with its pod.
            let _ = fs::write(&self.path, original);
        }
    }
}
