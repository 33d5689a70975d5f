//! Definitions for node-to-node encryption (WireGuard), shared by the API server, the agent and `minictl`. A cluster
//! turns encryption on in *stages*. A *relay* is a node that forwards packets between nodes without a direct path.

use crate::{
    Resource, node_loss,
    problem::Problem,
    v1::{EncryptionStage, Node, NodeNetwork, ObjectMeta},
};

/// The label with which an administrator allows (`true`) or forbids (`false`) a node to be a relay.
pub const RELAY_LABEL: &str = "minipod.dev/relay";
/// A node's default WireGuard UDP port.
pub const DEFAULT_PORT: u16 = 7657;
/// Maximum number of entries in [`NodeNetwork::addresses`].
pub const MAX_ADDRESSES: usize = 4;
/// Maximum number of entries in [`NodeNetwork::paths`].
pub const MAX_PATHS: usize = 32;
/// The type of the condition that is true while a node's pods cannot reach those of some other node.
pub const NETWORK_UNAVAILABLE: &str = "NetworkUnavailable";
/// The key of the `NoSchedule` taint on a node whose pods are cut off from the cluster.
pub const NETWORK_UNAVAILABLE_TAINT: &str = "node.kubernetes.io/network-unavailable";

/// The namespace that has the [`CHOICE_ANNOTATION`].
pub const CHOICE_NAMESPACE: &str = "kube-system";
/// Records an [`EncryptionChoice`].
pub const CHOICE_ANNOTATION: &str = "minipod.dev/network-encryption";

/// Whether a cluster is meant to encrypt. Its stage says whether it does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EncryptionChoice {
    /// An unencrypted network is a problem.
    On,
    /// An administrator has accepted an unencrypted network.
    Off,
}

impl EncryptionChoice {
    /// The value of the annotation.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::On => "on",
            Self::Off => "off",
        }
    }

    /// Reads the choice from a namespace. Only [`CHOICE_NAMESPACE`] can have one.
    ///
    /// # Errors
    /// When the annotation has an unknown value.
    pub fn of(namespace: &ObjectMeta) -> Result<Option<Self>, Problem> {
        match namespace.annotations.get(CHOICE_ANNOTATION) {
            Some(value) if namespace.name == CHOICE_NAMESPACE => {
                let known = [Self::On, Self::Off].into_iter().find(|choice| choice.name() == value);
                let field = format!("metadata.annotations[{CHOICE_ANNOTATION}]");
                known.map(Some).ok_or_else(|| Problem::found(field, value, "want on or off"))
            }
            _ => Ok(None),
        }
    }
}

impl EncryptionStage {
    /// The stages, from unencrypted to encrypted. The operators `<` and `>` follow this order, with `Unspecified`
    /// first.
    pub const ALL: [Self; 4] = [Self::Off, Self::Prepared, Self::Sending, Self::On];

    /// The stage's name in messages.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Unspecified => "unknown",
            Self::Off => "Off",
            Self::Prepared => "Prepared",
            Self::Sending => "Sending",
            Self::On => "On",
        }
    }

    /// The next stage towards `goal`. `None` at the goal, and if one of the stages is `Unspecified`.
    #[must_use]
    pub fn next_towards(self, goal: Self) -> Option<Self> {
        let position = |wanted: Self| Self::ALL.iter().position(|stage| *stage == wanted);
        let from = position(self)?;
        let to = position(goal)?;
        (from != to).then(|| Self::ALL[if from < to { from + 1 } else { from - 1 }])
    }

    /// Whether nodes in this stage encrypt the packets that they send.
    #[must_use]
    pub fn sends_encrypted(self) -> bool {
        self >= Self::Sending
    }
}

impl Node {
    /// The node's network status. `None` until an agent has reported it.
    #[must_use]
    pub fn network(&self) -> Option<&NodeNetwork> {
        self.status().network.as_deref()
    }

    /// Why the node cannot reach the cluster's stage, with the remedy.
    #[must_use]
    pub fn network_problem(&self) -> Option<&str> {
        self.network().map(|network| network.problem.as_str()).filter(|problem| !problem.is_empty())
    }

    /// The stage that the node has reached. A node without a network status is in the stage Off.
    #[must_use]
    pub fn encryption_stage(&self) -> EncryptionStage {
        self.network().map_or(EncryptionStage::Off, |network| network.stage().max(EncryptionStage::Off))
    }
}

/// Whether a node may forward other nodes' packets. [`RELAY_LABEL`] decides if it is set; otherwise nodes that also run
/// an API server are relays. The `control-plane` role is ignored, because a node can assign it to itself.
#[must_use]
pub fn is_relay(node: &Node) -> bool {
    match node.meta().labels.get(RELAY_LABEL) {
        Some(value) => value == "true",
        None => node.network().is_some_and(|network| network.has_api_server),
    }
}

/// Whether a node is unreachable, and so cannot apply a stage change.
#[must_use]
pub fn is_absent(node: &Node) -> bool {
    node_loss::is_marked_silent(node) || node_loss::unreachable(node).is_some()
}

/// A one-word summary of a node's paths to the other nodes: `broken`, `plain` (unencrypted), `relayed` or `encrypted`.
/// The first match wins, and a single path is enough for `broken` or `relayed`.
#[must_use]
pub fn network_word(node: &Node) -> &'static str {
    if node.condition(NETWORK_UNAVAILABLE).is_some_and(|condition| condition.status == "True") {
        "broken"
    } else if !node.encryption_stage().sends_encrypted() {
        "plain"
    } else if node.network().is_some_and(|network| network.paths.iter().any(|path| !path.relay.is_empty())) {
        "relayed"
    } else {
        "encrypted"
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::{
        EncryptionStage::{Off, On, Prepared, Sending, Unspecified},
        NodePath, Time,
    };

    fn node(network: NodeNetwork) -> Node {
        let mut node = Node::default();
        node.status_mut().network = Some(Box::new(network));
        node
    }

    #[test]
    fn encryption_stages_change_one_step_at_a_time() {
        for (from, goal, next) in [
            (Off, On, Some(Prepared)),
            (Sending, On, Some(On)),
            (On, Off, Some(Sending)),
            (Prepared, Off, Some(Off)),
            (On, On, None),
            (Unspecified, On, None),
            (Off, Unspecified, None),
        ] {
            assert_eq!(from.next_towards(goal), next, "{from:?} to {goal:?}");
        }
    }

    #[test]
    fn the_node_label_takes_precedence_over_the_api_server() {
        for (label, has_api_server, want) in [
            (None, true, true),
            (None, false, false),
            (Some((RELAY_LABEL, "true")), false, true),
            (Some((RELAY_LABEL, "false")), true, false),
            (Some((RELAY_LABEL, "yes")), true, false),
            (Some(("node-role.kubernetes.io/control-plane", "")), false, false),
        ] {
            let mut node = node(NodeNetwork { has_api_server, ..NodeNetwork::default() });
            node.meta_mut().labels.extend(label.map(|(key, value)| (key.to_owned(), value.to_owned())));
            assert_eq!(is_relay(&node), want, "{label:?} {has_api_server}");
        }
    }

    #[test]
    fn the_network_summary_reflects_the_worst_path() {
        assert_eq!(network_word(&Node::default()), "plain");
        for (stage, relay, is_unavailable, want) in [
            (Prepared, "hub", "False", "plain"),
            (Off, "", "True", "broken"),
            (Sending, "", "Unknown", "encrypted"),
            (On, "hub", "False", "relayed"),
            (On, "hub", "True", "broken"),
        ] {
            let paths = vec![NodePath { relay: relay.into(), ..NodePath::default() }];
            let mut node = node(NodeNetwork { stage: stage.into(), paths, ..NodeNetwork::default() });
            node.status_mut().set_condition(NETWORK_UNAVAILABLE, is_unavailable, "", "", Time::default());
            assert_eq!(network_word(&node), want, "{stage:?} {relay} {is_unavailable}");
        }
    }
}
