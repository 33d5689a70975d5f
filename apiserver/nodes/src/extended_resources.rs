//! Preserves the extended resources that users add to a node's status, such as `example.com/dongle`, when the node
//! agent reports a new status.

use minipod_proto::{
    Resource,
    resources::is_extended,
    v1::{Node, NodeStatus},
};

/// The Node annotation that lists the extended resources registered by its agent, separated by commas.
const OF_AGENT: &str = "minipod.dev/agent-resources";

/// Records in a registering Node that all its extended resources come from the agent.
pub(crate) fn mark(submitted: &mut Node) {
    let names = submitted.status().allocatable.keys().map(String::as_str).filter(|name| is_extended(name));
    let names = names.collect::<Vec<_>>().join(",");
    submitted.meta_mut().annotations.insert(OF_AGENT.to_owned(), names);
}

/// A registering node's status, plus the extended resources that users have added. Those from the previous registration
/// are dropped, because the agent may have started with fewer of them. Without a record of that registration, all count
/// as the agent's.
pub(crate) fn with_added(submitted: NodeStatus, stored: &Node) -> NodeStatus {
    let Some(of_agent) = stored.meta().annotations.get(OF_AGENT) else { return submitted };
    let mut added = stored.status().clone();
    for name in of_agent.split(',') {
        added.capacity.remove(name);
        added.allocatable.remove(name);
    }
    with_stored(submitted, &added)
}

/// An agent's reported status, plus the extended resources that exist only in the stored status.
pub(crate) fn with_stored(mut reported: NodeStatus, stored: &NodeStatus) -> NodeStatus {
    for (new, old) in [(&mut reported.capacity, &stored.capacity), (&mut reported.allocatable, &stored.allocatable)] {
        for (name, amount) in old.iter().filter(|(name, _)| is_extended(name)) {
            new.entry(name.clone()).or_insert_with(|| amount.clone());
        }
    }
    reported
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(amounts: &[(&str, &str)]) -> NodeStatus {
        let mut status = NodeStatus::default();
        status.capacity.extend(amounts.iter().map(|&(name, amount)| (name.to_owned(), amount.to_owned())));
        status.allocatable.clone_from(&status.capacity);
        status
    }

    #[test]
    fn only_extended_resources_that_the_agent_does_not_report_stay() {
        let stored = status(&[("cpu", "9"), ("hugepages-2Mi", "2Mi"), ("example.com/a", "5"), ("example.com/b", "5")]);
        let reported = status(&[("cpu", "2"), ("example.com/b", "1")]);
        let wanted = status(&[("cpu", "2"), ("example.com/a", "5"), ("example.com/b", "1")]);
        assert_eq!(with_stored(reported, &stored), wanted);
    }

    #[test]
    fn a_registration_drops_only_the_resources_of_the_last_one() {
        let mut node = Node { status: Some(status(&[("example.com/agent", "1")])), ..Node::default() };
        assert_eq!(with_added(status(&[]), &node), status(&[]));
        mark(&mut node);
        node.status = Some(status(&[("example.com/agent", "1"), ("example.com/user", "2")]));
        assert_eq!(with_added(status(&[]), &node), status(&[("example.com/user", "2")]));
    }
}
