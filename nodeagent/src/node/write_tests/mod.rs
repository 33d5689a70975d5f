//! Finds the file systems that the node can no longer write to. It tries real writes, because mount flags do not tell:
//! ext4 keeps `rw` after an error has made it read-only.
//!
//! | file | what it does |
//! |---|---|
//! | `probe.rs` | performs one test write |
//! | `health.rs` | decides when to flush a write, and when a file system counts as unwritable |

mod health;
mod probe;

use std::path::PathBuf;
use std::time::Duration;

use minipod_proto::v1::unwritable_disk::Content;
use minipod_proto::v1::{Time, UnwritableDisk};
use tokio::task::{JoinHandle, spawn_blocking};

use self::health::{DiskHealth, Outcome};
use crate::clock::boot_ms;

/// The name of the file that the tests write. Its content has no meaning.
pub const TEST_FILE: &str = ".write-test";
/// How long one check waits for a test. A slower test goes on, and a later check takes its outcome.
const WAIT_FOR_TEST: Duration = Duration::from_secs(1);

/// Tests the file system of one directory.
#[derive(Debug)]
pub struct WriteTester {
    content: Content,
    dir: PathBuf,
    health: DiskHealth,
    /// The test in progress, and its start on the boot clock. So a disk that hangs blocks only one thread.
    running: Option<(JoinHandle<Outcome>, u64)>,
}

impl WriteTester {
    /// `reported` has the failures that the previous agent has found. Only a successful write ends them.
    #[must_use]
    pub fn new(content: Content, dir: PathBuf, reported: &[UnwritableDisk]) -> Self {
        let earlier = reported.iter().find(|disk| disk.content() == content);
        let health = earlier.map_or_else(DiskHealth::default, |disk| DiskHealth::resume(disk, boot_ms()));

        Self { content, dir, health, running: None }
    }

    /// Runs a test, or goes on waiting for the previous one.
    pub async fn check(&mut self) {
        let (mut test, started_ms) = self.running.take().unwrap_or_else(|| self.start());

        match tokio::time::timeout(WAIT_FOR_TEST, &mut test).await {
            Ok(outcome) => self.health.record(outcome.unwrap_or(Outcome::Inconclusive), started_ms),
            Err(_) => {
                self.health.record_wait(started_ms, boot_ms());
                self.running = Some((test, started_ms));
            }
        }
    }

    fn start(&self) -> (JoinHandle<Outcome>, u64) {
        let now_ms = boot_ms();
        let must_flush = self.health.must_flush(now_ms);
        let file = self.dir.join(TEST_FILE);

        (spawn_blocking(move || probe::run(&file, must_flush)), now_ms)
    }

    /// Whether the last test has returned, and has found no failure.
    #[must_use]
    pub fn works(&self) -> bool {
        self.running.is_none() && self.health.is_healthy()
    }

    /// The entry for the node's status, if the file system is unwritable. `server_time` is the API server's clock.
    #[must_use]
    pub fn report(&self, server_time: Option<Time>) -> Option<UnwritableDisk> {
        let fault = self.health.confirmed_fault()?;
        let age_ms = boot_ms().saturating_sub(fault.since_ms).cast_signed();

        Some(UnwritableDisk {
            content: self.content.into(),
            failure: fault.failure.into(),
            path: self.dir.display().to_string(),
            error: fault.error.clone(),
            since: server_time.map(|now| Time::from_unix_ms(now.unix_ms() - age_ms)),
        })
    }
}
