//! A PVC that *stands for* files and directories of its node.
//!
//! Pods mount these paths as hostPath volumes, and refer to the PVC without mounting it. The PVC pins them to its node,
//! and its backups and restores cover the paths in place of its own directory. Deleting it leaves the paths alone.

use serde::{Deserialize, Serialize};

use crate::{Resource, annotation_record::RecordError, problem::Problem, v1::PersistentVolumeClaim};

/// PVC annotation: [`HostPaths`] as JSON. Only a new PVC can get it, and it then also needs [`INITIAL_NODE`]. Its
/// writer must be allowed to mount the paths.
pub const ANNOTATION: &str = "minipod.dev/host-paths";
/// PVC annotation: the node to which a new directory-backed PVC is bound at once. It has no effect after the creation,
/// and only states a preference if the PVC awaits a restore.
pub const INITIAL_NODE: &str = "minipod.dev/initial-node";
/// The PVC that stands for the mounted paths below a Compose project's directory on its home node.
pub const PROJECT_PATHS_CLAIM: &str = "project-paths";
/// The entry for the whole root.
pub const WHOLE_ROOT: &str = ".";
/// The directory in which a restore stages new content, and keeps what it has replaced. Backups leave it out.
pub const RESTORE_DIRECTORY: &str = ".minipod-restore";
/// The maximum number of entries.
pub const MAX_ENTRIES: usize = 256;
/// The maximum length of the root, and of an entry.
const MAX_PATH_BYTES: usize = 1024;

/// Paths of one node. None of them may lead through a symbolic link.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostPaths {
    /// An absolute directory, without a trailing slash. A backup has its layout.
    pub root: String,
    /// Directories and files, relative to the root, or [`WHOLE_ROOT`]. They may be nested, missing or mount points.
    pub entries: Vec<String>,
}

impl HostPaths {
    /// Parses and validates the value of [`ANNOTATION`].
    ///
    /// # Errors
    /// The first mistake.
    pub fn parse(json: &str) -> Result<HostPaths, Problem> {
        let example = r#"JSON such as {"root":"/srv/app","entries":["data"]}"#;
        let paths: HostPaths = serde_json::from_str(json).map_err(|_| Problem::found(field(""), json, example))?;

        paths.validate()?;
        Ok(paths)
    }

    /// # Errors
    /// The first path that is not in its shortest form, or the wrong number of entries.
    pub fn validate(&self) -> Result<(), Problem> {
        if self.root != "/" && !self.root.strip_prefix('/').is_some_and(is_plain) {
            let wanted = "an absolute path without \".\", \"..\" or a trailing slash, such as /srv/app";
            return Err(Problem::found(field(".root"), &self.root, wanted));
        }

        if self.entries.is_empty() || self.entries.len() > MAX_ENTRIES {
            let wanted = format!("1 to {MAX_ENTRIES} entries");
            return Err(Problem::found_unquoted(field(".entries"), self.entries.len(), wanted));
        }

        match self.entries.iter().find(|entry| *entry != WHOLE_ROOT && !is_plain(entry)) {
            Some(entry) => {
                let wanted = format!("\".\", or a path below the root such as data/db, outside {RESTORE_DIRECTORY}");
                Err(Problem::found(field(".entries"), entry, wanted))
            }
            None => Ok(()),
        }
    }

    /// The value of [`ANNOTATION`].
    #[must_use]
    pub fn to_annotation(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }

    /// The absolute path of an entry.
    #[must_use]
    pub fn path_of(&self, entry: &str) -> String {
        if entry == WHOLE_ROOT { self.root.clone() } else { format!("{}/{entry}", self.root.trim_end_matches('/')) }
    }

    /// The entries that are not inside another one, sorted by their components.
    #[must_use]
    pub fn outermost(&self) -> Vec<&str> {
        let mut entries: Vec<&str> = self.entries.iter().map(String::as_str).collect();
        entries.retain(|entry| self.entries.iter().all(|other| other == entry || !is_within(entry, other)));

        entries.sort_by(|left, right| left.split('/').cmp(right.split('/')));
        entries.dedup();
        entries
    }

    /// The absolute paths of the [`HostPaths::outermost`] entries.
    #[must_use]
    pub fn absolute(&self) -> Vec<String> {
        self.outermost().into_iter().map(|entry| self.path_of(entry)).collect()
    }

    /// Whether an absolute path is an entry, or inside one.
    #[must_use]
    pub fn covers(&self, path: &str) -> bool {
        let leaves = path.split('/').any(|name| name == "..");
        !leaves && self.entries.iter().any(|entry| is_within(path, &self.path_of(entry)))
    }
}

/// Whether `path` is `outer`, or inside it. Both are absolute, or both are relative to the same directory.
#[must_use]
pub fn is_within(path: &str, outer: &str) -> bool {
    outer == WHOLE_ROOT || std::path::Path::new(path).starts_with(outer)
}

/// Whether a relative path consists of ordinary names.
#[must_use]
pub fn is_plain(path: &str) -> bool {
    let is_name = |name: &str| !matches!(name, "" | "." | ".." | RESTORE_DIRECTORY);
    path.len() <= MAX_PATH_BYTES && !path.contains('\0') && path.split('/').all(is_name)
}

fn field(suffix: &str) -> String {
    format!("metadata.annotations[{ANNOTATION}]{suffix}")
}

impl PersistentVolumeClaim {
    /// The paths that a stored PVC stands for. The API server copies them from [`ANNOTATION`] into the PVC's data
    /// record once it has admitted them, so the annotation alone does not count.
    ///
    /// # Errors
    /// If the record is unreadable.
    pub fn host_paths(&self) -> Result<Option<HostPaths>, RecordError> {
        Ok(self.data()?.host_paths)
    }

    /// The value of [`INITIAL_NODE`].
    pub fn initial_node(&self) -> Option<&str> {
        self.meta().annotations.get(INITIAL_NODE).map(String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn paths(root: &str, entries: &[&str]) -> HostPaths {
        HostPaths { root: root.to_owned(), entries: entries.iter().copied().map(str::to_owned).collect() }
    }

    #[test]
    fn no_entry_can_leave_the_root() {
        for (root, entry, is_valid) in [
            ("/srv/app", "data/db", true),
            ("/srv/app", ".", true),
            ("/", "mnt/media", true),
            ("srv", "data", false),
            ("/srv/", "data", false),
            ("/srv/../etc", "data", false),
            ("/srv", "../etc", false),
            ("/srv", "/etc", false),
            ("/srv", "./data", false),
            ("/srv", "", false),
            ("/srv", ".minipod-restore/old", false),
        ] {
            assert_eq!(HostPaths::parse(&paths(root, &[entry]).to_annotation()).is_ok(), is_valid, "{root} {entry}");
        }

        assert!(HostPaths::parse("/srv").is_err() && paths("/srv", &[]).validate().is_err());
    }

    #[test]
    fn an_entry_covers_what_is_inside_it() {
        let listed = paths("/srv", &["a-b", "a/x", "data/db", "data", "data"]);
        assert_eq!(listed.absolute(), ["/srv/a/x", "/srv/a-b", "/srv/data"]);
        assert_eq!(paths("/srv", &["data", "."]).absolute(), ["/srv"]);

        for (path, is_covered) in [
            ("/srv/data/", true),
            ("/srv/a/x/y", true),
            ("/srv/a", false),
            ("/srv/data2", false),
            ("/srv/data/..", false),
        ] {
            assert_eq!(listed.covers(path), is_covered, "{path}");
        }
    }
}
