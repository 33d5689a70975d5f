//! Keeps a container's writable layer as Docker does: from one run (one start of it) to the next, over a reboot, and
//! from `compose stop` to `compose start`. Only containers with a policy from [`container_exits`] keep their layer.
//!
//! ```text
//!  a run ──▶ the next run
//!    └──reboot or stop──▶ the pod's inherited layers ──▶ its next run
//!                             └──stop──▶ kept-layers/OWNER/POD ──▶ the inherited layers of the owner's next pod
//! ```

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use minipod_fs::{FileError, file_error};
use minipod_proto::v1::{LayerOwner, Pod};
use minipod_proto::{Resource, container_exits};
use serde::{Deserialize, Serialize};

use crate::paths::{Paths, PodPaths};
use crate::pod::record::is_zero;
use crate::volumes::VolumeError;
use crate::volumes::removal::remove_tree;

/// The names in the directory of a run, and in that of an inherited layer.
const UPPER: &str = "upper";
const ORIGIN: &str = "origin";
/// The file with the [`LayerOwner`], in the directory of its layers.
const OWNER: &str = "owner";

/// What a writable layer depends on. It is saved beside the layer.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct LayerOrigin {
    /// The layer records changes to this image.
    image_id: String,
    /// Nothing flushes a layer that is in use, so a crash of the machine can leave it in any state. Empty once the
    /// layer is known to be on disk.
    boot_id: String,
    /// A container that is replaced in place is a new one, as in Docker, even if it has the same image.
    #[serde(default, skip_serializing_if = "is_zero")]
    version: i64,
}

impl LayerOrigin {
    fn read(dir: &Path) -> Option<LayerOrigin> {
        serde_json::from_slice(&std::fs::read(dir.join(ORIGIN)).ok()?).ok()
    }

    fn write(&self, dir: &Path) -> Result<(), FileError> {
        let file = dir.join(ORIGIN);
        std::fs::write(&file, serde_json::to_vec(self).unwrap_or_default()).map_err(file_error("write", &file))
    }
}

/// The writable layers of one pod. Each method can be repeated after a crash.
pub struct PodLayers<'a> {
    /// The pod.
    pub pod: &'a Pod,
    /// Its directories.
    pub paths: PodPaths,
    /// The agent's directories.
    pub node: &'a Paths,
    /// The id of the present boot.
    pub boot_id: &'a str,
}

impl PodLayers<'_> {
    /// Gives a run, whose directories exist, the container's last layer, if it is intact and of the same image
    /// and version.
    ///
    /// # Errors
    /// When a layer cannot be moved.
    pub fn hand_over(&self, container: &str, attempt: u32, image_id: &str) -> Result<(), VolumeError> {
        if attempt == 0 {
            self.adopt()?;
        }

        let version = self.pod.spec().container_version(container);
        let next = self.paths.container(container, attempt);
        let previous = attempt.checked_sub(1).map(|previous| self.paths.container(container, previous).dir);
        let inherited = self.inherited(container);
        let last = previous.iter().chain([&inherited]).find_map(|dir| Some((dir, LayerOrigin::read(dir)?)));

        if let Some((dir, origin)) = last
            && origin.image_id == image_id
            && origin.version == version
            && self.is_intact(&origin)
        {
            // This replaces only an empty directory. Both errors mean that an earlier call has moved the layer.
            match std::fs::rename(dir.join(UPPER), &next.upper) {
                Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::DirectoryNotEmpty) => {}
                moved => moved.map_err(file_error("move", dir))?,
            }
        }

        LayerOrigin { image_id: image_id.to_owned(), boot_id: self.boot_id.to_owned(), version }.write(&next.dir)?;
        remove_tree(&inherited)
    }

    /// Takes each container's last layer out of its run, whose directory is about to be removed.
    ///
    /// # Errors
    /// When a layer cannot be moved.
    pub fn set_aside(&self) -> Result<(), VolumeError> {
        for container in container_exits::policies(self.pod.meta()).unwrap_or_default().keys() {
            let Some((run, mut origin)) = self.last_run(container).filter(|(_, origin)| self.is_intact(origin)) else {
                continue;
            };

            let inherited = self.inherited(container);
            if run.join(UPPER).exists() {
                remove_tree(&inherited)?;
                std::fs::create_dir_all(&inherited).map_err(file_error("create", &inherited))?;
                std::fs::rename(run.join(UPPER), inherited.join(UPPER)).map_err(file_error("move", &run))?;
            }

            if origin.boot_id != self.boot_id {
                origin.boot_id.clear();
            }
            if inherited.exists() {
                origin.write(&inherited)?;
            }
            // An earlier run must not count as the last one.
            remove_tree(&self.paths.attempts(container))?;
        }

        Ok(())
    }

    /// Keeps the layers of a pod that `compose stop` has ended, for the next pod of its controller.
    ///
    /// # Errors
    /// When they cannot be moved or flushed.
    pub fn keep_if_stopped(&self) -> Result<(), VolumeError> {
        let is_stopped = self.pod.meta().annotations.contains_key(container_exits::KEEP_FILES);
        let Some((owner, dir)) = self.owner().filter(|_| is_stopped) else { return Ok(()) };

        self.set_aside()?;
        let layers = self.paths.inherited_layers();
        if !layers.exists() {
            return Ok(());
        }

        sync_file_system(&layers)?;
        for layer in subdirectories(&layers) {
            if let Some(origin) = LayerOrigin::read(&layer) {
                // The containers of the next pod have their first version.
                LayerOrigin { boot_id: String::new(), version: 0, ..origin }.write(&layer)?;
            }
        }

        // A layer may have files that are setuid, or that everybody can read.
        let mut builder = std::fs::DirBuilder::new();
        std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
        builder.recursive(true).create(&dir).map_err(file_error("create", &dir))?;

        let file = dir.join(OWNER);
        std::fs::write(&file, prost::Message::encode_to_vec(&owner)).map_err(file_error("write", &file))?;
        std::fs::rename(&layers, dir.join(self.pod.uid())).map_err(file_error("move", &layers))?;
        Ok(sync_file_system(&dir)?)
    }

    /// Takes the layers of one stopped pod of the same controller, unless this pod has run.
    fn adopt(&self) -> Result<(), FileError> {
        let layers = self.paths.inherited_layers();
        let Some((_, dir)) = self.owner().filter(|(_, dir)| dir.exists() && !layers.exists()) else { return Ok(()) };

        // Another new pod may be faster.
        let mut stopped = subdirectories(&dir);
        stopped.sort_by_key(|pod| std::cmp::Reverse(pod.metadata().and_then(|found| found.modified()).ok()));
        for pod in stopped {
            match std::fs::rename(&pod, &layers) {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                moved => return moved.map_err(file_error("move", &pod)),
            }
        }

        Ok(())
    }

    /// The pod's controller, and the directory for the layers of its stopped pods.
    fn owner(&self) -> Option<(LayerOwner, PathBuf)> {
        let controller =
            self.pod.meta().controller().filter(|owner| owner.kind == minipod_proto::Kind::ReplicaSet.name())?;
        let owner = LayerOwner {
            namespace: self.pod.namespace().to_owned(),
            name: controller.name.clone(),
            uid: controller.uid.clone(),
        };

        let dir = directory_of(self.node, &owner)?;
        Some((owner, dir))
    }

    fn inherited(&self, container: &str) -> PathBuf {
        let name = self.paths.attempts(container).file_name().unwrap_or_default().to_owned();
        self.paths.inherited_layers().join(name)
    }

    /// The preparation of an image creates the directories of a run that has not begun. That has no origin.
    fn last_run(&self, container: &str) -> Option<(PathBuf, LayerOrigin)> {
        let runs = subdirectories(&self.paths.attempts(container)).into_iter();
        let begun = runs.filter_map(|dir| {
            let attempt: u32 = dir.file_name()?.to_str()?.parse().ok()?;
            Some((attempt, LayerOrigin::read(&dir)?, dir))
        });

        begun.max_by_key(|(attempt, ..)| *attempt).map(|(_, origin, dir)| (dir, origin))
    }

    fn is_intact(&self, origin: &LayerOrigin) -> bool {
        let has_shut_down = || std::fs::read_to_string(self.node.clean_shutdown()).is_ok_and(|id| id == origin.boot_id);
        origin.boot_id.is_empty() || origin.boot_id == self.boot_id || has_shut_down()
    }
}

/// Any user who may create a pod chooses its owner's uid, so the namespace is part of the name.
fn directory_of(paths: &Paths, owner: &LayerOwner) -> Option<PathBuf> {
    let name = format!("{}_{}", owner.namespace, owner.uid);
    let is_plain = name.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_".contains(letter));

    (is_plain && name.len() < 200).then(|| paths.kept_layers().join(name))
}

/// The controllers for which this node keeps layers.
#[must_use]
pub fn owners(paths: &Paths) -> Vec<LayerOwner> {
    let files = subdirectories(&paths.kept_layers()).into_iter().filter_map(|dir| std::fs::read(dir.join(OWNER)).ok());
    files.filter_map(|bytes| prost::Message::decode(&bytes[..]).ok()).collect()
}

/// Erases the layers of a controller that no longer exists.
///
/// # Errors
/// When they cannot be removed.
pub fn erase(paths: &Paths, owner: &LayerOwner) -> Result<(), VolumeError> {
    let Some(dir) = directory_of(paths, owner) else { return Ok(()) };

    // The owner's file goes last, so that an interrupted removal is repeated.
    subdirectories(&dir).iter().try_for_each(|pod| remove_tree(pod))?;
    remove_tree(&dir)
}

/// Flushes the layers after all pods have stopped, and records that they will be intact after the reboot.
///
/// # Errors
/// When the disk cannot be written.
pub fn note_shutdown(paths: &Paths, boot_id: &str) -> Result<(), FileError> {
    sync_file_system(paths.data())?;

    let file = paths.clean_shutdown();
    std::fs::write(&file, boot_id).map_err(file_error("write", &file))?;
    sync_file_system(paths.data())
}

fn subdirectories(dir: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())).map(|entry| entry.path()).collect()
}

fn sync_file_system(path: &Path) -> Result<(), FileError> {
    let synced = std::fs::File::open(path).and_then(|dir| Ok(rustix::fs::syncfs(dir)?));
    synced.map_err(file_error("sync", path))
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::OwnerReference;

    use super::*;
    use crate::manifest::Uid;

    fn pod(namespace: &str, uid: &str, is_stopped: bool) -> Pod {
        let mut pod = Pod::default();
        let meta = pod.meta_mut();
        (meta.namespace, meta.uid) = (namespace.to_owned(), uid.to_owned());
        meta.annotations.insert(container_exits::ANNOTATION.to_owned(), r#"{"c": {"restart": "Always"}}"#.to_owned());
        meta.annotations.extend(is_stopped.then(|| (container_exits::KEEP_FILES.to_owned(), "true".to_owned())));

        let (kind, uid) = ("ReplicaSet".to_owned(), "set".to_owned());
        meta.owner_references.push(OwnerReference { kind, uid, controller: Some(true), ..OwnerReference::default() });
        pod
    }

    fn layers<'a>(node: &'a Paths, pod: &'a Pod, boot_id: &'a str) -> PodLayers<'a> {
        PodLayers { pod, paths: node.pod(&Uid(pod.uid().into())), node, boot_id }
    }

    /// Starts a run that writes a file. Returns whether the file was there.
    fn run(layers: &PodLayers<'_>, attempt: u32, image: &str) -> bool {
        let upper = layers.paths.container("c", attempt).upper;
        std::fs::create_dir_all(&upper).unwrap();
        for _ in 0..2 {
            layers.hand_over("c", attempt, image).unwrap();
        }

        std::fs::File::create_new(upper.join("file")).is_err()
    }

    fn boot(layers: &PodLayers<'_>) {
        for _ in 0..2 {
            layers.set_aside().unwrap();
        }
        remove_tree(&layers.paths.roots()).unwrap();
    }

    #[test]
    fn the_next_run_gets_the_layer_of_the_same_image() {
        let dir = tempfile::tempdir().unwrap();
        let node = Paths::new(dir.path(), dir.path());
        let pod = pod("shop", "first", false);
        let layers = layers(&node, &pod, "monday");

        let found = [(0, "old"), (1, "old"), (2, "new")].map(|(attempt, image)| run(&layers, attempt, image));
        assert_eq!(found, [false, true, false]);
    }

    #[test]
    fn a_layer_survives_reboots_unless_the_machine_has_crashed() {
        for has_shut_down in [true, false] {
            let dir = tempfile::tempdir().unwrap();
            let node = Paths::new(dir.path(), dir.path());
            let pod = pod("shop", "first", false);
            run(&layers(&node, &pod, "monday"), 0, "image");
            if has_shut_down {
                note_shutdown(&node, "monday").unwrap();
            }

            // The container stays exited for a whole boot.
            boot(&layers(&node, &pod, "tuesday"));
            note_shutdown(&node, "tuesday").unwrap();
            boot(&layers(&node, &pod, "wednesday"));
            assert_eq!(run(&layers(&node, &pod, "wednesday"), 1, "image"), has_shut_down);
        }
    }

    #[test]
    fn only_one_next_pod_of_its_owner_gets_the_layer_of_a_stopped_pod() {
        let dir = tempfile::tempdir().unwrap();
        let node = Paths::new(dir.path(), dir.path());
        for (uid, is_stopped) in [("deleted", false), ("stopped", true)] {
            let pod = pod("shop", uid, is_stopped);
            let layers = layers(&node, &pod, "monday");
            assert!(!run(&layers, 0, "image"), "{uid}");
            (0..2).for_each(|_| layers.keep_if_stopped().unwrap());
        }

        let next =
            [("other", "forged"), ("shop", "next"), ("shop", "later")].map(|(space, uid)| pod(space, uid, false));
        assert_eq!(next.each_ref().map(|pod| run(&layers(&node, pod, "tuesday"), 0, "image")), [false, true, false]);

        let [owner] = &owners(&node)[..] else { panic!("{:?}", owners(&node)) };
        erase(&node, owner).unwrap();
        assert_eq!(subdirectories(&node.kept_layers()), Vec::<PathBuf>::new());
    }
}
