//! The files that define a project: its Compose files, what they include, and the files of variables. `up` saves them in
//! a Secret, with the mounted files of inactive profiles, so that every backup of the namespace has them.
//! `recover.rs` writes them back.
//!
//! No pod refers to the Secret. It lacks the project's label, so that `up` and `down` do not remove it as obsolete.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use minictl_core::connection::Connection;
use minictl_core::console::print_warning;
use minictl_core::error::{CliError, if_found};
use minictl_core::volumes::operations;
use minictl_core::waiting;
use minipod_client::{ClientError, DeleteOptions};
use minipod_compose::data_decision::{MountedPath, PathUsage};
use minipod_compose::data_layout::{SAVED_FILES_SECRET, normalized};
use minipod_compose::real_files;
use minipod_compose_file::{ComposeOptions, ComposeProject};
use minipod_proto::v1::Secret;
use minipod_proto::{Kind, Resource};
use serde::{Deserialize, Serialize};

use super::profile_files;
use crate::project::{self, ThisMachine};

const INDEX_KEY: &str = "index";
/// Mounted files are added only up to this total, which leaves room below a Secret's limit of 1 MiB.
const MAX_TOTAL_BYTES: usize = 768 << 10;
/// What a file takes in the index, apart from its path.
const INDEX_ENTRY_BYTES: usize = 100;

/// A project's files at the last `up` that applied them. All paths are absolute. This is a stored format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SavedFiles {
    pub project: String,
    pub directory: PathBuf,
    /// What `--file`, `--env-file` and `--profile` would have to name.
    pub compose_files: Vec<PathBuf>,
    pub env_files: Vec<PathBuf>,
    pub profiles: Vec<String>,
    pub files: Vec<SavedFile>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedFile {
    pub path: PathBuf,
    pub mode: u32,
    pub owner: FileOwner,
    /// Whether a service of an inactive profile mounts it.
    #[serde(default, rename = "isMounted", skip_serializing_if = "std::ops::Not::not")]
    pub is_mounted: bool,
    /// It has a key of its own in the Secret.
    #[serde(skip)]
    pub content: Vec<u8>,
}

impl SavedFile {
    /// `None` unless `path` is a regular file.
    fn new(path: &Path, content: Vec<u8>) -> Option<SavedFile> {
        let is_stream = path.is_relative() || path.starts_with("/dev/fd") || path == Path::new("/dev/stdin");
        let found = path.metadata().ok().filter(|found| found.is_file() && !is_stream)?;

        let owner = FileOwner { user: found.uid(), group: found.gid() };
        Some(SavedFile { path: normalized(path), mode: found.mode() & 0o777, owner, is_mounted: false, content })
    }

    /// The files at a mounted path, unless they are too large for a Secret.
    fn of_mount(mount: &MountedPath) -> Vec<SavedFile> {
        let kept_mode = if mount.usage == PathUsage::Secret { 0o700 } else { 0o777 };

        let mut files = Vec::new();
        for entry in real_files::read_entries(&ThisMachine, &mount.source) {
            let file = entry.path_below(&mount.source).and_then(|path| SavedFile::new(&path, entry.bytes));
            files.extend(file.map(|file| SavedFile { mode: file.mode & kept_mode, is_mounted: true, ..file }));
        }

        files
    }

    fn stored_bytes(&self) -> usize {
        self.content.len() + self.path.as_os_str().len() + INDEX_ENTRY_BYTES
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileOwner {
    pub user: u32,
    pub group: u32,
}

impl SavedFiles {
    /// `read` has the content of each file that the loader has read. `None` if a Compose file came through a pipe.
    pub fn of(project: &ComposeProject, options: &ComposeOptions, read: BTreeMap<PathBuf, Vec<u8>>) -> Option<Self> {
        let (whole, read) = project::load_all_profiles(project, options, read);
        let files = read.into_iter().filter_map(|(path, content)| SavedFile::new(&path, content)).collect();

        let absolute = |path: &PathBuf| normalized(&options.working_directory.join(path));
        let mut saved = SavedFiles {
            project: project.name.clone(),
            directory: absolute(&project.directory),
            compose_files: project.files.iter().map(absolute).collect(),
            env_files: options.env_files.iter().map(absolute).collect(),
            profiles: options.profiles.clone(),
            files,
        };
        if let Some(whole) = whole {
            let mounts = profile_files::find(project, &whole);
            saved.add_while_there_is_room(mounts.iter().flat_map(SavedFile::of_mount));
        }

        saved.compose_files.iter().all(|path| saved.find(path).is_some()).then_some(saved)
    }

    fn add_while_there_is_room(&mut self, files: impl Iterator<Item = SavedFile>) {
        let mut total_bytes: usize = self.files.iter().map(SavedFile::stored_bytes).sum();

        for file in files {
            if self.find(&file.path).is_none() && total_bytes + file.stored_bytes() <= MAX_TOTAL_BYTES {
                total_bytes += file.stored_bytes();
                self.files.push(file);
            }
        }
    }

    fn find(&self, path: &Path) -> Option<&SavedFile> {
        self.files.iter().find(|file| file.path == path)
    }

    /// The owner of the first Compose file.
    pub fn owner(&self) -> Option<FileOwner> {
        Some(self.find(self.compose_files.first()?)?.owner)
    }

    /// Where a saved path is if the project is in `directory`. A path outside keeps its position relative to it.
    pub fn relocated(&self, path: &Path, directory: &Path) -> PathBuf {
        let mut base = directory.to_owned();
        for ancestor in self.directory.ancestors() {
            if let Ok(rest) = path.strip_prefix(ancestor) {
                return normalized(&base.join(rest));
            }
            base.pop();
        }

        path.to_owned()
    }

    /// Adds the files that only earlier runs have read, as with another `--file`, unless they are gone.
    fn with_earlier(mut self, earlier: &SavedFiles) -> SavedFiles {
        for file in earlier.files.iter().filter(|file| !file.is_mounted) {
            if earlier.directory == self.directory && self.find(&file.path).is_none() && file.path.exists() {
                self.files.push(file.clone());
            }
        }

        self.files.sort_by(|one, other| one.path.cmp(&other.path));
        self
    }

    fn parse(secret: &Secret) -> Option<SavedFiles> {
        let mut saved: SavedFiles = serde_json::from_slice(secret.data.get(INDEX_KEY)?).ok()?;
        for (position, file) in saved.files.iter_mut().enumerate() {
            file.content = secret.data.get(&content_key(position))?.to_vec();
        }

        // The name becomes that of a directory.
        let is_name = |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '-' | '_');
        (!saved.project.is_empty() && saved.project.chars().all(is_name)).then_some(saved)
    }

    fn write_to(&self, secret: &mut Secret) -> Result<(), CliError> {
        let index = serde_json::to_vec(self).map_err(|error| CliError::FailedWithoutHint(error.to_string()))?;

        secret.data = [(INDEX_KEY.to_owned(), index.into())].into();
        for (position, file) in self.files.iter().enumerate() {
            secret.data.insert(content_key(position), file.content.clone().into());
        }
        Ok(())
    }
}

fn content_key(position: usize) -> String {
    format!("file-{position}")
}

/// `None` if the namespace has no saved files, or the user may not read them.
pub async fn read(connection: &Connection, namespace: &str) -> Result<Option<SavedFiles>, CliError> {
    let secret = match connection.client.get::<Secret>(namespace, SAVED_FILES_SECRET).await {
        Err(ClientError::Denied { .. } | ClientError::NotFound { .. }) => return Ok(None),
        found => found?,
    };

    let unreadable = || {
        let message =
            format!("secret/{SAVED_FILES_SECRET} of namespace {namespace}, with the Compose files, is unreadable");
        CliError::failed(message, "get the files from elsewhere; the next `up` saves them again")
    };
    SavedFiles::parse(&secret).map(Some).ok_or_else(unreadable)
}

/// Writes the Secret if it differs. The services run without it, so a failure is only a warning.
pub async fn save(connection: &Connection, namespace: &str, files: &SavedFiles) {
    if let Err(error) = waiting::retry_on_conflict(async || try_save(connection, namespace, files).await).await {
        print_warning!("backups will lack the present Compose files and .env, so keep a copy of them: {error}");
    }
}

async fn try_save(connection: &Connection, namespace: &str, files: &SavedFiles) -> Result<(), CliError> {
    let client = &connection.client;
    let stored = if_found(client.get::<Secret>(namespace, SAVED_FILES_SECRET).await)?;
    let earlier = stored.as_ref().and_then(SavedFiles::parse).unwrap_or_default();
    let wanted = files.clone().with_earlier(&earlier);
    if wanted == earlier {
        return Ok(());
    }

    if let Some(mut secret) = stored {
        wanted.write_to(&mut secret)?;
        client.update_object(secret.into(), false).await?;
    } else {
        let mut secret =
            Secret { metadata: Some(operations::named(namespace, SAVED_FILES_SECRET)), ..Secret::default() };
        wanted.write_to(&mut secret)?;
        client.create(secret).await?;
    }
    Ok(())
}

/// Deletes the Secret, if the user may.
pub async fn delete(connection: &Connection, namespace: &str) -> Result<(), CliError> {
    let client = &connection.client;
    let secret = match client.get::<Secret>(namespace, SAVED_FILES_SECRET).await {
        Err(ClientError::Denied { .. } | ClientError::NotFound { .. }) => return Ok(()),
        found => found?,
    };

    let only_this = DeleteOptions { uid: secret.uid().to_owned(), ..DeleteOptions::default() };
    if_found(client.delete_object(Kind::Secret, namespace, SAVED_FILES_SECRET, &only_this).await)?;
    Ok(())
}
