//! Tests of the datastore snapshot policy and directory. `tests/tests/store_snapshots.rs` has those with a real server.

use std::{
    fs,
    path::PathBuf,
    time::{Duration, SystemTime},
};

use minipod_apiserver_nodes::duplicates::AGENT;
use minipod_apiserver_storage::{Item, keys};
use minipod_proto::{
    Kind, Resource as _,
    v1::{Node, Time},
};
use minipod_scrub::Pass;
use prost::Message as _;

use super::{
    SnapshotDir, content,
    keys::{ALL_KEYS, KeyFile},
    policy::{self, Continuity, DiskSpace, Metadata, Position, Snapshot, Timing},
};

const MINUTE: Duration = Duration::from_secs(60);
const AUTOMATIC: Timing = Timing::Automatic { shortest: MINUTE };
const SCHEDULED: Timing = Timing::Every(MINUTE);
const MIB: u64 = 1 << 20;

fn position(cluster: &str, raft_cluster: u64, revision: i64) -> Position {
    Position { cluster: cluster.to_owned(), raft_cluster, revision }
}

fn metadata(timing: Timing, sequence: u64, time_s: i64) -> Metadata {
    Metadata {
        name: policy::file_name(timing, sequence, Time::from_unix(time_s, 5)),
        sequence,
        position: position("ours", 1, 100),
        secrets_key: Some(7),
        ..Metadata::default()
    }
}

fn at(seconds: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(seconds)
}

fn snapshot(timing: Timing, sequence: u64, mib: u64) -> Snapshot {
    let metadata = metadata(timing, sequence, 0);

    Snapshot { name: metadata.name.clone(), bytes: mib * MIB, modified: at(1_000), metadata: Some(metadata) }
}

fn save(dir: &SnapshotDir, metadata: Metadata) -> String {
    fs::write(dir.prepare_draft().expect("a directory"), "data").expect("a draft");

    dir.commit_draft(metadata, &KeyFile { suffix: ALL_KEYS, text: "keys".to_owned() }).expect("a snapshot").name
}

#[test]
fn the_interval_grows_with_age_and_size() {
    for (sequence, mib, minutes) in [(1, 0, 1), (2, 0, 5), (3, 1, 15), (900, 1, 60), (2, 100, 100), (9, 2_000, 720)] {
        let newest = snapshot(AUTOMATIC, sequence, mib);

        assert_eq!(AUTOMATIC.interval_after(&newest), MINUTE * minutes);
        assert_eq!(SCHEDULED.interval_after(&newest), MINUTE);
    }
}

#[test]
fn a_restart_continues_the_schedule() {
    let newest = snapshot(AUTOMATIC, 9, 1);
    let same = position("ours", 1, 200);

    for (now_s, scheduled_s, automatic_s) in [(1_010, 50, 3_590), (1_100, 0, 3_500), (999_999, 0, 60), (0, 0, 60)] {
        assert_eq!(SCHEDULED.initial_delay(Some(&newest), &same, at(now_s)).as_secs(), scheduled_s);
        assert_eq!(AUTOMATIC.initial_delay(Some(&newest), &same, at(now_s)).as_secs(), automatic_s);
    }

    let restored = position("ours", 2, 200);
    assert_eq!(AUTOMATIC.initial_delay(Some(&newest), &restored, at(1_010)).as_secs(), 5);
    assert_eq!(AUTOMATIC.initial_delay(None, &same, at(0)).as_secs(), 5);
    assert_eq!(SCHEDULED.initial_delay(None, &same, at(0)).as_secs(), 0);
}

#[test]
fn rotation_stops_after_a_rollback_until_a_restore() {
    let root = tempfile::tempdir().expect("a directory");
    let dir = SnapshotDir(root.path().to_owned());
    save(&dir, metadata(AUTOMATIC, 1, 0));

    // The rows are a sequence: the directory remembers the rollback.
    for (now, expected) in [
        (position("ours", 1, 100), Continuity::Continues),
        (position("new", 2, 1), Continuity::Replaced),
        (position("new", 2, 500), Continuity::Replaced),
        (position("new", 1, 500), Continuity::Replaced),
        (position("ours", 1, 500), Continuity::Continues),
        (position("ours", 1, 99), Continuity::WentBack),
        (position("ours", 1, 500), Continuity::WentBack),
        (position("ours", 2, 50), Continuity::Continues),
        (position("other", 2, 1_000_000_050), Continuity::Continues),
    ] {
        assert_eq!(dir.compare_with(&now).expect("compared").1, expected, "{now:?}");
    }
}

#[test]
fn count_and_bytes_are_bounded() {
    for (timing, each_mib, disk_mib, expected) in [
        (AUTOMATIC, 1, 100_000, &[1][..]),
        (AUTOMATIC, 1, 0, &[1]),
        (AUTOMATIC, 1_000, 100_000, &[2, 1]),
        (AUTOMATIC, 100, 4_000, &[2, 1]),
        (AUTOMATIC, 3_000, 100_000, &[3, 2, 1]),
        (SCHEDULED, 3_000, 100_000, &[1]),
    ] {
        let all = [1, 2, 3, 4].map(|sequence| snapshot(timing, sequence, each_mib));
        let space = DiskSpace { total_bytes: disk_mib * MIB, free_bytes: 0 };

        let expired: Vec<u64> = policy::expired(&all, timing, 3, space).into_iter().map(Snapshot::sequence).collect();
        assert_eq!(expired, expected, "{each_mib} MiB each, on {disk_mib} MiB");
    }
}

#[test]
fn a_snapshot_neither_fills_the_disk_nor_evicts_pods() {
    for (total_mib, free_mib, automatic, scheduled) in [
        (10_000, 5_000, true, true),
        (10_000, 1_050, false, true),
        (10_000, 900, true, true),
        (10_000, 300, false, false),
        (500, 200, true, true),
        (500, 20, false, false),
        (0, 0, true, true),
    ] {
        let space = DiskSpace { total_bytes: total_mib * MIB, free_bytes: free_mib * MIB };

        assert_eq!(space.has_space(100 * MIB, AUTOMATIC), automatic, "{space:?}");
        assert_eq!(space.has_space(100 * MIB, SCHEDULED), scheduled, "{space:?}");
    }
}

#[test]
fn snapshots_from_the_future_displace_no_later_ones() {
    for timing in [AUTOMATIC, SCHEDULED] {
        let root = tempfile::tempdir().expect("a directory");
        let dir = SnapshotDir(root.path().to_owned());

        for (sequence, time_s) in (1..).zip([4_000_000_000, 500, 4_000_000_001, 9, 2]) {
            save(&dir, metadata(timing, sequence, time_s));
            dir.rotate(timing, 3).expect("rotated");
        }

        let left: Vec<u64> = dir.list().expect("listed").iter().map(Snapshot::sequence).collect();
        assert_eq!(left, [3, 4, 5]);
        assert_eq!(fs::read_dir(&dir.0).expect("listed").count(), 9);
    }
}

#[test]
fn the_new_snapshot_and_unmanaged_files_are_kept() {
    for timing in [AUTOMATIC, SCHEDULED] {
        let root = tempfile::tempdir().expect("a directory");
        let dir = SnapshotDir(root.path().to_owned());
        let of_other_cluster = save(&dir, Metadata { position: position("other", 9, 1), ..metadata(timing, 1, 1) });
        let old = save(&dir, metadata(timing, 2, 2));
        let interrupted = save(&dir, metadata(timing, 3, 3));
        fs::remove_file(dir.0.join(&interrupted)).expect("removed");

        let of_old_version = policy::file_name(SCHEDULED, 0, Time::from_unix(0, 5));
        let look_alikes =
            ["mine.db", "auto-copy.db", "auto-000001-2020-01-01T000000Z.db", "scheduled-before-upgrade.db"];
        for name in look_alikes.into_iter().chain([of_old_version.as_str()]) {
            fs::write(dir.0.join(name), "").expect("written");
        }
        fs::copy(dir.0.join(format!("{old}.json")), dir.0.join("auto-copy.db.json")).expect("copied");

        let new = save(&dir, metadata(timing, 4, 4));
        dir.rotate(timing, 1).expect("rotated");

        for name in look_alikes.into_iter().chain([new.as_str(), of_other_cluster.as_str()]) {
            assert!(dir.0.join(name).exists(), "{name}");
        }
        for name in [format!("{old}.keys"), format!("{interrupted}.keys"), old] {
            assert!(!dir.0.join(&name).exists(), "{name}");
        }
        assert_eq!(dir.0.join(of_old_version).exists(), timing == AUTOMATIC);
    }
}

#[test]
fn a_key_rotation_deletes_only_earlier_automatic_snapshots_whose_key_is_known() {
    for (timing, cluster, purge_revision, known_key, expected) in [
        (AUTOMATIC, "ours", 200, 7, true),
        (SCHEDULED, "ours", 200, 7, false),
        (AUTOMATIC, "other", 200, 7, false),
        (AUTOMATIC, "ours", 0, 7, false),
        (AUTOMATIC, "ours", 200, 8, false),
    ] {
        assert_eq!(policy::is_purged(&snapshot(timing, 1, 1), cluster, purge_revision, |id| id == known_key), expected);
    }
}

/// Saves a snapshot whose data ends with its digest.
fn save_with_digest(dir: &SnapshotDir) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, b"data");
    let name = save(dir, Metadata { keys_digest: content::sha256(b"keys"), ..metadata(AUTOMATIC, 1, 0) });

    fs::write(dir.0.join(&name), [b"data", digest.as_ref()].concat()).expect("written");
    name
}

fn damaged_files(dir: &SnapshotDir) -> Vec<PathBuf> {
    let names = dir.names_to_check().expect("listed");
    let damage = names.iter().filter_map(|name| dir.find_damage(name, &Pass::unlimited()).expect("read"));

    damage.map(|damage| damage.path).collect()
}

#[test]
fn damage_to_any_file_of_a_snapshot_is_found_or_changes_nothing() {
    let root = tempfile::tempdir().expect("a directory");
    let dir = SnapshotDir(root.path().to_owned());
    let name = save_with_digest(&dir);
    let intact = dir.list().expect("listed").remove(0).metadata;
    assert!(damaged_files(&dir).is_empty());

    for suffix in ["", ".keys", ".json"] {
        let path = dir.beside(&name, suffix);
        let good = fs::read(&path).expect("the file");

        for offset in 0..good.len() {
            let mut flipped = good.clone();
            flipped[offset] ^= 1;

            for bytes in [&flipped[..], &good[..offset]] {
                fs::write(&path, bytes).expect("written");
                if damaged_files(&dir) != [path.clone()] {
                    // The bit was in the name of an optional field.
                    assert_eq!((suffix, &dir.list().expect("listed")[0].metadata), (".json", &intact));
                }
            }
        }

        // Without its metadata, a file is the user's.
        fs::remove_file(&path).expect("removed");
        assert_eq!(damaged_files(&dir), Vec::from_iter((suffix != ".json").then(|| path.clone())));
        fs::write(&path, good).expect("written");
    }
}

#[test]
fn the_scrubber_leaves_the_users_copies_alone() {
    let root = tempfile::tempdir().expect("a directory");
    let dir = SnapshotDir(root.path().to_owned());
    let name = save_with_digest(&dir);

    for copy in ["auto-copy.db", "auto-000009-2020-01-01T000000Z.db", "scheduled-mine.db"] {
        fs::write(dir.0.join(copy), "no digest").expect("written");
        assert!(damaged_files(&dir).is_empty(), "{copy}");

        fs::copy(dir.beside(&name, ".json"), dir.beside(copy, ".json")).expect("copied");
        assert!(damaged_files(&dir).is_empty(), "{copy}");
    }
}

#[test]
fn heartbeats_are_no_change() {
    for (key, is_change) in [
        (keys::replica("a"), false),
        (keys::session("a"), false),
        (keys::node_lease("a"), false),
        (keys::object(Kind::Lease, "default/operator"), false),
        (keys::object(Kind::Event, "default/a"), false),
        (keys::object(Kind::Endpoints, "default/kubernetes"), false),
        (keys::object(Kind::Endpoints, "default/database"), true),
        (keys::object(Kind::Secret, "default/a"), true),
        (keys::join_token("a"), true),
        (keys::SETTINGS.into(), true),
    ] {
        let before = Item { key: key.clone(), value: Vec::new(), revision: 1 };
        let after = Item { key, value: Vec::new(), revision: 2 };

        assert_eq!(content::version(&before) != content::version(&after), is_change, "{:?}", keys::parse(&after.key));
    }
}

fn version_of(node: &Node, revision: i64) -> Option<Vec<u8>> {
    content::version(&Item { key: keys::object(Kind::Node, "a"), value: node.encode_to_vec(), revision })
}

#[test]
fn the_restart_of_a_node_is_no_change_but_a_label_is() {
    let mut node = Node::default();
    node.meta_mut().name = "a".to_owned();
    let before = version_of(&node, 1);

    node.meta_mut().annotations.insert(AGENT.to_owned(), "another start".to_owned());
    node.status.get_or_insert_default().conditions.push(Default::default());
    assert_eq!(version_of(&node, 2), before);

    node.meta_mut().labels.insert("disk".to_owned(), "fast".to_owned());
    assert_ne!(version_of(&node, 3), before);
}
