//! The directory of datastore snapshots. `NAME.db` and `NAME.db.keys` are the same files as those of `minictl store
//! snapshot`. A server with keys from flags writes `NAME.db.rotated-keys` instead of `NAME.db.keys`. `NAME.db.json` has
//! the metadata. It is written first and deleted last, so a crash leaves no orphaned files.

use std::{
    fs,
    io::{self, ErrorKind, Write as _},
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
};

use minipod_fs::{replace::sync_parent, reserve::Reserve};
use minipod_store::admin::verify_snapshot;
use serde::{Deserialize, Serialize};

use super::{
    content::sha256,
    keys::{ALL_KEYS, KeyFile, ROTATED_KEYS},
    policy::{self, Continuity, DiskSpace, Metadata, Position, Snapshot, Timing},
};

/// The temporary files (drafts). All attempts reuse them, so that crashes do not fill the disk.
const DRAFT: &str = "draft";
const SMALL_DRAFT: &str = "draft.keys";
pub(super) const METADATA: &str = ".json";
/// The directory with the space for the next snapshot's files, in case apps fill the disk.
const RESERVES: &str = ".reserve";
const SMALL_RESERVES: [&str; 2] = ["first", "second"];
const SMALL_FILE_BYTES: u64 = 64 << 10;
/// On a full disk, older automatic snapshots make room for the next one until this many are left.
const KEPT_ON_FULL_DISK: usize = 2;

/// The file `NAME.db.json`.
#[derive(Serialize, Deserialize)]
struct MetadataFile {
    #[serde(flatten)]
    metadata: Metadata,
    /// Earlier versions wrote none.
    checksum: Option<String>,
}

fn checksum(metadata: &Metadata) -> Option<String> {
    serde_json::to_vec(metadata).ok().map(|json| sha256(&json))
}

/// Parses `NAME.db.json`; `None` if it is damaged.
pub(super) fn parse_metadata(bytes: &[u8]) -> Option<Metadata> {
    let file: MetadataFile = serde_json::from_slice(bytes).ok()?;

    (file.checksum.is_none() || file.checksum == checksum(&file.metadata)).then_some(file.metadata)
}

/// The directory, which need not exist.
pub(crate) struct SnapshotDir(pub PathBuf);

impl SnapshotDir {
    /// The newest snapshot that a restore can use, and its revision. This reads whole files.
    pub fn newest_valid(&self) -> Option<(PathBuf, i64)> {
        let snapshots = self.list().ok()?;

        snapshots.iter().rev().find_map(|snapshot| Some((self.0.join(&snapshot.name), self.valid_revision(snapshot)?)))
    }

    fn valid_revision(&self, snapshot: &Snapshot) -> Option<i64> {
        let has_usable_keys = match (self.read_keys(&snapshot.name), &snapshot.metadata) {
            (Ok(keys), Some(metadata)) => sha256(&keys) == metadata.keys_digest,
            (Ok(_), None) => true,
            // Without the file, a restore keeps the keys of the data directory.
            (Err(error), _) => error.kind() == ErrorKind::NotFound,
        };

        let report = verify_snapshot(&self.0.join(&snapshot.name)).ok()?;
        (has_usable_keys && report.is_checked).then_some(report.revision)
    }

    /// The snapshots that an API server has saved here, oldest first.
    pub(super) fn list(&self) -> io::Result<Vec<Snapshot>> {
        let mut snapshots = Vec::new();
        for name in self.file_names()? {
            let metadata = self.read_metadata(&name);
            if metadata.is_some() || policy::is_scheduled_name(&name) {
                snapshots.push(self.describe(name, metadata)?);
            }
        }

        // Only the files of earlier versions lack a sequence number. Among them, a date in the future counts as oldest.
        let now = minipod_clock::now();
        snapshots.sort_by_cached_key(|snapshot| (snapshot.sequence(), snapshot.modified <= now, snapshot.name.clone()));
        Ok(snapshots)
    }

    /// Lists the snapshots, and compares the datastore with the newest. A rollback is recorded on disk, because the
    /// revision will catch up.
    pub(super) fn compare_with(&self, now: &Position) -> io::Result<(Vec<Snapshot>, Continuity)> {
        let snapshots = self.list()?;
        let newest =
            snapshots.last().and_then(|newest| newest.metadata.clone().or_else(|| self.infer(&newest.name, now)));
        let Some(newest) = newest else { return Ok((snapshots, Continuity::Continues)) };

        let continuity = policy::continuity(&newest, now);
        if continuity == Continuity::WentBack && !newest.is_ahead {
            self.write_metadata(&Metadata { is_ahead: true, ..newest })?;
        }

        Ok((snapshots, continuity))
    }

    /// Replaces damaged metadata with what the snapshot itself shows. The snapshot then counts as the oldest.
    pub(super) fn rebuild_metadata(&self, name: &str, now: &Position) -> io::Result<()> {
        let metadata = self.infer(name, now).ok_or_else(|| io::Error::other(format!("{name} is damaged too")))?;

        self.write_metadata(&metadata)
    }

    /// The metadata for a snapshot that has none, as in earlier versions. Only its revision is known.
    fn infer(&self, name: &str, now: &Position) -> Option<Metadata> {
        let revision = verify_snapshot(&self.0.join(name)).ok()?.revision;
        let keys = self.read_keys(name).unwrap_or_default();

        Some(Metadata {
            name: name.to_owned(),
            position: Position { revision, ..now.clone() },
            keys_digest: sha256(&keys),
            ..Metadata::default()
        })
    }

    /// Creates the directory, and returns the path for the download.
    pub(super) fn prepare_draft(&self) -> io::Result<PathBuf> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.0)?;

        let draft = self.0.join(DRAFT);
        remove_if_present(&draft)?;
        Ok(draft)
    }

    fn reserve(&self, name: &str) -> Reserve {
        Reserve(self.0.join(RESERVES).join(name))
    }

    /// The reserve for the download, and its size.
    #[expect(clippy::unnecessary_wraps, reason = "it runs like the other file operations")]
    pub(super) fn reserve_for_draft(&self) -> io::Result<(Reserve, u64)> {
        let reserve = self.reserve(DRAFT);
        let bytes = reserve.bytes();
        Ok((reserve, bytes))
    }

    /// Sets space aside for the next snapshot, as far as the disk allows.
    pub(super) fn reserve_for_next(&self) -> io::Result<()> {
        let snapshots = self.list()?;
        let Some(newest) = snapshots.last() else { return Ok(()) };
        let _ = fs::DirBuilder::new().mode(0o700).create(self.0.join(RESERVES));

        let bytes = newest.bytes.saturating_add(newest.bytes / 4).saturating_add(SMALL_FILE_BYTES);
        let fill = || {
            let has_small_ones = SMALL_RESERVES.map(|name| self.reserve(name).fill(SMALL_FILE_BYTES)) == [true; 2];
            self.reserve(DRAFT).fill(bytes) && has_small_ones
        };
        if fill() || self.space()?.free_bytes >= bytes {
            return Ok(());
        }

        let own = snapshots.iter().filter(|old| old.is_automatic() && old.cluster() == newest.cluster());
        if let Some(oldest) = own.rev().skip(KEPT_ON_FULL_DISK).last() {
            self.remove(&oldest.name)?;
            fill();
        }
        Ok(())
    }

    /// Turns the completed download into a snapshot.
    pub(super) fn commit_draft(&self, metadata: Metadata, keys: &KeyFile) -> io::Result<Snapshot> {
        let file = self.0.join(&metadata.name);
        if file.exists() {
            return Err(io::Error::other(format!("{} exists already", metadata.name)));
        }

        self.write_metadata(&metadata)?;
        self.write_private(&self.beside(&metadata.name, keys.suffix), keys.text.as_bytes())?;
        fs::rename(self.0.join(DRAFT), &file)?;
        sync_parent(&file)?;

        self.describe(metadata.name.clone(), Some(metadata))
    }

    /// Deletes the snapshots beyond the limits, and any files left over from a crash.
    pub(super) fn rotate(&self, timing: Timing, keep: usize) -> io::Result<()> {
        let snapshots = self.list()?;
        for old in policy::expired(&snapshots, timing, keep, self.space()?) {
            self.remove(&old.name)?;
        }

        let cluster = snapshots.last().and_then(Snapshot::cluster);
        for file in self.file_names()? {
            if let Some(name) = file.strip_suffix(METADATA)
                && let Some(metadata) = self.read_metadata(name)
                && cluster == Some(metadata.position.cluster.as_str())
                && !self.0.join(name).try_exists()?
            {
                self.remove(name)?;
            }
        }

        Ok(())
    }

    pub(super) fn remove(&self, name: &str) -> io::Result<()> {
        ["", ALL_KEYS, ROTATED_KEYS, METADATA]
            .into_iter()
            .try_for_each(|suffix| remove_if_present(&self.beside(name, suffix)))
    }

    pub(super) fn space(&self) -> io::Result<DiskSpace> {
        let disk = nix::sys::statvfs::statvfs(&self.0)?;

        Ok(DiskSpace {
            total_bytes: disk.blocks().saturating_mul(disk.fragment_size()),
            free_bytes: disk.blocks_available().saturating_mul(disk.fragment_size()),
        })
    }

    /// The names of the regular files.
    pub(super) fn file_names(&self) -> io::Result<Vec<String>> {
        let entries = match fs::read_dir(&self.0) {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
                return Ok(Vec::new());
            }
            entries => entries?,
        };

        let mut names = Vec::new();
        for entry in entries {
            let entry = entry?;
            if entry.file_type()?.is_file() {
                names.extend(entry.file_name().into_string().ok());
            }
        }

        Ok(names)
    }

    fn describe(&self, name: String, metadata: Option<Metadata>) -> io::Result<Snapshot> {
        let file = fs::metadata(self.0.join(&name))?;

        Ok(Snapshot { name, bytes: file.len(), modified: file.modified()?, metadata })
    }

    fn read_keys(&self, name: &str) -> io::Result<Vec<u8>> {
        match fs::read(self.beside(name, ALL_KEYS)) {
            Err(error) if error.kind() == ErrorKind::NotFound => fs::read(self.beside(name, ROTATED_KEYS)),
            result => result,
        }
    }

    fn read_metadata(&self, name: &str) -> Option<Metadata> {
        let bytes = fs::read(self.beside(name, METADATA)).ok()?;

        parse_metadata(&bytes).filter(|metadata| metadata.name == name)
    }

    fn write_metadata(&self, metadata: &Metadata) -> io::Result<()> {
        let file = MetadataFile { metadata: metadata.clone(), checksum: checksum(metadata) };

        self.write_private(&self.beside(&metadata.name, METADATA), &serde_json::to_vec(&file)?)
    }

    fn write_private(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let draft = self.0.join(SMALL_DRAFT);
        let [first, second] = SMALL_RESERVES.map(|name| self.reserve(name));
        remove_if_present(&draft)?;

        let mut file = if first.bytes() > 0 { first } else { second }.create(&draft)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        fs::rename(&draft, path)?;
        sync_parent(path)
    }

    pub(super) fn beside(&self, name: &str, suffix: &str) -> PathBuf {
        self.0.join(format!("{name}{suffix}"))
    }
}

fn remove_if_present(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
