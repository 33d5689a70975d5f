//! Resources that are the same for every pod, created in advance so that a pod starts faster. A *spare* creates them: a
//! pre-started pod supervisor (shim) that has no pod yet. A *sandbox* is the set of namespaces and the `/dev/shm` that
//! a pod's containers share.
//!
//! The resources exist only as file descriptors of this process and are mounted nowhere, so they disappear with it. The
//! pod's first sandbox uses the namespaces that fit the pod, and the others are closed.

use std::fs::File;
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};

use minipod_podshim::assignment::SHARED_MEMORY;
use minipod_podshim::cgroup::Cgroups;
use nix::errno::Errno;
use nix::fcntl::{OFlag, open};
use nix::mount::{MntFlags, umount2};
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::stat::Mode;
use nix::unistd::{chdir, chroot, fchdir};

use crate::child::report::SetupError;
use crate::child::{rootfs, shared_memory};
use crate::logs::Logger;
use crate::sys::Tree;

/// The number of prepared `/dev` mounts, one per container. Four are enough for an init container and an app with two
/// sidecars.
const DEV_TREES: usize = 4;
/// The kinds of namespaces that all containers of a sandbox share, each with its path in /proc.
const SHARED_NAMESPACES: [(CloneFlags, &str); 3] = [
    (CloneFlags::CLONE_NEWNET, "/proc/self/ns/net"),
    (CloneFlags::CLONE_NEWUTS, "/proc/self/ns/uts"),
    (CloneFlags::CLONE_NEWIPC, "/proc/self/ns/ipc"),
];
const MOUNT_NAMESPACE: &str = "/proc/self/ns/mnt";
/// A directory for temporary mounts in a new mount namespace, which nothing else sees. Any existing directory would
/// work.
const TEMPORARY_MOUNT: &str = "/proc";

/// The prepared resources. The default value is empty, and the supervisor then creates each resource on demand.
#[derive(Debug, Default)]
pub struct PreparedResources {
    /// The machine's cgroup hierarchies.
    pub cgroups: Option<Cgroups>,
    /// Namespaces for the first sandbox.
    pub namespaces: Option<Namespaces>,
    /// `/dev` mounts for containers without a user namespace.
    pub devs: Vec<Tree>,
    /// The thread that writes logs.
    pub logger: Option<Logger>,
}

/// Namespaces for a sandbox that contain no process yet. The default value has no namespaces.
#[derive(Debug, Default)]
pub struct Namespaces {
    /// The network, UTS and IPC namespaces, each with its kind.
    pub shared: Vec<(CloneFlags, OwnedFd)>,
    /// The mount namespace that contains only the shared memory.
    pub memory: Option<OwnedFd>,
}

impl Namespaces {
    /// Keeps only the namespaces of these kinds. Keeps the shared memory only if it was created with the mount options
    /// `shared_memory`.
    pub fn suitable_for(self, kinds: CloneFlags, shared_memory: &str) -> Self {
        let shared = self.shared.into_iter().filter(|(kind, _)| kinds.contains(*kind)).collect();
        Self { shared, memory: self.memory.filter(|_| shared_memory == SHARED_MEMORY) }
    }

    /// The network namespace.
    pub fn network(&self) -> Option<BorrowedFd<'_>> {
        let network = self.shared.iter().find(|(kind, _)| *kind == CloneFlags::CLONE_NEWNET);
        network.map(|(_, namespace)| namespace.as_fd())
    }
}

/// Enters namespaces, runs `work` and returns to this process's own namespaces. If the return fails, the process
/// aborts, because everything that it creates later would be in the wrong namespaces.
///
/// # Errors
/// If a namespace cannot be entered. The process is then back in its own namespaces.
pub fn run_within<T>(namespaces: &[(CloneFlags, OwnedFd)], work: impl FnOnce() -> T) -> std::io::Result<T> {
    let own =
        |kind: CloneFlags| SHARED_NAMESPACES.iter().find(|(known, _)| *known == kind).map(|(_, path)| File::open(path));
    let own_namespaces = namespaces.iter().filter_map(|(kind, _)| Some(own(*kind)?.map(|own| (*kind, own))));
    let own_namespaces = own_namespaces.collect::<std::io::Result<Vec<_>>>()?;
    let entered = namespaces.iter().try_for_each(|(kind, namespace)| setns(namespace.as_fd(), *kind));
    let result = entered.map(|()| work());

    for (kind, own) in &own_namespaces {
        if let Err(errno) = setns(own.as_fd(), *kind) {
            log_error!("return to the own namespaces: {errno}");
            std::process::abort();
        }
    }

    Ok(result?)
}

impl PreparedResources {
    /// Prepares everything, skipping any part that fails. A pod that needs that part creates it at startup, and reports
    /// the error then.
    ///
    /// # Errors
    /// If this process cannot return to its own namespaces. The process cannot supervise a pod then.
    pub fn create() -> Result<Self, String> {
        let mut prepared = Self { cgroups: Cgroups::detect().ok(), ..Self::default() };
        let own_namespaces = OwnNamespaces::open().map_err(|error| format!("open the own namespaces: {error}"))?;
        if let Err(error) = prepared.create_resources() {
            log_error!("a spare supervisor has less in stock: {error}");
        }
        own_namespaces.enter().map_err(|errno| format!("return to the own namespaces: {errno}"))?;
        // Start the thread last, because a process with several threads cannot enter a mount namespace.
        prepared.logger = Logger::start().ok();
        Ok(prepared)
    }

    /// Creates the resources. Afterwards this process is still in the new namespaces, even after an error.
    fn create_resources(&mut self) -> Result<(), String> {
        let text = |SetupError(refused): SetupError| {
            format!("{} {}: {}", refused.step, refused.object, Errno::from_raw(refused.errno))
        };
        let kinds: CloneFlags = SHARED_NAMESPACES.iter().map(|(kind, _)| *kind).collect();
        unshare(kinds | CloneFlags::CLONE_NEWNS).map_err(|errno| format!("make namespaces: {errno}"))?;

        // Open the namespaces now, because the steps below remove /proc.
        let (shared, memory) = open_namespaces().map_err(|error| format!("open the new namespaces: {error}"))?;
        rootfs::make_mounts_private().map_err(text)?;
        for _ in 0..DEV_TREES {
            let dev = rootfs::spare_dev(rootfs::open_dir(TEMPORARY_MOUNT).map_err(text)?).map_err(text)?;
            umount2(TEMPORARY_MOUNT, MntFlags::MNT_DETACH)
                .map_err(|errno| format!("clear {TEMPORARY_MOUNT}: {errno}"))?;
            self.devs.push(dev);
        }

        let tree = shared_memory::make(SHARED_MEMORY).map_err(text)?;
        shared_memory::make_only_mount(&tree).map_err(text)?;
        self.namespaces = Some(Namespaces { shared, memory: Some(memory) });
        Ok(())
    }
}

/// This process's current namespaces: those that containers of a sandbox share, and the mount namespace.
fn open_namespaces() -> std::io::Result<(Vec<(CloneFlags, OwnedFd)>, OwnedFd)> {
    let shared = SHARED_NAMESPACES.iter().map(|(kind, path)| Ok((*kind, File::open(path)?.into())));
    Ok((shared.collect::<std::io::Result<_>>()?, File::open(MOUNT_NAMESPACE)?.into()))
}

/// The namespaces and root directory to return to.
struct OwnNamespaces {
    shared: Vec<(CloneFlags, OwnedFd)>,
    mounts: OwnedFd,
    root: OwnedFd,
}

impl OwnNamespaces {
    fn open() -> std::io::Result<Self> {
        let flags = OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
        let (shared, mounts) = open_namespaces()?;
        Ok(Self { shared, mounts, root: open("/", flags, Mode::empty())? })
    }

    fn enter(self) -> nix::Result<()> {
        setns(&self.mounts, CloneFlags::CLONE_NEWNS)?;
        for (kind, namespace) in &self.shared {
            setns(namespace, *kind)?;
        }
        // Entering a mount namespace changes the root to the namespace's root, but this process may have had a
        // different root (chroot).
        fchdir(&self.root)?;
        chroot(".")?;
        chdir("/")
    }
}
