//! Runs a namespace's pre- and post-backup hooks: selects their pods, and determines which PVCs a failed hook excludes
//! from the backup.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use minipod_proto::{Kind, Resource, claims, data_kinds::Hook, selector::LabelSelector, v1::Pod};

use super::{
    JobError, JobResult,
    attempt::BackupAttempt,
    wake::{SleepingPods, WokenWorkloads, is_running},
};

#[derive(Clone)]
pub(super) struct Hooks {
    attempt: Arc<BackupAttempt>,
    namespace: String,
    /// The PVCs that the attempt saves.
    pending: BTreeSet<String>,
    /// The PVCs that are saved already, or cannot be saved. Their pods need no hook.
    settled: BTreeSet<String>,
    /// Whether the post-backup hooks still have to run.
    is_armed: bool,
    /// A message for each failure that did not exclude a PVC.
    warnings: Vec<String>,
    woken: WokenWorkloads,
}

/// The pods that a hook selects.
#[derive(Default)]
struct HookPods {
    /// The running pods. If there is none, the other pods, in which the hook then fails.
    pods: Vec<Pod>,
    /// See [`SleepingPods::failed_wakes`].
    failed_wakes: Vec<(Pod, JobError)>,
}

impl Hooks {
    pub fn new(attempt: &Arc<BackupAttempt>, namespace: &str) -> Hooks {
        Hooks {
            attempt: Arc::clone(attempt),
            namespace: namespace.to_owned(),
            pending: BTreeSet::new(),
            settled: BTreeSet::new(),
            // The interrupted attempt may have left an application in backup mode.
            is_armed: attempt.was_interrupted,
            warnings: Vec::new(),
            woken: WokenWorkloads::default(),
        }
    }

    pub fn arm(&mut self, pending: BTreeSet<String>, settled: BTreeSet<String>) {
        (self.pending, self.settled, self.is_armed) = (pending, settled, true);
    }

    pub fn has_pre_backup_hooks(&self) -> bool {
        self.attempt.plan.spec.hooks.iter().any(|hook| self.is_here(hook))
    }

    /// Returns the PVCs whose hook has failed. Fails if it is not known which PVCs a failure affects.
    pub async fn before(&mut self) -> JobResult<BTreeMap<String, JobError>> {
        let mut failed = BTreeMap::new();
        let attempt = Arc::clone(&self.attempt);
        for (index, hook) in attempt.plan.spec.hooks.iter().enumerate() {
            let path = format!("spec.hooks[{index}]");
            let HookPods { pods, failed_wakes } = match self.pods(hook).await {
                Ok(found) => found,
                Err(error) => {
                    self.continue_without_pod(error.context(&path))?;
                    continue;
                }
            };

            for (placeholder, error) in failed_wakes {
                let concerned = self.pending_of(&placeholder);
                let error = error.context(&path);
                if concerned.is_empty() {
                    self.continue_without_pod(error.clone())?;
                }
                failed.extend(concerned.into_iter().map(|name| (name.to_owned(), error.clone())));
            }

            for pod in pods {
                let concerned = self.pending_of(&pod);
                if concerned.iter().any(|name| failed.contains_key(*name)) {
                    continue;
                }
                let Err(error) = self.run(hook, &path, &pod).await else { continue };
                if concerned.is_empty() {
                    return Err(error);
                }
                failed.extend(concerned.into_iter().map(|name| (name.to_owned(), error.clone())));
            }
        }

        Ok(failed)
    }

    /// An application that is scaled down, or that cannot wake, must not block the scheduled backups of its namespace.
    fn continue_without_pod(&mut self, error: JobError) -> JobResult<()> {
        if self.attempt.plan.spec.schedule.is_empty() {
            return Err(error);
        }
        self.warnings.push(error.message().to_owned());
        Ok(())
    }

    fn pending_of<'a>(&self, pod: &'a Pod) -> BTreeSet<&'a str> {
        claims::of_pod(pod).into_iter().filter(|name| self.pending.contains(*name)).collect()
    }

    /// Returns a message for each failure.
    pub async fn after(mut self) -> Vec<String> {
        let failures = if std::mem::take(&mut self.is_armed) { self.run_after().await } else { Vec::new() };
        [std::mem::take(&mut self.warnings), failures].concat()
    }

    async fn run_after(&mut self) -> Vec<String> {
        if self.attempt.was_interrupted {
            self.settled.clear();
        }

        let mut failures = Vec::new();
        let attempt = Arc::clone(&self.attempt);
        for (index, hook) in attempt.plan.spec.after_hooks.iter().enumerate() {
            let path = format!("spec.afterHooks[{index}]");
            match self.pods(hook).await {
                Ok(HookPods { pods, failed_wakes }) => {
                    failures.extend(failed_wakes.into_iter().map(|(_, error)| error.context(&path)));
                    for pod in pods {
                        failures.extend(self.run(hook, &path, &pod).await.err());
                    }
                }
                Err(error) => failures.push(error.context(&path)),
            }
        }

        failures.iter().map(|error| error.message().to_owned()).collect()
    }

    fn is_here(&self, hook: &Hook) -> bool {
        !self.attempt.plan.metadata.namespace.is_empty() || hook.namespace == self.namespace
    }

    /// Selects a hook's pods, and wakes sleeping (scaled-to-zero) workloads if necessary.
    async fn pods(&mut self, hook: &Hook) -> JobResult<HookPods> {
        if !self.is_here(hook) {
            return Ok(HookPods::default());
        }

        let selector =
            LabelSelector::from_message(&hook.selector).map_err(|error| JobError::fail(error.to_string()))?;
        let needs_hook = |pod: &Pod| uses_any(pod, &self.pending) || !uses_any(pod, &self.settled);
        let SleepingPods { has_stopped, failed_wakes } =
            self.woken.wake(&self.attempt, &self.namespace, &selector, &needs_hook).await;
        let selected = self.attempt.destination.view().select(Kind::Pod, &self.namespace, &selector);
        let mut pods: Vec<Pod> = selected.iter().filter_map(|object| object.as_pod().cloned()).collect();
        if pods.is_empty() && !has_stopped {
            return Err(JobError::retry(format!("no running pod has the labels {selector}")));
        }
        if has_stopped || pods.iter().any(is_running) {
            pods.retain(is_running);
        }

        pods.retain(needs_hook);
        Ok(HookPods { pods, failed_wakes })
    }

    async fn run(&self, hook: &Hook, path: &str, pod: &Pod) -> JobResult<()> {
        let ran = match is_running(pod) {
            true => self.attempt.environment.run_hook(hook, pod).await,
            false => Err(JobError::retry("the pod does not run".to_owned())),
        };
        ran.map_err(|error| error.context(&format!("{path} in pod {}", pod.name())))
    }
}

impl Drop for Hooks {
    /// A plan that is deleted during its backup has no next attempt that would run the post-backup hooks.
    fn drop(&mut self) {
        let BackupAttempt { destination, plan, .. } = &*self.attempt;
        if std::mem::take(&mut self.is_armed)
            && !crate::decide::plan::exists(destination.view(), plan)
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let mut hooks = self.clone();
            runtime.spawn(async move { hooks.run_after().await });
        }
    }
}

fn uses_any(pod: &Pod, names: &BTreeSet<String>) -> bool {
    claims::of_pod(pod).into_iter().any(|name| names.contains(name))
}
