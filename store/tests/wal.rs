//! Tests the write-ahead log on a disk that loses, tears and fails writes. A *segment* is one file of the log, and a
//! *marker* records in the log that a snapshot is durable. An *installed* snapshot is one received from the leader, and
//! the *epoch* counts the member's starts.

use crate::support::disk::{Fault, SimDisk};
use crate::support::rng::Rng;
use minipod_store::disk::Disk;
use minipod_store::wal::{
    END_MARK_FILE, Identity, Options, SnapshotMarker, State, Wal, WalError, segment_name, segment_sequence,
};
use raft::eraftpb::{Entry, HardState};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const DIR: &str = "/data/wal";
const IDENTITY: Identity = Identity { cluster_id: 11, member_id: 7 };

fn options(seed: u64) -> Options {
    Options { segment_len: 4096, nonce_seed: seed, ..Options::default() }
}

fn create(disk: &SimDisk) -> Result<Wal, WalError> {
    Wal::create(Arc::new(disk.clone()), Path::new(DIR), IDENTITY, options(5))
}

fn open(disk: &SimDisk) -> Result<(Wal, minipod_store::wal::RecoveredLog), WalError> {
    Wal::open(Arc::new(disk.clone()), Path::new(DIR), options(5))
}

fn entry(term: u64, index: u64, len: usize) -> Entry {
    let fill = u8::try_from(index % 251).expect("a byte");
    Entry { term, index, data: vec![fill; len], context: index.to_le_bytes().to_vec(), ..Entry::default() }
}

fn state(term: u64, commit: u64) -> State {
    State { hard: HardState { term, vote: 1, commit }, epoch: 1 }
}

/// The expected content of a log.
#[derive(Default, Clone)]
struct Model {
    entries: Vec<Entry>,
    snapshot: u64,
}

impl Model {
    fn append(&mut self, entries: &[Entry]) {
        if let Some(first) = entries.first() {
            self.entries.truncate(usize::try_from(first.index - 1).expect("an index"));
            self.entries.extend_from_slice(entries);
        }
    }
}

/// Makes random changes until one fails or `steps` changes are done. `model` then has the acknowledged changes. After a
/// failure, returns a second model that includes the failed change, which may have reached the disk.
fn make_random_changes(wal: &mut Wal, rng: &mut Rng, model: &mut Model, term: &mut u64, steps: u64) -> Option<Model> {
    for _ in 0..steps {
        let mut attempt = model.clone();
        let last = model.entries.len() as u64;
        let done = if rng.chance(100) && last > model.snapshot {
            let index = model.snapshot + 1 + rng.below(last - model.snapshot);
            attempt.snapshot = index;
            wal.mark_snapshot(SnapshotMarker { index, term: *term, installed: false })
        } else {
            *term += u64::from(rng.chance(100));
            // A new term may replace entries that no snapshot contains.
            let back = if rng.chance(150) { rng.below(last - model.snapshot + 1) } else { 0 };
            let first = last - back + 1;
            let count = 1 + rng.below(4);
            let entries: Vec<_> = (first..first + count).map(|index| entry(*term, index, rng.index(700))).collect();
            attempt.append(&entries);
            wal.append(&state(*term, last), &[], &entries)
        };
        if done.is_err() {
            return Some(attempt);
        }
        *model = attempt;
    }

    None
}

fn matches_model(found: &minipod_store::wal::RecoveredLog, model: &Model) -> bool {
    let start = usize::try_from(found.start).expect("an index");
    let Some(expected) = model.entries.get(start..) else { return false };
    found.entries.iter().eq(expected.iter()) && (model.snapshot == 0 || found.start <= model.snapshot)
}

#[test]
fn acknowledged_entries_survive_every_crash() {
    let seeds = std::env::var("MINIPOD_WAL_SEEDS").map_or(2_000, |seeds| seeds.parse().expect("a number of seeds"));
    for seed in 0..seeds {
        let mut rng = Rng::new(seed);
        let disk = SimDisk::default();
        let mut model = Model::default();
        let mut term = 1;
        let mut wal = create(&disk).expect("create");
        wal.append(&state(1, 0), &[], &[]).expect("the first record");

        for round in 0..6 {
            disk.fault_after(rng.below(60), Fault::Stop);
            let attempt = make_random_changes(&mut wal, &mut rng, &mut model, &mut term, 60);
            disk.crash(&mut rng);

            // Another crash may happen during recovery from the first one.
            disk.fault_after(rng.below(4), Fault::Stop);
            if open(&disk).is_err() {
                assert!(disk.is_stopped(), "seed {seed} round {round}: a clean disk opens");
                disk.crash(&mut rng);
            }

            disk.no_fault();
            let (again, found) = open(&disk).unwrap_or_else(|error| panic!("seed {seed} round {round}: {error}"));
            let acknowledged = matches_model(&found, &model);
            let in_flight = attempt.as_ref().is_some_and(|attempt| matches_model(&found, attempt));
            assert!(
                acknowledged || in_flight,
                "seed {seed} round {round}: found {}..={} of {} acknowledged entries, snapshot {}",
                found.start + 1,
                found.start + found.entries.len() as u64,
                model.entries.len(),
                model.snapshot
            );

            if !acknowledged || in_flight {
                model = attempt.unwrap_or(model);
            }

            // After a crash, the entries that were being written may exist without the snapshot's marker, and vice
            // versa.
            model.snapshot = found.markers.last().map_or(0, |marker| marker.index);
            wal = again;
        }
    }
}

#[test]
fn a_disk_error_stops_the_wal_without_data_loss() {
    for seed in 0..500 {
        for fault in [Fault::Full, Fault::Io] {
            let mut rng = Rng::new(seed);
            let disk = SimDisk::default();
            let mut model = Model::default();
            let mut term = 1;
            let mut wal = create(&disk).expect("create");
            wal.append(&state(1, 0), &[], &[]).expect("the first record");
            disk.fault_after(rng.below(100), fault);

            let attempt = make_random_changes(&mut wal, &mut rng, &mut model, &mut term, 400).expect("the fault comes");
            let again = wal.append(&state(term, 0), &[], &[entry(term, 1, 1)]);

            // The failed operation may be the removal of old segments. That does not stop the log, and is retried
            // later.
            if !matches!(again, Err(WalError::Failed { .. })) {
                assert!(attempt.snapshot > model.snapshot, "seed {seed}: written after {fault:?}: {again:?}");
                continue;
            }

            disk.crash(&mut rng);
            let (_, found) = open(&disk).unwrap_or_else(|error| panic!("seed {seed} {fault:?}: {error}"));
            assert!(matches_model(&found, &model) || matches_model(&found, &attempt), "seed {seed} {fault:?}");
        }
    }
}

/// Creates a log with three segments and returns their paths.
fn long_log(disk: &SimDisk) -> Vec<PathBuf> {
    let mut wal = create(disk).expect("create");
    for index in 1..=24 {
        wal.append(&state(1, index - 1), &[], &[entry(1, index, 300)]).expect("append");
    }
    let segments = segments(disk);
    assert!(segments.len() >= 3, "{segments:?}");
    segments
}

fn segments(disk: &SimDisk) -> Vec<PathBuf> {
    let names = disk.list(Path::new(DIR)).expect("list");

    names.iter().filter(|name| segment_sequence(name).is_some()).map(|name| Path::new(DIR).join(name)).collect()
}

#[test]
fn corruption_of_any_acknowledged_record_is_rejected() {
    let disk = SimDisk::default();
    let segments = long_log(&disk);
    let (_, whole) = open(&disk).expect("the undamaged log");
    assert_eq!(whole.entries.len(), 24);

    for (number, path) in segments.iter().enumerate() {
        let good = disk.read(path);
        let used = good.iter().rposition(|byte| *byte != 0).expect("records") + 1;

        // The header uses only its first 64 bytes.
        for at in (0..64).chain((512..used).step_by(7)) {
            let copy = disk.copy();
            let mut bad = good.clone();
            bad[at] ^= 0x40;
            copy.replace(path, bad.clone());
            match open(&copy) {
                Err(WalError::Damaged { file, offset, .. }) => {
                    assert_eq!(&file, path);
                    assert!(offset <= at as u64, "byte {at} is named as offset {offset}");
                    assert_eq!(copy.read(path), bad, "a refusal changes nothing");
                }
                Err(other) => panic!("segment {number} byte {at}: {other}"),
                // The changed byte was in the padding, in the unused part of a header, or in a record without entries.
                Ok((_, found)) => assert_eq!(found.entries, whole.entries, "segment {number} byte {at}"),
            }
        }
    }
}

#[test]
fn a_torn_record_is_removed_only_beyond_the_end_mark() {
    let disk = SimDisk::default();
    let last = long_log(&disk).pop().expect("a segment");
    let mark = Path::new(DIR).join(END_MARK_FILE);
    let earlier_mark = disk.read(&mark);

    let (mut wal, _) = open(&disk).expect("open");
    wal.append(&state(1, 24), &[], &[entry(1, 25, 10)]).expect("append");
    let mut bytes = disk.read(&last);
    let end = bytes.iter().rposition(|byte| *byte != 0).expect("records");
    bytes[end] ^= 1;
    disk.replace(&last, bytes);

    let error = open(&disk).expect_err("entry 25 was acknowledged").to_string();
    assert!(error.contains("lost the acknowledged writes"), "{error}");

    disk.replace(&mark, earlier_mark);
    let (_, found) = open(&disk).expect("a crash explains it");
    assert_eq!((found.entries.len(), found.repair.is_some()), (24, true));
    assert_eq!(open(&disk).expect("repaired").1.repair, None);
}

#[test]
fn a_damaged_record_of_a_new_leader_does_not_revive_the_entries_that_it_replaced() {
    let disk = SimDisk::default();
    let mut wal = create(&disk).expect("create");
    wal.append(&state(1, 0), &[], &[entry(1, 1, 10), entry(1, 2, 10)]).expect("append");
    let path = segments(&disk).remove(0);
    let end = disk.read(&path).iter().rposition(|byte| *byte != 0).expect("records");
    wal.append(&state(2, 1), &[], &[entry(2, 2, 10)]).expect("append");
    wal.append(&state(2, 2), &[], &[entry(2, 3, 10)]).expect("append");

    let mut bytes = disk.read(&path);
    bytes[end + 60] ^= 1;
    disk.replace(&path, bytes);

    assert!(matches!(open(&disk), Err(WalError::Damaged { .. })));
}

#[test]
fn a_skipped_segment_without_a_header_is_removed_with_the_old_ones() {
    let disk = SimDisk::default();
    let first = long_log(&disk).remove(0);
    let marker = |index| SnapshotMarker { index, term: 1, installed: false };

    let (mut wal, _) = open(&disk).expect("open");
    wal.mark_snapshot(marker(1)).expect("mark");
    wal.mark_snapshot(marker(24)).expect("mark");
    disk.replace(&first, Vec::new());

    let (mut wal, found) = open(&disk).expect("the newer snapshot covers the segment");
    assert_eq!(found.skipped.len(), 1);
    wal.append(&state(1, 24), &[], &[entry(1, 25, 10)]).expect("append");
    wal.mark_snapshot(marker(25)).expect("mark");

    assert!(!segments(&disk).contains(&first));
    assert!(open(&disk).expect("open").1.skipped.is_empty());
}

#[test]
fn a_missing_segment_and_a_newer_version_are_reported() {
    let disk = SimDisk::default();
    let segments = long_log(&disk);
    let copy = disk.copy();
    copy.remove(&segments[1]).expect("remove");
    let error = open(&copy).expect_err("a gap").to_string();
    assert!(error.contains(&segment_name(2)) && error.contains("missing"), "{error}");

    let mut newer = disk.read(&segments[0]);
    newer[8] = 77;
    let crc = crc32fast::hash(&newer[..60]);
    newer[60..64].copy_from_slice(&crc.to_le_bytes());
    let copy = disk.copy();
    copy.replace(&segments[0], newer);
    let error = open(&copy).expect_err("a newer version").to_string();
    assert!(error.contains("version 77"), "{error}");

    // A copy of another segment under this segment's name.
    let copy = disk.copy();
    copy.replace(&segments[1], disk.read(&segments[0]));
    let error = open(&copy).expect_err("a swapped segment").to_string();
    assert!(error.contains("says that it is segment"), "{error}");
}

#[test]
fn old_segments_are_removed_once_two_snapshots_cover_them() {
    let disk = SimDisk::default();
    let mut wal = create(&disk).expect("create");
    let mut largest = 0;
    for index in 1..=200 {
        wal.append(&state(1, index - 1), &[], &[entry(1, index, 300)]).expect("append");
        if index % 10 == 0 {
            wal.mark_snapshot(SnapshotMarker { index, term: 1, installed: false }).expect("mark");
        }
        largest = largest.max(segments(&disk).len());
    }

    assert!(largest <= 5, "{largest} segments at once");
    drop(wal);
    let (_, found) = open(&disk).expect("open");
    assert_eq!(found.markers.iter().map(|marker| marker.index).collect::<Vec<_>>(), [190, 200]);
    assert!(found.start <= 190 && found.start + found.entries.len() as u64 == 200);
}

#[test]
fn an_installed_snapshot_resets_the_log() {
    let disk = SimDisk::default();
    let mut wal = create(&disk).expect("create");
    wal.append(&state(1, 0), &[], &[entry(1, 1, 10), entry(1, 2, 10)]).expect("append");
    let marker = SnapshotMarker { index: 50, term: 3, installed: true };
    wal.append(&state(3, 50), &[marker], &[]).expect("install");
    for index in 51..=90 {
        wal.append(&state(3, index), &[], &[entry(3, index, 300)]).expect("append");
    }

    drop(wal);
    let (_, found) = open(&disk).expect("open");
    assert_eq!((found.start, found.entries.len(), found.markers.len()), (50, 40, 1));
}

#[test]
fn the_dump_shows_every_record() {
    let disk = SimDisk::default();
    long_log(&disk);
    let mut entries = Vec::new();
    let identity = minipod_store::wal::dump(&disk, Path::new(DIR), &mut |dumped| {
        entries.extend(dumped.record.entries.iter().map(|entry| entry.index));
    });
    assert_eq!(identity.expect("dump"), Some(IDENTITY));
    assert_eq!(entries, (1..=24).collect::<Vec<_>>());
}
