//! Decides when an equal ctime proves that a file is unchanged.
//!
//! Two changes within one tick of the kernel's clock get the same ctime. A write through mmap sets the ctime only
//! when it makes a clean page dirty. So a ctime proves something only if it is clearly older than a sync.

use super::handle;
use crate::entry::Timestamp;
use crate::error::{Context, Error};
use minipod_fs::ignore_disk_failure;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::{Duration, SystemTime};

/// Two ticks of the slowest kernel clock, which runs at 100 Hz.
pub(crate) const GRANULARITY: Duration = Duration::from_millis(20);
/// For file systems with a timestamp resolution of one or two seconds.
const COARSE_GRANULARITY: Duration = Duration::from_secs(2);
/// From linux/magic.h. tmpfs, ramfs and hugetlbfs never clean a page. NFS, FUSE, CIFS and SMB2 use a remote clock.
const UNRELIABLE_FILE_SYSTEMS: [u32; 7] =
    [0x0102_1994, 0x8584_58f6, 0x9584_58f6, 0x6969, 0x6573_5546, 0xff53_4d42, 0xfe53_4d42];

/// A point in time after which every write, even through mmap, updates the ctime.
#[derive(Clone, Copy, Debug)]
pub struct SyncPoint {
    /// If `None`, no ctime is trusted.
    since_epoch: Option<Duration>,
}

impl SyncPoint {
    pub(crate) const TRUST_NO_CTIME: SyncPoint = SyncPoint { since_epoch: None };

    /// Syncs the file system of `root`.
    pub fn make(root: &Path) -> Result<SyncPoint, Error> {
        SyncPoint::make_at(&handle::open_root(root)?)
    }

    pub(crate) fn make_at(root: &OwnedFd) -> Result<SyncPoint, Error> {
        // A page that becomes dirty during the sync may stay dirty, so use the time at which the sync starts.
        let start = SyncPoint::now();

        // A failed disk can still be read. It may hide a write through mmap, which a power failure would lose as well.
        ignore_disk_failure(handle::sync_file_system(root))?;

        let magic = rustix::fs::fstatfs(root).during("inspect the file system")?.f_type as u32;
        Ok(if UNRELIABLE_FILE_SYSTEMS.contains(&magic) { SyncPoint::TRUST_NO_CTIME } else { start })
    }

    /// The current time, for a caller who flushes by other means right afterwards, as a btrfs snapshot does.
    pub fn now() -> SyncPoint {
        SyncPoint { since_epoch: SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).ok() }
    }

    /// Whether any later change to a file with this ctime is guaranteed to update the ctime.
    pub fn trusts_ctime(&self, ctime: Timestamp) -> bool {
        let granularity = if ctime.nanos == 0 { COARSE_GRANULARITY } else { GRANULARITY };
        let limit = self.since_epoch.and_then(|moment| moment.checked_sub(granularity));
        limit.is_some_and(|limit| ctime < Timestamp { seconds: limit.as_secs() as i64, nanos: limit.subsec_nanos() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ctime_must_be_older_by_the_clock_granularity() {
        let point = SyncPoint { since_epoch: Some(Duration::from_millis(100_500)) };
        assert!(point.trusts_ctime(Timestamp { seconds: 100, nanos: 479_000_000 }));
        assert!(!point.trusts_ctime(Timestamp { seconds: 100, nanos: 481_000_000 }));
        assert!(point.trusts_ctime(Timestamp { seconds: 98, nanos: 0 }));
        assert!(!point.trusts_ctime(Timestamp { seconds: 99, nanos: 0 }));
    }
}
