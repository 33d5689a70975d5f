//! The protocol for volume data operations (move, replicate, back up, restore) between the API server and a node agent.
//!
//! Each operation ([`Work`]) uses its own tunnel, a gRPC stream. Commands from the API server ([`Order`]) and the
//! agent's [`Report`]s are JSON in `volumeWork` frames. Volume data travels in `data` frames, which the API server
//! forwards between nodes. A PVC's data is a directory on a node. Its *epoch* is a generation number that each move,
//! promotion or restore increments. *Sealing* turns a finished copy into the directory for an epoch. A *standby copy*
//! is an asynchronous replica on a second node, and a PVC that has one is stored on its own *disk*, a btrfs image file.
#![allow(missing_docs, reason = "the variants describe their fields")]

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    Resource,
    annotation_record::RecordError,
    deleted_volumes::DeletedVolume,
    host_paths::HostPaths,
    v1::PersistentVolumeClaim,
    volume_data::{Role, copy_id},
};

/// Maximum size of a `data` frame. Large frames cost less CPU time.
pub const FRAME_BYTES: usize = 256 << 10;

/// In every release, the error of a backup that exceeds its maximum pod freeze time contains this text.
pub const PAUSE_EXCEEDED: &str = "the pods would be frozen for more than";

/// One copy of a PVC's data.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CopyName {
    pub namespace: String,
    pub name: String,
    pub uid: String,
    pub epoch: u64,
    /// The enforced size of a PVC with a standby copy; `None` for a plain directory.
    pub disk_bytes: Option<u64>,
}

impl CopyName {
    /// The PVC's current directory.
    ///
    /// # Errors
    /// If the record is unreadable.
    pub fn of(claim: &PersistentVolumeClaim) -> Result<CopyName, RecordError> {
        let data = claim.data()?;
        Ok(CopyName {
            namespace: claim.namespace().to_owned(),
            name: claim.name().to_owned(),
            uid: claim.uid().to_owned(),
            epoch: data.epoch,
            disk_bytes: data.standby_policy().map(|_| claim.new_disk_bytes()).transpose()?,
        })
    }

    /// The same PVC in another epoch.
    #[must_use]
    pub fn at(&self, epoch: u64) -> CopyName {
        CopyName { epoch, ..self.clone() }
    }

    pub fn id(&self) -> String {
        copy_id(&self.uid, self.epoch)
    }
}

/// A password, which is redacted in logs.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Password(pub String);

impl std::fmt::Debug for Password {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Password")
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Work {
    /// Reports [`Report::Inspected`]. The agent measures each PVC for at most `measure_ms`; 0 measures nothing.
    Inspect { claims: Vec<CopyName>, measure_ms: u64 },
    /// Sends a directory, in one pass for each [`Order::Pass`]. Each ends with [`Report::Passed`].
    Send { claim: CopyName },
    /// Receives the passes into the node's partial copy. [`Order::Seal`] comes before the last pass.
    Receive { claim: CopyName },
    /// As `Receive`, into a new disk of `disk_bytes`: for a PVC with a standby copy whose node cannot take snapshots.
    ReceiveIntoDisk { claim: CopyName },
    /// Snapshots the disks at the same instant, and reports the snapshot number in [`Report::Snapshots`]. Keeps only
    /// two earlier snapshots: the newest, and the one that the API server has `recorded`.
    Snapshot { claims: Vec<CopyName>, recorded: u64 },
    /// Sends a snapshot as a delta against the newest of `bases` that this node also has.
    SendSnapshot { claim: CopyName, snapshot: u64, bases: Vec<u64> },
    /// Lists the node's snapshots in [`Report::Snapshots`], then receives a new one until [`Order::EndOfData`]. Keeps
    /// only two earlier snapshots: the newest and the `recorded` one.
    ReceiveSnapshot { claim: CopyName, snapshot: u64, recorded: u64 },
    /// Turns a snapshot of the standby copy into the directory for `next_epoch`. Reports [`Report::Sealed`].
    Promote { claim: CopyName, snapshot: u64, next_epoch: u64 },
    /// Writes a point-in-time backup of the PVCs to the repository at the other end of the tunnel. Reports
    /// [`Report::Saved`]. If it `is_synchronized` with other nodes, it first reports [`Report::Prepared`] and waits for
    /// [`Order::Freeze`], and then reports [`Report::Frozen`] and waits for [`Order::Thaw`].
    Backup {
        claims: Vec<BackupSource>,
        backup: String,
        password: Password,
        max_pause_ms: u64,
        #[serde(default)]
        is_synchronized: bool,
    },
    /// Restores the PVC `source` of a snapshot into the node's partial copy. Reports [`Report::Passed`], and waits for
    /// [`Order::Seal`].
    Restore { claim: CopyName, snapshot: String, source: String, password: Password },
    /// Reports [`Report::Passed`] if a directory exists, and then serves its files as a backup destination.
    ServeDirectory { path: String },
    /// Reports [`Report::FileSystem`] for the directory of a backup destination.
    DescribeDirectory { path: String },
    /// Renames a directory that is no longer the PVC's, and reports its new path in [`Report::Sealed`].
    Retire { claim: CopyName },
    /// Deletes a copy that no pod mounts. `present_epoch` is the PVC's current epoch, or `None` if the PVC is deleted.
    /// With `keep`, the copy becomes a deleted volume instead.
    Remove { claim: CopyName, role: Role, present_epoch: Option<u64>, keep: Option<DeletedVolume> },
    /// Turns the deleted volume at `path` into a replaced copy with the name `claim`. Reports [`Report::Sealed`].
    Recover { claim: CopyName, path: String },
    /// Expands the PVC's disk to its `disk_bytes`.
    Grow { claim: CopyName },
    /// Finds a replaced copy, which has one of these epochs, and makes it the directory of `next_epoch`. Without
    /// `next_epoch` it renames nothing. Reports [`Report::Sealed`].
    Revive { claim: CopyName, epochs: Vec<u64>, next_epoch: Option<u64> },
    /// Finds or pulls an image as pod startup would. FAILED_PRECONDITION says why the pod could not get it.
    ProvideImage(WantedImage),
    /// Syncs the PVC's disk, compares the volume with its recorded snapshot, and reports [`Report::Compared`]. If they
    /// are equal, older snapshots are deleted.
    CompareSnapshot { claim: CopyName, snapshot: u64 },
    /// Reports [`Report::Standby`]. `current_at_ms` is a time at which the volume was equal to the recorded `snapshot`:
    /// the agent keeps it in memory, and deletes older snapshots. Without that time it changes nothing.
    CheckStandby { claim: CopyName, snapshot: u64, current_at_ms: Option<i64> },
    /// Reads the whole standby copy from the node's disk, verifies its checksums, and reports [`Report::Verified`].
    VerifyStandby { claim: CopyName },
    /// Reports [`Report::Health`] for the disk with the PVC's directory or its standby copy, without reading it.
    CheckHealth { claim: CopyName },
    /// Work on directories of the machine, see [`crate::host_paths`].
    HostPaths(HostPathWork),
}

/// An operation on files and directories of the node, see [`crate::host_paths`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HostPathWork {
    /// Reports in [`Report::Located`] whether the path leads to this inode.
    Locate { path: String, device: u64, inode: u64 },
    /// Checks that the paths can be saved, and measures them for at most `measure_ms`. Reports [`Report::Inspected`].
    Inspect { claim: CopyName, paths: HostPaths, measure_ms: u64 },
    /// As [`Work::Restore`], but stages the content beside the paths. They change only once the PVC refers to the
    /// sealed epoch: with `Finish`, or before a pod uses that epoch. `needed_bytes` is 0 if the size is not known.
    Restore {
        claim: CopyName,
        paths: HostPaths,
        snapshot: String,
        source: String,
        password: Password,
        needed_bytes: u64,
        /// Whether only missing and empty paths get the backup's content.
        #[serde(default)]
        keeps_files: bool,
    },
    /// Makes `next_epoch` bring back what the restore of the PVC's present epoch has replaced. Without `next_epoch` it
    /// only checks that this content exists.
    Undo { claim: CopyName, next_epoch: Option<u64> },
    /// Completes the restore or undo of the PVC's present epoch, if any. Reports [`Report::Replaced`].
    Finish { claim: CopyName },
    /// A step of a move that copies host paths.
    Move { claim: CopyName, step: PathMoveWork },
    /// Stages one path of a backup, and reports [`Report::Passed`]. See [`PartPlacement`] for the rest.
    RestorePart(PartRestore),
    /// Brings back what the last `RestorePart` has replaced, once for each request `by`. Without `by` it only checks
    /// that this content exists.
    UndoPart { claim: CopyName, by: Option<String> },
}

/// The restore of one file or directory into a PVC that keeps its epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartRestore {
    pub claim: CopyName,
    /// The root of the host paths that the PVC stands for. `None` for its own directory.
    pub host_root: Option<String>,
    /// The path below that root, and below the snapshot's.
    pub entry: String,
    pub placement: PartPlacement,
    pub snapshot: String,
    /// The name of the PVC that was backed up.
    pub source: String,
    pub password: Password,
    /// The space that the whole snapshot needs, if it is known.
    pub whole_bytes: Option<u64>,
}

/// Where a [`PartRestore`] puts its content.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PartPlacement {
    /// In place of the entry, once for each request `by`. The agent waits for [`Order::Seal`], exchanges the two, and
    /// reports [`Report::Sealed`].
    Replace { by: String },
    /// At the entry if that is missing, and otherwise at its sibling `beside`. Reports [`Report::Replaced`].
    Add { beside: String },
}

/// A step of a move that copies host paths. The target stages them like a restore, in the journal of the moving PVC
/// that the steps name, the *carrier*. All paths are absolute.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PathMoveWork {
    /// Creates the directory of a PVC that stands for host paths, which no pod may have needed so far.
    ProvideDirectory,
    /// Reports [`Report::Surveyed`]. The source measures the paths for at most `measure_ms`.
    Survey { paths: Vec<String>, is_source: bool, measure_ms: u64 },
    /// Reads all files of a path, and reports [`Report::Digest`].
    Digest { path: String },
    /// Prepares the target for these paths of the source. `companions` has the uids of the other moving PVCs.
    Stage { companions: Vec<String>, paths: Vec<SurveyedPath> },
    /// As [`Work::Send`].
    Send { path: String },
    /// As [`Work::Receive`], into the staged place of the path.
    Receive { path: String, kind: PathKind },
    /// Ties the staged paths to `epoch`. They take their places once the PVCs refer to it.
    Seal { epoch: u64 },
}

/// What a node has at a host path.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SurveyedPath {
    pub path: String,
    pub kind: PathKind,
    /// False for a missing path, an empty file, and a tree of empty directories.
    pub has_files: bool,
    /// Equal on two nodes only if they run on one machine, and see the same inode.
    pub identity: String,
    pub bytes: u64,
    /// The directories above the path, from its parent up to the last one before `/`.
    pub parents: Vec<Ownership>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum PathKind {
    #[default]
    Missing,
    Directory,
    File,
    /// A socket, a device or a named pipe.
    Special,
}

/// The owner and the permissions of a directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ownership {
    pub uid: u32,
    pub gid: u32,
    pub mode: u32,
}

/// An image that a pod will need.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WantedImage {
    pub reference: String,
    /// The `imagePullPolicy`.
    pub policy: String,
    /// The data of the pod's pull secrets.
    pub secrets: Vec<BTreeMap<String, Password>>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupSource {
    pub claim: CopyName,
    /// The PVC's snapshot in an earlier backup, whose unchanged files need not be read.
    pub parent: Option<String>,
    /// Path patterns to exclude from the backup.
    pub exclude: Vec<String>,
    /// The paths to save in place of the PVC's directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host_paths: Option<HostPaths>,
}

/// A command from the API server during an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Order {
    /// Before the last pass the agent checks that no pod uses the PVC.
    Pass {
        is_last: bool,
    },
    /// The complete copy becomes the directory of this epoch. The agent then reports [`Report::Sealed`].
    Seal {
        epoch: u64,
    },
    EndOfData,
    /// All nodes of a backup have finished their first pass.
    Freeze,
    /// All nodes of a backup have frozen their pods.
    Thaw,
}

/// A message from the agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Report {
    Inspected(Inspection),
    /// Bytes completed in the current pass.
    Progress {
        bytes: u64,
    },
    Passed {
        sent_bytes: u64,
    },
    Sealed {
        path: String,
    },
    Snapshots(Vec<u64>),
    /// A backup has saved what it can while the pods run.
    Prepared,
    /// No pod can write to the volumes of a backup.
    Frozen,
    /// The backup contains every write before `time_ms`. The snapshots are in the order of the operation's PVCs.
    Saved {
        time_ms: i64,
        snapshots: Vec<SavedClaim>,
    },
    /// A restore has found corruption in the repository, and its error follows. `part` is the first byte of the corrupt
    /// restic pack's id, if a pack is the cause.
    Damaged {
        part: Option<u8>,
    },
    Compared {
        is_unchanged: bool,
    },
    Standby(StandbyState),
    Verified {
        is_intact: bool,
    },
    /// `None` if the agent has not verified the disk since it started.
    Health(Option<DiskHealth>),
    /// Before the first [`Report::Passed`]: the sender can read the volume only as it was at `time_ms`.
    OlderData {
        time_ms: i64,
    },
    /// The type of a mounted file system, such as `ext4` or `nfs4`.
    FileSystem {
        kind: String,
    },
    Located {
        is_same_file: bool,
    },
    /// In the order of the request's paths.
    Surveyed(Vec<SurveyedPath>),
    /// A hash of the names, owners, modes and content of a tree.
    Digest(String),
    /// Host paths have their restored content. The `kept_in` directories have what it has replaced.
    Replaced {
        paths: Vec<String>,
        kept_in: Vec<String>,
        /// The paths that were left alone, because they have files.
        #[serde(default)]
        untouched: Vec<String>,
    },
}

/// The result of reading a whole disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DiskHealth {
    Intact {
        verified_at_ms: i64,
    },
    /// `message` names the image file, and what is wrong with it.
    Damaged {
        message: String,
    },
}

/// What a node knows about its standby copy of a PVC.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StandbyState {
    /// The complete snapshots, in ascending order.
    pub snapshots: Vec<u64>,
    /// The latest timestamp that [`Work::CheckStandby`] has supplied for the requested snapshot since the agent
    /// started.
    pub current_at_ms: Option<i64>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Inspection {
    /// Free space on the file system that holds the PVCs.
    pub free_bytes: u64,
    /// Why the node cannot host PVCs with a standby copy.
    pub why_no_disks: Option<String>,
    /// In the order of the operation's PVCs.
    pub claims: Vec<InspectedClaim>,
    /// The newest complete snapshot common to the node's standby copies of all these PVCs.
    pub newest_snapshot: Option<u64>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct InspectedClaim {
    pub exists: bool,
    /// Whether a pod that has not terminated uses the directory.
    pub is_used: bool,
    /// The data size. If the directory does not exist, the size of the node's partial copy or standby disk.
    pub bytes: u64,
    pub files: u64,
    /// Whether the measurement has seen all files.
    pub is_complete: bool,
    /// The limit that the PVC's disk enforces; `bytes` is then the usage counted against it.
    pub limit_bytes: Option<u64>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SavedClaim {
    pub snapshot: String,
    pub bytes: u64,
    pub files: u64,
    /// The space that a restore needs, excluding sparse holes and counting hard links once.
    pub disk_bytes: Option<u64>,
    /// Those of [`BackupSource::host_paths`] that existed, and are saved.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host_paths: Option<HostPaths>,
    /// The size of the files in each of these paths.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub entry_bytes: Vec<u64>,
}

/// The image file size for a PVC with a standby copy. A snapshot can double the space used, and btrfs needs more for
/// its metadata.
pub fn disk_file_bytes(claim_bytes: u64) -> u64 {
    claim_bytes.saturating_mul(2).saturating_add(256 << 20)
}

pub fn encode(message: &impl Serialize) -> Bytes {
    serde_json::to_vec(message).unwrap_or_default().into()
}

/// # Errors
/// The peer runs a newer release.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, tonic::Status> {
    let unknown = |_| tonic::Status::unimplemented("unknown message about a volume's data: upgrade servers and agents");
    serde_json::from_slice(bytes).map_err(unknown)
}
