//! Fencing: decides whether the pods on a PVC's node are known to have stopped. Only then may another node take over
//! the PVC, using its *standby copy* (a replica on that node). Pods with failover enabled run under a *lease*: their
//! node stops them if it cannot renew the lease with an API server.

use std::time::Duration;

use minipod_api_types::ClusterView;
use minipod_decisions::volumes::is_out_of_service;
use minipod_proto::{
    Kind, Resource, claims, node_loss, unwritable,
    v1::{Node, Pod, Time},
    volume_data::{Standby, StandbyPolicy},
};

use super::group::ClaimGroup;
use crate::RecordedClaim;

/// The clocks of two API servers may differ by this much.
const MAX_SKEW_MS: i64 = 10_000;

/// How the API server can know that the pods have stopped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FencingProof {
    /// The node is reachable. Its agent can stop the pods and confirm it.
    FromAgent,
    /// The pods' lease has expired, or an administrator has declared that the machine is off.
    Fenced,
    /// The pods have a lease that expires soon.
    AfterLease,
    /// The pods may keep running indefinitely.
    Missing,
}

/// `node` is `None` if the Node is deleted.
pub fn fencing_proof(node: Option<&Node>, has_lease_ended: bool, group: &ClaimGroup) -> FencingProof {
    let by_lease = if has_lease_ended { FencingProof::Fenced } else { FencingProof::AfterLease };
    let Some(node) = node else { return by_lease };

    // The PVC's replication state also remembers a pod without a lease that has since been force-deleted.
    let is_leased =
        group.claims.iter().map(RecordedClaim::record).all(|data| data.fails_over() && data.no_failover.is_empty());
    let is_leased = is_leased && pod_without_lease(node, group).is_none();

    if node_loss::is_marked_silent(node) {
        return if is_leased || is_out_of_service(node) { by_lease } else { FencingProof::Missing };
    }

    // The lease of a node that cannot write runs out, even if a hanging disk keeps its agent from confirming a stop.
    // Without pods there may be no lease to wait for.
    let has_lease = has_lease_ended || group.bound_pods().next().is_some();
    if unwritable::of_node(node).is_some() && is_leased && has_lease { by_lease } else { FencingProof::FromAgent }
}

/// The reason why the PVCs of a group on `node` must not fail over.
pub fn why_no_failover(view: &dyn ClusterView, node: &Node, group: &ClaimGroup) -> Option<String> {
    if let Some(pod) = pod_without_lease(node, group).map(Resource::name) {
        return Some(format!(
            "pod {pod} runs without a lease, because it has a PVC that does not fail over, or is older"
        ));
    }

    // A scaled-to-zero workload needs no lease. But with its PVCs on two nodes it could never wake.
    group.pods.iter().find_map(|pod| {
        let staying = claims::of_pod(pod).into_iter().find(|name| {
            let stored = view.get(Kind::PersistentVolumeClaim, &format!("{}/{name}", pod.namespace()));
            let claim = stored.as_ref().and_then(|object| object.as_claim());
            claim.is_some_and(|claim| {
                claim.node() == Some(node.name()) && !claim.data().is_ok_and(|data| data.fails_over())
            })
        })?;
        Some(format!("pod {} also has the PVC {staying}, which does not fail over", pod.name()))
    })
}

/// A pod of the group that would keep running if its node were cut off.
fn pod_without_lease<'a>(node: &Node, group: &'a ClaimGroup) -> Option<&'a Pod> {
    group.bound_pods().find(|pod| !node_loss::is_movable(pod) || !node.has_agent())
}

/// The message for [`FencingProof::Missing`].
pub fn why_missing(node: &str) -> String {
    format!(
        "node {node} is unreachable, but its pods may still write to the data: turn the machine off, then delete the \
         node (minictl node remove {node})"
    )
}

/// The time after which none of the group's PVCs can have stored a write, if their disk has failed in that way.
pub fn last_possible_write(node: &Node, group: &ClaimGroup) -> Option<Time> {
    let failed_at =
        |claim: &RecordedClaim| unwritable::of_claim(node, claim).filter(|disk| disk.blocks_all_writes())?.since;
    let times: Option<Vec<Time>> = group.claims.iter().map(failed_at).collect();

    times?.into_iter().max_by_key(Time::unix_ms)
}

/// Checks that a copy is recent enough for automatic promotion. `grace` is the time after which a node counts as
/// unreachable, and `last_write` is the [`last_possible_write`].
pub fn check_loss(
    policy: StandbyPolicy,
    copy: &Standby,
    node: Option<&Node>,
    last_write: Option<Time>,
    now: Time,
    grace: Duration,
) -> Result<(), String> {
    let unreachable_since = node.and_then(node_loss::unreachable).and_then(|taint| taint.time_added);
    let mut noticed_ms = unreachable_since.unwrap_or(now).unix_ms();

    // If both times are in the future, they are from the same wrong clock, and their difference is correct.
    if copy.time_ms() <= now.unix_ms() {
        noticed_ms = noticed_ms.min(now.unix_ms());
    }

    if copy.time_ms() > noticed_ms + MAX_SKEW_MS {
        let time = Time::from_unix_ms(copy.time_ms());
        return Err(format!(
            "no automatic failover: the copy's age is unknown, because a wrong clock has dated it {time}"
        ));
    }

    let last_heard_ms = noticed_ms - unreachable_since.map_or(0, |_| i64::try_from(grace.as_millis()).unwrap_or(0));
    let lost_ms = last_write.map_or(last_heard_ms, |time| time.unix_ms().min(last_heard_ms));
    let age_seconds = (lost_ms - copy.time_ms()) / 1_000;
    if age_seconds > i64::from(policy.max_loss_seconds) {
        return Err(format!(
            "no automatic failover: the copy was {age_seconds} s old when the data was lost, and maxLossSeconds is {}",
            policy.max_loss_seconds
        ));
    }

    Ok(())
}
