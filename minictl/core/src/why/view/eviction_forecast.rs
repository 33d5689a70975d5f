//! Predicts for `minictl why` whether and when a pod will be evicted or moved to another node. That can happen if its
//! node has a NoExecute taint, shuts down, or is unreachable. A movable pod's *lease* is how long it may keep running
//! without contact to an API server.

use minipod_proto::node_loss::{self, MOVE_AFTER_GRACE, Stays};
use minipod_proto::v1::{Node, Pod, Taint, Time};
use minipod_proto::{Kind, Resource, claims, unwritable};

/// The prediction as lines of text; empty if nothing will happen. `all` has all nodes of the cluster, because pods move
/// only while at least half of the nodes are reachable. `all` is empty if the caller does not know the nodes.
pub fn forecast(pod: &Pod, node: &Node, all: &[Node], now: Time) -> String {
    let eviction = node_loss::eviction(pod, node)
        .map(|(taint, due)| format!("the taint {}:NoExecute of its node ends the pod {}", taint.key, when(due, now)));
    let loss = node_loss::unreachable(node).map(|taint| after_loss(pod, (node, taint), all, now));
    let loss = loss.or_else(|| node_loss::is_shut_down(node).then(|| at_shutdown(pod, node, now)));
    let loss = loss.or_else(|| after_disk_failure(pod, node));
    eviction.into_iter().chain(loss).map(|line| line + "\n").collect()
}

/// Whether the pod is movable only because its PVCs fail over to replicas on another node (standby copies).
pub fn waits_for_promotion(pod: &Pod) -> bool {
    let has_shared_claims = pod.spec().additions.as_ref().is_some_and(|additions| additions.shared_claims);
    node_loss::is_movable(pod) && !claims::of_pod(pod).is_empty() && !has_shared_claims
}

fn at_shutdown(pod: &Pod, node: &Node, now: Time) -> String {
    match node_loss::leaves_at_shutdown(pod, node, now) {
        _ if pod.is_terminating() => "the pod is removed when its node reports its end".to_owned(),
        Ok(true) => "the pod is made anew for another node when its containers have surely ended".to_owned(),
        Ok(false) => "the pod waits for its node as long as it tolerates node.kubernetes.io/unreachable".to_owned(),
        Err(why) => waits(pod, node, why),
    }
}

fn after_disk_failure(pod: &Pod, node: &Node) -> Option<String> {
    let taint = unwritable::as_unreachable(node)?;
    let is_movable = node_loss::is_movable(pod);
    let is_replaced = node_loss::replacer(pod).is_some() && node_loss::replaced_at(pod, &taint).is_ok();

    Some(match node_loss::leaves_at(pod, node, &taint) {
        Err(Stays::Ended) => return None,
        Ok(_) => "the pod ends with its lease, and is then made anew for another node".to_owned(),
        Err(why) if is_movable => waits(pod, node, why),
        Err(_) if is_replaced => {
            "no container starts on that node: the pod is replaced when it is not ready".to_owned()
        }
        Err(_) => "no container starts on that node: the pod stays until you drain the node".to_owned(),
    })
}

fn waits(pod: &Pod, node: &Node, why: Stays) -> String {
    if why == Stays::HasClaim && waits_for_promotion(pod) {
        return "the pod ends with its lease. It waits for its node, or for the promotion of its standby copies"
            .to_owned();
    }
    format!("the pod waits for its node, or for minictl node remove {}: {}", node.name(), text(why))
}

fn after_loss(pod: &Pod, (node, taint): (&Node, &Taint), all: &[Node], now: Time) -> String {
    let replacer = node_loss::replacer(pod).filter(|_| !node_loss::is_movable(pod));
    let toleration_end =
        match replacer.map_or_else(|| node_loss::leaves_at(pod, node, taint), |_| node_loss::replaced_at(pod, taint)) {
            Ok(due) => due,
            Err(why) => return waits(pod, node, why),
        };

    let what = if pod.is_terminating() { "removed" } else { "made anew for another node" };
    let reachable = all.iter().filter(|node| node_loss::unreachable(node).is_none()).count();
    if !node_loss::are_enough_heard(reachable, all.len()) {
        return format!(
            "the pod is not {what} while fewer than half of the nodes are heard ({reachable} of {})",
            all.len()
        );
    }

    let lease_end = taint.time_added.unwrap_or(now).plus_seconds(MOVE_AFTER_GRACE.as_secs().try_into().unwrap_or(0));
    let due = std::cmp::max_by_key(toleration_end, lease_end, Time::unix_ms);
    let condition = match replacer {
        Some((Kind::Job, _)) => "; a Job with podReplacementPolicy: Failed waits for the node instead".to_owned(),
        Some(_) if writes_host_path(pod) => {
            "; with one replica and an unshared host path, the next pod waits for this node".to_owned()
        }
        Some((kind, owner)) => format!("; its {kind} {} must exist for that", owner.name),
        None => "; its containers end before that".to_owned(),
    };
    format!("the pod is {what} {}, unless its node is heard again{condition}", when(due, now))
}

fn writes_host_path(pod: &Pod) -> bool {
    use minipod_volume_binding::writers::{Storage, written_by};

    written_by(pod).any(|(_, storage)| matches!(storage, Storage::HostPath(_)))
}

fn text(why: Stays) -> &'static str {
    match why {
        Stays::Ended => "it has ended",
        Stays::HasClaim => {
            "the data of its PVC is there, or attached there. A directory's PVC is Lost once the node is \
             deleted"
        }
        Stays::NotAsked => "it was created without the annotation minipod.dev/on-node-loss: Move",
        Stays::NoDeadline => "no agent has registered that node, so it may run there without a deadline",
        Stays::Tolerates => "it tolerates node.kubernetes.io/unreachable without tolerationSeconds",
    }
}

fn when(due: Time, now: Time) -> String {
    match due.seconds.saturating_sub(now.seconds) {
        ..=0 => "soon".to_owned(),
        seconds => format!("in about {seconds} s"),
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::Toleration;

    use super::*;

    #[test]
    fn the_time_of_a_move_is_the_later_of_lease_and_toleration() {
        let time = |seconds| Time::from_unix(seconds, 0);
        let mut node = Node::default();
        node.status_mut().levels = Some(Default::default());
        node_loss::set_unreachable(&mut node, time(100));
        for (toleration_seconds, now, want) in [
            (Some(0), 102, "another node in about 10 s,"),
            (Some(60), 102, "another node in about 58 s,"),
            (Some(0), 113, "another node soon,"),
            (None, 102, "waits for its node"),
        ] {
            let mut pod = Pod::default();
            pod.status_mut().set_condition(node_loss::MOVABLE, "True", "", "", time(0));
            pod.spec_mut().tolerations.push(Toleration {
                operator: "Exists".into(),
                toleration_seconds,
                ..Toleration::default()
            });

            let said = forecast(&pod, &node, &[], time(now));
            assert!(said.contains(want), "{said}");
            assert_eq!(forecast(&pod, &Node::default(), &[], time(now)), "");
        }
    }
}
