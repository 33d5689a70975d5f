//! *Real files*: the small read-only files and directories that pods mount from the home node. An edit reaches the
//! containers at once, as under Docker.
//!
//! Each also has a [`FileSnapshot`] in a Secret, to which one variable of its container refers. An `up` after an edit
//! changes that Secret, and so starts a guarded rollout. The pod template stays the same.

use std::{
    collections::BTreeMap,
    path::{Component, Path, PathBuf},
};

use minipod_compose_file::{Located, ServiceMount};
use minipod_proto::{
    Kind, base64,
    v1::{Container, EnvVar, EnvVarSource, Object, Pod, SecretKeySelector, object},
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::{
    data_layout::joined,
    draft::{PodDraft, PodMember, ProjectDraft},
    files::{SmallContent, SmallFile},
    local::LocalFiles,
    names::{label_of, mount_name, short_hash},
};

const DIGEST_KEY: &str = "digest";
const INDEX_KEY: &str = "index";
const SALT_KEY: &str = "salt";

/// A real file or directory in a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RealFile<'a> {
    /// The name of the container.
    pub container: &'a str,
    /// The path in the container.
    pub target: &'a str,
    /// The path on the home node.
    pub path: &'a Path,
    /// The name of the Secret with its snapshot.
    pub secret: &'a str,
}

/// The real files of a pod or a pod template.
#[must_use]
pub fn of_pod(pod: &Pod) -> Vec<RealFile<'_>> {
    let mut found = Vec::new();

    for container in pod.spec().all_containers() {
        for mount in &container.volume_mounts {
            let volume = pod.spec().volumes.iter().find(|volume| volume.name == mount.name);
            let Some(source) = volume.and_then(|volume| volume.host_path.as_ref()) else { continue };
            let Some(secret) = snapshot_reference(container, &mount.mount_path) else { continue };

            let path = Path::new(&source.path);
            found.push(RealFile { container: &container.name, target: &mount.mount_path, path, secret });
        }
    }

    found
}

/// The real files that two revisions of a workload both mount. A rollback from one to the other cannot restore these.
#[must_use]
pub fn shared_by<'a>(one: &'a Pod, other: &Pod) -> Vec<RealFile<'a>> {
    let others = of_pod(other);

    of_pod(one).into_iter().filter(|file| others.contains(file)).collect()
}

fn snapshot_reference<'a>(container: &'a Container, target: &str) -> Option<&'a str> {
    let name = variable_name(target);
    let variable = container.env.iter().find(|variable| variable.name == name)?;

    Some(&variable.value_from.as_ref()?.secret_key_ref.as_ref()?.name)
}

fn variable_name(target: &str) -> String {
    format!("MINIPOD_FILE_{}", short_hash(target, 8).to_ascii_uppercase())
}

/// The name of the Secret with the snapshot of a container's mount.
pub(crate) fn secret_name(container: &str, target: &str) -> String {
    label_of(&[&mount_name(container, target), "snapshot"])
}

/// The content that a real file or directory has had at an `up`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FileSnapshot {
    /// Random. Annotations have hashes of the Secret, with which their readers must not be able to test guesses.
    salt: String,
    /// Empty if the path was unreadable, or too large for a Secret.
    pub files: Vec<SnapshotEntry>,
}

/// A file in a [`FileSnapshot`]. The Secret's index lists these without their content.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotEntry {
    /// Its path below the mounted directory. Empty for a mounted file.
    pub path: String,
    /// Its permissions, such as `0o644`.
    pub mode: u32,
    /// Its content.
    #[serde(skip)]
    pub bytes: Vec<u8>,
}

impl SnapshotEntry {
    /// Its path if the mounted file or directory is `root`. `None` if a stored entry would lead out of it.
    #[must_use]
    pub fn path_below(&self, root: &Path) -> Option<PathBuf> {
        let path = Path::new(&self.path);

        path.components().all(|part| matches!(part, Component::Normal(_))).then(|| joined(root, path))
    }
}

impl FileSnapshot {
    /// `None` for any other object.
    #[must_use]
    pub fn of_secret(object: &Object) -> Option<FileSnapshot> {
        let Some(object::Kind::Secret(secret)) = &object.kind else { return None };
        let salt = String::from_utf8(secret.data.get(SALT_KEY)?[..].to_owned()).ok()?;

        let mut files: Vec<SnapshotEntry> = serde_json::from_slice(&secret.data.get(INDEX_KEY)?[..]).ok()?;
        for (position, file) in files.iter_mut().enumerate() {
            file.bytes = secret.data.get(&content_key(position))?[..].to_owned();
        }

        Some(FileSnapshot { salt, files })
    }

    /// Whether a path of this machine has the same files.
    #[must_use]
    pub fn matches(&self, files: &dyn LocalFiles, path: &Path) -> bool {
        !self.files.is_empty() && self.files == read_entries(files, path)
    }

    fn to_fields(&self) -> Value {
        let mut data = BTreeMap::new();
        data.insert(SALT_KEY.to_owned(), base64::encode(self.salt.as_bytes()));
        data.insert(INDEX_KEY.to_owned(), base64::encode(json!(self.files).to_string().as_bytes()));
        for (position, file) in self.files.iter().enumerate() {
            data.insert(content_key(position), base64::encode(&file.bytes));
        }

        let digest = hex::encode(&Sha256::digest(json!(data).to_string())[..8]);
        data.insert(DIGEST_KEY.to_owned(), base64::encode(digest.as_bytes()));
        json!({"data": data})
    }
}

fn content_key(position: usize) -> String {
    format!("file-{position}")
}

/// The files at a path of this machine. Empty if it is unreadable, or too large for a Secret.
#[must_use]
pub fn read_entries(files: &dyn LocalFiles, path: &Path) -> Vec<SnapshotEntry> {
    let entry = |file: SmallFile| SnapshotEntry { path: file.path, mode: file.mode, bytes: file.bytes };

    match SmallContent::read(files, path) {
        Some(SmallContent::File(file)) => vec![SnapshotEntry { path: String::new(), ..entry(file) }],
        Some(SmallContent::Directory(tree)) => tree.into_iter().map(entry).collect(),
        None => Vec::new(),
    }
}

/// What the translation needs in order to take snapshots.
#[derive(Debug, Clone, Default)]
pub struct SnapshotFacts {
    /// The snapshots of earlier runs, by the name of their Secret.
    pub stored: BTreeMap<String, FileSnapshot>,
    /// The random salt of new snapshots.
    pub new_salt: String,
}

/// Adds the snapshot of the real file at `path` of the home node. Elsewhere, `up` keeps the stored one.
pub(crate) fn add_snapshot(
    draft: &mut ProjectDraft,
    member: &PodMember,
    (mount, path): (&Located<ServiceMount>, &Path),
    (container, pod): (&mut Container, &mut PodDraft),
) {
    let target = &mount.value.target;
    let name = secret_name(&member.id, target);
    let facts = &draft.facts.snapshots;

    let stored = facts.stored.get(&name).cloned();
    let mut snapshot = stored.unwrap_or_else(|| FileSnapshot { salt: facts.new_salt.clone(), files: Vec::new() });
    if draft.facts.data.is_at_home {
        snapshot.files = read_entries(draft.files, path);
    }

    let secret_key_ref = Some(SecretKeySelector { name: name.clone(), key: DIGEST_KEY.to_owned(), optional: None });
    let value_from = Some(Box::new(EnvVarSource { secret_key_ref, ..EnvVarSource::default() }));
    container.env.push(EnvVar { name: variable_name(target), value: String::new(), value_from });

    let fields = snapshot.to_fields();
    pod.contents.update(fields.to_string());
    draft.add_service_object(member, Kind::Secret, &name, (&mount.location, "volumes"), fields);
}
