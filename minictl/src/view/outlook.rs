//! Says what will happen to a pod whose node is silent or has a NoExecute taint.

use minipod_proto::Resource;
use minipod_proto::node_loss::{self, MOVE_AFTER_GRACE, Stays};
use minipod_proto::v1::{Node, Pod, Taint, Time};

/// The lines for `minictl why`; empty if nothing will happen. `all` has all nodes, or none if they are not known.
#[must_use]
pub fn outlook(pod: &Pod, node: &Node, all: &[Node], now: Time) -> String {
    let eviction = node_loss::eviction(pod, node)
        .map(|(taint, at)| format!("the taint {}:NoExecute of its node ends the pod {}", taint.key, when(at, now)));
    let loss = node_loss::unreachable(node).map(|taint| after_loss(pod, (node, taint), all, now));
    eviction.into_iter().chain(loss).map(|line| line + "\n").collect()
}

fn after_loss(pod: &Pod, (node, taint): (&Node, &Taint), all: &[Node], now: Time) -> String {
    let tolerated = match node_loss::leaves_at(pod, node, taint) {
        Ok(at) => at,
        Err(why) => {
            return format!("the pod waits for its node, or for minictl delete node {}: {}", node.name(), text(why));
        }
    };
    let what = if pod.is_terminating() { "removed" } else { "made anew for another node" };
    let heard = all.iter().filter(|node| node_loss::unreachable(node).is_none()).count();
    if !node_loss::are_enough_heard(heard, all.len()) {
        return format!(
            "the pod is not {what} while fewer than half of the nodes are heard ({heard} of {})",
            all.len()
        );
    }
    let lease_end = taint.time_added.unwrap_or(now).plus_seconds(MOVE_AFTER_GRACE.as_secs().try_into().unwrap_or(0));
    let at = std::cmp::max_by_key(tolerated, lease_end, Time::unix_ms);
    format!("the pod is {what} {}, unless its node is heard again; its containers end before that", when(at, now))
}

fn text(why: Stays) -> &'static str {
    match why {
        Stays::Ended => "it has ended",
        Stays::HasClaim => "the data of its volume claim is there",
        Stays::NotAsked => "it was created without the annotation minipod.dev/on-node-loss: Move",
        Stays::OldPod => "it got the annotation minipod.dev/on-node-loss from an older API server, without effect",
        Stays::NoDeadline => "an older agent or supervisor may run it there without a deadline",
        Stays::Tolerates => "it tolerates node.kubernetes.io/unreachable without tolerationSeconds",
    }
}

fn when(at: Time, now: Time) -> String {
    match at.seconds.saturating_sub(now.seconds) {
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
        let at = |seconds| Time::from_unix(seconds, 0);
        let mut node = Node::default();
        node.status_mut().declared_features.push(node_loss::DEADLINES.into());
        node_loss::set_unreachable(&mut node, at(100));
        for (toleration_seconds, now, want) in [
            (Some(0), 102, "another node in about 10 s,"),
            (Some(60), 102, "another node in about 58 s,"),
            (Some(0), 113, "another node soon,"),
            (None, 102, "waits for its node"),
        ] {
            let mut pod = Pod::default();
            pod.status_mut().set_condition(node_loss::MOVABLE, "True", "", "", at(0));
            pod.spec_mut().tolerations.push(Toleration {
                operator: "Exists".into(),
                toleration_seconds,
                ..Toleration::default()
            });
            let said = outlook(&pod, &node, &[], at(now));
            assert!(said.contains(want), "{said}");
            assert_eq!(outlook(&pod, &Node::default(), &[], at(now)), "");
        }
    }
}
