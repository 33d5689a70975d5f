//! Checks chaos invariant D (acknowledged writes survive, and watches have no gaps) with one ConfigMap, the *counter*.
//! Each write gives it a new number. Writer, reader and watchers must all agree on which number it had at which
//! revision.

use std::collections::BTreeMap;
use std::sync::Arc;

use fastrand::Rng;
use minipod_client::{Client, ClientError, Query};
use minipod_proto::Resource;
use minipod_proto::v1::ConfigMap;

use super::{Load, Observation, WATCHERS};
use crate::journal::lock;

pub const NAME: &str = "counter";

/// Everything that the clients know of the counter.
#[derive(Debug, Default)]
pub struct Counter {
    /// The number at each revision that a client has seen.
    numbers: BTreeMap<i64, u64>,
    /// The same pairs, by number.
    revisions: BTreeMap<u64, i64>,
    /// The revision of the last acknowledged write.
    pub acknowledged: i64,
    /// The number of acknowledged writes.
    pub writes: u64,
    /// The revision up to which each watcher knows the counter.
    watched: [i64; WATCHERS],
    /// How often the watchers have listed the counter.
    pub lists: usize,
}

impl Counter {
    fn saw(&mut self, revision: i64, number: u64) -> Result<(), String> {
        let known = *self.numbers.entry(revision).or_insert(number);
        if known != number {
            return Err(format!("D: the counter had both {known} and {number} at revision {revision}"));
        }
        let known = *self.revisions.entry(number).or_insert(revision);
        if known != revision {
            return Err(format!("D: the write of {number} took effect twice, at revisions {known} and {revision}"));
        }
        Ok(())
    }

    fn wrote(&mut self, revision: i64, number: u64) -> Result<(), String> {
        let before = std::mem::replace(&mut self.acknowledged, revision);
        self.writes += 1;
        if revision <= before {
            return Err(format!("D: a write got the revision {revision}, after one that got {before}"));
        }
        self.saw(revision, number)
    }

    /// `acknowledged` is the revision of the last write that was acknowledged before the read began.
    fn read(&mut self, acknowledged: i64, revision: i64, number: u64) -> Result<(), String> {
        if revision < acknowledged {
            return Err(format!(
                "D: a read shows revision {revision}, after a write at {acknowledged} was acknowledged"
            ));
        }
        self.saw(revision, number)
    }

    fn watched(&mut self, watcher: usize, revision: i64, number: u64) -> Result<(), String> {
        let before = std::mem::replace(&mut self.watched[watcher], revision);
        if revision < before {
            return Err(format!("D: a watch shows the counter of revision {revision} after that of {before}"));
        }
        if let Some((missed, _)) = self.numbers.range(before..revision).find(|(known, _)| **known > before) {
            return Err(format!("D: a watch has a gap: it went from revision {before} to {revision} without {missed}"));
        }
        self.saw(revision, number)
    }

    /// Whether all watchers have seen the last acknowledged write.
    pub fn is_watched(&self) -> bool {
        self.watched.iter().all(|revision| *revision >= self.acknowledged)
    }
}

fn number(counter: &ConfigMap) -> u64 {
    counter.data.get("number").and_then(|text| text.parse().ok()).unwrap_or(0)
}

pub(super) async fn create(client: &Client) {
    let mut counter = ConfigMap::default();
    (counter.meta_mut().name, counter.meta_mut().namespace) = (NAME.to_owned(), "default".to_owned());
    client.create(counter).await.expect("the counter is created");
}

pub(super) async fn write(load: Arc<Load>, mut rng: Rng) {
    for number in 1..u64::MAX {
        load.pause(400, &mut rng).await;
        let _working = load.writers.read().await;
        let patch = format!(r#"{{"data":{{"number":"{number}"}}}}"#);
        // A write that got no response may or may not take effect, possibly much later.
        if let Ok(counter) = load.client.patch::<ConfigMap>("default", NAME, &patch).await {
            load.report(lock(&load.counter).wrote(counter.revision(), number));
        }
    }
}

pub(super) async fn read(load: Arc<Load>, mut rng: Rng) {
    loop {
        load.pause(800, &mut rng).await;
        // A server that is currently disrupted need not respond.
        let _ = read_at(&load, load.any_server(&mut rng)).await;
    }
}

/// Reads the counter at one server, and checks the response.
///
/// # Errors
/// When the server does not respond.
pub async fn read_at(load: &Load, server: &Client) -> Result<(), ClientError> {
    let acknowledged = lock(&load.counter).acknowledged;
    match server.get::<ConfigMap>("default", NAME).await {
        Ok(counter) => load.report(lock(&load.counter).read(acknowledged, counter.revision(), number(&counter))),
        Err(error) if error.is_not_found() => load.journal.violated(format!("D: the counter is lost: {error}")),
        Err(error) => return Err(error),
    }
    Ok(())
}

fn query() -> Query {
    Query::namespace("default").with_fields(format!("metadata.name={NAME}"))
}

/// Opens a watch at one server right before the second-to-last write. Its first event must be that write.
///
/// # Errors
/// When the server does not respond.
pub async fn rewatch_at(load: &Load, server: &Client) -> Result<(), ClientError> {
    let Some(want) = lock(&load.counter).numbers.keys().nth_back(1).copied() else { return Ok(()) };
    match async { server.watch::<ConfigMap>(&query(), want - 1).await?.next().await }.await {
        Ok(Some(first)) if first.revision > want => {
            load.journal.violated(format!(
                "D: a watch has a gap: it went from revision {} to {}",
                want - 1,
                first.revision
            ));
            Ok(())
        }
        Err(error) if !error.is_expired() => Err(error),
        _ => Ok(()),
    }
}

pub(super) async fn watch(load: Arc<Load>, index: usize, rng: Rng) {
    let take = |seen: Observation<ConfigMap>| {
        let mut counter = lock(&load.counter);
        match seen {
            Observation::List(_, revision) => (counter.watched[index], counter.lists) = (revision, counter.lists + 1),
            Observation::Written(written) => load.report(counter.watched(index, written.revision(), number(&written))),
            Observation::Deleted(_) => load.journal.violated("D: a watch shows a deletion of the counter".to_owned()),
        }
    };
    load.follow(query(), 5, rng, take).await;
}

#[test]
fn counter_inconsistencies_are_detected() {
    let counter = || {
        let mut counter = Counter::default();
        [(10, 1), (12, 2), (15, 3)].into_iter().try_for_each(|(at, number)| counter.wrote(at, number)).expect("right");
        counter.watched(0, 10, 1).and_then(|()| counter.watched(0, 10, 1)).expect("an event may come twice");
        counter
    };
    assert_eq!(counter().watched(0, 12, 2), Ok(()));
    assert_eq!(counter().read(15, 15, 3), Ok(()));

    for (found, part) in [
        (counter().watched(0, 15, 3), "without 12"),
        (counter().watched(0, 9, 0), "after that of 10"),
        (counter().watched(0, 12, 7), "both 2 and 7"),
        (counter().read(15, 12, 2), "a read shows revision 12"),
        (counter().read(15, 16, 3), "twice"),
        (counter().wrote(15, 4), "after one that got 15"),
    ] {
        assert!(found.as_ref().is_err_and(|text| text.contains(part)), "{found:?} lacks {part:?}");
    }
}
