//! Tests of the exchange on real directories.

use std::os::unix::fs::{MetadataExt, symlink};

use minipod_backup::path_of_handle;
use minipod_proto::host_paths::{HostPaths, RESTORE_DIRECTORY, is_within};
use nix::mount::{MsFlags, mount, umount};
use nix::sched::{CloneFlags, unshare};

use super::*;

const EPOCH: JournalName = JournalName::Epoch(1);

struct Project {
    _directory: tempfile::TempDir,
    root: PathBuf,
    claims: PathBuf,
}

impl Project {
    fn with(files: &[&str]) -> Project {
        let directory = tempfile::tempdir().expect("a directory");
        let top = directory.path().canonicalize().expect("a path");
        let project = Project { _directory: directory, root: top.join("app"), claims: top.join("claims") };

        write(&project.root, files, "old");
        project
    }

    fn journals(&self) -> Journals {
        Journals::of(&self.claims, "uid")
    }

    /// Stages these files for epoch 1.
    fn stage(&self, entries: &[&str], files: &[&str]) -> Journal {
        let entries = entries.iter().copied().map(str::to_owned).collect();
        let paths = HostPaths { root: self.root.display().to_string(), entries };
        let mut journal = Journal::plan(&paths, "1").expect("planned");

        for (base, entries) in journal.entries_by_base() {
            let is_here = |file: &&str| entries.iter().any(|entry| is_within(file, entry));
            let staging = journal.make_staging(base).expect("made");
            write(&path_of_handle(&staging), &Vec::from_iter(files.iter().copied().filter(is_here)), "new");
        }

        journal.end_staging().expect("staged");
        self.journals().write(EPOCH, &journal).expect("written");
        journal
    }

    /// Each file as `PATH=CONTENT`, with `~` for the restore directory.
    fn files(&self) -> Vec<String> {
        let mut found = Vec::new();
        let mut pending = vec![self.root.clone()];
        while let Some(path) = pending.pop() {
            match std::fs::read_dir(&path) {
                Ok(entries) => pending.extend(entries.map(|entry| entry.expect("an entry").path())),
                Err(_) => {
                    let name = path.strip_prefix(&self.root).expect("below").display().to_string();
                    let content = std::fs::read_to_string(&path).expect("read");
                    found.push(format!("{}={content}", name.replace(RESTORE_DIRECTORY, "~")));
                }
            }
        }

        found.sort();
        found
    }
}

fn write(directory: &Path, files: &[&str], content: &str) {
    for path in files.iter().map(|file| directory.join(file)) {
        std::fs::create_dir_all(path.parent().expect("a parent")).expect("made");
        std::fs::write(path, content).expect("written");
    }
}

#[test]
fn only_the_entries_that_the_backup_has_are_replaced_and_an_undo_brings_them_back() {
    let project = Project::with(&["data/a", "app.conf", "cache/c", "compose.yaml"]);
    let before = project.files();
    project.stage(&["data", "app.conf", "cache", "sub/added"], &["data/b", "app.conf", "sub/added/d"]);
    assert!(before.iter().all(|file| project.files().contains(file)), "staging changes nothing");

    finish(&project.claims.join("shop_paths_1.uid")).expect("finished");
    let live = ["app.conf=new", "cache/c=old", "compose.yaml=old", "data/b=new", "sub/added/d=new"];
    assert_eq!(project.files(), [&live[..], &["~/replaced-1/app.conf=old", "~/replaced-1/data/a=old"]].concat());

    let done = project.journals().finish(1).expect("repeated").expect("a journal");
    assert_eq!(done.kept_in(), [project.root.join(".minipod-restore/replaced-1").display().to_string()]);

    project.journals().write(JournalName::Epoch(2), &done.reversed("2").expect("planned")).expect("written");
    project.journals().finish(2).expect("undone");
    let undone = ["~/replaced-2/app.conf=new", "~/replaced-2/data/b=new", "~/replaced-2/sub/added/d=new"];
    assert_eq!(project.files(), [before, undone.map(str::to_owned).to_vec()].concat());
    assert!(done.reversed("3").is_err(), "that content is back in place");
}

#[test]
fn each_stage_can_be_repeated_after_a_crash() {
    for entry in ["data", "."] {
        for completed_stages in [1, 2] {
            let project = Project::with(&["data/a"]);
            let inode = project.root.metadata().expect("there").ino();
            let mut journal = project.stage(&[entry], &["data/b"]);
            for _ in 0..completed_stages {
                // The crash comes before the last stage is recorded.
                project.journals().write(EPOCH, &journal).expect("written");
                journal.advance().expect("advanced");
            }

            project.journals().finish(1).expect("finished");
            assert_eq!(project.files(), ["data/b=new", "~/replaced-1/data/a=old"], "{entry} {completed_stages}");
            assert_eq!(project.root.metadata().expect("there").ino(), inode);
        }
    }
}

#[test]
fn what_appears_during_an_exchange_is_kept_too() {
    let project = Project::with(&["data/a"]);
    let mut journal = project.stage(&["data"], &["data/b"]);
    journal.advance().expect("cleared");
    project.journals().write(EPOCH, &journal).expect("written");
    write(&project.root, &["data/late"], "late");

    project.journals().finish(1).expect("finished");
    assert_eq!(project.files(), ["data/b=new", "~/replaced-1/data.2/late=late", "~/replaced-1/data/a=old"]);
}

#[test]
fn nothing_changes_if_the_staged_content_is_gone() {
    let project = Project::with(&["data/a"]);
    project.stage(&["data"], &["data/b"]);
    std::fs::remove_dir_all(project.root.join(RESTORE_DIRECTORY)).expect("removed");

    assert!(project.journals().finish(1).is_err());
    assert_eq!(project.files(), ["data/a=old"]);
}

#[test]
fn a_link_in_place_of_a_parent_is_not_followed() {
    let outside = Project::with(&["db/secret"]);
    let project = Project::with(&["data/db/a"]);
    project.stage(&["data/db"], &["data/db/b"]);
    std::fs::rename(project.root.join("data"), project.root.join("moved")).expect("renamed");
    symlink(&outside.root, project.root.join("data")).expect("linked");

    let error = project.journals().finish(1).expect_err("a link");
    assert!(crate::report::chain(&error).contains("symbolic link"), "{error}");
    assert_eq!(outside.files(), ["db/secret=old"]);
}

#[test]
fn discarding_deletes_staged_content_but_never_replaced_content() {
    let project = Project::with(&["data/a"]);
    project.stage(&["data"], &["data/b"]);
    project.journals().discard(EPOCH);
    assert!(!project.root.join(RESTORE_DIRECTORY).exists());

    project.stage(&["data"], &["data/b"]);
    let done = project.journals().finish(1).expect("finished").expect("a journal");
    project.journals().write(JournalName::Epoch(2), &done.reversed("2").expect("planned")).expect("written");
    project.journals().discard_all();
    assert_eq!(project.files(), ["data/b=new", "~/replaced-1/data/a=old"]);
}

#[test]
fn a_mount_point_keeps_its_former_content_on_its_own_disk() {
    std::thread::spawn(restore_mount_point_in_own_namespace).join().expect("passed");
}

fn restore_mount_point_in_own_namespace() {
    unshare(CloneFlags::CLONE_NEWNS).expect("a mount namespace (needs root)");
    mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_PRIVATE, None::<&str>).expect("private");
    let project = Project::with(&["app.conf", "data/disk/hidden"]);
    let disk = project.root.join("data/disk");
    mount(Some("tmpfs"), &disk, Some("tmpfs"), MsFlags::empty(), None::<&str>).expect("mounted");
    write(&disk, &["a"], "old");

    let around = HostPaths { root: project.root.display().to_string(), entries: vec!["data".to_owned()] };
    let error = Journal::plan(&around, "1").expect_err("a mount inside an entry");
    assert!(crate::report::chain(&error).contains("is a mount point"), "{error}");

    project.stage(&["app.conf", "data/disk"], &["app.conf", "data/disk/b"]);
    let done = project.journals().finish(1).expect("finished").expect("a journal");
    let kept = ["data/disk/~/replaced-1/data/disk/a=old", "~/replaced-1/app.conf=old"];
    assert_eq!(project.files(), [&["app.conf=new", "data/disk/b=new"], &kept[..]].concat());
    assert_eq!(done.kept_in().len(), 2);
    umount(&disk).expect("unmounted");
}

#[test]
fn an_added_path_replaces_nothing_and_follows_no_link() {
    let project = Project::with(&["photos/a", "outside/b"]);
    let stage = |target: &str, id: &str| {
        let paths = HostPaths { root: project.root.display().to_string(), entries: vec![target.to_owned()] };
        let journal = Journal::plan(&paths, id).expect("planned");
        let staging = journal.make_staging(&project.root).expect("made");
        write(&path_of_handle(&staging), &["photos/a", "album/c"], "new");
        journal
    };

    let taken = stage("photos", "1");
    let beside = stage("photos.1", "2");
    let linked = stage("album/c", "3");
    symlink("outside", project.root.join("album")).expect("linked");
    assert!(taken.add("photos").is_err() && linked.add("album/c").is_err());
    beside.add("photos").expect("added");

    std::fs::remove_file(project.root.join("album")).expect("removed");
    for journal in [taken, beside, linked] {
        journal.delete_staged().expect("deleted");
    }
    assert_eq!(project.files(), ["outside/b=old", "photos.1/a=new", "photos/a=old"]);
}

#[test]
fn only_a_companion_of_the_same_epoch_completes_a_move() {
    let project = Project::with(&["compose.yaml"]);
    let mut journal = project.stage(&["data"], &["data/rows"]);
    journal.companions = vec!["companion".to_owned()];
    project.journals().write(EPOCH, &journal).expect("written");

    for (uid, epoch, has_arrived) in [("stranger", 1, false), ("companion", 2, false), ("companion", 1, true)] {
        Journals::of(&project.claims, uid).finish(epoch).expect("finished");
        assert_eq!(project.root.join("data/rows").exists(), has_arrived, "{uid} {epoch}");
    }
}
