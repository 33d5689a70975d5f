//! Damages the files of a datastore. A stopped member must start with every acknowledged write or name the file, and a
//! running one must repair it.

use crate::server::{cluster, until};
use crate::support::disk::SimDisk;
use etcd_client::GetOptions;
use minipod_scrub::{Finding, Outcome, Pass, ScrubTarget as _};
use minipod_store::admin;
use minipod_store::disk::Disk as _;
use minipod_store::machine::Replicator as _;
use minipod_store::service::{Cluster, Config, Store};
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

/// Every kind of damage to a file with this content; `None` is its deletion.
fn damaged_versions(good: &[u8]) -> Vec<Option<Vec<u8>>> {
    let used = good.iter().rposition(|byte| *byte != 0).expect("content");
    let mut versions = vec![None];

    for offset in (0..=used).step_by(13).chain([8, good.len() - 1]) {
        let mut flipped = good.to_vec();
        flipped[offset] ^= 4;
        versions.push(Some(flipped));
    }

    // Records are aligned to 16 bytes, so this also cuts between them.
    versions.extend((0..=used).step_by(16).map(|len| Some(good[..len].to_vec())));
    versions
}

#[test]
fn a_start_keeps_every_write_or_names_the_damaged_file() {
    let disk = SimDisk::default();
    let (_, whole) = crate::snapshot::store(&disk);
    let mut refusals = BTreeMap::new();

    for dir in ["/data/wal", "/data/snap"].map(Path::new) {
        for name in disk.list(dir).expect("listed") {
            let path = dir.join(&name);
            let count = refusals.entry(name.clone()).or_insert(0);

            for version in damaged_versions(&disk.read(&path)) {
                let copy = disk.copy();
                match version {
                    Some(bytes) => copy.replace(&path, bytes),
                    None => copy.remove(&path).expect("removed"),
                }

                match crate::snapshot::open(&copy) {
                    Ok(core) => assert_eq!(core.machine().operations, whole.operations, "{name}"),
                    Err(error) => {
                        assert!(error.is_damage() && error.to_string().contains(&name), "{name}: {error}");
                        *count += 1;
                    }
                }
            }
        }
    }

    // The newest snapshot covers the first segment, and each snapshot stands in for the other.
    assert_eq!(refusals.len(), 5, "{refusals:?}");
    refusals.retain(|_, count| *count > 0);
    assert_eq!(Vec::from_iter(refusals.keys()), ["0000000000000002.wal"]);
}

async fn open(dir: &Path) -> Store {
    Store::open(Config::single_member(dir.to_owned())).await.expect("open")
}

async fn put(store: &Store, key: &str) {
    store.client(None).await.expect("a client").put(key, "value", None).await.expect("put");
}

async fn scrub(store: &Store) -> Vec<Finding> {
    let files = store.files();
    let run = move || {
        let pass = Pass::unlimited();
        files.scrub(&pass).expect("a complete pass");
        pass.findings()
    };

    tokio::task::spawn_blocking(run).await.expect("the thread")
}

fn newest_file(dir: &Path, extension: &str) -> PathBuf {
    let files = fs::read_dir(dir).expect("listed").map(|entry| entry.expect("an entry").path());

    files.filter(|path| path.extension() == Some(extension.as_ref())).max().expect("a file")
}

/// Flips a bit of the first occurrence of `word`, in place.
fn flip_bit_in(path: &Path, word: &str) {
    let bytes = fs::read(path).expect("the file");
    let offset = bytes.windows(word.len()).position(|window| window == word.as_bytes()).expect(word);
    let file = fs::File::options().write(true).open(path).expect("opened");
    file.write_all_at(&[bytes[offset] ^ 1], offset as u64).expect("written");
}

fn assert_repaired(findings: &[Finding], path: &Path) {
    let repaired = Outcome::Repaired { source: "memory".to_owned() };

    assert!(matches!(findings, [only] if only.path == path && only.outcome == repaired), "{findings:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_member_rewrites_damaged_files_from_memory() {
    let root = tempfile::tempdir().expect("a directory");
    let wal = root.path().join("wal");
    let store = open(root.path()).await;
    put(&store, "first").await;
    let term = store.replica().status().term;

    let segment = newest_file(&wal, "wal");
    flip_bit_in(&segment, "first");
    assert!(admin::verify(root.path()).is_err());
    assert_repaired(&scrub(&store).await, &segment);

    // The write goes to a file without a name, and the repair lacks its preallocated segment.
    let segment = newest_file(&wal, "wal");
    until("the spare", async || fs::remove_file(wal.join("spare.tmp")).map_err(|error| error.to_string())).await;
    fs::remove_file(&segment).expect("removed");
    put(&store, "second").await;
    assert_repaired(&scrub(&store).await, &segment);

    assert_eq!(scrub(&store).await, []);
    let report = admin::verify(root.path()).expect("intact");
    assert_eq!((report.keys, report.term), (2, term + 1), "a start has its own election");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_of_three_repairs_its_files_before_it_stops() {
    let root = tempfile::tempdir().expect("a directory");
    let mut servers = cluster(root.path());
    let mut client = servers[0].client().await;
    client.put("precious", "value", None).await.expect("put");

    let snapshot = servers[0].snapshots().remove(0);
    fs::write(&snapshot, "").expect("emptied");
    let expected = format!("path={}", snapshot.display());
    servers[0].terminate();

    let log = servers[0].log();
    assert!(log.contains("repaired a damaged file") && log.contains(&expected), "{log}");
    assert_eq!(admin::verify(&servers[0].dir).expect("intact").keys, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damage_that_a_start_has_skipped_is_repaired_by_the_next_pass() {
    let root = tempfile::tempdir().expect("a directory");
    let store = open(root.path()).await;
    put(&store, "covered").await;
    scrub(&store).await;
    until("a checkpoint", async || {
        let files = store.replica().stored_files().await.expect("it runs");
        if files.snapshots.len() == 2 { Ok(()) } else { Err(format!("{files:?}")) }
    })
    .await;
    put(&store, "later").await;
    store.shutdown().await;

    let segment = newest_file(&root.path().join("wal"), "wal");
    flip_bit_in(&segment, "covered");
    let store = open(root.path()).await;

    // Nothing has waited for the replica's thread yet.
    let options = GetOptions::new().with_all_keys().with_serializable();
    let found = store.client(None).await.expect("a client").get("", Some(options)).await.expect("get");
    assert_eq!(found.count(), 2);

    assert_repaired(&scrub(&store).await, &segment);
    assert_eq!(admin::verify(root.path()).expect("intact").keys, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_writes_before_the_damage_are_salvaged() {
    let root = tempfile::tempdir().expect("a directory");
    let dir = root.path().join("damaged");
    let store = open(&dir).await;
    for key in ["one", "two", "three", "four"] {
        put(&store, key).await;
    }
    store.shutdown().await;

    let segment = newest_file(&dir.join("wal"), "wal");
    flip_bit_in(&segment, "three");
    let damaged = fs::read(&segment).expect("the log");

    assert_eq!(admin::salvage(&dir, 3).expect("checked"), None, "a snapshot with two keys is as good");
    let salvaged = admin::salvage(&dir, 2).expect("written").expect("something newer");
    assert!(fs::read(&segment).expect("the log") == damaged);

    let restored = root.path().join("restored");
    let alone = Cluster::SingleMember { peer_urls: Vec::new() };
    admin::restore(&salvaged, &restored, "default", &alone, 0).expect("restored");
    assert_eq!(admin::verify(&restored).expect("intact").keys, 2);
}
