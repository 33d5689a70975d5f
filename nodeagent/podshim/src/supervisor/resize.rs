//! Changes the limits of a running pod.

use minipod_fs::FileError;
use minipod_podshim::cgroup::Group;
use minipod_podshim::protocol::{Fault, Limits, Refused, Resize, SandboxPhase};

use super::sandbox::{Explain as _, cgroup_refused};
use super::{RequestId, Supervisor, refused};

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
            is_alive.then(|| (&change.name, container.group().clone(), change.limits.clone().unwrap_or_default()))
        });
        let runs: Vec<(&String, Group, Limits)> = runs.collect();
        if let Some(limits) = &request.pod {
            check_memory("pod", &self.pod_group, limits)?;
        }
        for (name, group, limits) in &runs {
            check_memory(&format!("container {name:?}"), group, limits)?;
        }
        let set = |group: &Group, limits: &Limits| {
            group.replace_limits(limits).map_err(|error: FileError| cgroup_refused(&error))
        };
        if let Some(limits) = &request.pod {
            set(&self.pod_group, &self.pod_group.at_least(limits))?;
        }
        for (_, group, limits) in &runs {
            set(group, limits)?;
        }
        if let Some(limits) = &request.pod {
            set(&self.pod_group, limits)?;
            if let Some(spec) = &mut self.sandbox.spec {
                spec.limits = Some(limits.clone());
            }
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

/// Refuses a memory limit below the memory in use, because the kernel would then kill processes. A limit that is not
/// lower than the current limit is always accepted.
fn check_memory(subject: &str, group: &Group, limits: &Limits) -> Result<(), Refused> {
    let Some(limit) = limits.memory_limit_bytes else { return Ok(()) };
    let used = group.working_set_bytes();
    if used <= limit || group.memory_limit_bytes().is_some_and(|present| present <= limit) {
        return Ok(());
    }
    // Programs match these words of the kubelet.
    let why = format!(
        "attempting to set {subject} memory limit ({limit}) below current usage ({used}): a limit below its current \
         usage would kill processes, so the node tries again later"
    );
    Err(refused("resize the pod", "", Fault::Container).because(&why))
}
