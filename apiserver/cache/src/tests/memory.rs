//! Tests what the watch cache keeps in memory: for an object, for a client that does not read, and after a burst.

use super::*;
use crate::{history::MIN_CHANGES, test_rng::TestRng};

fn client_watch(cache: &Arc<Cache>, labels: &str) -> Subscription {
    cache.subscribe(Kind::Pod, pods("", labels, ""), 10).expect("opens").pausable()
}

/// Limits with which a single unread event suffices to pause a watch.
fn pausing_at_once() -> Limits {
    Limits { unpaused_events: 0, ..Limits::default() }
}

fn stall(cache: &Cache) {
    assert!(cache.pause_stalled_watches(), "the first check only takes note");
    assert!(!cache.pause_stalled_watches());
}

#[tokio::test]
async fn the_cache_and_its_history_share_the_bytes_of_the_datastore() {
    let cache = cache(Limits { decoded: 0, ..Limits::default() });
    let own = put(11, "a", "n", "x");
    let foreign = put(12, "b", "n", "x");
    let value = own.value.clone().expect("a value");
    let object = Object::decode_inner(Kind::Pod, &value).expect("a pod");
    cache.register_write(own.key.clone(), &value, DecodedValue::Object(Box::new(object))).written();
    cache.apply(vec![own.clone(), foreign.clone()], 12);

    let cached = cache.all(Kind::Pod);
    cache.apply(vec![gone(13, "a"), gone(13, "b")], 13);

    let mut replay = client_watch(&cache, "");
    for (entry, event) in cached.iter().zip([own, foreign]) {
        let stored = event.value.expect("a value");
        let replayed = replay.next().await.expect("an event").remove(0).entry.expect("a pod");
        assert_eq!(entry.inner.as_ptr(), stored.as_ptr());
        assert_eq!(replayed.inner.as_ptr(), stored.as_ptr());
    }
}

#[tokio::test]
async fn a_replayed_event_holds_no_decoded_object_of_its_own() {
    let cache = cache(Limits::default());
    cache.apply(vec![put(11, "a", "", "x"), put(12, "a", "", "y")], 12);
    let mut replay = client_watch(&cache, "");
    let mut next_entry = async || replay.next().await.expect("an event").remove(0).entry.expect("a pod");

    assert!(!next_entry().await.object.is_decoded());
    assert!(Arc::ptr_eq(&next_entry().await, &cache.get(Kind::Pod, "d/a").expect("the pod")));
}

#[tokio::test]
async fn a_watch_holds_no_more_decoded_objects_while_it_lags() {
    let cache = cache(Limits { decoded: 1, ..Limits::default() });
    let mut lagging = client_watch(&cache, "");
    let mut decoded = Vec::new();

    for revisions in [11..15, 15..17] {
        for revision in revisions {
            cache.apply(vec![put(revision, "a", "", "x")], revision);
        }
        while !idle(&mut lagging) {
            let entry = lagging.next().await.expect("an event").remove(0).entry.expect("a pod");
            decoded.push(entry.object.is_decoded());
        }
    }

    // The cache learns with the next event that the reader has caught up.
    assert_eq!(decoded, [true, true, false, false, false, true]);
}

#[tokio::test]
async fn a_stalled_watch_holds_no_object_and_misses_no_event() {
    let cache = cache(pausing_at_once());
    let mut stalled = client_watch(&cache, "");
    cache.apply(vec![put(11, "a", "", "x")], 11);
    assert_eq!(next(&mut stalled).await, "+a@11>11");

    cache.bookmark();
    cache.apply(vec![put(12, "a", "", "y")], 12);
    let unread = Arc::downgrade(&cache.get(Kind::Pod, "d/a").expect("the pod"));
    cache.apply(vec![gone(13, "a")], 13);
    assert!(unread.upgrade().is_some());

    stall(&cache);
    cache.apply(vec![put(14, "b", "", "x")], 14);
    cache.bookmark();
    assert!(unread.upgrade().is_none() && idle(&mut stalled));

    for event in ["~a@12>12", "-a@13>13", "+b@14>14"] {
        assert_eq!(next(&mut stalled).await, event);
    }
    cache.apply(vec![gone(15, "b")], 15);
    assert_eq!(next(&mut stalled).await, "-b@15>15");
}

#[tokio::test]
async fn a_watch_that_is_read_or_internal_is_not_paused() {
    let cache = cache(pausing_at_once());
    let mut reading = client_watch(&cache, "");
    let mut internal = cache.subscribe(Kind::Pod, pods("", "", ""), 10).expect("opens");
    cache.apply((11..=14).map(|revision| put(revision, "a", "", "x")).collect(), 14);

    for _ in 0..3 {
        next(&mut reading).await;
        cache.pause_stalled_watches();
        reading.note_progress();
        cache.pause_stalled_watches();
        assert!(!idle(&mut reading) && !idle(&mut internal));
    }
}

#[tokio::test]
async fn a_stalled_watch_of_a_few_objects_outlasts_a_burst_of_others() {
    let cache = cache(Limits { history: 2, ..Limits::default() });
    let mut stalled = client_watch(&cache, "app=x");
    cache.apply(vec![put(11, "a", "", "x")], 11);

    cache.pause_stalled_watches();
    cache.pause_stalled_watches();
    cache.apply((12..=20).map(|revision| put(revision, "b", "", "y")).collect(), 20);
    assert_eq!(next(&mut stalled).await, "+a@11>11");
}

#[tokio::test]
async fn a_paused_watch_must_relist_if_its_changes_are_gone() {
    let cache = cache(Limits { history: 2, ..pausing_at_once() });
    let mut expired = client_watch(&cache, "");
    cache.apply((11..=13).map(|revision| put(revision, "a", "", "x")).collect(), 13);
    stall(&cache);
    assert_eq!(next(&mut expired).await, "Relisted { oldest: 11 }");
    assert_eq!(cache.metrics.terminated_watches.value(), 1);

    // The datastore has gone back in time, so the same revisions now stand for other changes.
    let mut relisted = cache.subscribe(Kind::Pod, pods("", "", ""), 12).expect("opens").pausable();
    stall(&cache);
    cache.replace(DecodedList::default(), 12);
    cache.apply(vec![put(13, "b", "", "x")], 13);
    assert_eq!(next(&mut relisted).await, "Relisted { oldest: 12 }");
}

#[tokio::test]
async fn a_watch_gets_the_same_events_however_it_is_paused() {
    let cache = cache(Limits { queue: 3, ..pausing_at_once() });
    let mut steady = client_watch(&cache, "app=x");
    let mut erratic = client_watch(&cache, "app=x");
    let mut rng = TestRng(5);
    let mut wanted = Vec::new();
    let mut got = Vec::new();

    for revision in 11..2_000 {
        let changes = ["a", "b"].map(|name| put(revision, name, "", if rng.one_in(3) { "x" } else { "y" }));
        cache.apply(changes.into(), revision);
        if rng.one_in(5) {
            cache.bookmark();
        }
        while !idle(&mut steady) {
            wanted.push(next(&mut steady).await);
        }
        wanted.retain(|events| !events.starts_with('='));

        if rng.one_in(3) {
            cache.pause_stalled_watches();
        }
        let reads = if rng.one_in(4) { rng.roll(8) as usize } else { 0 };
        let target = if revision == 1_999 { wanted.len() } else { wanted.len().min(got.len() + reads) };
        while got.len() < target {
            got.extend(Some(next(&mut erratic).await).filter(|events| !events.starts_with('=')));
        }
    }

    assert!(wanted.len() > 1_000);
    assert_eq!(got, wanted);
}

#[tokio::test]
async fn a_past_version_counts_once_towards_the_limit_of_the_history() {
    let cache = cache(Limits { history_bytes: 1_100_000, ..Limits::default() });
    let large = "x".repeat(100_000);
    for revision in 11..=30 {
        cache.apply(vec![put(revision, "a", "", &large)], revision);
    }

    assert_eq!(cache.read().history.oldest(Kind::Pod), 20, "ten past versions fit");
}

#[tokio::test]
async fn a_compaction_frees_the_history_of_a_burst() {
    let cache = cache(Limits::default());
    let burst = (11..=1_010).flat_map(|revision| ["a", "b", "c"].map(|name| put(revision, name, "", "x")));
    cache.apply(burst.collect(), 1_010);
    let full_bytes = cache.read().history.bytes();

    cache.compact_history(500);
    assert_eq!(cache.read().history.oldest(Kind::Pod), 499);

    // The last 100 changes begin within a transaction, which stays whole.
    cache.compact_history(1_010);
    let mut resumed = cache.subscribe(Kind::Pod, pods("", "", ""), 976).expect("this is kept");
    assert_eq!(next(&mut resumed).await, "~a@977>976 ~b@977>976 ~c@977>977");
    assert!(cache.subscribe(Kind::Pod, pods("", "", ""), 975).is_err());

    let state = cache.read();
    assert!(state.history.bytes() < full_bytes / 25 && state.history.capacity() < 3 * MIN_CHANGES);
}

#[test]
fn an_event_is_kept_only_encoded() {
    let cache = cache(Limits::default());
    let key = minipod_apiserver_storage::keys::object(Kind::Event, "d/a");
    let value = Some(Object::empty(Kind::Event).encode_inner().into());
    cache.apply(vec![RawEvent { key, value, revision: 11 }], 11);

    assert!(!cache.get(Kind::Event, "d/a").expect("the Event").object.is_decoded());
}

#[test]
fn a_node_is_found_by_its_boot_id_without_decoding_others() {
    let cache = cache(Limits { decoded: 0, ..Limits::default() });
    let boot = |revision, name: &str, boot_id: &str| {
        let mut node = Node::default();
        node.metadata.get_or_insert_default().name = name.into();
        node.status_mut().node_info.get_or_insert_default().boot_id = boot_id.into();
        let key = minipod_apiserver_storage::keys::object(Kind::Node, name);
        RawEvent { key, value: Some(Object::from(node).encode_inner().into()), revision }
    };
    cache.apply(vec![boot(11, "a", "1"), boot(12, "b", "1"), boot(13, "a", "2")], 13);

    let found: Vec<String> = cache.nodes_with_boot_id("1").iter().map(|node| node.key()).collect();
    assert_eq!(found, ["b"]);
    assert!(!cache.get(Kind::Node, "a").expect("the node").object.is_decoded());
}
