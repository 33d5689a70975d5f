//! Validates the pod bindings of one transaction against `World`, the tests' simple reference scheduler. They are valid
//! if the pods could be bound one by one, in some order, without violating a scheduling rule. A backtracking search
//! looks for such an order.

use std::collections::BTreeSet;

use minipod_proto::Resource;
use minipod_proto::v1::Pod;

use super::World;

impl World {
    /// Binds all of these pods, one after the other, in an order in which each of them fits. One transaction may have
    /// bound them together.
    ///
    /// # Errors
    /// When there is no such order, or the search has taken too long. The error lists the pods that are missing from
    /// the longest valid order found.
    pub fn bind_in_some_order(&mut self, bindings: &[(Pod, String)]) -> Result<(), String> {
        let before = self.pods.len();
        let mut dead_ends = BTreeSet::new();
        let mut longest_path = Vec::new();
        let mut path = Vec::new();
        if self.bind_rest(bindings, &mut path, &mut dead_ends, &mut longest_path) {
            return Ok(());
        }

        self.pods.truncate(before);
        let stuck = (0..bindings.len()).filter(|at| !longest_path.contains(at)).map(|at| &bindings[at]);
        let reasons: Vec<String> = stuck
            .map(|(pod, place)| {
                let why = self.node(place).map_or(Some("no such node"), |node| {
                    let mut then = self.clone();
                    then.pods.extend(
                        longest_path.iter().map(|at: &usize| (bindings[*at].0.clone(), Some(bindings[*at].1.clone()))),
                    );
                    then.refusal(pod, node)
                });
                format!("{} on {place}: {}", pod.key(), why.unwrap_or("nothing"))
            })
            .collect();
        Err(reasons.join(", "))
    }

    /// Tries to extend `path`, a valid order of indexes into `bindings`, until it has them all. `dead_ends` collects
    /// the sets of indexes from which the search has already failed. `longest_path` is the longest valid order so far.
    fn bind_rest(
        &mut self,
        bindings: &[(Pod, String)],
        path: &mut Vec<usize>,
        dead_ends: &mut BTreeSet<Vec<usize>>,
        longest_path: &mut Vec<usize>,
    ) -> bool {
        if path.len() == bindings.len() {
            return true;
        }

        let mut set = path.clone();
        set.sort_unstable();
        if dead_ends.len() > 20_000 || dead_ends.contains(&set) {
            return false;
        }
        if path.len() > longest_path.len() {
            longest_path.clone_from(path);
        }

        for (at, (pod, place)) in bindings.iter().enumerate() {
            let admitted =
                !path.contains(&at) && self.node(place).is_some_and(|node| self.refusal(pod, node).is_none());
            if admitted {
                self.pods.push((pod.clone(), Some(place.clone())));
                path.push(at);
                if self.bind_rest(bindings, path, dead_ends, longest_path) {
                    return true;
                }
                path.pop();
                self.pods.pop();
            }
        }

        dead_ends.insert(set);
        false
    }
}
