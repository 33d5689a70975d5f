//! The small jobs: ends holds that nobody needs, deletes spare copies and finished objects, and creates the moves that
//! the cluster makes by itself.

use std::time::Duration;

use minipod_apiserver_storage::{error::ApiError, keys};
use minipod_apiserver_tunnels::Tunnels;
use minipod_apiserver_write::{
    events::PendingEvent,
    registry::{Registry, Verdict},
    request::{Operation, WriteRequest},
};
use minipod_controllers::View;
use minipod_proto::{
    Kind, Resource,
    claim_data::{Role, Spare},
    claim_work::{CopyName, Work},
    data_kinds::{self, MoveSpec, VolumeMove},
    node_loss, scheduling,
    v1::{ObjectMeta, PersistentVolumeClaim as Claim},
};

use crate::{
    Cluster,
    agent::{Agent, sealed_path},
    decide::{
        agenda::{is_heard, tidy_at_ms},
        group::{Group, has_standby},
        proof::{Proof, check_loss, proof},
        record::{may_be_last, needs_retiring},
        target::Search,
    },
    setback::{Attempt, Setback},
};

/// Pause between two looks at a claim that waits for a pod, a lease or another job.
const LOOK_PAUSE: Duration = Duration::from_millis(250);
/// Pause between two looks at a claim on a cordoned node, or at one that cannot fail over.
const SLOW_PAUSE: Duration = Duration::from_secs(1);

/// The reason of the event about a promotion.
pub(crate) const PROMOTED: &str = "Promoted";

/// Writes the event about each loss, and only then removes the loss from the claim's record.
pub(crate) async fn tell_losses(cluster: &Cluster, claim: &Claim) -> Attempt<()> {
    let losses = claim.data().untold_losses;
    for message in &losses {
        let what = ("Warning", PROMOTED, message.clone());
        cluster
            .chain
            .store_event(&PendingEvent::of_controlled(Kind::PersistentVolumeClaim, claim.meta(), what))
            .await?;
    }
    let forget = |_, claim: &mut Claim| {
        claim.change_data(|data| data.untold_losses.retain(|message| !losses.contains(message)));
        Ok(())
    };
    cluster.change_claims(std::slice::from_ref(claim), &[], forget).await
}

pub(crate) async fn delete(cluster: &Cluster, kind: Kind, meta: &ObjectMeta) -> Attempt<()> {
    let entry = cluster.cache().get(kind, &keys::object_key(kind, &meta.namespace, &meta.name)?);
    if let Some(entry) = entry.filter(|entry| *entry.outline.uid == *meta.uid) {
        cluster.chain.delete_entry(WriteRequest::by_server(Operation::Delete, kind), entry).await?;
    }
    Ok(cluster.registry().catch_up().await?)
}

/// Returns the pause until the next try.
pub(crate) async fn tidy(cluster: &Cluster, seen: &Claim) -> Attempt<Duration> {
    let Some(_turn) = cluster.try_turn(vec![seen.uid().to_owned()]) else { return Ok(LOOK_PAUSE) };
    cluster.registry().catch_up().await?;
    let claim = cluster.claim(seen.namespace(), seen.name())?;
    let data = claim.data();
    let own = std::slice::from_ref(&claim);
    if let Some(hold) = data.hold {
        // Ending a hold is always safe: the transaction that changes the claim's directory needs it.
        let release = |_, claim: &mut Claim| {
            claim.change_data(|data| drop(data.hold.take_if(|present| *present == hold)));
            Ok(())
        };
        return cluster.change_claims(own, &[], release).await.map(|()| Duration::ZERO);
    }
    let mut outcome = Ok(Duration::ZERO);
    for spare in &data.spares {
        if tidy_at_ms(cluster.cache(), spare, true).is_none_or(|due_ms| due_ms > cluster.now_ms()) {
            continue;
        }
        match next_state(cluster, &claim, spare).await {
            Ok(next) => {
                let record = |_, claim: &mut Claim| {
                    claim.change_data(|data| {
                        let Some(at) = data.spares.iter().position(|it| it.is_same_copy(spare)) else { return };
                        match &next {
                            Some(path) => data.spares[at].path.clone_from(path),
                            None => drop(data.spares.remove(at)),
                        }
                    });
                    Ok(())
                };
                cluster.change_claims(own, &[], record).await?;
            }
            Err(setback) => outcome = Err(setback),
        }
    }
    outcome
}

/// Retires or deletes a spare copy. Returns its new path, or `None` if it is gone.
async fn next_state(cluster: &Cluster, claim: &Claim, spare: &Spare) -> Attempt<Option<String>> {
    let tunnels = &cluster.tunnels;
    let present = CopyName::of(claim);
    let copy = present.at(spare.epoch);
    if !cluster.cache().has(Kind::Node, &spare.node) {
        return Ok(None);
    }
    if needs_retiring(spare) {
        return match Agent::ask(tunnels, &spare.node, &Work::Retire { claim: copy }).await {
            Ok(report) => sealed_path(report, &spare.node).map(Some),
            // The node does not have the copy.
            Err(Setback::Fail(_)) => Ok(None),
            Err(setback) => Err(setback),
        };
    }
    if may_be_last(spare) {
        let found =
            Agent::inspect(tunnels, claim.node().unwrap_or_default(), std::slice::from_ref(&present), 0).await?;
        if found.claims.iter().any(|it| !it.exists) {
            return Err(Setback::Wait("the claim's own directory is gone".to_owned()));
        }
    }
    let work = Work::Remove { claim: copy, role: spare.role, present_epoch: Some(present.epoch) };
    Agent::ask(tunnels, &spare.node, &work).await.map(|_| None)
}

/// Lets the nodes delete the further copies of a deleted claim. A node that is silent keeps its copies. If the claim's
/// data is retained, so are the copies that were set aside, and all copies if the claim is lost.
///
/// # Errors
/// When a node that is heard has not deleted a copy.
pub async fn remove_spares_of_deleted(
    registry: &Registry,
    tunnels: &Tunnels,
    claim: &Claim,
    is_retained: bool,
) -> Result<(), ApiError> {
    let data = claim.data();
    let standby =
        data.standby.map(|it| Spare { node: it.node, epoch: data.epoch, role: Role::Standby, ..Spare::default() });
    let stays = |spare: &Spare| is_retained && (spare.role == Role::SetAside || claim.is_lost());
    for spare in data.spares.into_iter().chain(standby).filter(|it| !stays(it) && is_heard(&*registry.cache, &it.node))
    {
        let work = Work::Remove { claim: CopyName::of(claim).at(spare.epoch), role: spare.role, present_epoch: None };
        Agent::ask(tunnels, &spare.node, &work).await.map_err(|it| ApiError::Unavailable(it.message().to_owned()))?;
    }
    Ok(())
}

/// Creates the promotion of a claim whose node or directory is lost. Returns the pause until the next look.
pub(crate) async fn fail_over(cluster: &Cluster, claim: &Claim) -> Attempt<Duration> {
    let group = Group::around(cluster.cache(), claim, has_standby);
    let state = cluster.node_state(claim.node().unwrap_or_default());
    let data = claim.data();
    let Some((policy, copy)) = data.standby_policy().zip(data.standby) else { return Ok(SLOW_PAUSE) };
    let is_first = group.claims.first().is_some_and(|first| first.uid() == claim.uid());
    if !is_first || !group.claims.iter().all(|it| it.data().fails_over()) || has_running_move(cluster, &group) {
        return Ok(SLOW_PAUSE);
    }
    match proof(state.node.as_ref(), state.has_lease_ended, &group) {
        Proof::Ended => {}
        Proof::FromAgent if claim.is_lost() => {}
        Proof::AfterLease => return Ok(LOOK_PAUSE),
        Proof::FromAgent | Proof::Missing => return Ok(SLOW_PAUSE),
    }
    let nodes = cluster.cache().all(Kind::Node);
    let heard = nodes.iter().filter(|node| is_heard(cluster.cache(), &node.key)).count();
    let now = cluster.registry().now();
    let refusal = if !node_loss::are_enough_heard(heard, nodes.len()) {
        Some(format!("no automatic failover: only {heard} of {} nodes are heard", nodes.len()))
    } else if !is_heard(cluster.cache(), &copy.node) {
        Some(format!("no automatic failover: node {}, which has the copy, is not heard", copy.node))
    } else {
        check_loss(policy, &copy, state.node.as_ref(), now, cluster.node_grace).err()
    };
    let Some(refusal) = refusal else {
        let name = format!("failover-{}-{}", claim.uid(), copy.snapshot);
        return create_move(cluster, claim, name, data_kinds::FAILOVER).await.map(|()| SLOW_PAUSE);
    };
    // The age in the text grows, so only the first refusal is recorded.
    if !data.standby_problem.starts_with("no automatic failover") {
        cluster.warn(Kind::PersistentVolumeClaim, claim.meta(), "FailoverHeld", refusal.clone());
        let note = |object: &minipod_proto::v1::Object| {
            let mut next = object.as_claim().cloned().unwrap_or_default();
            next.change_data(|data| data.standby_problem.clone_from(&refusal));
            Ok(if next.copy_id() == claim.copy_id() { Verdict::put(next) } else { Verdict::Keep })
        };
        cluster.registry().modify(Kind::PersistentVolumeClaim, &claim.key(), note).await?;
    }
    Ok(SLOW_PAUSE)
}

/// Creates the move of a claim on a cordoned node, if all its pods have left and one waits for it.
pub(crate) async fn follow_drain(cluster: &Cluster, claim: &Claim) -> Attempt<Duration> {
    let group = Group::around(cluster.cache(), claim, |_| true);
    let waits = group.pods.iter().any(|pod| !scheduling::tolerates_unschedulable(&pod.spec().tolerations));
    let all_may_move = group.claims.iter().all(|it| it.data().policy.is_some_and(|policy| policy.move_on_drain));
    let is_first = group.claims.first().is_some_and(|first| first.uid() == claim.uid());
    if !waits || !all_may_move || !is_first || group.bound_pods().next().is_some() || has_running_move(cluster, &group)
    {
        return Ok(SLOW_PAUSE);
    }
    let except = claim.node().unwrap_or_default();
    let ranking =
        Search { view: cluster.cache(), group: &group, ledger_of: &|_| None, wanted: "", except, preferred: &[] }
            .rank();
    if !ranking.nodes.is_empty() {
        create_move(cluster, claim, format!("drain-{}", claim.copy_id()), data_kinds::DRAIN).await?;
    }
    Ok(SLOW_PAUSE)
}

fn has_running_move(cluster: &Cluster, group: &Group) -> bool {
    let names = group.names();
    let moves = View::list(cluster.cache(), Kind::VolumeMove, group.claims.first().map_or("", Resource::namespace));
    let mut moves = moves.iter().filter_map(|object| VolumeMove::read(object));
    moves.any(|it| !it.status.phase.is_finished() && names.contains(&it.spec.claim))
}

async fn create_move(cluster: &Cluster, claim: &Claim, name: String, cause: &str) -> Attempt<()> {
    let labels = [(data_kinds::CAUSE.to_owned(), cause.to_owned())].into();
    let meta = ObjectMeta { namespace: claim.namespace().to_owned(), name, labels, ..ObjectMeta::default() };
    let spec = MoveSpec { claim: claim.name().to_owned(), node: String::new(), promote: cause == data_kinds::FAILOVER };
    if !cluster.cache().has(Kind::VolumeMove, &format!("{}/{}", meta.namespace, meta.name)) {
        cluster.chain.create_if_missing(data_kinds::new_object(Kind::VolumeMove, &meta, &spec)).await?;
    }
    Ok(())
}
