//! Creates and removes the volumes of pods: emptyDir on disk or in memory, images, PersistentVolumeClaims ("claims"),
//! and volumes with generated files ([`projection`]: configMap, secret, downwardAPI, projected). A hostPath is only
//! checked here. The container mounts it directly from the node. [`external`] handles CSI and NFS volumes.

pub mod account;
pub mod backup_snapshot;
pub mod claims;
pub mod configuration;
pub mod disk;
pub mod external;
pub mod failed_disk;
pub mod fill;
pub mod generated;
pub mod host_disks;
pub(crate) mod host_restore;
mod mounts;
pub mod nested;
mod preserved_mounts;
pub mod projection;
mod publish;
pub mod quota;
pub mod removal;
mod sub_paths;
pub mod trash;

use std::collections::BTreeMap;
use std::fs::Permissions;
use std::io;
use std::os::unix::fs::{FileTypeExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use minipod_nodeagent_storage::MountError;
use minipod_podshim::protocol::IdRange;
use minipod_proto::quantity::Quantity;
use minipod_proto::v1::{HostPathVolumeSource, Pod, Volume};

use crate::manifest::resources::Resources;
use crate::manifest::sidecars::volumes_of;
use crate::paths::PodPaths;
use crate::pod_context::PodContext;
use minipod_fs::{FileError, file_error};
use projection::ProjectionError;
use publish::Owner;

pub use mounts::is_mount_point;
use mounts::{mount_image, mount_memory};
pub use sub_paths::missing_sub_paths;

/// A volume cannot be created, or the files of a pod cannot be removed.
#[derive(Debug, thiserror::Error)]
pub enum VolumeError {
    /// This agent does not support this kind of volume.
    #[error("volume {0:?} is of a kind that this agent does not support")]
    Unsupported(String),
    /// An external volume is not mounted yet.
    #[error("MountVolume.SetUp failed for volume {volume:?}")]
    Mount {
        /// The volume's name.
        volume: String,
        /// The reason.
        source: Box<MountError>,
    },
    /// An external volume is not unmounted yet.
    #[error("UnmountVolume.TearDown failed for volume {volume:?}")]
    Unmount {
        /// The volume's name.
        volume: String,
        /// The reason.
        source: Box<MountError>,
    },
    /// A volume could not be populated with its initial content.
    #[error("fill volume {volume:?}")]
    Fill {
        /// The volume's name.
        volume: String,
        /// The reason.
        source: io::Error,
    },
    /// A secondary bind mount of a volume could not be removed.
    #[error("remove the pod's volumes from /var/lib/kubelet/pods")]
    Mirror(#[source] Box<MountError>),
    /// A container uses a block volume as a file system, or the reverse.
    #[error("Unable to attach or mount volumes: volume {volume} has volumeMode {mode}, but is specified in {list}")]
    Mode {
        /// The volume's name.
        volume: String,
        /// The claim's `volumeMode`.
        mode: &'static str,
        /// The container field that lists the volume.
        list: &'static str,
    },
    /// An emptyDir requests an unsupported medium such as huge pages.
    #[error("volume {volume:?}: this node has no medium {medium:?}: want Memory, or none for the disk")]
    NoMedium {
        /// The volume's name.
        volume: String,
        /// The medium.
        medium: String,
    },
    /// A value for the volume's files is missing, perhaps only for now.
    #[error("volume {volume:?}")]
    Projection {
        /// The volume's name.
        volume: String,
        /// The missing value.
        #[source]
        source: ProjectionError,
    },
    /// The API server has not sent the volume's claim.
    #[error("volume {volume:?}: persistentvolumeclaim {claim:?} not found")]
    NoClaim {
        /// The volume's name.
        volume: String,
        /// The claim's name.
        claim: String,
    },
    /// The claim once had a directory, but it is missing from this node.
    #[error(
        "volume {volume:?}: the directory of persistentvolumeclaim {claim:?} is lost, and the pod gets no empty one \
         instead; minictl why POD says what to do"
    )]
    LostClaim {
        /// The volume's name.
        volume: String,
        /// The claim's name.
        claim: String,
    },
    /// It is unknown which directory has the claim's data.
    #[error("persistentvolumeclaim {claim:?}: {cause}")]
    UnreadableClaim {
        /// The claim's name.
        claim: String,
        /// What is wrong with its record.
        cause: String,
    },
    /// The claim's data is being moved or restored.
    #[error("volume {volume:?}: {why}")]
    LockedClaim {
        /// The volume's name.
        volume: String,
        /// The reason.
        why: String,
    },
    /// The path of a hostPath volume is not of the type that the manifest requires.
    #[error("volume {volume:?}: hostPath type check failed: {} is not {wanted}", path.display())]
    HostPath {
        /// The volume's name.
        volume: String,
        /// The host path.
        path: PathBuf,
        /// The required type.
        wanted: &'static str,
    },
    /// The disk of a host path is not mounted.
    #[error(transparent)]
    HostDisk(#[from] host_disks::HostDiskError),
    /// A file operation failed.
    #[error(transparent)]
    File(#[from] FileError),
    /// A mount at or below the directory cannot be unmounted. Removing the directory would delete the mounted files.
    #[error("{} still has a mount point: not removing the mounted files", .0.display())]
    StillMounted(PathBuf),
}

/// The data that is needed to create a pod's volumes.
#[derive(Debug, Clone, Copy)]
pub struct VolumeInputs<'a> {
    /// Values for the files of volumes.
    pub pod_context: &'a PodContext,
    /// Locked while files are written.
    pub writing: &'a Mutex<()>,
    /// The directory with the data of all claims.
    pub claims: &'a Path,
    /// For each image volume: the image's layers, the uppermost first.
    pub images: &'a BTreeMap<String, Vec<PathBuf>>,
    /// The names of the [`external`] volumes, which the caller has mounted.
    pub external: &'a [String],
    /// The ids of the pod's own user namespace. `None`: the pod uses the node's ids.
    pub users: Option<IdRange>,
}

/// The inputs for writing a volume's generated files: `pod_context`, `writing` and `users` of [`VolumeInputs`].
pub type WriteInputs<'a> = (&'a PodContext, &'a Mutex<()>, Option<IdRange>);

/// Whether the volume is in memory. In a pod with its own user namespace, only volumes on disk need an idmapped mount:
/// their files have the owner ids that the pod sees. Files in memory already have the corresponding host ids.
#[must_use]
pub fn is_in_memory(volume: &Volume) -> bool {
    projection::is_projection(volume) || volume.empty_dir.as_ref().is_some_and(|source| source.medium == "Memory")
}

/// The directories of the pod's emptyDir volumes, by volume name.
#[must_use]
pub fn empty_dirs(pod: &Pod, paths: &PodPaths) -> BTreeMap<String, PathBuf> {
    let volumes = pod.spec.iter().flat_map(|spec| &spec.volumes).filter(|volume| volume.empty_dir.is_some());
    volumes.map(|volume| (volume.name.clone(), paths.volume(&volume.name))).collect()
}

/// Creates the pod's own volumes. Existing volumes keep their contents, except that generated files are updated.
///
/// # Errors
/// When a volume cannot be created. The remaining volumes are then not tried.
pub fn prepare(pod: &Pod, paths: &PodPaths, inputs: &VolumeInputs<'_>) -> Result<(), VolumeError> {
    finish_restores(pod, inputs.claims, inputs.pod_context)?;
    account::prepare(pod, paths, (inputs.pod_context, inputs.writing, inputs.users))?;
    prepare_each(pod, volumes_of(pod.spec(), None), paths, inputs)
}

/// Completes the restores of the pod's host paths. Call it before any hostPath volume or PersistentVolume is prepared,
/// which would create or miss those paths. Blocks.
///
/// # Errors
/// When a path cannot be exchanged, or the record of one of the pod's PVCs is unreadable.
pub fn finish_restores(pod: &Pod, all_claims: &Path, pod_context: &PodContext) -> Result<(), VolumeError> {
    for claim in minipod_proto::claims::of_pod(pod) {
        check_record(claim, pod_context)?;
        if let Some(directory) = claims::claim_dir(all_claims, pod, claim, pod_context) {
            host_restore::finish(&directory)?;
        }
    }

    Ok(())
}

fn check_record(claim: &str, pod_context: &PodContext) -> Result<(), VolumeError> {
    match claims::record_error(claim, pod_context) {
        Some(cause) => Err(VolumeError::UnreadableClaim { claim: claim.to_owned(), cause }),
        None => Ok(()),
    }
}

/// Like [`prepare`], for some volumes of the pod.
///
/// # Errors
/// When a volume cannot be created.
pub fn prepare_each<'a>(
    pod: &Pod,
    volumes: impl Iterator<Item = &'a Volume>,
    paths: &PodPaths,
    inputs: &VolumeInputs<'_>,
) -> Result<(), VolumeError> {
    let VolumeInputs { pod_context, writing, claims: all_claims, images, external, users } = *inputs;
    for volume in volumes {
        if let Some(source) = &volume.host_path {
            prepare_host_path(&volume.name, source, pod_context)?;
            continue;
        }
        if external.contains(&volume.name) {
            continue;
        }

        let dir = paths.volume(&volume.name);
        if volume.image.is_some() {
            let missing = || VolumeError::Unsupported(volume.name.clone());
            mount_image(&dir, images.get(&volume.name).ok_or_else(missing)?)?;
            continue;
        }

        if let Some(claim) = minipod_proto::claims::of_volume(pod, volume) {
            check_record(&claim, pod_context)?;
            let missing = || VolumeError::NoClaim { volume: volume.name.clone(), claim: claim.clone() };
            // The claim arrived only after the caller had mounted the external volumes.
            if external::is_external(pod, volume, |claim| pod_context.sources.get(claim).cloned()) {
                return Err(missing());
            }
            if let Some(why) = claims::lock_reason(&claim, pod_context).filter(|_| dir.symlink_metadata().is_err()) {
                return Err(VolumeError::LockedClaim { volume: volume.name.clone(), why });
            }

            let claim_dir = claims::claim_dir(all_claims, pod, &claim, pod_context);
            if claims::had_directory(&claim, pod_context) && !claim_dir.as_deref().is_some_and(Path::is_dir) {
                return Err(VolumeError::LostClaim { volume: volume.name.clone(), claim });
            }

            let claim_dir = claim_dir.ok_or_else(missing)?;
            external::check_mode(pod, &volume.name, false)?;

            // A pod that only reads the volume must not change its files' group.
            let group = fs_group(pod).filter(|_| !is_read_only(volume));
            if let Some(size) = claims::disk_bytes(&claim, pod_context) {
                if !claim_dir.exists() {
                    trash::make_room_for_disk(all_claims, size, 0);
                }
                claims::create_on_disk(&claim_dir, size, group, writing)?;
            }

            claims::prepare(&claim_dir, &dir, group, writing)?;
            trash::secrets::remember(&claim_dir, pod);
            continue;
        }

        if projection::is_projection(volume) {
            configuration::write(pod, volume, paths, (pod_context, writing, users))?;
        } else {
            prepare_empty_dir(volume, &dir, (fs_group(pod), users), || default_tmpfs_size(pod, pod_context))?;
        }
    }

    Ok(())
}

/// Updates the existing volumes with generated files. Returns an error for each volume that cannot be updated. Such a
/// volume keeps its old files.
#[must_use]
pub fn refresh(
    pod: &Pod,
    paths: &PodPaths,
    pod_context: &PodContext,
    (writing, users): (&Mutex<()>, Option<IdRange>),
) -> Vec<VolumeError> {
    let mut errors = Vec::new();
    for volume in pod.spec().ordinary_volumes().filter(|volume| projection::is_projection(volume)) {
        let dir = paths.volume(&volume.name);
        if publish::is_published(&dir) && !configuration::is_held(pod, volume) {
            errors.extend(write_files(pod, volume, &dir, (pod_context, writing, users)).err());
        }
    }

    // A missing token is not an error here. A restarted agent has no tokens at first, and updates these volumes again
    // when it has fetched them.
    errors.retain(|error| !matches!(error, VolumeError::Projection { source: ProjectionError::NoToken(_), .. }));
    errors.extend(account::refresh(pod, paths, (pod_context, writing, users)).err().map(VolumeError::from));
    errors
}

/// Adds the owner to the options of a tmpfs: its root directory belongs to the root user of the pod.
pub(crate) fn with_root_owner(options: &str, users: Option<IdRange>) -> String {
    users.map_or_else(|| options.to_owned(), |users| format!("{options},uid={0},gid={0}", users.first))
}

/// The owner of files in memory, as host ids: the pod's root user, and the pod's group if it has one.
fn memory_owner(users: Option<IdRange>, group: Option<u32>) -> Owner {
    let shared = group.is_some();
    match users {
        None => Owner { user: None, group, shared },
        Some(users) => {
            // If the group has no id in the pod's user namespace, no container of the pod can start anyway.
            let group = users.outside(group.unwrap_or(0)).unwrap_or(users.first);
            Owner { user: Some(users.first), group: Some(group), shared }
        }
    }
}

/// Sets owner and mode. The owner comes first, because changing it clears the set-group-id bit.
fn own(path: &Path, owner: Owner, mode: u32) -> Result<(), FileError> {
    chown(path, owner.user, owner.group)
        .and_then(|()| std::fs::set_permissions(path, Permissions::from_mode(mode)))
        .map_err(file_error("open up", path))
}

/// Computes and writes the generated files of a volume.
fn write_files(
    pod: &Pod,
    volume: &Volume,
    dir: &Path,
    (pod_context, writing, users): WriteInputs<'_>,
) -> Result<(), VolumeError> {
    let wrong = |source| VolumeError::Projection { volume: volume.name.clone(), source };
    let mut files = projection::files(pod, volume, pod_context).map_err(wrong)?;
    let group = fs_group(pod);
    if group.is_some() {
        // The group can always read the files, even if the manifest's mode forbids it. Kubernetes does the same.
        files.values_mut().for_each(|file| file.mode |= 0o440);
    }

    let _guard = writing.lock().unwrap_or_else(PoisonError::into_inner);
    publish::publish(dir, &files, memory_owner(users, group)).map_err(file_error("write the files of", dir))?;
    Ok(())
}

/// The group that owns the pod's volumes (`fsGroup`).
pub(crate) fn fs_group(pod: &Pod) -> Option<u32> {
    let context = pod.spec.as_ref()?.security_context.as_ref()?;
    context.fs_group.and_then(|group| u32::try_from(group).ok())
}

/// Whether the pod's spec allows no container to write to a claim, an NFS share or a CSI volume.
pub(crate) fn is_read_only(volume: &Volume) -> bool {
    volume.persistent_volume_claim.as_ref().is_some_and(|claim| claim.read_only)
        || volume.nfs.as_ref().is_some_and(|nfs| nfs.read_only)
        || volume.csi.as_ref().is_some_and(|csi| csi.read_only == Some(true))
}

/// Checks a hostPath, and returns its real path on the machine.
fn prepare_host_path(
    volume: &str,
    source: &HostPathVolumeSource,
    pod_context: &PodContext,
) -> Result<PathBuf, VolumeError> {
    let path = pod_context.kubelet_dirs.prepare_host_path(&Path::new("/").join(&source.path))?;
    check_host_path(volume, &HostPathVolumeSource { path: path.to_string_lossy().into_owned(), ..source.clone() })?;
    Ok(path)
}

/// Checks that the host path is of the type that the volume requires. For some types it creates a missing path.
fn check_host_path(volume: &str, source: &HostPathVolumeSource) -> Result<(), VolumeError> {
    let path = Path::new(&source.path);
    let kind = match path.metadata() {
        Ok(meta) => Some(meta.file_type()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => return Err(file_error("look at", path)(error).into()),
    };

    let make_dir = || std::fs::create_dir_all(path).map_err(file_error("create", path));
    let (good, wanted) = match (source.r#type.as_str(), &kind) {
        // Without a type nothing is checked, and a missing path becomes a directory, as with other container runtimes.
        ("", None) | ("DirectoryOrCreate", None) => return Ok(make_dir()?),
        ("FileOrCreate", None) => {
            std::fs::File::create_new(path).map_err(file_error("create", path))?;
            return Ok(());
        }
        ("", Some(_)) => return Ok(()),
        ("DirectoryOrCreate" | "Directory", kind) => (kind.is_some_and(|kind| kind.is_dir()), "a directory"),
        ("FileOrCreate" | "File", kind) => (kind.is_some_and(|kind| kind.is_file()), "a file"),
        ("Socket", kind) => (kind.is_some_and(|kind| kind.is_socket()), "a socket"),
        ("CharDevice", kind) => (kind.is_some_and(|kind| kind.is_char_device()), "a character device"),
        ("BlockDevice", kind) => (kind.is_some_and(|kind| kind.is_block_device()), "a block device"),
        (_, _) => return Err(VolumeError::Unsupported(volume.to_owned())),
    };
    if good { Ok(()) } else { Err(VolumeError::HostPath { volume: volume.to_owned(), path: path.to_owned(), wanted }) }
}

/// The default size of a volume in memory, in bytes: the pod's memory limit or the node's allocatable memory, whichever
/// is less (KEP-1967).
fn default_tmpfs_size(pod: &Pod, pod_context: &PodContext) -> Option<u64> {
    let of_pod = Resources::of_pod(pod.spec()).memory_limit_bytes;
    let of_node = pod_context.allocatable.get("memory").and_then(|memory| u64::try_from(memory.value_ceil()).ok());
    of_pod.into_iter().chain(of_node).filter(|bytes| *bytes > 0).min()
}

fn prepare_empty_dir(
    volume: &Volume,
    dir: &Path,
    (group, users): (Option<u32>, Option<IdRange>),
    default_size: impl Fn() -> Option<u64>,
) -> Result<(), VolumeError> {
    let Some(source) = &volume.empty_dir else { return Err(VolumeError::Unsupported(volume.name.clone())) };
    if !matches!(source.medium.as_str(), "" | "Memory") {
        return Err(VolumeError::NoMedium { volume: volume.name.clone(), medium: source.medium.clone() });
    }

    // Owner and mode are set only once, when the volume is created. Later changes by the pod must stay, even after a
    // reboot.
    if source.medium == "Memory" {
        let specified = source.size_limit.parse::<Quantity>().ok().filter(|limit| limit.sign() > 0);
        let specified = specified.and_then(|limit| u64::try_from(limit.value_ceil()).ok());
        let size = specified.into_iter().chain(default_size()).min().map(|bytes| format!("size={bytes}"));

        // As in Kubernetes, only a volume in memory has the sticky bit. A new `subPath` gets the volume's mode.
        let owner = memory_owner(users, group);
        let mode = open_mode(group) | 0o1000;
        let ids = [("uid", owner.user), ("gid", owner.group)];
        let ids = ids.into_iter().filter_map(|(name, id)| Some(format!("{name}={}", id?)));
        let options: Vec<String> = [format!("mode={mode:o}")].into_iter().chain(size).chain(ids).collect();
        std::fs::create_dir_all(dir).map_err(file_error("create", dir))?;
        return Ok(mount_memory(dir, &options.join(","))?);
    }

    if dir.symlink_metadata().is_ok() {
        return Ok(());
    }

    // No volume's name contains a dot, so `<name>.new` cannot be the path of another volume.
    Ok(make_on_disk(dir, &dir.with_extension("new"), group)?)
}

/// Creates a directory on disk that all users of a pod may write to. The directory is created as `temp_path` and
/// renamed to `dir` at the end, because the agent may be killed before the owner and the mode are set.
fn make_on_disk(dir: &Path, temp_path: &Path, group: Option<u32>) -> Result<(), FileError> {
    std::fs::create_dir_all(temp_path).map_err(file_error("create", temp_path))?;
    // The mode is set separately, because the umask restricts the mode at creation.
    own(temp_path, memory_owner(None, group), open_mode(group))?;
    std::fs::rename(temp_path, dir).map_err(file_error("create", dir))
}

/// The mode of a directory that all users may write to. With a group, the set-group-id bit makes new files in the
/// volume belong to that group.
fn open_mode(group: Option<u32>) -> u32 {
    if group.is_some() { 0o2777 } else { 0o777 }
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{
        Container, DownwardApiVolumeFile, DownwardApiVolumeSource, EmptyDirVolumeSource, ObjectFieldSelector,
        ObjectMeta, PodSecurityContext, PodSpec, ResourceRequirements,
    };

    use super::removal::{mounts_below, remove_pod_data};
    use super::*;
    use crate::manifest::Uid;
    use crate::paths::Paths;

    fn pod(medium: &str, size_limit: &str) -> Pod {
        let source = EmptyDirVolumeSource { medium: medium.into(), size_limit: size_limit.into() };
        let volume = Volume { name: "v".into(), empty_dir: Some(source), ..Volume::default() };
        Pod { spec: Some(PodSpec { volumes: vec![volume], ..PodSpec::default() }), ..Pod::default() }
    }

    #[test]
    fn a_memory_volume_gets_the_smallest_applicable_limit() {
        let quantity = |text: &str| text.parse::<Quantity>().expect("a quantity");
        for (limit, node, expected) in
            [("", "1Gi", Some(1 << 30)), ("64Mi", "1Gi", Some(64 << 20)), ("2Gi", "1Gi", Some(1 << 30)), ("", "", None)]
        {
            let mut pod = pod("Memory", "");
            let limits = [("memory".to_owned(), limit.to_owned())].into_iter().filter(|(_, limit)| !limit.is_empty());
            let resources = ResourceRequirements { limits: limits.collect(), ..ResourceRequirements::default() };
            pod.spec_mut().containers = vec![Container { resources: Some(resources), ..Container::default() }];
            let allocatable = [("memory".to_owned(), node)].into_iter().filter(|(_, node)| !node.is_empty());
            let allocatable = allocatable.map(|(name, node)| (name, quantity(node))).collect();
            assert_eq!(
                default_tmpfs_size(&pod, &PodContext { allocatable, ..PodContext::default() }),
                expected,
                "{limit} {node}"
            );
        }
    }

    fn prepare_for(pod: &Pod, paths: &PodPaths, users: Option<IdRange>) -> Result<(), VolumeError> {
        let pod_context = PodContext::default();
        let writing = Mutex::default();
        let images = BTreeMap::new();
        prepare(
            pod,
            paths,
            &VolumeInputs {
                pod_context: &pod_context,
                writing: &writing,
                claims: Path::new("/"),
                images: &images,
                external: &[],
                users,
            },
        )
    }

    /// Files in memory belong to the node's ids for the pod's users, and files on disk to the ids that the pod sees.
    #[test]
    fn a_pod_with_a_user_namespace_owns_its_memory_volume() {
        use std::os::unix::fs::MetadataExt;
        let users = IdRange { first: 1 << 20, count: 65_536 };
        for group in [None, Some(4321_u32)] {
            let dir = tempfile::tempdir().expect("tempdir");
            let paths = Paths::new(dir.path(), dir.path()).pod(&Uid("u".into()));
            let mut pod = pod("Memory", "");
            let spec = pod.spec.as_mut().expect("spec");
            spec.security_context =
                Some(PodSecurityContext { fs_group: group.map(i64::from), ..PodSecurityContext::default() });

            let disk = EmptyDirVolumeSource::default();
            spec.volumes.push(Volume { name: "disk".into(), empty_dir: Some(disk), ..Volume::default() });
            let source = DownwardApiVolumeSource::default();
            spec.volumes.push(Volume { name: "d".into(), downward_api: Some(source), ..Volume::default() });
            prepare_for(&pod, &paths, Some(users)).expect("prepare (needs root)");

            let ids = |path: PathBuf| {
                let meta = path.metadata().unwrap_or_else(|error| panic!("{}: {error}", path.display()));
                (meta.uid(), meta.gid())
            };

            let outside = users.first + group.unwrap_or(0);
            assert_eq!(ids(paths.volume("v")), (users.first, outside));
            assert_eq!(ids(paths.volume("d").join("..data")), (users.first, outside));
            assert_eq!(ids(paths.volume("disk")), (0, group.unwrap_or(0)));
            remove_pod_data(&paths).expect("remove");
        }
    }

    #[test]
    fn volumes_are_set_up_and_torn_down() {
        let dir = tempfile::tempdir().expect("tempdir");
        let paths = Paths::new(dir.path(), dir.path()).pod(&Uid("u".into()));
        for (medium, limit) in [("", ""), ("Memory", "1Mi")] {
            let prepare = |pod: &Pod| prepare_for(pod, &paths, None);
            prepare(&pod(medium, limit)).expect("prepare (needs root)");
            std::fs::write(paths.volume("v").join("kept"), b"x").expect("write");
            prepare(&pod(medium, limit)).expect("prepare again");
            assert!(paths.volume("v").join("kept").exists(), "a second time changes nothing");

            let mode = paths.volume("v").metadata().expect("metadata").permissions().mode();
            assert_eq!(mode & 0o7777, if medium == "Memory" { 0o1777 } else { 0o777 });
            if medium == "Memory" {
                let too_much = vec![0_u8; 2 << 20];
                assert!(std::fs::write(paths.volume("v").join("big"), too_much).is_err(), "the limit holds");
            }

            remove_pod_data(&paths).expect("remove");
            assert!(!paths.data.exists() && mounts_below(dir.path()).expect("mounts").is_empty());
            remove_pod_data(&paths).expect("remove what is gone");
        }
    }

    #[test]
    fn unsupported_volumes_are_reported() {
        let volume = Volume { name: "v".into(), ..Volume::default() };
        let error =
            prepare_empty_dir(&volume, Path::new("/nonexistent"), (None, None), || None).expect_err("unsupported");
        assert!(error.to_string().contains("does not support"));

        let dir = tempfile::tempdir().expect("tempdir");
        let paths = Paths::new(dir.path(), dir.path()).pod(&Uid("u".into()));
        let error = prepare_for(&pod("HugePages", ""), &paths, None).expect_err("no medium");
        assert!(error.to_string().contains("has no medium") && !paths.volume("v").exists(), "{error}");
    }

    #[test]
    fn the_fs_group_owns_files_created_in_its_volumes() {
        use std::os::unix::fs::MetadataExt;
        let dir = tempfile::tempdir().expect("tempdir");
        let paths = Paths::new(dir.path(), dir.path()).pod(&Uid("u".into()));
        let mut pod = pod("", "");
        let context = PodSecurityContext { fs_group: Some(4321), ..PodSecurityContext::default() };
        let spec = pod.spec.as_mut().expect("spec");
        spec.security_context = Some(context);

        let field = ObjectFieldSelector { field_path: "metadata.name".into(), ..ObjectFieldSelector::default() };
        let item = DownwardApiVolumeFile {
            path: "name".into(),
            field_ref: Some(field),
            mode: Some(0o400),
            ..DownwardApiVolumeFile::default()
        };
        let source = DownwardApiVolumeSource { items: vec![item], ..DownwardApiVolumeSource::default() };
        spec.volumes.push(Volume { name: "d".into(), downward_api: Some(source), ..Volume::default() });
        pod.metadata = Some(ObjectMeta { name: "p".into(), ..ObjectMeta::default() });

        for round in 1..=2 {
            prepare_for(&pod, &paths, None).expect("prepare (needs root)");
            let observed = |path: &Path| {
                let meta = path.metadata().unwrap_or_else(|error| panic!("round {round}, {}: {error}", path.display()));
                (meta.gid(), meta.mode() & 0o7777)
            };
            assert_eq!(observed(&paths.volume("v")), (4321, 0o2777));
            assert_eq!(observed(&paths.volume("d").join("name")), (4321, 0o440));
            assert_eq!(observed(&paths.volume("d").join("..data")), (4321, 0o2755));

            let made = paths.volume("v").join("dir");
            std::fs::create_dir_all(&made).expect("make a directory");
            assert_eq!(made.metadata().expect("look").gid(), 4321);
        }

        remove_pod_data(&paths).expect("remove");
    }

    #[test]
    fn host_paths_must_match_their_type() {
        let dir = tempfile::tempdir().expect("tempdir");
        let at = |name: &str| dir.path().join(name).to_string_lossy().into_owned();
        std::fs::create_dir(at("dir")).expect("make");
        std::fs::write(at("file"), b"kept").expect("write");
        let _socket = std::os::unix::net::UnixListener::bind(at("socket")).expect("bind");
        let check = |kind: &str, path: &str| {
            let source = HostPathVolumeSource { path: path.to_owned(), r#type: kind.to_owned() };
            check_host_path("h", &source).map_err(|error| error.to_string())
        };

        let all = ["dir", "file", "socket", "missing"].map(at);
        let [dir, file, socket, missing] = &all;
        let device = &"/dev/null".to_owned();
        for (kind, good, bad) in [
            ("Directory", vec![dir], vec![file, socket, device, missing]),
            ("File", vec![file], vec![dir, socket, device, missing]),
            ("Socket", vec![socket], vec![dir, file, device, missing]),
            ("CharDevice", vec![device], vec![dir, file, socket, missing]),
            ("BlockDevice", vec![], vec![dir, file, socket, device, missing]),
            ("DirectoryOrCreate", vec![dir], vec![file, socket, device]),
            ("FileOrCreate", vec![file], vec![dir, socket, device]),
            ("", vec![dir, file, socket, device], vec![]),
        ] {
            for path in good {
                check(kind, path).unwrap_or_else(|error| panic!("{kind} {path}: {error}"));
            }
            for path in bad {
                let error = check(kind, path).expect_err(kind);
                assert!(error.contains("type check failed") && error.contains(path.as_str()), "{error}");
            }
        }

        check("DirectoryOrCreate", &format!("{missing}/a/b")).expect("made");
        check("FileOrCreate", &format!("{missing}/a/f")).expect("made");
        check("", &format!("{missing}/c")).expect("made");
        assert!(Path::new(&format!("{missing}/a/b")).is_dir() && Path::new(&format!("{missing}/c")).is_dir());
        assert!(Path::new(&format!("{missing}/a/f")).is_file());

        check("FileOrCreate", file).expect("there");
        assert_eq!(std::fs::read(file).expect("read"), b"kept");
    }

    /// A pod's data on disk survives a reboot, and then the agent prepares the pod's volumes again. That must not undo
    /// the application's changes.
    #[test]
    fn changes_that_a_container_made_to_its_volume_are_preserved() {
        use std::os::unix::fs::MetadataExt;
        let dir = tempfile::tempdir().expect("tempdir");
        let paths = Paths::new(dir.path(), dir.path()).pod(&Uid("u".into()));
        for group in [None, Some(4321)] {
            for medium in ["", "Memory"] {
                let mut pod = pod(medium, "");
                pod.spec_mut().security_context =
                    Some(PodSecurityContext { fs_group: group, ..PodSecurityContext::default() });
                let volume = paths.volume("v");
                let observed = || {
                    let meta = volume.metadata().expect("there");
                    (meta.uid(), meta.gid(), format!("{:o}", meta.mode() & 0o7777))
                };

                prepare_for(&pod, &paths, None).expect("prepare (needs root)");
                let mode = match (medium, group) {
                    ("Memory", Some(_)) => "3777",
                    ("Memory", None) => "1777",
                    (_, Some(_)) => "2777",
                    (_, None) => "777",
                };
                assert_eq!(
                    observed(),
                    (0, group.map_or(0, |group| u32::try_from(group).expect("an id")), mode.to_owned())
                );

                chown(&volume, Some(70), Some(71)).expect("chown");
                std::fs::set_permissions(&volume, Permissions::from_mode(0o700)).expect("chmod");
                prepare_for(&pod, &paths, None).expect("prepare again");
                assert_eq!(observed(), (70, 71, "700".to_owned()), "{medium:?} {group:?}");
                remove_pod_data(&paths).expect("remove");
            }
        }
    }

    #[test]
    fn a_missing_source_blocks_no_other_volume() {
        use minipod_proto::references::Reference;
        let dir = tempfile::tempdir().expect("tempdir");
        let paths = Paths::new(dir.path(), dir.path()).pod(&Uid("u".into()));
        let mut pod = Pod::default();
        pod.spec_mut().volumes = ["goes", "stays"]
            .map(|name| {
                let source = minipod_proto::v1::ConfigMapVolumeSource { name: name.into(), ..Default::default() };
                Volume { name: name.into(), config_map: Some(source), ..Volume::default() }
            })
            .into();

        let pod_context = |names: &[&str], value: &str| {
            let data = BTreeMap::from([("key".to_owned(), value.as_bytes().to_vec())]);
            let content = std::sync::Arc::new(crate::api::sources::Content { data, ..Default::default() });
            let sources =
                names.iter().map(|name| (Reference::ConfigMap((*name).to_owned()), content.clone())).collect();
            PodContext { sources, ..PodContext::default() }
        };

        let writing = Mutex::default();
        let images = BTreeMap::new();
        let before = pod_context(&["goes", "stays"], "old");
        prepare(
            &pod,
            &paths,
            &VolumeInputs {
                pod_context: &before,
                writing: &writing,
                claims: Path::new("/"),
                images: &images,
                external: &[],
                users: None,
            },
        )
        .expect("prepare (needs root)");

        let errors = refresh(&pod, &paths, &pod_context(&["stays"], "new"), (&writing, None));
        let observed: Vec<String> = errors.iter().map(|error| crate::report::chain(error)).collect();
        assert_eq!(observed, ["volume \"goes\": configmap \"goes\" not found"]);

        let read = |name: &str| std::fs::read_to_string(paths.volume(name).join("key")).expect("read");
        assert_eq!((read("goes").as_str(), read("stays").as_str()), ("old", "new"));
        remove_pod_data(&paths).expect("remove");
    }
}
