//! Plans the explicit commands that change where a project's mounted paths are. Each plan leaves the old data as it is.

use std::path::{Path, PathBuf};

use minipod_compose_file::ComposeProject;

use super::{
    DataSituation,
    places::{enclosing_place, is_file, tree_path},
};
use crate::{
    data_layout::{
        DataLayout, DataRecord, MountPlace, NODE_CLAIM, PathNames, ProjectTree, RecordedMount, SINGLE_FILES,
        TREE_CLAIM, TREE_DIRECTORY, is_system_path, joined,
    },
    files::SmallContent,
    local::LocalFiles,
};

/// A change of the recorded places.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DataSwitch {
    /// What to copy first, in order. A directory comes before the paths inside it.
    pub copies: Vec<DataCopy>,
    /// The record to store afterwards.
    pub record: DataRecord,
}

/// A mounted path that changes its place.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DataCopy {
    /// The path in the files.
    pub path: PathNames,
    /// The absolute path that it means on this machine.
    pub source: PathBuf,
    /// The current place.
    pub from: MountPlace,
    /// The new place.
    pub to: MountPlace,
}

/// Plans switches for one project.
pub struct SwitchPlanner<'a> {
    /// The Compose files.
    pub project: &'a ComposeProject,
    /// The files of this machine.
    pub files: &'a dyn LocalFiles,
    /// The cluster and this machine.
    pub situation: &'a DataSituation,
    /// The current record.
    pub record: &'a DataRecord,
    /// The mounts of the active services.
    pub layout: &'a DataLayout,
}

impl SwitchPlanner<'_> {
    /// Makes the project directory on this machine, which is `node`, the place of all mounted paths.
    #[must_use]
    pub fn to_local(&self, node: &str) -> DataSwitch {
        let mut switch = self.plan(|mount| {
            Some(MountPlace::Local { node: node.to_owned(), path: self.real_path(&self.source_of(mount)) })
        });

        switch.record.home_node = Some(node.to_owned());
        switch.record.tree =
            Some(ProjectTree::Local { node: node.to_owned(), directory: self.situation.real_directory.clone() });
        switch
    }

    /// Like [`Self::to_local`], and lets the next `up` choose again for each copy whose path this machine has.
    #[must_use]
    pub fn to_local_without_copies(&self, node: &str) -> DataSwitch {
        let mut switch = self.to_local(node);

        switch.record.mounts.retain(|mount| mount.place != MountPlace::Copy || self.small_content(mount).is_none());
        switch
    }

    /// Moves the paths of the home node into a new PVC. A real file becomes a copy, so that its edits still arrive,
    /// unless a copy would expose it to other users.
    #[must_use]
    pub fn to_uploaded(&self) -> DataSwitch {
        let numbered = (2..=self.situation.cluster.claims.len() + 1).map(|number| format!("{TREE_CLAIM}-{number}"));
        let mut names = std::iter::once(TREE_CLAIM.to_owned()).chain(numbered);
        let claim = names.find(|name| !self.situation.cluster.claims.contains_key(name)).unwrap_or_default();

        let mut record = self.record.clone();
        for mount in record.mounts.iter_mut().filter(|mount| mount.is_real_file) {
            if self.small_content(mount).is_some_and(|content| !content.has_private_file()) {
                mount.place = MountPlace::Copy;
                mount.kind = None;
                mount.is_real_file = false;
            }
        }

        let mut switch = SwitchPlanner { record: &record, ..*self }.plan(|mount| {
            let is_file = mount.place.host_path().is_some_and(|path| is_file(self.files, path));
            let sub_path = tree_path(Path::new(TREE_DIRECTORY), &mount.path, is_file);
            matches!(mount.place, MountPlace::Local { .. })
                .then(|| MountPlace::Uploaded { claim: claim.clone(), sub_path })
        });
        switch.record.tree = Some(ProjectTree::Uploaded { claim, directory: TREE_DIRECTORY.into() });
        switch
    }

    /// Gives an uploaded path, and the mounts inside it, a new place in its PVC. `None` unless `source` is an uploaded
    /// path that no other one includes. `version` makes the place unique.
    #[must_use]
    pub fn refresh(&self, source: &Path, version: &str) -> Option<DataSwitch> {
        let uploaded = || self.record.mounts.iter().filter(|mount| matches!(mount.place, MountPlace::Uploaded { .. }));
        let chosen = uploaded().find(|mount| self.source_of(mount) == source)?;
        if uploaded().any(|outer| !outer.path.is_same(&chosen.path) && chosen.path.below(&outer.path).is_some()) {
            return None;
        }

        let claim = chosen.place.claim()?.to_owned();
        let section = if is_file(self.files, source) { SINGLE_FILES } else { "refreshed" };
        let sub_path = Path::new(section).join(version).join(source.file_name()?);
        let place = MountPlace::Uploaded { claim, sub_path };
        Some(self.plan(|mount| mount.path.below(&chosen.path).map(|rest| place.join(&rest))))
    }

    /// The PVCs that would tie the project to its old paths after a switch. They hold no data, and `up` creates them
    /// again where they are needed.
    #[must_use]
    pub fn obsolete_claims(&self, switch: &DataSwitch) -> Vec<&str> {
        let is_of_node = |place: &MountPlace| matches!(place, MountPlace::NodePath { path } if !is_system_path(path));
        let has_node_paths = switch.record.mounts.iter().any(|mount| is_of_node(&mount.place));
        let is_anchor_idle = !has_node_paths && self.record.local_directory().is_some();

        let mut obsolete = Vec::new();
        for (name, claim) in &self.situation.cluster.claims {
            let is_idle_anchor = name == NODE_CLAIM && is_anchor_idle && claim.volume_identity.is_none();
            if claim.is_of_project && (claim.root.is_some() || is_idle_anchor) {
                obsolete.push(name.as_str());
            }
        }

        obsolete
    }

    /// `place_of` returns the new place of a part of the project's data, or `None` if it stays.
    fn plan(&self, place_of: impl Fn(&RecordedMount) -> Option<MountPlace>) -> DataSwitch {
        let mut mounts = self.record.mounts.clone();
        mounts.sort_by_cached_key(|mount| self.source_of(mount));

        let mut copies: Vec<DataCopy> = Vec::new();
        let mut moved = Vec::new();
        let mut kept = Vec::new();
        for mut mount in mounts {
            let own_place = if mount.place.is_project_data() { place_of(&mount) } else { None };
            let Some(own_place) = own_place else {
                kept.push(mount);
                continue;
            };

            // Nothing is copied between directories, so a symbolic link inside another mount stays one.
            let stays_local = mount.place.host_path().is_some() && own_place.host_path().is_some();
            let to = if stays_local { own_place } else { enclosing_place(&moved, &mount.path).unwrap_or(own_place) };
            if to != mount.place && !is_included(&copies, &mount) {
                let source = self.source_of(&mount);
                copies.push(DataCopy { path: mount.path.clone(), source, from: mount.place.clone(), to: to.clone() });
            }

            if to != mount.place {
                mount.kind = None;
            }
            mount.place = to;
            moved.push(mount);
        }

        moved.append(&mut kept);
        DataSwitch { copies, record: DataRecord { mounts: moved, ..self.record.clone() } }
    }

    /// What a copy of a mount would have. `None` if this machine cannot provide a complete one.
    fn small_content(&self, mount: &RecordedMount) -> Option<SmallContent> {
        let source = self.source_of(mount);

        SmallContent::read(self.files, &source).filter(|content| content.is_complete(self.files, &source))
    }

    /// What a recorded path means on this machine.
    fn source_of(&self, mount: &RecordedMount) -> PathBuf {
        let mut active = self.layout.mounts.iter().filter(|placed| placed.place.is_project_data());
        if let Some(placed) = active.find(|placed| placed.service == mount.service && placed.place == mount.place) {
            return placed.source.clone();
        }

        match mount.path.inside_project() {
            Some(inside) => joined(&self.project.directory, inside),
            None => mount.path.absolute.clone(),
        }
    }

    fn real_path(&self, source: &Path) -> PathBuf {
        match source.strip_prefix(&self.project.directory) {
            Ok(inside) if !self.situation.real_paths.contains_key(source) => {
                joined(&self.situation.real_directory, inside)
            }
            _ => self.situation.real_path(source).to_owned(),
        }
    }
}

/// Whether the innermost planned copy around a mount brings its files along.
fn is_included(copies: &[DataCopy], mount: &RecordedMount) -> bool {
    let innermost = copies.iter().rev().find_map(|copy| Some((copy, mount.path.below(&copy.path)?)));

    innermost.is_some_and(|(copy, rest)| copy.from.join(&rest) == mount.place)
}
