//! The device manager, which assigns the devices of Kubernetes device plugins to containers.
//!
//! A plugin registers a resource and lists its devices (`registration`), which become the node's capacity. Before a
//! container starts, the agent chooses devices (`choice`), saves the choice (`saved`), and asks the plugin what the
//! container needs (`allocate`). The response may refer to CDI specs (`cdi`). All of it becomes [`DeviceEdits`] of the
//! container. The manifest gives only the number of devices, so no environment variable or annotation of a pod selects
//! one. Without a plugin, a pod can use a few kinds of devices through its hostPath volumes (`annotations`).

mod allocate;
pub mod annotations;
pub mod api;
mod cdi;
mod choice;
mod edits;
mod files;
mod headers;
pub mod nvidia;
pub mod plugin;
mod registration;
mod saved;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use minipod_fs::FileError;
use tokio::sync::watch;

use self::choice::{Allocation, DeviceOwner};
pub use self::edits::DeviceEdits;
use self::plugin::{CallError, Plugin};
use self::saved::Checkpoint;
use crate::kubelet_dirs::KubeletDirs;
use crate::manifest::Uid;
use crate::node::local::DeviceCount;
use crate::paths::Paths;

/// The reason why a container cannot get its devices now.
#[derive(Debug, thiserror::Error)]
pub enum DeviceError {
    /// The plugin has exited, or has not registered since the agent's start.
    #[error("its device plugin does not run on this node")]
    NoPlugin,
    /// Too many devices are unhealthy or in use.
    #[error("the container wants {wanted} of these devices, and the node has {usable} healthy and free")]
    TooFew {
        /// The container's limit.
        wanted: usize,
        /// The number of devices available to it.
        usable: usize,
    },
    /// A call to the plugin has failed.
    #[error(transparent)]
    Call(#[from] CallError),
    /// The error concerns this resource.
    #[error("resource {0}")]
    Resource(String, #[source] Box<DeviceError>),
    /// A CDI spec is missing or unusable.
    #[error("{0}")]
    Cdi(String),
    /// The allocation cannot be saved.
    #[error(transparent)]
    File(#[from] FileError),
    /// The agent is shutting down.
    #[error("interrupted")]
    Interrupted(#[from] tokio::task::JoinError),
}

/// The settings from the agent's flags.
#[derive(Debug, Clone, Default)]
pub struct DeviceSettings {
    /// The directories with CDI specs. A later one overrides an earlier one.
    pub cdi_dirs: Vec<PathBuf>,
    /// The timeout for each call to a plugin.
    pub call_timeout: Duration,
}

/// The node's device plugins, and the devices that containers hold.
#[derive(Debug)]
pub struct DeviceManager {
    settings: DeviceSettings,
    paths: Paths,
    kubelet_dirs: KubeletDirs,
    state: Mutex<State>,
    /// Held while the checkpoint is written, so that an older one never replaces a newer one.
    saving: Mutex<()>,
    generation: watch::Sender<u64>,
}

#[derive(Debug)]
struct State {
    resources: BTreeMap<String, Resource>,
    allocations: Vec<Allocation>,
}

#[derive(Debug, Clone, Default)]
struct Resource {
    /// The most recently registered plugin.
    plugin: Option<Arc<Plugin>>,
    /// Whether a plugin keeps `devices` current.
    is_online: bool,
    /// Whether each device is healthy, by id.
    devices: BTreeMap<String, bool>,
}

impl Resource {
    fn healthy(&self) -> impl Iterator<Item = &String> {
        self.devices.iter().filter(|(_, is_healthy)| self.is_online && **is_healthy).map(|(id, _)| id)
    }
}

impl DeviceManager {
    /// Reads the allocations of the agent's earlier runs.
    #[must_use]
    pub fn load(settings: DeviceSettings, paths: &Paths, kubelet_dirs: KubeletDirs) -> Arc<Self> {
        let Checkpoint { resources, allocations } = Checkpoint::load(paths);
        let resources = resources.into_iter().map(|name| (name, Resource::default())).collect();
        let state = Mutex::new(State { resources, allocations });
        Arc::new(Self {
            settings,
            paths: paths.clone(),
            kubelet_dirs,
            state,
            saving: Mutex::default(),
            generation: watch::Sender::new(0),
        })
    }

    /// The device counts for the node's status, by resource.
    #[must_use]
    pub fn counts(&self) -> BTreeMap<String, DeviceCount> {
        let count = |it: &Resource| DeviceCount { all: it.devices.len(), healthy: it.healthy().count() };
        self.state().resources.iter().map(|(name, resource)| (name.clone(), count(resource))).collect()
    }

    /// A counter that is incremented when devices appear, disappear, change their health or become free.
    #[must_use]
    pub fn generation(&self) -> watch::Receiver<u64> {
        self.generation.subscribe()
    }

    /// Frees the devices of one container that will not run again, or of all containers of the pod. Blocks.
    pub fn release(&self, uid: &Uid, container: Option<&str>) {
        self.release_where(|holder| holder.pod == uid.0 && container.is_none_or(|name| name == holder.container));
    }

    /// Frees the devices of pods that are no longer on the node. Blocks.
    pub fn release_orphans(&self, has_pod: impl Fn(&Uid) -> bool) {
        self.release_where(|holder| !has_pod(&Uid(holder.pod.clone())));
    }

    fn release_where(&self, is_over: impl Fn(&DeviceOwner) -> bool) {
        let released: Vec<_> = self.state().allocations.extract_if(.., |it| is_over(&it.holder)).collect();
        if released.is_empty() {
            return;
        }
        for Allocation { holder, .. } in released {
            // The container has no such file if its plugin never responded.
            let _ = std::fs::remove_file(self.paths.pod(&Uid(holder.pod)).device_grants().join(holder.container));
        }

        // A full disk must not keep a pod from terminating. The next allocation saves everything.
        if let Err(error) = self.save() {
            tracing::warn!(error = crate::report::chain(&error), "the release of devices is not saved");
        }
        self.mark_changed();
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn mark_changed(&self) {
        self.generation.send_modify(|generation| *generation += 1);
    }

    fn save(&self) -> Result<(), FileError> {
        let _guard = self.saving.lock().unwrap_or_else(PoisonError::into_inner);
        let state = self.state();
        let resources = state.resources.keys().cloned().collect();
        let checkpoint = Checkpoint { resources, allocations: state.allocations.clone() };
        drop(state);
        checkpoint.save(&self.paths.devices())
    }

    async fn save_in_background(self: &Arc<Self>) -> Result<(), DeviceError> {
        let manager = Arc::clone(self);
        Ok(tokio::task::spawn_blocking(move || manager.save()).await??)
    }
}
