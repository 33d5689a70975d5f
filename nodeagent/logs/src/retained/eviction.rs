//! A node retains the log tails of deleted pods. This module decides which to evict when they exceed a limit.
//!
//! Failed pods form one group and healthy pods another, and each group is guaranteed half of the limit. Within a group,
//! eviction picks the largest namespace, then its largest workload, then that workload's oldest pod. A flood of pods
//! therefore mostly evicts its own logs.

use std::collections::{BTreeMap, VecDeque};

/// What eviction needs to know about a pod with retained logs.
#[derive(Debug, Clone, Copy)]
pub(super) struct PodUsage<'a> {
    pub has_failed: bool,
    pub namespace_uid: &'a str,
    /// Empty for a pod without a workload.
    pub workload: &'a str,
    /// How much of the limit the pod uses: its bytes, or 1 for the limit on the pod count.
    pub amount: u64,
}

/// Some pods, and the sum of their amounts.
#[derive(Default)]
struct Group<T> {
    amount: u64,
    members: T,
}

type Groups<'a, T> = BTreeMap<&'a str, Group<T>>;
/// The indexes of the pods, by namespace and workload.
type Namespaces<'a> = Groups<'a, Groups<'a, VecDeque<usize>>>;

/// The indexes of the pods to evict so that the rest fit within `limit`. `pods` is sorted oldest first.
pub(super) fn excess(pods: &[PodUsage], limit: u64) -> Vec<usize> {
    let mut groups: [Group<Namespaces>; 2] = Default::default();
    for (position, pod) in pods.iter().enumerate() {
        let group = &mut groups[usize::from(pod.has_failed)];
        group.amount += pod.amount;
        let namespace = group.members.entry(pod.namespace_uid).or_default();
        namespace.amount += pod.amount;
        let workload = namespace.members.entry(pod.workload).or_default();
        workload.amount += pod.amount;
        workload.members.push_back(position);
    }

    let [mut healthy, mut failed] = groups;
    let mut evicted = Vec::new();
    while healthy.amount + failed.amount > limit {
        let group = if failed.amount > healthy.amount { &mut failed } else { &mut healthy };
        let Some(position) = take_one(group, pods) else { break };
        evicted.push(position);
    }

    evicted
}

fn take_one(group: &mut Group<Namespaces>, pods: &[PodUsage]) -> Option<usize> {
    let oldest_of = |workload: &Group<VecDeque<usize>>| workload.members.front().copied();
    let namespace = largest(&mut group.members, |namespace| namespace.members.values().filter_map(oldest_of).min())?;
    let workload = largest(&mut namespace.members, oldest_of)?;
    let position = workload.members.pop_front()?;
    let amount = pods[position].amount;
    workload.amount -= amount;
    namespace.amount -= amount;
    group.amount -= amount;
    Some(position)
}

/// Ties go to the group with the oldest pod.
fn largest<'g, T>(
    groups: &'g mut Groups<'_, T>,
    oldest_of: impl Fn(&Group<T>) -> Option<usize>,
) -> Option<&'g mut Group<T>> {
    let most = groups.values().map(|group| group.amount).max()?;
    groups.values_mut().filter(|group| group.amount == most).min_by_key(|group| oldest_of(group))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each word is a pod: its namespace, its workload, its amount, and `!` if it has failed.
    fn evicted(words: &str, limit: u64) -> Vec<usize> {
        let pods = words.split(' ').map(|word| PodUsage {
            has_failed: word.ends_with('!'),
            namespace_uid: &word[..1],
            workload: &word[1..2],
            amount: word[2..3].parse().expect("a digit"),
        });
        excess(&pods.collect::<Vec<_>>(), limit)
    }

    #[test]
    fn a_log_flood_evicts_its_own_logs() {
        for (what, pods, limit, expected) in [
            ("all fit", "ax1 ax1!", 2, &[][..]),
            ("the oldest goes", "ax1 ax1 ax1", 2, &[0]),
            ("a crash outlasts healthy pods", "ax1! ax1 ax1 ax1", 2, &[1, 2]),
            ("also those of many namespaces", "ax1! ax1! bx1 cx1 dx1 ex1", 4, &[2, 3]),
            ("crashes leave room for healthy pods", "ax1 bx1! bx1! bx1!", 2, &[1, 2]),
            ("crashes may use the room that is free", "ax1! ax1! ax1!", 3, &[]),
            ("the largest namespace loses", "ax1! bx1! by1! bz1!", 2, &[1, 2]),
            ("the largest workload loses", "ax1! ay1! ay1! ay1!", 2, &[1, 2]),
            ("of equal ones, that with the oldest pod", "bx1 ay1 ax1 cx1", 1, &[1, 0, 2]),
            ("bytes count, and not pods", "ax1 ax1 bx9", 9, &[2]),
            ("no room", "ax1! bx1", 0, &[1, 0]),
        ] {
            assert_eq!(evicted(pods, limit), expected, "{what}");
        }
    }
}
