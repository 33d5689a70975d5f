//! Keeps [deleted volumes](minipod_proto::deleted_volumes) until they expire, or until the disk needs their space.
//!
//! ```text
//! claims/.deleted-NAMESPACE_NAME_ID    the directory, or its link into a btrfs image
//! claims/.records/ID.deleted           its record
//! claims/.records/UID.secrets          the Secrets of a volume's pod, see `secrets.rs`
//! claims/.records/ID.replaced          how long replaced paths stay in a volume, see `replaced_paths.rs`
//! ```
//!
//! The record is written before the directory is renamed. A directory without a readable record is kept for the whole
//! period. All functions block.

mod janitor;
mod replaced_paths;
pub mod secrets;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use minipod_component_base::lock;
use minipod_fs::replace::{Fsync, ReadableBy, replace};
use minipod_fs::{FileError, file_error, ignore_absence};
use minipod_proto::deleted_volumes::DeletedVolume;
use minipod_proto::volume_data::split_copy_id;
use minipod_proto::volume_work::disk_file_bytes;

pub use self::janitor::Janitor;
use crate::node::machine::FileSystem;
use crate::node::pressure::disk_usage::measure;
use crate::volumes::claims::{self, rename_new};
use crate::volumes::disk::BtrfsDisk;

/// Begins the directory name of a deleted volume.
pub const PREFIX: &str = ".deleted-";
const RECORDS: &str = ".records";
const RECORD_EXTENSION: &str = "deleted";

/// Held while a volume enters or leaves the trash, or its record changes. It is not held while files are deleted.
static CHANGING: Mutex<()> = Mutex::new(());
/// A message for each volume that was erased early, until the [`Janitor`] reports it.
static UNREPORTED: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// A deleted volume on this node.
#[derive(Debug, Clone)]
pub struct TrashEntry {
    /// The directory or link.
    pub path: PathBuf,
    namespace: String,
    name: String,
    id: String,
    /// Its record.
    pub record: DeletedVolume,
}

impl TrashEntry {
    /// `None` if `path` is not named like a deleted volume.
    #[must_use]
    pub fn at(path: &Path) -> Option<TrashEntry> {
        let (namespace, rest) = path.file_name()?.to_str()?.strip_prefix(PREFIX)?.split_once('_')?;
        let (name, id) = rest.split_once('_')?;
        claims::file_name(namespace, name, id)?;

        let stored = std::fs::read(record_path(path.parent()?, id)).unwrap_or_default();
        Some(TrashEntry {
            path: path.to_owned(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            id: id.to_owned(),
            record: DeletedVolume::from_json(&stored).unwrap_or_else(DeletedVolume::unknown),
        })
    }

    fn claims(&self) -> &Path {
        self.path.parent().unwrap_or(&self.path)
    }

    fn exists(&self) -> bool {
        self.path.symlink_metadata().is_ok()
    }

    /// Changes the stored record, unless the volume has left the trash.
    fn update(&mut self, change: impl FnOnce(&mut DeletedVolume)) {
        let _guard = lock(&CHANGING);
        if let Some(stored) = TrashEntry::at(&self.path).filter(TrashEntry::exists) {
            self.record = stored.record;
            change(&mut self.record);
            write_record(self.claims(), &self.id, &self.record);
        }
    }

    /// The space that the volume takes. The first call walks its files.
    fn measure(&mut self) -> u64 {
        if self.record.bytes.is_none() {
            let disk = BtrfsDisk::of_directory(&self.path);
            let bytes = disk.map_or_else(|| measure(&self.path).bytes, |disk| disk.file_bytes());
            self.update(|record| record.bytes = Some(bytes));
        }

        self.record.bytes.unwrap_or(0)
    }

    /// Deletes the volume for good, and returns when its space is free.
    ///
    /// # Errors
    /// When it cannot be renamed, or its btrfs image cannot be deleted.
    pub fn erase(&self) -> Result<(), FileError> {
        if let Some(dir) = self.put_aside()? {
            claims::delete_renamed(&dir);
        }
        Ok(())
    }

    /// As [`Self::erase`], but deletes the files in the background.
    ///
    /// # Errors
    /// The same.
    pub fn discard(&self) -> Result<(), FileError> {
        if let Some(dir) = self.put_aside()? {
            std::thread::spawn(move || claims::delete_renamed(&dir));
        }
        Ok(())
    }

    fn put_aside(&self) -> Result<Option<PathBuf>, FileError> {
        let _guard = lock(&CHANGING);
        let disk = BtrfsDisk::of_directory(&self.path);
        let renamed = claims::put_aside(&self.path)?;

        if let Some(disk) = disk.filter(|disk| links_to(self.claims(), disk).is_empty()) {
            disk.delete()?;
        }
        self.remove_record()?;
        Ok(renamed)
    }

    fn remove_record(&self) -> Result<(), FileError> {
        let record = record_path(self.claims(), &self.id);
        ignore_absence(std::fs::remove_file(&record)).map_err(file_error("remove", &record))
    }

    /// Takes the volume out of the trash. It becomes the directory `to`, the copy `id` of a PersistentVolumeClaim.
    ///
    /// # Errors
    /// When it was erased meanwhile, or `to` exists.
    pub fn take(&self, to: &Path, id: &str) -> Result<(), FileError> {
        let _guard = lock(&CHANGING);
        let is_foreign = |disk: &BtrfsDisk| split_copy_id(disk.id()).0 != split_copy_id(id).0;

        match BtrfsDisk::of_directory(&self.path).filter(is_foreign) {
            Some(disk) => self.take_disk(&disk, &BtrfsDisk::at(self.claims(), id), to)?,
            None => rename_new(&self.path, to)?,
        }
        self.remove_record()
    }

    /// An image is deleted with the claim whose uid is in its name. After a crash, one of the two links is valid.
    fn take_disk(&self, disk: &BtrfsDisk, renamed: &BtrfsDisk, to: &Path) -> Result<(), FileError> {
        let link_like = |old: &Path, new: &Path| {
            let subvolume = old.read_link().map_err(file_error("read the link", old))?;
            let subvolume = subvolume.file_name().unwrap_or_default().to_string_lossy().into_owned();
            claims::replace_link(new, &renamed.link_target(&subvolume))
        };

        link_like(&self.path, to)?;
        disk.rename(renamed)?;
        std::fs::remove_file(&self.path).map_err(file_error("remove", &self.path))?;

        // A promotion leaves two subvolumes in one image.
        links_to(self.claims(), disk).iter().try_for_each(|other| link_like(other, other))
    }
}

fn record_path(claims: &Path, id: &str) -> PathBuf {
    claims.join(RECORDS).join(format!("{id}.{RECORD_EXTENSION}"))
}

fn write_file(path: &Path, content: &[u8]) -> std::io::Result<()> {
    std::fs::create_dir_all(path.parent().unwrap_or(path))?;
    replace(path, &path.with_added_extension("new"), content, ReadableBy::Owner, Fsync::ContentAndName)
}

/// A full disk must not block the deletion of a claim, so a failure is only logged.
fn write_record(claims: &Path, id: &str, record: &DeletedVolume) {
    if let Err(error) = write_file(&record_path(claims, id), &record.to_json()) {
        tracing::warn!(id, %error, "the record of a deleted volume is not saved");
    }
}

fn paths_in(dir: &Path) -> impl Iterator<Item = PathBuf> {
    std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
}

fn links_to(claims: &Path, disk: &BtrfsDisk) -> Vec<PathBuf> {
    paths_in(claims).filter(|path| BtrfsDisk::of_directory(path).as_ref() == Some(disk)).collect()
}

/// Moves `dir` to the trash, unless it is missing or empty. `file_name` is its name as a claim's directory. Returns
/// whether it was moved.
///
/// # Errors
/// When it cannot be renamed.
pub fn keep(dir: &Path, file_name: &str, record: &DeletedVolume) -> Result<bool, FileError> {
    let is_empty = std::fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_none());
    let entry = TrashEntry::at(&dir.with_file_name(format!("{PREFIX}{file_name}")));
    let Some(mut entry) = entry.filter(|_| !is_empty && dir.symlink_metadata().is_ok()) else { return Ok(false) };

    // A restored datastore can repeat an id.
    if entry.exists() {
        entry.discard()?;
    }

    let guard = lock(&CHANGING);
    let secrets = secrets::read(entry.claims(), split_copy_id(&entry.id).0);
    write_record(entry.claims(), &entry.id, &DeletedVolume { secrets, ..record.clone() });
    rename_new(dir, &entry.path)?;
    drop(guard);

    tracing::info!(path = %entry.path.display(), hours = record.remaining_hours, "a deleted volume is kept");
    std::thread::spawn(move || entry.measure());
    Ok(true)
}

/// All deleted volumes in the directory `claims`.
#[must_use]
pub fn entries(claims: &Path) -> Vec<TrashEntry> {
    paths_in(claims).filter_map(|path| TrashEntry::at(&path)).collect()
}

/// The space that the deleted volumes would give up to other data, as far as they are measured.
#[must_use]
pub fn reclaimable_bytes(claims: &Path) -> u64 {
    entries(claims).iter().filter_map(|entry| entry.record.bytes).sum()
}

/// Subtracts an hour from each retention, and erases the volumes that have expired.
fn count_down(claims: &Path) {
    for mut entry in entries(claims) {
        entry.measure();
        entry.update(|record| record.remaining_hours = record.remaining_hours.saturating_sub(1));

        if entry.record.remaining_hours == 0 {
            tracing::info!(path = %entry.path.display(), "a deleted volume has expired");
            erase_or_warn(&entry);
        }
    }

    replaced_paths::count_down(claims);
    remove_stale_records(claims);
}

/// Removes the records of the uids that have no directory on this node.
fn remove_stale_records(claims: &Path) {
    let _guard = lock(&CHANGING);
    let uid_of = |path: PathBuf| Some(split_copy_id(path.file_name()?.to_str()?.rsplit_once('_')?.1).0.to_owned());
    let present: std::collections::HashSet<String> = paths_in(claims).filter_map(uid_of).collect();

    for record in paths_in(&claims.join(RECORDS)) {
        let id = record.file_stem().unwrap_or_default().to_string_lossy();
        if !present.contains(split_copy_id(&id).0) {
            let _ = std::fs::remove_file(&record);
        }
    }
}

fn erase_or_warn(entry: &TrashEntry) -> bool {
    let erased = entry.erase();
    if let Err(error) = &erased {
        tracing::warn!(path = %entry.path.display(), error = crate::report::chain(error), "a deleted volume stays");
    }
    erased.is_ok()
}

/// The position of the volume to erase next: the oldest one of the namespace that keeps the most.
fn next_to_erase(entries: &[TrashEntry]) -> Option<usize> {
    let mut kept_bytes: BTreeMap<&str, u64> = BTreeMap::new();
    for entry in entries {
        *kept_bytes.entry(&entry.namespace).or_default() += entry.record.bytes.unwrap_or(0);
    }

    let (largest, _) = kept_bytes.into_iter().max_by_key(|(_, bytes)| *bytes)?;
    let candidates = entries.iter().enumerate().filter(|(_, entry)| entry.namespace == largest);
    let oldest = candidates.min_by_key(|(_, entry)| (entry.record.remaining_hours, entry.record.deleted_at_seconds));
    oldest.map(|(position, _)| position)
}

/// Erases volumes before they expire, for as long as the disk is short.
fn erase_while(claims: &Path, is_short: impl Fn() -> bool) {
    let mut entries = entries(claims);
    for entry in &mut entries {
        entry.measure();
    }

    while is_short()
        && let Some(position) = next_to_erase(&entries)
    {
        let entry = entries.swap_remove(position);
        if entry.exists() && erase_or_warn(&entry) {
            let TrashEntry { namespace, name, record, .. } = entry;
            let mebibytes = record.bytes.unwrap_or(0).div_ceil(1 << 20);
            lock(&UNREPORTED).push(format!(
                "the disk is short, so the node has erased the deleted volume {namespace}/{name} ({mebibytes} MiB) early"
            ));
        }
    }
}

/// Makes room for the btrfs image of a claim of this size, whose space is reserved at once. The image has
/// `present_bytes` already.
pub fn make_room_for_disk(claims: &Path, claim_bytes: u64, present_bytes: u64) {
    make_room(claims, disk_file_bytes(claim_bytes).saturating_sub(present_bytes));
}

/// Erases deleted volumes until `bytes` are free. Erases nothing if all of them would not suffice.
fn make_room(claims: &Path, bytes: u64) {
    let free_bytes = || FileSystem::of(claims).map_or(u64::MAX, |disk| disk.available_bytes);
    if bytes > 0 && free_bytes() < bytes && free_bytes().saturating_add(reclaimable_bytes(claims)) >= bytes {
        erase_while(claims, || free_bytes() < bytes);
    }
}
