//! Computes the sizes of a Deployment's ReplicaSets. Each list of sizes begins with the oldest ReplicaSet.

use std::cmp::Reverse;

use minipod_api_types::{DeploymentSpec, ReplicaSetStatus};

/// The bounds within which a Deployment keeps its pods.
pub(super) struct Limits {
    pub replicas: i64,
    /// How many pods may exist in addition to `replicas`.
    pub surge: i64,
    /// How many of the `replicas` may be unavailable.
    pub unavailable: i64,
}

impl Limits {
    pub fn of(spec: &DeploymentSpec) -> Limits {
        let replicas = spec.replicas;
        let Some(rolling) = &spec.strategy.rolling_update else { return Limits { replicas, surge: 0, unavailable: 0 } };
        let surge = rolling.max_surge().rounded_up(replicas);

        // If `maxSurge` and `maxUnavailable` were both rounded to 0, a rolling update could not begin.
        let least = i64::from(surge == 0);
        Limits {
            replicas,
            surge,
            unavailable: rolling.max_unavailable().rounded_down(replicas).max(least).min(replicas),
        }
    }

    pub fn max(&self) -> i64 {
        self.replicas + self.surge
    }

    pub fn min_available(&self) -> i64 {
        self.replicas - self.unavailable
    }
}

/// The ready and available pods of one ReplicaSet.
#[derive(Clone, Copy)]
pub(super) struct PodCounts {
    pub ready: i64,
    pub available: i64,
}

impl PodCounts {
    pub fn of(status: &ReplicaSetStatus) -> PodCounts {
        PodCounts { ready: status.ready_replicas, available: status.available_replicas }
    }
}

/// The size of one ReplicaSet.
pub(super) struct Size {
    pub replicas: i64,
    pub available: i64,
    /// [`Limits::max`] at the time when the ReplicaSet was last scaled; 0 if that is not known.
    pub former_max: i64,
}

fn total(sizes: &[Size]) -> i64 {
    sizes.iter().map(|size| size.replicas).sum()
}

/// The number of pods by which the new ReplicaSet, which has `present` replicas, may grow.
pub(super) fn allowed_scale_up(sizes: &[Size], present: i64, limits: &Limits) -> i64 {
    (limits.max() - total(sizes)).min(limits.replicas - present).max(0)
}

/// One step of a rolling update: the new ReplicaSet grows if it may, and otherwise the old ReplicaSets shrink as far as
/// they may. `new` is the index of the new ReplicaSet.
pub(super) fn roll(sizes: &mut [Size], new: usize, limits: &Limits) {
    let present = sizes[new].replicas;
    sizes[new].replicas = present.min(limits.replicas) + allowed_scale_up(sizes, present, limits);

    // Unavailable pods of the new ReplicaSet may never become available, so they do not allow the deletion of old pods.
    let mut spare = total(sizes) - limits.min_available() - (present - sizes[new].available);
    if sizes[new].replicas != present || spare <= 0 {
        return;
    }

    let mut spare_available = sizes.iter().map(|size| size.available).sum::<i64>() - limits.min_available();
    for (_, size) in sizes.iter_mut().enumerate().filter(|(index, _)| *index != new) {
        let unavailable = (size.replicas - size.available).min(spare);
        (size.replicas, spare) = (size.replicas - unavailable, spare - unavailable);
    }
    for (_, size) in sizes.iter_mut().enumerate().filter(|(index, _)| *index != new) {
        let available = size.replicas.min(spare_available.max(0));
        (size.replicas, spare_available) = (size.replicas - available, spare_available - available);
    }
}

/// One step of a rollback to the ReplicaSet `stable`. The others keep only the available pods that the Deployment
/// cannot spare yet. Unlike [`roll`], this does not wait for pods of `stable` that are unhealthy.
pub(super) fn roll_back(sizes: &mut [Size], stable: usize, limits: &Limits) {
    let present = sizes[stable].replicas;
    sizes[stable].replicas = present.min(limits.replicas) + allowed_scale_up(sizes, present, limits);
    let mut needed = (limits.min_available() - sizes[stable].available).max(0);
    for (_, size) in sizes.iter_mut().enumerate().filter(|(index, _)| *index != stable) {
        size.replicas = size.available.min(needed);
        needed -= size.replicas;
    }
}

/// Adjusts the sizes after the Deployment is scaled. In the middle of an update, the ReplicaSets keep their
/// proportions.
pub(super) fn rescale(sizes: &mut [Size], new: Option<usize>, limits: &Limits, recreates: bool) {
    let mut active: Vec<usize> = (0..sizes.len()).filter(|index| sizes[*index].replicas > 0).collect();
    if active.len() <= 1 {
        let only = active.first().copied().or(new).or(sizes.len().checked_sub(1));
        return only.into_iter().for_each(|only| sizes[only].replicas = limits.replicas);
    }

    let is_full = |new: &usize| sizes[*new].replicas == limits.replicas && sizes[*new].available == limits.replicas;
    if let Some(new) = new.filter(is_full) {
        return active.into_iter().filter(|index| *index != new).for_each(|old| sizes[old].replicas = 0);
    }
    if recreates {
        return;
    }

    let before = total(sizes);
    let allowed = if limits.replicas == 0 { 0 } else { limits.max() };
    let mut left = allowed - before;

    // The largest ReplicaSet comes first. Among those of equal size, the newest grows first and the oldest shrinks
    // first.
    if left > 0 {
        active.reverse();
    }

    active.sort_by_key(|index| Reverse(sizes[*index].replicas));
    for index in &active {
        let size = &mut sizes[*index];
        let former = i128::from(if size.former_max > 0 { size.former_max } else { before });
        let rounded = (2 * i128::from(size.replicas) * i128::from(allowed) + former) / (2 * former);
        let wanted = i64::try_from(rounded).unwrap_or(allowed) - size.replicas;
        let change = match left {
            0 => 0,
            1.. => wanted.min(left),
            _ => wanted.max(left),
        };
        (size.replicas, left) = (size.replicas + change, left - change);
    }

    sizes[active[0]].replicas = (sizes[active[0]].replicas + left).max(0);
}
