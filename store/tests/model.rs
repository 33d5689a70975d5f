//! Compares the datastore's state machine and watch hub with a reference model that keeps a complete map for every
//! revision. The requests are random. The *hub* distributes events to watchers. It puts responses (*frames*) into each
//! client's response queue.
//!
//! `MINIPOD_MODEL_SEEDS` (default 60) is the number of runs. A failure prints its seed, and `MINIPOD_MODEL_SEED` reruns
//! only that one.

use crate::common;
use crate::common::env_number;
use crate::common::model::{Change, Model};
use crate::common::requests::Requests;
use etcd_client::proto::*;
use minipod_store::etcdapi::check;
use minipod_store::machine::{CommandOutcome, Machine};
use minipod_store::mvcc::Store;
use minipod_store::state::{CommandKind, StateMachine, number_command, request_command};
use minipod_store::watch::hub::{Hub, InjectedWatchBug};
use minipod_store::watch::response_queue::{Frame, FrameContent, ResponseQueue};
use minipod_store::wire::{self, Txn, WatchCreate};
use prost::Message;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

fn for_each_seed(run: impl Fn(u64)) {
    let only = env_number("MINIPOD_MODEL_SEED", 0);
    let seeds = if only == 0 { 1..=env_number("MINIPOD_MODEL_SEEDS", 60) } else { only..=only };
    for seed in seeds {
        println!("MINIPOD_MODEL_SEED={seed}");
        run(seed);
    }
}

/// A state machine and its model. Both get the same requests.
struct MachineAndModel {
    generator: Requests,
    machine: StateMachine,
    model: Model,
    index: u64,
}

fn is_valid_put(put: &PbPutRequest) -> bool {
    check::put(&wire::Put::decode(&put.encode_to_vec()).unwrap()).is_ok()
}

impl MachineAndModel {
    fn new(seed: u64) -> Self {
        Self { generator: Requests::new(seed), machine: StateMachine::new(), model: Model::default(), index: 0 }
    }

    fn apply(&mut self, command: &[u8]) -> CommandOutcome {
        self.index += 1;
        self.machine.apply(self.index, command)
    }

    fn request(&mut self, kind: CommandKind, request: &impl Message) -> CommandOutcome {
        self.apply(&request_command(kind, &request.encode_to_vec()))
    }

    fn change(&mut self) {
        match self.generator.rng.below(100) {
            0..40 => {
                let put = self.generator.put();
                if is_valid_put(&put) {
                    let outcome = self.request(CommandKind::Put, &put);
                    assert_eq!(outcome.result.is_ok(), self.model.put(&put).is_ok(), "{put:?}: {outcome:?}");
                }
            }
            40..50 => {
                let delete = self.generator.delete();
                if !delete.key.is_empty() {
                    let outcome = self.request(CommandKind::DeleteRange, &delete);
                    let response = PbDeleteResponse::decode(outcome.result.unwrap()).unwrap();
                    assert_eq!(response.deleted, self.model.delete(&delete), "{delete:?}");
                }
            }
            50..85 => self.txn(),
            85..90 => {
                let id = self.generator.rng.below(30) as i64 + 1;
                let ttl = self.generator.rng.below(9_100_000_000) as i64;
                let outcome = self.apply(&number_command(CommandKind::LeaseGrant, [id, ttl]));
                assert_eq!(outcome.result.is_ok(), self.model.grant(id, ttl).is_ok(), "grant {id} for {ttl} s");
                if outcome.result.is_ok() {
                    self.generator.leases.push(id);
                }
            }
            90..94 => self.end_leases(),
            94..96 => {
                let revision = self.generator.some_revision();
                let outcome = self.request(CommandKind::Compact, &PbCompactionRequest { revision, physical: false });
                assert_eq!(outcome.result.is_ok(), self.model.compact(revision).is_ok(), "compact at {revision}");
                self.generator.compacted = self.model.compacted;
            }
            _ => {
                // Raft's internal entries change nothing.
                self.apply(&[]);
            }
        }

        self.generator.revision = self.model.revision();
        assert_eq!(self.machine.shared().read().revision(), self.model.revision());
    }

    fn txn(&mut self) {
        let request = self.generator.txn();
        let bytes = request.encode_to_vec();
        if check::txn(&Txn::decode(&bytes).unwrap(), 128).is_err() {
            return;
        }

        let outcome = self.apply(&request_command(CommandKind::Txn, &bytes));
        let expected = self.model.txn(&request);
        match (outcome.result, expected) {
            (Ok(response), Ok((succeeded, found))) => {
                let response = PbTxnResponse::decode(response).unwrap();
                let mut counts = Vec::new();
                count(&response, &mut counts);
                assert_eq!((response.succeeded, counts), (succeeded, found), "{request:?}");
            }
            (Err(_), Err(())) => {}
            (ours, model) => panic!("{request:?}: {ours:?}, the model {model:?}"),
        }
    }

    fn end_leases(&mut self) {
        let id = self.generator.lease();
        if self.generator.rng.one_in(2) {
            let outcome = self.apply(&number_command(CommandKind::LeaseRevoke, [id]));
            assert_eq!(outcome.result.is_ok(), self.model.revoke(&[id]).is_ok(), "revoke {id}");
            return;
        }

        // Several leases expire at once. One of them was renewed in time. An expiry command carries the lease's
        // *epoch*, a number that changes on every renewal, so it must skip that lease.
        let other = self.generator.lease();
        let renewed = self.generator.lease();
        let epochs: Vec<i64> = {
            let shared = self.machine.shared();
            let store = shared.read();
            let epoch = |id: i64| store.leases().get(id).map_or(0, |lease| lease.epoch as i64);
            [id, other, renewed].iter().flat_map(|id| [*id, epoch(*id)]).collect()
        };

        self.apply(&number_command(CommandKind::LeaseRenew, [renewed]));
        self.apply(&number_command(CommandKind::LeaseExpire, epochs));
        let expired: Vec<i64> = [id, other].into_iter().filter(|id| *id != renewed).collect();
        let _ = self.model.revoke(&expired);
    }

    fn read(&mut self) {
        let request = self.generator.range();
        let bytes = request.encode_to_vec();
        let ours = self.machine.shared().range(&wire::Range::decode(&bytes).unwrap());
        match (ours, self.model.range(&request)) {
            (Ok(ours), Ok((kvs, more, count))) => {
                let mut out = Vec::new();
                ours.encode(&mut out);
                let response = PbRangeResponse::decode(&out[..]).unwrap();
                assert_eq!((response.kvs, response.more, response.count), (kvs, more, count), "{request:?}");
            }
            (Err(_), Err(())) => {}
            (ours, model) => panic!("{request:?}: {ours:?}, the model {model:?}"),
        }
    }

    /// Compares the history from the compacted revision on with the model.
    fn check_history(&self) {
        let shared = self.machine.shared();
        let store = shared.read();
        let from = store.compacted();
        let ours: Vec<_> =
            store.history(from).map(|v| (PbKeyValue::decode(v.encoded()).unwrap(), v.is_tombstone)).collect();
        let changes = self.model.changes.iter().filter(|change| change.kv.mod_revision >= from);
        let model: Vec<_> = changes.map(|change| (change.kv.clone(), change.is_delete)).collect();
        assert_eq!(ours, model);
        assert_eq!(store.keys(), self.model.now().len(), "the count that metrics show");

        let leases: BTreeMap<i64, i64> = store.leases().iter().map(|(id, lease)| (id, lease.ttl)).collect();
        assert_eq!(leases, self.model.leases);
        for (id, lease) in store.leases().iter() {
            let keys: Vec<&[u8]> = lease.keys.iter().map(|key| &**key).collect();
            let attached = self.model.now().values().filter(|kv| kv.lease == id);
            assert_eq!(keys, attached.map(|kv| &kv.key[..]).collect::<Vec<_>>(), "keys of lease {id}");
        }
    }
}

/// Collects the counts of the reads and deletes in a transaction.
fn count(response: &PbTxnResponse, counts: &mut Vec<i64>) {
    for op in &response.responses {
        match &op.response {
            Some(PbTxnOpResponse::ResponseRange(range)) => counts.push(range.count),
            Some(PbTxnOpResponse::ResponseDeleteRange(delete)) => counts.push(delete.deleted),
            Some(PbTxnOpResponse::ResponseTxn(nested)) => count(nested, counts),
            _ => {}
        }
    }
}

fn restored(machine: &StateMachine) -> StateMachine {
    let mut copy = StateMachine::new();
    copy.restore(&mut machine.snapshot().map(Ok)).unwrap();
    copy
}

fn hash(machine: &StateMachine) -> (u32, i64) {
    machine.shared().read().hash(0).unwrap()
}

#[test]
fn the_state_machine_matches_the_model() {
    for_each_seed(|seed| {
        let mut pair = MachineAndModel::new(seed);
        // From time to time, the state machine compresses old versions, frees compacted ones, or is restored from a
        // snapshot. None of this may change its state.
        for step in 0..1_500 {
            pair.change();
            for _ in 0..2 {
                pair.read();
            }

            if pair.generator.rng.one_in(40) {
                let before = hash(&pair.machine);
                let shared = pair.machine.shared();
                for _ in 0..pair.generator.rng.below(4) {
                    shared.compress(pair.generator.rng.below(600) as usize + 1);
                }
                assert_eq!(hash(&pair.machine), before, "compressed versions are the same");
                shared.sweep(pair.generator.rng.below(30) as usize);
                assert_eq!(hash(&pair.machine), before, "a sweep does not show");
                pair.check_history();
            }

            if step % 300 == 299 {
                let copy = restored(&pair.machine);
                assert_eq!(hash(&copy), hash(&pair.machine), "a snapshot is the state");
                pair.machine = copy;
                pair.check_history();
            }
        }

        let shared = pair.machine.shared();
        while shared.sweep(100) {}
        pair.check_history();
        let kept = shared.read().versions();
        let needed = needed(&pair.model);
        assert_eq!(kept, needed, "everything that is compacted away is freed, and nothing else");
    });
}

/// The number of versions that must be kept: all from the compacted revision on, and those that were valid at it.
fn needed(model: &Model) -> usize {
    let compacted = model.compacted;
    let newer = model.changes.iter().filter(|change| change.kv.mod_revision >= compacted).count();
    if compacted < 1 {
        return newer;
    }
    newer + model.states[compacted as usize - 1].values().filter(|kv| kv.mod_revision < compacted).count()
}

#[test]
fn members_converge_regardless_of_their_history() {
    for_each_seed(|seed| {
        let mut pair = MachineAndModel::new(seed);
        let mut other = StateMachine::new();
        let mut log: Vec<Vec<u8>> = Vec::new();
        for _ in 0..600 {
            let put = PbPutRequest { key: pair.generator.key(), value: vec![1; 10], ..Default::default() };
            if put.key.is_empty() {
                continue;
            }

            let command = match pair.generator.rng.below(10) {
                0 => number_command(CommandKind::LeaseGrant, [pair.generator.rng.below(20) as i64 + 1, 100]),
                1 => number_command(CommandKind::LeaseRenew, [pair.generator.rng.below(20) as i64 + 1]),
                2 => number_command(
                    CommandKind::LeaseExpire,
                    [pair.generator.rng.below(20) as i64 + 1, pair.generator.rng.below(90) as i64],
                ),
                3 if pair.generator.rng.one_in(4) => {
                    let revision = pair.machine.shared().read().revision();
                    request_command(
                        CommandKind::Compact,
                        &PbCompactionRequest { revision, physical: false }.encode_to_vec(),
                    )
                }
                _ => {
                    let lease = pair.generator.rng.below(20) as i64;
                    request_command(CommandKind::Put, &PbPutRequest { lease, ..put }.encode_to_vec())
                }
            };
            log.push(command.to_vec());

            let outcome = pair.apply(&command);
            let index = other.applied() + 1;
            assert_eq!(other.apply(index, &command), outcome);

            if pair.generator.rng.one_in(50) {
                other.shared().compress(500);
                other.shared().sweep(pair.generator.rng.below(100) as usize);
            }
            if pair.generator.rng.one_in(100) {
                other = restored(&other);
            }
            assert_eq!(hash(&other), hash(&pair.machine));
        }

        let ours = pair.machine.shared();
        let theirs = other.shared();
        while ours.sweep(1_000) {}
        while theirs.sweep(1_000) {}
        assert_eq!(snapshot(&pair.machine), snapshot(&other), "byte for byte");
    });
}

fn snapshot(machine: &StateMachine) -> Vec<bytes::Bytes> {
    machine.snapshot().collect()
}

#[test]
fn a_broken_snapshot_is_refused_and_changes_nothing() {
    let mut pair = MachineAndModel::new(5);
    for _ in 0..300 {
        pair.change();
    }

    let whole = snapshot(&pair.machine);
    let mut target = restored(&pair.machine);
    let before = hash(&target);
    let mut rng = common::Rng(9);
    let mut refused = 0;

    for _ in 0..500 {
        let mut broken: Vec<Vec<u8>> = whole.iter().map(|chunk| chunk.to_vec()).collect();
        let chunk = rng.below(broken.len() as u64) as usize;
        match rng.below(3) {
            0 => {
                let len = rng.below(broken[chunk].len() as u64) as usize;
                broken[chunk].truncate(len);
            }
            1 => {
                broken.truncate(chunk);
            }
            _ => broken[chunk].push(0),
        }

        // If the chunk is truncated between two entries, only the last chunk shows that something is missing.
        let error = target.restore(&mut broken.into_iter().map(|chunk| Ok(chunk.into()))).err();
        refused += u32::from(error.is_some());
        if error.is_some() {
            assert_eq!(hash(&target), before);
        }
    }

    assert!(
        refused > 490,
        "cutting a chunk of leases or alarms between two entries may pass, {refused} of 500 did not"
    );
}

/// One watch in the hub test, with the fields that decide which events it should get.
struct ExpectedWatch {
    key: Vec<u8>,
    range_end: Vec<u8>,
    next: i64,
    no_put: bool,
    no_delete: bool,
    prev_kv: bool,
    fragment: bool,
    created: bool,
    canceled: bool,
}

struct Client {
    stream: u64,
    response_queue: Arc<ResponseQueue>,
    watching: BTreeMap<i64, ExpectedWatch>,
}

fn pop(response_queue: &ResponseQueue) -> Option<Frame> {
    match response_queue.poll_pop(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(Some((frame, _))) => Some(frame),
        _ => None,
    }
}

impl ExpectedWatch {
    fn wants(&self, change: &Change) -> bool {
        let key = &change.kv.key[..];
        let inside = match &self.range_end[..] {
            [] => key == self.key,
            [0] => key >= &self.key[..],
            end => key >= &self.key[..] && key < end,
        };
        inside && change.kv.mod_revision >= self.next && !(if change.is_delete { self.no_delete } else { self.no_put })
    }

    /// The model's events from `next` up to a revision.
    fn expected(&self, model: &Model, through: i64) -> Vec<Change> {
        let wanted = model.changes.iter().filter(|change| change.kv.mod_revision <= through && self.wants(change));
        wanted.cloned().collect()
    }
}

fn decode_events(events: &[bytes::Bytes]) -> Vec<PbEvent> {
    let encoded: Vec<u8> = events.iter().flat_map(|event| event.to_vec()).collect();
    PbWatchResponse::decode(&encoded[..]).unwrap().events
}

/// A test run of the hub. Each frame is compared with the model when a client receives it.
struct HubRun {
    pair: MachineAndModel,
    hub: Hub,
    clients: Vec<Client>,
    restores: u64,
    seen: BTreeMap<&'static str, u64>,
}

impl HubRun {
    fn store<T>(&self, with: impl FnOnce(&Store) -> T) -> T {
        with(&self.pair.machine.shared().read())
    }

    fn step(&mut self) {
        // This thread is the hub. A machine without one frees compacted versions at once.
        self.pair.machine.shared().wake_with(std::thread::current());

        match self.pair.generator.rng.below(100) {
            0..45 => self.pair.change(),
            45..60 => {
                let batch = self.pair.machine.shared();
                let batch = self.hub.next_batch(&batch.read(), self.restores);
                if let Some(batch) = batch {
                    self.hub.deliver(batch);
                }
            }
            60..70 => {
                let shared = self.pair.machine.shared();
                let batch = self.hub.next_replay(&shared.read());
                if let Some(batch) = batch {
                    self.hub.replay(batch);
                }
            }
            70..80 => {
                let shared = self.pair.machine.shared();
                shared.compress(self.pair.generator.rng.below(600) as usize + 1);
                // Like the hub's thread, this frees only versions that the hub has delivered.
                if shared.read().compacted() <= self.hub.position() + 1 {
                    shared.sweep(self.pair.generator.rng.below(50) as usize);
                }
            }
            80..84 => self.create(),
            84..86 => {
                if let Some(client) = self.clients.first() {
                    let id = client.watching.keys().next().copied().unwrap_or(0);
                    let revision = self.pair.model.revision();
                    self.hub.cancel(client.stream, id, revision);
                }
            }
            86..88 => {
                let index = self.pair.generator.rng.below(self.clients.len() as u64 + 1) as usize;
                if let Some(client) = self.clients.get(index) {
                    self.hub.request_progress(client.stream);
                }
            }
            88 => {
                self.pair.machine = restored(&self.pair.machine);
                // Simulates a snapshot from another member that is ahead. The hub never saw the events in between.
                for _ in 0..self.pair.generator.rng.below(20) {
                    self.pair.change();
                }
                while self.pair.machine.shared().sweep(1_000) {}
                self.restores += 1;
            }
            89 => self.hub.notify_progress(),
            90..92 => {
                // Like the hub's thread, this happens only after all new events were delivered.
                let shared = self.pair.machine.shared();
                if self.hub.next_batch(&shared.read(), self.restores).is_none() {
                    self.hub.send_requested_progress();
                }
            }
            _ => {
                let index = self.pair.generator.rng.below(self.clients.len() as u64 + 1) as usize;
                for _ in 0..self.pair.generator.rng.below(6) {
                    self.check_next_frame(index);
                }
            }
        }
    }

    fn create(&mut self) {
        let generator = &mut self.pair.generator;
        if self.clients.len() < 3 {
            let response_queue = Arc::new(ResponseQueue::bounded(2_000, 4));
            let stream = self.hub.open(Arc::clone(&response_queue));
            self.clients.push(Client { stream, response_queue, watching: BTreeMap::new() });
        }

        let index = generator.rng.below(self.clients.len() as u64) as usize;
        let client = &mut self.clients[index];
        if client.watching.len() > 6 {
            return;
        }

        let (key, range_end) = generator.keys();
        let key = if key.is_empty() { vec![0] } else { key };
        if range_end.len() > 1 && key >= range_end {
            return;
        }

        let start = if generator.rng.one_in(3) { 0 } else { generator.some_revision().max(1) };
        let [no_put, no_delete, prev_kv, fragment] = [5, 5, 2, 3].map(|n| generator.rng.one_in(n));
        let create = WatchCreate {
            key: &key,
            range_end: &range_end,
            start_revision: start,
            no_put,
            no_delete,
            prev_kv,
            fragment,
            progress_notify: true,
            ..WatchCreate::default()
        };

        let revision = self.pair.model.revision();
        self.hub.create(client.stream, &create, revision);

        // Watch ids within a stream are sequential. None is reused unless the client chooses it.
        let id = client.watching.len() as i64;
        let next = if start == 0 { revision + 1 } else { start };
        let watching = ExpectedWatch {
            key,
            range_end,
            next,
            no_put,
            no_delete,
            prev_kv,
            fragment,
            created: false,
            canceled: false,
        };
        client.watching.insert(id, watching);
    }

    /// Pops a client's next frame and compares it with the model.
    fn check_next_frame(&mut self, index: usize) {
        let Some(client) = self.clients.get_mut(index) else { return };
        let Some(frame) = pop(&client.response_queue) else { return };
        let model = &self.pair.model;
        match frame.content {
            FrameContent::Created { refused } => {
                assert_eq!(refused, None);
                client.watching.get_mut(&frame.watch_id).unwrap().created = true;
            }
            FrameContent::Canceled { compact_revision } => {
                let watching = client.watching.get_mut(&frame.watch_id).unwrap();
                if compact_revision != 0 {
                    *self.seen.entry("compacted").or_default() += 1;
                    assert!(watching.next < compact_revision, "{} is still there", watching.next);
                }
                watching.canceled = true;
            }
            FrameContent::Progress => {
                *self.seen.entry("progress").or_default() += 1;
                for (id, watching) in &client.watching {
                    if (frame.watch_id == -1 || frame.watch_id == *id) && watching.created && !watching.canceled {
                        let missing = watching.expected(model, frame.revision);
                        assert_eq!(missing, [], "progress to {} overtook events of watch {id}", frame.revision);
                    }
                }
            }
            FrameContent::Events { events, fragment } => {
                *self.seen.entry("frames").or_default() += 1;
                let watching = client.watching.get_mut(&frame.watch_id).unwrap();
                assert!(!watching.canceled, "an event after the end");

                let expected = watching.expected(model, i64::MAX);
                let got = decode_events(&events);
                assert!(got.len() <= expected.len());

                for (got, expected) in got.iter().zip(&expected) {
                    assert_eq!(got.kv.as_ref(), Some(&expected.kv));
                    assert_eq!(got.r#type == 1, expected.is_delete);
                    let past = expected.kv.mod_revision - 1;
                    match &got.prev_kv {
                        Some(_) => assert!(watching.prev_kv && got.prev_kv == expected.previous),
                        None => assert!(!watching.prev_kv || expected.previous.is_none() || past < model.compacted),
                    }
                }

                let last = got.last().unwrap().kv.as_ref().unwrap().mod_revision;
                let ends_inside = expected.get(got.len()).is_some_and(|next| next.kv.mod_revision == last);
                assert!(!ends_inside || watching.fragment && fragment, "revision {last} is split");
                assert!(last <= frame.revision);

                if fragment {
                    *self.seen.entry("fragments").or_default() += 1;
                    self.check_remaining_fragments(index, frame.watch_id, got.len());
                } else {
                    watching.next = frame.revision + 1;
                }
            }
        }
    }

    /// Pops the remaining fragments of a response. They directly follow the first one.
    fn check_remaining_fragments(&mut self, index: usize, id: i64, mut received: usize) {
        let client = &mut self.clients[index];
        let watching = client.watching.get_mut(&id).unwrap();
        let expected = watching.expected(&self.pair.model, i64::MAX);
        loop {
            let frame = pop(&client.response_queue).expect("the fragments of a frame are queued together");
            assert_eq!(frame.watch_id, id);
            let FrameContent::Events { events, fragment } = frame.content else { panic!("{frame:?} amid fragments") };
            for event in decode_events(&events) {
                assert_eq!(event.kv.as_ref(), Some(&expected[received].kv));
                received += 1;
            }
            if !fragment {
                watching.next = frame.revision + 1;
                return;
            }
        }
    }
}

impl HubRun {
    fn new(seed: u64) -> Self {
        let hub = Hub::new(1, 0, 200);
        Self { pair: MachineAndModel::new(seed), hub, clients: Vec::new(), restores: 0, seen: BTreeMap::new() }
    }

    fn run(&mut self) {
        for _ in 0..4_000 {
            self.step();
        }

        // At the end every watcher must have all its events, or a response that they are compacted.
        for _ in 0..2_000 {
            let shared = self.pair.machine.shared();
            let batch = self.hub.next_batch(&shared.read(), self.restores);
            if let Some(batch) = batch {
                self.hub.deliver(batch);
            }

            let batch = self.hub.next_replay(&shared.read());
            if let Some(batch) = batch {
                self.hub.replay(batch);
            }
            for index in 0..self.clients.len() {
                self.check_next_frame(index);
            }
        }

        assert_eq!(self.hub.position(), self.store(Store::revision));
        for client in &self.clients {
            for (id, watching) in client.watching.iter().filter(|(_, watching)| !watching.canceled) {
                assert_eq!(watching.expected(&self.pair.model, i64::MAX), [], "watch {id} misses events");
            }
        }
    }
}

#[test]
fn watch_events_match_the_model() {
    let all = std::cell::RefCell::new(BTreeMap::<&str, u64>::new());
    for_each_seed(|seed| {
        let mut run = HubRun::new(seed);
        run.run();
        for (what, times) in run.seen {
            *all.borrow_mut().entry(what).or_default() += times;
        }
    });

    let all = all.into_inner();
    println!("{all:?}");
    for what in ["frames", "fragments", "progress", "compacted"] {
        assert!(
            env_number("MINIPOD_MODEL_SEED", 0) != 0 || all.get(what).is_some_and(|times| *times > 20),
            "{what}: {all:?}"
        );
    }
}

/// The first of 20 seeds whose run fails.
fn first_failing_seed(run: impl Fn(u64)) -> Option<u64> {
    (1..=20).find(|seed| std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| run(*seed))).is_err())
}

#[test]
fn injected_bugs_are_found() {
    for bug in [
        InjectedWatchBug::SkipsCompacted,
        InjectedWatchBug::ProgressOvertakes,
        InjectedWatchBug::DropsWhenFull,
        InjectedWatchBug::RepeatsAfterRestore,
    ] {
        let seed = first_failing_seed(|seed| {
            let mut run = HubRun::new(seed);
            run.hub.injected_bug = Some(bug);
            run.run();
        });
        println!("{bug:?} is found by seed {seed:?}");
        assert!(seed.is_some(), "{bug:?} is not found");
    }

    let seed = first_failing_seed(|seed| {
        let mut pair = MachineAndModel::new(seed);
        pair.machine.expire_early();
        for _ in 0..1_500 {
            pair.change();
            pair.check_history();
        }
    });
    assert!(seed.is_some(), "leases that run out early are not found");
}
