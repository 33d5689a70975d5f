//! Persists the alert (`Alarm`) about a datastore outage in a local file, since it cannot be written to the datastore.
//!
//! Administrators often restart the server to fix an outage. The file lets the new process send the resolved
//! notification.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use minipod_proto::alarms::Alarm;
use tokio::{fs, time::timeout};

/// The disk may be the cause of the outage, and the alert must not wait for it.
const DISK_TIMEOUT: Duration = Duration::from_secs(1);

/// The file for one alert receiver. It is deleted once the receiver has been notified that the outage is resolved.
pub(super) struct OutageFile {
    path: Option<PathBuf>,
    pub alarms: Vec<Alarm>,
}

impl OutageFile {
    /// `dir` is empty if the server has no directory. A damaged file counts as missing.
    pub async fn read(dir: &Path, target_uid: &str) -> OutageFile {
        if dir.as_os_str().is_empty() {
            return OutageFile { path: None, alarms: Vec::new() };
        }
        let path = dir.join(format!("store-alarm-{target_uid}.json"));
        let alerts = fs::read(&path).await.ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        OutageFile { path: Some(path), alarms: alerts.unwrap_or_default() }
    }

    /// Touches the disk only after a change.
    pub async fn keep(&mut self, alerts: &[Alarm]) {
        let Some(path) = self.path.as_ref().filter(|_| self.alarms != alerts) else { return };
        self.alarms = alerts.to_vec();
        let written = match alerts {
            [] => timeout(DISK_TIMEOUT, fs::remove_file(path)).await,
            _ => timeout(DISK_TIMEOUT, fs::write(path, serde_json::json!(alerts).to_string())).await,
        };
        if let Ok(Err(error)) = written {
            tracing::debug!(path = %path.display(), %error, "the alert about the datastore is only in memory");
        }
    }
}
