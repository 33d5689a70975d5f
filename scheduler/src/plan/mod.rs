//! The scheduler's decisions. These modules do no I/O and use no clock and no random numbers.
//!
//! [`Core`] holds the state of the cluster as indexes and updates them with every event. [`Core::decide`] finds the
//! best node for a pod, and [`Core::explain`] gives the reason against each node. Every decision considers all nodes:
//! the indexes only leave out nodes that cannot win. [`Planner`] is the queue of pods.
//!
//! | module | what it holds |
//! |---|---|
//! | `needs` | the properties of pods and nodes that matter for placement, read from the API's types |
//! | `bits` | a set of nodes, with one bit for each |
//! | `nodes` | all nodes with their free amounts by resource, and their ranks |
//! | `levels` | bitmaps: which nodes have at least a given amount free |
//! | `statics` | bitmaps: which nodes a pod's node selector, node affinity and tolerations allow |
//! | `topology` | the number of pods in each topology domain, for (anti-)affinity and spread constraints |
//! | `order` | nodes sorted by rank, in groups of similar nodes |
//! | `services` | the selectors of Services |
//! | `siblings` | the number of pods of one owner or Service on each node and in each zone, for the default spread |
//! | `spread_index` | nodes sorted by their number of such pods, for owners and Services with many pods |
//! | `core` | applies events and keeps the indexes up to date |
//! | `class` | pods with equal needs, and the results that they share |
//! | `decide` | the best node for a class |
//! | `explain` | the first reason against each node |
//! | `remedy` | changes that would make a pod fit |
//! | `fit` | the nodes that new pods would get, before they are created |
//! | `preempt` | the pods to end so that a pod of higher priority fits |
//! | `promise` | room that is reserved for a pod until other pods there have ended |
//! | `hold` | nodes kept free for a pod or gang that has waited long |
//! | `planner` | the order of pods, and the handling of those that fit nowhere |

mod bit_set;
mod capacity_index;
mod core;
mod decide;
mod equivalence_class;
mod explain;
mod fit;
mod nodes;
mod nomination;
mod partition;
mod planner;
mod preempt;
mod remedy;
pub mod requirements;
mod reservation;
mod services;
mod siblings;
mod spread_index;
mod static_filters;
mod topology;

pub use self::core::{Core, Event};
pub use decide::Score;
pub use explain::{Explanation, NodeReason, Reason};
pub use fit::{FitResult, Unplaced};
pub use planner::{
    BindOutcome, Binding, Diagnosis, DiagnosisProgress, DiagnosisTask, MAX_BATCH_SIZE, Planner, PodState, Report,
    Settings, Step,
};
pub use preempt::{Budget, Preemption};
pub use remedy::Remedy;
pub use requirements::{NodeInfo, PodGroup, PodInfo};
pub use services::ServiceSelector;
pub use static_filters::StaticScore;

/// Index of a node. The indexes are small numbers from 0. A new node may reuse the index of a deleted node.
pub type NodeId = u32;
/// Index of a pod. Pod indexes are assigned and reused in the same way as a [`NodeId`].
pub type PodId = u32;

/// The nodes that the scheduler prefers among those that fit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Profile {
    /// Nodes and zones with fewer pods of the same owner or Service, and then emptier nodes.
    #[default]
    Spread,
    /// Fuller nodes, so that nodes are filled one by one.
    Pack,
}

impl std::str::FromStr for Profile {
    type Err = String;

    fn from_str(text: &str) -> Result<Profile, String> {
        match text {
            "spread" => Ok(Profile::Spread),
            "pack" => Ok(Profile::Pack),
            other => Err(format!("unknown profile {other:?}: want spread or pack")),
        }
    }
}
