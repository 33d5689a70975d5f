//! The rules that give each bind mount its [`MountPlace`].

use std::{
    io::ErrorKind,
    path::{Path, PathBuf},
};

use minipod_compose_file::ComposeProject;

use super::{
    DataSituation,
    mounts::{WantedMount, WantedPod},
};
use crate::{
    data_layout::{
        DataLayout, DataRecord, MountPlace, PathKind, PathNames, PlacedMount, ProjectTree, RecordedMount, SINGLE_FILES,
        TREE_CLAIM, TREE_DIRECTORY, TreeUpload, is_system_path, joined,
    },
    diagnostics::Diagnostics,
    files::SmallContent,
    local::{LocalEntry, LocalFiles},
    names::{directory_claim, label_of, mount_name, object_name, short_hash},
};

/// A mounted path whose files a service has had, and that is now missing or empty.
#[derive(Clone, Copy)]
pub(super) struct LostFiles {
    /// Whether the cluster still has them. `down` deletes that copy.
    pub has_copy: bool,
}

impl LostFiles {
    fn explanation(self) -> &'static str {
        if self.has_copy {
            "the service has had files at this path, which is missing here or has none. To get the files from the \
             cluster, run `minictl compose data recover`. Or provide them, or remove the mount"
        } else {
            "the service has had files at this path, which is missing here. The cluster has no copy, because `down` \
             deletes it. Provide the files, restore a backup from before `down`, or remove the mount"
        }
    }
}

/// Places the mounts of one `up`.
pub(super) struct MountPlacer<'a> {
    pub project: &'a ComposeProject,
    pub files: &'a dyn LocalFiles,
    pub situation: &'a DataSituation,
    pub pods: &'a [WantedPod<'a>],
    pub wanted: &'a [WantedMount<'a>],
    pub earlier: &'a DataRecord,
    /// Where new mounts go.
    pub tree: &'a ProjectTree,
    /// The project [has run](crate::migrate) without a record. Its mounts must keep the places that they have.
    pub is_adopted: bool,
}

/// Where a path goes in an uploaded tree that has the project at `directory`.
pub(super) fn tree_path(directory: &Path, path: &PathNames, is_file: bool) -> PathBuf {
    let name = path.absolute.file_name().unwrap_or_default();
    let way = path.from_project.as_ref().unwrap_or(&path.absolute).to_string_lossy();
    let label = label_of(&[&name.to_string_lossy(), &short_hash(&way, 6)]);

    match path.inside_project() {
        _ if is_file => Path::new(SINGLE_FILES).join(label).join(name),
        Some(inside) => joined(directory, inside),
        None => Path::new("outside").join(label),
    }
}

pub(super) fn is_file(files: &dyn LocalFiles, path: &Path) -> bool {
    matches!(files.describe(path), Ok(LocalEntry::File { .. }))
}

fn is_missing(files: &dyn LocalFiles, path: &Path) -> bool {
    files.describe(path).is_err_and(|error| error.kind() == ErrorKind::NotFound)
}

pub(super) fn has_only_directories(files: &dyn LocalFiles, path: &Path) -> bool {
    matches!(files.describe(path), Ok(LocalEntry::Directory))
        && files.list(path).is_ok_and(|entries| entries.iter().all(|entry| has_only_directories(files, entry)))
}

/// The place of a path that is, or lies inside, a part of the project's data. The innermost part wins.
pub(super) fn enclosing_place(among: &[RecordedMount], path: &PathNames) -> Option<MountPlace> {
    let holding = among.iter().filter(|other| other.place.is_project_data());
    let enclosing = holding.filter_map(|other| Some((other, path.below(&other.path)?)));

    enclosing.min_by_key(|(_, rest)| rest.components().count()).map(|(other, rest)| other.place.join(&rest))
}

impl MountPlacer<'_> {
    /// Fills in the mounts, the record and the uploads of a layout.
    pub fn place_all(&self, configs: &[WantedMount], diagnostics: &mut Diagnostics) -> DataLayout {
        let mut layout =
            DataLayout { record: self.earlier.clone(), is_at_home: self.is_at_home(), ..DataLayout::default() };
        let mut known = self.earlier.mounts.clone();

        for mount in self.wanted.iter().chain(configs) {
            let place = if mount.is_config { self.place_config(mount) } else { self.place(mount, &known) };
            let placed = PlacedMount {
                service: mount.service.to_owned(),
                target: mount.target.clone(),
                source: mount.source().clone(),
                shown: mount.path.shown(),
                is_read_only: mount.is_read_only,
                kind: self.kind(mount, &place, &mut layout),
                is_real_file: self.is_real_file(mount, &place),
                is_config: mount.is_config,
                place: place.clone(),
            };
            remember(&mut known, mount, &placed);

            let is_omitted = self.situation.omitted_services.contains(mount.service);
            let lost = self.lost_copy(mount, &place).or_else(|| self.lost_real_file(mount));
            if let Some(lost) = lost
                && !is_omitted
            {
                let message = format!("{}: {}", mount.path.shown(), lost.explanation());
                diagnostics.refuse(&mount.location, mount.key(), message);
            } else if let Some(refusal) = self.vanished(mount, &place).filter(|_| !is_omitted) {
                diagnostics.refuse(&mount.location, mount.key(), refusal);
            } else if let Some(obstacle) = self.obstacle(mount, &place) {
                diagnostics.refuse(&mount.location, mount.key(), obstacle);
            }

            // A path is uploaded when a service first starts with it, because its files may change or return until then.
            if !(is_omitted && (lost.is_some() || matches!(place, MountPlace::Uploaded { .. }))) {
                let upload = self.upload(mount, &place, &layout.uploads);
                layout.uploads.extend(upload);
                remember(&mut layout.record.mounts, mount, &placed);
            }

            layout.mounts.push(placed);
        }

        if layout.mounts.iter().any(|mount| mount.place.is_project_data()) {
            layout.record.tree = Some(self.tree.clone());
        }
        if let Some((node, _)) = layout.record.local_directory() {
            layout.record.home_node = Some(node.to_owned());
        }
        layout
    }

    /// `known` has the mounts of earlier runs, and those of this run that have their place.
    fn place(&self, mount: &WantedMount, known: &[RecordedMount]) -> MountPlace {
        let was_copied = match self.recorded_place(mount) {
            Some(MountPlace::Copy) => true,
            Some(place) => return self.follow_real_file(mount, place),
            None => false,
        };

        if !self.is_project_path(mount) {
            return self.of_absolute_path(mount, known);
        }
        if *self.tree == ProjectTree::Claims {
            return self.among_claims(mount, known, was_copied);
        }

        let mut data = self.earlier.mounts.iter().filter(|other| other.place.is_project_data() && !other.is_real_file);
        let is_in_data = data.any(|other| mount.path.below(&other.path).is_some());
        let prefers_original = || is_in_data || self.needs_home_node(mount.service) || self.may_be_real(mount);
        if self.is_copyable(mount) && (was_copied || !prefers_original()) {
            return MountPlace::Copy;
        }

        match enclosing_place(known, &mount.path) {
            Some(MountPlace::Local { node, .. }) if self.is_new_link(mount, known) => {
                MountPlace::Local { node, path: self.situation.real_path(mount.source()).to_owned() }
            }
            Some(place) => place,
            None => self.existing_claim(mount).unwrap_or_else(|| self.new_place(mount)),
        }
    }

    /// What the pod expects at a path of the home node. Notes in `layout` if `up` has to create it, as Docker does.
    fn kind(&self, mount: &WantedMount, place: &MountPlace, layout: &mut DataLayout) -> Option<PathKind> {
        let MountPlace::Local { path, .. } = place else { return None };
        let recorded = self.entry_of(mount).and_then(|entry| entry.kind);
        if recorded == Some(PathKind::Any) || self.situation.omitted_services.contains(mount.service) {
            return recorded;
        }
        if !self.is_at_home() {
            return recorded.or(Some(PathKind::Any));
        }

        Some(match self.files.describe(path) {
            Ok(LocalEntry::Directory) => PathKind::Directory,
            Ok(LocalEntry::File { .. }) => PathKind::File,
            Ok(LocalEntry::Special) => PathKind::Any,
            Err(error) if error.kind() == ErrorKind::NotFound && recorded.is_none() && self.may_create(mount) => {
                layout.missing_directories.insert(path.clone());
                PathKind::Directory
            }
            Err(_) => recorded.unwrap_or(PathKind::Any),
        })
    }

    /// The refusal of a missing path where the project has had files, also under another service's name. A database
    /// would take a new directory for its first start.
    fn vanished(&self, mount: &WantedMount, place: &MountPlace) -> Option<String> {
        let MountPlace::Local { path, .. } = place else { return None };
        if !self.is_at_home() || !is_missing(self.files, path) {
            return None;
        }

        let seen =
            self.earlier.mounts.iter().filter(|recorded| recorded.kind.is_some_and(|kind| kind != PathKind::Any));
        let mut gone =
            seen.filter(|recorded| recorded.place.host_path().is_some_and(|old| is_missing(self.files, old)));
        let former = gone.find(|recorded| recorded.path.overlaps(&mount.path))?;

        let was_file = former.kind == Some(PathKind::File) && former.path.is_same(&mount.path);
        let command = if was_file { "touch" } else { "mkdir -p" };
        Some(format!(
            "{} is gone, and the service would start without its data. Mount its disk, move it back, or restore a \
             backup. To start empty, first create {} with `{command}`",
            former.path.shown(),
            path.display()
        ))
    }

    /// A service that writes to the directory around a path may be about to create it, perhaps as a file.
    fn may_create(&self, mount: &WantedMount) -> bool {
        let source = mount.source();
        let mut written = self.wanted.iter().filter(|other| !other.is_read_only && other.service != mount.service);

        !self.situation.uncreatable_paths.contains(source)
            && !written.any(|other| source != other.source() && source.starts_with(other.source()))
    }

    /// What an earlier run has recorded about a mount.
    pub fn entry_of(&self, mount: &WantedMount) -> Option<&RecordedMount> {
        self.earlier.mounts.iter().find(|recorded| is_entry_of(recorded, mount))
    }

    fn recorded_place(&self, mount: &WantedMount) -> Option<&MountPlace> {
        self.entry_of(mount).map(|recorded| &recorded.place)
    }

    /// Whether a new path leads through a symbolic link. A backup of the directory around it may have only that link, so
    /// the record needs the real path.
    fn is_new_link(&self, mount: &WantedMount, known: &[RecordedMount]) -> bool {
        let is_new = !known.iter().any(|other| other.place.is_project_data() && other.path.is_same(&mount.path));

        is_new && self.is_at_home() && self.situation.real_paths.contains_key(mount.source())
    }

    /// Whether `minictl` runs in the directory that pods mount.
    pub fn is_at_home(&self) -> bool {
        matches!(self.tree, ProjectTree::Local { node, directory } if self.situation.is_at(node, directory))
    }

    /// Whether a mount is a part of the project's tree. That includes `${PWD}/data`, unless it has been or must be a
    /// path of the service's own node.
    fn is_project_path(&self, mount: &WantedMount) -> bool {
        if !mount.is_absolute {
            return true;
        }

        let is_on_own_node = match self.tree {
            ProjectTree::Local { node, .. } => !self.situation.cluster.may_match(&mount.selector, node),
            ProjectTree::Uploaded { .. } => mount.named_node().is_some(),
            ProjectTree::Claims => true,
        };

        // A project in `/` does not own `/dev`.
        let is_of_system = is_system_path(mount.source()) && !is_system_path(&self.project.directory);

        mount.path.inside_project().is_some()
            && !is_of_system
            && !(self.is_adopted || is_on_own_node || self.recorded_node_path(&mount.path).is_some())
    }

    fn recorded_node_path(&self, path: &PathNames) -> Option<&MountPlace> {
        let same = self.earlier.mounts.iter().filter(|recorded| recorded.path.is_same(path));

        same.map(|recorded| &recorded.place).find(|place| matches!(place, MountPlace::NodePath { .. }))
    }

    fn of_absolute_path(&self, mount: &WantedMount, known: &[RecordedMount]) -> MountPlace {
        if let Some(recorded) = self.recorded_node_path(&mount.path) {
            return recorded.clone();
        }
        if let Some(former) = self.claim_of_relative_name(mount) {
            return former;
        }

        let is_at_home = |place: &MountPlace| matches!(place, MountPlace::Local { .. }) && mount.selector.is_empty();
        let at_home = enclosing_place(known, &mount.path).filter(is_at_home);
        at_home.unwrap_or_else(|| MountPlace::NodePath { path: mount.source().clone() })
    }

    /// The PVC that a service has used while its file named the path relatively. The directory itself is stale.
    fn claim_of_relative_name(&self, mount: &WantedMount) -> Option<MountPlace> {
        let mut own = self.earlier.mounts.iter().filter(|recorded| recorded.service == mount.service);
        if let Some(recorded) = own.find(|recorded| recorded.path.is_same(&mount.path)) {
            return recorded.place.claim().is_some().then(|| recorded.place.clone());
        }

        // An earlier release also lets a service reference the PVC of another one's relative path.
        let is_still_relative = self.wanted.iter().any(|other| !other.is_absolute && other.source() == mount.source());
        let referenced = self.situation.cluster.workloads.get(&object_name(mount.service))?;
        if !self.is_adopted || is_still_relative || !referenced.contains(&self.claim_name(mount)) {
            return None;
        }
        self.existing_claim(mount)
    }

    fn among_claims(&self, mount: &WantedMount, known: &[RecordedMount], was_copied: bool) -> MountPlace {
        let source = mount.source();
        if matches!(self.files.describe(source), Ok(LocalEntry::File { .. } | LocalEntry::Special)) {
            return MountPlace::Copy;
        }

        let is_small = SmallContent::read(self.files, source).is_some();
        let mut writers = self.wanted.iter().filter(|other| !other.is_read_only && !other.is_absolute);
        if is_small && (self.is_adopted || was_copied) && !writers.any(|other| other.source() == source) {
            return MountPlace::Copy;
        }

        match self.existing_claim(mount).or_else(|| enclosing_place(known, &mount.path)) {
            Some(place) => place,
            None if is_small && !self.has_writer(&mount.path) => MountPlace::Copy,
            None => MountPlace::Claim { claim: self.claim_name(mount), sub_path: PathBuf::new() },
        }
    }

    fn claim_name(&self, mount: &WantedMount) -> String {
        directory_claim(&self.project.directory, mount.source())
    }

    /// The directory's own PVC, if it exists.
    fn existing_claim(&self, mount: &WantedMount) -> Option<MountPlace> {
        let claim = self.claim_name(mount);
        let exists = self.situation.cluster.claims.contains_key(&claim);

        exists.then_some(MountPlace::Claim { claim, sub_path: PathBuf::new() })
    }

    /// Whether a service writes, or has written, to the path, above it, or below it.
    pub fn has_writer(&self, path: &PathNames) -> bool {
        let recorded = self.earlier.mounts.iter().filter(|other| other.is_written && other.place != MountPlace::Copy);
        let wanted = self.wanted.iter().filter(|other| !other.is_read_only);

        recorded.map(|other| &other.path).chain(wanted.map(|other| &other.path)).any(|other| other.overlaps(path))
    }

    fn is_copyable(&self, mount: &WantedMount) -> bool {
        if self.has_writer(&mount.path) || self.existing_claim(mount).is_some() {
            return false;
        }
        let Some(content) = SmallContent::read(self.files, mount.source()) else { return false };

        // Everybody can read a copy, and programs such as ssh refuse such a key.
        let needs_original = content.has_private_file() && self.can_get_original(mount);
        !needs_original && content.is_complete(self.files, mount.source())
    }

    /// Whether a mount that has never been a copy could be the path of this machine itself.
    fn can_get_original(&self, mount: &WantedMount) -> bool {
        let ProjectTree::Local { node, .. } = self.tree else { return false };

        self.is_at_home()
            && self.situation.cluster.may_match(&mount.selector, node)
            && self.recorded_place(mount) != Some(&MountPlace::Copy)
    }

    /// Whether a service runs next to the project directory in any case. A copy would then gain nothing.
    fn needs_home_node(&self, service: &str) -> bool {
        let ProjectTree::Local { node, .. } = self.tree else { return false };
        let mut own = self.wanted.iter().filter(|mount| mount.service == service);

        own.any(|mount| {
            let is_local = self.is_project_path(mount) && !self.is_copyable(mount) && self.barred_user(mount).is_none();
            is_local || mount.named_node() == Some(node)
        })
    }

    /// A mount of the same files whose service cannot run on the home node.
    fn barred_user(&self, mount: &WantedMount) -> Option<&WantedMount<'_>> {
        let home = match self.tree {
            ProjectTree::Local { node, .. } => node,
            _ => self.earlier.home_node.as_ref()?,
        };

        let sharing = self.wanted.iter().filter(|other| other.path.overlaps(&mount.path));
        let mut barred = sharing.filter(|other| !self.situation.cluster.may_match(&other.selector, home));
        barred.find(|other| self.is_project_path(other) && !self.is_copyable(other))
    }

    fn new_place(&self, mount: &WantedMount) -> MountPlace {
        let is_file = is_file(self.files, mount.source());

        if let Some(barred) = self.barred_user(mount) {
            let claim = label_of(&[TREE_CLAIM, &short_hash(&format!("{:?}", barred.selector), 6)]);
            return MountPlace::Uploaded {
                claim,
                sub_path: tree_path(Path::new(TREE_DIRECTORY), &mount.path, is_file),
            };
        }

        match self.tree {
            ProjectTree::Local { node, directory } => {
                let path = match mount.path.inside_project() {
                    Some(inside) if !self.situation.is_at(node, directory) => joined(directory, inside),
                    _ => self.situation.real_path(mount.source()).to_owned(),
                };
                MountPlace::Local { node: node.clone(), path }
            }
            ProjectTree::Uploaded { claim, directory } => {
                MountPlace::Uploaded { claim: claim.clone(), sub_path: tree_path(directory, &mount.path, is_file) }
            }
            ProjectTree::Claims => MountPlace::Claim { claim: self.claim_name(mount), sub_path: PathBuf::new() },
        }
    }

    /// Whether a path that has been copied into the cluster is missing here, or is an empty directory such as Docker
    /// creates for a missing one. After a restore on another machine, that copy is the only one.
    fn lost_copy(&self, mount: &WantedMount, place: &MountPlace) -> Option<LostFiles> {
        let has_own_place = self.recorded_place(mount).is_some_and(|recorded| *recorded != MountPlace::Copy);
        if has_own_place || matches!(place, MountPlace::NodePath { .. }) {
            return None;
        }

        // The service may have had another name.
        let copies = self.earlier.mounts.iter().filter(|recorded| recorded.place == MountPlace::Copy);
        let of_path = copies.filter(|recorded| recorded.path.is_same(&mount.path));
        let mut services = Vec::from_iter(of_path.map(|recorded| recorded.service.as_str()));
        let was_copied = !services.is_empty();
        if self.is_adopted {
            services.push(mount.service);
        }

        let mut names = services.into_iter().map(|service| mount_name(&object_name(service), &mount.target));
        let has_copy = names.any(|name| self.situation.stored_copies.contains(&name));
        let is_lost = match self.files.describe(mount.source()) {
            Ok(_) => has_copy && has_only_directories(self.files, mount.source()),
            Err(_) => has_copy || was_copied,
        };
        is_lost.then_some(LostFiles { has_copy })
    }

    /// Why a mount cannot have its place.
    fn obstacle(&self, mount: &WantedMount, place: &MountPlace) -> Option<String> {
        let is_new = enclosing_place(&self.earlier.mounts, &mount.path).is_none();

        match (place, self.tree) {
            (MountPlace::Local { node, .. }, _) if !self.situation.cluster.may_match(&mount.selector, node) => {
                Some(format!(
                    "the path is on node {node}, where the service may not run. Allow that node, or move the data: \
                     minictl compose data --help"
                ))
            }
            (MountPlace::Local { .. }, ProjectTree::Local { node, directory })
                if is_new && mount.path.inside_project().is_none() && !self.situation.is_at(node, directory) =>
            {
                Some(format!(
                    "this new path is outside the project directory, which is {} on node {node}. Run `up` there, or \
                     write the absolute path on that node",
                    directory.display()
                ))
            }
            (MountPlace::Uploaded { .. }, _)
                if is_new && matches!(self.files.describe(mount.source()), Ok(LocalEntry::Special)) =>
            {
                Some("a socket, pipe or device cannot be uploaded: write its absolute path on the node".to_owned())
            }
            _ => None,
        }
    }

    /// A path is uploaded once, and again if its PVC has been deleted.
    fn upload(&self, mount: &WantedMount, place: &MountPlace, planned: &[TreeUpload]) -> Option<TreeUpload> {
        let MountPlace::Uploaded { claim, sub_path } = place else { return None };
        self.files.describe(mount.source()).ok()?;
        if planned.iter().any(|upload| upload.claim == *claim && sub_path.starts_with(&upload.sub_path)) {
            return None;
        }

        let mut stored = Vec::new();
        for recorded in &self.earlier.mounts {
            if let MountPlace::Uploaded { claim: other, sub_path } = &recorded.place
                && other == claim
                && self.situation.cluster.claims.contains_key(claim)
            {
                stored.push(sub_path);
            }
        }

        (!stored.iter().any(|other| sub_path.starts_with(other))).then(|| TreeUpload {
            source: mount.source().clone(),
            claim: claim.clone(),
            sub_path: sub_path.clone(),
            surrounds_data: stored.iter().any(|other| other.starts_with(sub_path)),
        })
    }
}

/// One service may mount a path both by a relative and by an absolute name, and these may have different places.
fn is_entry_of(recorded: &RecordedMount, mount: &WantedMount) -> bool {
    recorded.service == mount.service && recorded.is_absolute == mount.is_absolute && recorded.path.is_same(&mount.path)
}

fn remember(record: &mut Vec<RecordedMount>, mount: &WantedMount, placed: &PlacedMount) {
    if let Some(recorded) = record.iter_mut().find(|recorded| is_entry_of(recorded, mount)) {
        recorded.is_written |= !mount.is_read_only;
        recorded.place = placed.place.clone();
        recorded.kind = placed.kind;
        recorded.is_real_file = placed.is_real_file;
        return;
    }

    record.push(RecordedMount {
        service: mount.service.to_owned(),
        path: mount.path.clone(),
        is_absolute: mount.is_absolute,
        is_written: !mount.is_read_only,
        place: placed.place.clone(),
        kind: placed.kind,
        is_real_file: placed.is_real_file,
    });
}
