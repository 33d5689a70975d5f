//! Finds the copies of a volume by reading the nodes' disks directly, for the volume chaos tests. A *standby disk* is
//! the btrfs image that holds a replicated volume.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use fastrand::Rng;

use super::write_history::Write;

/// The files are larger than one frame of the copy stream, so an interrupted copy can leave one incomplete.
const BALLAST_FILES: usize = 3;
const BALLAST_FILE_BYTES: usize = 300_000;
/// The directory depth of the snapshots below a standby disk's root.
const SNAPSHOT_DEPTH: usize = 2;

/// Filler files that each volume gets on first start and that never change.
pub struct Ballast(Vec<Vec<u8>>);

impl Ballast {
    /// Writes the originals into `dir/ballast`.
    pub fn create(dir: &Path, rng: &mut Rng) -> Ballast {
        fs::create_dir(dir.join("ballast")).expect("created");
        let file = |index| {
            let mut content = vec![0; BALLAST_FILE_BYTES];
            rng.fill(&mut content);
            fs::write(dir.join(format!("ballast/{index}")), &content).expect("written");
            content
        };
        Ballast((0..BALLAST_FILES).map(file).collect())
    }

    /// Whether `dir` is a complete copy that has all lines up to `write`.
    pub fn is_complete_copy_up_to(&self, dir: &Path, write: &Write) -> bool {
        let log = fs::read_to_string(dir.join("log")).unwrap_or_default();
        let lines: Vec<&str> = log.lines().take(write.number as usize).map(str::trim_end).collect();
        let is_numbered = lines.iter().zip(1..).all(|(line, number)| line.starts_with(&format!("{number} ")));
        let has_file = |(index, content): (usize, &Vec<u8>)| {
            fs::read(dir.join(format!("ballast/{index}"))).is_ok_and(|found| found == *content)
        };
        is_numbered
            && lines.last().copied() == Some(&format!("{} {}", write.number, write.run))
            && self.0.iter().enumerate().all(has_file)
    }

    /// Whether `path`, one of a PVC's [`places`], holds a complete copy that includes `write`. An unmounted standby
    /// disk cannot be inspected, so it counts as a copy.
    pub fn has_complete_copy_at(&self, path: &Path, write: &Write) -> bool {
        if path.extension().is_some_and(|extension| extension == "img") {
            let device = |path: &Path| fs::metadata(path).map(|metadata| metadata.dev()).ok();
            return device(&path.with_extension("")).is_none_or(|mounted| Some(mounted) == device(path));
        }
        self.is_below(path, write, SNAPSHOT_DEPTH)
    }

    fn is_below(&self, dir: &Path, write: &Write, depth: usize) -> bool {
        self.is_complete_copy_up_to(dir, write)
            || (depth > 0 && entries(dir).any(|sub| self.is_below(&sub, write, depth - 1)))
    }
}

/// The directories and disks of the PVC with this uid, in the data directories of all nodes.
pub fn places(node_dirs: &[PathBuf], uid: &str) -> Vec<PathBuf> {
    let tops = node_dirs.iter().flat_map(|dir| ["claims", "claims/.disks"].map(|top| dir.join(top)));
    tops.flat_map(|top| entries(&top)).filter(|path| path.to_string_lossy().contains(uid)).collect()
}

fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    // The directory is closed at once, because an open one keeps an agent from unmounting its disk.
    let paths: Vec<PathBuf> = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()).collect();
    paths.into_iter()
}
