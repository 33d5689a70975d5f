//! Tells what a *disk* (the btrfs image of a replicated volume) is used for, and what a user can do about its damage.

use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};

use minipod_proto::volume_data::split_copy_id;
use minipod_proto::volume_work::CopyName;

use super::copies::FORMER_PREFIX;
use crate::volumes::disk::BtrfsDisk;

/// What a disk holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Content {
    /// The data that pods use, in this directory.
    Volume(PathBuf),
    /// The data or the standby copy from before a move, a promotion or a restore.
    FormerVolume,
    /// A replica of a volume on another node.
    StandbyCopy,
}

/// A disk's content and owner. It is displayed as a clause that follows the name of the image file.
#[derive(Debug, Clone)]
pub(super) struct DiskUse {
    pub content: Content,
    /// `None` for a standby copy that no API server has asked about yet.
    claim: Option<ClaimName>,
}

/// Identifies a PersistentVolumeClaim for users.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ClaimName {
    namespace: String,
    name: String,
}

impl From<&CopyName> for ClaimName {
    fn from(copy: &CopyName) -> ClaimName {
        ClaimName { namespace: copy.namespace.clone(), name: copy.name.clone() }
    }
}

/// The entries of the `claims` directory that link into a disk, each with that disk. It may no longer exist.
pub(super) fn links(claims: &Path) -> Vec<(PathBuf, BtrfsDisk)> {
    let entries = fs::read_dir(claims).into_iter().flatten().flatten();

    entries.filter_map(|entry| Some((entry.path(), BtrfsDisk::of_directory(&entry.path())?))).collect()
}

impl DiskUse {
    /// `known_claim` is the name that an API server has given. A directory's name may have a shortened one.
    pub fn of(claims: &Path, disk: &BtrfsDisk, known_claim: Option<ClaimName>) -> DiskUse {
        let mut found = DiskUse { content: Content::StandbyCopy, claim: known_claim };
        let (uid, _) = split_copy_id(disk.id());

        for (dir, linked) in links(claims) {
            let dir_name = dir.file_name().unwrap_or_default().to_string_lossy().into_owned();
            let is_live = !dir_name.starts_with(FORMER_PREFIX);
            // A node has no standby copy of its own volume, but may have the one from before a move.
            let has_replaced_disk = is_live && split_copy_id(linked.id()).0 == uid;
            if linked != *disk && !has_replaced_disk {
                continue;
            }

            if let [namespace, name, _] = dir_name.trim_start_matches(FORMER_PREFIX).split('_').collect::<Vec<_>>()[..]
            {
                found.claim.get_or_insert(ClaimName { namespace: namespace.to_owned(), name: name.to_owned() });
            }

            if is_live && linked == *disk {
                return DiskUse { content: Content::Volume(dir), ..found };
            }
            found.content = Content::FormerVolume;
        }

        found
    }

    pub fn remedy(&self) -> String {
        let Some(ClaimName { namespace, name }) = &self.claim else {
            return "the API server sends the copy again; `minictl volume list -A` shows its state. An old copy is \
                    deleted within a day instead"
                .to_owned();
        };

        match self.content {
            Content::Volume(_) => format!(
                "switch to the standby copy with `minictl volume promote {name} -n {namespace}`; without an intact \
                 one, run `minictl backup restore latest --claim {name} -n {namespace} --overwrite`"
            ),
            Content::FormerVolume => {
                format!("no pod uses this copy; delete it with `minictl volume discard {name} -n {namespace}`")
            }
            Content::StandbyCopy => format!(
                "the API server sends the copy again if the volume is readable; `minictl describe pvc {name} -n \
                 {namespace}` shows its state. If it calls this a spare copy, run `minictl volume discard \
                 {name} -n {namespace}`"
            ),
        }
    }
}

impl fmt::Display for DiskUse {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let content = match self.content {
            Content::Volume(_) => "the data",
            Content::FormerVolume => "an old copy",
            Content::StandbyCopy => "the standby copy",
        };

        match &self.claim {
            Some(ClaimName { namespace, name }) => write!(formatter, "({content} of PVC {namespace}/{name})"),
            None => write!(formatter, "({content} of a PVC)"),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn a_standby_copy_beside_its_own_volume_is_an_old_one() {
        let dir = tempfile::tempdir().expect("a directory");
        let claims = dir.path();
        symlink(".disks/1.u1/live", claims.join("shop_db_u1")).expect("linked");
        symlink(".disks/u2/live", claims.join(format!("{FORMER_PREFIX}shop_web_u2"))).expect("linked");

        for (id, expected) in [
            ("1.u1", "(the data of PVC shop/db)"),
            ("u1", "(an old copy of PVC shop/db)"),
            ("u2", "(an old copy of PVC shop/web)"),
            ("1.u2", "(the standby copy of a PVC)"),
        ] {
            assert_eq!(DiskUse::of(claims, &BtrfsDisk::at(claims, id), None).to_string(), expected, "{id}");
        }
    }
}
