//! Refuses a second machine that registers with the name of an existing node. Otherwise both machines would run the
//! node's pods. This happens with a cloned machine, which has the same host name, and often the same ids.

use std::time::Duration;

use minipod_proto::{
    Resource,
    v1::{Node, RegisterRequest},
};

/// The Node annotation with the id of the agent that last registered it. An agent gets a new id each time it starts.
pub const AGENT: &str = "minipod.dev/agent";

/// A known copy of a node may take the node over only when its agent has been silent for this long. So the copy, whose
/// volumes are out of date, does not replace a node that merely reboots.
pub(crate) const TAKEOVER_AFTER: Duration = Duration::from_secs(300);

/// What this API server knows about the node's current agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AgentContact {
    /// Whether this or another API server has received a message from the agent within the last two heartbeat
    /// intervals.
    pub is_recent: bool,
    /// Whether the agent has an open session (control stream) on this server. The session closes at once when the agent
    /// exits, but not when its machine loses power.
    pub has_session: bool,
    /// Whether another API server has such a session, as far as this one knows.
    pub has_session_elsewhere: bool,
}

/// The reason why a known copy of the node `stored` may not register.
pub(crate) fn known_copy_reason(stored: &Node) -> String {
    format!(
        "node {} is another machine, at {}, and one of the two is a copy. If this is the original, turn that machine \
         off, and this one is accepted {} minutes later. Otherwise run `minictl join TOKEN --name NEW-NAME` here",
        stored.name(),
        stored.address("InternalIP").unwrap_or("an unknown address"),
        TAKEOVER_AFTER.as_secs() / 60
    )
}

/// Whether the request comes from other hardware at another address. The node's own agent never changes both without a
/// reboot, after which it has no pods to lose.
pub(crate) fn is_other_machine(stored: &Node, request: &RegisterRequest) -> bool {
    request
        .node
        .as_ref()
        .is_some_and(|submitted| have_different_ids(stored, submitted) && have_different_addresses(stored, submitted))
}

fn have_different_addresses(stored: &Node, submitted: &Node) -> bool {
    stored.address("InternalIP") != submitted.address("InternalIP")
}

/// The reason why the agent that sends `request` may not register as this node now; `None` if it may. `stored` is the
/// Node in the datastore.
pub fn rejection_reason(stored: &Node, request: &RegisterRequest, contact: AgentContact) -> Option<String> {
    let submitted = request.node.as_ref()?;
    let other_ids = have_different_ids(stored, submitted);
    let other_agent = is_other_agent(stored, request, contact);
    if !contact.is_recent || !(other_ids || other_agent) {
        return None;
    }

    let name = &stored.meta().name;
    let address = |node: &Node| node.address("InternalIP").unwrap_or("an unknown address").to_owned();
    let theirs = address(stored);
    let ours = address(submitted);
    if theirs == ours && !other_ids {
        return Some(format!(
            "node {name} has an agent at {theirs} already, which spoke a moment ago. If that agent has ended, this one is taken in some seconds; \
             if both are to run, start this one with a --name of its own"
        ));
    }

    let copies = if other_ids { "" } else { " with the same machine id, as a copy has it" };
    Some(format!(
        "node {name} is another machine, at {theirs}, whose agent is connected. This machine, at {ours}, has the same name{copies}: start its \
         agent with a --name of its own, or, if this machine has the node's data, turn the other one off"
    ))
}

/// Whether both Node objects have machine ids, and the ids differ.
fn have_different_ids(stored: &Node, submitted: &Node) -> bool {
    let machine = |node: &Node| {
        let info = node.status().node_info.as_ref()?;
        Some((info.system_uuid.clone(), info.machine_id.clone()))
    };
    machine(stored).zip(machine(submitted)).is_some_and(|(stored, submitted)| stored != submitted)
}

/// Whether the request comes from neither the node's registered agent nor a restart of that agent. False if no agent
/// has registered the node.
fn is_other_agent(stored: &Node, request: &RegisterRequest, contact: AgentContact) -> bool {
    let Some(holder) = stored.meta().annotations.get(AGENT) else { return false };
    if *holder == request.agent_id {
        return false;
    }
    // A restarted agent lists its earlier ids in `former_agents`. That list alone is not proof, because a clone of the
    // machine has it too. So if the registered agent still has a session, the request counts as another agent's.
    // Another server's record of a session may be out of date, so it must not delay a restart at the same address.
    let has_moved = request.node.as_ref().is_some_and(|submitted| have_different_addresses(stored, submitted));
    contact.has_session || (contact.has_session_elsewhere && has_moved) || !request.former_agents.contains(holder)
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{NodeAddress, NodeSystemInfo, ObjectMeta};

    use super::*;

    fn node(machine: &str, address: &str, agent: &str) -> Node {
        let annotations = if agent.is_empty() { Vec::new() } else { vec![(AGENT.to_owned(), agent.to_owned())] };
        let metadata =
            ObjectMeta { name: "m3".into(), annotations: annotations.into_iter().collect(), ..ObjectMeta::default() };
        let mut node = Node { metadata: Some(metadata), ..Node::default() };
        node.status_mut().node_info = Some(NodeSystemInfo { machine_id: machine.into(), ..NodeSystemInfo::default() });
        node.status_mut().addresses = vec![NodeAddress { r#type: "InternalIP".into(), address: address.into() }];
        node
    }

    /// Each row has the id of the registered agent; the id, former ids, machine id and address of the agent that
    /// registers; the last contact; and a substring of the expected error.
    #[test]
    fn only_one_machine_can_register_as_a_node() {
        let is_recent = AgentContact { is_recent: true, has_session: false, has_session_elsewhere: false };
        let connected = AgentContact { has_session: true, ..is_recent };
        let elsewhere = AgentContact { has_session_elsewhere: true, ..is_recent };
        let unresponsive = AgentContact { is_recent: false, ..connected };
        let here = "10.0.0.3";
        let there = "10.0.0.5";

        for (holder, id, former, machine, address, contact, refused) in [
            ("a1", "a1", &[][..], "m", here, connected, None),
            ("a1", "a2", &["a1"], "m", here, is_recent, None),
            ("a1", "a3", &["a2", "a1"], "m", there, is_recent, None),
            ("a1", "b1", &["a0"], "m", there, is_recent, Some("as a copy has it")),
            ("a1", "b1", &[], "m", there, is_recent, Some("as a copy has it")),
            ("a1", "b1", &["a1"], "m", there, connected, Some("as a copy has it")),
            ("a1", "b1", &["a1"], "m", there, elsewhere, Some("as a copy has it")),
            ("a1", "a2", &["a1"], "m", here, elsewhere, None),
            ("a1", "b1", &["a1"], "m", there, unresponsive, None),
            ("a1", "a2", &["a1"], "m", here, connected, Some("some seconds")),
            ("a1", "b1", &[], "other", there, is_recent, Some("has the same name: start")),
            // A client has created the Node.
            ("", "b1", &[], "m", there, connected, None),
        ] {
            let request = RegisterRequest {
                node: Some(node(machine, address, "")),
                agent_id: id.into(),
                former_agents: former.iter().map(|&id| id.to_owned()).collect(),
                ..RegisterRequest::default()
            };
            let said = rejection_reason(&node("m", here, holder), &request, contact);
            let what = format!("{holder} {id} {former:?} {machine} {contact:?}: {said:?}");
            match (refused, &said) {
                (None, None) => {}
                (Some(words), Some(said)) => assert!(said.contains(words) && said.contains(here), "{what}"),
                _ => panic!("{what}"),
            }
            assert!(said.is_none_or(|said| address == here || said.contains(there)), "{what}");
        }
    }
}
