//! The rules that make a small read-only path a [real file](crate::real_files) instead of a copy. A real file ties its
//! service to the home node.

use std::io::ErrorKind;

use super::{
    BestMode,
    mounts::{WantedMount, WantedPod},
    places::{LostFiles, MountPlacer, has_only_directories},
};
use crate::{
    data_layout::{MountPlace, ProjectTree, is_system_path},
    diagnostics::Diagnostics,
    extension::VolumeExtension,
    files::SmallContent,
    names::object_name,
    real_files,
};

impl MountPlacer<'_> {
    /// Whether a mount that has no place yet may be the path of this machine, although a copy would do.
    pub(super) fn may_be_real(&self, mount: &WantedMount) -> bool {
        let ProjectTree::Local { node, .. } = self.tree else { return false };
        let Some(pod) = self.pods.iter().find(|pod| pod.services.contains(&mount.service)) else { return false };
        let cluster = &self.situation.cluster;

        // Only the scheduler knows which node has a free GPU.
        let can_run_at_home = !cluster.refuses_pods(node)
            && cluster.may_match(&pod.selector, node)
            && !(pod.requests_device && cluster.nodes.len() > 1);

        self.situation.best_mode == BestMode::Local
            && self.is_at_home()
            && !self.situation.stored_copies.contains(&mount.copy_name)
            && can_run_at_home
            && (self.is_stateless(pod) || self.has_all_data_on(node))
    }

    /// Whether a pod needs no PVC, and no host path but small read-only ones of the project directory.
    fn is_stateless(&self, pod: &WantedPod) -> bool {
        let situation = self.situation;
        let own = self.wanted.iter().filter(|mount| pod.services.contains(&mount.service));
        let mut paths = own.filter(|mount| !is_system_path(mount.source()));

        // The images are not known yet, but the PVC of a `VOLUME` is named after its service.
        let mut prefixes = pod.services.iter().map(|service| format!("{}-", object_name(service)));
        let has_claim = prefixes.any(|prefix| situation.cluster.claims.keys().any(|claim| claim.starts_with(&prefix)));

        !pod.has_volumes
            && !has_claim
            && paths.all(|mount| {
                situation.real_path(mount.source()).starts_with(&situation.real_directory) && self.is_small(mount)
            })
    }

    /// Whether no data of the project is, or may go, elsewhere. A volume with a class may have a standby copy.
    fn has_all_data_on(&self, node: &str) -> bool {
        let cluster = &self.situation.cluster;
        let has_class = self.project.volumes.values().any(|volume| {
            VolumeExtension::read(volume.minipod.as_ref(), String::new(), &mut Diagnostics::default()).class.is_some()
        });

        !has_class
            && cluster.claims.values().all(|claim| claim.node.as_deref() == Some(node))
            && self.pods.iter().all(|pod| cluster.may_match(&pod.selector, node) || self.is_stateless(pod))
    }

    /// Whether no service writes to a path, and a Secret can hold all of it.
    fn is_small(&self, mount: &WantedMount) -> bool {
        let content = || SmallContent::read(self.files, mount.source());

        !self.has_writer(&mount.path) && content().is_some_and(|own| own.is_complete(self.files, mount.source()))
    }

    /// The value of [`RecordedMount::is_real_file`](crate::data_layout::RecordedMount::is_real_file).
    pub(super) fn is_real_file(&self, mount: &WantedMount, place: &MountPlace) -> bool {
        match (self.entry_of(mount), place) {
            (_, MountPlace::Copy) => false,
            (Some(entry), _) if entry.place != MountPlace::Copy => entry.is_real_file && !self.has_writer(&mount.path),
            (_, MountPlace::Local { .. }) => self.is_at_home() && self.is_small(mount),
            _ => false,
        }
    }

    /// The place of a mount that has been at `recorded`. A real file is no data, so it follows its symbolic link, and
    /// becomes a copy if its service leaves the home node.
    pub(super) fn follow_real_file(&self, mount: &WantedMount, recorded: &MountPlace) -> MountPlace {
        let MountPlace::Local { node, .. } = recorded else { return recorded.clone() };
        if !self.is_real_file(mount, recorded) || !self.is_small(mount) {
            return recorded.clone();
        }

        if !self.situation.cluster.may_match(&mount.selector, node) {
            MountPlace::Copy
        } else if self.is_at_home() {
            MountPlace::Local { node: node.clone(), path: self.situation.real_path(mount.source()).to_owned() }
        } else {
            recorded.clone()
        }
    }

    /// The place of a file in `configs`. Every user of the container can read a copy, so a private file stays one.
    pub(super) fn place_config(&self, config: &WantedMount) -> MountPlace {
        if let Some(entry) = self.entry_of(config) {
            return self.follow_real_file(config, &entry.place);
        }

        let path = self.situation.real_path(config.source());
        let is_public = SmallContent::read(self.files, config.source()).is_some_and(|file| !file.has_private_file());
        let is_suitable = is_public && path.starts_with(&self.situation.real_directory) && self.is_small(config);

        match self.tree {
            ProjectTree::Local { node, .. } if is_suitable && self.may_be_real(config) => {
                MountPlace::Local { node: node.clone(), path: path.to_owned() }
            }
            _ => MountPlace::Copy,
        }
    }

    /// Whether a real file has been deleted, or replaced by an empty directory. Its snapshot may be all that is left.
    pub(super) fn lost_real_file(&self, mount: &WantedMount) -> Option<LostFiles> {
        // The service may have had another name.
        let real = self.earlier.mounts.iter().filter(|entry| entry.is_real_file && entry.place.host_path().is_some());
        let of_path = real.filter(|entry| entry.path.is_same(&mount.path));
        let secrets: Vec<String> =
            of_path.map(|entry| real_files::secret_name(&object_name(&entry.service), &mount.target)).collect();
        if secrets.is_empty() || !self.is_at_home() {
            return None;
        }

        let has_snapshot = secrets.iter().any(|secret| self.situation.stored_copies.contains(secret));
        let is_lost = match self.files.describe(mount.source()) {
            Ok(_) => has_snapshot && has_only_directories(self.files, mount.source()),
            Err(error) => error.kind() == ErrorKind::NotFound,
        };
        is_lost.then_some(LostFiles { has_copy: has_snapshot })
    }
}
