//! Prevents a daemon from starting with empty state while its data disk is not mounted.
//!
//! A *data marker* is a file on another disk, such as `/etc/minipod/apiserver.data`. It records that the daemon has had
//! data on this machine, and contains the path of a file or directory that always exists in that data.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const CHECK_EVERY: Duration = Duration::from_millis(500);
/// The message is repeated, so that it is among the last lines of the log.
const LOG_EVERY: Duration = Duration::from_secs(20);

/// The path of a data marker, which need not exist.
#[derive(Debug)]
pub struct DataMarker(pub PathBuf);

impl DataMarker {
    /// Waits as long as the marker exists and `has_data` is false. `data` is the path for the message.
    pub async fn wait(&self, data: &Path, has_data: impl Fn() -> bool) {
        let mut logged: Option<Instant> = None;
        while self.0.exists() && !has_data() {
            if logged.is_none_or(|time| time.elapsed() >= LOG_EVERY) {
                tracing::error!("{}; {}", DataMarker::problem(data), self.remedy());
                logged = Some(Instant::now());
            }
            tokio::time::sleep(CHECK_EVERY).await;
        }
    }

    /// Records that `data` exists. A failure is only logged, because the marker's directory may be read-only.
    pub fn set(&self, data: &Path) {
        if data.exists()
            && self.read().as_deref() != Some(data)
            && let Err(error) = self.write(data)
        {
            tracing::warn!(file = %self.0.display(), %error, "this daemon will not notice a missing disk");
        }
    }

    /// The path in the marker, if that path does not exist now.
    #[must_use]
    pub fn missing(&self) -> Option<PathBuf> {
        self.read().filter(|data| matches!(data.try_exists(), Ok(false)))
    }

    /// The user-facing message that `data` is missing.
    #[must_use]
    pub fn problem(data: &Path) -> String {
        format!("this machine was part of a cluster, and waits for its disk: {} is missing", data.display())
    }

    /// Advice on how to unblock the daemon.
    #[must_use]
    pub fn remedy(&self) -> String {
        format!(
            "mount the disk. If its data is lost, restore a backup or run `minictl join TOKEN`. To begin without the \
             data, delete {}",
            self.0.display()
        )
    }

    fn read(&self) -> Option<PathBuf> {
        fs::read_to_string(&self.0).ok()?.strip_suffix('\n').map(PathBuf::from)
    }

    fn write(&self, data: &Path) -> io::Result<()> {
        self.0.parent().map_or(Ok(()), fs::create_dir_all)?;
        let mut file = File::create(&self.0)?;
        writeln!(file, "{}", data.display())?;
        file.sync_all()
    }
}
