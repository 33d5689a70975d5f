//! Watches the routing table file that the node agent writes, and reloads it when it changes.

use std::{
    fs::{self, Metadata},
    io::{self, Read},
    os::{fd::OwnedFd, unix::fs::MetadataExt},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use minipod_component_base::lock;
use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify};
use tokio::{
    io::AsyncReadExt,
    net::unix::pipe::Receiver,
    sync::watch,
    task::spawn_blocking,
    time::{sleep, timeout},
};

use crate::{report::stats::Registry, table::CurrentTable};

/// How often to poll the file. Polling is the fallback for hosts that have run out of inotify watches.
const POLL_PERIOD: Duration = Duration::from_secs(1);

/// Tells two versions of the file apart: the inode, the size, and the time of the last change.
type Version = [i128; 4];

fn version(file: &Metadata) -> Version {
    [file.ino().into(), file.size().into(), file.ctime().into(), file.ctime_nsec().into()]
}

/// Keeps a [`CurrentTable`] in sync with its file.
pub struct TableWatcher {
    file: Arc<TableFile>,
    events: Option<OwnedFd>,
    loaded: watch::Sender<Version>,
}

/// Tells when a [`TableWatcher`] has caught up with its file.
pub struct TableProgress {
    path: PathBuf,
    loaded: watch::Receiver<Version>,
}

impl TableProgress {
    /// Waits until the table is that of the file, if the file exists.
    pub async fn until_current(&self) {
        let is_current = |loaded: &Version| fs::metadata(&self.path).ok().is_none_or(|file| version(&file) == *loaded);
        // An error means that the gateway is exiting.
        let _ = self.loaded.clone().wait_for(is_current).await;
    }
}

struct TableFile {
    path: PathBuf,
    table: Arc<CurrentTable>,
    registry: Arc<Registry>,
}

impl TableFile {
    fn load(&self) -> io::Result<Version> {
        let mut file = fs::File::open(&self.path)?;
        let version = version(&file.metadata()?);
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        let old = self.table.get();
        self.table.set(old.next(&String::from_utf8_lossy(&bytes), &self.registry));
        Ok(version)
    }
}

impl TableWatcher {
    /// Loads the first table.
    pub fn start(path: PathBuf, table: Arc<CurrentTable>, registry: Arc<Registry>) -> io::Result<TableWatcher> {
        // The watch comes first, so that no change falls between it and the first load.
        let events = watch(&path).inspect_err(|error| tracing::warn!(%error, "the gateway must poll its table")).ok();
        let file = TableFile { path, table, registry };
        let explain = |error: io::Error| io::Error::new(error.kind(), format!("read {}: {error}", file.path.display()));
        let loaded = file.load().map_err(explain)?;
        Ok(TableWatcher { file: Arc::new(file), events, loaded: watch::Sender::new(loaded) })
    }

    /// A handle with which other tasks wait for this watcher.
    pub fn progress(&self) -> TableProgress {
        TableProgress { path: self.file.path.clone(), loaded: self.loaded.subscribe() }
    }

    /// Loads each new version. While the file is missing or cannot be read, the last table stays in effect.
    pub async fn reload_on_change(mut self) {
        // An inotify descriptor reads like a pipe, and tokio's type for arbitrary descriptors needs unsafe code.
        let mut events = self.events.take().and_then(|events| Receiver::from_owned_fd_unchecked(events).ok());
        loop {
            let is_renamed = wait(events.as_mut()).await;
            if is_renamed || fs::metadata(&self.file.path).is_ok_and(|file| version(&file) != *self.loaded.borrow()) {
                let file = Arc::clone(&self.file);
                // Parsing many new certificates takes a while, and this thread must keep accepting connections.
                let loaded = spawn_blocking(move || file.load()).await.unwrap_or_else(|error| Err(error.into()));
                let problem = loaded.map(|loaded| self.loaded.send_replace(loaded)).err();
                *lock(&self.file.table.problem) = problem.map(|error| error.to_string()).unwrap_or_default();
            }
        }
    }
}

fn watch(file: &Path) -> nix::Result<OwnedFd> {
    let directory = file.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let inotify = Inotify::init(InitFlags::IN_NONBLOCK | InitFlags::IN_CLOEXEC)?;
    inotify.add_watch(directory, AddWatchFlags::IN_MOVED_TO)?;
    Ok(inotify.into())
}

/// Waits for at most [`POLL_PERIOD`]. Returns whether a file in the directory was renamed.
async fn wait(events: Option<&mut Receiver>) -> bool {
    if let Some(events) = events {
        match timeout(POLL_PERIOD, events.read(&mut [0; 4096])).await {
            Ok(Ok(_)) => return true,
            Ok(Err(_)) => {}
            Err(_) => return false,
        }
    }
    sleep(POLL_PERIOD).await;
    false
}
