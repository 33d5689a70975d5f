//! Wakes the sleeping (scaled-to-zero) workloads that backup hooks need, and keeps them awake. Otherwise a pod could
//! stop between its pre-backup and post-backup hooks.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use minipod_decisions::consumers;
use minipod_proto::{
    Kind, Phase, Resource,
    selector::LabelSelector,
    templates,
    v1::{Object, Pod},
};

use super::{JobError, WakeOutcome, attempt::BackupAttempt};

/// The workloads of one namespace that an attempt has woken, by `KIND/NAME`. They may sleep when this is dropped.
#[derive(Clone, Default)]
pub(super) struct WokenWorkloads(BTreeMap<String, WakeOutcome>);

/// Those of a hook's pods that belong to sleeping workloads.
#[derive(Default)]
pub(super) struct SleepingPods {
    /// Whether the hook selects a workload that is still stopped.
    pub has_stopped: bool,
    /// Placeholders for the pods that need the hook but did not start, each with the reason.
    pub failed_wakes: Vec<(Pod, JobError)>,
}

impl WokenWorkloads {
    /// Wakes each workload with a selected pod for which `needs_hook` returns true. It tries each workload only once.
    pub async fn wake(
        &mut self,
        attempt: &BackupAttempt,
        namespace: &str,
        selector: &LabelSelector,
        needs_hook: &(dyn Fn(&Pod) -> bool + Sync),
    ) -> SleepingPods {
        let view = attempt.destination.view();
        let is_selected = |pod: &Pod| selector.matches(&pod.meta().labels);
        let mut wakes = Vec::new();
        for workload in consumers::workloads_with_sleep(view, namespace) {
            let name = name_of(&workload);
            let wanted = templates::pods_of(&workload).into_iter().find(|pod| is_selected(pod) && needs_hook(pod));
            if let Some(pod) = wanted.filter(|_| !self.0.contains_key(&name)) {
                wakes.push(async move { (name, attempt.environment.wake(&pod).await) });
            }
        }
        self.0.extend(join_all(wakes).await);

        let listed = view.select(Kind::Pod, namespace, selector);
        let running: Vec<&Pod> = listed.iter().filter_map(|pod| pod.as_pod()).filter(|pod| is_running(pod)).collect();
        let mut found = SleepingPods::default();
        for workload in consumers::workloads_with_sleep(view, namespace) {
            let name = name_of(&workload);
            // A sleeping workload has no ready pods, although one may still be running.
            let serving = if templates::stopped_state(&workload).is_some() { &[][..] } else { &running[..] };
            let failure = self.0.get(&name).and_then(|outcome| outcome.failure.clone());
            let failure = failure.map(|error| error.context(&format!("{name} has not woken from its sleep")));
            for pod in templates::stand_ins([&*workload], serving).into_iter().filter(is_selected) {
                found.has_stopped = true;
                found.failed_wakes.extend(failure.clone().filter(|_| needs_hook(&pod)).map(|error| (pod, error)));
            }
        }
        found
    }
}

pub(super) fn is_running(pod: &Pod) -> bool {
    pod.phase() == Phase::Running && !pod.is_terminating()
}

fn name_of(workload: &Object) -> String {
    format!("{}/{}", workload.kind_of().map_or("", Kind::name).to_lowercase(), workload.meta().name)
}
