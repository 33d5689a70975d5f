//! Checks the rollouts of injected sidecars that the chaos tests' background load performs: they restart no app
//! (invariant A of `docs/development/chaos.md`), and the injected sidecars converge (invariant H).

use std::collections::BTreeMap;

use minipod_proto::Resource;
use minipod_proto::container_id::run_of;
use minipod_proto::sidecars::{Phase, Sidecar};
use minipod_proto::v1::Pod;
use minipod_tests::kernel::Process;

use crate::pods::{INJECTED_SIDECAR, LONG_LIVED_LABEL};

/// The main processes of a pod's containers, each with the last part of its cgroup: `NAME.ATTEMPT`.
fn main_processes<'a>(pod: &'a Pod, processes: &'a [Process]) -> impl Iterator<Item = (&'a str, &'a Process)> {
    let main = processes.iter().filter(|process| process.inner_pid == 1 && process.cgroup.contains(pod.uid()));
    main.filter_map(|process| Some((process.cgroup.rsplit_once('/')?.1, process)))
}

/// The containers of a pod without its injected sidecars.
#[derive(Debug)]
pub struct OwnContainers {
    /// The process id and the start time, by `NAME.ATTEMPT`.
    processes: BTreeMap<String, (u32, u64)>,
    /// The app's restart count. `None` if the status describes a different attempt than the running process, as happens
    /// just after a fault.
    restarts: Option<i32>,
}

impl OwnContainers {
    pub fn of(pod: &Pod, processes: &[Process]) -> OwnContainers {
        let own = main_processes(pod, processes).filter(|(run, _)| !run.starts_with(INJECTED_SIDECAR));
        let processes: BTreeMap<_, _> = own.map(|(run, one)| (run.to_owned(), (one.pid, one.start_ticks))).collect();
        let is_running = |(name, attempt): (&str, i32)| processes.contains_key(&format!("{name}.{attempt}"));
        let app = pod.status().container_statuses.first().filter(|app| run_of(pod, app).is_some_and(is_running));
        OwnContainers { restarts: app.map(|app| app.restart_count), processes }
    }

    pub fn has_app(&self) -> bool {
        self.processes.keys().any(|run| run.starts_with("app."))
    }

    pub fn is_unchanged_since(&self, before: &OwnContainers) -> bool {
        self.processes == before.processes && (before.restarts.is_none() || self.restarts == before.restarts)
    }
}

/// Invariant H: the last rollout has finished, and each selected pod runs one injected sidecar of the right version. If
/// a fault made the rollout fail, that is the stable version.
pub fn converged(sidecar: &Sidecar, pods: &[Pod], processes: &[Process]) -> Result<(), String> {
    let status = &sidecar.status;
    let wanted = match status.phase {
        Phase::Complete => Some(&sidecar.spec.template),
        Phase::RolledBack => status.find(status.stable_revision).map(|stable| &stable.template),
        _ => None,
    };

    let state = format!("the release is {:?}: {} {:?}", status.phase, status.message, status.problems);
    let is_selected = |pod: &&Pod| pod.meta().labels.get(LONG_LIVED_LABEL).is_some_and(|value| value == "true");
    for pod in pods.iter().filter(is_selected).filter(|pod| !pod.is_terminal()) {
        let sidecars = main_processes(pod, processes).filter(|(run, _)| run.starts_with(INJECTED_SIDECAR));
        let versions: Vec<&str> = sidecars.filter_map(|(_, one)| one.command.split_whitespace().next_back()).collect();
        if wanted.is_none_or(|wanted| wanted.container.args != versions) {
            return Err(format!("H: the pod {} runs the helpers {versions:?}, and {state}", pod.name()));
        }
    }

    Ok(())
}

mod tests {
    use minipod_proto::sidecars::Revision;
    use minipod_proto::v1::ContainerStatus;

    use super::*;

    fn pinned_pod(restart_count: i32) -> Pod {
        let mut pod = crate::pods::pinned_pod("a").pod();
        pod.meta_mut().uid = "uid".to_owned();
        let container_id = "minipod://uid/app/0".to_owned();
        pod.status_mut().container_statuses.push(ContainerStatus { container_id, restart_count, ..Default::default() });
        pod
    }

    fn process(run: &str, pid: u32, start_ticks: u64) -> Process {
        let cgroup = format!("/node/uid/{run}");
        let command = format!("sh version-{pid}");
        Process { pid, inner_pid: 1, start_ticks, command, namespaces: BTreeMap::new(), cgroup }
    }

    #[test]
    fn a_sidecar_rollout_that_changes_an_app_is_detected() {
        let before = OwnContainers::of(&pinned_pod(0), &[process("app.0", 7, 70), process("helper.0", 1, 10)]);
        for (pid, start_ticks, restarts, is_unchanged) in
            [(7, 70, 0, true), (8, 70, 0, false), (7, 71, 0, false), (7, 70, 1, false)]
        {
            let processes = [process("app.0", pid, start_ticks), process("helper-abcdef.0", 2, 20)];
            let now = OwnContainers::of(&pinned_pod(restarts), &processes);
            assert_eq!(now.is_unchanged_since(&before), is_unchanged, "{now:?}");
        }
    }

    #[test]
    fn sidecars_that_do_not_converge_are_found() {
        let mut sidecar = Sidecar::default();
        let mut stable = Revision { number: 1, ..Revision::default() };
        stable.template.container.args = vec!["version-1".to_owned()];
        sidecar.spec.template.container.args = vec!["version-2".to_owned()];
        (sidecar.status.stable_revision, sidecar.status.revisions) = (1, vec![stable]);

        for (phase, versions, is_good) in [
            (Phase::Complete, &[2][..], true),
            (Phase::RolledBack, &[1], true),
            (Phase::Complete, &[1], false),
            (Phase::Complete, &[1, 2], false),
            (Phase::Complete, &[2, 2], false),
            (Phase::Complete, &[], false),
            (Phase::RolledBack, &[2], false),
            (Phase::Progressing, &[2], false),
        ] {
            sidecar.status.phase = phase;
            let processes: Vec<Process> = versions.iter().map(|&version| process("helper.0", version, 0)).collect();
            assert_eq!(converged(&sidecar, &[pinned_pod(0)], &processes).is_ok(), is_good, "{phase:?} {versions:?}");
        }
    }
}
