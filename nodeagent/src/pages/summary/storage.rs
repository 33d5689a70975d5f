//! Adds disk usage to the kubelet endpoint `/stats/summary`.

use std::path::PathBuf;

use minipod_proto::v1;

use super::types::{Fs, Runtime, Summary, Volume};
use crate::api::time;
use crate::clock::wall_ms;
use crate::node::machine::FileSystem;
use crate::node::pressure::disk_limits::is_disk;
use crate::node::pressure::disk_usage::Usage;
use crate::pages::KubeletPages;
use crate::paths::Paths;
use crate::stats::disks::ClaimName;
use crate::stats::pods::PodStats;
use crate::volumes::projection::is_projection;

/// The directories of a container's writable layer, and of its logs.
fn of_container(paths: &Paths, pod: &PodStats, name: &str) -> [PathBuf; 2] {
    [paths.pod(&pod.uid).attempts(name), paths.log_dir(&pod.pod, &pod.uid, name)]
}

/// A volume's real directory. Measurements do not follow symlinks, and generated volumes such as ConfigMaps are behind
/// one.
fn of_volume(paths: &Paths, pod: &PodStats, volume: &v1::Volume) -> PathBuf {
    let dir = paths.pod(&pod.uid).volume(&volume.name);
    if is_projection(volume) { dir.read_link().unwrap_or(dir) } else { dir }
}

/// The directories that count as a pod's ephemeral storage.
fn of_pod(paths: &Paths, pod: &PodStats) -> Vec<PathBuf> {
    let spec = pod.pod.spec();
    let containers = spec.all_containers().flat_map(|container| of_container(paths, pod, &container.name));
    let volumes = spec.volumes.iter().filter(|volume| is_disk(volume));
    containers.chain(volumes.map(|volume| of_volume(paths, pod, volume))).collect()
}

/// `pods` and their containers must be in the same order as in the summary.
pub(super) fn add(summary: &mut Summary, pages: &KubeletPages, pods: &[PodStats]) {
    let paths = &pages.host.paths;
    let Some(disk) = FileSystem::of(&paths.pods_data()) else { return };
    let claims = pages.disks.claims(&pages.host.states, paths);
    let directories = pages.disks.directories(pods.iter().flat_map(|pod| of_pod(paths, pod)).collect());
    let now = time(wall_ms());
    let whole = |figures: FileSystem| Fs { time: now, figures };
    let part = |used: Usage| whole(FileSystem { used_bytes: used.bytes, inodes_used: used.inodes, ..disk });
    let used_by = |dir: PathBuf| directories.get(&dir).copied();

    summary.node.fs = Some(whole(disk));
    let used_bytes = pages.host.images.store.list().iter().map(|image| image.size_bytes).sum();
    summary.node.runtime =
        FileSystem::of(&paths.images()).map(|found| Runtime { image_fs: whole(FileSystem { used_bytes, ..found }) });
    for (shown, pod) in summary.pods.iter_mut().zip(pods) {
        shown.ephemeral_storage = of_pod(paths, pod).into_iter().filter_map(used_by).reduce(Usage::and).map(part);
        for (shown, container) in shown.containers.iter_mut().zip(&pod.containers) {
            [shown.rootfs, shown.logs] =
                of_container(paths, pod, &container.run_name).map(|dir| used_by(dir).map(part));
        }

        for volume in &pod.pod.spec().volumes {
            let pvc_ref = ClaimName::of(&pod.pod, volume);
            let fs = match &pvc_ref {
                Some(claim) => claims.get(claim).copied().map(whole),
                None => used_by(of_volume(paths, pod, volume)).map(part),
            };
            shown.volume.extend(fs.map(|fs| Volume { name: volume.name.clone(), fs, pvc_ref }));
        }
    }
}
