//! An API server with an embedded datastore passes transactions to it directly, without an etcd client. Both paths must
//! behave the same, so this test sends the same random transactions to two datastores, one of them through a client,
//! and compares the results.

use std::path::Path;

use minipod_apiserver_storage::{
    self as storage, CommitOutcome, Guard, KeyWrite, Storage, StoreError, StoreTransaction,
};
use minipod_store::service::{Config, Store};

use crate::support::TestRng;

const ROUNDS: usize = 400;
const KEYS: usize = 12;

async fn open(dir: &Path) -> (Store, Storage) {
    let store = Store::open(Config::single_member(dir.to_owned())).await.expect("a new datastore");
    let client = store.client(None).await.expect("a client");
    let watch_client = store.client(Some(storage::watch_client_options())).await.expect("a client");
    let storage = Storage::from_clients(&client, &watch_client, 128);
    (store, storage)
}

/// Builds one part of a transaction: random conditions (guards) and writes for `keys`. Most guards expect the key's
/// last read revision from `seen`, so that many of them hold.
fn part(test_rng: &mut TestRng, keys: std::ops::Range<usize>, seen: &[i64]) -> StoreTransaction {
    let key = |number: usize| format!("/minipod/{number}").into_bytes();
    let mut part = StoreTransaction::default();
    for number in keys {
        match test_rng.roll(4) {
            0 => {}
            1 => part.guards.push(Guard::new(key(number), test_rng.roll(3) as i64)),
            _ => part.guards.push(Guard::new(key(number), seen[number])),
        }

        match test_rng.roll(6) {
            0 => part.writes.push(KeyWrite::Delete(key(number))),
            1 => {}
            sort => part.writes.push(KeyWrite::Put(key(number), vec![b'v'; sort * sort * 60])),
        }
    }

    part
}

/// The last revision of every key.
async fn revisions(storage: &Storage) -> Vec<i64> {
    let keys = (0..KEYS).map(|number| format!("/minipod/{number}").into_bytes()).collect();
    let items = storage.get_many(keys).await.expect("read");
    items.into_iter().map(|item| item.map_or(0, |item| item.revision)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn direct_and_client_transactions_have_the_same_result() {
    let dirs = [tempfile::tempdir().expect("a directory"), tempfile::tempdir().expect("a directory")];
    let (_one, by_client) = open(dirs[0].path()).await;
    let (two, storage) = open(dirs[1].path()).await;
    let own = storage.with_embedded(two.transactor());
    let mut test_rng = TestRng(7);
    let mut done = 0;
    let mut lost = 0;
    for round in 0..ROUNDS {
        let seen = revisions(&by_client).await;
        assert_eq!(seen, revisions(&own).await, "round {round}");
        if test_rng.roll(3) == 0 {
            let StoreTransaction { guards, writes } = part(&mut test_rng, 0..3, &seen);
            let ends = [
                by_client.txn(guards.clone(), writes.clone()).await.expect("carried out"),
                own.txn(guards, writes).await.expect("carried out"),
            ];
            assert_eq!(ends[0], ends[1], "round {round}");
            continue;
        }

        // The parts of one transaction must have no key in common.
        let parts: Vec<StoreTransaction> =
            (0..KEYS / 3).map(|at| part(&mut test_rng, at * 3..at * 3 + 3, &seen)).collect();
        let ends =
            [by_client.txn_each(&parts).await.expect("carried out"), own.txn_each(&parts).await.expect("carried out")];
        assert_eq!(ends[0], ends[1], "round {round}: {parts:?}");

        for end in &ends[0] {
            match end {
                CommitOutcome::Done { .. } => done += 1,
                CommitOutcome::Conflict { present } => lost += usize::from(present.iter().any(Option::is_some)),
            }
        }
    }
    assert!(done > ROUNDS / 4 && lost > ROUNDS / 4, "{done} held, {lost} did not");

    // Both paths must also reject the same transactions.
    let large = || vec![KeyWrite::Put(b"/minipod/large".to_vec(), vec![0; 2 << 20])];
    let ends = [by_client.txn(Vec::new(), large()).await, own.txn(Vec::new(), large()).await];
    for end in ends {
        assert!(matches!(end, Err(StoreError::TooLarge { .. })), "{end:?}");
    }
    let many =
        || (0..200).map(|number| KeyWrite::Put(format!("/minipod/m{number}").into_bytes(), Vec::new())).collect();
    let ends = [by_client.txn(Vec::new(), many()).await, own.txn(Vec::new(), many()).await];
    let texts = ends.map(|end| end.expect_err("too many operations").to_string());
    assert_eq!(texts[0], texts[1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn direct_and_client_lists_and_watches_have_the_same_events() {
    let dir = tempfile::tempdir().expect("a directory");
    let (store, by_client) = open(dir.path()).await;
    let own = by_client.clone().with_embedded(store.transactor());
    let mut test_rng = TestRng(3);
    for _ in 0..50 {
        own.txn(Vec::new(), part(&mut test_rng, 0..KEYS, &[0; KEYS]).writes).await.expect("carried out");
    }
    let last = own.revision().await.expect("read");

    let mut results = Vec::new();
    for storage in [by_client, own] {
        let mut events = Vec::new();
        storage.list_for_watch("/minipod/", 20, |page| events.extend(page)).await.expect("listed");
        let mut watch = storage.watch_from(21).await.expect("followed");
        while events.last().is_none_or(|event| event.revision < last) {
            events.extend(watch.next().await.expect("events").events);
        }
        results.push(events);
    }
    assert!(results[0].len() > 100 && results[0].iter().any(|event| event.value.is_none()));
    assert_eq!(results[0], results[1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_first_requests_agree_on_the_cluster_id() {
    for _ in 0..20 {
        let dir = tempfile::tempdir().expect("a directory");
        let (_store, storage) = open(dir.path()).await;
        let asking: Vec<_> = (0..32)
            .map(|_| {
                tokio::spawn({
                    let storage = storage.clone();
                    async move { storage.cluster().await }
                })
            })
            .collect();

        let mut ids = Vec::new();
        for asked in asking {
            ids.push(asked.await.expect("no panic").expect("an id").expect("the datastore has room"));
        }

        ids.dedup();
        assert_eq!(ids.len(), 1, "{ids:?}");
    }
}
