//! Atomically updates the files of a ConfigMap, Secret, downward API or projected volume, like the kubelet's atomic
//! writer.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::Permissions;
use std::io::{self, Write as _};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt, chown, symlink};
use std::path::Path;

use minipod_fs::ignore_absence;

use super::preserved_mounts;

/// Name of the symbolic link to the directory with the current files. The names that containers see are symbolic links
/// through it, such as `key` → `..data/key`.
const DATA: &str = "..data";
/// Temporary name of a new `..data` link, until it is renamed over the old link.
const DATA_TEMP: &str = "..data_tmp";

/// A file of a volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct File {
    /// The file's content.
    pub bytes: Vec<u8>,
    /// The file's permission bits.
    pub mode: u32,
}

/// The files of a volume, by their relative paths.
pub type Files = BTreeMap<String, File>;

/// The owner of a volume's files, as host ids.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Owner {
    /// The user id. `None` for the agent's user.
    pub user: Option<u32>,
    /// The group id. `None` for the agent's group.
    pub group: Option<u32>,
    /// Whether the group is the pod's fsGroup. Then new files in the volume's directories belong to that group too.
    pub shared: bool,
}

/// Replaces the files of the volume in `dir`. Returns whether they have changed.
///
/// The files are written to a new directory. Then the link `..data` is switched to that directory atomically, so that
/// no reader sees a mix of old and new files. The visible names are links through `..data`. These links change only
/// when files are added or removed.
///
/// # Errors
/// When a file operation fails. If the new files could not be written, the volume keeps its old files.
pub fn publish(dir: &Path, files: &Files, owner: Owner) -> io::Result<bool> {
    let data = dir.join(DATA);
    let current = std::fs::read_link(&data).ok();
    if let Some(current) = &current
        && read_all(&dir.join(current), Path::new(""))? == *files
    {
        update_visible_links(dir, files)?;
        return Ok(false);
    }

    let fresh = fresh_dir(dir)?;
    let fresh_name = fresh.file_name().map(std::ffi::OsStr::to_owned).unwrap_or_default();
    let written = write_all(&fresh, files, owner).and_then(|()| {
        let temp_path = dir.join(DATA_TEMP);
        ignore_absence(std::fs::remove_file(&temp_path))?;
        symlink(&fresh_name, &temp_path)?;
        std::fs::rename(&temp_path, &data)
    });
    if let Err(error) = written {
        let _ = std::fs::remove_dir_all(&fresh);
        return Err(error);
    }

    update_visible_links(dir, files)?;
    // Removes the directory with the old files, and directories that a killed agent has left.
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        let is_ours = name.to_str().is_some_and(|name| name.starts_with("..")) && entry.file_type()?.is_dir();
        if is_ours && name != fresh_name {
            std::fs::remove_dir_all(entry.path())?;
        }
    }

    Ok(true)
}

/// Creates a mount point at `path` in the volume `dir`, which later calls of [`publish`] keep.
///
/// # Errors
/// When a file operation fails.
pub fn make_mount_point(dir: &Path, path: &Path, is_dir: bool) -> io::Result<()> {
    // Names that begin with two dots belong to this module. The pod supervisor (shim) rejects such a mount.
    if path.as_os_str().as_encoded_bytes().starts_with(b"..") {
        return Ok(());
    }
    preserved_mounts::preserve(dir, &dir.join(DATA), path, is_dir)
}

/// Whether [`publish`] has written files into the directory.
#[must_use]
pub fn is_published(dir: &Path) -> bool {
    dir.join(DATA).is_symlink()
}

fn fresh_dir(dir: &Path) -> io::Result<std::path::PathBuf> {
    let mut stamp = crate::clock::wall_ms();
    loop {
        let fresh = dir.join(format!("..{stamp}"));
        match std::fs::create_dir(&fresh) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => stamp += 1,
            Err(error) => return Err(error),
            Ok(()) => {
                return Ok(fresh);
            }
        }
    }
}

fn write_all(root: &Path, files: &Files, owner: Owner) -> io::Result<()> {
    // chown clears the set-group-id bit, so the mode is set after it.
    let own = |path: &Path, mode: u32| {
        chown(path, owner.user, owner.group).and_then(|()| std::fs::set_permissions(path, Permissions::from_mode(mode)))
    };

    let dir_mode = if owner.shared { 0o2755 } else { 0o755 };
    own(root, dir_mode)?;
    for (path, file) in files {
        let file_path = root.join(path);
        let mut parent = root.to_owned();
        for part in Path::new(path).parent().into_iter().flat_map(Path::components) {
            parent.push(part);
            match std::fs::create_dir(&parent) {
                Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
                _ => own(&parent, dir_mode)?,
            }
        }

        // Containers can already see the directory. Only root can read the file until it has its owner and its mode.
        let mut open = std::fs::OpenOptions::new();
        open.write(true).create_new(true).mode(0o600).open(&file_path)?.write_all(&file.bytes)?;
        own(&file_path, file.mode)?;
    }

    Ok(())
}

/// All files below the directory. The result is empty if the directory does not exist.
fn read_all(root: &Path, below: &Path) -> io::Result<Files> {
    let mut out = Files::new();
    let entries = match std::fs::read_dir(root.join(below)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(out),
        entries => entries?,
    };

    for entry in entries {
        let entry = entry?;
        let path = below.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            out.extend(read_all(root, &path)?);
        } else {
            let mode = entry.metadata()?.permissions().mode() & 0o777;
            let file = File { bytes: std::fs::read(entry.path())?, mode };
            out.insert(path.to_string_lossy().into_owned(), file);
        }
    }

    Ok(out)
}

/// Creates a symbolic link through `..data` for the first component of each path, and removes links that are not needed
/// any more. Nested mount points are preserved, and mirror the files of the same name.
fn update_visible_links(dir: &Path, files: &Files) -> io::Result<()> {
    let wanted: BTreeSet<&str> = files.keys().filter_map(|path| path.split('/').next()).collect();
    for name in wanted.iter().filter(|name| !preserved_mounts::is_preserved(&dir.join(name))) {
        let target = Path::new(DATA).join(name);
        let location = dir.join(name);
        match symlink(&target, &location) {
            // A container was started with a subPath of this name before the file existed. So an empty directory was
            // created in its place.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists && !location.is_symlink() => {
                std::fs::remove_dir_all(&location)?;
                symlink(&target, &location)?;
            }
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
    }

    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        let stale = name.to_str().is_none_or(|name| !name.starts_with("..") && !wanted.contains(name));
        if stale && entry.file_type()?.is_symlink() {
            std::fs::remove_file(entry.path())?;
        } else if preserved_mounts::is_preserved(&entry.path()) {
            preserved_mounts::mirror(dir, &dir.join(DATA).join(&name), &entry.path())?;
        }
    }

    Ok(())
}

/// Whether the volume in this directory has the path. An empty directory that was only created for a missing subPath
/// does not count.
#[must_use]
pub fn contains(dir: &Path, path: &str) -> bool {
    dir.join(DATA).join(path).exists()
}

/// The names at the top of the volume in this directory, sorted.
#[must_use]
pub fn names(dir: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(dir.join(DATA)).into_iter().flatten().flatten();
    let mut names: Vec<String> = entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
    names.sort();
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    fn some(pairs: &[(&str, &str, u32)]) -> Files {
        let file = |(path, text, mode): &(&str, &str, u32)| {
            ((*path).to_owned(), File { bytes: text.as_bytes().to_vec(), mode: *mode })
        };
        pairs.iter().map(file).collect()
    }

    /// The kernel detaches a mount when its mount point is removed, so each must keep its inode.
    #[test]
    fn mount_points_outlive_updates_and_hide_no_file() {
        use std::os::unix::fs::MetadataExt;
        let temporary = tempfile::tempdir().expect("tempdir");
        let dir = temporary.path();
        let update = |files: &[(&str, &str, u32)]| publish(dir, &some(files), Owner::default()).expect("publish");
        let read = |name: &str| std::fs::read_to_string(dir.join(name)).unwrap_or_else(|_| "none".to_owned());
        update(&[("key", "1", 0o644), ("d/e", "1", 0o644), ("d/sub/f", "1", 0o644), ("d/over", "1", 0o640)]);

        let points = [("more", true), ("x/y/file", false), ("key", false), ("d/in", true), ("d/over", false)];
        for (path, is_dir) in points.iter().chain(&points) {
            make_mount_point(dir, Path::new(path), *is_dir).expect(path);
            assert_eq!(dir.join(path).metadata().expect(path).is_dir(), *is_dir, "{path}");
        }

        // Open files keep their inodes from being used again.
        let open = points.map(|(path, _)| std::fs::File::open(dir.join(path)).expect(path));
        let shown = || ["key", "d/e", "d/sub/f", "d/over", "d/new"].map(read).join(",");
        assert_eq!(shown(), "1,1,1,1,none");
        assert_eq!(dir.join("d/over").metadata().expect("there").mode() & 0o777, 0o640);
        assert!(!update(&[("key", "1", 0o644), ("d/e", "1", 0o644), ("d/sub/f", "1", 0o644), ("d/over", "1", 0o640)]));

        update(&[("key", "2", 0o644), ("d/e", "2", 0o644), ("d/new", "2", 0o644), ("more", "2", 0o644)]);
        assert_eq!(shown(), "2,2,none,,2");
        update(&[]);
        assert_eq!(shown(), ",none,none,,none");

        for ((path, _), before) in points.iter().zip(open) {
            assert_eq!(dir.join(path).metadata().expect(path).ino(), before.metadata().expect(path).ino(), "{path}");
        }
    }

    #[test]
    fn all_files_are_updated_atomically() {
        let temporary = tempfile::tempdir().expect("tempdir");
        let dir = temporary.path();
        assert!(publish(dir, &some(&[("a", "1", 0o644), ("d/e", "2", 0o600)]), Owner::default()).expect("publish"));

        let read = |name: &str| std::fs::read_to_string(dir.join(name)).ok();
        assert_eq!((read("a").as_deref(), read("d/e").as_deref()), (Some("1"), Some("2")));
        assert_eq!(std::fs::read_link(dir.join("a")).expect("link"), Path::new("..data/a"));

        let old = std::fs::read_link(dir.join(DATA)).expect("link");
        assert!(!publish(dir, &some(&[("a", "1", 0o644), ("d/e", "2", 0o600)]), Owner::default()).expect("again"));
        assert_eq!(std::fs::read_link(dir.join(DATA)).expect("link"), old, "what is the same is left alone");

        // Leftovers from a killed agent.
        std::fs::create_dir(dir.join("..1")).expect("mkdir");
        symlink("nowhere", dir.join(DATA_TEMP)).expect("symlink");
        assert!(publish(dir, &some(&[("a", "9", 0o400), ("z", "", 0o644)]), Owner::default()).expect("publish"));
        assert_eq!((read("a").as_deref(), read("z").as_deref(), read("d/e")), (Some("9"), Some(""), None));

        let names: BTreeSet<String> = std::fs::read_dir(dir)
            .expect("read")
            .map(|entry| entry.expect("entry").file_name().to_string_lossy().into_owned())
            .filter(|name| name == DATA || !name.starts_with("..") || name == "..1" || *name == old.to_string_lossy())
            .collect();
        assert_eq!(names, ["..data", "a", "z"].map(str::to_owned).into());
        assert!(publish(dir, &Files::new(), Owner::default()).expect("publish nothing"));
        assert_eq!(read("a"), None);
    }
}
