//! Persists the alert about a datastore outage in a local file, since it cannot be written to the datastore.
//!
//! Administrators often restart the server to fix an outage. With the file, the new process does not repeat the alert,
//! and sends the resolved notification. The disk may be what has failed, so there is a copy in a file system in memory.

use std::{
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use minipod_fs::replace::Fsync;
use minipod_proto::alerts::Alert;
use minipod_scrub::protected::ProtectedFile;
use tokio::{task::spawn_blocking, time::timeout};

/// The disk may be the cause of the outage, and the alert must not wait for it.
const DISK_TIMEOUT: Duration = Duration::from_secs(1);

/// The directory below `/run` that systemd provides for the service; empty without one.
pub(super) fn runtime_dir() -> PathBuf {
    std::env::var_os("RUNTIME_DIRECTORY").unwrap_or_default().into()
}

/// The file for one alert receiver. It is deleted once the receiver has been notified that the outage is resolved.
pub(super) struct OutageFile {
    /// One in each directory.
    files: Vec<ProtectedFile>,
    pub alarms: Vec<Alert>,
}

impl OutageFile {
    /// Reads the first intact file in `dirs`. An empty path stands for a directory that the server does not have.
    pub async fn read(dirs: &[PathBuf], target_uid: &str) -> OutageFile {
        let dirs = dirs.iter().filter(|dir| !dir.as_os_str().is_empty());
        let files: Vec<ProtectedFile> = dirs.map(|dir| file_in(dir, target_uid)).collect();

        let candidates = files.clone();
        let read = spawn_blocking(move || candidates.iter().find_map(|file| parse(&file.read().ok()?)));
        OutageFile { files, alarms: read.await.ok().flatten().unwrap_or_default() }
    }

    /// Touches the disk only after a change.
    pub async fn keep(&mut self, alerts: &[Alert]) {
        if self.alarms == alerts {
            return;
        }

        self.alarms = alerts.to_vec();
        for file in self.files.clone() {
            let alerts = alerts.to_vec();
            if let Ok(Ok(Err(error))) = timeout(DISK_TIMEOUT, spawn_blocking(move || save(&file, &alerts))).await {
                tracing::debug!(%error, "a file about the datastore's alert is not saved");
            }
        }
    }
}

fn file_in(dir: &Path, target_uid: &str) -> ProtectedFile {
    ProtectedFile::new(dir.join(format!("store-alarm-{target_uid}.json")))
        .with_fsync(Fsync::Nothing)
        .validated_by(|bytes| parse(bytes).is_some())
}

fn parse(bytes: &[u8]) -> Option<Vec<Alert>> {
    serde_json::from_slice(bytes).ok()
}

fn save(file: &ProtectedFile, alerts: &[Alert]) -> io::Result<()> {
    if alerts.is_empty() { file.remove() } else { file.write(&serde_json::to_vec(alerts)?) }
}
