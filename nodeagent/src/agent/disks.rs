//! Reports the disks that the node cannot write to, and catches up on cleanup when they work again.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use minipod_proto::v1::unwritable_disk::{Content, Failure};
use minipod_proto::v1::{Time, UnwritableDisk};
use tokio::task::{JoinHandle, spawn_blocking};

use super::Agent;
use crate::node::problems::Subsystem;
use crate::node::write_tests::WriteTester;
use crate::pod::recover::remove_strays;
use crate::volumes::failed_disk::FailedVolumes;

const CHECK_EVERY: Duration = Duration::from_secs(5);
/// Keeps the node's status small.
const MAX_REPORTED: usize = 50;

/// Watches all file systems that the node needs.
pub struct DiskWatcher {
    agent: Arc<Agent>,
    data: WriteTester,
    volumes: WriteTester,
    images: Arc<FailedVolumes>,
    /// The running search for failed btrfs images, which may have to wait for a mount.
    image_search: Option<JoinHandle<Vec<PathBuf>>>,
    /// The directories of the PVCs whose image had failed at the last search.
    failed_volumes: Vec<PathBuf>,
}

impl DiskWatcher {
    /// Runs the first check, so that a node that cannot write never registers as ready.
    pub async fn start(agent: Arc<Agent>) -> Self {
        let paths = &agent.host.paths;
        let reported = agent.warnings.unwritable_disks();
        let volumes = reported.iter().filter(|disk| !disk.affects_node());

        let mut watcher = Self {
            data: WriteTester::new(Content::DataDirectory, paths.data().to_owned(), &reported),
            volumes: WriteTester::new(Content::Volumes, paths.claims(), &reported),
            images: Arc::new(FailedVolumes::new(paths.clone())),
            image_search: None,
            failed_volumes: volumes.map(|disk| PathBuf::from(&disk.path)).collect(),
            agent,
        };
        watcher.check().await;
        watcher
    }

    /// Never returns.
    pub async fn run(mut self) {
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            self.check().await;
        }
    }

    async fn check(&mut self) {
        tokio::join!(self.data.check(), self.volumes.check());
        self.check_images().await;

        let warnings = &self.agent.warnings;
        let before = warnings.unwritable_disks();
        let mut disks = self.unwritable_disks(warnings.server_time());
        keep_start_times(&mut disks, &before);

        let of_node = disks.iter().find(|disk| disk.affects_node());
        if of_node.is_none() && before.iter().any(UnwritableDisk::affects_node) {
            self.remove_leftovers();
        }

        self.agent.host.network.problems.set_broken(Subsystem::Disk, of_node.map(UnwritableDisk::to_string));
        warnings.record_unwritable_disks(disks);
    }

    /// Takes the result of the previous search, and starts the next one.
    async fn check_images(&mut self) {
        if let Some(search) = self.image_search.take_if(|search| search.is_finished()) {
            self.failed_volumes = search.await.unwrap_or_default();
        }

        // Every image fails with the disk below it, and none could be mounted again.
        if self.image_search.is_none() && self.volumes.works() {
            let images = Arc::clone(&self.images);
            self.image_search = Some(spawn_blocking(move || images.find_or_repair()));
        }
    }

    fn unwritable_disks(&self, server_time: Option<Time>) -> Vec<UnwritableDisk> {
        let of_node = [&self.data, &self.volumes].into_iter().filter_map(|tester| tester.report(server_time));
        let of_volumes = self.failed_volumes.iter().map(|dir| UnwritableDisk {
            content: Content::OneVolume.into(),
            failure: Failure::ReadOnly.into(),
            path: dir.display().to_string(),
            error: "btrfs has made the volume read-only after an error".to_owned(),
            since: server_time,
        });

        of_node.chain(of_volumes).take(MAX_REPORTED).collect()
    }

    /// Removes the files of the pods that were deleted meanwhile. Without the list of its pods, the node does that when
    /// the list arrives.
    fn remove_leftovers(&self) {
        if self.agent.host.states.has_snapshot() {
            let agent = Arc::clone(&self.agent);
            spawn_blocking(move || remove_strays(&agent.host, &agent.pods));
        }
    }
}

/// A failure that goes on keeps its time, even across a restart of the agent.
fn keep_start_times(disks: &mut [UnwritableDisk], before: &[UnwritableDisk]) {
    for disk in disks {
        let earlier = before.iter().find(|earlier| earlier.path == disk.path && earlier.failure == disk.failure);
        disk.since = earlier.and_then(|earlier| earlier.since).or(disk.since);
    }
}
