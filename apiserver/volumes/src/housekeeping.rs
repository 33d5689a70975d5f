//! Small volume jobs: releases stale PVC locks (`Hold`), deletes spare (partial or replaced) copies and finished
//! objects, and creates the automatic VolumeMoves for drains and failovers.
//!
//! A failover is the automatic *promotion* of a PVC's standby copy (its replica on a second node) to primary. The PVC's
//! replication state (`DataRecord`, its *record*) identifies each copy by node and *epoch*, a generation number. To
//! *retire* a copy is to rename it so that no pod can mount it.

use std::time::Duration;

use minipod_api_types::ClusterView;
use minipod_apiserver_cache::Cache;
use minipod_apiserver_storage::{error::ApiError, keys};
use minipod_apiserver_tunnels::Tunnels;
use minipod_apiserver_write::{
    events::PendingEvent,
    registry::{Registry, UpdateDecision},
    request::{Operation, WriteRequest},
};
use minipod_clock::Timers;
use minipod_proto::{
    Kind, Resource,
    data_kinds::{self, MoveSpec, VolumeMove},
    deleted_volumes::DeletedVolume,
    node_loss, scheduling, unwritable,
    v1::{ObjectMeta, PersistentVolumeClaim as Claim},
    volume_data::{DataRecord, Role, Spare, StandbyProblem},
    volume_work::Work,
};

use crate::{
    Cluster, RecordedClaim,
    decide::{
        agenda::{can_write, cleanup_at_ms, has_intact_directory, is_reachable},
        deleted,
        fencing::{FencingProof, check_loss, fencing_proof, last_possible_write},
        group::{ClaimGroup, has_standby},
        health::why_unfit_for_failover,
        record::{count_down, is_expired, may_be_only_remaining_copy, needs_retiring, surplus, surplus_of_replaced},
        target::NodeSearch,
    },
    job_error::{JobError, JobErrorKind, JobResult},
    jobs::{
        cluster::{MOVE, PROMOTION, change_lock_names, request_lock_name, uids},
        node_task::{NodeTask, sealed_path},
    },
    standby::idle,
};

/// Poll interval for a PVC that waits for a pod, its node's lease to expire, or another job.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Poll interval for a PVC that is on a cordoned node or cannot fail over.
const SLOW_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Poll interval for a PVC whose move or restore may wait for a long time.
const CHANGE_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The event reason for a promotion.
pub(crate) const PROMOTED: &str = "Promoted";

/// Records an event for each promotion that lost writes, and only then removes that entry from the PVC's record.
pub(crate) async fn report_lost_writes(cluster: &Cluster, claim: &RecordedClaim) -> JobResult<()> {
    let losses = &claim.record().untold_losses;
    for message in losses {
        let what = ("Warning", PROMOTED, message.clone());
        cluster
            .chain
            .store_event(&PendingEvent::of_controlled(Kind::PersistentVolumeClaim, claim.meta(), what))
            .await?;
    }

    let forget = |data: &mut DataRecord| data.untold_losses.retain(|message| !losses.contains(message));
    cluster.change_records(std::slice::from_ref(claim), forget).await
}

pub(crate) async fn delete(cluster: &Cluster, kind: Kind, meta: &ObjectMeta) -> JobResult<()> {
    let entry = cluster.cache().get(kind, &keys::object_key(kind, &meta.namespace, &meta.name)?);
    if let Some(entry) = entry.filter(|entry| *entry.summary.uid == *meta.uid) {
        cluster.chain.delete_entry(WriteRequest::by_server(Operation::Delete, kind), entry).await?;
    }
    Ok(cluster.registry().catch_up().await?)
}

/// Returns the delay until the next attempt.
pub(crate) async fn clean_up(cluster: &Cluster, seen: &RecordedClaim) -> JobResult<Duration> {
    let Some(_guard) = cluster.locks.try_take(vec![seen.uid().to_owned()]) else { return Ok(POLL_INTERVAL) };
    cluster.registry().catch_up().await?;
    let claim = cluster.claim(seen.namespace(), seen.name())?;
    let data = claim.record();
    let own = std::slice::from_ref(&claim);
    if let Some(hold) = &data.hold {
        // Removing a `Hold` is always safe: without it, the transaction that switches the PVC's directory fails.
        cluster.change_records(own, |data| drop(data.hold.take_if(|present| present == hold))).await?;
        return Ok(Duration::ZERO);
    }

    let timers = Timers::now();
    cluster.change_records(own, |data| count_down(data, timers)).await?;
    let change_guard = cluster.locks.try_take(change_lock_names(own));
    let is_intact = has_intact_directory(cluster.cache(), &claim, claim.record());
    let mut outcome = Ok(Duration::ZERO);
    for spare in &data.spares {
        if cleanup_at_ms(cluster.cache(), spare, is_intact, timers).is_none() {
            continue;
        }

        if needs_retiring(spare) && cluster.cache().has(Kind::Node, &spare.node) {
            outcome = retire(cluster, &claim, spare).await.and(outcome);
        } else if !is_expired(spare) {
            continue;
        } else if change_guard.is_some() {
            outcome = remove(cluster, &claim, spare).await.and(outcome);
        } else {
            outcome = outcome.and(Ok(CHANGE_POLL_INTERVAL));
        }
    }

    outcome
}

/// Deletes the [`surplus`] copies of these PVCs. The caller holds their [`change_lock_names`]. An unreachable node
/// keeps its copies until they expire, and gets no new ones.
pub(crate) async fn remove_surplus(cluster: &Cluster, claims: &[RecordedClaim], target: Option<&str>) -> JobResult<()> {
    let _guard = cluster.locks.take(uids(claims)).await;
    for seen in claims {
        let claim = cluster.claim(seen.namespace(), seen.name())?;
        let is_intact = has_intact_directory(cluster.cache(), &claim, claim.record());
        for spare in surplus(claim.record(), target, is_intact) {
            if can_write(cluster.cache(), &spare.node) {
                remove(cluster, &claim, &spare).await.map_err(|error| error.context("delete an older copy"))?;
            }
        }
    }

    Ok(())
}

/// Deletes the replaced copies that a commit has pushed beyond the limit. After a failure, [`clean_up`] does that.
pub(crate) async fn remove_surplus_replaced_copies(cluster: &Cluster, claims: &[RecordedClaim]) {
    for seen in claims {
        let Ok(claim) = cluster.claim(seen.namespace(), seen.name()) else { continue };
        for spare in surplus_of_replaced(claim.record()) {
            let Spare { node, epoch, .. } = &spare;
            let message =
                format!("the PVC has too many replaced copies, so it gives up that of epoch {epoch} on node {node}");
            cluster.normal(Kind::PersistentVolumeClaim, claim.meta(), "CopyDiscarded", message);
            let _ = remove(cluster, &claim, &spare).await;
        }
    }
}

async fn retire(cluster: &Cluster, claim: &RecordedClaim, spare: &Spare) -> JobResult<()> {
    let work = Work::Retire { claim: claim.copy_name().at(spare.epoch) };
    let path = match cluster.while_reachable(&[&spare.node], NodeTask::ask(&cluster.tunnels, &spare.node, &work)).await
    {
        Ok(report) => Some(sealed_path(report, &spare.node)?),
        // The node does not have the copy.
        Err(error) if error.kind == JobErrorKind::Fail => None,
        Err(error) => return Err(error),
    };
    record_path(cluster, claim, spare, path).await
}

async fn remove(cluster: &Cluster, claim: &RecordedClaim, spare: &Spare) -> JobResult<()> {
    if cluster.cache().has(Kind::Node, &spare.node) {
        let present = claim.copy_name();
        if may_be_only_remaining_copy(spare) {
            let node = claim.node().unwrap_or_default();
            let inspection = cluster.inspect(node, std::slice::from_ref(&present), 0).await?;
            if inspection.claims.iter().any(|found| !found.exists) {
                return Err(JobError::wait("the PVC's own directory is gone".to_owned()));
            }
        }

        let namespace_uid = namespace_uid(cluster.cache(), claim.namespace());
        let work = Work::Remove {
            claim: present.at(spare.epoch),
            role: spare.role,
            present_epoch: Some(present.epoch),
            keep: deleted::record_for_spare(claim, spare, &namespace_uid, cluster.registry().now()),
        };
        cluster.while_reachable(&[&spare.node], NodeTask::ask(&cluster.tunnels, &spare.node, &work)).await?;
    }

    record_path(cluster, claim, spare, None).await
}

/// Records a spare copy's path. `None` means that the copy no longer exists.
async fn record_path(cluster: &Cluster, claim: &RecordedClaim, spare: &Spare, path: Option<String>) -> JobResult<()> {
    let record = |data: &mut DataRecord| {
        let Some(at) = data.spares.iter().position(|other| other.is_same_copy(spare)) else { return };
        match &path {
            Some(path) => data.spares[at].path.clone_from(path),
            None => drop(data.spares.remove(at)),
        }
    };
    cluster.change_records(std::slice::from_ref(claim), record).await
}

/// Has the nodes delete the extra copies of a deleted PVC. A node that is unreachable or cannot write keeps its
/// copies. Those with data of their own become deleted volumes, and the standby copy of a lost PVC an orphan. If the
/// PVC's data is retained, so are the copies that a promotion set aside, and all copies if the PVC is lost.
///
/// # Errors
/// When a reachable node fails to delete a copy.
pub(crate) async fn remove_spares_of_deleted(
    registry: &Registry,
    tunnels: &Tunnels,
    claim: &RecordedClaim,
    is_retained: bool,
) -> Result<(), ApiError> {
    let data = claim.record();
    let standby = data.standby.as_ref().map(|copy| Spare {
        node: copy.node.clone(),
        epoch: data.epoch,
        role: Role::Standby,
        ..Spare::default()
    });
    let record = deleted_volume_record(registry, claim);
    let stays = |spare: &Spare| match spare.role {
        Role::SetAside => is_retained,
        Role::Standby => claim.is_lost() && (is_retained || record.is_some()),
        _ => claim.is_lost() && is_retained,
    };
    for spare in
        data.spares.iter().cloned().chain(standby).filter(|it| !stays(it) && can_write(&*registry.cache, &it.node))
    {
        let work = Work::Remove {
            claim: claim.copy_name().at(spare.epoch),
            role: spare.role,
            present_epoch: None,
            keep: record.clone().filter(|_| deleted::has_own_data(claim, &spare)),
        };
        NodeTask::ask(tunnels, &spare.node, &work)
            .await
            .map_err(|it| ApiError::Unavailable(it.message().to_owned()))?;
    }

    Ok(())
}

/// The uid of a namespace. Empty if there is none.
pub(crate) fn namespace_uid(cache: &Cache, namespace: &str) -> String {
    cache.get(Kind::Namespace, namespace).map(|entry| entry.summary.uid.to_string()).unwrap_or_default()
}

/// The record with which a node keeps the data of this deleted PVC. `None` if the data is erased at once.
pub(crate) fn deleted_volume_record(registry: &Registry, claim: &Claim) -> Option<DeletedVolume> {
    deleted::record_for(claim, &namespace_uid(&registry.cache, claim.namespace()), registry.now())
}

/// Requests a promotion for a PVC whose node or directory is lost. Returns the delay until the next check.
pub(crate) async fn fail_over(cluster: &Cluster, claim: &RecordedClaim) -> JobResult<Duration> {
    let group = ClaimGroup::around(cluster.cache(), claim, has_standby).complete()?;
    let state = cluster.node_state(claim.node().unwrap_or_default());
    let data = claim.record();
    let Some((policy, copy)) = data.standby_policy().zip(data.standby.as_ref()) else { return Ok(SLOW_POLL_INTERVAL) };
    let is_first = group.claims.first().is_some_and(|first| first.uid() == claim.uid());
    if !is_first || !group.claims.iter().all(|it| it.record().fails_over()) || is_requested(cluster, &group, PROMOTION)
    {
        return Ok(SLOW_POLL_INTERVAL);
    }

    let has_failed_disk = state
        .node
        .as_ref()
        .is_some_and(|node| group.claims.iter().any(|claim| unwritable::affecting(node, claim).is_some()));
    match fencing_proof(state.node.as_ref(), state.has_lease_ended, &group) {
        FencingProof::Fenced => {}
        FencingProof::FromAgent if claim.is_lost() || (has_failed_disk && data.no_failover.is_empty()) => {}
        FencingProof::AfterLease => return Ok(POLL_INTERVAL),
        FencingProof::FromAgent | FencingProof::Missing => return Ok(SLOW_POLL_INTERVAL),
    }

    let nodes = cluster.cache().all(Kind::Node);
    let heard = nodes.iter().filter(|node| is_reachable(cluster.cache(), &node.key)).count();
    let now = cluster.registry().now();
    let refusal = if !node_loss::are_enough_heard(heard, nodes.len()) {
        Some(format!("no automatic failover: only {heard} of {} nodes are heard", nodes.len()))
    } else if !is_reachable(cluster.cache(), &copy.node) {
        Some(format!("no automatic failover: node {}, which has the copy, is not heard", copy.node))
    } else if !can_write(cluster.cache(), &copy.node) {
        Some(format!("no automatic failover: node {}, which has the copy, cannot write to its disk", copy.node))
    } else if let Some(refusal) = why_unfit_for_failover(&group.claims) {
        Some(refusal)
    } else if let Some(why) = ClaimGroup::moving(cluster.cache(), claim).complete()?.host_path_blocker(&copy.node) {
        Some(format!("no automatic failover: {why}"))
    } else {
        let oldest = idle::oldest_copy(cluster, &group.claims, &copy.node).await?;
        let last_write = state.node.as_ref().and_then(|node| last_possible_write(node, &group));
        check_loss(policy, oldest.as_ref().unwrap_or(copy), state.node.as_ref(), last_write, now, cluster.node_grace)
            .err()
    };
    let Some(refusal) = refusal else {
        let name = format!("failover-{}-{}", claim.uid(), copy.snapshot);
        if !has_running_move(cluster, &group, true) {
            create_move(cluster, claim, name, data_kinds::FAILOVER).await?;
        }
        return Ok(SLOW_POLL_INTERVAL);
    };

    // The age in the message keeps growing, so only the first rejection is recorded.
    if claim.record().standby_problem_kind() != Some(StandbyProblem::FailoverHeld) {
        cluster.warn(Kind::PersistentVolumeClaim, claim.meta(), "FailoverHeld", refusal.clone());
        let note = |object: &minipod_proto::v1::Object| {
            let mut next = object.as_claim().cloned().unwrap_or_default();
            next.change_data(|data| data.set_standby_problem(StandbyProblem::FailoverHeld, &refusal))?;
            Ok(if next.copy_id()? == claim.copy_name().id() { UpdateDecision::put(next) } else { UpdateDecision::Keep })
        };
        cluster.registry().modify_without_admission(Kind::PersistentVolumeClaim, &claim.key(), note).await?;
    }

    Ok(SLOW_POLL_INTERVAL)
}

/// Creates the move for a PVC on a cordoned node, once all its pods have left and one is waiting for it. A
/// scaled-to-zero workload counts as waiting too, because it could not wake there.
pub(crate) async fn follow_drain(cluster: &Cluster, claim: &RecordedClaim) -> JobResult<Duration> {
    let group = ClaimGroup::around(cluster.cache(), claim, |_| true).complete()?;
    let waits = group.pods.iter().any(|pod| !scheduling::tolerates_unschedulable(&pod.spec().tolerations));
    let all_may_move = group.claims.iter().all(|it| it.record().policy.is_some_and(|policy| policy.move_on_drain));
    let is_first = group.claims.first().is_some_and(|first| first.uid() == claim.uid());
    if !waits
        || !all_may_move
        || !is_first
        || group.bound_pods().next().is_some()
        || is_requested(cluster, &group, MOVE)
    {
        return Ok(SLOW_POLL_INTERVAL);
    }

    let except = claim.node().unwrap_or_default();
    let mut ranking =
        NodeSearch { view: cluster.cache(), group: &group, ledger_of: &|_| None, wanted: "", except, preferred: &[] }
            .rank();
    ranking.keep_with_host_paths(&group);
    if !ranking.nodes.is_empty() && !has_running_move(cluster, &group, false) {
        create_move(cluster, claim, format!("drain-{}", claim.copy_name().id()), data_kinds::DRAIN).await?;
    }

    Ok(SLOW_POLL_INTERVAL)
}

/// Whether this server is processing a request of this category for the group. Unlike [`has_running_move`], this
/// decodes no object.
fn is_requested(cluster: &Cluster, group: &ClaimGroup, category: &str) -> bool {
    group
        .claims
        .iter()
        .any(|claim| cluster.locks.is_taken(&request_lock_name(category, claim.namespace(), claim.name())))
}

fn has_running_move(cluster: &Cluster, group: &ClaimGroup, is_promotion: bool) -> bool {
    let names = group.names();
    let moves = ClusterView::list(
        cluster.cache(),
        Kind::VolumeMove,
        group.claims.first().map_or("", |claim| claim.namespace()),
    );
    let mut moves = moves.iter().filter_map(|object| VolumeMove::read(object));
    moves.any(|it| !it.status.phase.is_finished() && it.spec.promote == is_promotion && names.contains(&it.spec.claim))
}

async fn create_move(cluster: &Cluster, claim: &RecordedClaim, name: String, cause: &str) -> JobResult<()> {
    let labels = [(data_kinds::CAUSE.to_owned(), cause.to_owned())].into();
    let meta = ObjectMeta { namespace: claim.namespace().to_owned(), name, labels, ..ObjectMeta::default() };
    let promote = cause == data_kinds::FAILOVER;
    let spec = MoveSpec { claim: claim.name().to_owned(), promote, ..MoveSpec::default() };
    if !cluster.cache().has(Kind::VolumeMove, &format!("{}/{}", meta.namespace, meta.name)) {
        cluster.chain.create_if_missing(data_kinds::new_object(Kind::VolumeMove, &meta, &spec)).await?;
    }
    Ok(())
}
