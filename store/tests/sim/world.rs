//! The simulated datastore cluster: a queue of timed events, the members with their disks, and the network between
//! them.
//!
//! A run has a fault phase with random faults, followed by a fault-free recovery phase in which the replicas must
//! converge. A *node* is the machine of one member. *Listed* members are those in the initial member list.

use super::check::Checker;
use super::machine::HashChain;
use crate::support::disk::{Fault, SimDisk};
use crate::support::rng::Rng;
use bytes::Bytes;
use minipod_store::disk::{Disk, DiskError};
use minipod_store::first_start::{self, FirstStartDecision, PeerState, PeerStates};
use minipod_store::machine::Member;
use minipod_store::records::{ChangeKind, ChangeRecord, DirectoryRecord, MemberRecord};
use minipod_store::replica::{BootMode, Core, InjectedBug, OutputSink, ReplicaReply, Settings, SnapshotJob, wal_dir};
use minipod_store::wal::{Identity, Options, Wal};
use raft::eraftpb::{Message, MessageType};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

const CLUSTER: u64 = 77;
const DATA_DIR: &str = "/data";
/// The durations of the two phases, in simulated milliseconds.
const FAULT_PHASE_MS: u64 = 20_000;
const RECOVERY_PHASE_MS: u64 = 60_000;

enum Event {
    Tick { node: u64, incarnation: u64 },
    Deliver(Message),
    Operation,
    Snapshot { node: u64, incarnation: u64, job: SnapshotJob },
    SnapshotReport { node: u64, to: u64, arrived: bool },
    Start { node: u64 },
    QueryPeer { node: u64, incarnation: u64 },
    Replace,
    InjectFault,
    Change,
}

#[derive(Default)]
struct CollectingSink {
    messages: Vec<Message>,
    responses: Vec<(u64, ReplicaReply)>,
}

impl OutputSink<u64> for CollectingSink {
    fn send(&mut self, messages: Vec<Message>) {
        self.messages.extend(messages);
    }

    fn respond(&mut self, waiter: u64, reply: ReplicaReply) {
        self.responses.push((waiter, reply));
    }
}

struct Node {
    disk: SimDisk,
    core: Option<Core<HashChain, u64>>,
    /// How many times the node has started. Events from an earlier incarnation are ignored.
    incarnation: u64,
    boot: BootMode,
    /// Set while the node has an empty data directory and polls its peers to learn whether the cluster is new.
    waiting: Option<Waiting>,
}

/// The state of a node that is polling its peers. It queries them one at a time, so that a disk can be lost between two
/// responses of one round.
struct Waiting {
    record: DirectoryRecord,
    /// The peers still to query in this round.
    peers_to_query: Vec<u64>,
    before: PeerStates,
    now: PeerStates,
}

/// A read in progress. It must see everything that was acknowledged before it began.
struct Read {
    at_least: u64,
}

/// Counts what has happened in a simulation, to make sure that it tests something.
#[derive(Debug, Default, Clone, Copy)]
pub struct SimStats {
    pub acknowledged: u64,
    pub reads: u64,
    pub crashes: u64,
    /// Mostly counts the snapshots that were sent, whether or not they arrived.
    pub snapshots_installed: u64,
    pub changes: u64,
    pub disks_lost: u64,
    pub replaced: u64,
}

pub struct World {
    rng: Rng,
    now: u64,
    sequence: u64,
    events: BTreeMap<(u64, u64), Event>,
    nodes: BTreeMap<u64, Node>,
    /// Pairs of members that cannot reach each other.
    cut: BTreeSet<(u64, u64)>,
    loss_per_mille: u64,
    checker: Checker,
    reads: BTreeMap<u64, Read>,
    next_operation: u64,
    next_member: u64,
    /// Whether this run simulates disk loss. Such a simulation makes no other membership changes, because a cluster of
    /// three survives only one member without its data.
    loses_disks: bool,
    /// The member whose disk was lost, until its successor becomes a voter.
    lost: Option<u64>,
    /// The member that replaces the one in `lost`.
    successor: Option<u64>,
    /// For members of the initial member list that were replaced: the member that now has their address.
    at_address: BTreeMap<u64, u64>,
    injected_bug: Option<InjectedBug>,
    /// Whether the disks report a sync without making anything durable.
    lying_disks: bool,
    in_recovery_phase: bool,
    stats: SimStats,
}

fn member(id: u64) -> Member {
    Member { id, name: format!("m{id}"), peer_urls: vec![format!("http://m{id}")], ..Member::default() }
}

/// Runs one seed. An error describes the violated invariant.
pub fn run(seed: u64, injected_bug: Option<InjectedBug>, lying_disks: bool) -> Result<SimStats, String> {
    let mut world = World::new(seed, injected_bug, lying_disks);
    world.run()
}

/// Whether the error comes from an injected disk fault. The check matches on the message that an operator would read.
fn disk_failed(error: &str) -> bool {
    error.contains("input/output") || error.contains("no storage space")
}

/// The peers in a member's initial member list.
fn others(boot: &BootMode, me: u64) -> Vec<u64> {
    match boot {
        BootMode::Members(members) => members.iter().map(|member| member.id).filter(|id| *id != me).collect(),
        BootMode::Join => Vec::new(),
    }
}

/// The record that identifies a listed member's empty data directory by a random number, if the member must first poll
/// its peers to learn whether the cluster is new. `None` if it can start right away.
fn empty_directory(node: &Node, id: u64, number: u64) -> Result<Option<DirectoryRecord>, DiskError> {
    let dir = wal_dir(Path::new(DATA_DIR));
    if others(&node.boot, id).is_empty() || Wal::is_initialized(&node.disk, &dir)? {
        return Ok(None);
    }
    let record = first_start::load_or_create(&node.disk, &dir, number)?;
    let has_begun = record.directories().get(&id) == Some(&record.number);
    Ok((!has_begun).then_some(record))
}

/// The state that a node reports to the member `requester`, whose directory is empty; `None` if the node is down.
fn peer_state(node: &Node, requester: u64) -> Option<PeerState> {
    if let Some(waiting) = &node.waiting {
        return Some(PeerState::Waiting(waiting.record.number));
    }
    let core = node.core.as_ref()?;
    let record = first_start::load(&node.disk, &wal_dir(Path::new(DATA_DIR))).ok()?;
    let known = record.filter(|_| core.members().get(requester).is_some()).map(|record| record.directories());
    Some(PeerState::Running(known.unwrap_or_default()))
}

impl World {
    fn new(seed: u64, injected_bug: Option<InjectedBug>, lying_disks: bool) -> Self {
        let mut world = Self {
            rng: Rng::new(seed),
            now: 0,
            sequence: 0,
            events: BTreeMap::new(),
            nodes: BTreeMap::new(),
            cut: BTreeSet::new(),
            loss_per_mille: 0,
            checker: Checker::default(),
            reads: BTreeMap::new(),
            next_operation: 1,
            next_member: 4,
            loses_disks: false,
            lost: None,
            successor: None,
            at_address: BTreeMap::new(),
            injected_bug,
            lying_disks,
            in_recovery_phase: false,
            stats: SimStats::default(),
        };

        // Some simulations begin with one member, and others join later.
        let first = if world.rng.chance(250) { 1 } else { 3 };
        world.loses_disks = first == 3 && world.rng.chance(500);
        let boot = BootMode::Members((1..=first).map(member).collect());
        for id in 1..=first {
            world.add_node(id, boot.clone());
        }

        world.schedule(500, Event::Operation);
        world.schedule(2_000, Event::InjectFault);
        world.schedule(3_000, Event::Change);
        world
    }

    fn add_node(&mut self, id: u64, boot: BootMode) {
        let disk = self.new_disk();
        self.nodes.insert(id, Node { disk, core: None, incarnation: 0, boot, waiting: None });
        self.schedule(0, Event::Start { node: id });
    }

    fn new_disk(&self) -> SimDisk {
        let disk = SimDisk::default();
        if self.lying_disks {
            disk.lie_about_syncs();
        }
        disk
    }

    fn schedule(&mut self, delay: u64, event: Event) {
        self.sequence += 1;
        self.events.insert((self.now + delay, self.sequence), event);
    }

    fn run(&mut self) -> Result<SimStats, String> {
        while let Some(((at, _), event)) = self.events.pop_first() {
            self.now = at;
            if !self.in_recovery_phase && self.now >= FAULT_PHASE_MS {
                self.begin_recovery_phase();
            }
            if self.now >= FAULT_PHASE_MS + RECOVERY_PHASE_MS {
                return self.finish();
            }

            self.handle(event)?;
            if self.in_recovery_phase && self.now % 1_000 < 50 && self.settled() {
                return self.finish();
            }
        }

        Err("nothing happens any more".to_owned())
    }

    fn begin_recovery_phase(&mut self) {
        self.in_recovery_phase = true;
        self.cut.clear();
        self.loss_per_mille = 0;
        let down: Vec<u64> = self.nodes.iter().filter(|(_, node)| node.core.is_none()).map(|(id, _)| *id).collect();
        for node in self.nodes.values() {
            node.disk.no_fault();
        }
        for node in down {
            self.schedule(100, Event::Start { node });
        }
    }

    /// The ids of the members, according to the replica with the highest applied index.
    fn members(&self) -> Vec<u64> {
        let cores = self.nodes.values().filter_map(|node| node.core.as_ref());
        let newest = cores.max_by_key(|core| core.applied());
        newest.map(|core| core.members().list().iter().map(|member| member.id).collect()).unwrap_or_default()
    }

    fn settled(&self) -> bool {
        let members = self.members();
        let applied = |id: &u64| self.nodes.get(id).and_then(|node| node.core.as_ref()).map(Core::applied);
        let first = members.first().and_then(applied);
        self.now > FAULT_PHASE_MS + 10_000
            && !members.is_empty()
            && first.is_some()
            && members.iter().all(|id| applied(id) == first)
    }

    fn finish(&mut self) -> Result<SimStats, String> {
        let members = self.members();
        let states: Vec<_> = members
            .iter()
            .map(|id| {
                (
                    *id,
                    self.nodes
                        .get(id)
                        .and_then(|node| node.core.as_ref())
                        .map(|core| (core.applied(), core.raft().state)),
                )
            })
            .collect();
        if !self.settled() {
            return Err(format!("the cluster did not come together again: {states:?}"));
        }
        for id in members {
            let core = self.nodes.get(&id).and_then(|node| node.core.as_ref()).ok_or("a member is down")?;
            self.checker.check_final_state(core)?;
        }

        self.stats.acknowledged = self.checker.acknowledged.len() as u64;
        if self.stats.acknowledged < 5 {
            return Err(format!("only {} operations were acknowledged", self.stats.acknowledged));
        }
        Ok(self.stats)
    }

    fn handle(&mut self, event: Event) -> Result<(), String> {
        match event {
            Event::Start { node } => self.start(node),
            Event::QueryPeer { node, incarnation } => self.query_peer(node, incarnation),
            Event::Replace => self.replace(),
            Event::Tick { node, incarnation } => {
                if self.nodes.get(&node).is_none_or(|node| node.incarnation != incarnation || node.core.is_none()) {
                    return Ok(());
                }

                // Clocks drift, and processes sometimes stall.
                let mut wait = 70 + self.rng.below(60);
                if !self.in_recovery_phase && self.rng.chance(10) {
                    wait += self.rng.below(1_500);
                }

                self.schedule(wait, Event::Tick { node, incarnation });
                self.with_core(node, |core, out| core.tick(out))
            }
            Event::Deliver(message) => self.deliver(message),
            Event::Operation => self.operation(),
            Event::Snapshot { node, incarnation, job } => {
                if self.nodes.get(&node).is_none_or(|node| node.incarnation != incarnation || node.core.is_none()) {
                    return Ok(());
                }
                let done = job.run();
                if self.crash_if_stopped(node) {
                    return Ok(());
                }
                self.with_core_result(node, |core, _| core.snapshot_done(done).map_err(|error| error.to_string()))
            }
            Event::SnapshotReport { node, to, arrived } => {
                self.with_core(node, |core, _| core.snapshot_sent(to, arrived))
            }
            Event::InjectFault => self.inject_fault(),
            Event::Change => self.change(),
        }
    }

    fn start(&mut self, id: u64) -> Result<(), String> {
        if std::env::var_os("MINIPOD_SIM_TRACE").is_some() {
            println!("{} m{id} starts", self.now);
        }

        let injected_bug = self.injected_bug;
        let nonce = self.rng.next();
        let Some(node) = self.nodes.get_mut(&id) else { return Ok(()) };
        if node.core.is_some() || node.waiting.is_some() {
            return Ok(());
        }

        match empty_directory(node, id, nonce) {
            Ok(Some(record)) if injected_bug != Some(InjectedBug::VoteWithoutData) => {
                node.incarnation += 1;
                let before = PeerStates::new();
                let now = PeerStates::new();
                node.waiting = Some(Waiting { record, peers_to_query: others(&node.boot, id), before, now });
                let incarnation = node.incarnation;
                self.schedule(1, Event::QueryPeer { node: id, incarnation });
                return Ok(());
            }
            Ok(_) => {}
            Err(error) if node.disk.is_stopped() || disk_failed(&error.to_string()) => {
                self.power_off(id);
                return Ok(());
            }
            Err(error) => return Err(format!("member {id} does not start: {error}")),
        }

        let mut settings = Settings::new(Identity { cluster_id: CLUSTER, member_id: id });
        settings.random_elections = false;
        settings.snapshot_entries = 20;
        settings.keep_bytes = 2_000;
        let recovered_bytes = if nonce.is_multiple_of(2) { 64 } else { usize::MAX };
        settings.wal = Options { segment_len: 4_096, nonce_seed: nonce, recovered_bytes, ..Options::default() };
        settings.injected_bug = injected_bug;

        let disk: Arc<dyn Disk> = Arc::new(node.disk.clone());
        match Core::open(&disk, Path::new(DATA_DIR), settings, &node.boot, HashChain::default()) {
            Ok(core) => {
                node.incarnation += 1;
                let incarnation = node.incarnation;
                self.checker.check_replica(&core)?;
                node.core = Some(core);
                self.schedule(1, Event::Tick { node: id, incarnation });
                Ok(())
            }
            // Another crash may happen during recovery from the previous one.
            Err(error) if node.disk.is_stopped() || disk_failed(&error.to_string()) => {
                self.power_off(id);
                Ok(())
            }
            Err(error) => Err(format!("member {id} does not start again: {error}")),
        }
    }

    /// A member with an empty directory queries its next peer, and decides how to start once it has queried them all.
    fn query_peer(&mut self, id: u64, incarnation: u64) -> Result<(), String> {
        let wait = 1 + self.rng.below(150);
        let is_lost = self.rng.chance(self.loss_per_mille);
        let node = self.nodes.get_mut(&id).filter(|node| node.incarnation == incarnation);
        let Some((node, mut waiting)) = node.and_then(|node| node.waiting.take().map(|waiting| (node, waiting))) else {
            return Ok(());
        };

        if let Some(other) = waiting.peers_to_query.pop() {
            let current_id = self.at_address.get(&other).copied().unwrap_or(other);
            let is_cut = is_lost || self.cut.contains(&(id.min(current_id), id.max(current_id)));
            let response = self.nodes.get(&current_id).filter(|_| !is_cut).and_then(|node| peer_state(node, id));
            waiting.now.extend(response.map(|response| (other, response)));
            self.nodes.get_mut(&id).expect("it waits").waiting = Some(waiting);
            self.schedule(wait, Event::QueryPeer { node: id, incarnation });
            return Ok(());
        }

        let peers_to_query = others(&node.boot, id);
        let listed: Vec<u64> = peers_to_query.iter().copied().chain([id]).collect();
        match first_start::decide(id, waiting.record.number, &listed, (&waiting.before, &waiting.now)) {
            FirstStartDecision::Wait => {
                node.waiting = Some(Waiting { peers_to_query, before: waiting.now, now: PeerStates::new(), ..waiting });
                self.schedule(wait, Event::QueryPeer { node: id, incarnation });
            }
            FirstStartDecision::Bootstrap(directories) => {
                let record = waiting.record.with_initial_directories(&directories);
                if first_start::save(&node.disk, &wal_dir(Path::new(DATA_DIR)), &record).is_err() {
                    self.power_off(id);
                    return Ok(());
                }
                // If this member's disk was lost, that happened before the cluster was bootstrapped. So it needs no
                // replacement.
                self.lost = self.lost.filter(|lost| *lost != id);
                return self.start(id);
            }
            FirstStartDecision::Replace => {
                // This is not one of the cluster's initial directories. So the member is replaced, even if its current
                // disk was never lost.
                self.lost = Some(id);
                self.schedule(wait, Event::Replace);
            }
        }

        Ok(())
    }

    /// Replaces the member whose disk was lost: the leader removes it, adds another one as a learner, and promotes it.
    fn replace(&mut self) -> Result<(), String> {
        let Some(lost) = self.lost else { return Ok(()) };
        let wait = 100 + self.rng.below(400);
        self.schedule(wait, Event::Replace);
        let leaders = self.nodes.iter().filter_map(|(id, node)| Some((*id, node.core.as_ref()?)));
        let leader = leaders.filter(|(_, core)| core.is_leader()).max_by_key(|(_, core)| core.raft().term);
        let Some((leader, core)) = leader else { return Ok(()) };
        let waiter = self.next_operation;
        self.next_operation += 1;
        if core.members().get(lost).is_some() {
            return self.with_core(leader, |core, out| core.replace(lost, waiter, out));
        }

        let Some(successor) = self.successor else {
            self.nodes.remove(&lost);
            let address =
                self.at_address.iter().find(|(_, current_id)| **current_id == lost).map_or(lost, |(listed, _)| *listed);
            self.at_address.insert(address, self.next_member);
            self.successor = Some(self.next_member);
            self.add_node(self.next_member, BootMode::Join);
            self.next_member += 1;
            return Ok(());
        };

        let (kind, mut target) = match core.members().get(successor) {
            None => (ChangeKind::Add, member(successor)),
            Some(known) if known.is_learner && core.learner_is_ready(successor) => (ChangeKind::Promote, known.clone()),
            Some(known) if known.is_learner => return Ok(()),
            Some(_) => {
                (self.lost, self.successor) = (None, None);
                self.stats.replaced += 1;
                return Ok(());
            }
        };
        target.is_learner = true;
        let change = ChangeRecord { kind: kind.into(), member: Some(MemberRecord::from(target)) };
        self.with_core(leader, |core, out| core.change(change, waiter, out))
    }

    /// Replaces a disk with an empty one.
    fn lose_disk(&mut self, id: u64) {
        let disk = self.new_disk();
        let wait = 100 + self.rng.below(3_000);
        self.stats.disks_lost += 1;
        self.lost = Some(id);
        let node = self.nodes.get_mut(&id).expect("the node");

        if matches!(node.boot, BootMode::Members(_)) {
            (node.disk, node.core, node.waiting) = (disk, None, None);
            self.schedule(wait, Event::Start { node: id });
        } else {
            // This member joined later, so it has no entry among the cluster's initial directories. It is replaced
            // immediately.
            self.nodes.remove(&id);
            self.schedule(wait, Event::Replace);
        }
    }

    fn power_off(&mut self, id: u64) {
        let wait = 100 + self.rng.below(if self.in_recovery_phase { 200 } else { 4_000 });
        let node = self.nodes.get_mut(&id).expect("the node");
        (node.core, node.waiting) = (None, None);
        node.disk.crash(&mut self.rng);
        self.stats.crashes += 1;
        self.schedule(wait, Event::Start { node: id });
    }

    fn crash_if_stopped(&mut self, id: u64) -> bool {
        let stopped = self.nodes.get(&id).is_some_and(|node| node.core.is_some() && node.disk.is_stopped());
        if stopped {
            self.power_off(id);
        }
        stopped
    }

    fn with_core(
        &mut self,
        id: u64,
        act: impl FnOnce(&mut Core<HashChain, u64>, &mut CollectingSink),
    ) -> Result<(), String> {
        self.with_core_result(id, |core, out| {
            act(core, out);
            Ok(())
        })
    }

    /// Calls `act` on a replica, and then lets it do all pending work. One call in five leaves the work for a later
    /// call, so that the replica also handles several inputs at once.
    fn with_core_result(
        &mut self,
        id: u64,
        act: impl FnOnce(&mut Core<HashChain, u64>, &mut CollectingSink) -> Result<(), String>,
    ) -> Result<(), String> {
        let defers_work = self.rng.chance(200);
        let Some(node) = self.nodes.get_mut(&id) else { return Ok(()) };
        let Some(core) = node.core.as_mut() else { return Ok(()) };
        let mut out = CollectingSink::default();
        let trace = std::env::var_os("MINIPOD_SIM_TRACE").is_some();
        let before = core.applied();
        let mut done = act(core, &mut out);
        if done.is_ok() && !defers_work {
            done = core.advance(&mut out).map_err(|error| error.to_string());
        }

        if done.is_ok() {
            self.checker.check_replica(core)?;
            if core.applied() > before + 1 && core.machine().operations.is_empty() {
                self.stats.snapshots_installed += 1;
            }
        }

        if trace {
            let raft = core.raft();
            println!(
                "{} m{id} term {} {:?} last {} commit {} applied {} {}",
                self.now,
                raft.term,
                raft.state,
                raft.raft_log.last_index(),
                raft.raft_log.committed,
                core.applied(),
                done.as_ref().err().map_or("", String::as_str)
            );

            for message in &out.messages {
                println!(
                    "    to m{}: {:?} term {} index {} commit {} entries {} reject {}",
                    message.to,
                    message.get_msg_type(),
                    message.term,
                    message.index,
                    message.commit,
                    message.entries.len(),
                    message.reject
                );
            }
        }

        let job = core.snapshot_job();
        let incarnation = node.incarnation;

        // If the disk has failed, the messages and responses from before the error are still sent, as in a real
        // process.
        for message in out.messages {
            self.send(message);
        }
        for (waiter, reply) in out.responses {
            self.check_response(id, waiter, reply)?;
        }

        match done {
            Ok(()) => {}
            Err(_) if self.nodes.get(&id).is_some_and(|node| node.disk.is_stopped()) => {
                self.power_off(id);
                return Ok(());
            }
            // The process exits after a disk error. The disk may work again later.
            Err(error) if disk_failed(&error) => {
                self.power_off(id);
                return Ok(());
            }
            Err(error) => return Err(format!("member {id} stops: {error}")),
        }

        if let Some(job) = job {
            let wait = 1 + self.rng.below(300);
            self.schedule(wait, Event::Snapshot { node: id, incarnation, job });
        }
        Ok(())
    }

    fn send(&mut self, message: Message) {
        if message.get_msg_type() == MessageType::MsgSnapshot {
            self.stats.snapshots_installed += 1;
        }

        // The sender of a snapshot learns whether it has arrived, so `deliver_snapshot` decides whether it is lost.
        if message.get_msg_type() != MessageType::MsgSnapshot && self.rng.chance(self.loss_per_mille) {
            return;
        }
        if self.rng.chance(self.loss_per_mille / 4) {
            let wait = 1 + self.rng.below(2_000);
            self.schedule(wait, Event::Deliver(message.clone()));
        }

        let far = self.rng.chance(30);
        let wait = 1 + self.rng.below(if far { 400 } else { 8 });
        self.schedule(wait, Event::Deliver(message));
    }

    fn deliver(&mut self, message: Message) -> Result<(), String> {
        let from = message.from;
        let to = message.to;
        if message.get_msg_type() == MessageType::MsgSnapshot {
            return self.deliver_snapshot(message);
        }
        if self.cut.contains(&(from.min(to), from.max(to))) {
            return self.with_core(from, |core, _| core.unreachable(to));
        }
        self.with_core(to, |core, _| core.step(message))
    }

    /// Copies the snapshot's file first. The receiver gets the message only after the file has arrived, and the sender
    /// gets the result.
    fn deliver_snapshot(&mut self, message: Message) -> Result<(), String> {
        let from = message.from;
        let to = message.to;
        let metadata = message.get_snapshot().get_metadata();
        let index = metadata.index;
        let term = metadata.term;
        let lost = self.rng.chance(self.loss_per_mille);
        let reachable = !lost && !self.cut.contains(&(from.min(to), from.max(to)));
        let bytes = self.nodes.get(&from).and_then(|node| node.core.as_ref()).and_then(|core| {
            let (file, len) = core.snapshots().raw(index, term).ok()?;
            let mut bytes = vec![0; usize::try_from(len).expect("a length")];
            file.read_at(0, &mut bytes).ok()?;
            Some(bytes)
        });

        let tag = self.rng.next();
        let arrived = reachable
            && bytes.is_some_and(|bytes| {
                let Some(core) = self.nodes.get(&to).and_then(|node| node.core.as_ref()) else { return false };
                let received = core.snapshots().receive(tag).and_then(|mut incoming| {
                    incoming.put(&bytes)?;
                    incoming.finish()
                });
                received.is_ok()
            });

        self.crash_if_stopped(to);
        let wait = 1 + self.rng.below(100);
        self.schedule(wait, Event::SnapshotReport { node: from, to, arrived });
        if arrived { self.with_core(to, |core, _| core.step(message)) } else { Ok(()) }
    }

    fn operation(&mut self) -> Result<(), String> {
        let wait = 5 + self.rng.below(if self.in_recovery_phase { 400 } else { 120 });
        // Client operations stop some time after the faults, so that all replicas can be compared at the same entry.
        if self.now < FAULT_PHASE_MS + 8_000 {
            self.schedule(wait, Event::Operation);
        }

        let ids: Vec<u64> = self.nodes.keys().copied().collect();
        let id = ids[self.rng.index(ids.len())];
        let waiter = self.next_operation;
        self.next_operation += 1;
        if self.rng.chance(300) {
            self.reads.insert(waiter, Read { at_least: self.checker.highest_acknowledged });
            return self.with_core(id, |core, _| core.read(waiter));
        }

        let mut command = waiter.to_le_bytes().to_vec();
        command.resize(8 + self.rng.index(200), 0);
        self.with_core(id, |core, _| core.propose(Bytes::from(command), waiter))
    }

    fn check_response(&mut self, id: u64, waiter: u64, reply: ReplicaReply) -> Result<(), String> {
        match reply {
            ReplicaReply::Outcome(outcome) => {
                self.checker.acknowledge(waiter, u64::try_from(outcome.revision).expect("an index"))
            }
            ReplicaReply::Read(index) => {
                let read = self.reads.remove(&waiter).ok_or("a read was answered that nobody asked")?;
                self.stats.reads += 1;
                if index < read.at_least {
                    return Err(format!(
                        "a read on member {id} saw {index}, and {} was acknowledged before it",
                        read.at_least
                    ));
                }
                Ok(())
            }
            ReplicaReply::Change(result) => {
                self.stats.changes += u64::from(result.is_ok());
                Ok(())
            }
            ReplicaReply::Failed(_) => Ok(()),
        }
    }

    fn inject_fault(&mut self) -> Result<(), String> {
        if self.in_recovery_phase {
            return Ok(());
        }

        let wait = 200 + self.rng.below(2_000);
        self.schedule(wait, Event::InjectFault);
        let ids: Vec<u64> = self.nodes.keys().copied().collect();
        let id = ids[self.rng.index(ids.len())];
        if self.loses_disks && self.lost.is_none() && self.rng.chance(250) {
            self.lose_disk(id);
            return Ok(());
        }

        match self.rng.below(8) {
            0 => {
                // Divides the members into two random groups that cannot reach each other.
                let side = self.rng.next();
                let apart = |a: u64, b: u64| (side >> a) & 1 != (side >> b) & 1;
                self.cut = ids
                    .iter()
                    .flat_map(|a| ids.iter().map(move |b| (*a, *b)))
                    .filter(|(a, b)| a < b && apart(*a, *b))
                    .collect();
            }
            1 | 2 => self.cut.clear(),
            3 => self.loss_per_mille = self.rng.below(300),
            4 if self.nodes[&id].core.is_some() => self.power_off(id),
            5 | 6 => {
                // The machine stops in the middle of one of its next writes.
                let after = self.rng.below(12);
                self.nodes[&id].disk.fault_after(after, Fault::Stop);
            }
            7 => {
                let after = self.rng.below(12);
                let fault = if self.rng.chance(500) { Fault::Io } else { Fault::Full };
                self.nodes[&id].disk.fault_after(after, fault);
            }
            _ => {
                // All machines lose power at the same time.
                let up: Vec<u64> = ids.into_iter().filter(|id| self.nodes[id].core.is_some()).collect();
                for id in up {
                    self.power_off(id);
                }
            }
        }

        Ok(())
    }

    fn change(&mut self) -> Result<(), String> {
        if self.in_recovery_phase || self.loses_disks {
            return Ok(());
        }

        let wait = 1_000 + self.rng.below(4_000);
        self.schedule(wait, Event::Change);
        let leader = self.nodes.iter().find(|(_, node)| node.core.as_ref().is_some_and(Core::is_leader));
        let Some((leader, node)) = leader else { return Ok(()) };
        let leader = *leader;
        let core = node.core.as_ref().expect("it is up");
        let members = core.members().list();
        let learner = members.iter().find(|member| member.is_learner).cloned();
        let (kind, target) = match (learner, self.rng.below(4)) {
            (Some(learner), 0..=2) => {
                if !core.learner_is_ready(learner.id) {
                    return Ok(());
                }
                (ChangeKind::Promote, learner)
            }
            (None, 0 | 1) if members.len() < 5 => {
                let mut member = member(self.next_member);
                member.is_learner = true;
                self.next_member += 1;
                self.add_node(member.id, BootMode::Join);
                (ChangeKind::Add, member)
            }
            (_, 2 | 3) if members.len() > 2 => {
                let target = members[self.rng.index(members.len())].clone();
                (ChangeKind::Remove, target)
            }
            _ => return Ok(()),
        };
        let change = ChangeRecord { kind: kind.into(), member: Some(MemberRecord::from(target)) };
        let waiter = self.next_operation;
        self.next_operation += 1;
        self.with_core(leader, |core, out| core.change(change, waiter, out))
    }
}
