//! The node's view of the directories that add-ons expect from a kubelet: `/var/lib/kubelet` for the sockets and mounts
//! of plugins, and `/var/log/pods` and `/var/log/containers` for log collectors.
//!
//! An installed node uses the machine's directories. A node that shares its machine with other nodes or with a kubelet
//! has private ones (its *own view*) below `DATA-DIR/var`, and hostPath volumes are redirected there.

mod log_links;
mod log_location;
#[cfg(test)]
mod tests;

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use minipod_fs::{FileError, file_error, mountinfo};
use nix::mount::{MsFlags, mount};
use tokio::sync::watch;

use crate::paths::Paths;

/// The kubelet's directory, as pods see it.
pub const KUBELET_DIR: &str = "/var/lib/kubelet";
/// The directories in [`KUBELET_DIR`] that plugins mount.
pub const PLUGIN_DIRS: [&str; 4] = ["plugins", "plugins_registry", "pods", "device-plugins"];
const LOG_DIR: &str = "/var/log";
const POD_LOGS: &str = "/var/log/pods";
const CONTAINER_LOGS: &str = "/var/log/containers";
/// Entries of [`KUBELET_DIR`] that only a kubelet creates.
const KUBELET_MARKER_FILES: [&str; 3] = ["cpu_manager_state", "config.yaml", "pki"];

/// The values of `--kubelet-dirs`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum View {
    /// Use the host's directories if the agent has the default --run-dir and no kubelet has used them.
    Auto,
    /// Use the host's directories.
    Machine,
    /// Use private directories below var in the data directory.
    Own,
}

/// The location of the kubelet's directories for this node.
#[derive(Debug, Clone, Default)]
pub struct KubeletDirs(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    /// The directory that acts as `/`. `None`: the node uses the machine's directories.
    root: Option<PathBuf>,
    /// See [`Paths::kubelet_mount_marker`].
    mount_marker: PathBuf,
    preparing: Mutex<()>,
    is_prepared: watch::Sender<bool>,
}

impl KubeletDirs {
    /// Chooses the location, without side effects.
    #[must_use]
    pub fn choose(view: View, paths: &Paths) -> Self {
        let own_var = paths.own_var();
        let is_own = match view {
            // A node keeps its own view when the kubelet is removed, because its plugins have their state there.
            View::Auto => own_var.exists() || has_kubelet(Path::new("/"), &paths.logs()),
            View::Machine => false,
            View::Own => true,
        };
        let root = own_var.parent().filter(|_| is_own).map(Path::to_owned);
        Self(Arc::new(Shared { root, mount_marker: paths.kubelet_mount_marker(), ..Shared::default() }))
    }

    /// Translates a path from a manifest or a plugin to its host path.
    #[must_use]
    pub fn on_machine(&self, path: &Path) -> PathBuf {
        match &self.0.root {
            Some(root) if is_in_view(path, Path::exists) => below(root, path),
            _ => path.to_owned(),
        }
    }

    /// The host path of [`KUBELET_DIR`].
    #[must_use]
    pub fn kubelet(&self) -> PathBuf {
        self.on_machine(Path::new(KUBELET_DIR))
    }

    /// The host path of `/var/log/pods`.
    #[must_use]
    pub fn pod_logs(&self) -> PathBuf {
        self.on_machine(Path::new(POD_LOGS))
    }

    /// The host path of `/var/log/containers`.
    #[must_use]
    pub fn container_logs(&self) -> PathBuf {
        self.on_machine(Path::new(CONTAINER_LOGS))
    }

    /// Sets up the log directory, and prepares the plugin directories if they already exist. The agent calls this when
    /// it starts.
    ///
    /// # Errors
    /// When a directory or a mount cannot be created.
    pub fn open(&self, paths: &Paths) -> Result<(), FileError> {
        let plugins = if self.kubelet().exists() { self.prepare() } else { Ok(()) };
        let logs = self.pod_logs();
        log_location::establish(paths, &logs)?;
        // A collector needs root's group to read the log files anyway. The pods' final messages are there too.
        fs::set_permissions(&logs, fs::Permissions::from_mode(0o750)).map_err(file_error("set the mode of", &logs))?;
        self.link_all_logs()?;
        plugins
    }

    /// As [`Self::on_machine`], for a path that a pod is about to mount. Blocks.
    ///
    /// # Errors
    /// As [`Self::prepare`].
    pub fn prepare_host_path(&self, path: &Path) -> Result<PathBuf, FileError> {
        if path.starts_with(KUBELET_DIR) {
            self.prepare()?;
        }
        Ok(self.on_machine(path))
    }

    /// Creates the [`PLUGIN_DIRS`] on a shared mount, so that the node sees the mounts that a plugin makes there. A
    /// node without plugins never needs this. Blocks.
    ///
    /// # Errors
    /// When a directory or the mount cannot be created.
    pub fn prepare(&self) -> Result<(), FileError> {
        let _guard = self.0.preparing.lock().unwrap_or_else(PoisonError::into_inner);
        let top = self.kubelet();
        fs::create_dir_all(&top).map_err(file_error("create", &top))?;
        for dir in PLUGIN_DIRS.map(|name| top.join(name)) {
            // Only root may register a plugin.
            fs::DirBuilder::new().recursive(true).mode(0o750).create(&dir).map_err(file_error("create", &dir))?;
        }
        if !*self.0.is_prepared.borrow() {
            self.share(&top).map_err(file_error("make a shared mount of", &top))?;
            self.0.is_prepared.send_replace(true);
        }

        Ok(())
    }

    /// Waits until the [`PLUGIN_DIRS`] exist.
    pub async fn until_prepared(&self) {
        // The channel cannot close, because `self` has its sender.
        let _ = self.0.is_prepared.subscribe().wait_for(|is_prepared| *is_prepared).await;
    }

    fn share(&self, dir: &Path) -> io::Result<()> {
        if is_on_shared_mount(dir)? {
            return Ok(());
        }
        if !is_mount_point(dir) {
            File::create(&self.0.mount_marker)?;
            mount(Some(dir), dir, None::<&str>, MsFlags::MS_BIND | MsFlags::MS_REC, None::<&str>)?;
        }
        Ok(mount(None::<&str>, dir, None::<&str>, MsFlags::MS_SHARED | MsFlags::MS_REC, None::<&str>)?)
    }

    /// The directories at and below which all mounts belong to this node.
    #[must_use]
    pub fn mount_roots(&self, paths: &Paths) -> Vec<PathBuf> {
        let mut roots = Vec::from(PLUGIN_DIRS.map(|name| self.kubelet().join(name)));
        if self.0.root.is_some() || self.0.mount_marker.exists() {
            roots.push(self.kubelet());
        }
        if log_location::is_same(&paths.logs(), &self.pod_logs()) && !paths.logs().is_symlink() {
            roots.push(self.pod_logs());
        }
        roots
    }
}

/// Whether a node with private kubelet directories has its own version of this path. The host's other logs stay
/// accessible, such as its journal and hostPaths that pods have written to before.
fn is_in_view(path: &Path, exists: impl Fn(&Path) -> bool) -> bool {
    if [KUBELET_DIR, POD_LOGS, CONTAINER_LOGS].iter().any(|dir| path.starts_with(dir)) {
        return true;
    }
    let Ok(rest) = path.strip_prefix(LOG_DIR) else { return false };
    rest.iter().next().is_none_or(|name| !exists(&Path::new(LOG_DIR).join(name)))
}

fn below(root: &Path, path: impl AsRef<Path>) -> PathBuf {
    root.components().chain(path.as_ref().components().skip(1)).collect()
}

/// Whether a kubelet has used the directories below `root`. Some kubelets keep only their logs in the usual location.
fn has_kubelet(root: &Path, own_logs: &Path) -> bool {
    let logs = below(root, POD_LOGS);
    let has_other_logs = entries(&logs).next().is_some() && !log_location::is_same(own_logs, &logs);
    has_other_logs || KUBELET_MARKER_FILES.iter().any(|name| below(root, KUBELET_DIR).join(name).exists())
}

/// The names in a directory. A missing directory has none.
fn entries(dir: &Path) -> impl Iterator<Item = String> + use<> {
    fs::read_dir(dir).into_iter().flatten().flatten().filter_map(|entry| entry.file_name().into_string().ok())
}

/// The id of the mount that a directory is on, as in the first column of mountinfo.
pub(crate) fn mount_id(dir: &Path) -> io::Result<u64> {
    let dir = File::open(dir)?;
    let info = fs::read_to_string(format!("/proc/self/fdinfo/{}", dir.as_raw_fd()))?;
    let id = info.lines().find_map(|line| line.strip_prefix("mnt_id:")?.trim().parse().ok());
    id.ok_or_else(|| io::ErrorKind::Unsupported.into())
}

fn is_mount_point(dir: &Path) -> bool {
    mount_id(dir).is_ok_and(|id| mount_id(&dir.join("..")).is_ok_and(|parent| parent != id))
}

fn is_on_shared_mount(dir: &Path) -> io::Result<bool> {
    let id = mount_id(dir)?;
    let mounts = fs::read("/proc/thread-self/mountinfo")?;
    Ok(mountinfo::parse(&mounts).any(|mount| mount.id == id && mount.is_shared))
}

/// A short path to a socket. A socket address is limited to 107 bytes, and a path in a node's own view can be longer.
#[derive(Debug)]
pub struct SocketPath {
    /// Keeps `path` valid.
    _dir: File,
    path: PathBuf,
}

impl SocketPath {
    /// Opens the socket's directory. The socket need not exist.
    ///
    /// # Errors
    /// When the directory cannot be opened.
    pub fn new(socket: &Path) -> io::Result<Self> {
        let (dir, name) = socket.parent().zip(socket.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
        let dir = File::open(dir)?;
        Ok(Self { path: Path::new("/proc/self/fd").join(dir.as_raw_fd().to_string()).join(name), _dir: dir })
    }

    /// The short path. It is valid only while `self` lives.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }
}
