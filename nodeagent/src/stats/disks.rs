//! Measures the file systems of PVCs, and the pods' files on the node's disk.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use minipod_proto::Resource;
use minipod_proto::v1::{Pod, Volume};
use nix::sys::statvfs::{FsFlags, statvfs};
use serde::Serialize;

use super::background::{MeasurementCache, Timing};
use crate::node::machine::FileSystem;
use crate::node::pressure::disk_usage::{Usage, measure};
use crate::paths::Paths;
use crate::pod::state::PodStates;
use crate::volumes::quota::Quota;

/// A file system responds immediately, unless its server is down.
const FILE_SYSTEMS: Timing =
    Timing { refresh: Duration::from_secs(10), max_wait: Duration::from_secs(1), expiry: Duration::from_secs(120) };
/// A walk through all files is expensive. The kubelet also repeats it once a minute.
const DIRECTORIES: Timing =
    Timing { refresh: Duration::from_secs(60), max_wait: Duration::from_secs(1), expiry: Duration::from_secs(900) };

/// A directory's file system, and the device that it is on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MeasuredDisk {
    /// Its size and usage.
    pub file_system: FileSystem,
    /// Directories with the same device share their space.
    pub device: u64,
    /// Whether it is mounted for writing.
    pub is_writable: bool,
}

fn disk_of(dir: &Path) -> Option<MeasuredDisk> {
    let is_writable = !statvfs(dir).ok()?.flags().contains(FsFlags::ST_RDONLY);
    Some(MeasuredDisk { file_system: FileSystem::of(dir)?, device: dir.metadata().ok()?.dev(), is_writable })
}

/// The file system behind a pod's symlink to a PVC. For a PVC with an enforced size, reports its quota instead.
fn disk_of_claim(link: &Path) -> Option<MeasuredDisk> {
    let whole = disk_of(link)?;
    let quota = link.read_link().ok().and_then(|dir| Quota::of_directory(&dir).ok()?);
    let Some(Quota { used_bytes, limit_bytes }) = quota else { return Some(whole) };
    let available_bytes = limit_bytes.saturating_sub(used_bytes);
    let file_system = FileSystem { available_bytes, capacity_bytes: limit_bytes, used_bytes, ..whole.file_system };
    Some(MeasuredDisk { file_system, ..whole })
}

/// The name of a PersistentVolumeClaim.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[expect(missing_docs, reason = "the names of Kubernetes")]
pub struct ClaimName {
    pub name: String,
    pub namespace: String,
}

impl ClaimName {
    /// The PVC that a pod's volume uses, if any.
    #[must_use]
    pub fn of(pod: &Pod, volume: &Volume) -> Option<ClaimName> {
        let name = minipod_proto::claims::of_volume(pod, volume)?;
        Some(ClaimName { name, namespace: pod.namespace().to_owned() })
    }
}

/// Disk usage by directory.
pub type Directories = Arc<BTreeMap<PathBuf, Usage>>;

/// The cached disk measurements.
#[derive(Debug, Default)]
pub struct Disks {
    claims: MeasurementCache<ClaimName, Option<MeasuredDisk>>,
    of_node: MeasurementCache<PathBuf, Option<MeasuredDisk>>,
    directories: MeasurementCache<(), Directories>,
}

impl Disks {
    /// The file systems of the PVCs that pods use, omitting unresponsive ones. Blocks briefly.
    #[must_use]
    pub fn claims(&self, states: &PodStates, paths: &Paths) -> BTreeMap<ClaimName, FileSystem> {
        self.of_claims(states, paths).into_iter().filter_map(|(claim, disk)| Some((claim, disk?.file_system))).collect()
    }

    /// The disks that hold these host directories, omitting unresponsive ones. Blocks briefly.
    #[must_use]
    pub fn of_directories<'a>(&self, wanted: impl IntoIterator<Item = &'a Path>) -> BTreeMap<PathBuf, MeasuredDisk> {
        let jobs = wanted.into_iter().map(Path::to_owned).map(|dir| (dir.clone(), move || disk_of(&dir))).collect();
        self.of_node.get(jobs, FILE_SYSTEMS).into_iter().filter_map(|(dir, found)| Some((dir, found?))).collect()
    }

    /// The disk of each PVC that pods use, or `None` if it does not respond. Blocks briefly.
    #[must_use]
    pub fn of_claims(&self, states: &PodStates, paths: &Paths) -> BTreeMap<ClaimName, Option<MeasuredDisk>> {
        let mut jobs = BTreeMap::new();
        for (uid, state) in states.all().into_iter().filter(|(_, state)| state.has_volumes()) {
            for volume in &state.pod.spec().volumes {
                if let Some(claim) = ClaimName::of(&state.pod, volume) {
                    let dir = paths.pod(&uid).volume(&volume.name);
                    jobs.insert(claim, move || disk_of_claim(&dir));
                }
            }
        }

        let mut all = BTreeMap::from_iter(jobs.keys().map(|claim| (claim.clone(), None)));
        all.extend(self.claims.get(jobs, FILE_SYSTEMS).into_iter().filter(|(_, found)| found.is_some()));
        all
    }

    /// The disk usage of these directories, omitting any that the last walk did not cover. Blocks briefly.
    #[must_use]
    pub fn directories(&self, wanted: Vec<PathBuf>) -> Directories {
        let walk = move || Arc::new(wanted.iter().map(|dir| (dir.clone(), measure(dir))).collect());
        self.directories.get(BTreeMap::from([((), walk)]), DIRECTORIES).remove(&()).unwrap_or_default()
    }
}
