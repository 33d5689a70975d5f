//! The scheduler's decision logic. It is deterministic: no I/O, no clock and no random numbers.
//!
//! [`Planner`] is the scheduling queue. [`Core`] is the indexed model of the cluster: [`Core::decide`] finds the best
//! node for a pod, and [`Core::explain`] reports why each node is unsuitable. Every decision considers all nodes; the
//! indexes only skip nodes that cannot win.
//!
//! | module | purpose |
//! |---|---|
//! | `planner` | the scheduling queue, retries and gang scheduling |
//! | `core` | applies watch events and maintains the indexes |
//! | `requirements` | the scheduling-relevant fields of pods and nodes |
//! | `equivalence_class` | pods with identical requirements, which share precomputed results |
//! | `decide` | filtering and scoring |
//! | `preempt` | selects preemption victims |
//! | `nomination` | sets resources aside for a preemptor while its victims terminate |
//! | `reservation` | keeps nodes free for a long-waiting pod or gang |
//! | `explain`, `remedy` | why a pod is unschedulable, and what would make it fit |
//! | `fit` | scheduling dry runs |
//!
//! The indexes:
//!
//! | module | content |
//! |---|---|
//! | `nodes` | each node's free resources, and its score for them (*rank*) |
//! | `bit_set` | a bitmap of node ids |
//! | `capacity_index` | the nodes with at least a given amount free |
//! | `static_filters` | the nodes that a node selector, node affinity and tolerations allow |
//! | `topology` | pod counts per topology domain, for (anti-)affinity and spread constraints |
//! | `partition` | groups of similar nodes, sorted by rank |
//! | `services` | Service selectors |
//! | `siblings` | pod counts of each owner or Service per node and zone, for the default spread |
//! | `spread_index` | nodes grouped by those counts, for owners and Services with many pods |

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

/// A node's index. Indexes are small integers starting at 0, and those of deleted nodes may be reused.
pub type NodeId = u32;
/// Index of a pod. Pod indexes are assigned and reused in the same way as a [`NodeId`].
pub type PodId = u32;

/// The scoring profile: which feasible nodes the scheduler prefers.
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
