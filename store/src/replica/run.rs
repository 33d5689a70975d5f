//! The thread that owns a replica, and [`Replica`], the handle through which all other code uses it.
//!
//! A *replica* is one member's copy of the datastore, which Raft keeps in sync with the others. A *learner* is a member
//! without a vote. The *inbox* is the queue of work for the thread.

use super::inbox::{Inbox, Input, Waiter};
use super::members::Membership;
use super::settings::TIMEOUT_TICKS;
use super::{Core, OutputSink, ReplicaError, ReplicaReply, StoredFiles};
use crate::etcd_error::EtcdError;
use crate::machine::{
    CommandOutcome, Machine, Member, MemberChange, MemberError, ProposeError, ReplicaStatus, Replicator,
};
use crate::records::{ChangeKind, ChangeRecord, MemberRecord};
use crate::wal::Identity;
use bytes::Bytes;
use raft::eraftpb::Message;
use sha2::{Digest, Sha256};
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, PoisonError, RwLock};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, oneshot, watch};

/// The transport to the other members. No method blocks.
pub trait Transport: Send + Sync + 'static {
    /// Sends messages. Each may be lost. The transport reports to the inbox whether a snapshot has arrived.
    fn send(&self, messages: Vec<Message>);
    /// Updates the transport's member list.
    fn members(&self, members: Vec<Member>);
    /// Asks the leader to make a membership change.
    fn change_at_leader(&self, leader: &Member, change: ChangeRecord) -> ChangeAtLeader;
}

/// The response of [`Transport::change_at_leader`].
pub type ChangeAtLeader = Pin<Box<dyn Future<Output = Result<(), MemberError>> + Send>>;

/// The replica's status. Its thread publishes the status here, so that other threads can read it without a request.
#[derive(Debug, Default)]
struct PublishedStatus {
    leader_id: AtomicU64,
    term: AtomicU64,
    commit: AtomicU64,
    applied: AtomicU64,
    oldest_snapshot: AtomicU64,
    wal_bytes: AtomicU64,
    disk_bytes: AtomicU64,
    is_learner: AtomicBool,
    is_only_voter_and_current: AtomicBool,
    /// The id of a learner that has caught up and can be promoted; 0 for none.
    ready_learner: AtomicU64,
    members: RwLock<Membership>,
    disk_failure: OnceLock<Arc<str>>,
}

impl PublishedStatus {
    /// Publishes everything but the members.
    fn update<M: Machine>(&self, core: &Core<M, Waiter>) {
        let raft = core.raft();
        self.is_only_voter_and_current.store(core.is_only_voter_and_current(), Ordering::Release);
        self.leader_id.store(raft.leader_id, Ordering::Release);
        self.term.store(raft.term, Ordering::Release);
        self.commit.store(raft.raft_log.committed, Ordering::Release);
        self.applied.store(core.applied(), Ordering::Release);
        self.oldest_snapshot.store(core.oldest_snapshot(), Ordering::Release);
        self.wal_bytes.store(core.wal_bytes(), Ordering::Relaxed);
        self.disk_bytes.store(core.disk_bytes(), Ordering::Relaxed);

        let conf = core.conf_state();
        self.is_learner.store(!conf.voters.contains(&core.id()), Ordering::Release);
        let ready = conf.learners.iter().copied().find(|id| core.is_leader() && core.learner_is_ready(*id));
        self.ready_learner.store(ready.unwrap_or(0), Ordering::Release);
    }

    fn set_members(&self, members: &Membership) {
        self.members.write().unwrap_or_else(PoisonError::into_inner).clone_from(members);
    }

    /// A sole voter whose disk has failed keeps serving reads, because its memory has every acknowledged write.
    fn mark_ended(&self, how: &ReplicaExit) {
        let ReplicaExit::DiskFailed(failure) = how else {
            return self.is_only_voter_and_current.store(false, Ordering::Release);
        };

        let _ = self.disk_failure.set(Arc::clone(failure));
        if !self.is_only_voter_and_current.load(Ordering::Acquire) {
            self.leader_id.store(0, Ordering::Release);
        }
    }
}

/// Why a replica stopped.
#[derive(Debug, Clone)]
pub enum ReplicaExit {
    /// A caller stopped it.
    Stopped,
    /// This member was removed from the cluster.
    Removed,
    /// The disk has failed or has become read-only. The state in memory is still intact.
    DiskFailed(Arc<str>),
    /// Any other failure, such as a full disk. The string is the error with all its causes.
    Failed(Arc<str>),
}

impl From<&ReplicaError> for ReplicaExit {
    fn from(error: &ReplicaError) -> Self {
        let text = with_causes(error);
        if error.is_disk_failure() {
            Self::DiskFailed(format!("the datastore's disk has failed: {text}").into())
        } else {
            Self::Failed(text.into())
        }
    }
}

/// A handle to a replica. Clones refer to the same replica.
#[derive(Clone)]
pub struct Replica {
    inner: Arc<Inner>,
}

struct Inner {
    /// Empty until the replica starts.
    identity: OnceLock<Identity>,
    inbox: Arc<Inbox>,
    published: Arc<PublishedStatus>,
    transport: OnceLock<Arc<dyn Transport>>,
    ended: watch::Receiver<Option<ReplicaExit>>,
    /// Notifies the owner of the [`ReplicaStarter`] that the replica has to stop.
    stop_requested: Notify,
    request_timeout: Duration,
    max_command_bytes: usize,
}

impl std::fmt::Debug for Replica {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Replica").field("identity", &self.inner.identity).finish_non_exhaustive()
    }
}

/// Raft's tick interval and election timeout.
#[derive(Debug, Clone, Copy)]
pub struct RaftTiming {
    /// The tick interval.
    pub tick: Duration,
    /// The election timeout, in ticks.
    pub election_ticks: usize,
}

impl Default for RaftTiming {
    fn default() -> Self {
        Self { tick: Duration::from_millis(100), election_ticks: 10 }
    }
}

/// The tick interval while nothing needs ticks, so that an idle host wakes less often. Any input interrupts the wait.
const IDLE_TICK_INTERVAL: Duration = Duration::from_secs(10);

/// How often the replica checks that its disk is still writable. An idle one would not notice otherwise.
const DISK_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Maximum size of a command, in bytes: well above the default request size limit (1.5 MiB), and small enough for one
/// gRPC message to another member.
const MAX_COMMAND_BYTES: usize = 16 << 20;

/// Starts a replica's thread once its member identity is known. Until then, every call fails with "no leader".
pub struct ReplicaStarter {
    replica: Replica,
    timing: RaftTiming,
    ended: watch::Sender<Option<ReplicaExit>>,
}

impl ReplicaStarter {
    /// Starts the thread. `transport` is a function because the transport delivers messages to the replica and so needs
    /// its handle.
    ///
    /// # Errors
    /// When the thread cannot be started.
    pub fn start<M: Machine>(
        &self,
        core: Core<M, Waiter>,
        transport: impl FnOnce(&Replica) -> Arc<dyn Transport>,
    ) -> std::io::Result<()> {
        let replica = &self.replica;
        let ended = self.ended.clone();
        let transport = transport(replica);
        let _ = replica.inner.transport.set(Arc::clone(&transport));
        let identity = core.settings.identity;
        let mut runner = Runner {
            core,
            timing: self.timing,
            inbox: Arc::clone(&replica.inner.inbox),
            published: Arc::clone(&replica.inner.published),
            transport,
            members_sent: Vec::new(),
            stopping: None,
        };
        runner.publish();

        let _ = replica.inner.identity.set(identity);
        std::thread::Builder::new().name("store-replica".to_owned()).spawn(move || {
            let how = runner.run();
            runner.end(&how);
            ended.send_replace(Some(how));
        })?;
        Ok(())
    }

    /// Publishes the status of a replica that was recovered in memory, and marks it as stopped.
    pub fn end_with<M: Machine>(&self, core: &Core<M, Waiter>, how: ReplicaExit) {
        let inner = &self.replica.inner;
        inner.published.update(core);
        inner.published.set_members(core.members());
        inner.published.mark_ended(&how);
        inner.inbox.close();

        let _ = inner.identity.set(core.settings.identity);
        self.give_up(how);
    }

    /// Marks the replica as stopped without starting its thread.
    pub fn give_up(&self, how: ReplicaExit) {
        self.ended.send_replace(Some(how));
    }

    /// Returns when [`Replica::stop`] is called.
    pub async fn stop_requested(&self) {
        self.replica.inner.stop_requested.notified().await;
    }
}

impl Replica {
    /// A replica that has not started yet, and its starter.
    #[must_use]
    pub fn new(timing: RaftTiming) -> (Self, ReplicaStarter) {
        let (ended_sender, ended) = watch::channel(None);
        let replica = Self {
            inner: Arc::new(Inner {
                identity: OnceLock::new(),
                inbox: Arc::default(),
                published: Arc::default(),
                transport: OnceLock::new(),
                ended,
                stop_requested: Notify::new(),
                request_timeout: timing.tick * (TIMEOUT_TICKS + 10),
                max_command_bytes: MAX_COMMAND_BYTES,
            }),
        };
        let starter = ReplicaStarter { replica: replica.clone(), timing, ended: ended_sender };
        (replica, starter)
    }

    /// The replica thread's input queue, for the transport.
    #[must_use]
    pub fn inbox(&self) -> &Arc<Inbox> {
        &self.inner.inbox
    }

    /// The cluster and member ids; both 0 until the replica starts.
    #[must_use]
    pub fn identity(&self) -> Identity {
        self.inner.identity.get().copied().unwrap_or(Identity { cluster_id: 0, member_id: 0 })
    }

    /// Whether `id` belongs to a removed member, as far as this member knows.
    #[must_use]
    pub fn was_removed(&self, id: u64) -> bool {
        self.inner.published.members.read().unwrap_or_else(PoisonError::into_inner).was_removed(id)
    }

    /// Asks the replica to stop, and returns without waiting. A leader transfers its leadership first.
    pub fn stop(&self) {
        self.inner.stop_requested.notify_one();
        self.inner.inbox.notify(Input::Stop);
    }

    /// Returns when the replica has stopped.
    pub async fn ended(&self) -> ReplicaExit {
        let mut ended = self.inner.ended.clone();
        match ended.wait_for(Option::is_some).await {
            Ok(ended) => ended.clone().unwrap_or(ReplicaExit::Stopped),
            Err(_) => ReplicaExit::Failed("the replica's thread is gone".into()),
        }
    }

    /// Waits until there is a leader and this member has applied everything that was committed by then, and returns
    /// `true`. Returns `false` if the replica stops first.
    pub async fn ready(&self) -> bool {
        loop {
            match self.read_index().await {
                Ok(_) => return true,
                Err(ProposeError::Stopped) => return false,
                Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        }
    }

    /// The files that the next start needs; `None` if the replica is not running.
    pub async fn stored_files(&self) -> Option<StoredFiles> {
        self.inner.identity.get()?;

        let (sender, files) = oneshot::channel();
        self.inner.inbox.notify(Input::ListFiles(sender));
        files.await.ok()
    }

    async fn request(&self, make_input: impl FnOnce(Waiter) -> Input) -> Result<ReplicaReply, ProposeError> {
        if self.inner.identity.get().is_none() {
            return Err(if self.inner.ended.borrow().is_some() {
                ProposeError::Stopped
            } else {
                ProposeError::NoLeader
            });
        }

        let (waiter, response) = oneshot::channel();
        self.inner.inbox.request(make_input(waiter))?;
        response.await.map_err(|_| ProposeError::Stopped)
    }

    /// Announces this member's name and client addresses to the cluster, and retries until the member list shows them
    /// or the replica has stopped.
    pub async fn publish(&self, name: &str, client_urls: Vec<String>) {
        let id = self.identity().member_id;
        loop {
            let known = self.members().into_iter().find(|member| member.id == id);
            if known.as_ref().is_some_and(|member| member.name == name && member.client_urls == client_urls) {
                return;
            }

            if known.is_some() {
                let member = MemberRecord {
                    id,
                    name: name.to_owned(),
                    client_urls: client_urls.clone(),
                    ..MemberRecord::default()
                };
                let change = ChangeRecord { kind: ChangeKind::Publish.into(), member: Some(member) };
                if let Err(ProposeError::Stopped) = self.request(|waiter| Input::Change(change, waiter)).await {
                    return;
                }
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Changes the membership: locally if this member is the leader, otherwise through the leader.
    ///
    /// # Errors
    /// When the change is rejected, cannot be proposed, or times out.
    pub async fn change(&self, change: ChangeRecord) -> Result<Vec<Member>, MemberError> {
        let status = self.status();
        if status.leader_id == 0 {
            return Err(ProposeError::NoLeader.into());
        }
        if status.leader_id == status.member_id {
            return self.change_as_leader(change).await;
        }

        // Only the leader knows whether a learner is ready.
        let leader = self.members().into_iter().find(|member| member.id == status.leader_id);
        let (Some(leader), Some(transport)) = (leader, self.inner.transport.get()) else {
            return Err(ProposeError::NoLeader.into());
        };

        transport.change_at_leader(&leader, change).await?;
        // After this linearizable read, this member has applied the change too.
        self.read_index().await?;
        Ok(self.members())
    }

    /// Makes a membership change on this member, which has to be the leader.
    ///
    /// # Errors
    /// When the change is rejected, cannot be proposed, or times out.
    pub async fn change_as_leader(&self, change: ChangeRecord) -> Result<Vec<Member>, MemberError> {
        let promoted = (change.kind == i32::from(ChangeKind::Promote)).then_some(change.member.as_ref()).flatten();
        if let Some(promoted) = promoted {
            let known = self.members().into_iter().find(|member| member.id == promoted.id);
            let ready = self.inner.published.ready_learner.load(Ordering::Acquire) == promoted.id;
            if known.is_some_and(|member| member.is_learner) && !ready {
                return Err(EtcdError::LearnerNotReady.into());
            }
        }
        members_after(self.request(|waiter| Input::Change(change, waiter)).await?)
    }

    /// Removes a member whose data was lost; see [`Core::replace`].
    ///
    /// # Errors
    /// When the change is rejected, cannot be proposed, or times out.
    pub async fn replace_as_leader(&self, id: u64) -> Result<Vec<Member>, MemberError> {
        members_after(self.request(|waiter| Input::Replace(id, waiter)).await?)
    }

    /// An id for a new member: a hash of its addresses, the cluster's id, and this member's id, commit index and term.
    /// So ids do not repeat, even if two members each add a new member at the same time.
    fn new_id(&self, peer_urls: &[String]) -> u64 {
        let mut hasher = Sha256::new();
        for url in peer_urls {
            hasher.update(url.as_bytes());
            hasher.update([0]);
        }

        for number in [
            self.identity().cluster_id,
            self.identity().member_id,
            self.inner.published.commit.load(Ordering::Acquire),
            self.inner.published.term.load(Ordering::Acquire),
        ] {
            hasher.update(number.to_le_bytes());
        }

        id_from(&hasher.finalize())
    }
}

/// The members after a change, from the replica's response.
fn members_after(reply: ReplicaReply) -> Result<Vec<Member>, MemberError> {
    match reply {
        ReplicaReply::Change(result) => result.map(|(members, _)| members),
        ReplicaReply::Failed(error) => Err(error.into()),
        ReplicaReply::Outcome(_) | ReplicaReply::Read(_) => Err(ProposeError::Stopped.into()),
    }
}

/// An id from a digest; never 0, which Raft reserves.
pub(crate) fn id_from(digest: &[u8]) -> u64 {
    let bytes = digest.get(..8).and_then(|bytes| bytes.try_into().ok()).unwrap_or([1; 8]);
    u64::from_le_bytes(bytes).max(1)
}

impl Replicator for Replica {
    async fn propose(&self, command: Bytes) -> Result<CommandOutcome, ProposeError> {
        if command.len() > self.inner.max_command_bytes {
            return Err(ProposeError::TooLarge);
        }
        match self.request(|waiter| Input::Propose(command, waiter)).await? {
            ReplicaReply::Outcome(outcome) => Ok(outcome),
            ReplicaReply::Failed(error) => Err(error),
            ReplicaReply::Change(_) | ReplicaReply::Read(_) => Err(ProposeError::Stopped),
        }
    }

    async fn read_index(&self) -> Result<u64, ProposeError> {
        let published = &self.inner.published;
        // A sole voter's state contains everything that was ever acknowledged, because it applies a command before it
        // responds.
        if published.is_only_voter_and_current.load(Ordering::Acquire) {
            return Ok(published.applied.load(Ordering::Acquire));
        }

        match tokio::time::timeout(self.inner.request_timeout, self.request(Input::Read)).await {
            Ok(Ok(ReplicaReply::Read(index))) => Ok(index),
            Ok(Ok(ReplicaReply::Failed(error)) | Err(error)) => Err(error),
            Ok(Ok(ReplicaReply::Outcome(_) | ReplicaReply::Change(_))) => Err(ProposeError::Stopped),
            Err(_) => Err(ProposeError::Timeout),
        }
    }

    async fn rewrite_files(&self, no_op: Bytes) -> Result<(), ProposeError> {
        // The rewrite needs a leader. This read checks for one first, so that a futile attempt does not create a new
        // log file.
        self.read_index().await?;
        let ReplicaReply::Read(index) = self.request(Input::RewriteFiles).await? else {
            return Err(ProposeError::Stopped);
        };
        while self.inner.published.oldest_snapshot.load(Ordering::Acquire) < index {
            self.propose(no_op.clone()).await?;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Ok(())
    }

    fn status(&self) -> ReplicaStatus {
        let published = &self.inner.published;
        ReplicaStatus {
            cluster_id: self.identity().cluster_id,
            member_id: self.identity().member_id,
            leader_id: published.leader_id.load(Ordering::Acquire),
            term: published.term.load(Ordering::Acquire),
            commit_index: published.commit.load(Ordering::Acquire),
            applied_index: published.applied.load(Ordering::Acquire),
            is_learner: published.is_learner.load(Ordering::Acquire),
            wal_bytes: published.wal_bytes.load(Ordering::Relaxed),
            disk_bytes: published.disk_bytes.load(Ordering::Relaxed),
        }
    }

    fn disk_failure(&self) -> Option<&str> {
        self.inner.published.disk_failure.get().map(|failure| &**failure)
    }

    fn members(&self) -> Vec<Member> {
        self.inner.published.members.read().unwrap_or_else(PoisonError::into_inner).list()
    }

    async fn change_members(&self, change: MemberChange) -> Result<(Vec<Member>, Option<u64>), MemberError> {
        let of = |id: u64| MemberRecord { id, ..MemberRecord::default() };
        let (kind, member) = match change {
            MemberChange::Add { peer_urls, is_learner } => {
                let id = self.new_id(&peer_urls);
                (ChangeKind::Add, MemberRecord { peer_urls, is_learner, ..of(id) })
            }
            MemberChange::Remove { id } => (ChangeKind::Remove, of(id)),
            MemberChange::Update { id, peer_urls } => (ChangeKind::Update, MemberRecord { peer_urls, ..of(id) }),
            MemberChange::Promote { id } => (ChangeKind::Promote, of(id)),
        };
        let added = (kind == ChangeKind::Add).then_some(member.id);
        let members = self.change(ChangeRecord { kind: kind.into(), member: Some(member) }).await?;
        Ok((members, added))
    }

    async fn transfer_leadership(&self, target: u64) -> Result<(), MemberError> {
        let status = self.status();
        if status.leader_id != status.member_id {
            return Err(EtcdError::NotLeader.into());
        }
        if !self.members().iter().any(|member| member.id == target && !member.is_learner) {
            return Err(EtcdError::BadLeaderTransferee.into());
        }
        if target == status.member_id {
            return Ok(());
        }

        self.inner.inbox.notify(Input::Transfer(target));
        let deadline = Instant::now() + self.inner.request_timeout;
        while Instant::now() < deadline {
            if self.status().leader_id == target {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }

        Err(ProposeError::Timeout.into())
    }
}

/// The nice value of the snapshot thread when a follower or caller is waiting. It gets a tenth of a busy core.
const AWAITED_NICE: i32 = 10;
/// The nice value for background snapshots: a thirtieth of a busy core. With less, the log could grow for minutes.
const BACKGROUND_NICE: i32 = 15;
/// A background snapshot sleeps this long per KiB, which throttles it to 100 MiB/s. Even a low-priority thread delays
/// the others, because they wait for the end of its time slice.
const BACKGROUND_DELAY_PER_KIB: Duration = Duration::from_micros(10);

/// The state of the replica's thread.
struct Runner<M: Machine> {
    core: Core<M, Waiter>,
    timing: RaftTiming,
    inbox: Arc<Inbox>,
    published: Arc<PublishedStatus>,
    transport: Arc<dyn Transport>,
    members_sent: Vec<Member>,
    /// Set when shutdown is requested: the deadline for a leader to transfer its leadership.
    stopping: Option<Instant>,
}

struct TransportSink<'a>(&'a dyn Transport);

impl OutputSink<Waiter> for TransportSink<'_> {
    fn send(&mut self, messages: Vec<Message>) {
        self.0.send(messages);
    }

    fn respond(&mut self, waiter: Waiter, reply: ReplicaReply) {
        // The caller may have stopped waiting. That is not an error.
        let _ = waiter.send(reply);
    }
}

impl<M: Machine> Runner<M> {
    fn run(&mut self) -> ReplicaExit {
        match self.event_loop() {
            Ok(ended) => ended,
            Err(error) => {
                tracing::error!(error = %with_causes(&error), "the datastore stops writing");
                ReplicaExit::from(&error)
            }
        }
    }

    fn event_loop(&mut self) -> Result<ReplicaExit, ReplicaError> {
        let mut inputs = Vec::new();
        let mut next_tick = Instant::now() + self.timing.tick;
        let mut next_disk_check = Instant::now() + DISK_CHECK_INTERVAL;
        let mut removed_at = None;
        loop {
            #[cfg(target_os = "linux")]
            minipod_component_base::memory::release_if_requested();

            let needs_ticks = self.core.needs_ticks() || self.stopping.is_some();
            self.inbox.take(&mut inputs, if needs_ticks { next_tick } else { next_tick + IDLE_TICK_INTERVAL });
            let now = Instant::now();
            let transport = Arc::clone(&self.transport);
            let mut out = TransportSink(&*transport);

            if now >= next_tick {
                // Ticks that were missed during a stall are skipped. Many ticks at once could start an election,
                // although heartbeats from the leader are still queued.
                self.core.tick(&mut out);
                next_tick = now + self.timing.tick;
            }

            if now >= next_disk_check {
                self.core.wal.check_writable()?;
                next_disk_check = now + DISK_CHECK_INTERVAL;
            }

            for input in inputs.drain(..) {
                self.input(input, &mut out)?;
            }

            self.core.advance(&mut out)?;
            self.start_snapshot();
            self.publish();
            if self.core.is_removed() {
                let since = *removed_at.get_or_insert(now);
                // The removed member keeps running for five election timeouts. Meanwhile the others learn of the
                // removal, and a restarted member that does not know of the removal yet can still get this member's
                // vote.
                if now > since + self.timing.tick * u32::try_from(5 * self.timing.election_ticks).unwrap_or(50) {
                    return Ok(ReplicaExit::Removed);
                }
            }

            if let Some(deadline) = self.stopping
                && (now >= deadline || !self.core.is_leader() || self.core.best_successor().is_none())
            {
                if let Err(error) = self.core.persist_commit() {
                    tracing::warn!(%error, "write down how far the log is committed");
                }
                return Ok(ReplicaExit::Stopped);
            }
        }
    }

    fn input(&mut self, input: Input, out: &mut TransportSink<'_>) -> Result<(), ReplicaError> {
        match input {
            Input::Propose(command, waiter) => match self.stopping {
                None => self.core.propose(command, waiter),
                Some(_) => out.respond(waiter, ReplicaReply::Failed(ProposeError::Stopped)),
            },
            Input::Change(change, waiter) => self.core.change(change, waiter, out),
            Input::Replace(id, waiter) => self.core.replace(id, waiter, out),
            Input::Read(waiter) => self.core.read(waiter),
            Input::RewriteFiles(waiter) => out.respond(waiter, ReplicaReply::Read(self.core.rewrite_files()?)),
            Input::ListFiles(sender) => drop(sender.send(self.core.stored_files())),
            Input::Checkpoint => self.core.request_checkpoint(),
            Input::Message(message) => self.core.step(message),
            Input::Unreachable(id) => self.core.unreachable(id),
            Input::SnapshotSent(id, arrived) => self.core.snapshot_sent(id, arrived),
            Input::SnapshotDone(done) => self.core.snapshot_done(done)?,
            Input::Transfer(id) => self.core.transfer_to(id),
            Input::Stop => {
                let wait = self.timing.tick * u32::try_from(self.timing.election_ticks).unwrap_or(10);
                self.stopping = Some(Instant::now() + wait);
                if self.core.is_leader()
                    && let Some(successor) = self.core.best_successor()
                {
                    self.core.transfer_to(successor);
                }
            }
        }

        Ok(())
    }

    fn start_snapshot(&mut self) {
        let Some(job) = self.core.snapshot_job() else { return };
        let inbox = Arc::clone(&self.inbox);
        let metrics = self.core.settings.metrics.clone();
        let started = std::thread::Builder::new().name("store-snapshot".to_owned()).spawn(move || {
            // On a busy machine, the snapshot must not delay the clients' writes. Linux lowers the priority of this
            // thread alone. If that fails, the snapshot is written anyway.
            let _ = rustix::process::nice(if job.is_awaited { AWAITED_NICE } else { BACKGROUND_NICE });
            let started_at = Instant::now();
            let throttle = |bytes| std::thread::sleep(BACKGROUND_DELAY_PER_KIB.mul_f64(bytes as f64 / 1024.0));
            let done = if job.is_awaited { job.run() } else { job.with_throttle(throttle).run() };

            match &done {
                Ok(done) => {
                    metrics.snapshot.observe(started_at.elapsed());
                    tracing::info!(bytes = done.bytes, took_ms = started_at.elapsed().as_millis(), "wrote a snapshot");
                }
                Err(_) => metrics.snapshot_failures.increment(),
            }
            inbox.notify(Input::SnapshotDone(done));
        });
        if let Err(error) = started {
            tracing::error!(%error, "start the thread that writes a snapshot");
            self.core.snapshot_failed();
        }
    }

    fn publish(&mut self) {
        self.published.update(&self.core);
        if self.core.members_changed() {
            self.published.set_members(self.core.members());
            let members = self.core.members().list();
            if members != self.members_sent {
                self.transport.members(members.clone());
                self.members_sent = members;
            }
        }
    }

    fn end(&mut self, ended: &ReplicaExit) {
        tracing::info!(?ended, "the replica has ended");
        let transport = Arc::clone(&self.transport);
        let mut out = TransportSink(&*transport);
        self.published.mark_ended(ended);
        for input in self.inbox.close() {
            if let Input::Propose(_, waiter)
            | Input::Read(waiter)
            | Input::RewriteFiles(waiter)
            | Input::Change(_, waiter)
            | Input::Replace(_, waiter) = input
            {
                out.respond(waiter, ReplicaReply::Failed(ProposeError::Stopped));
            }
        }

        self.core.abandon(&mut out);
    }
}

/// An error and its causes in one line.
#[must_use]
pub fn with_causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let more = error.to_string();
        // A transparent error repeats its cause.
        if !text.ends_with(&more) {
            text = format!("{text}: {more}");
        }
        cause = error.source();
    }

    text
}
