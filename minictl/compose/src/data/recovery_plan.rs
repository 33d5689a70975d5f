//! Decides which saved files a recovery writes, and where. Whoever may write a namespace's Secrets controls their paths
//! and content, and root runs the recovery. So nothing leaves the project's directory unless the user has that project's
//! files already.

use std::cell::RefCell;
use std::io;
use std::path::{Path, PathBuf};

use minipod_compose_file::{ComposeInputs, ComposeOptions};
use minipod_proto::host_paths::RESTORE_DIRECTORY;

use super::saved_files::{FileOwner, SavedFile, SavedFiles};
use crate::project::ThisMachine;

const DRAFT_EXTENSION: &str = "recovering-";

/// A file of this machine as the cluster has it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopiedFile {
    pub path: PathBuf,
    pub content: Vec<u8>,
    pub mode: u32,
    /// `None` for the user who recovers it.
    pub owner: Option<FileOwner>,
}

impl CopiedFile {
    /// Only its owner may read a file of variables, because its new parent directories may be more open than the old.
    fn at(path: PathBuf, saved: &SavedFile) -> CopiedFile {
        let is_yaml = path.extension().is_some_and(|extension| extension == "yaml" || extension == "yml");
        let mode = saved.mode & if is_yaml || saved.is_mounted { 0o777 } else { 0o700 };

        CopiedFile { path, content: saved.content.clone(), mode, owner: Some(saved.owner) }
    }

    /// Docker puts an empty directory in place of a missing file.
    pub fn is_missing(&self) -> bool {
        match self.path.symlink_metadata() {
            Ok(found) => found.is_dir() && self.path.read_dir().is_ok_and(|mut entries| entries.next().is_none()),
            Err(_) => true,
        }
    }

    /// Whether this machine has the file with the same content.
    pub fn is_present(&self) -> bool {
        self.path.is_file() && std::fs::read(&self.path).is_ok_and(|content| content == self.content)
    }

    /// Where this process writes the content, before the file gets its name.
    pub fn draft(&self) -> PathBuf {
        self.path.with_added_extension(format!("{DRAFT_EXTENSION}{}", std::process::id()))
    }

    /// Whether `path` is the [`draft`](Self::draft) of any process. A killed one leaves it behind.
    pub fn has_draft_at(&self, path: &Path) -> bool {
        let extension = path.extension().and_then(|extension| extension.to_str());
        let process = extension.and_then(|extension| extension.strip_prefix(DRAFT_EXTENSION));

        process.is_some_and(|process| process.parse::<u32>().is_ok()) && path.with_extension("") == self.path
    }

    /// Whether the path is below `directory`, with no symbolic link on the way.
    pub fn is_inside(&self, directory: &Path) -> bool {
        let Ok(rest) = self.path.strip_prefix(directory) else { return false };
        let mut parents = self.path.ancestors().skip(1).take_while(|parent| parent.starts_with(directory));

        rest.components().all(|part| matches!(part, std::path::Component::Normal(_)))
            && self.path != directory
            && parents.all(|parent| parent == directory || !parent.is_symlink())
    }
}

/// The inputs of a project whose missing files come from the Secret.
pub struct SavedInputs<'a> {
    saved: &'a SavedFiles,
    directory: &'a Path,
    /// Whether this machine's files and variables take precedence. Otherwise none are read.
    uses_this_machine: bool,
    /// The saved files that the loader has taken.
    used: RefCell<Vec<CopiedFile>>,
}

impl<'a> SavedInputs<'a> {
    pub fn new(saved: &'a SavedFiles, directory: &'a Path, uses_this_machine: bool) -> SavedInputs<'a> {
        SavedInputs { saved, directory, uses_this_machine, used: RefCell::default() }
    }

    /// The options of the last `up`.
    pub fn options(&self) -> ComposeOptions {
        let relocated =
            |paths: &[PathBuf]| paths.iter().map(|path| self.saved.relocated(path, self.directory)).collect();

        ComposeOptions {
            working_directory: self.directory.to_owned(),
            files: relocated(&self.saved.compose_files),
            project_name: Some(self.saved.project.clone()),
            project_directory: Some(self.directory.to_owned()),
            env_files: relocated(&self.saved.env_files),
            profiles: self.saved.profiles.clone(),
            services: Vec::new(),
        }
    }

    /// The saved files of the project's directory, and those elsewhere that the loader has taken.
    pub fn into_files(self) -> Vec<CopiedFile> {
        let inside = self.saved.files.iter().filter(|file| file.path.starts_with(&self.saved.directory));
        let inside = inside.map(|file| CopiedFile::at(self.saved.relocated(&file.path, self.directory), file));

        let mut files: Vec<CopiedFile> = inside.filter(|file| file.is_inside(self.directory)).collect();
        for file in self.used.take() {
            if !files.contains(&file) {
                files.push(file);
            }
        }
        files
    }
}

impl ComposeInputs for SavedInputs<'_> {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        if self.uses_this_machine && (path.is_relative() || path.exists()) {
            return ComposeInputs::read(&ThisMachine, path);
        }

        let relocated = self.saved.files.iter().find(|file| self.saved.relocated(&file.path, self.directory) == path);
        let found = relocated.or_else(|| self.saved.files.iter().find(|file| file.path == path));
        let file = found.ok_or(io::ErrorKind::NotFound)?;

        self.used.borrow_mut().push(CopiedFile::at(path.to_owned(), file));
        Ok(file.content.clone())
    }

    fn variable(&self, name: &str) -> Option<String> {
        if self.uses_this_machine { ThisMachine.variable(name) } else { None }
    }
}

/// Whether a directory is missing, or has only what a recovery of this project puts there: its `data` paths and `files`,
/// also half written. Any other directory, such as /etc, gets no file unasked.
pub fn has_only(directory: &Path, data: &[PathBuf], files: &[CopiedFile]) -> bool {
    let entries = match directory.read_dir() {
        Ok(entries) => entries,
        Err(error) => return error.kind() == io::ErrorKind::NotFound,
    };

    let is_own = |path: PathBuf| {
        path.ends_with(RESTORE_DIRECTORY)
            || data.iter().any(|own| own.starts_with(&path))
            || files.iter().any(|file| file.path.starts_with(&path) && file.is_present())
            || files.iter().any(|file| file.has_draft_at(&path))
            || (files.iter().any(|file| file.path.starts_with(&path) && file.is_inside(directory))
                && has_only(&path, data, files))
    };
    entries.into_iter().all(|entry| entry.is_ok_and(|entry| is_own(entry.path())))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn saved(files: &[(&str, &str)]) -> SavedFiles {
        let owner = FileOwner { user: 7, group: 8 };
        let files = files.iter().map(|(path, text)| SavedFile {
            path: path.into(),
            mode: 0o4644,
            owner,
            is_mounted: false,
            content: text.as_bytes().to_vec(),
        });

        SavedFiles {
            project: "shop".into(),
            directory: "/srv/shop".into(),
            compose_files: vec!["/srv/shop/compose.yaml".into()],
            files: files.collect(),
            ..SavedFiles::default()
        }
    }

    #[test]
    fn a_file_outside_the_project_counts_only_if_the_project_reads_it() {
        let saved = saved(&[
            ("/srv/shop/compose.yaml", "{include: [../db.yaml], services: {web: {image: $WEB}}}"),
            ("/srv/shop/.env", "WEB=nginx"),
            ("/srv/db.yaml", "services: {db: {image: db}}"),
            ("/srv/unused", ""),
            ("/srv/shop/../other", ""),
        ]);
        let inputs = SavedInputs::new(&saved, Path::new("/new/place"), false);

        let project = minipod_compose_file::load_project(&inputs.options(), &inputs).expect("a project");

        assert_eq!(Vec::from_iter(project.services.keys()), ["db", "web"]);
        let files = inputs.into_files().into_iter().map(|file| format!("{} {:o}", file.path.display(), file.mode));
        assert_eq!(Vec::from_iter(files), ["/new/place/compose.yaml 644", "/new/place/.env 600", "/new/db.yaml 644"]);
    }

    #[test]
    fn a_link_or_a_foreign_file_keeps_a_recovery_out() {
        let top = tempfile::tempdir().expect("a directory");
        let directory = top.path().join("shop");
        let file = |name: &str| CopiedFile { path: directory.join(name), content: b"a".into(), mode: 0, owner: None };
        let data = [directory.join("data/db")];
        assert!(has_only(&directory, &data, &[]));

        fs::create_dir_all(&data[0]).expect("made");
        std::os::unix::fs::symlink(top.path(), directory.join("data/link")).expect("linked");
        let inside = ["data/db/x", "new/x", "data/link/x", "../x"].map(|name| file(name).is_inside(&directory));
        assert_eq!(inside, [true, true, false, false]);

        for (content, is_own) in [("a", true), ("b", false)] {
            fs::write(directory.join(".env"), content).expect("written");
            assert_eq!(has_only(&directory, &data, &[file(".env")]), is_own, "{content}");
        }
    }

    #[test]
    fn the_leftovers_of_a_killed_recovery_do_not_keep_the_next_one_out() {
        let top = tempfile::tempdir().expect("a directory");
        let file = |name: &str| CopiedFile { path: top.path().join(name), content: b"a".into(), mode: 0, owner: None };
        let files = [file(".env"), file("conf/app.conf")];

        fs::create_dir(top.path().join("conf")).expect("made");
        assert!(has_only(top.path(), &[], &files));

        for file in &files {
            fs::write(file.draft(), "").expect("written");
        }
        assert!(has_only(top.path(), &[], &files));

        fs::write(top.path().join("conf/other.recovering-1"), "").expect("written");
        assert!(!has_only(top.path(), &[], &files));
    }
}
