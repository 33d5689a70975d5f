//! Reads on which nodes Ingresses and Gateway API routes ask to be published. They use a Service's annotation for that.

use std::collections::BTreeMap;

use minipod_decisions::restrictions::mistakes_in;
use minipod_proto::{
    publishing::{Labels, PUBLIC_LABEL, Publication, publishes_only_requested},
    selector::LabelSelector,
    v1::ObjectMeta,
};
use minipod_routing::publishing::NodePublishing;

/// The nodes that one object has chosen.
#[derive(Debug, Clone, PartialEq)]
pub enum ChosenNodes {
    /// Those with these labels.
    Matching(LabelSelector),
    /// None, because the object has a restriction that cannot hold.
    Invalid,
}

impl ChosenNodes {
    /// `None` if the object leaves the choice to the nodes.
    #[must_use]
    pub fn of(meta: &ObjectMeta) -> Option<ChosenNodes> {
        match Publication::of(meta) {
            Ok(Publication { nodes, address: None }) if mistakes_in(meta).is_empty() => {
                nodes.map(ChosenNodes::Matching)
            }
            _ => Some(ChosenNodes::Invalid),
        }
    }

    /// Whether a node with these [labels](minipod_proto::publishing::labels) is among them.
    #[must_use]
    pub fn contains(&self, node: &Labels) -> bool {
        matches!(self, ChosenNodes::Matching(selector) if selector.matches(node))
    }

    /// Whether the choice offers private names to the internet on this node. A selector that restricts a route to
    /// private nodes must not, because a router may forward the internet to them.
    #[must_use]
    pub fn asks_for_internet(&self, node: &Labels) -> bool {
        let is_public = node.get(PUBLIC_LABEL).is_some_and(|value| value == "true");
        matches!(self, ChosenNodes::Matching(selector) if selector.is_everything() || (is_public && selector.matches(node)))
    }
}

/// The objects that have chosen their nodes, by [source](minipod_routing::route::Route::source).
#[derive(Debug, Clone, Default, PartialEq)]
pub struct RouteChoices(BTreeMap<String, ChosenNodes>);

impl RouteChoices {
    /// Records an object's state, or its deletion. Returns whether its choice has changed.
    pub fn set(&mut self, source: &str, meta: Option<&ObjectMeta>) -> bool {
        match meta.and_then(ChosenNodes::of) {
            Some(new) => self.0.insert(source.to_owned(), new.clone()) != Some(new),
            None => self.0.remove(source).is_some(),
        }
    }

    /// Each source with its choice.
    pub fn iter(&self) -> impl Iterator<Item = (&String, &ChosenNodes)> {
        self.0.iter()
    }

    /// Completes the row of a node with these labels.
    #[must_use]
    pub fn on(&self, node: &Labels, mut row: NodePublishing) -> NodePublishing {
        row.is_only_on_request = publishes_only_requested(node);
        for (source, chosen) in &self.0 {
            let sources = if chosen.contains(node) { &mut row.selected } else { &mut row.excluded };
            sources.insert(source.clone());
            if chosen.asks_for_internet(node) {
                row.for_internet.insert(source.clone());
            }
        }
        row
    }
}
