//! Keeps the resources that users add to a node's status, such as `example.com/dongle`, when the agent reports.

use minipod_proto::v1::NodeStatus;

/// The reported status, with the extended resources that only the stored status has.
///
/// This is for reports within a session only. A registration drops such resources, because the agent may have started
/// with fewer of them in `--allocatable`.
pub(crate) fn with_stored(mut reported: NodeStatus, stored: &NodeStatus) -> NodeStatus {
    for (new, old) in [(&mut reported.capacity, &stored.capacity), (&mut reported.allocatable, &stored.allocatable)] {
        for (name, amount) in old.iter().filter(|(name, _)| name.contains('/')) {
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
}
