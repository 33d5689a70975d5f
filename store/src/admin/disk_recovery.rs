//! Finds out when a member whose disk has failed can be restarted.

use super::error::AdminError;
use super::verify::verify;
use crate::disk::{Disk, DiskError, RealDisk};
use crate::overlay::{Overlay, open_in_memory};
use crate::replica::run::with_causes;
use crate::replica::wal_dir;
use crate::state::StateMachine;
use std::path::Path;
use std::time::Duration;

/// How often the disk is tried.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// How often the files are read again while the disk is writable but they are damaged.
const VERIFY_INTERVAL: Duration = Duration::from_secs(600);
const PROBE_FILE: &str = "probe.tmp";
const PROBE_BYTES: u64 = 4_096;

/// Returns once the disk takes writes, and a restart would recover all that the member has applied. Until then, its
/// memory may be the only good copy.
pub async fn wait_until_usable(data_dir: &Path, applied_index: u64) {
    loop {
        let dir = data_dir.to_owned();
        let check = move || probe(&dir).map(|()| check_restart(&dir, applied_index));
        let checked = tokio::task::spawn_blocking(check).await;

        let delay = match checked {
            Ok(Ok(Ok(()))) => return,
            Ok(Ok(Err(error))) => {
                tracing::error!(error = with_causes(&error), "the disk takes writes again, but a restart would fail");
                VERIFY_INTERVAL
            }
            Ok(Err(_)) | Err(_) => PROBE_INTERVAL,
        };
        tokio::time::sleep(delay).await;
    }
}

/// A start gets past some damage, such as that of an older snapshot, and the scrubber then repairs it.
fn check_restart(data_dir: &Path, applied_index: u64) -> Result<(), AdminError> {
    match open_in_memory::<()>(Overlay::default(), data_dir, StateMachine::new()) {
        Ok(Some(core)) if core.raft().raft_log.last_index() >= applied_index => Ok(()),
        _ => verify(data_dir).map(drop),
    }
}

fn probe(data_dir: &Path) -> Result<(), DiskError> {
    let path = wal_dir(data_dir).join(PROBE_FILE);

    // This also syncs the file.
    RealDisk.create(&path, PROBE_BYTES)?;
    RealDisk.remove(&path)
}
