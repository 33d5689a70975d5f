//! Summarizes what a backup repository could restore: the newest intact copy of each PVC and
//! cluster image, and of the objects. The destination records the summary, so that `minictl backup status` and alerts
//! rest on what was seen in the repository, and not on what a plan intended.

use std::collections::{BTreeMap, BTreeSet};

use minipod_api_types::ClusterView;
use minipod_backup::{Manifest, Repository, VerifyReport};
use minipod_cluster_images::ImageVersion;
use minipod_proto::{
    Resource,
    data_kinds::{IntactBackup, RepositoryContents},
    v1::Time,
};

use super::images::images_in;
use crate::decide::{content::claims_of, retention::copies_of};

/// The PVCs and images to look for in one repository.
pub struct WantedContents {
    is_cluster: bool,
    /// The name and the uid of each PVC.
    claims: Vec<(String, String)>,
    images: Vec<ImageVersion>,
}

impl WantedContents {
    /// The empty namespace means the cluster's repository.
    pub fn of(view: &dyn ClusterView, namespace: &str) -> WantedContents {
        if namespace.is_empty() {
            let images = images_in(view).into_iter().flat_map(|image| image.status.versions).collect();
            return WantedContents { is_cluster: true, claims: Vec::new(), images };
        }

        let claims = claims_of(view, namespace);
        let claims = claims.iter().map(|claim| (claim.name().to_owned(), claim.uid().to_owned())).collect();
        WantedContents { is_cluster: false, claims, images: Vec::new() }
    }

    /// The repository's backups, the oldest first, and their summary. This blocks, and needs no lock.
    ///
    /// # Errors
    /// When the repository cannot be read.
    pub fn find(&self, repository: &Repository) -> Result<(Vec<Manifest>, RepositoryContents), minipod_backup::Error> {
        let all = repository.backups()?;
        let blobs = if self.images.is_empty() { BTreeMap::new() } else { repository.image_blobs()? };

        let contents = self.summarize(&all, &blobs);
        Ok((all, contents))
    }

    /// `blobs` has the digests of the image blobs in each backup.
    fn summarize(&self, all: &[Manifest], blobs: &BTreeMap<String, BTreeSet<String>>) -> RepositoryContents {
        let intact = || all.iter().rev().filter(|backup| backup.damage.is_none());
        let mut found = BTreeMap::<&str, IntactBackup>::new();

        // A cluster backup that lacks a namespace's data still has the whole datastore.
        if let Some(backup) = intact().find(|backup| self.is_cluster || !backup.is_partial) {
            found.entry(&backup.name).or_default().has_objects = true;
        }

        for (name, uid) in &self.claims {
            let mut copies = copies_of(all, name).into_iter();
            if let Some((backup, _)) = copies.find(|(_, copy)| copy.uid == *uid && copy.damage.is_none()) {
                found.entry(&backup.name).or_default().claims.push(uid.clone());
            }
        }

        for version in &self.images {
            let needed = BTreeSet::from_iter(version.blobs().into_iter().map(|blob| blob.digest));
            if let Some(backup) =
                intact().find(|backup| blobs.get(&backup.name).is_some_and(|saved| needed.is_subset(saved)))
            {
                found.entry(&backup.name).or_default().images.push(version.id.clone());
            }
        }

        let backups = all.iter().rev().filter_map(|backup| {
            let time = Time::from_unix(backup.time_ms.div_euclid(1_000), 0);
            Some(IntactBackup { name: backup.name.clone(), time, ..found.remove(backup.name.as_str())? })
        });
        RepositoryContents { backups: backups.collect() }
    }
}

/// Notes that a check has just read these backups, or some of their data.
pub(super) fn note_check(contents: &mut RepositoryContents, check: &VerifyReport, now: Time) {
    for backup in &mut contents.backups {
        if check.read_bytes >= check.stored_bytes {
            backup.verified_at = Some(now);
        } else if check.read_bytes > 0 {
            backup.sampled_at = Some(now);
        }
    }
}

/// Keeps the times of earlier checks, except for a backup to which a retry has added something since.
pub fn keep_checks(contents: &mut RepositoryContents, before: &RepositoryContents) {
    for backup in &mut contents.backups {
        let Some(earlier) = before.backups.iter().find(|earlier| earlier.name == backup.name) else { continue };

        let has_same_claims = backup.claims.iter().all(|uid| earlier.claims.contains(uid));
        let has_same_images = backup.images.iter().all(|id| earlier.images.contains(id));
        if has_same_claims && has_same_images {
            backup.verified_at = backup.verified_at.or(earlier.verified_at);
            backup.sampled_at = backup.sampled_at.or(earlier.sampled_at);
        }
    }
}
