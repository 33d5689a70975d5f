//! Implements `minictl why` (why a pod is pending) and `minictl fit` (where new pods would run) in the planner, which
//! is the scheduling queue. Its `core` is the in-memory model of the cluster.
//!
//! In a large cluster, a diagnosis for `minictl why` takes long enough to delay scheduling. So the work is divided into
//! time slices of a few milliseconds, between which the planner handles events and schedules pods. A [`DiagnosisTask`]
//! holds the partial results. Each node's result therefore reflects the moment of its slice.

use std::sync::Arc;

use super::Planner;
use crate::plan::explain::{Explanation, NodeReason};
use crate::plan::remedy::EvictionCandidate;
use crate::plan::requirements::PodInfo;
use crate::plan::{FitResult, NodeId, PodId, Remedy};

/// Maximum number of nodes that one slice checks, which takes a millisecond or two.
const SLICE_NODES: usize = 500;
/// A slice that looks for pods to evict stops once it has considered this many pods, which takes a millisecond or two.
const SLICE_PODS: usize = 1_000;

/// A pod's scheduling state: the result of the diagnosis that [`Planner::start_diagnosis`] begins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PodState {
    /// The pod is bound, or about to be. The message identifies the node.
    Placed(String),
    /// The pod is pending.
    Waits(Diagnosis),
}

/// Why a pod is pending.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Diagnosis {
    /// The reason why each node is unsuitable.
    pub why: Explanation,
    /// For each node, a change that would make the pod fit there.
    pub remedies: Vec<Remedy>,
    /// The number of nodes that were searched for pods to evict.
    pub tried: usize,
    /// The latest status message of the pod's gang; empty if there is none.
    pub note: String,
}

/// A diagnosis in progress, with its partial results.
#[derive(Debug)]
pub struct DiagnosisTask {
    uid: Arc<str>,
    stage: Stage,
}

/// The three stages of a diagnosis, in order. Each one takes one or more slices.
#[derive(Debug)]
enum Stage {
    /// Determines why each node is unsuitable. `nodes` holds the nodes still to be checked.
    Reasons { nodes: std::vec::IntoIter<NodeId>, reasons: Vec<NodeReason> },
    /// Finds, for each node, a change that would make the pod fit there.
    Remedies { why: Explanation, remedies: Vec<Remedy>, candidates: Vec<EvictionCandidate> },
    /// Searches the nodes with the smallest resource shortfall for pods to evict. `tried` is the total number of these
    /// nodes, and `candidates` holds those still to be checked.
    Victims { why: Explanation, remedies: Vec<Remedy>, candidates: std::vec::IntoIter<EvictionCandidate>, tried: usize },
}

/// The result of one slice.
#[derive(Debug)]
pub enum DiagnosisProgress {
    /// The work is not finished: pass the task to [`Planner::continue_diagnosis`] again.
    More(DiagnosisTask),
    /// The result; `None` if the planner does not know the pod.
    Done(Option<PodState>),
}

impl Planner {
    /// Starts a diagnosis of the pod with this uid. [`Planner::continue_diagnosis`] does the work, slice by slice.
    pub fn start_diagnosis(&self, uid: &str) -> DiagnosisTask {
        let stage = Stage::Reasons { nodes: self.core.alive().into_iter(), reasons: Vec::new() };
        DiagnosisTask { uid: uid.into(), stage }
    }

    /// Runs the next time slice. Finishes at once if the pod has been placed or deleted in the meantime.
    pub fn continue_diagnosis(&self, task: DiagnosisTask) -> DiagnosisProgress {
        let DiagnosisTask { uid, stage } = task;
        let Some(pod) = self.core.pod_id(&uid) else { return DiagnosisProgress::Done(None) };
        let Some(info) = self.core.pod(pod) else { return DiagnosisProgress::Done(None) };
        if let Some(placed) = self.placed(pod, info) {
            return DiagnosisProgress::Done(Some(placed));
        }

        let stage = match stage {
            Stage::Reasons { mut nodes, mut reasons } => {
                let slice = nodes.by_ref().take(SLICE_NODES);
                reasons.extend(slice.filter_map(|node| self.core.explain_on(pod, node)));
                if nodes.len() > 0 {
                    Stage::Reasons { nodes, reasons }
                } else {
                    let why = Explanation::new(info.gates.clone(), reasons);
                    Stage::Remedies { remedies: Vec::with_capacity(why.nodes.len()), why, candidates: Vec::new() }
                }
            }
            Stage::Remedies { why, mut remedies, mut candidates } => {
                for (index, verdict) in why.nodes.iter().enumerate().skip(remedies.len()).take(SLICE_NODES) {
                    let (remedy, candidate) = self.core.remedy_for_node(pod, index, verdict);
                    remedies.push(remedy);
                    candidates.extend(candidate);
                }

                if remedies.len() < why.nodes.len() {
                    Stage::Remedies { why, remedies, candidates }
                } else {
                    let candidates = self.core.best_candidates(candidates);
                    Stage::Victims { why, remedies, tried: candidates.len(), candidates: candidates.into_iter() }
                }
            }
            Stage::Victims { why, mut remedies, mut candidates, tried } => {
                let mut pods = 0;
                while pods < SLICE_PODS
                    && let Some(candidate) = candidates.next()
                {
                    // A node without pods takes time too, so it counts as one pod.
                    pods += self.core.pods_on(candidate.node).max(1);
                    if let Some(remedy) = remedies.get_mut(candidate.index) {
                        self.core.find_victims(pod, &candidate, remedy);
                    }
                }

                if candidates.len() == 0 {
                    let note = self.gang_message(info);
                    return DiagnosisProgress::Done(Some(PodState::Waits(Diagnosis { why, remedies, tried, note })));
                }
                Stage::Victims { why, remedies, candidates, tried }
            }
        };
        DiagnosisProgress::More(DiagnosisTask { uid, stage })
    }

    /// Diagnoses a pod in one call, however long it takes. `None` if the planner does not know the pod.
    pub fn pod_state(&self, uid: &str) -> Option<PodState> {
        let mut task = self.start_diagnosis(uid);
        loop {
            match self.continue_diagnosis(task) {
                DiagnosisProgress::More(more) => task = more,
                DiagnosisProgress::Done(pod_state) => return pod_state,
            }
        }
    }

    /// The result for a pod that is bound to a node or has resources reserved there; `None` for other pods.
    fn placed(&self, pod: PodId, info: &PodInfo) -> Option<PodState> {
        let node = self.core.node_name(self.core.node_of(pod)?);
        Some(PodState::Placed(match self.pending_preemptions.get(&info.uid) {
            Some(pending) => format!("it gets a place on {node} when {} pods there have ended", pending.victims.len()),
            None if info.node.is_some() => format!("bound to {node}"),
            // The pod belongs to another scheduler or shard, so this planner does not know which pods it has preempted.
            None if self.core.is_nominated(pod) => format!("it gets a place on {node} when others there have ended"),
            None => format!("proposed for {node}, not confirmed yet"),
        }))
    }

    /// Finds where `count` copies of these pods would be placed.
    pub fn fit(&mut self, pods: &[PodInfo], count: usize) -> FitResult {
        let fit = self.core.fit(pods, count);
        // The copies may have added equivalence classes (sets of pods with identical requirements), which can trigger
        // an index rebuild that changes the class ids.
        self.renumber_classes();
        fit
    }
}
