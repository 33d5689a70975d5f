//! Uses cgroups to determine whether the process that owns a socket is outside all pods.
//!
//! The node agent places a pod's processes in cgroups below `ROOT/UID`, where UID is the pod's uid and ROOT can be
//! anything. So a cgroup with a UUID in its path counts as a pod's cgroup.
//!
//! On machines with only cgroup v2, the kernel reports the socket's cgroup id. The id is the inode of the cgroup
//! directory, which this module searches for. Where cgroup v1 is in use, the id says nothing about pod cgroups, so this
//! module searches /proc for the processes that have the socket open.

use std::{
    collections::BTreeSet,
    ffi::{OsStr, OsString},
    fs::{self, File},
    io::{self, Read as _},
    os::unix::fs::{DirEntryExt as _, MetadataExt as _},
    path::{Path, PathBuf},
    sync::Mutex,
};

use minipod_component_base::lock;
use minipod_fs::mountinfo;
use minipod_socket_owner::ClientSocket;

/// Id of the root cgroup. Kernels before 5.15 can give this id to sockets of all cgroups, once something has used the
/// cgroup v1 controllers net_cls or net_prio. So for this id, the search in /proc decides.
const ROOT_CGROUP_ID: u64 = 1;

/// Caches the ids of cgroups that are outside of pods. An entry never becomes stale: the kernel does not reuse an id,
/// and v2 cgroups cannot be renamed or moved.
static OUTSIDE: Mutex<BTreeSet<u64>> = Mutex::new(BTreeSet::new());
/// Maximum number of ids in [`OUTSIDE`]. It needs a limit, because each login session and each service start creates a
/// cgroup.
const MAX_OUTSIDE: usize = 1000;

/// Whether the process that has the socket is outside of all pods. False if the API server cannot see that process.
///
/// # Errors
/// When /proc cannot be read, or the process exits meanwhile.
pub(super) fn is_outside_of_pods(socket: &ClientSocket) -> io::Result<bool> {
    let own_cgroups = fs::read_to_string("/proc/self/cgroup")?;
    match socket.cgroup {
        Some(id) if id != ROOT_CGROUP_ID && has_only_version_2(&own_cgroups) => is_outside_by_id(id),
        _ => is_outside_by_process(socket.inode),
    }
}

/// Whether the machine uses only cgroup v2. `cgroups` is the content of `/proc/PID/cgroup`, where v2 has the line
/// `0::PATH` and each v1 hierarchy has a line with another number.
fn has_only_version_2(cgroups: &str) -> bool {
    cgroups.lines().all(|line| line.starts_with("0::"))
}

/// Whether a cgroup's path, or a part of it, contains a UUID, which counts as a pod's uid. Some cgroup managers write
/// the uid with `_` in place of `-`.
fn has_pod_uid(path: &str) -> bool {
    // Terminals, tmux and snap put a UUID into the names of their systemd scopes (`vte-spawn-UUID.scope`), and `sudo`
    // stays in such a scope. These UUIDs are not pod uids, so scopes are skipped.
    path.split('/').filter(|name| !name.ends_with(".scope")).any(|name| name.as_bytes().windows(36).any(is_uuid))
}

fn is_uuid(text: &[u8]) -> bool {
    text.iter().enumerate().all(|(index, byte)| match index {
        8 | 13 | 18 | 23 => matches!(byte, b'-' | b'_'),
        _ => byte.is_ascii_hexdigit(),
    })
}

pub(super) fn is_outside_by_id(id: u64) -> io::Result<bool> {
    if lock(&OUTSIDE).contains(&id) {
        return Ok(true);
    }

    let mounts = fs::read(mountinfo::OF_PROCESS)?;
    let found = cgroup2_mounts(&mounts).iter().any(|top| has_cgroup_outside_of_pods(top, id));
    if found {
        let mut known = lock(&OUTSIDE);
        if known.len() >= MAX_OUTSIDE {
            known.clear();
        }
        known.insert(id);
    }

    Ok(found)
}

/// The directories where cgroup version 2 is mounted. A mount that shows only a pod's cgroup is left out, because the
/// paths in it lack the pod's uid.
fn cgroup2_mounts(mounts: &[u8]) -> Vec<PathBuf> {
    let of_version_2 = mountinfo::parse(mounts).filter(|mount| mount.file_system == b"cgroup2");
    of_version_2.filter(|mount| !has_pod_uid(&mount.root().to_string_lossy())).map(|mount| mount.point()).collect()
}

/// Searches for the cgroup `id` in the directory `top` and below, but not in the cgroups of pods. A cgroup that
/// disappears during the search counts as not found.
fn has_cgroup_outside_of_pods(top: &Path, id: u64) -> bool {
    if fs::metadata(top).is_ok_and(|top| top.ino() == id) {
        return true;
    }

    let mut folders = vec![top.to_owned()];
    while let Some(directory) = folders.pop() {
        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            let is_directory = entry.file_type().is_ok_and(|kind| kind.is_dir());
            if !is_directory || has_pod_uid(&entry.file_name().to_string_lossy()) {
                continue;
            }
            if entry.ino() == id {
                return true;
            }
            folders.push(entry.path());
        }
    }

    false
}

/// Whether at least one process has the socket open, and no such process is in a pod.
pub(super) fn is_outside_by_process(inode: u32) -> io::Result<bool> {
    let socket = OsString::from(format!("socket:[{inode}]"));
    let mut found = false;
    for entry in fs::read_dir("/proc")? {
        let entry = entry?;
        if !entry.file_name().as_encoded_bytes().iter().all(u8::is_ascii_digit) {
            continue;
        }

        if let Some(cgroups) = cgroups_of_holder(&entry.path(), &socket)? {
            if is_in_pod(&cgroups) {
                return Ok(false);
            }
            found = true;
        }
    }

    Ok(found)
}

/// Whether one of a process's cgroups is a pod's. `cgroups` is the file `/proc/PID/cgroup`, with lines such as
/// `4:memory:/minipod/UID/NAME.0` (cgroups(7)).
fn is_in_pod(cgroups: &str) -> bool {
    cgroups.lines().filter_map(|line| line.splitn(3, ':').nth(2)).any(has_pod_uid)
}

/// The content of a process's `cgroup` file, if the process has the socket open. `process` is its directory in /proc.
fn cgroups_of_holder(process: &Path, socket: &OsStr) -> io::Result<Option<String>> {
    // This fails for a process that has exited and, without root privileges, for the processes of other users.
    let Ok(files) = fs::read_dir(process.join("fd")) else { return Ok(None) };
    let is_socket = |file: &PathBuf| fs::read_link(file).is_ok_and(|target| target == socket);
    let Some(file) = files.flatten().map(|file| file.path()).find(is_socket) else { return Ok(None) };

    // The process may exit, and a new process may get its PID. An open file in /proc stays tied to its process, and
    // cannot be read after that process has exited. So open the file first, and then check again that the PID has the
    // socket.
    let Ok(mut cgroup) = File::open(process.join("cgroup")) else { return Ok(None) };
    if !is_socket(&file) {
        return Ok(None);
    }

    let mut text = String::new();
    cgroup.read_to_string(&mut text)?;
    Ok(Some(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    const UID: &str = "0b9d2c1e-55aa-4f0e-8d3c-0123456789ab";

    #[test]
    fn a_pods_cgroup_has_the_pods_uid_in_its_path() {
        for (path, is_pods) in [
            (format!("/minipod/{UID}/app.0"), true),
            (format!("/a/b/{UID}"), true),
            (format!("/../{UID}/pause (deleted)"), true),
            (format!("/{UID}/vte-spawn-{UID}.scope"), true),
            (format!("/kubepods.slice/kubepods-pod{}.slice/cri-1.scope", UID.replace('-', "_")), true),
            (format!("/kubepods/burstable/pod{}/1", UID.to_uppercase()), true),
            (format!("/user.slice/user-1000.slice/vte-spawn-{UID}.scope"), false),
            (format!("/x/{}", UID.replace('-', "")), false),
            (format!("/x/{}", &UID[1..]), false),
            ("/system.slice/minipod-nodeagent.service".to_owned(), false),
            ("/".to_owned(), false),
            (String::new(), false),
        ] {
            assert_eq!(has_pod_uid(&path), is_pods, "{path}");
            let cgroups = format!("5:pids:/\n4:name=a:b:/c\n0::{path}\n");
            assert_eq!(is_in_pod(&cgroups), is_pods, "{cgroups}");
        }
    }

    #[test]
    fn the_versions_are_known_by_the_cgroups_of_a_process() {
        for (cgroups, only_version_2) in [
            ("0::/system.slice/a.service\n", true),
            ("1:net_cls:/\n0::/a\n", false),
            ("9:name=systemd:/\n8:pids:/\n0::/\n", false),
            ("8:pids:/\n", false),
        ] {
            assert_eq!(has_only_version_2(cgroups), only_version_2, "{cgroups}");
        }
    }

    #[test]
    fn mounts_of_a_pods_cgroup_are_left_out() {
        let mounts = format!(
            "30 25 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n\
             31 25 0:26 /../.. /host rw - cgroup2 cgroup rw\n\
             32 25 0:26 /minipod/{UID}/a.0 /pod rw - cgroup2 cgroup rw\n\
             33 25 0:27 / /sys/fs/cgroup/pids rw - cgroup cgroup rw,pids\n\
             nonsense\n"
        );
        assert_eq!(cgroup2_mounts(mounts.as_bytes()), [Path::new("/sys/fs/cgroup"), Path::new("/host")]);
    }
}
