//! The etcd services Lease, Cluster and Maintenance, as implementations of the traits that etcd-client generates.

use super::{EtcdApi, VERSION};
use crate::etcd_error::EtcdError;
use crate::machine::{Member, MemberChange, MemberError, Replicator};
use crate::state::{CommandKind, no_op_command, number_command};
use etcd_client::proto::*;
use futures_util::{Stream, StreamExt};
use minipod_component_base::grpc_service;
use prost::Message;
use sha2::{Digest, Sha256};
use std::hash::{BuildHasher, RandomState};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Instant;
use tonic::{Request, Response, Status, Streaming};

type RpcResult<T> = Result<Response<T>, Status>;
type RpcStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// Extracts the lease id and TTL from a lease command's response.
fn lease_numbers(body: &[u8]) -> (i64, i64) {
    // LeaseGrantResponse and LeaseKeepAliveResponse have these two fields in common.
    PbLeaseGrantResponse::decode(body).map(|response| (response.id, response.ttl)).unwrap_or_default()
}

impl<R: Replicator> EtcdApi<R> {
    async fn propose_numbers(
        &self,
        kind: CommandKind,
        numbers: impl IntoIterator<Item = i64>,
    ) -> Result<(i64, bytes::Bytes), Status> {
        let outcome = self.propose(number_command(kind, numbers)).await?;
        Ok((outcome.revision, outcome.result?))
    }

    async fn renew(&self, id: i64) -> Result<PbLeaseKeepAliveResponse, Status> {
        let (revision, body) = self.propose_numbers(CommandKind::LeaseRenew, [id]).await?;
        self.observe_lease(id);
        let (_, ttl) = lease_numbers(&body);
        Ok(PbLeaseKeepAliveResponse { header: Some(self.header(revision)), id, ttl })
    }

    fn revision(&self) -> i64 {
        self.shared.read().revision()
    }
}

/// A random lease id. It is always positive.
fn random_id() -> i64 {
    // The standard library seeds `RandomState` from the system's randomness. That is random enough: etcd's own lease
    // ids are no less predictable.
    (RandomState::new().hash_one(Instant::now()) & i64::MAX as u64).max(1) as i64
}

/// `etcdserverpb.Lease`. It holds an `Arc`, because its streams outlive the call that starts them.
#[derive(Debug)]
pub struct LeaseService<R>(pub Arc<EtcdApi<R>>);

type LeaseKeepAliveStream = RpcStream<PbLeaseKeepAliveResponse>;

grpc_service! {
    impl[R: Replicator] PbLeaseService for LeaseService<R> {
        type LeaseKeepAliveStream;
        fn lease_grant(PbLeaseGrantRequest) -> PbLeaseGrantResponse;
        fn lease_revoke(PbLeaseRevokeRequest) -> PbLeaseRevokeResponse;
        fn lease_keep_alive(Streaming<PbLeaseKeepAliveRequest>) -> LeaseKeepAliveStream;
        fn lease_time_to_live(PbLeaseTimeToLiveRequest) -> PbLeaseTimeToLiveResponse;
        fn lease_leases(PbLeaseLeasesRequest) -> PbLeaseLeasesResponse;
    }
}

impl<R: Replicator> LeaseService<R> {
    async fn lease_grant(&self, request: Request<PbLeaseGrantRequest>) -> RpcResult<PbLeaseGrantResponse> {
        self.0.admit(request.metadata())?;
        self.0.check_quota(0).await?;
        let PbLeaseGrantRequest { ttl, id } = request.into_inner();
        let id = if id == 0 { random_id() } else { id };
        let (revision, body) = self.0.propose_numbers(CommandKind::LeaseGrant, [id, ttl]).await?;
        self.0.observe_lease(id);
        let (id, ttl) = lease_numbers(&body);
        Ok(Response::new(PbLeaseGrantResponse { header: Some(self.0.header(revision)), id, ttl, error: String::new() }))
    }

    async fn lease_revoke(&self, request: Request<PbLeaseRevokeRequest>) -> RpcResult<PbLeaseRevokeResponse> {
        self.0.admit(request.metadata())?;
        let (revision, _) = self.0.propose_numbers(CommandKind::LeaseRevoke, [request.into_inner().id]).await?;
        Ok(Response::new(PbLeaseRevokeResponse { header: Some(self.0.header(revision)) }))
    }

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<PbLeaseKeepAliveRequest>>,
    ) -> RpcResult<LeaseKeepAliveStream> {
        self.0.admit(request.metadata())?;
        let api = Arc::clone(&self.0);

        // Renew one lease at a time, so that the responses come in the order of the requests.
        let responses = request.into_inner().then(move |request| {
            let api = Arc::clone(&api);
            async move { api.renew(request?.id).await }
        });

        // If the server stops, close the stream with an error. After the client's last request, close it normally.
        let api = Arc::clone(&self.0);
        let stopping = self.0.stopping();
        let last = futures_util::stream::once(std::future::ready(()))
            .filter_map(move |()| std::future::ready(api.is_stopping().then(|| Err(EtcdError::Stopped.into()))));
        Ok(Response::new(Box::pin(responses.take_until(stopping).chain(last))))
    }

    async fn lease_time_to_live(
        &self,
        request: Request<PbLeaseTimeToLiveRequest>,
    ) -> RpcResult<PbLeaseTimeToLiveResponse> {
        self.0.admit(request.metadata())?;
        let PbLeaseTimeToLiveRequest { id, keys } = request.into_inner();
        self.0.catch_up().await?;
        self.0.observe_lease(id);
        let clock = self.0.clock();
        let store = self.0.shared.read();
        let header = Some(self.0.header(store.revision()));
        let Some(lease) = store.leases.get(id) else {
            return Ok(Response::new(PbLeaseTimeToLiveResponse { header, id, ttl: -1, ..Default::default() }));
        };

        let ttl = clock.remaining_s(id, lease, Instant::now()).unwrap_or(lease.ttl);
        let keys = if keys { lease.keys.iter().map(|key| key.to_vec()).collect() } else { Vec::new() };
        Ok(Response::new(PbLeaseTimeToLiveResponse { header, id, ttl, granted_ttl: lease.ttl, keys }))
    }

    async fn lease_leases(&self, request: Request<PbLeaseLeasesRequest>) -> RpcResult<PbLeaseLeasesResponse> {
        self.0.admit(request.metadata())?;
        self.0.catch_up().await?;
        let store = self.0.shared.read();
        let leases = store.leases.iter().map(|(id, _)| PbLeaseStatus { id }).collect();
        Ok(Response::new(PbLeaseLeasesResponse { header: Some(self.0.header(store.revision())), leases }))
    }
}

fn pb_members(members: Vec<Member>) -> Vec<PbMember> {
    members.into_iter().map(pb_member).collect()
}

fn pb_member(member: Member) -> PbMember {
    let Member { id, name, peer_urls, client_urls, is_learner } = member;
    PbMember { id, name, peer_ur_ls: peer_urls, client_ur_ls: client_urls, is_learner }
}

fn member_status(error: MemberError) -> Status {
    match error {
        MemberError::Rejected(refused) => refused.into(),
        MemberError::Propose(error) => EtcdError::from(error).into(),
    }
}

/// Checks a member's addresses: `http` or `https`, a host, a port, no path.
fn check_urls(urls: &[String]) -> Result<(), Status> {
    let is_good = |url: &String| {
        let rest = url.strip_prefix("http://").or_else(|| url.strip_prefix("https://"));
        let address = rest.and_then(|rest| rest.strip_suffix('/').unwrap_or(rest).rsplit_once(':'));
        address.is_some_and(|(host, port)| !host.is_empty() && !host.contains('/') && port.parse::<u16>().is_ok())
    };
    if !urls.is_empty() && urls.iter().all(is_good) { Ok(()) } else { Err(EtcdError::MemberBadUrls.into()) }
}

impl<R: Replicator> EtcdApi<R> {
    async fn change_members(
        &self,
        change: MemberChange,
    ) -> Result<(PbResponseHeader, Vec<PbMember>, Option<u64>), Status> {
        let (members, added) = self.replicator.change_members(change).await.map_err(member_status)?;
        Ok((self.header(self.revision()), pb_members(members), added))
    }
}

grpc_service! {
    impl[R: Replicator] PbClusterService for EtcdApi<R> {
        fn member_add(PbMemberAddRequest) -> PbMemberAddResponse;
        fn member_remove(PbMemberRemoveRequest) -> PbMemberRemoveResponse;
        fn member_update(PbMemberUpdateRequest) -> PbMemberUpdateResponse;
        fn member_list(PbMemberListRequest) -> PbMemberListResponse;
        fn member_promote(PbMemberPromoteRequest) -> PbMemberPromoteResponse;
    }
}

impl<R: Replicator> EtcdApi<R> {
    async fn member_add(&self, request: Request<PbMemberAddRequest>) -> RpcResult<PbMemberAddResponse> {
        self.admit(request.metadata())?;
        let PbMemberAddRequest { peer_ur_ls: peer_urls, is_learner } = request.into_inner();
        check_urls(&peer_urls)?;
        let (header, members, added) = self.change_members(MemberChange::Add { peer_urls, is_learner }).await?;
        let member = members.iter().find(|member| Some(member.id) == added).cloned();
        Ok(Response::new(PbMemberAddResponse { header: Some(header), member, members }))
    }

    async fn member_remove(&self, request: Request<PbMemberRemoveRequest>) -> RpcResult<PbMemberRemoveResponse> {
        self.admit(request.metadata())?;
        let change = MemberChange::Remove { id: request.into_inner().id };
        let (header, members, _) = self.change_members(change).await?;
        Ok(Response::new(PbMemberRemoveResponse { header: Some(header), members }))
    }

    async fn member_update(&self, request: Request<PbMemberUpdateRequest>) -> RpcResult<PbMemberUpdateResponse> {
        self.admit(request.metadata())?;
        let PbMemberUpdateRequest { id, peer_ur_ls: peer_urls } = request.into_inner();
        check_urls(&peer_urls)?;
        let (header, members, _) = self.change_members(MemberChange::Update { id, peer_urls }).await?;
        Ok(Response::new(PbMemberUpdateResponse { header: Some(header), members }))
    }

    async fn member_list(&self, request: Request<PbMemberListRequest>) -> RpcResult<PbMemberListResponse> {
        self.check_leader(request.metadata())?;
        if request.get_ref().linearizable {
            self.admit(request.metadata())?;
            self.catch_up().await?;
        }
        let members = pb_members(self.replicator.members());
        Ok(Response::new(PbMemberListResponse { header: Some(self.header(self.revision())), members }))
    }

    async fn member_promote(&self, request: Request<PbMemberPromoteRequest>) -> RpcResult<PbMemberPromoteResponse> {
        self.admit(request.metadata())?;
        let change = MemberChange::Promote { id: request.into_inner().id };
        let (header, members, _) = self.change_members(change).await?;
        Ok(Response::new(PbMemberPromoteResponse { header: Some(header), members }))
    }
}

/// Runs slow work on a separate thread, so that it does not block other calls.
async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Status> {
    // This fails only if the runtime shuts down or `work` panics.
    tokio::task::spawn_blocking(work).await.map_err(|_| EtcdError::Stopped.into())
}

type SnapshotStream = RpcStream<PbSnapshotResponse>;

grpc_service! {
    impl[R: Replicator] PbMaintenanceService for EtcdApi<R> {
        type SnapshotStream;
        fn alarm(PbAlarmRequest) -> PbAlarmResponse;
        fn status(PbStatusRequest) -> PbStatusResponse;
        fn defragment(PbDefragmentRequest) -> PbDefragmentResponse;
        fn hash(PbHashRequest) -> PbHashResponse;
        fn hash_kv(PbHashKvRequest) -> PbHashKvResponse;
        fn snapshot(PbSnapshotRequest) -> SnapshotStream;
        fn move_leader(PbMoveLeaderRequest) -> PbMoveLeaderResponse;
        fn downgrade(PbDowngradeRequest) -> PbDowngradeResponse;
    }
}

impl<R: Replicator> EtcdApi<R> {
    async fn alarm(&self, request: Request<PbAlarmRequest>) -> RpcResult<PbAlarmResponse> {
        self.admit(request.metadata())?;
        let PbAlarmRequest { action, member_id, alarm } = request.into_inner();
        if !(0..=2).contains(&action) || !(0..=2).contains(&alarm) {
            return Err(Status::invalid_argument(format!("alarm action {action}, alarm {alarm}: both are 0, 1 or 2")));
        }

        if action == 0 {
            let store = self.shared.read();
            let all = store.alarms().filter(|(_, kind)| alarm == 0 || *kind == alarm);
            let alarms = all.map(|(member_id, alarm)| PbAlarmMember { member_id, alarm }).collect();
            return Ok(Response::new(PbAlarmResponse { header: Some(self.header(store.revision())), alarms }));
        }

        let numbers = [i64::from(action == 1), member_id as i64, i64::from(alarm)];
        let (revision, body) = self.propose_numbers(CommandKind::Alarm, numbers).await?;
        let mut response = PbAlarmResponse::decode(body).unwrap_or_default();
        response.header = Some(self.header(revision));
        Ok(Response::new(response))
    }

    async fn status(&self, request: Request<PbStatusRequest>) -> RpcResult<PbStatusResponse> {
        self.check_leader(request.metadata())?;
        let status = self.replicator.status();
        let (bytes, revision, alarms) = {
            let store = self.shared.read();
            let name = |(member, kind): (u64, i32)| {
                format!("memberID:{member} alarm:{} ", if kind == 1 { "NOSPACE" } else { "CORRUPT" })
            };
            (store.bytes() as i64, store.revision(), store.alarms().map(name).collect::<Vec<_>>())
        };
        let mut errors = alarms;
        if let Some(failure) = self.replicator.disk_failure() {
            errors.push(failure.to_owned());
        } else if status.leader_id == 0 {
            errors.push(EtcdError::NoLeader.to_string());
        }

        Ok(Response::new(PbStatusResponse {
            header: Some(self.header(revision)),
            version: VERSION.to_owned(),
            // The quota applies to the keys and values in memory, so both `db_size` fields report their size. The
            // on-disk size is available as a metric.
            db_size: bytes,
            leader: status.leader_id,
            raft_index: status.commit_index,
            raft_term: status.term,
            raft_applied_index: status.applied_index,
            errors,
            db_size_in_use: bytes,
            is_learner: status.is_learner,
            db_size_quota: self.config.quota_bytes as i64,
            ..Default::default()
        }))
    }

    /// Rewrites this member's files, so that compacted values are also erased from the disk. Unlike in etcd, this is
    /// not needed to get below the quota, because the quota counts only the state in memory.
    async fn defragment(&self, request: Request<PbDefragmentRequest>) -> RpcResult<PbDefragmentResponse> {
        self.check_leader(request.metadata())?;
        self.wait_for_sweep().await?;
        self.replicator.rewrite_files(no_op_command()).await.map_err(EtcdError::from)?;
        Ok(Response::new(PbDefragmentResponse { header: Some(self.header(self.revision())) }))
    }

    async fn hash(&self, request: Request<PbHashRequest>) -> RpcResult<PbHashResponse> {
        self.check_leader(request.metadata())?;
        let hashing = self.shared.read().prepare_hash(0)?;
        let (hash, revision) = run_blocking(move || hashing.finish()).await?;
        Ok(Response::new(PbHashResponse { header: Some(self.header(revision)), hash }))
    }

    async fn hash_kv(&self, request: Request<PbHashKvRequest>) -> RpcResult<PbHashKvResponse> {
        self.check_leader(request.metadata())?;
        let (hashing, compact_revision, revision) = {
            let store = self.shared.read();
            (store.prepare_hash(request.into_inner().revision)?, store.compacted(), store.revision())
        };

        let (hash, hash_revision) = run_blocking(move || hashing.finish()).await?;
        Ok(Response::new(PbHashKvResponse {
            header: Some(self.header(revision)),
            hash,
            compact_revision,
            hash_revision,
        }))
    }

    async fn snapshot(&self, request: Request<PbSnapshotRequest>) -> RpcResult<SnapshotStream> {
        self.check_leader(request.metadata())?;
        let (exporting, revision) = {
            let store = self.shared.read();
            (store.prepare_export(), store.revision())
        };

        let chunks = run_blocking(move || exporting.start()).await?;
        let header = self.header(revision);
        let mut hasher = Sha256::new();
        let mut remaining_bytes = chunks.bytes();

        // The last chunk is the digest of the whole file, as etcd's clients expect.
        let responses = chunks.map(Some).chain([None]).map(move |chunk| {
            let blob = match chunk {
                Some(chunk) => {
                    hasher.update(&chunk);
                    remaining_bytes = remaining_bytes.saturating_sub(chunk.len() as u64);
                    chunk.into()
                }
                None => std::mem::take(&mut hasher).finalize().to_vec(),
            };
            Ok(PbSnapshotResponse { header: Some(header), remaining_bytes, blob, version: VERSION.to_owned() })
        });
        Ok(Response::new(Box::pin(tokio_stream::iter(responses))))
    }

    async fn move_leader(&self, request: Request<PbMoveLeaderRequest>) -> RpcResult<PbMoveLeaderResponse> {
        self.admit(request.metadata())?;
        let status = self.replicator.status();
        if status.leader_id != status.member_id {
            return Err(EtcdError::NotLeader.into());
        }
        let target = request.into_inner().target_id;
        self.replicator.transfer_leadership(target).await.map_err(member_status)?;
        Ok(Response::new(PbMoveLeaderResponse { header: Some(self.header(self.revision())) }))
    }

    async fn downgrade(&self, _: Request<PbDowngradeRequest>) -> RpcResult<PbDowngradeResponse> {
        Err(Status::unimplemented("there is no older version to roll back to"))
    }
}
