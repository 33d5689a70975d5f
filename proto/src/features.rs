//! Entries of a node's `status.declaredFeatures`. The entries about lost nodes are in [`crate::node_loss`].

/// The node's agent answers the call `Inspections.Node`.
pub const INSPECTION: &str = "Inspection";
