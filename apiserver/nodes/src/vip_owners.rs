//! Tracks which node owns each virtual IP (VIP; *moving address* in the API), so that other nodes can encrypt packets
//! addressed to it.

use std::collections::BTreeMap;

use minipod_proto::v1::{MovingAddresses, Node};

/// The nodes that report owning VIPs.
#[derive(Debug, Default)]
pub struct VipOwners(BTreeMap<String, HeldAddresses>);

#[derive(Debug)]
struct HeldAddresses {
    addresses: Vec<String>,
    /// An unreachable former owner still lists its VIPs. The new owner wins because it is ready, or else because it
    /// reported later.
    rank: (bool, i64),
}

impl VipOwners {
    /// Updates a node's state, with the revision of its last write. `None` means that the node was deleted.
    pub fn set(&mut self, name: &str, state: Option<(&Node, i64)>) {
        let held = state.and_then(|(node, revision)| {
            let addresses = node.status().moving_addresses.as_ref()?.held.clone();
            (!addresses.is_empty()).then_some(HeldAddresses { addresses, rank: (node.is_ready(), revision) })
        });
        match held {
            Some(held) => self.0.insert(name.to_owned(), held),
            None => self.0.remove(name),
        };
    }

    /// The owner of each VIP in `list`, or an empty string. The API's VIP is omitted: its traffic is TLS, and must
    /// reach a new owner even while no API server can announce one.
    #[must_use]
    pub fn of(&self, list: &MovingAddresses) -> BTreeMap<String, String> {
        let listed = list.of_services.values().chain(&list.of_classes).chain([&list.of_gateway]);
        let mut holders: BTreeMap<String, String> =
            listed.filter(|address| !address.is_empty()).map(|address| (address.clone(), String::new())).collect();
        let mut best_last: Vec<_> = self.0.iter().collect();
        best_last.sort_by_key(|(_, held)| held.rank);

        for (node, held) in best_last {
            for address in &held.addresses {
                if let Some(holder) = holders.get_mut(address) {
                    holder.clone_from(node);
                }
            }
        }

        holders
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{NodeMovingAddresses, Time};

    use super::*;

    #[test]
    fn an_address_belongs_to_the_ready_node_that_has_reported_last() {
        let list = MovingAddresses {
            of_gateway: "1".into(),
            of_services: [("n/s".into(), "2".into())].into(),
            of_api: "3".into(),
            ..MovingAddresses::default()
        };

        let mut holders = VipOwners::default();
        // Columns: a node, its Ready status (`None` if it is deleted), its VIPs, and the expected owners of VIPs 1 and
        // 2.
        for (revision, (name, ready, held, want)) in (1..).zip([
            ("b", Some("True"), "1 3 4", ["b", ""]),
            ("a", Some("True"), "1 2", ["a", "a"]),
            ("b", Some("Unknown"), "1 3 4", ["a", "a"]),
            ("a", Some("True"), "2", ["b", "a"]),
            ("b", None, "", ["", "a"]),
        ]) {
            let node = ready.map(|ready| {
                let mut node = Node::default();
                node.status_mut().set_condition("Ready", ready, "", "", Time::default());
                let held = held.split_whitespace().map(str::to_owned).collect();
                node.status_mut().moving_addresses = Some(Box::new(NodeMovingAddresses { held, ..Default::default() }));
                node
            });
            holders.set(name, node.as_ref().map(|node| (node, revision)));
            let want = ["1", "2"].map(str::to_owned).into_iter().zip(want.map(str::to_owned)).collect();
            assert_eq!(holders.of(&list), want, "revision {revision}");
        }
    }
}
