//! The datastore's etcd-compatible API: gRPC services on top of a Raft replica and its state machine.
//!
//! KV and Watch carry most of the traffic, so they read and write the encoded messages themselves (`kv`, `watch`, with
//! `codec`). Lease, Cluster and Maintenance implement the traits that etcd-client generates (`services`). Auth only
//! reports that authentication is disabled. Lock and Election are not implemented, so tonic returns UNIMPLEMENTED.
//! `probes` serves health checks over plain HTTP, and `feed` is a watch for a reader in the same process.
//!
//! Each member runs one background task, [`EtcdApi::run_lease_loop`]. While this member is the leader, the task
//! proposes lease expiries and checkpoints (which persist a lease's remaining TTL).

pub mod check;
mod codec;
pub mod feed;
mod kv;
mod probes;
mod services;
mod watch;

use crate::etcd_error::{EtcdError, disk_failure_status};
use crate::lease::{DueLeases, LeaseTimers};
use crate::machine::{CommandOutcome, ReplicaStatus, Replicator};
use crate::state::{CommandKind, SharedState, number_command};
use crate::watch::{WatchConfig, Watches};
use crate::wire;
use codec::{EncodedResponse, EtcdCodes};
use etcd_client::proto::{PbClusterServer, PbLeaseServer, PbMaintenanceServer, PbResponseHeader};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tonic::Status;
use tonic::metadata::MetadataMap;
use tonic::service::Routes;

/// The version in Status responses. It begins with the etcd version that this datastore is compatible with, because
/// clients use it to detect features.
pub const VERSION: &str = "3.5.13+minipod";

/// How often to scan for expired leases, and thus the longest delay before the leader notices an expiry.
const LEASE_TICK: Duration = Duration::from_millis(250);
/// The scan interval while there are no leases. It is shorter than any lease's TTL, see [`crate::lease::MIN_TTL_S`].
const TICK_WITHOUT_LEASES: Duration = Duration::from_secs(1);

/// How far a received message may exceed `max_request_bytes`, as in etcd.
const REQUEST_OVERHEAD_BYTES: usize = 512 << 10;

/// The limits of the etcd API.
#[derive(Debug, Clone, Copy)]
pub struct EtcdApiConfig {
    /// The largest request that can go into the log, in bytes (etcd: 1.5 MiB).
    pub max_request_bytes: usize,
    /// Maximum number of operations in a transaction (etcd: 128).
    pub max_txn_ops: usize,
    /// The quota: the maximum size of the state, in bytes. A request that would exceed it raises etcd's NOSPACE alarm,
    /// and from then on the store refuses to add data. 0 means no limit.
    pub quota_bytes: u64,
    /// Watch settings.
    pub watch: WatchConfig,
}

impl Default for EtcdApiConfig {
    fn default() -> Self {
        let max_request_bytes = 3 << 19;
        let watch =
            WatchConfig { max_fragment_bytes: max_request_bytes + REQUEST_OVERHEAD_BYTES, ..WatchConfig::default() };
        Self { max_request_bytes, max_txn_ops: 128, quota_bytes: 2 << 30, watch }
    }
}

/// Whether the client requires a leader for its call.
fn requires_leader(metadata: &MetadataMap) -> bool {
    metadata.get("hasleader").is_some_and(|value| value.as_bytes() == b"true")
}

/// The state that all services share.
#[derive(Debug)]
pub struct EtcdApi<R> {
    replicator: R,
    shared: Arc<SharedState>,
    watches: Arc<Watches>,
    /// This member's lease expiry timers.
    clock: Mutex<LeaseTimers>,
    config: EtcdApiConfig,
    /// Becomes true when the server stops, which closes watches and other streams.
    stopping: tokio::sync::watch::Sender<bool>,
}

impl<R: Replicator> EtcdApi<R> {
    /// Creates the API for a replica. `shared` is the state of the replica's state machine. Also starts the thread that
    /// serves the watches.
    ///
    /// # Errors
    /// When the thread cannot be started.
    pub fn new(replicator: R, shared: Arc<SharedState>, config: EtcdApiConfig) -> std::io::Result<Arc<Self>> {
        let watches = Arc::new(Watches::start(Arc::clone(&shared), config.watch)?);
        let stopping = tokio::sync::watch::Sender::new(false);
        Ok(Arc::new(Self { replicator, shared, watches, clock: Mutex::default(), config, stopping }))
    }

    /// The services, for a tonic server or an in-memory channel.
    pub fn routes(self: &Arc<Self>) -> Routes {
        let limit = self.config.max_request_bytes + REQUEST_OVERHEAD_BYTES;
        let lease = PbLeaseServer::new(services::LeaseService(Arc::clone(self)));
        Routes::new(EtcdCodes(kv::KvService(Arc::clone(self))))
            .add_service(watch::WatchService(Arc::clone(self)))
            .add_service(EtcdCodes(lease.max_decoding_message_size(limit)))
            .add_service(EtcdCodes(PbClusterServer::from_arc(Arc::clone(self)).max_decoding_message_size(limit)))
            .add_service(EtcdCodes(PbMaintenanceServer::from_arc(Arc::clone(self)).max_decoding_message_size(limit)))
            .add_service(EtcdCodes(kv::AuthService(Arc::clone(self))))
            .add_service(kv::HealthService(Arc::clone(self)))
    }

    /// The services of [`Self::routes`], and the HTTP health endpoints.
    pub fn routes_with_probes(self: &Arc<Self>) -> Routes {
        let mut router = self.routes().into_axum_router();
        for path in probes::PATHS {
            router = router.route_service(path, probes::ProbeService(Arc::clone(self)));
        }
        router.into()
    }

    /// Closes watches and other streaming calls with the error "server stopped". Streams opened later fail immediately.
    /// Without this, a graceful shutdown that waits for all calls would never finish.
    pub fn close_streams(&self) {
        self.stopping.send_replace(true);
    }

    fn is_stopping(&self) -> bool {
        *self.stopping.borrow()
    }

    /// A future that completes when streaming calls must close.
    fn stopping(&self) -> impl Future<Output = ()> + Send + 'static {
        let mut stopping = self.stopping.subscribe();
        async move {
            // An error means that the API was dropped, which also closes the streams.
            let _ = stopping.wait_for(|stopping| *stopping).await;
        }
    }

    /// All watches.
    pub fn watches(&self) -> &Arc<Watches> {
        &self.watches
    }

    /// Proposes lease expiries and checkpoints while this member is the leader. Returns when a proposal fails because
    /// the replica has stopped.
    pub async fn run_lease_loop(self: Arc<Self>) {
        let mut tick = tokio::time::interval(LEASE_TICK);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tick.tick().await;
            let status = self.replicator.status();
            let due = self.due_leases(&status);
            let expired = due.expired.iter().flat_map(|(id, epoch)| [*id, *epoch as i64]).collect();
            let is_running = self.propose_for_leases(CommandKind::LeaseExpire, expired).await
                && self.propose_for_leases(CommandKind::LeaseCheckpoint, due.checkpoint_numbers().concat()).await;
            if !is_running {
                return;
            }
            if self.shared.read().leases().is_empty() {
                tick.reset_after(TICK_WITHOUT_LEASES);
            }
        }
    }

    /// Proposes a lease command with the arguments `numbers`, unless there are none. Returns false if the replica has
    /// stopped.
    async fn propose_for_leases(&self, kind: CommandKind, numbers: Vec<i64>) -> bool {
        if numbers.is_empty() {
            return true;
        }

        match self.replicator.propose(number_command(kind, numbers)).await {
            Ok(_) => {}
            Err(crate::machine::ProposeError::Stopped) => return false,
            // The next tick retries the expiry or checkpoint. If both attempts are applied, the second is a no-op.
            Err(error) => tracing::debug!(?kind, %error, "a proposal for leases has failed"),
        }

        true
    }

    fn due_leases(&self, status: &ReplicaStatus) -> DueLeases {
        let mut clock = self.clock();
        let store = self.shared.read();
        let now = Instant::now();
        if status.leader_id != 0 && status.leader_id == status.member_id {
            clock.due(&store.leases, status.term, now)
        } else {
            clock.step_down();
            clock.observe(&store.leases, now);
            DueLeases::default()
        }
    }

    fn clock(&self) -> MutexGuard<'_, LeaseTimers> {
        self.clock.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts the countdown of a lease that was just granted or renewed, without waiting for the next tick.
    fn observe_lease(&self, id: i64) {
        let mut clock = self.clock();
        if let Some(lease) = self.shared.read().leases().get(id) {
            clock.observe_one(id, lease, Instant::now());
        }
    }

    fn header(&self, revision: i64) -> PbResponseHeader {
        let ReplicaStatus { cluster_id, member_id, term: raft_term, .. } = self.replicator.status();
        PbResponseHeader { cluster_id, member_id, revision, raft_term }
    }

    fn reply(&self, revision: i64, body: impl Into<bytes::Bytes>) -> EncodedResponse {
        EncodedResponse { head: self.encoded_header(revision), body: body.into(), shared: Vec::new() }
    }

    fn encoded_header(&self, revision: i64) -> Vec<u8> {
        let status = self.replicator.status();
        let mut head = Vec::with_capacity(48);
        wire::put_nested(&mut head, 1, |out| {
            wire::put_int(out, 1, status.cluster_id as i64);
            wire::put_int(out, 2, status.member_id as i64);
            wire::put_int(out, 3, revision);
            wire::put_int(out, 4, status.term as i64);
        });
        head
    }

    /// Rejects a call that this member cannot serve now: because the member is a learner (it has no vote yet), or
    /// because the client requires a leader and there is none.
    fn admit(&self, metadata: &MetadataMap) -> Result<(), Status> {
        let status = self.replicator.status();
        if status.is_learner {
            return Err(EtcdError::NotSupportedForLearner.into());
        }
        self.check_leader(metadata)
    }

    /// Rejects a call if its client requires a leader and there is none. A call that a learner can serve needs only
    /// this check.
    fn check_leader(&self, metadata: &MetadataMap) -> Result<(), Status> {
        if requires_leader(metadata) && self.replicator.status().leader_id == 0 {
            return Err(EtcdError::NoLeader.into());
        }
        Ok(())
    }

    /// Proposes a client's command.
    async fn propose(&self, command: bytes::Bytes) -> Result<CommandOutcome, Status> {
        if let Some(failure) = self.replicator.disk_failure() {
            return Err(disk_failure_status(failure));
        }

        // The command during which the disk fails may still have reached it.
        let outcome = self.replicator.propose(command).await;
        outcome
            .map_err(|error| self.replicator.disk_failure().map_or(EtcdError::from(error).into(), Status::unavailable))
    }

    /// Waits until this member has applied everything that is committed.
    async fn catch_up(&self) -> Result<(), Status> {
        let read = self.replicator.read_index().await.map(drop);
        read.map_err(|error| self.replicator.disk_failure().map_or(EtcdError::from(error).into(), disk_failure_status))
    }

    /// The size of the state, and the quota.
    pub(crate) fn usage(&self) -> (u64, u64) {
        (self.shared.bytes(), self.config.quota_bytes)
    }

    /// Rejects a request that is too large for the log.
    fn check_size(&self, bytes: usize) -> Result<(), Status> {
        if bytes > self.config.max_request_bytes { Err(EtcdError::RequestTooLarge.into()) } else { Ok(()) }
    }

    /// Rejects a request that would exceed the quota by adding `more_bytes`, and then raises the NOSPACE alarm.
    async fn check_quota(&self, more_bytes: usize) -> Result<(), Status> {
        let quota = self.config.quota_bytes;
        if quota == 0 || self.shared.bytes() + more_bytes as u64 <= quota {
            return Ok(());
        }

        let member = self.replicator.status().member_id;
        // Alarm kind 1 is NOSPACE. The alarm command's arguments are: 1 for "raise", the member, and the kind.
        let is_raised = self.shared.read().alarms().any(|alarm| alarm == (member, 1));
        if !is_raised {
            tracing::warn!(
                quota_bytes = quota,
                "the state has reached its quota: nothing more is added until space is made and the alarm cleared"
            );
            let raise = number_command(CommandKind::Alarm, [1, member as i64, 1]);
            self.replicator.propose(raise).await.map_err(EtcdError::from)?;
        }

        Err(EtcdError::NoSpace.into())
    }
}
