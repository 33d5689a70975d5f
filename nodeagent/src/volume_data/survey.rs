//! Finds every copy of volume data on this node, whether or not a PVC still owns it. Only the
//! API server can tell that. `copies.rs` and `volumes/disk.rs` describe the file names.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use minipod_fs::{FileError, file_error};
use minipod_proto::v1::{VolumeDirectory, volume_directory::Form};
use minipod_proto::volume_data::split_copy_id;
use minipod_proto::volume_work::CopyName;
use tonic::Status;

use super::channel::failed;
use super::copies::FORMER_PREFIX;
use super::{ClaimData, standby};
use crate::manifest::Uid;
use crate::volumes::claims::{self, LIVE};
use crate::volumes::disk::BtrfsDisk;
use crate::volumes::trash::{self, TrashEntry};

/// The time for measuring, which all directories of a request share.
const MEASURE_LIMIT: Duration = Duration::from_secs(15);

/// A directory or a btrfs image with the data of a PVC.
#[derive(Debug)]
pub(super) struct FoundCopy {
    /// The directory, the link into an image, or the image file.
    pub path: PathBuf,
    form: Form,
    name: CopyName,
    /// `Some` if `path` is an image file.
    disk: Option<BtrfsDisk>,
}

impl FoundCopy {
    /// The real directory with the files. `None` if an image is not mounted, or has no complete content.
    pub fn content(&self) -> Option<PathBuf> {
        let dir = match &self.disk {
            Some(disk) => disk.top.join(newest_subvolume(disk)?),
            None => self.path.clone(),
        };
        dir.canonicalize().ok()
    }
}

/// A subvolume that pods have written to is newer than any snapshot in its image.
fn newest_subvolume(disk: &BtrfsDisk) -> Option<String> {
    let live = disk.subvolumes(LIVE).into_iter().max_by_key(|name| (name.len(), name.clone()));
    live.or_else(|| standby::complete(disk).pop().map(standby::name_of))
}

fn copy_name(namespace: &str, name: &str, id: &str) -> Option<CopyName> {
    let (uid, epoch) = split_copy_id(id);
    Uid::parse(uid)?;

    Some(CopyName { namespace: namespace.into(), name: name.into(), uid: uid.into(), epoch, disk_bytes: None })
}

/// Parses the name of an entry in the claims directory.
fn parse_entry(entry: &str) -> Option<(Form, CopyName)> {
    if let Some(uid) = entry.strip_prefix(".partial-") {
        return Some((Form::Partial, copy_name("", "", uid)?));
    }

    let former = entry.strip_prefix(FORMER_PREFIX).or_else(|| entry.strip_prefix(trash::PREFIX));
    let (form, entry) = former.map_or((Form::Directory, entry), |rest| (Form::Former, rest));
    let (namespace, rest) = entry.split_once('_')?;
    let (name, id) = rest.split_once('_')?;
    claims::file_name(namespace, name, id)?;

    Some((form, copy_name(namespace, name, id)?))
}

fn parse_disk(id: &str) -> Option<(Form, CopyName)> {
    let (form, id) = id.strip_prefix("partial-").map_or((Form::Image, id), |uid| (Form::Partial, uid));
    Some((form, copy_name("", "", id)?))
}

/// An image counts as a copy of its own only if no directory links to it.
fn find_copies(claims: &Path) -> Result<Vec<FoundCopy>, FileError> {
    let mut copies = Vec::new();
    let mut disks = BtrfsDisk::all(claims);

    for entry in std::fs::read_dir(claims).map_err(file_error("list", claims))? {
        let path = entry.map_err(file_error("list", claims))?.path();
        let Some((form, name)) = path.file_name().and_then(|name| parse_entry(name.to_str()?)) else { continue };

        let linked = BtrfsDisk::of_directory(&path);
        disks.retain(|disk| Some(disk) != linked.as_ref());
        copies.push(FoundCopy { path, form, name, disk: None });
    }

    for disk in disks {
        if let Some((form, name)) = parse_disk(disk.id()) {
            copies.push(FoundCopy { path: disk.file(), form, name, disk: Some(disk) });
        }
    }

    Ok(copies)
}

impl ClaimData {
    /// The copy that [`Self::survey`] lists with this path.
    pub(super) fn find_copy(&self, path: &Path) -> Result<Option<FoundCopy>, Status> {
        let claims = self.claim_copies.claims();
        if !path.starts_with(&claims) {
            return Ok(None);
        }

        Ok(find_copies(&claims).map_err(failed)?.into_iter().find(|copy| copy.path == path))
    }

    /// Describes all copies, and measures those with one of these paths.
    ///
    /// # Errors
    /// When the claims directory cannot be read.
    pub fn survey(&self, measured_paths: &[String]) -> Result<Vec<VolumeDirectory>, Status> {
        let deadline = Instant::now() + MEASURE_LIMIT;
        let mut unmeasured = u32::try_from(measured_paths.len()).unwrap_or(u32::MAX);
        let mut directories = Vec::new();

        for copy in find_copies(&self.claim_copies.claims()).map_err(failed)? {
            let mut directory = describe(&copy);
            if measured_paths.contains(&directory.path) {
                directory.is_used = !self.claim_copies.users(&copy.path).is_empty();
                measure(&copy, deadline.saturating_duration_since(Instant::now()) / unmeasured.max(1), &mut directory);
                unmeasured = unmeasured.saturating_sub(1);
            }
            directories.push(directory);
        }

        Ok(directories)
    }

    /// Deletes a copy that nothing owns. For a link into an image, it deletes only the link.
    ///
    /// # Errors
    /// When the path is no copy, a pod uses it, or it cannot be deleted.
    pub fn remove_orphan(&self, path: &Path) -> Result<(), Status> {
        let missing = || Status::not_found(format!("{} is no volume directory of node {}", path.display(), self.node));
        let name = self.find_copy(path)?.ok_or_else(missing)?.name;

        self.with_partial_lock(&name, || {
            let _guard = self.lock_claim(&name)?;

            // An operation that held a lock may have linked a directory to the image.
            let copy = self.find_copy(path)?.ok_or_else(missing)?;
            self.claim_copies.check_unused(path).map_err(|used| Status::failed_precondition(used.message()))?;

            tracing::warn!(path = %path.display(), "a user deletes volume data that no PVC owns");
            if let Some(entry) = TrashEntry::at(path) {
                return entry.discard().map_err(failed);
            }
            copy.disk.map_or_else(|| claims::discard(path), |disk| disk.delete()).map_err(failed)
        })
    }
}

fn describe(copy: &FoundCopy) -> VolumeDirectory {
    let content = copy.content();
    let metadata = content.as_ref().unwrap_or(&copy.path).symlink_metadata();
    let CopyName { namespace, name, uid, epoch, .. } = copy.name.clone();
    let record = TrashEntry::at(&copy.path).map(|entry| entry.record);
    let bytes = record.as_ref().and_then(|record| record.bytes);

    VolumeDirectory {
        bytes: bytes.unwrap_or(0),
        is_measured: bytes.is_some(),
        deleted: record.map(|record| record.to_json().into()).unwrap_or_default(),
        path: copy.path.to_string_lossy().into_owned(),
        form: copy.form.into(),
        namespace,
        name,
        uid,
        epoch,
        modified_seconds: metadata.map_or(0, |metadata| metadata.mtime()),
        is_importable: content.is_some() && copy.form != Form::Partial,
        ..VolumeDirectory::default()
    }
}

/// A directory that cannot be read stays unmeasured, so that it does not hide the others.
fn measure(copy: &FoundCopy, limit: Duration, directory: &mut VolumeDirectory) {
    if let Some(usage) = copy.content().and_then(|dir| minipod_tree_copy::measure(&dir, limit).ok()) {
        directory.bytes = usage.bytes;
        directory.is_measured = usage.is_complete;
        directory.modified_seconds = directory.modified_seconds.max(usage.modified_seconds);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use minipod_scrub::Scrubber;

    use super::*;
    use crate::freezer::Freezer;
    use crate::paths::Paths;

    #[test]
    fn only_a_listed_copy_that_no_pod_uses_is_deleted() {
        let dir = tempfile::tempdir().expect("a directory");
        let paths = Paths::new(dir.path(), dir.path());
        let data =
            ClaimData::new("node".into(), paths.clone(), Arc::default(), Freezer::new("unused"), Scrubber::load(None));
        let at = |name: &str| paths.claims().join(name);

        for name in ["shop_db_u1", "shop_db_u11", ".former-shop_db_2.u1", ".partial-u2", ".new-shop_db_u3", "notes"] {
            std::fs::create_dir_all(at(name)).expect("created");
            std::fs::write(at(name).join("file"), "data").expect("written");
        }
        for id in ["u4", "3.u5"] {
            std::fs::create_dir_all(at(".disks").join(id).join(LIVE)).expect("created");
            std::fs::write(at(&format!(".disks/{id}.img")), "").expect("written");
        }
        std::os::unix::fs::symlink(".disks/u4/live", at("shop_logs_u4")).expect("linked");
        claims::replace_link(&paths.pods_data().join("pod/volumes/v"), &at("shop_db_u11")).expect("linked");

        let mut found = data.survey(&[at("shop_db_u11").display().to_string()]).expect("listed");
        found.sort_by(|a, b| a.path.cmp(&b.path));
        let found = Vec::from_iter(found.iter().map(|copy| (copy.form(), &*copy.name, copy.epoch, copy.is_used)));
        let expected = [
            (Form::Image, "", 3, false),
            (Form::Former, "db", 2, false),
            (Form::Partial, "", 0, false),
            (Form::Directory, "db", 0, false),
            (Form::Directory, "db", 0, true),
            (Form::Directory, "logs", 0, false),
        ];
        assert_eq!(found, expected);

        for name in ["shop_db_u11", "notes", ".disks", ".disks/u4.img", "shop_db_u1/file", "notes/../shop_db_u1", ""] {
            assert!(data.remove_orphan(&at(name)).is_err() && at(name).exists(), "{name}");
        }

        data.remove_orphan(&at("shop_db_u1")).expect("deleted");
        assert!(!at("shop_db_u1").exists());
        assert!(at("shop_db_u11/file").exists() && at(".former-shop_db_2.u1/file").exists());
    }
}
