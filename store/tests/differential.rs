//! Sends the same random operations to this datastore and to Debian's etcd 3.4. Responses, errors and events must be
//! equal.
//!
//! One test uses the etcd API with an in-memory replica, and another the complete datastore on disk. `MINIPOD_DIFF_OPS`
//! (default 3,000) is the number of operations, and `MINIPOD_DIFF_SEED` is the random seed. A failure prints both.
//!
//! These differences from etcd 3.4 are known, so the tests avoid or ignore them:
//! - The ids and the term in headers. Also the header's revision in watch responses, because the number of revisions in
//!   one response is not specified.
//! - The order of keys with equal values in a sort of more than 12 keys. Go's sort is not stable there, ours is.
//! - A watch that starts at exactly the compacted revision. etcd 3.4.23 loses a delete of that very revision (fixed in
//!   3.4.34 and 3.5.16), this datastore keeps it.
//! - Progress on request. etcd 3.4.23 responds immediately, possibly before the events (fixed in 3.4.31 and 3.5.13).
//!   This datastore waits for them.
//! - The order of lease ids and of a lease's keys. etcd lists leases by their expiry, and keys in no order.
//! - The remaining time of a lease, by up to two seconds.
//! - Hashes, because they depend on the storage format.
//! - A transaction that removes a key with a delete without an upper bound, and then puts the key with its old value or
//!   lease. etcd panics.
//! - Negative start revisions of watches. etcd interprets them as very large ones.

use crate::common::requests::Requests;
use crate::common::{Etcd, EtcdApiServer, FullStore, RawClient, TEST_TIMEOUT, WatchCreate, env_number, watch_cancel};
use etcd_client::proto::*;
use minipod_store::etcdapi::EtcdApiConfig;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::mpsc::Sender;
use tonic::Status;

/// A result that must be the same on both servers.
type Outcome = Result<String, String>;

fn normalize<T: Debug>(response: Result<T, Status>, clean: impl FnOnce(&mut T)) -> Outcome {
    match response {
        Ok(mut response) => {
            clean(&mut response);
            Ok(format!("{response:?}"))
        }
        Err(status) => Err(format!("{:?}: {}", status.code(), status.message())),
    }
}

fn only_revision(header: &mut Option<PbResponseHeader>) {
    let revision = header.as_ref().map_or(0, |header| header.revision);
    *header = Some(PbResponseHeader { revision, ..Default::default() });
}

fn clean_txn(txn: &mut PbTxnResponse) {
    only_revision(&mut txn.header);
    for op in &mut txn.responses {
        match &mut op.response {
            Some(PbTxnOpResponse::ResponseRange(range)) => only_revision(&mut range.header),
            Some(PbTxnOpResponse::ResponsePut(put)) => only_revision(&mut put.header),
            Some(PbTxnOpResponse::ResponseDeleteRange(delete)) => only_revision(&mut delete.header),
            Some(PbTxnOpResponse::ResponseTxn(txn)) => clean_txn(txn),
            None => {}
        }
    }
}

/// The messages of a stream, by watch.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
struct Received {
    created: Vec<String>,
    events: BTreeMap<i64, Vec<String>>,
    canceled: Vec<(i64, i64)>,
    failed: Option<String>,
}

/// One client's watch stream on one server.
struct Stream {
    requests: Sender<PbWatchRequest>,
    received: Arc<Mutex<Received>>,
    reader: tokio::task::JoinHandle<()>,
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.reader.abort();
    }
}

fn event(event: &PbEvent) -> String {
    let kv = |kv: &PbKeyValue| {
        let key = kv.key.escape_ascii();
        let value = kv.value.escape_ascii();
        format!("{key}={value} c{} m{} v{} l{}", kv.create_revision, kv.mod_revision, kv.version, kv.lease)
    };
    let previous = event.prev_kv.as_ref().map(|previous| format!(" was {}", kv(previous))).unwrap_or_default();
    format!("{} {}{previous}", event.r#type, event.kv.as_ref().map(kv).unwrap_or_default())
}

impl Stream {
    async fn open(client: &RawClient, first: &WatchCreate) -> Self {
        let received = Arc::new(Mutex::new(Received::default()));
        // etcd sends the headers of the stream only with the first response. So the first request must be sent before
        // the client waits for the headers.
        let (requests, receiver) = tokio::sync::mpsc::channel(64);
        requests.send(first.request()).await.unwrap();

        let client = client.clone();
        let into = Arc::clone(&received);
        let reader = tokio::spawn(async move {
            if let Err(status) = Self::read(client, receiver, &into).await {
                into.lock().unwrap().failed = Some(status.to_string());
            }
        });
        Self { requests, received, reader }
    }

    async fn read(
        client: RawClient,
        receiver: tokio::sync::mpsc::Receiver<PbWatchRequest>,
        into: &Mutex<Received>,
    ) -> Result<(), Status> {
        let mut responses = client.watch_with(receiver).await?;
        while let Some(response) = responses.message().await? {
            let mut received = into.lock().unwrap();
            let id = response.watch_id;
            let revision = response.header.as_ref().map_or(0, |header| header.revision);
            if response.created {
                let line = format!("{id} at {revision}, refused: {} {:?}", response.canceled, response.cancel_reason);
                received.created.push(line);
            } else if response.canceled {
                received.canceled.push((id, response.compact_revision));
            }
            received.events.entry(id).or_default().extend(response.events.iter().map(event));
        }

        Ok(())
    }

    fn received(&self) -> Received {
        let mut received = self.received.lock().unwrap().clone();
        received.events.retain(|_, events| !events.is_empty());
        received.canceled.sort_unstable();
        received
    }
}

/// The watch streams of one client, which sends the same requests to both servers.
struct Pair {
    ours: Stream,
    etcd: Stream,
    /// Number of requested watches on each server.
    watches_requested: usize,
    /// Ids of watches that a client may cancel.
    ids: Vec<i64>,
}

struct Run {
    generator: Requests,
    ours: RawClient,
    /// The number of lagging watches in this datastore.
    lagging: Box<dyn Fn() -> usize>,
    etcd: Etcd,
    pairs: Vec<Pair>,
    counts: BTreeMap<&'static str, u64>,
    history: Vec<String>,
}

/// The key that `Run::settle` writes to learn that all earlier events have arrived. Every stream has a separate watch
/// for it.
const SENTINEL_KEY: &[u8] = b"~mark";
const SENTINEL_WATCH_ID: i64 = 1_000;

/// Sends a request to both servers and compares the responses, after `$clean` has removed the known differences.
/// Evaluates to whether the request succeeded.
macro_rules! both {
    ($run:ident, $method:ident, $request:expr, $clean:expr) => {{
        let request = $request;
        let (ours, etcd) = tokio::join!($run.ours.$method(&request), $run.etcd.client.$method(&request));
        if let Ok(response) = &ours {
            $run.generator.revision = response
                .header
                .as_ref()
                .map_or($run.generator.revision, |header| header.revision.max($run.generator.revision));
        }
        let is_ok = ours.is_ok();
        let (ours, etcd) = (normalize(ours, $clean), normalize(etcd, $clean));
        $run.compare(stringify!($method), &request, ours, etcd);
        is_ok
    }};
}

impl Run {
    fn compare(&mut self, method: &'static str, request: &impl Debug, ours: Outcome, etcd: Outcome) {
        *self.counts.entry(method).or_default() += 1;
        let line = format!(
            "{method} {request:?}\n   -> {}",
            match &ours {
                Ok(response) | Err(response) => response,
            }
        );
        self.history.push(line);
        if ours != etcd {
            self.fail(&format!("answers differ\n ours: {ours:?}\n etcd: {etcd:?}"));
        }
    }

    fn fail(&self, what: &str) -> ! {
        let recent = self.history.iter().rev().take(6).rev();
        panic!("{what}\n the last operations:\n{}", recent.map(String::as_str).collect::<Vec<_>>().join("\n"));
    }

    async fn step(&mut self) {
        match self.generator.rng.below(1_000) {
            0..250 => {
                both!(self, range, self.generator.range(), |response: &mut PbRangeResponse| only_revision(
                    &mut response.header
                ));
            }
            250..500 => {
                both!(self, put, self.generator.put(), |response: &mut PbPutResponse| only_revision(
                    &mut response.header
                ));
            }
            500..560 => {
                both!(self, delete, self.generator.delete(), |response: &mut PbDeleteResponse| only_revision(
                    &mut response.header
                ));
            }
            560..890 => {
                both!(self, txn, self.generator.txn(), clean_txn);
            }
            890..920 => self.grant().await,
            920..940 => {
                let id = self.generator.lease();
                self.generator.leases.retain(|other| *other != id);
                both!(self, revoke, PbLeaseRevokeRequest { id }, |response: &mut PbLeaseRevokeResponse| {
                    only_revision(&mut response.header);
                });
            }
            940..960 => self.read_leases().await,
            960..965 => self.compact().await,
            965..985 => self.watch().await,
            985..990 => self.cancel().await,
            990..992 => self.end_stream().await,
            _ => self.settle().await,
        }
    }

    async fn grant(&mut self) {
        let id = self.generator.rng.below(30) as i64 + 1;
        let ttl = match self.generator.rng.below(10) {
            0 => 9_000_000_001,
            1 => 9_000_000_000,
            _ => 3_600 + self.generator.rng.below(1_000) as i64,
        };
        if both!(self, grant, PbLeaseGrantRequest { ttl, id }, |response: &mut PbLeaseGrantResponse| only_revision(
            &mut response.header
        )) {
            self.generator.leases.push(id);
        }
    }

    async fn read_leases(&mut self) {
        if self.generator.rng.one_in(4) {
            both!(self, leases, PbLeaseLeasesRequest::default(), |response: &mut PbLeaseLeasesResponse| {
                only_revision(&mut response.header);
                response.leases.sort_by_key(|lease| lease.id);
            });
            return;
        }

        let request = PbLeaseTimeToLiveRequest { id: self.generator.lease(), keys: self.generator.rng.one_in(2) };
        let (ours, etcd) = tokio::join!(self.ours.ttl(&request), self.etcd.client.ttl(&request));
        if let (Ok(ours), Ok(etcd)) = (&ours, &etcd) {
            assert!((ours.ttl - etcd.ttl).abs() <= 2, "time to live: ours {}, etcd {}", ours.ttl, etcd.ttl);
        }

        let clean = |response: &mut PbLeaseTimeToLiveResponse| {
            only_revision(&mut response.header);
            response.keys.sort();
            response.ttl = response.ttl.signum();
        };
        self.compare("ttl", &request, normalize(ours, clean), normalize(etcd, clean));
    }

    async fn compact(&mut self) {
        // etcd looks up the previous version only when it sends an event, and finds none after a compaction. So all
        // events must have arrived first.
        self.settle().await;

        // If etcd has not started a watch yet, the compaction could remove the watch's start revision, and etcd would
        // cancel the watch.
        let start = Instant::now();
        while self.etcd.lagging().await > 0 {
            if start.elapsed() > TEST_TIMEOUT {
                self.fail("a watch of etcd does not catch up");
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }

        let revision = if self.generator.rng.one_in(3) {
            self.generator.some_revision()
        } else {
            self.generator.compacted.max(0)
                + self
                    .generator
                    .rng
                    .below((self.generator.revision - self.generator.compacted.max(0) + 1).unsigned_abs())
                    as i64
        };
        let request = PbCompactionRequest { revision, physical: self.generator.rng.one_in(3) };
        if both!(self, compact, request, |response: &mut PbCompactionResponse| only_revision(&mut response.header)) {
            self.generator.compacted = revision;
        }
    }

    async fn watch(&mut self) {
        let (key, range_end) = self.generator.keys();
        let mut create = WatchCreate { key, range_end, ..WatchCreate::default() };
        create.start_revision = match self.generator.rng.below(4) {
            0 => 0,
            1 => self.generator.revision + 1 + self.generator.rng.below(20) as i64,
            _ => self.generator.some_revision().max(1),
        };
        if create.start_revision == self.generator.compacted {
            create.start_revision += 1;
        }

        create.prev_kv = self.generator.rng.one_in(2);
        create.fragment = self.generator.rng.one_in(4);
        if self.generator.rng.one_in(4) {
            create.filters = vec![self.generator.rng.below(2) as i64];
        }
        if self.generator.rng.one_in(4) {
            create.watch_id = self.generator.rng.below(6) as i64;
        }

        if self.pairs.is_empty() || self.pairs.len() < 4 && self.generator.rng.one_in(3) {
            let sentinel =
                WatchCreate { key: SENTINEL_KEY.to_vec(), watch_id: SENTINEL_WATCH_ID, ..WatchCreate::default() };
            let ours = Stream::open(&self.ours, &sentinel).await;
            let etcd = Stream::open(&self.etcd.client, &sentinel).await;
            ours.requests.send(create.request()).await.unwrap();
            etcd.requests.send(create.request()).await.unwrap();
            self.pairs.push(Pair { ours, etcd, watches_requested: 2, ids: Vec::new() });
        } else {
            let index = self.generator.rng.below(self.pairs.len() as u64) as usize;
            let pair = &mut self.pairs[index];
            if pair.watches_requested >= 12 {
                return;
            }
            pair.watches_requested += 1;
            pair.ours.requests.send(create.request()).await.unwrap();
            pair.etcd.requests.send(create.request()).await.unwrap();
        }

        *self.counts.entry("watch").or_default() += 1;
        self.history.push(format!("{create:?}"));
        self.await_responses().await;
        for pair in &mut self.pairs {
            let ids = pair.ours.received.lock().unwrap().created.clone();
            pair.ids = ids
                .iter()
                .filter_map(|line| line.split(' ').next()?.parse().ok())
                .filter(|id| (0..SENTINEL_WATCH_ID).contains(id))
                .collect();
        }
    }

    async fn cancel(&mut self) {
        self.settle().await;
        if self.pairs.is_empty() {
            return;
        }

        let index = self.generator.rng.below(self.pairs.len() as u64) as usize;
        let canceled_ids: Vec<i64> = self.pairs[index].ours.received().canceled.iter().map(|(id, _)| *id).collect();
        let open: Vec<i64> = self.pairs[index].ids.iter().copied().filter(|id| !canceled_ids.contains(id)).collect();
        let Some(&id) = open.first() else { return };
        for stream in [&self.pairs[index].ours, &self.pairs[index].etcd] {
            stream.requests.send(watch_cancel(id)).await.unwrap();
        }

        *self.counts.entry("cancel").or_default() += 1;
        let start = Instant::now();
        for stream in [&self.pairs[index].ours, &self.pairs[index].etcd] {
            while !stream.received().canceled.contains(&(id, 0)) {
                if start.elapsed() > TEST_TIMEOUT {
                    self.fail(&format!("the end of watch {id} is not told: {:#?}", stream.received()));
                }
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        }

        self.settle().await;
    }

    async fn end_stream(&mut self) {
        self.settle().await;
        if !self.pairs.is_empty() {
            let index = self.generator.rng.below(self.pairs.len() as u64) as usize;
            self.pairs.swap_remove(index);
        }
    }

    /// Waits until every requested watch has a response, so that the next operation does not race with it.
    async fn await_responses(&self) {
        let start = Instant::now();
        for pair in &self.pairs {
            for stream in [&pair.ours, &pair.etcd] {
                loop {
                    let received = stream.received();
                    if received.created.len() >= pair.watches_requested {
                        break;
                    }
                    if start.elapsed() > TEST_TIMEOUT || received.failed.is_some() {
                        self.fail(&format!("a watch is not answered: {received:?}"));
                    }
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
            }
        }
    }

    /// Waits until both servers have sent all events. Two streams that lag equally would also look equal. So this
    /// writes to a key that every stream watches, and waits for that event.
    async fn settle(&mut self) {
        let start = Instant::now();
        while (self.lagging)() > 0 {
            if start.elapsed() > TEST_TIMEOUT {
                self.fail("a watch of ours does not catch up");
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }

        let sentinel = PbPutRequest { key: SENTINEL_KEY.to_vec(), ..Default::default() };
        both!(self, put, sentinel, |response: &mut PbPutResponse| only_revision(&mut response.header));
        let marked = format!(" m{} ", self.generator.revision);
        for pair in &self.pairs {
            while !pair
                .ours
                .received()
                .events
                .get(&SENTINEL_WATCH_ID)
                .is_some_and(|marks| marks.last().is_some_and(|last| last.contains(&marked)))
            {
                if start.elapsed() > TEST_TIMEOUT {
                    self.fail(&format!("ours does not tell of the mark at {marked}: {:#?}", pair.ours.received()));
                }
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        }

        for pair in &self.pairs {
            loop {
                let ours = pair.ours.received();
                let etcd = pair.etcd.received();
                if ours == etcd && ours.failed.is_none() {
                    break;
                }
                if start.elapsed() > TEST_TIMEOUT {
                    self.fail(&format!("watch streams differ\n ours: {ours:#?}\n etcd: {etcd:#?}"));
                }
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        }

        self.history.drain(..self.history.len().saturating_sub(50));
    }
}

async fn compare(ops: u64, ours: RawClient, lagging: Box<dyn Fn() -> usize>) {
    let seed = env_number("MINIPOD_DIFF_SEED", 1);
    println!("replay with MINIPOD_DIFF_SEED={seed} MINIPOD_DIFF_OPS={ops}");
    let etcd = Etcd::start().await;
    let counts = BTreeMap::new();
    let mut run =
        Run { generator: Requests::new(seed), ours, lagging, etcd, pairs: Vec::new(), counts, history: Vec::new() };
    let start = Instant::now();

    for done in 1..=ops {
        run.step().await;
        if done % 10_000 == 0 {
            println!("{done} operations alike after {:.0} s", start.elapsed().as_secs_f64());
        }
    }

    run.settle().await;
    // Waits a little longer, because spurious events would arrive late.
    tokio::time::sleep(Duration::from_millis(300)).await;
    run.settle().await;
    let seconds = start.elapsed().as_secs_f64();
    let revision = run.generator.revision;
    println!("{ops} operations in {seconds:.1} s up to revision {revision}: {:?}", run.counts);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_api_responses_match_etcd() {
    let ours = EtcdApiServer::start(EtcdApiConfig::default()).await;
    let watches = Arc::clone(ours.api.watches());
    compare(env_number("MINIPOD_DIFF_OPS", 3_000), ours.client.clone(), Box::new(move || watches.watchers().1)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_store_responses_match_etcd() {
    let full = FullStore::start().await;
    let client = full.client.clone();
    compare(env_number("MINIPOD_DIFF_OPS", 3_000), client, Box::new(move || full.store.watchers().1)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_continues_after_the_client_half_closes() {
    let ours = EtcdApiServer::start(EtcdApiConfig::default()).await;
    let etcd = Etcd::start().await;
    for (name, client) in [("etcd", &etcd.client), ("ours", &ours.client)] {
        let (requests, receiver) = tokio::sync::mpsc::channel(1);
        requests.send(WatchCreate { key: b"a".to_vec(), ..WatchCreate::default() }.request()).await.unwrap();
        drop(requests);
        let mut responses = client.watch_with(receiver).await.unwrap();
        let mut next = async || {
            let response = tokio::time::timeout(TEST_TIMEOUT, responses.message()).await;
            response.expect("an answer in time").unwrap().unwrap_or_else(|| panic!("{name} has ended the watch"))
        };
        assert!(next().await.created);

        for _ in 0..2 {
            client.put(&PbPutRequest { key: b"a".to_vec(), ..Default::default() }).await.unwrap();
            assert_eq!(next().await.events.len(), 1, "{name}");
        }
    }
}
