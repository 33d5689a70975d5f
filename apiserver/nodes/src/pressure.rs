//! Taints nodes that run short of memory, disk space or process ids. Such a node gets only new pods that tolerate the
//! taint.

use minipod_proto::v1::{Node, Taint, Time};

/// Conditions and their taints (Kubernetes' names).
const TAINTS: [(&str, &str); 3] = [
    ("MemoryPressure", "node.kubernetes.io/memory-pressure"),
    ("DiskPressure", "node.kubernetes.io/disk-pressure"),
    ("PIDPressure", "node.kubernetes.io/pid-pressure"),
];

/// Adds or removes the taints in `TAINTS` according to the node's conditions. Other taints are not changed.
pub fn sync_pressure_taints(node: &mut Node, now: Time) {
    for (condition, key) in TAINTS {
        let short = node.condition(condition).is_some_and(|condition| condition.status == "True");
        let taints = &mut node.spec_mut().taints;
        let has = taints.iter().any(|taint| taint.key == key && taint.effect == "NoSchedule");
        if short && !has {
            let key = key.to_owned();
            let effect = "NoSchedule".to_owned();
            taints.push(Taint { key, effect, time_added: Some(now), ..Taint::default() });
        } else if !short && has {
            taints.retain(|taint| taint.key != key || taint.effect != "NoSchedule");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn taints_come_and_go_with_their_conditions_alone() {
        let mut node = Node::default();
        let own = Taint { key: "example.com/x".into(), effect: "NoSchedule".into(), ..Taint::default() };
        node.spec_mut().taints.push(own);
        let mut keys = Vec::new();
        for (memory, disk, pids) in [
            ("True", "False", "False"),
            ("True", "True", "False"),
            ("Unknown", "True", "True"),
            ("False", "False", "False"),
        ] {
            for (kind, status) in [("MemoryPressure", memory), ("DiskPressure", disk), ("PIDPressure", pids)] {
                node.status_mut().set_condition(kind, status, "", "", Time::default());
            }
            sync_pressure_taints(&mut node, Time::default());
            let names =
                node.spec().taints.iter().map(|taint| taint.key.rsplit('/').next().unwrap_or_default().to_owned());
            keys.push(names.collect::<Vec<_>>().join(" "));
        }

        assert_eq!(keys, ["x memory-pressure", "x memory-pressure disk-pressure", "x disk-pressure pid-pressure", "x"]);
    }
}
