//! In-place pod resize: the pod supervisor (shim) changes the cgroup limits of a running pod and its containers.
//! `Refused` is its error response to the node agent.

use minipod_fs::FileError;
use minipod_podshim::cgroup::CgroupHandle;
use minipod_podshim::protocol::{Fault, Limits, Refused, Resize, SandboxPhase};

use super::sandbox::{Explain as _, cgroup_refused};
use super::{RequestId, Supervisor, refused};

/// One change of a cgroup's limits.
struct LimitChange<'a> {
    cgroup: &'a CgroupHandle,
    old: Limits,
    new: Limits,
}

impl Supervisor {
    pub(super) fn resize(&mut self, request_id: RequestId, request: &Resize) {
        match self.try_resize(request) {
            Ok(()) => self.done(request_id),
            Err(refused) => self.refuse(request_id, refused),
        }
    }

    /// A container may never have higher limits than its pod. So the pod's limits increase before those of the
    /// containers, and decrease after them.
    fn try_resize(&mut self, request: &Resize) -> Result<(), Refused> {
        if self.stopping.is_some() || self.sandbox.phase != SandboxPhase::Up {
            return Err(refused("resize the pod", "", Fault::Request).because("it has no sandbox"));
        }

        let runs = request.containers.iter().filter_map(|change| {
            let container = self.containers.get(&change.name)?;
            let is_alive = container.attempt() == change.attempt && container.may_have_processes();
            let old = container.spec.limits.clone().unwrap_or_default();
            let new = change.limits.clone().unwrap_or_default();
            is_alive.then_some((&change.name, LimitChange { cgroup: container.cgroup(), old, new }))
        });
        let runs: Vec<(&String, LimitChange)> = runs.collect();
        if let Some(limits) = &request.pod {
            check_memory("pod", &self.pod_cgroup, limits)?;
        }
        for (name, change) in &runs {
            check_memory(&format!("container {name:?}"), change.cgroup, &change.new)?;
        }

        let mut changes: Vec<LimitChange> = runs.into_iter().map(|(_, change)| change).collect();
        if let Some(limits) = &request.pod {
            let cgroup = &self.pod_cgroup;
            let old = self.sandbox.spec.as_ref().and_then(|spec| spec.limits.clone()).unwrap_or_default();
            let widest = cgroup.at_least(limits);
            changes.insert(0, LimitChange { cgroup, old, new: widest.clone() });
            changes.push(LimitChange { cgroup, old: widest, new: limits.clone() });
        }

        apply_or_undo(&changes).map_err(|error| cgroup_refused(&error))?;
        if let (Some(limits), Some(spec)) = (&request.pod, &mut self.sandbox.spec) {
            spec.limits = Some(limits.clone());
        }

        for change in &request.containers {
            if let Some(container) =
                self.containers.get_mut(&change.name).filter(|container| container.attempt() == change.attempt)
            {
                container.save_limits(change.limits.clone());
            }
        }

        Ok(())
    }
}

/// Applies the changes in order. If the kernel rejects one, restores the old limits in reverse order, because the agent
/// assumes that a failed resize has changed nothing.
fn apply_or_undo(changes: &[LimitChange]) -> Result<(), FileError> {
    for (index, change) in changes.iter().enumerate() {
        let Err(error) = change.cgroup.replace_limits(&change.new) else { continue };
        // The rejected change may have written some of its files.
        for begun in changes.iter().take(index + 1).rev() {
            if check_memory("cgroup", begun.cgroup, &begun.old).is_ok() {
                // The first error is the one that the user needs.
                let _ = begun.cgroup.replace_limits(&begun.old);
            }
        }
        return Err(error);
    }

    Ok(())
}

/// Rejects a memory limit below the memory in use, because the kernel would then kill processes. A limit that is not
/// lower than the current limit is always accepted.
fn check_memory(subject: &str, cgroup: &CgroupHandle, limits: &Limits) -> Result<(), Refused> {
    let Some(limit) = limits.memory_limit_bytes else { return Ok(()) };
    let used = cgroup.working_set_bytes();
    if used <= limit || cgroup.memory_limit_bytes().is_some_and(|present| present <= limit) {
        return Ok(());
    }

    // Tools match on this wording, which is the kubelet's.
    let why = format!(
        "attempting to set {subject} memory limit ({limit}) below current usage ({used}): a limit below its current \
         usage would kill processes, so the node tries again later"
    );
    Err(refused("resize the pod", "", Fault::Container).because(&why))
}

#[cfg(test)]
mod tests {
    use minipod_podshim::cgroup::Cgroups;

    use super::*;

    fn quota(quota_us: u64) -> Limits {
        Limits { cpu_quota_us: Some(quota_us), ..Limits::default() }
    }

    /// Uses the machine's real hierarchies, of either version.
    #[test]
    fn a_refused_write_undoes_the_earlier_writes_of_a_resize() {
        let cgroups = Cgroups::detect().expect("cgroups are mounted");
        let root = format!("minipod-test-undo-{}", std::process::id());
        let pod = cgroups.pod(&root, "pod");
        let first = pod.child("a.0");
        let second = pod.child("b.0");

        // The kernel rejects a quota below 1 ms.
        let changes = [(&pod, 80_000), (&first, 70_000), (&second, 1)].map(|(cgroup, quota_us)| {
            cgroup.create(&quota(20_000)).expect("create (needs root and a writable /sys/fs/cgroup)");
            LimitChange { cgroup, old: quota(20_000), new: quota(quota_us) }
        });
        let result = apply_or_undo(&changes);
        let found = [&pod, &first, &second].map(CgroupHandle::cpu_quota_us);
        cgroups.pod(&root, "").remove_when_empty().expect("remove");
        assert!(result.is_err());
        assert_eq!(found, [Some(20_000); 3]);
    }
}
