//! Limits the pods, so that the system and the daemons keep the memory and the process ids that they need.
//!
//! All pods together get the node's allocatable memory, like with the kubelet's `--enforce-node-allocatable=pods`, and
//! all process ids but a reserve. These limits are set on the cgroup that contains all pods. One pod gets half of those
//! process ids. CPU gets only a weight, so that pods can use CPU time that nothing else needs.
//!
//! A limit never lands below the present usage.

use minipod_fs::FileError;
use minipod_podshim::cgroup::{CgroupHandle, Cgroups};
use minipod_podshim::protocol::Limits;

use super::capacity::{NodeCgroup, Supply};
use super::machine::Machine;
use crate::manifest::resources::Resources;

/// The share of the node's process ids that pods leave free, and its maximum. The daemons start their threads, the
/// pods' supervisors and `nft` from this reserve. The default threshold of `pid.available` is a little higher.
const RESERVED_TASKS_PERCENT: u64 = 15;
const MAX_RESERVED_TASKS: u64 = 1500;

/// The `oom_score_adj` of the agent and the processes that it starts. It is lower than that of any container.
const DAEMON_OOM_SCORE_ADJ: &str = "-999";

/// Makes the kernel kill containers before the agent, its daemons and its supervisors, as the systemd unit does. Keeps
/// a score that the operator has chosen.
pub fn protect_daemons() {
    let path = "/proc/self/oom_score_adj";
    if super::capacity::read(path) == "0"
        && let Err(error) = std::fs::write(path, DAEMON_OOM_SCORE_ADJ)
    {
        // An unprivileged container may not lower a score. Pods without a memory limit still have a higher one.
        tracing::debug!(%error, "the agent keeps its OOM score");
    }
}

/// The settings from the agent's flags.
#[derive(Debug, Clone, Default)]
pub struct LimitSettings {
    /// The name of the cgroup that contains all pods.
    pub cgroup_root: String,
    /// Whether all pods together are limited.
    pub is_enforced: bool,
    /// Maximum number of processes and threads in one pod, if the operator has set it.
    pub pod_pids_limit: Option<u64>,
}

/// The limits that the node sets for its pods.
#[derive(Debug)]
pub struct PodLimits {
    settings: LimitSettings,
}

impl PodLimits {
    /// Changes no cgroup yet, see [`Self::set_up`].
    #[must_use]
    pub fn new(settings: LimitSettings) -> Self {
        Self { settings }
    }

    /// The maximum number of processes and threads for a pod's new sandbox.
    #[must_use]
    pub fn pod_pids_limit(&self, machine: &Machine) -> Option<u64> {
        if self.settings.pod_pids_limit.is_some() {
            return self.settings.pod_pids_limit;
        }

        machine.max_tasks().map(|max_tasks| (max_tasks - reserved_tasks(max_tasks)) / 2)
    }

    /// Creates the cgroup of all pods with its limits, or removes the limits of a previous run, depending on the flags.
    ///
    /// # Errors
    /// When there are no cgroups, or a limit cannot be set.
    pub fn set_up(&self, machine: &Machine) -> Result<(), FileError> {
        let all_pods = Cgroups::detect()?.root(&self.settings.cgroup_root);
        if self.settings.is_enforced {
            all_pods.create(&Limits { pids_limit: all_pods.pids_limit(), ..Limits::default() })?;
        } else if !all_pods.directories().is_empty() {
            all_pods.replace_limits(&Limits { cpu_shares: Some(1024), cpu_weight: Some(100), ..Limits::default() })?;
            all_pods.remove_pids_limit()?;
        }

        self.adjust(machine).map(drop)
    }

    /// Adjusts the limits on all pods to the node's capacity and usage. Returns the memory that the pods use, if it is
    /// limited.
    ///
    /// # Errors
    /// When there are no cgroups, or a limit cannot be set.
    pub fn adjust(&self, machine: &Machine) -> Result<Option<u64>, FileError> {
        if !self.settings.is_enforced {
            return Ok(None);
        }

        let all_pods = Cgroups::detect()?.root(&self.settings.cgroup_root);
        let state = LimitInputs {
            allocatable_bytes: machine.allocatable_memory_bytes(),
            node_tasks: NodeCgroup::detect().tasks(),
            used: usage_of(&all_pods),
            memory_limit_bytes: all_pods.memory_limit_bytes(),
            pids_limit: all_pods.pids_limit(),
        };
        let cpu_milli = machine.allocatable().get("cpu").and_then(|cpu| u64::try_from(cpu.milli_value_ceil()).ok());
        let resources = Resources {
            cpu_request_milli: cpu_milli.filter(|milli| *milli > 0),
            memory_limit_bytes: state.next_memory_limit_bytes(),
            ..Resources::default()
        };

        all_pods.replace_limits(&Limits { pids_limit: state.next_pids_limit(), ..resources.parent_limits() })?;
        Ok(Some(state.used.memory_bytes))
    }
}

/// Amounts of the resources that the limits on all pods cover.
#[derive(Debug, Clone, Copy)]
struct PodAmounts {
    /// Memory, without the page cache.
    memory_bytes: u64,
    /// Processes and threads.
    tasks: u64,
}

fn usage_of(group: &CgroupHandle) -> PodAmounts {
    PodAmounts { memory_bytes: group.unreclaimable_bytes(), tasks: group.tasks() }
}

fn reserved_tasks(max_tasks: u64) -> u64 {
    (max_tasks * RESERVED_TASKS_PERCENT / 100).min(MAX_RESERVED_TASKS)
}

/// Everything that the limits on all pods depend on.
#[derive(Debug, Clone, Copy)]
struct LimitInputs {
    allocatable_bytes: u64,
    node_tasks: Option<Supply>,
    /// The usage of all pods.
    used: PodAmounts,
    /// The limits that are in force.
    memory_limit_bytes: Option<u64>,
    pids_limit: Option<u64>,
}

impl LimitInputs {
    fn next_memory_limit_bytes(&self) -> Option<u64> {
        let wanted = self.allocatable_bytes;
        (wanted > 0).then(|| approach(wanted, self.memory_limit_bytes, with_room(self.used).memory_bytes))
    }

    fn next_pids_limit(&self) -> Option<u64> {
        // The supervisors, the daemons and the system keep the process ids that they have, on top of the reserve.
        let node = self.node_tasks?;
        let left = (self.used.tasks + node.available).saturating_sub(reserved_tasks(node.capacity));
        Some(approach(left, self.pids_limit, with_room(self.used).tasks))
    }
}

/// A usage plus room for its normal fluctuation.
fn with_room(used: PodAmounts) -> PodAmounts {
    PodAmounts {
        memory_bytes: used.memory_bytes + (used.memory_bytes / 4).max(16 << 20),
        tasks: used.tasks + (used.tasks / 10).max(16),
    }
}

/// The next value of a limit on its way to `wanted`. It falls no further than to `needed`, and never rises to follow a
/// usage that grows.
fn approach(wanted: u64, present: Option<u64>, needed: u64) -> u64 {
    wanted.max(present.map_or(needed, |present| present.min(needed)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// A container of 512 MiB and 500 process ids on a large machine. Processes outside of pods have 40 of the ids.
    fn container(used_mib: u64, tasks: u64) -> LimitInputs {
        LimitInputs {
            allocatable_bytes: 384 * MIB,
            node_tasks: Some(Supply { available: 460 - tasks, capacity: 500 }),
            used: PodAmounts { memory_bytes: used_mib * MIB, tasks },
            memory_limit_bytes: None,
            pids_limit: None,
        }
    }

    #[test]
    fn the_memory_limit_stays_above_the_usage() {
        for (case, used, present, expected) in [
            ("a new node", 0, None, 384),
            ("a hog", 384, Some(384), 384),
            ("a larger container", 200, Some(200), 384),
            ("a smaller container", 400, Some(900), 500),
            ("the usage grows again", 490, Some(500), 500),
            ("the usage falls", 320, Some(500), 400),
        ] {
            let memory_limit_bytes = present.map(|mib| mib * MIB);
            let inputs = LimitInputs { memory_limit_bytes, ..container(used, 0) };
            assert_eq!(inputs.next_memory_limit_bytes(), Some(expected * MIB), "{case}");
        }
    }

    #[test]
    fn pods_leave_a_reserve_of_process_ids() {
        for (case, used, pids_limit, expected) in
            [("a new node", 0, None, Some(385)), ("a fork bomb", 385, Some(385), Some(385))]
        {
            let inputs = LimitInputs { pids_limit, ..container(0, used) };
            assert_eq!(inputs.next_pids_limit(), expected, "{case}");
        }

        let node_tasks = Some(Supply { available: 0, capacity: 500 });
        let crowded_out = LimitInputs { node_tasks, pids_limit: Some(385), ..container(0, 100) };
        assert_eq!(crowded_out.next_pids_limit(), Some(116), "other processes have taken the rest");
    }
}
