//! Finds the engine's containers that use the same files as a project. Two databases on one directory corrupt it, and
//! their lock files do not help, because each sees only its own processes.

use std::path::{Path, PathBuf};

use minictl_core::volumes::engine::{EngineContainer, EngineMount};
use minipod_compose::ComposePlan;
use minipod_compose::data_layout::{DataLayout, MountPlace, is_system_path};
use minipod_proto::{templates, v1::Object};

use super::super::context::UpContext;
use super::super::daily::{has_finished, is_stopped};
use super::sources::VolumeSource;

/// A path of this machine that `up` mounts or copies.
#[derive(Debug, Clone, Default)]
pub struct DataUse {
    /// Without symbolic links.
    pub path: PathBuf,
    /// The path or the volume, for messages.
    pub shown: String,
    /// Whether pods write to it, or to a copy that takes its place.
    pub is_written: bool,
    /// Whether it is a volume to import.
    pub is_import: bool,
    /// Whether the project's pods mount it already.
    pub is_mounted: bool,
}

/// How a container uses the same data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Overlap {
    Running,
    /// It runs, but so may the project's pods, and refusing would change nothing.
    AlreadyShared,
    /// It is stopped, but not for good.
    ReturnsAtBoot,
}

impl DataUse {
    pub fn of_import(source: &VolumeSource) -> Option<DataUse> {
        let path = real_path(source.volume.directory()?);
        let shown = format!("the volume {}", source.shown);
        Some(DataUse { path, shown, is_written: true, is_import: true, is_mounted: false })
    }
}

/// The bind mounts of the chosen services that mean a path of this machine, or are about to be uploaded.
pub fn uses_of_mounts(context: &UpContext<'_>, layout: &DataLayout, plan: &ComposePlan) -> Vec<DataUse> {
    let this_node = layout.cluster.this_node.as_deref();
    let mounted: Vec<DataUse> =
        context.stored.iter().filter(|object| has_pods(object)).flat_map(uses_of_workload).collect();
    let mut uses = Vec::new();

    for mount in &layout.mounts {
        let is_chosen = context.choice.services(plan).any(|service| service.name == mount.service);
        let is_here = match &mount.place {
            MountPlace::Local { node, .. } => Some(node.as_str()) == this_node,
            MountPlace::NodePath { .. } => this_node.is_some(),
            MountPlace::Uploaded { .. } => layout.uploads.iter().any(|upload| mount.source.starts_with(&upload.source)),
            MountPlace::Claim { claim, .. } => !layout.cluster.claims.contains_key(claim),
            MountPlace::Copy => false,
        };
        let path = mount.place.host_path().unwrap_or(&mount.source);

        if is_chosen && is_here && !is_system_path(path) {
            let path = real_path(path);
            let is_mounted =
                mounted.iter().any(|other| path.starts_with(&other.path) && (other.is_written || mount.is_read_only));
            uses.push(DataUse {
                path,
                shown: mount.shown.clone(),
                is_written: !mount.is_read_only,
                is_import: false,
                is_mounted,
            });
        }
    }

    uses
}

/// The host paths that the pods of a workload mount.
pub fn uses_of_workload(workload: &Object) -> Vec<DataUse> {
    let pod = templates::pod_of(workload).unwrap_or_default();
    let spec = pod.spec();
    let mut uses = Vec::new();

    for mount in spec.containers.iter().chain(&spec.init_containers).flat_map(|container| &container.volume_mounts) {
        let volume = spec.volumes.iter().find(|volume| volume.name == mount.name);
        let Some(source) = volume.and_then(|volume| volume.host_path.as_ref()) else { continue };

        let path: PathBuf = Path::new(&source.path).join(&mount.sub_path).components().collect();
        if !is_system_path(&path) {
            let shown = path.display().to_string();
            uses.push(DataUse { path: real_path(&path), shown, is_written: !mount.read_only, ..DataUse::default() });
        }
    }

    uses
}

fn has_pods(workload: &Object) -> bool {
    !is_stopped(workload) && !has_finished(workload)
}

fn real_path(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}

/// Each container that matters, with the first data that it shares. An import comes before a mount.
pub fn overlaps<'a>(
    uses: &'a [DataUse],
    containers: &'a [EngineContainer],
    project: &str,
) -> Vec<(Overlap, &'a EngineContainer, &'a DataUse)> {
    let mut found = Vec::new();
    for container in containers {
        let is_own = container.project() == Some(project);
        let shared = uses.iter().filter(|data| container.mounts().iter().any(|mount| conflicts(data, mount, is_own)));
        let Some(data) = shared.min_by_key(|data| (!data.is_import, data.is_mounted)) else { continue };

        if container.is_running() {
            found.push((if data.is_mounted { Overlap::AlreadyShared } else { Overlap::Running }, container, data));
        } else if container.returns_at_boot() {
            found.push((Overlap::ReturnsAtBoot, container, data));
        }
    }

    found
}

/// Another app may read what the project writes, or the other way round, as with a media library. The project's own
/// old containers may only read what nobody writes.
fn conflicts(data: &DataUse, mount: &EngineMount, is_own: bool) -> bool {
    // A tmpfs has no source.
    if !mount.source.is_absolute() {
        return false;
    }

    let source = real_path(&mount.source);
    let is_nested = source.starts_with(&data.path) || data.path.starts_with(&source);
    let is_harmful = if is_own { data.is_written || mount.is_writable } else { data.is_written && mount.is_writable };
    is_nested && is_harmful
}
