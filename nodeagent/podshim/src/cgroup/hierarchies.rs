//! Detects which cgroup hierarchies the machine has, and which of them minipod uses.

use std::fs;
use std::io::{self, BufRead};
use std::path::{Path, PathBuf};

use minipod_fs::mountinfo::{self, MountLine};
use minipod_fs::{FileError, file_error};

use super::CgroupHandle;
use crate::mounts;

/// The v1 controllers that minipod can use.
pub(super) const V1_CONTROLLERS: [&str; 6] = ["cpu", "cpuacct", "memory", "pids", "freezer", "cpuset"];

/// The read size for the mount table. The kernel formats only as many lines as fit in the read buffer.
const READ_BYTES: usize = 1024;

/// The cgroup hierarchies of this machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cgroups {
    /// Cgroup v1: the controllers and their mount points.
    V1(Vec<(&'static str, PathBuf)>),
    /// Cgroup v2: the mount point of its only hierarchy.
    V2(PathBuf),
}

impl Cgroups {
    /// Makes the cgroup mount show only this process's cgroup namespace, if it shows the machine's whole hierarchy.
    /// Call this before creating cgroups. Child processes see the new mount too.
    ///
    /// A node agent in a Docker container with `-v /sys/fs/cgroup:/sys/fs/cgroup` needs this. Without the new mount,
    /// the agent would create the pods' cgroups outside its cgroup namespace, and no pod could start there: the kernel
    /// does not let processes leave the namespace (the `nsdelegate` mount option, which systemd sets).
    ///
    /// # Errors
    /// If the hierarchy cannot be mounted.
    pub fn mount_own_hierarchy() -> Result<(), FileError> {
        let path = Path::new(mountinfo::OF_PROCESS);
        let mounts = fs::read(path).map_err(file_error("read", path))?;
        let Some(point) = hierarchy_outside_namespace(&mounts) else { return Ok(()) };
        cover_with_own_hierarchy(&point).map_err(file_error("mount the container's own cgroups on", &point))
    }

    /// Reads the mounted hierarchies.
    ///
    /// # Errors
    /// If no usable hierarchy is mounted. The error's source then has the kind `Unsupported`, and says what to do.
    pub fn detect() -> Result<Self, FileError> {
        let path = Path::new(mountinfo::OF_PROCESS);
        let file = fs::File::open(path).map_err(file_error("read", path))?;
        let controllers = |mount: &Path| fs::read_to_string(mount.join("cgroup.controllers")).unwrap_or_default();
        let mounts = io::BufReader::with_capacity(READ_BYTES, file);
        Self::from_mounts(mounts, controllers).map_err(file_error("find cgroups in", path))
    }

    /// Stops reading as soon as the result is certain. The kernel lists mounts oldest first, so pod volumes come after
    /// the hierarchies.
    fn from_mounts(mounts: impl BufRead, v2_controllers: impl Fn(&Path) -> String) -> io::Result<Self> {
        let mut v1: Vec<(&'static str, PathBuf)> = Vec::new();
        let mut v2_error = None;
        let has = |v1: &[(&str, PathBuf)], name: &str| v1.iter().any(|(known, _)| *known == name);
        for line in mounts.split(b'\n') {
            let line = line?;
            let Some(mount) = MountLine::parse(&line) else { continue };
            let point = &mount.point();
            match mount.file_system {
                b"cgroup2" if v2_error.is_none() => match check_controllers(point, &v2_controllers(point)) {
                    Ok(()) => return Ok(Self::V2(point.to_owned())),
                    Err(message) => v2_error = Some(message),
                },
                b"cgroup" => {
                    for name in V1_CONTROLLERS {
                        if !has(&v1, name) && mount.has_option(name) {
                            v1.push((name, point.to_owned()));
                        }
                    }
                    // A controller that is bound to v1 is unavailable in v2, so later mounts cannot change the result.
                    if V1_CONTROLLERS.iter().all(|name| *name == "freezer" || has(&v1, name)) {
                        break;
                    }
                }
                _ => {}
            }
        }

        if has(&v1, "pids") {
            v1.retain(|(name, _)| *name != "freezer");
        }
        if !v1.is_empty() {
            return Ok(Self::V1(v1));
        }

        let none = || "no cgroup hierarchy is mounted: mount -t cgroup2 none /sys/fs/cgroup".to_owned();
        Err(io::Error::new(io::ErrorKind::Unsupported, v2_error.unwrap_or_else(none)))
    }

    /// The cgroup of a pod below the cgroup `root`.
    #[must_use]
    pub fn pod(&self, root: &str, uid: &str) -> CgroupHandle {
        self.root(root).child(uid)
    }

    /// The cgroup `root`, which contains all pods.
    #[must_use]
    pub fn root(&self, root: &str) -> CgroupHandle {
        let dir_in = |point: &PathBuf| point.join(root);
        match self {
            Self::V1(points) => {
                CgroupHandle { v2: false, dirs: points.iter().map(|(name, p)| (*name, dir_in(p))).collect() }
            }
            Self::V2(point) => CgroupHandle { v2: true, dirs: vec![("", dir_in(point))] },
        }
    }
}

/// Checks that the cgroup v2 hierarchy at `point` has the controllers that every pod needs.
fn check_controllers(point: &Path, controllers: &str) -> Result<(), String> {
    let is_missing = |name: &&str| !controllers.split_ascii_whitespace().any(|word| word == *name);
    let Some(name) = ["memory", "pids"].into_iter().find(is_missing) else { return Ok(()) };
    Err(format!(
        "{} lacks the cgroup controller {name}: add cgroup_enable={name} to the kernel's command line (on a Raspberry \
         Pi: to the line in /boot/firmware/cmdline.txt) and reboot; a container needs the controller from its host",
        point.display()
    ))
}

/// The mount point of the cgroup v2 hierarchy that [`Cgroups::detect`] uses, if the root of the mount there is outside
/// this process's cgroup namespace. The kernel shows such a root as `/..` (cgroup_namespaces(7)).
fn hierarchy_outside_namespace(mounts: &[u8]) -> Option<PathBuf> {
    let of_version_2 = || mountinfo::parse(mounts).filter(|mount| mount.file_system == b"cgroup2");
    let point = of_version_2().next()?.point();

    // The last mount at a point shadows the earlier ones.
    let visible = of_version_2().rfind(|mount| mount.point() == point)?;
    visible.root().starts_with("/..").then_some(point)
}

/// Mounts the subtree of this process's cgroup namespace on top of the cgroup v2 mount at `point`.
///
/// mount(2) refuses to stack a file system on its own root, but move_mount(2) does it. Unmounting first would be
/// unsafe: an unmount can propagate to the container's host, and cannot be undone if the new mount then fails.
fn cover_with_own_hierarchy(point: &Path) -> io::Result<()> {
    let restrictions = libc::MOUNT_ATTR_NOSUID | libc::MOUNT_ATTR_NODEV | libc::MOUNT_ATTR_NOEXEC;
    let own = mounts::new_mount(c"cgroup2", &[], restrictions)?;

    // If the covered mount stayed shared, the new one would cover the host's hierarchy too.
    let covered = fs::File::open(point)?;
    mounts::set_attributes(&covered, false, 0, libc::MS_PRIVATE)?;
    Ok(mounts::attach(own, covered)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    const V1: &str = "\
30 25 0:26 / /sys/fs/cgroup ro,nosuid - tmpfs tmpfs ro,mode=755
31 30 0:27 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw
32 30 0:28 / /sys/fs/cgroup/cpu,cpuacct rw - cgroup cgroup rw,cpu,cpuacct
33 30 0:29 / /sys/fs/cgroup/memory rw shared:9 - cgroup cgroup rw,memory
34 30 0:30 / /sys/fs/cgroup/systemd rw - cgroup cgroup rw,name=systemd
35 30 0:31 / /sys/fs/cgroup/cpuset rw - cgroup cgroup rw,cpuset
37 30 0:32 / /sys/fs/cgroup/freezer rw - cgroup cgroup rw,freezer
36 30 0:29 / /other/memory rw - cgroup cgroup rw,memory
";

    #[test]
    fn the_version_with_the_controllers_is_used() {
        let at = |name: &str| PathBuf::from("/sys/fs/cgroup").join(name);
        let shared = at("cpu,cpuacct");
        let mut v1 = vec![("cpu", shared.clone()), ("cpuacct", shared), ("memory", at("memory"))];
        v1.extend([("cpuset", at("cpuset")), ("freezer", at("freezer"))]);
        let found = Cgroups::from_mounts(V1.as_bytes(), |_| "hugetlb".to_owned());
        assert_eq!(found.expect("found"), Cgroups::V1(v1));

        let pids = format!("{V1}38 30 0:33 / /sys/fs/cgroup/pids rw - cgroup cgroup rw,pids\n");
        let Ok(Cgroups::V1(found)) = Cgroups::from_mounts(pids.as_bytes(), |_| String::new()) else {
            panic!("version 1")
        };

        assert_eq!(
            found.iter().map(|(name, _)| *name).collect::<Vec<_>>(),
            ["cpu", "cpuacct", "memory", "cpuset", "pids"]
        );

        let found = Cgroups::from_mounts(V1.as_bytes(), |_| "cpuset cpu io memory pids\n".to_owned());
        assert_eq!(found.expect("found"), Cgroups::V2(at("unified")));
    }

    #[test]
    fn the_volumes_of_pods_are_not_read() {
        let pids = "38 30 0:33 / /sys/fs/cgroup/pids rw - cgroup cgroup rw,pids\n";
        let volumes = "90 1 0:90 / /var/lib/minipod/pods/u/volumes/v rw - tmpfs tmpfs rw\n".repeat(100);
        let mounts = format!("{V1}{pids}{volumes}");
        for controllers in ["", "memory pids"] {
            let mut unread = mounts.as_bytes();
            Cgroups::from_mounts(&mut unread, |_| controllers.to_owned()).expect("found");
            assert!(unread.len() >= volumes.len(), "with the controllers {controllers:?} in version 2");
        }
    }

    #[test]
    fn missing_cgroup_controllers_are_reported() {
        let v2 = "31 30 0:27 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw\n";
        for (mounts, controllers, message) in [
            ("1 1 0:1 / / rw - ext4 /dev/sda rw\n", "", "no cgroup hierarchy is mounted"),
            ("nonsense\n\n", "", "no cgroup hierarchy is mounted"),
            (v2, "cpuset cpu io pids\n", "/sys/fs/cgroup lacks the cgroup controller memory: add cgroup_enable=memory"),
            (v2, "cpu memory\n", "lacks the cgroup controller pids"),
        ] {
            let problem =
                Cgroups::from_mounts(mounts.as_bytes(), |_| controllers.to_owned()).expect_err(message).to_string();
            assert!(problem.contains(message), "{problem}");
        }
    }

    #[test]
    fn a_hierarchy_outside_the_namespace_is_detected_by_its_root() {
        let outside = "40 30 0:26 /../.. /sys/fs/cgroup rw,nosuid - cgroup2 cgroup rw,nsdelegate\n";
        let own = "41 40 0:26 / /sys/fs/cgroup rw,nosuid - cgroup2 cgroup2 rw,nsdelegate\n";
        assert_eq!(hierarchy_outside_namespace(outside.as_bytes()), Some(PathBuf::from("/sys/fs/cgroup")));
        assert_eq!(hierarchy_outside_namespace(format!("{outside}{own}").as_bytes()), None);

        // A volume with the host's files is not the hierarchy that the agent uses.
        let volume = "42 30 0:26 /../.. /host/sys/fs/cgroup ro - cgroup2 cgroup rw,nsdelegate\n";
        assert_eq!(hierarchy_outside_namespace(format!("{own}{volume}").as_bytes()), None);
        assert_eq!(hierarchy_outside_namespace(format!("{outside}{volume}").as_bytes()), Some("/sys/fs/cgroup".into()));
        assert_eq!(
            (hierarchy_outside_namespace(own.as_bytes()), hierarchy_outside_namespace(V1.as_bytes())),
            (None, None)
        );
    }
}
