//! Implements `minictl fit`, a scheduling dry run that shows where pods would run. The scheduler adds temporary pods to
//! its in-memory model of the cluster ([`Core`]), places them one by one, and removes them again. A *copy* is one set
//! of all the given pods.

use super::PodId;
use super::core::Core;
use super::explain::Explanation;
use super::remedy::Remedy;
use super::requirements::PodInfo;

/// Where the pods would be placed.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FitResult {
    /// For each placed pod: the number of its copy (from 0), its index among the given pods, and the node's name.
    pub placements: Vec<(usize, usize, String)>,
    /// The first pod that fits on no node.
    pub unplaced: Option<Unplaced>,
    /// A message about a pod group (gang) with too few members that fit. The scheduler would bind none of them.
    pub group: Option<String>,
}

/// A pod that fits on no node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unplaced {
    /// Number of the copy, from 0.
    pub copy: usize,
    /// Index of the pod among the given pods.
    pub pod: usize,
    /// The reason why each node is unsuitable.
    pub why: Explanation,
    /// For each node, a change that would make the pod fit there.
    pub remedies: Vec<Remedy>,
    /// The number of nodes that were checked for whether evicting pods would help.
    pub tried: usize,
}

impl Core {
    /// Places `count` copies of these pods, one after the other, and stops at the first pod that fits on no node.
    /// Afterwards it removes the temporary pods, so the cluster is as it was before.
    pub fn fit(&mut self, pods: &[PodInfo], count: usize) -> FitResult {
        let mut fit = FitResult::default();
        let mut temporary_uids = Vec::new();
        'copies: for copy in 0..count {
            // A pod whose affinity matches no pod yet may fit once later pods of the same copy are placed.
            let mut deferred: Vec<(usize, PodId)> = Vec::new();
            for (position, info) in pods.iter().enumerate() {
                // The uids of real pods have no slash, so this one is unique.
                let uid = format!("fit/{copy}/{position}");
                let mut temporary_pod = info.clone();
                temporary_pod.uid = uid.as_str().into();
                (temporary_pod.node, temporary_pod.terminal, temporary_pod.terminating) = (None, false, false);

                let Some(pod) = self.upsert_pod(temporary_pod) else { continue };
                temporary_uids.push(uid);
                if self.place_temporary_pod(pod, (copy, position), &mut fit) {
                    continue;
                }
                if !self.has_pod_rules(pod) {
                    fit.unplaced = Some(self.unplaced(pod, copy, position));
                    break 'copies;
                }
                deferred.push((position, pod));
            }

            while let Some((position, pod)) = deferred.first().copied() {
                let before = deferred.len();
                deferred.retain(|(position, pod)| !self.place_temporary_pod(*pod, (copy, *position), &mut fit));
                if deferred.len() == before {
                    fit.unplaced = Some(self.unplaced(pod, copy, position));
                    break 'copies;
                }
            }
        }
        fit.group = incomplete_group(pods, &fit);
        for uid in &temporary_uids {
            self.remove_pod(uid);
        }

        fit
    }

    /// Places a pod on its best node. Returns `false` if it fits on none.
    fn place_temporary_pod(&mut self, pod: PodId, (copy, position): (usize, usize), fit: &mut FitResult) -> bool {
        let Some(node) = self.decide(pod) else { return false };
        self.assume(pod, node);
        fit.placements.push((copy, position, self.node_name(node).to_owned()));
        true
    }

    fn unplaced(&self, pod: PodId, copy: usize, position: usize) -> Unplaced {
        let why = self.explain(pod);
        let (remedies, tried) = self.remedies(pod, &why);
        Unplaced { copy, pod: position, why, remedies, tried }
    }
}

/// Describes the first pod group that has fewer placed pods than its minimum count; `None` if there is no such group.
fn incomplete_group(pods: &[PodInfo], fit: &FitResult) -> Option<String> {
    let groups = pods.iter().filter_map(|info| Some((info.namespace(), info.group.as_ref()?)));
    let mut min_counts: std::collections::BTreeMap<(&str, &str), usize> = std::collections::BTreeMap::new();
    for (namespace, group) in groups {
        let count = min_counts.entry((namespace, &group.name)).or_default();
        *count = (*count).max(group.min_count as usize);
    }

    let group_of =
        |index: usize| pods.get(index).and_then(|info| Some((info.namespace(), info.group.as_ref()?.name.as_str())));
    min_counts.into_iter().find_map(|(key, min_count)| {
        let placed = fit.placements.iter().filter(|(_, position, _)| group_of(*position) == Some(key)).count();
        (placed < min_count).then(|| format!("{}: {placed} of at least {min_count} find a place", key.1))
    })
}
