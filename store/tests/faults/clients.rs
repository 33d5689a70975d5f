//! The clients of the linearizability test. They read, write, compare-and-swap, delete and use leases, and record every
//! call.

use super::register::{Call, Op, Value};
use crate::support::rng::Rng;
use etcd_client::{Client, Compare, CompareOp, GetOptions, PutOptions, Txn, TxnOp, TxnOpResponse};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

const KEYS: u64 = 6;
/// A call without a response after this time has an unknown outcome.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// All calls and responses of the clients.
#[derive(Debug, Default)]
pub struct History {
    pub calls: BTreeMap<String, Vec<Call>>,
    /// Acknowledged puts: revision, key, value.
    pub acknowledged: Vec<(i64, String, u64)>,
    /// The results of all reads: revision, key, value. Serializable reads may be stale, so they are not in `calls`.
    pub seen: Vec<(i64, String, Value)>,
    /// The time of each response in µs, and the revision in its header.
    pub reached: Vec<(u64, i64)>,
    /// The number of calls without a response, whose outcome is unknown.
    pub unknown: u64,
}

impl History {
    /// A function that returns the time in µs by which a revision is known to have existed, if any. The write of that
    /// revision had taken effect by then.
    pub fn reached(&self) -> impl Fn(i64) -> Option<u64> + use<> {
        let mut responses = self.reached.clone();
        responses.sort_unstable();

        // Only a response with a higher revision than all responses before it adds information.
        let mut highest = 0;
        responses.retain(|(_, revision)| {
            let higher = *revision > highest;
            highest = highest.max(*revision);
            higher
        });
        move |revision| responses.get(responses.partition_point(|(_, reached)| *reached < revision)).map(|(at, _)| *at)
    }
}

/// A client that uses all members.
pub struct Worker {
    pub number: usize,
    pub members: Vec<Client>,
    pub rng: Rng,
    pub started_at: Instant,
    /// The counter from which all clients take their values, so that no value is written twice.
    pub values: Arc<AtomicU64>,
    pub history: Arc<Mutex<History>>,
    pub stop: Arc<AtomicBool>,
    /// The last value of each key that this client has seen.
    pub known: BTreeMap<String, u64>,
}

fn value(kvs: &[etcd_client::KeyValue]) -> Value {
    kvs.first().map(|kv| kv.value_str().expect("text").parse().expect("a number"))
}

/// The response to a call; `None` after an error or a timeout.
async fn try_call<T>(call: impl Future<Output = Result<T, etcd_client::Error>>) -> Option<T> {
    tokio::time::timeout(CALL_TIMEOUT, call).await.ok()?.ok()
}

impl Worker {
    fn now_us(&self) -> u64 {
        u64::try_from(self.started_at.elapsed().as_micros()).expect("a short test")
    }

    fn next_value(&self) -> u64 {
        self.values.fetch_add(1, Ordering::SeqCst) + 1
    }

    fn record(&self, key: &str, started_us: u64, has_response: bool, op: Op) {
        let ended_us = if has_response { self.now_us() } else { u64::MAX };
        let mut history = self.history.lock().expect("the history");
        history.unknown += u64::from(!has_response);
        let call = Call { client: self.number, started_us, ended_us, maybe: !has_response, op };
        history.calls.entry(key.to_owned()).or_default().push(call);
    }

    fn record_revision(&self, header: Option<&etcd_client::ResponseHeader>) -> i64 {
        let revision = header.expect("a header").revision();
        self.history.lock().expect("the history").reached.push((self.now_us(), revision));
        revision
    }

    fn record_put(&self, header: Option<&etcd_client::ResponseHeader>, key: &str, value: u64) {
        let revision = self.record_revision(header);
        self.history.lock().expect("the history").acknowledged.push((revision, key.to_owned(), value));
    }

    pub async fn run(mut self) {
        while !self.stop.load(Ordering::SeqCst) {
            let key = format!("k/{}", self.rng.below(KEYS));
            let mut member = self.members[self.rng.index(self.members.len())].clone();
            match self.rng.below(100) {
                0..30 => self.put(&mut member, &key).await,
                30..55 => self.get(&mut member, &key).await,
                55..65 => self.serializable(&mut member, &key).await,
                65..85 => self.exchange(&mut member, &key).await,
                85..90 => self.delete(&mut member, &key).await,
                90..96 => self.pair(&mut member, &key).await,
                _ => self.lease(&mut member, &key).await,
            }
            tokio::time::sleep(Duration::from_millis(4 + self.rng.below(12))).await;
        }
    }

    async fn put(&mut self, member: &mut Client, key: &str) {
        let new = self.next_value();
        let started_at = self.now_us();
        let response = try_call(member.put(key, new.to_string(), None)).await;
        self.record(key, started_at, response.is_some(), Op::Put(new));
        if let Some(response) = response {
            self.record_put(response.header(), key, new);
        }
    }

    fn record_read(&mut self, response: &etcd_client::GetResponse, key: &str) -> Value {
        let seen = value(response.kvs());
        self.known.extend(seen.map(|seen| (key.to_owned(), seen)));
        let revision = self.record_revision(response.header());
        self.history.lock().expect("the history").seen.push((revision, key.to_owned(), seen));
        seen
    }

    async fn get(&mut self, member: &mut Client, key: &str) {
        let started_at = self.now_us();
        // A read without a response has no effect and yields no information.
        if let Some(response) = try_call(member.get(key, None)).await {
            let seen = self.record_read(&response, key);
            self.record(key, started_at, true, Op::Get(seen));
        }
    }

    async fn serializable(&mut self, member: &mut Client, key: &str) {
        if let Some(response) = try_call(member.get(key, Some(GetOptions::new().with_serializable()))).await {
            self.record_read(&response, key);
        }
    }

    async fn exchange(&mut self, member: &mut Client, key: &str) {
        let Some(expected) = self.known.get(key).copied() else { return self.get(member, key).await };
        let new = self.next_value();
        let started_at = self.now_us();
        let txn = Txn::new()
            .when([Compare::value(key, CompareOp::Equal, expected.to_string())])
            .and_then([TxnOp::put(key, new.to_string(), None)])
            .or_else([TxnOp::get(key, None)]);
        let Some(response) = try_call(member.txn(txn)).await else {
            return self.record(key, started_at, false, Op::Cas(expected, new, Ok(())));
        };

        if response.succeeded() {
            self.record(key, started_at, true, Op::Cas(expected, new, Ok(())));
            self.record_put(response.header(), key, new);
            self.known.insert(key.to_owned(), new);
        } else if let Some(TxnOpResponse::Get(found)) = response.op_responses().into_iter().next() {
            let found = value(found.kvs());
            self.known.extend(found.map(|found| (key.to_owned(), found)));
            self.record(key, started_at, true, Op::Cas(expected, new, Err(found)));
        }
    }

    async fn delete(&mut self, member: &mut Client, key: &str) {
        let started_at = self.now_us();
        let response = try_call(member.delete(key, None)).await;
        self.record(key, started_at, response.is_some(), Op::Delete(response.map(|response| response.deleted() > 0)));
    }

    /// Writes two keys in one transaction, and so in one revision.
    async fn pair(&mut self, member: &mut Client, key: &str) {
        let other = format!("k/{}", KEYS + self.rng.below(2));
        let new = self.next_value();
        let second = self.next_value();
        let started_at = self.now_us();
        let ops = [TxnOp::put(key, new.to_string(), None), TxnOp::put(&*other, second.to_string(), None)];
        let response = try_call(member.txn(Txn::new().and_then(ops))).await;

        for (key, value) in [(key, new), (&*other, second)] {
            self.record(key, started_at, response.is_some(), Op::Put(value));
            if let Some(response) = &response {
                self.record_put(response.header(), key, value);
            }
        }
    }

    /// Puts a key with a lease that outlives the test, unless the client revokes it. Other tests check lease expiry,
    /// with a simulated clock.
    async fn lease(&mut self, member: &mut Client, key: &str) {
        let Some(lease) = try_call(member.lease_grant(86_400, None)).await else { return };
        let new = self.next_value();
        let started_at = self.now_us();
        let response = try_call(member.put(key, new.to_string(), Some(PutOptions::new().with_lease(lease.id())))).await;
        self.record(key, started_at, response.is_some(), Op::Put(new));
        if let Some(response) = response {
            self.record_put(response.header(), key, new);
        }

        tokio::time::sleep(Duration::from_millis(self.rng.below(30))).await;
        let started_at = self.now_us();
        let response = try_call(member.lease_revoke(lease.id())).await;
        self.record(key, started_at, response.is_some(), Op::Revoke(new));
    }
}
