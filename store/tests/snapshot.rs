//! Tests the datastore's Raft snapshot files: corruption, failed writes, and how a replica recovers from them.

use crate::sim::machine::HashChain;
use crate::support::disk::{Fault, SimDisk};
use crate::support::rng::Rng;
use bytes::Bytes;
use minipod_store::disk::Disk;
use minipod_store::machine::{Machine, Member};
use minipod_store::records::SnapshotMeta;
use minipod_store::replica::{BootMode, Core, OutputSink, ReplicaError, ReplicaReply, Settings, snapshot_dir};
use minipod_store::snapshot::{SnapshotError, Snapshots, file_name};
use minipod_store::wal::{Identity, Options};
use raft::Storage as _;
use raft::eraftpb::Message;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const DATA: &str = "/data";
const IDENTITY: Identity = Identity { cluster_id: 5, member_id: 1 };

fn shared(disk: &SimDisk) -> Arc<dyn Disk> {
    Arc::new(disk.clone())
}

fn snapshots(disk: &SimDisk) -> Snapshots {
    Snapshots::new(shared(disk), Path::new("/snap"), IDENTITY.cluster_id).expect("snapshots")
}

fn meta(index: u64) -> SnapshotMeta {
    SnapshotMeta { cluster_id: IDENTITY.cluster_id, index, term: 2, ..SnapshotMeta::default() }
}

fn chunks() -> Vec<Bytes> {
    (1..=4_u8).map(|fill| Bytes::from(vec![fill; 100 * usize::from(fill)])).collect()
}

#[test]
fn a_snapshot_round_trips_and_every_corrupt_byte_is_detected() {
    let disk = SimDisk::default();
    let snapshots = snapshots(&disk);
    let bytes = snapshots.write(&meta(9), &mut chunks().into_iter()).expect("write");
    let reader = snapshots.open(9, 2).expect("open");
    assert_eq!(reader.meta(), &meta(9));
    assert_eq!(reader.map(|chunk| chunk.expect("whole")).collect::<Vec<_>>(), chunks());

    let path = Path::new("/snap").join(file_name(9, 2));
    let good = disk.read(&path);
    assert_eq!(good.len() as u64, bytes);
    for offset in 0..good.len() {
        let mut bad = good.clone();
        bad[offset] ^= 0x10;
        disk.replace(&path, bad);
        assert!(snapshots.verify(9, 2).is_err(), "byte {offset}");
        disk.replace(&path, good[..offset].to_vec());
        assert!(snapshots.verify(9, 2).is_err(), "cut after {offset} bytes");
    }
    disk.replace(&path, good);
    snapshots.verify(9, 2).expect("whole again");
    let other = Snapshots::new(shared(&disk), Path::new("/snap"), 6).expect("snapshots");
    assert!(matches!(other.verify(9, 2), Err(SnapshotError::Cluster { found: 5, expected: 6, .. })));
}

#[test]
fn a_crash_leaves_a_whole_snapshot_or_none() {
    for seed in 0..300 {
        let mut rng = Rng::new(seed);
        let disk = SimDisk::default();
        let snapshots = snapshots(&disk);
        let fault = if rng.chance(700) { Fault::Stop } else { Fault::Full };
        disk.fault_after(rng.below(7), fault);

        let written = snapshots.write(&meta(9), &mut chunks().into_iter()).is_ok();
        disk.crash(&mut rng);
        snapshots.remove_temporary().expect("clean");
        let found = snapshots.list().expect("list");
        if written {
            assert_eq!(found, [(9, 2)], "seed {seed}: what was written is there");
        }
        for (index, term) in found {
            snapshots.verify(index, term).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        }
    }
}

#[derive(Default)]
struct CountingSink(usize);

impl OutputSink<u64> for CountingSink {
    fn send(&mut self, _messages: Vec<Message>) {}
    fn respond(&mut self, _waiter: u64, reply: ReplicaReply) {
        assert!(matches!(reply, ReplicaReply::Outcome(_) | ReplicaReply::Read(_)), "{reply:?}");
        self.0 += 1;
    }
}

pub fn open(disk: &SimDisk) -> Result<Core<HashChain, u64>, ReplicaError> {
    let mut core = open_only(disk)?;
    core.advance(&mut CountingSink::default())?;
    Ok(core)
}

/// The replica before it has applied anything from the log.
fn open_only(disk: &SimDisk) -> Result<Core<HashChain, u64>, ReplicaError> {
    let mut settings = Settings::new(IDENTITY);
    settings.snapshot_entries = 10;
    settings.wal = Options { segment_len: 4_096, nonce_seed: 3, ..Options::default() };
    let only = Member { id: 1, name: "only".to_owned(), ..Member::default() };
    Core::open(&shared(disk), Path::new(DATA), settings, &BootMode::Members(vec![only]), HashChain::default())
}

/// Fills a store with 35 commands and two snapshots. Returns the snapshots' files, the older one first.
pub fn store(disk: &SimDisk) -> (Vec<PathBuf>, HashChain) {
    let mut core = open(disk).expect("open");
    let mut responses = CountingSink::default();
    for operation in 1..=35_u64 {
        core.propose(Bytes::copy_from_slice(&operation.to_le_bytes()), operation);
        core.advance(&mut responses).expect("advance");
        if let Some(job) = core.snapshot_job() {
            core.snapshot_done(job.run()).expect("note the snapshot");
        }
    }

    assert_eq!(responses.0, 35);
    let files = core.snapshots().list().expect("list");
    assert_eq!(files.len(), 2, "{files:?}");

    let path = |(index, term): (u64, u64)| snapshot_dir(Path::new(DATA)).join(file_name(index, term));
    (files.into_iter().map(path).collect(), core.machine().clone())
}

fn damage(disk: &SimDisk, path: &Path) {
    let mut bytes = disk.read(path);
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    disk.replace(path, bytes);
}

#[test]
fn recovery_falls_back_to_the_older_snapshot() {
    let disk = SimDisk::default();
    let (files, before) = store(&disk);
    let again = open(&disk).expect("open");
    assert_eq!((again.machine().hash, again.machine().operations.len()), (before.hash, 35));

    drop(again);
    damage(&disk, &files[1]);
    let again = open(&disk).expect("open with a damaged snapshot");
    assert_eq!((again.machine().hash, again.machine().operations.len()), (before.hash, 35));
    assert!(again.machine().applied() > before.applied());

    drop(again);
    damage(&disk, &files[0]);
    let error = open(&disk).map(drop).expect_err("nothing is left to begin with");
    assert!(error.to_string().contains("no usable snapshot in /data/snap"), "{error}");
}

#[test]
fn a_read_during_the_start_waits_for_no_tick() {
    let mut core = open_only(&SimDisk::default()).expect("open");
    let mut responses = CountingSink::default();
    core.read(1);
    core.advance(&mut responses).expect("advance");
    assert_eq!(responses.0, 1);
}

#[test]
fn no_snapshot_is_taken_at_an_index_before_a_damaged_one() {
    let disk = SimDisk::default();
    let (files, _) = store(&disk);
    damage(&disk, &files[1]);
    let mut core = open_only(&disk).expect("open with a damaged snapshot");
    // Requests a snapshot, as Raft does for a follower that needs entries that were already trimmed from the log.
    assert!(core.raft().store().snapshot(0, 2).is_err());
    assert!(core.snapshot_job().is_none(), "the log after it may be gone already");
    core.advance(&mut CountingSink::default()).expect("advance");
    assert!(core.snapshot_job().is_some(), "the log is applied beyond the damaged one");
}

#[test]
fn a_failed_snapshot_write_does_not_stop_the_datastore() {
    let disk = SimDisk::default();
    let mut core = open(&disk).expect("open");
    let mut responses = CountingSink::default();
    let mut refused = 0;
    for operation in 1..=60_u64 {
        core.propose(Bytes::copy_from_slice(&operation.to_le_bytes()), operation);
        core.advance(&mut responses).expect("advance");
        if let Some(job) = core.snapshot_job() {
            if refused < 3 {
                disk.fault_after(0, Fault::Full);
            }
            let done = job.run();
            refused += u64::from(done.is_err());
            core.snapshot_done(done).expect("go on");
        }
    }

    assert_eq!((responses.0, refused), (60, 3));
    assert!(core.snapshots().list().expect("list").iter().any(|(index, _)| *index > 1), "a later one was written");
}

#[test]
fn a_follower_waits_a_while_for_a_snapshot_that_could_not_be_written() {
    let disk = SimDisk::default();
    let mut core = open(&disk).expect("open");

    // Requests a snapshot, as Raft does for a follower that needs entries that were already trimmed from the log.
    assert!(core.raft().store().snapshot(0, 2).is_err());
    disk.fault_after(0, Fault::Full);
    let job = core.snapshot_job().expect("it is wanted");
    core.snapshot_done(job.run()).expect("go on");
    assert!(core.snapshot_job().is_none(), "it would fail again");

    let mut ticks = 0;
    while core.snapshot_job().is_none() {
        core.tick(&mut CountingSink::default());
        ticks += 1;
        assert!(ticks < 1_000, "it is never tried again");
    }
}

#[test]
fn log_size_accumulates_across_restarts_until_a_snapshot() {
    let disk = SimDisk::default();
    store(&disk);

    // A snapshot is due when the log reaches half the size of the last one. Each run writes much less, so the size must
    // add up over restarts.
    let written = (100..130_u64).any(|operation| {
        let mut core = open(&disk).expect("open");
        core.propose(Bytes::copy_from_slice(&operation.to_le_bytes()), operation);
        core.advance(&mut CountingSink::default()).expect("advance");
        core.snapshot_job().is_some()
    });
    assert!(written, "the log grows for ever");
}
