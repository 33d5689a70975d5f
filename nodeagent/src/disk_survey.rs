//! Measures the disk usage of the claims and the images, so that a node that is short of space can name the largest.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::Duration;

use crate::node::machine::FileSystem;
use crate::node::pressure::consumers::Consumer;
use crate::node::pressure::disk_usage::{Usage, measure};
use crate::paths::Paths;
use crate::volumes::disk::BtrfsDisk;
use crate::volumes::host_disks::HostDisks;

/// How long a housekeeping round waits for a walk. A longer one continues in the background.
const MAX_WAIT: Duration = Duration::from_secs(1);
/// A walk through all claims is expensive, so a disk whose usage does not change is walked only this often.
const REFRESH_MS: u64 = 3_600_000;

/// The disk usage of each claim, and of the images.
pub type StoredData = Vec<(Consumer, Usage)>;

/// Measures the claims and the images on a separate thread, because a claim can have millions of files.
#[derive(Debug, Default)]
pub struct DiskSurvey {
    /// The state of the disk and the time when the latest walk began.
    started: Option<(FileSystem, u64)>,
    running: Option<Receiver<StoredData>>,
    result: Option<StoredData>,
}

impl DiskSurvey {
    /// The result of the latest walk, or `None` while the first is running. Begins another walk if the usage of `disk`
    /// has changed. Blocks briefly.
    pub fn result(&mut self, paths: &Paths, disk: FileSystem, now_ms: u64) -> Option<&StoredData> {
        let is_current =
            self.started.is_some_and(|(then, at_ms)| now_ms - at_ms < REFRESH_MS && has_similar_usage(then, disk));
        if !is_current && self.running.is_none() {
            let (sender, receiver) = mpsc::sync_channel(1);
            let paths = paths.clone();
            let walker = std::thread::Builder::new().name("measure-disk".to_owned());

            if walker.spawn(move || sender.send(measure_stored_data(&paths))).is_ok() {
                self.started = Some((disk, now_ms));
                self.running = Some(receiver);
            }
        }

        if let Some(receiver) = self.running.take() {
            match receiver.recv_timeout(MAX_WAIT) {
                Err(RecvTimeoutError::Timeout) => self.running = Some(receiver),
                finished => self.result = finished.ok(),
            }
        }

        self.result.as_ref()
    }

    /// Forgets the result, which would mislead during the next shortage.
    pub fn forget(&mut self) {
        self.started = None;
        self.result = None;
    }
}

/// Whether the used bytes and inodes differ by at most a percent of the disk.
fn has_similar_usage(one: FileSystem, other: FileSystem) -> bool {
    one.used_bytes.abs_diff(other.used_bytes) <= one.capacity_bytes / 100
        && one.inodes_used.abs_diff(other.inodes_used) <= one.inodes / 100
}

/// Measures the claims, the host paths and the images that are on the disk of the data directory.
fn measure_stored_data(paths: &Paths) -> StoredData {
    let device_of = |path: &Path| path.metadata().ok().map(|found| found.dev());
    let is_on_disk = |path: &Path| device_of(path) == device_of(paths.data());

    let image_dirs = [paths.images(), paths.layers()].into_iter().filter(|dir| is_on_disk(dir));
    let images = image_dirs.map(|dir| measure(&dir)).fold(Usage::default(), Usage::and);
    let mut all = vec![(Consumer::Images, images)];

    let mut host_paths = HostDisks(paths.host_disks()).prune();
    host_paths.retain(|path| is_on_disk(path) && !paths.data().starts_with(path));
    host_paths.sort();
    host_paths.dedup_by(|inner, outer| inner.starts_with(outer));
    all.extend(host_paths.into_iter().map(|path| (Consumer::HostPath(path.clone()), measure(&path))));

    let claims = paths.claims();
    if !is_on_disk(&claims) {
        return all;
    }

    let mut unlinked = BtrfsDisk::all(&claims);
    for entry in std::fs::read_dir(&claims).into_iter().flatten().flatten() {
        let Some(claim) = entry.file_name().to_str().and_then(claim_of_directory) else { continue };
        let disk = BtrfsDisk::of_directory(&entry.path());
        unlinked.retain(|other| Some(other) != disk.as_ref());

        all.push((claim, disk.as_ref().map_or_else(|| measure(&entry.path()), usage_of_file)));
    }

    all.extend(unlinked.iter().map(|disk| (Consumer::CopyOfClaim(disk.file()), usage_of_file(disk))));
    all
}

/// The claim whose directory has this name, `NAMESPACE_NAME_ID`.
fn claim_of_directory(name: &str) -> Option<Consumer> {
    let (namespace, rest) = name.split_once('_')?;
    let (claim, _) = rest.rsplit_once('_')?;
    (!name.starts_with('.')).then(|| Consumer::Claim(format!("{namespace}/{claim}")))
}

fn usage_of_file(disk: &BtrfsDisk) -> Usage {
    Usage { bytes: disk.file_bytes(), inodes: 1 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claims_are_measured_whether_they_are_directories_or_disks() {
        let dir = tempfile::tempdir().expect("a directory");
        let paths = Paths::new(dir.path(), dir.path());
        let claims = paths.claims();
        for name in ["shop_db_u1/a/b", ".new-shop_next_u2", ".disks"] {
            std::fs::create_dir_all(claims.join(name)).expect("a directory");
        }
        for name in [".disks/u3.img", ".disks/u4.img"] {
            std::fs::write(claims.join(name), "data").expect("a file");
        }
        std::os::unix::fs::symlink(".disks/u3/live", claims.join("shop_safe_u3")).expect("a link");

        let measured = measure_stored_data(&paths);
        let mut found: Vec<String> = measured.iter().map(|(who, usage)| format!("{who}: {}", usage.inodes)).collect();
        found.sort();

        let copy = format!("the copy of a PVC in {}/.disks/u4.img: 1", claims.display());
        assert_eq!(found, ["images: 0", "the PVC shop/db: 3", "the PVC shop/safe: 1", &copy]);
    }
}
