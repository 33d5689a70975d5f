//! Tests the API server's watch cache by feeding it datastore events. The *history* holds past changes for resuming
//! watches, an object's *summary* holds the fields that are readable without decoding it, and a *routine* change is a
//! pod status update that does not affect scheduling.

use minipod_proto::v1::{Node, Object, Pod, Time, watch_event::Type};

mod memory;

use super::*;
use crate::entry::ObjectSummary;

/// Timeout for waits. It only catches a hanging test, so it is generous enough for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

fn cache(limits: Limits) -> Arc<Cache> {
    let cache = Cache::new(limits, &Registry::default());
    cache.replace(DecodedList::default(), 10);
    cache
}

fn pod_bytes(name: &str, node: &str, app: &str) -> Vec<u8> {
    let mut pod = Pod::default();
    let meta = pod.metadata.get_or_insert_default();
    meta.name = name.into();
    meta.namespace = "d".into();
    meta.uid = format!("uid-{name}");
    meta.labels.insert("app".into(), app.into());
    pod.spec_mut().node_name = node.into();
    Object::from(pod).encode_inner()
}

fn put(revision: i64, name: &str, node: &str, app: &str) -> RawEvent {
    let key = minipod_apiserver_storage::keys::object(Kind::Pod, &format!("d/{name}"));
    RawEvent { key, value: Some(pod_bytes(name, node, app).into()), revision }
}

fn gone(revision: i64, name: &str) -> RawEvent {
    RawEvent { key: minipod_apiserver_storage::keys::object(Kind::Pod, &format!("d/{name}")), value: None, revision }
}

fn pods(namespace: &str, labels: &str, fields: &str) -> Filter {
    Filter::parse(Kind::Pod, namespace, labels, fields).expect("good selectors")
}

/// Formats events as `+name@object-revision>resume-revision`, with `+` for ADDED, `~` for MODIFIED, `-` for DELETED and
/// `=` for a bookmark.
fn shown(deliveries: &[Delivery]) -> String {
    let one = |delivery: &Delivery| {
        let sign = match delivery.kind {
            Type::Added => '+',
            Type::Modified => '~',
            Type::Deleted => '-',
            Type::Bookmark => '=',
            Type::Unknown => '?',
        };

        let entry = delivery.entry.as_ref();
        let object =
            entry.map(|entry| format!("{}@{}", entry.object.meta().name, entry.object.meta().resource_version));
        format!("{sign}{}>{}", object.unwrap_or_default(), delivery.revision)
    };
    deliveries.iter().map(one).collect::<Vec<_>>().join(" ")
}

async fn next(subscription: &mut Subscription) -> String {
    let next = tokio::time::timeout(TIMEOUT, subscription.next()).await.expect("an event in time");
    match next {
        Ok(deliveries) => shown(&deliveries),
        Err(termination) => format!("{termination:?}"),
    }
}

fn idle(subscription: &mut Subscription) -> bool {
    subscription.backlog.is_none() && subscription.queue.is_empty()
}

#[tokio::test]
async fn a_watch_sends_existing_objects_then_changes() {
    let cache = cache(Limits::default());
    cache.apply(vec![put(11, "a", "", "x"), put(12, "b", "", "x")], 12);
    let mut all = cache.subscribe(Kind::Pod, pods("", "", ""), 0).expect("opens");
    assert_eq!(next(&mut all).await, "+a@11>0 +b@12>0 =>12");

    cache.apply(vec![put(13, "a", "", "x"), gone(14, "b"), put(15, "c", "", "x")], 15);
    assert_eq!(next(&mut all).await, "~a@13>13");
    assert_eq!(next(&mut all).await, "-b@14>14");
    assert_eq!(next(&mut all).await, "+c@15>15");

    cache.bookmark();
    assert_eq!(next(&mut all).await, "=>15");

    // Changes that the datastore repeats after a reconnect have no effect.
    cache.apply(vec![put(13, "a", "", "x"), gone(14, "b")], 15);
    assert!(idle(&mut all));
    assert_eq!(cache.get(Kind::Pod, "d/a").expect("there").revision, 13);
}

#[tokio::test]
async fn resumed_without_a_gap_also_inside_a_transaction() {
    let cache = cache(Limits::default());
    cache.apply(vec![put(11, "a", "", "x"), put(12, "b", "", "x"), put(12, "c", "", "x"), put(12, "d", "", "x")], 12);
    let mut all = cache.subscribe(Kind::Pod, pods("", "", ""), 10).expect("opens");
    assert_eq!(next(&mut all).await, "+a@11>11");

    // A watcher may resume after revision 12 only when it has all events of that revision.
    assert_eq!(next(&mut all).await, "+b@12>11 +c@12>11 +d@12>12");
    let mut again = cache.subscribe(Kind::Pod, pods("", "", ""), 11).expect("opens");
    assert_eq!(next(&mut again).await, "+b@12>11 +c@12>11 +d@12>12");

    let mut after = cache.subscribe(Kind::Pod, pods("", "", ""), 12).expect("opens");
    assert!(idle(&mut after));

    // This server has not reached revision 14 yet. The watcher must not get the changes up to it.
    let mut future = cache.subscribe(Kind::Pod, pods("", "", ""), 14).expect("opens");
    cache.apply(vec![put(13, "e", "", "x"), put(14, "f", "", "x"), put(15, "g", "", "x")], 15);
    assert_eq!(next(&mut future).await, "+g@15>15");
    assert_eq!(next(&mut after).await, "+e@13>13");
}

#[tokio::test]
async fn selectors_turn_updates_into_added_and_deleted_events() {
    let cache = cache(Limits::default());
    let mut x = cache.subscribe(Kind::Pod, pods("", "app=x", ""), 10).expect("opens");
    let mut node = cache.subscribe(Kind::Pod, pods("", "", "spec.nodeName=n"), 10).expect("opens");
    let mut elsewhere = cache.subscribe(Kind::Pod, pods("other", "", ""), 10).expect("opens");
    cache.apply(
        vec![
            put(11, "a", "", "y"),
            put(12, "a", "", "x"),
            put(13, "a", "n", "x"),
            put(14, "a", "n", "y"),
            gone(15, "a"),
        ],
        15,
    );
    assert_eq!(next(&mut x).await, "+a@12>12");
    assert_eq!(next(&mut x).await, "~a@13>13");
    assert_eq!(next(&mut x).await, "-a@14>14");
    assert_eq!(next(&mut node).await, "+a@13>13");
    assert_eq!(next(&mut node).await, "~a@14>14");
    assert_eq!(next(&mut node).await, "-a@15>15");
    assert!(idle(&mut x) && idle(&mut node) && idle(&mut elsewhere));
    assert_eq!(cache.pods_of("n").len(), 0);
}

#[tokio::test]
async fn an_object_that_leaves_a_selector_is_deleted_in_its_last_matching_state() {
    let cache = cache(Limits::default());
    cache.apply(vec![put(11, "a", "", "x")], 11);
    let open = cache.subscribe(Kind::Pod, pods("", "app=x", ""), 11).expect("opens");
    cache.apply(vec![put(12, "a", "", "y")], 12);
    let resumed = cache.subscribe(Kind::Pod, pods("", "app=x", ""), 11).expect("opens");

    for mut watch in [open, resumed] {
        let deliveries = watch.next().await.expect("an event");
        assert_eq!(shown(&deliveries), "-a@12>12");
        let entry = deliveries[0].entry.as_ref().expect("a pod");
        let event = wire::EncodedEvent { kind: Kind::Pod, delivery: deliveries[0].clone() };
        let sent = wire::decoded::<minipod_proto::v1::WatchEvent>(&event).expect("an event").object.expect("a pod");
        assert_eq!(sent.meta().labels["app"], "x");
        assert_eq!(sent, *entry.object);
    }
}

#[tokio::test]
async fn a_pod_with_a_damaged_container_is_not_served() {
    let mut pod = Object::decode_inner(Kind::Pod, &pod_bytes("a", "n", "x")).expect("decodes");
    let container = minipod_proto::v1::Container { image: "####".into(), ..Default::default() };
    pod.as_pod_mut().expect("a pod").spec_mut().containers.push(container);
    let mut value = pod.encode_inner();
    let image = value.windows(4).position(|bytes| bytes == b"####").expect("the image");
    value[image] = 0xff;

    for max_decoded in [0, 10] {
        let mut listing = listing::ListDecoder::new(Limits { decoded: max_decoded, ..Limits::default() });
        listing.add(vec![RawEvent { value: Some(value.clone().into()), ..gone(11, "a") }, put(11, "b", "n", "x")]);
        let cache = cache(Limits::default());
        cache.replace(listing.finish().await.expect("a list"), 11);
        let names: Vec<String> = cache.all(Kind::Pod).iter().map(|entry| entry.object.meta().name.clone()).collect();
        assert_eq!(names, ["b"]);
    }
}

#[tokio::test]
async fn a_slow_watcher_is_disconnected_and_can_resume() {
    let cache = cache(Limits { history: 100, queue: 2, ..Limits::default() });
    let mut slow = cache.subscribe(Kind::Pod, pods("", "", ""), 10).expect("opens");
    let mut other = cache.subscribe(Kind::Pod, pods("d", "", ""), 10).expect("opens");
    for revision in 11..=12 {
        cache.apply(vec![put(revision, "a", "", "x")], revision);
    }

    assert_eq!(next(&mut other).await, "+a@11>11");
    assert_eq!(next(&mut other).await, "~a@12>12");
    cache.apply(vec![put(13, "a", "", "x")], 13);
    assert_eq!(next(&mut other).await, "~a@13>13", "the slow one blocks nobody");
    assert_eq!(next(&mut slow).await, "+a@11>11");
    assert_eq!(next(&mut slow).await, "~a@12>12");
    assert_eq!(slow.next().await.expect_err("cut"), WatchTermination::Slow { resume: 12 });

    let mut resumed = cache.subscribe(Kind::Pod, pods("", "", ""), 12).expect("opens");
    assert_eq!(next(&mut resumed).await, "~a@13>13");
}

#[tokio::test]
async fn a_watch_cannot_resume_from_trimmed_history() {
    let cache = cache(Limits { history: 2, queue: 8, ..Limits::default() });
    cache.apply((11..=15).map(|revision| put(revision, "a", "", "x")).collect(), 15);
    let refused = cache.subscribe(Kind::Pod, pods("", "", ""), 12).err().expect("too old").to_string();
    assert!(refused.contains("oldest resumable revision is 13"), "{refused}");

    let mut oldest = cache.subscribe(Kind::Pod, pods("", "", ""), 13).expect("opens");
    assert_eq!(next(&mut oldest).await, "~a@14>14");

    // After a gap the cache relists, and the changes in between are unknown.
    cache.replace(DecodedList::default(), 40);
    assert_eq!(next(&mut oldest).await, "~a@15>15");
    assert_eq!(oldest.next().await.expect_err("cut"), WatchTermination::Relisted { oldest: 40 });
    assert!(cache.subscribe(Kind::Pod, pods("", "", ""), 39).is_err());
    assert!(cache.subscribe(Kind::Pod, pods("", "", ""), 40).is_ok());
}

/// A resumed watch gets the same events as one that was never interrupted.
#[tokio::test]
async fn a_resumed_watch_gets_the_same_events_as_a_live_one() {
    let cache = cache(Limits::default());
    let filters =
        [("", "", ""), ("d", "app=x", ""), ("", "app!=x", ""), ("", "", "spec.nodeName=n"), ("other", "", "")];
    let subscribe = |(namespace, labels, fields)| cache.subscribe(Kind::Pod, pods(namespace, labels, fields), 10);
    let mut open = filters.map(|filter| subscribe(filter).expect("opens"));
    let mut test_rng = crate::test_rng::TestRng(3);

    for revision in 11..400 {
        let change = |name: &str, test_rng: &mut crate::test_rng::TestRng| match test_rng.roll(4) {
            0 => gone(revision, name),
            node => put(revision, name, ["", "n", "m"][node as usize - 1], ["x", "y"][usize::from(test_rng.one_in(2))]),
        };
        let changes = ["a", "b", "c"].into_iter().filter(|_| test_rng.one_in(2)).collect::<Vec<_>>();
        let changes = changes.into_iter().map(|name| change(name, &mut test_rng)).collect();
        cache.apply(changes, revision);
    }

    let mut resumed = filters.map(|filter| subscribe(filter).expect("opens"));
    let mut told = 0;
    for (filter, (open, resumed)) in filters.into_iter().zip(open.iter_mut().zip(&mut resumed)) {
        while let watch_queue::Next::Live(deliveries) = open.queue.pop() {
            let again = tokio::time::timeout(TIMEOUT, resumed.next()).await;
            let again = again.expect("as much as before").expect("kept");
            assert_eq!(shown(&again), shown(&deliveries), "{filter:?}");
            let inner = |deliveries: &[Delivery]| {
                let entries = deliveries.iter().filter_map(|delivery| delivery.entry.as_ref());
                entries.map(|entry| Object::decode_inner(Kind::Pod, &entry.inner).expect("a pod")).collect::<Vec<_>>()
            };
            assert_eq!(inner(&again), inner(&deliveries), "{filter:?}");
            told += 1;
        }
    }

    cache.bookmark();
    for resumed in &mut resumed {
        assert_eq!(next(resumed).await, "=>399", "nothing else");
    }
    assert!(told > 500, "only {told}");
}

#[tokio::test]
async fn the_history_is_bounded_and_trims_the_largest_kind() {
    let limits = Limits { history_bytes: 64 << 10, ..Limits::default() };
    let cache = cache(limits);
    let namespace = minipod_proto::v1::Namespace::default();
    let value = Some(Object::from(namespace).encode_inner().into());
    cache.apply(
        vec![RawEvent { key: minipod_apiserver_storage::keys::object(Kind::Namespace, "d"), value, revision: 11 }],
        11,
    );

    let large = "x".repeat(1_000);
    for revision in 12..2_000 {
        cache.apply(vec![put(revision, "a", "", &large)], revision);
        assert!(cache.read().history.bytes() <= limits.history_bytes);
    }

    let refused = cache.subscribe(Kind::Pod, pods("", "", ""), 1_900).err().expect("too old").to_string();
    assert!(refused.contains("oldest resumable revision is 19"), "{refused}");
    let mut recent = cache.subscribe(Kind::Pod, pods("", "", ""), 1_990).expect("this is kept");
    assert_eq!(next(&mut recent).await, "~a@1991>1991");

    let everything = Filter::everything(Kind::Namespace).expect("no selector");
    assert!(cache.subscribe(Kind::Namespace, everything, 10).is_ok(), "others keep theirs");
}

/// The decoded form of a deleted or changed object is dropped.
#[test]
fn the_history_is_stored_encoded() {
    let cache = cache(Limits::default());
    cache.apply(vec![put(11, "a", "n", "x"), put(11, "b", "n", "x")], 11);
    let old = ["d/a", "d/b"].map(|key| Arc::downgrade(&cache.get(Kind::Pod, key).expect("there")));
    cache.apply(vec![put(12, "a", "n", "y"), gone(12, "b")], 12);
    assert!(old.iter().all(|entry| entry.upgrade().is_none()));

    // While inter-pod rules are checked, the latest changes stay decoded.
    cache.changes_since(Kind::Pod, 12);
    let old = Arc::downgrade(&cache.get(Kind::Pod, "d/a").expect("there"));
    cache.apply(vec![gone(13, "a")], 13);
    assert!(old.upgrade().is_some());

    cache.bookmark();
    assert!(old.upgrade().is_some());
    cache.bookmark();
    assert!(old.upgrade().is_none(), "nobody has asked for a while");
}

#[tokio::test]
async fn a_dropped_watch_leaves_nothing() {
    let cache = cache(Limits::default());
    for fields in ["", "spec.nodeName=n"] {
        drop(cache.subscribe(Kind::Pod, pods("d", "", fields), 10).expect("opens"));
    }
    assert_eq!(cache.metrics.watchers.value(), 0);
    let state = cache.read();
    assert!(state.kind(Kind::Pod).is_unwatched());
}

#[test]
fn the_age_of_a_spec_resets_only_with_its_generation() {
    let cache = cache(Limits::default());
    cache.apply(vec![put(11, "a", "", "x"), put(12, "a", "", "y")], 12);
    assert_eq!(cache.get(Kind::Pod, "d/a").expect("there").spec_revision, 11, "labels are not the spec");

    let mut pod = Pod::decode_from(&pod_bytes("a", "", "x"));
    pod.metadata.get_or_insert_default().generation = 2;
    let value = Some(Object::from(pod).encode_inner().into());
    cache.apply(
        vec![RawEvent { key: minipod_apiserver_storage::keys::object(Kind::Pod, "d/a"), value, revision: 13 }],
        13,
    );
    assert_eq!(cache.get(Kind::Pod, "d/a").expect("there").spec_revision, 13);
}

trait DecodeFrom: Sized {
    fn decode_from(bytes: &[u8]) -> Self;
}

impl DecodeFrom for Pod {
    fn decode_from(bytes: &[u8]) -> Pod {
        prost::Message::decode(bytes).expect("it decodes")
    }
}

#[test]
fn changes_since_returns_the_changes_after_a_revision() {
    let cache = cache(Limits::default());
    let told = |changes: ChangesSince| match changes {
        ChangesSince::Changes(changes, at) => format!("{} changes up to {at}", changes.len()),
        ChangesSince::All(all, at) => format!("all {} at {at}", all.len()),
    };

    cache.apply(vec![put(11, "a", "", "web"), put(12, "b", "n1", "web")], 12);
    assert_eq!(
        told(cache.changes_since(Kind::Pod, 10)),
        "all 1 at 12",
        "those that are bound: nobody has asked before"
    );
    assert_eq!(told(cache.changes_since(Kind::Pod, 12)), "0 changes up to 12");
    assert_eq!(told(cache.changes_since(Kind::Node, 10)), "0 changes up to 12");

    cache.apply(vec![put(13, "c", "n1", "web"), put(14, "c", "n1", "db")], 14);
    assert_eq!(told(cache.changes_since(Kind::Pod, 12)), "2 changes up to 14");
    assert_eq!(told(cache.changes_since(Kind::Pod, 13)), "1 changes up to 14");

    let last = 14 + history::MAX_RECENT_CHANGES as i64;
    cache.apply((15..=last).map(|revision| put(revision, "c", "n1", "web")).collect(), last);
    assert_eq!(
        told(cache.changes_since(Kind::Pod, 14)),
        format!("{} changes up to {last}", history::MAX_RECENT_CHANGES)
    );
    assert_eq!(told(cache.changes_since(Kind::Pod, 13)), format!("all 2 at {last}"));
}

#[test]
fn a_search_in_several_steps_finds_each_object_once() {
    let cache = cache(Limits::default());
    cache.apply((11..2_111).map(|revision| put(revision, &format!("{revision:04}"), "", "x")).collect(), 2_110);
    let found = cache.all_where(Kind::Pod, |entry| entry.revision > 20);
    assert!(found.iter().map(|entry| entry.revision).eq(21..2_111));
}

#[test]
fn each_kind_has_the_revision_of_its_last_change() {
    let cache = cache(Limits::default());
    cache.apply(vec![put(11, "a", "", "x"), gone(12, "a")], 13);
    assert_eq!((cache.changed_at(Kind::Pod), cache.changed_at(Kind::Node)), (12, 10));
}

#[test]
fn labels_of_namespaces_have_a_revision() {
    let cache = cache(Limits::default());
    assert_eq!(cache.namespaces_relabelled(), 10);
    let namespace = |revision, team: &str, note: &str| {
        let mut namespace = minipod_proto::v1::Namespace::default();
        let meta = namespace.metadata.get_or_insert_default();
        meta.name = "d".into();
        meta.labels.insert("team".into(), team.into());
        meta.annotations.insert("note".into(), note.into());
        let value = Some(Object::from(namespace).encode_inner().into());
        RawEvent { key: minipod_apiserver_storage::keys::object(Kind::Namespace, "d"), value, revision }
    };
    for (revision, team, note, want) in [(11, "x", "", 11), (12, "x", "seen", 11), (13, "y", "seen", 13)] {
        cache.apply(vec![namespace(revision, team, note)], revision);
        assert_eq!(cache.namespaces_relabelled(), want);
    }
}

/// Pods and PodDisruptionBudgets change in random order. The incremental counts must always equal a full recount.
#[test]
fn incremental_budget_counts_match_a_full_recount() {
    use minipod_proto::{
        disruption::{Counted, Scope},
        v1::{LabelSelector, PodDisruptionBudget, PodDisruptionBudgetSpec, Time},
    };

    let cache = cache(Limits::default());
    let mut test_rng = crate::test_rng::TestRng(7);
    let mut seen = [0; 3];
    for revision in 11..4_000 {
        let namespace = ["d", "e"][usize::from(test_rng.one_in(3))];
        let name = format!("x{}", test_rng.roll(12));
        let app = ["web", "db"][usize::from(test_rng.one_in(2))];
        let is_budget = test_rng.one_in(6);
        let (kind, mut object) = if is_budget {
            let present = cache.get(Kind::PodDisruptionBudget, &format!("{namespace}/{name}"));
            let mut budget = match present.and_then(|entry| entry.object.as_budget().cloned()) {
                // Only the status of the budget changes.
                Some(present) if test_rng.one_in(2) => present,
                _ => {
                    let match_labels = [("app".to_owned(), app.to_owned())].into();
                    let selector = (!test_rng.one_in(9)).then(|| LabelSelector { match_labels, ..Default::default() });
                    let mut budget = PodDisruptionBudget {
                        spec: Some(PodDisruptionBudgetSpec { selector, ..Default::default() }),
                        ..Default::default()
                    };
                    budget.metadata.get_or_insert_default().generation = revision;
                    budget
                }
            };
            budget.status.get_or_insert_default().expected_pods = 7;
            budget.metadata.get_or_insert_default().resource_version.clear();
            (Kind::PodDisruptionBudget, Object::from(budget))
        } else {
            let mut pod = Pod::default();
            pod.metadata.get_or_insert_default().labels.insert("app".into(), app.into());
            pod.metadata.get_or_insert_default().deletion_timestamp = test_rng.one_in(4).then(|| Time::from_unix(1, 0));
            pod.status_mut().phase = ["Running", "Succeeded"][usize::from(test_rng.one_in(4))].into();
            let ready = ["True", "False"][usize::from(test_rng.one_in(3))];
            pod.status_mut().set_condition("Ready", ready, "", "", Time::from_unix(1, 0));
            (Kind::Pod, Object::from(pod))
        };
        if let Some(meta) = object.meta_mut() {
            (meta.namespace, meta.name) = (namespace.into(), name.clone());
        }

        let key = minipod_apiserver_storage::keys::object(kind, &format!("{namespace}/{name}"));
        let value = (!test_rng.one_in(5)).then(|| object.encode_inner().into());
        cache.apply(vec![RawEvent { key, value, revision }], revision);
        if test_rng.one_in(500) {
            // Relist, as after a gap in the watch.
            let all = Kind::ALL.into_iter().flat_map(|kind| {
                let item = move |entry: Arc<CachedObject>| RawEvent {
                    key: minipod_apiserver_storage::keys::object(kind, &entry.key),
                    value: Some(entry.inner.clone()),
                    revision: entry.revision,
                };
                cache.all(kind).into_iter().map(item).collect::<Vec<_>>()
            });
            let records = records::decode_items(all.collect(), test_rng.one_in(2));
            cache.replace(DecodedList { records, ..DecodedList::default() }, revision);
            seen[2] += 1;
        }

        for entry in cache.all(Kind::PodDisruptionBudget) {
            let scope = Scope::of(entry.object.as_budget().expect("a budget")).expect("a selector");
            let pods = cache.all(Kind::Pod);
            let pods = pods.iter().filter_map(|entry| entry.object.as_pod()).filter(|pod| scope.has(pod));
            let anew = Counted::of(pods);
            assert_eq!(cache.counted(&entry), Some(anew), "revision {revision}: {}", entry.key);
            seen[usize::from(anew.healthy < anew.expected)] += 1;
        }
    }
    assert!(seen.iter().all(|count| *count > 2), "too little happened: {seen:?}");
}

#[test]
fn readers_wait_until_the_past_is_replayed() {
    let cache = Cache::new(Limits::default(), &Registry::default());
    cache.write().replayed_until = 12;
    cache.replace(DecodedList::default(), 10);
    cache.apply(vec![put(11, "a", "", "a")], 11);
    assert_eq!(cache.revision(), 0);

    cache.apply(vec![gone(12, "a")], 12);
    assert_eq!(cache.revision(), 12);

    // After reconnecting to the datastore, the cache never rewinds, so readers see each revision immediately.
    cache.write().replayed_until = 20;
    cache.apply(vec![put(13, "b", "", "a")], 13);
    assert_eq!(cache.revision(), 13);
}

#[test]
fn a_pod_keeps_the_time_of_its_creation_unless_the_store_replays_it() {
    let cache = cache(Limits::default());
    let committed_us = |name: &str| cache.get(Kind::Pod, &format!("d/{name}")).expect("in the cache").committed_us;
    cache.write().replayed_until = 11;
    cache.apply(vec![put(11, "old", "", "a"), put(12, "new", "", "a")], 12);
    let first_us = committed_us("new");
    assert!(first_us > 0);
    std::thread::sleep(Duration::from_millis(1));
    cache.apply(vec![put(13, "old", "n", "a"), put(14, "new", "n", "a")], 14);
    assert_eq!((committed_us("old"), committed_us("new")), (0, first_us));
}

/// The pod `a`, with container resources and a container status.
fn running_pod_bytes() -> Vec<u8> {
    use minipod_proto::v1::{Container, ContainerStatus, ResourceRequirements};
    let mut pod =
        Pod::try_from(Object::decode_inner(Kind::Pod, &pod_bytes("a", "n", "x")).expect("decodes")).expect("a pod");
    let resources = Some(ResourceRequirements { requests: [("cpu".into(), "1".into())].into(), ..Default::default() });
    pod.spec_mut().containers = vec![Container { resources, ..Container::default() }];
    pod.status_mut().container_statuses = vec![ContainerStatus { restart_count: 3, ..ContainerStatus::default() }];
    Object::from(pod).encode_inner()
}

#[tokio::test]
async fn a_large_cache_keeps_the_bytes_of_a_running_pod() {
    let cache = cache(Limits { decoded: 0, ..Limits::default() });
    cache.apply(vec![put(11, "b", "n", "x")], 11);
    let mut watch = cache.subscribe(Kind::Pod, pods("", "", ""), 11).expect("a watch");
    cache.apply(vec![RawEvent { value: Some(running_pod_bytes().into()), ..gone(12, "a") }], 12);
    let delivered = watch.next().await.expect("an event").remove(0).entry.expect("a pod");
    let cached = cache.get(Kind::Pod, "d/a").expect("the pod");
    assert!(delivered.object.is_decoded() && !cached.object.is_decoded());
    assert_eq!(*cached.object, *delivered.object);
}

#[test]
fn a_pending_write_with_a_summary_is_not_decoded() {
    let cache = cache(Limits::default());
    let value = running_pod_bytes();
    let whole = CachedObject::decode(Kind::Pod, "d/a", &value, 11).expect("decodes");
    let event = RawEvent { value: Some(value.clone().into()), ..gone(11, "a") };
    cache.register_write(event.key.clone(), &value, DecodedValue::Summary(ObjectSummary::of(&whole.object))).written();
    cache.apply(vec![event], 11);

    let cached = cache.pods_of("n").remove(0);
    assert!(!cached.object.is_decoded());
    assert_eq!(*cached.object, *whole.object);
}

#[tokio::test]
async fn a_large_list_is_indexed_and_sent_to_nodes_without_staying_decoded() {
    use minipod_api_types::ClusterView;
    use minipod_proto::v1::OwnerReference;
    let item = |name: &str, node| {
        let mut pod = Object::decode_inner(Kind::Pod, &pod_bytes(name, node, "x")).expect("decodes");
        let owner = OwnerReference { uid: format!("owner-of-{node}"), ..OwnerReference::default() };
        pod.meta_mut().expect("metadata").owner_references.push(owner);
        RawEvent { value: Some(pod.encode_inner().into()), ..gone(11, name) }
    };
    let cache = cache(Limits::default());
    let mut listing = listing::ListDecoder::new(Limits { decoded: 1, ..Limits::default() });
    listing.add(vec![item("a", "n")]);
    listing.add(vec![
        item("b", "m"),
        RawEvent { value: Some(vec![0xff].into()), ..item("damaged", "n") },
        item("c", "n"),
    ]);
    cache.replace(listing.finish().await.expect("a list"), 11);

    let mut watch = cache.subscribe(Kind::Pod, pods("", "", "spec.nodeName=n"), 0).expect("a watch");
    assert_eq!(cache.dependents("owner-of-n").len(), 2);
    let decoded: Vec<bool> = cache.all(Kind::Pod).iter().map(|entry| entry.object.is_decoded()).collect();
    assert_eq!(decoded, [true, false, false]);
    assert_eq!(next(&mut watch).await, "+a@11>0 +c@11>0 =>11");
    assert_eq!(cache.list(Kind::Pod, &pods("", "", "spec.nodeName=n,metadata.name!=a")).0.len(), 1);
}

#[test]
fn every_reader_gets_all_fields_of_a_running_pod() {
    let value = running_pod_bytes();
    let whole = CachedObject::decode(Kind::Pod, "d/a", &value, 11).expect("decodes");
    for decoded in [0, 10] {
        let cache = cache(Limits { decoded, ..Limits::default() });
        cache.apply(vec![RawEvent { value: Some(value.clone().into()), ..gone(11, "a") }], 11);
        let reads = [cache.pods_of("n").pop(), cache.all(Kind::Pod).pop(), cache.get(Kind::Pod, "d/a")];
        for entry in reads {
            assert_eq!(*entry.expect("the pod").object, *whole.object);
        }
    }
}

#[tokio::test]
async fn only_the_latest_objects_stay_decoded_and_the_others_are_served_all_the_same() {
    let cache = cache(Limits { decoded: 1, ..Limits::default() });
    let decoded = || cache.all(Kind::Pod).iter().map(|entry| entry.object.is_decoded()).collect::<Vec<_>>();
    cache.apply(vec![put(11, "a", "n", "web"), put(12, "b", "n", "db"), put(13, "c", "m", "web")], 13);
    let (web, _) = cache.list(Kind::Pod, &pods("d", "app=web", ""));
    assert_eq!(web.iter().map(|entry| entry.key.as_str()).collect::<Vec<_>>(), ["d/a", "d/c"]);
    assert_eq!(decoded(), [false, false, true]);

    let mut watch = cache.subscribe(Kind::Pod, pods("", "", "spec.nodeName=n"), 0).expect("a watch");
    assert_eq!(next(&mut watch).await, "+a@11>0 +b@12>0 =>13");
    assert_eq!(decoded(), [true; 3]);
    cache.drop_decoded();
    assert_eq!(decoded(), [false; 3]);
    cache.apply(vec![gone(14, "a")], 14);
    assert_eq!(next(&mut watch).await, "-a@14>14");
}

#[tokio::test]
async fn a_watch_can_skip_the_changes_that_mean_nothing_to_a_scheduler() {
    use prost::Message;
    let cache = cache(Limits::default());
    let mut watch = cache.subscribe(Kind::Pod, pods("", "", ""), 10).expect("a watch");
    let mut pod = Pod::decode(running_pod_bytes().as_slice()).expect("a pod");
    let mut skipping = RoutineChangeFilter::default();
    let mut revision = 10;
    let mut events_after = async |change: fn(&mut Pod)| {
        change(&mut pod);
        revision += 1;
        cache.apply(vec![RawEvent { value: Some(pod.encode_to_vec().into()), ..gone(revision, "a") }], revision);
        let mut deliveries = watch.next().await.expect("an event");
        skipping.remove_routine_pod_updates(&mut deliveries);
        shown(&deliveries)
    };
    let restart = |pod: &mut Pod| pod.status_mut().container_statuses[0].restart_count += 1;

    assert_eq!(events_after(restart).await, "+a@11>11");
    for _ in 0..255 {
        assert_eq!(events_after(restart).await, "");
    }
    assert_eq!(events_after(restart).await, "=>267");
    let important: [fn(&mut Pod); 6] = [
        |pod| pod.metadata.get_or_insert_default().labels.clear(),
        |pod| pod.spec_mut().hostname = "other".into(),
        |pod| pod.status_mut().start_time = Some(Default::default()),
        |pod| pod.status_mut().container_statuses[0].allocated_resources = [("cpu".into(), "2".into())].into(),
        |pod| pod.status_mut().container_statuses[0].allocated_resources.clear(),
        |pod| pod.status_mut().phase = "Failed".into(),
    ];
    for (change, revision) in important.into_iter().zip(268..) {
        assert_eq!(events_after(change).await, format!("~a@{revision}>{revision}"));
    }
}

#[tokio::test]
async fn a_lagging_cache_reports_whether_it_makes_progress() {
    let [stuck, slow] = [(); 2].map(|()| cache(Limits::default()));
    stuck.set_sync_error(None);
    slow.set_sync_error(None);
    let one_change = async { slow.apply(vec![put(11, "a", "", "web")], 11) };
    let (stuck, slow, ()) = tokio::join!(biased; stuck.wait_for_revision(12), slow.wait_for_revision(12), one_change);
    let [stuck, slow] = [stuck, slow].map(|result| result.expect_err("revision 12 never comes").to_string());
    assert!(stuck.contains("stands still at revision 10"), "{stuck}");
    assert!(slow.contains("from revision 10 to 11"), "{slow}");
}

fn put_node(revision: i64, (ready, is_tainted): (&str, bool)) -> RawEvent {
    let mut node = Node::default();
    node.metadata.get_or_insert_default().name = "n".into();
    node.status_mut().set_condition("Ready", ready, "", "", Time::default());
    if is_tainted {
        minipod_proto::node_loss::set_unreachable(&mut node, Time::from_unix(1, 0));
    }
    let key = minipod_apiserver_storage::keys::object(Kind::Node, "n");
    RawEvent { key, value: Some(Object::from(node).encode_inner().into()), revision }
}

#[test]
fn the_recovery_of_an_unreachable_node_counts_as_contact() {
    for (before, after, is_contact) in [
        (("Unknown", true), ("True", false), true),
        (("False", true), ("True", false), true),
        // A user has removed the taint.
        (("Unknown", true), ("Unknown", false), false),
        (("True", false), ("Unknown", true), false),
        (("True", false), ("True", false), false),
    ] {
        let cache = cache(Limits::default());
        cache.apply(vec![put_node(11, before), put_node(12, after)], 12);
        assert_eq!(cache.last_contact_with_other_server("n", "own").is_some(), is_contact, "{before:?} {after:?}");
        cache.apply(vec![RawEvent { value: None, ..put_node(13, after) }], 13);
        assert_eq!(cache.last_contact_with_other_server("n", "own"), None);
    }
}

#[test]
fn a_label_selector_follows_changes_and_reads_only_its_objects() {
    use minipod_api_types::ClusterView;
    let cache = cache(Limits::default());
    cache.apply((0..100).map(|number| put(11, &format!("p{number}"), "", &format!("a{number}"))).collect(), 11);
    cache.apply(vec![put(12, "p1", "", "a2"), put(12, "p3", "", "a2"), gone(13, "p3")], 13);
    for (labels, want) in [("app=a1", &[][..]), ("app=a2", &["d/p1", "d/p2"]), ("app=a3", &[])] {
        let filter = pods("d", labels, "");
        let keys: Vec<String> = cache.select(Kind::Pod, "d", &filter.labels).iter().map(|pod| pod.key()).collect();
        assert_eq!(keys, want, "{labels}");
        assert_eq!(cache.read().candidates(Kind::Pod, &filter).len(), want.len(), "{labels}");
    }

    assert!(cache.list(Kind::Pod, &pods("other", "app=a2", "")).0.is_empty());
}
