//! Finds out when a member whose disk has failed can be restarted.

use super::verify::verify;
use crate::disk::{Disk, DiskError, RealDisk};
use crate::replica::run::with_causes;
use crate::replica::wal_dir;
use std::path::Path;
use std::time::Duration;

/// How often the disk is tried.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// How often the files are read again while the disk is writable but they are damaged.
const VERIFY_INTERVAL: Duration = Duration::from_secs(600);
const PROBE_FILE: &str = "probe.tmp";
const PROBE_BYTES: u64 = 4_096;

/// Returns once the disk takes writes, and the files are intact. Until then, the member's memory may be the only
/// good copy.
pub async fn wait_until_usable(data_dir: &Path) {
    loop {
        let dir = data_dir.to_owned();
        let checked = tokio::task::spawn_blocking(move || probe(&dir).map(|()| verify(&dir))).await;

        let delay = match checked {
            Ok(Ok(Ok(_))) => return,
            Ok(Ok(Err(error))) => {
                tracing::error!(error = with_causes(&error), "the disk takes writes again, but a restart would fail");
                VERIFY_INTERVAL
            }
            Ok(Err(_)) | Err(_) => PROBE_INTERVAL,
        };
        tokio::time::sleep(delay).await;
    }
}

fn probe(data_dir: &Path) -> Result<(), DiskError> {
    let path = wal_dir(data_dir).join(PROBE_FILE);

    // This also syncs the file.
    RealDisk.create(&path, PROBE_BYTES)?;
    RealDisk.remove(&path)
}
