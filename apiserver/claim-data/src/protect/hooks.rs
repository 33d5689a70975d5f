//! Chooses the pods in which the hooks of one namespace run, and the claims that a failed hook costs.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use minipod_proto::{Kind, Phase, Resource, claims, data_kinds::Hook, selector::LabelSelector, v1::Pod};

use super::{Attempt, Setback, attempt::Making};

#[derive(Clone)]
pub(super) struct Hooks {
    making: Arc<Making>,
    namespace: String,
    /// The claims that the attempt saves.
    pending: BTreeSet<String>,
    /// The claims that are saved already, or cannot be saved. Their pods need no hook.
    settled: BTreeSet<String>,
    /// Whether the hooks after the backup have yet to run.
    is_armed: bool,
    /// A sentence for each failure that has cost no claim.
    warnings: Vec<String>,
}

impl Hooks {
    pub fn new(making: &Arc<Making>, namespace: &str) -> Hooks {
        Hooks {
            making: Arc::clone(making),
            namespace: namespace.to_owned(),
            pending: BTreeSet::new(),
            settled: BTreeSet::new(),
            // The interrupted attempt may have left an application in its mode for backups.
            is_armed: making.was_interrupted,
            warnings: Vec::new(),
        }
    }

    pub fn arm(&mut self, pending: BTreeSet<String>, settled: BTreeSet<String>) {
        (self.pending, self.settled, self.is_armed) = (pending, settled, true);
    }

    pub fn has_before(&self) -> bool {
        self.making.plan.spec.hooks.iter().any(|hook| self.is_here(hook))
    }

    /// Returns the claims whose hook has failed. Fails if it is not known which claims a failure concerns.
    pub async fn before(&mut self) -> Attempt<BTreeMap<String, Setback>> {
        let mut failed = BTreeMap::new();
        for (index, hook) in self.making.plan.spec.hooks.iter().enumerate() {
            let path = format!("spec.hooks[{index}]");
            let pods = match self.pods(hook).map_err(|setback| setback.about(&path)) {
                // An application that sleeps or is scaled down must not end the backups of its namespace.
                Err(setback) if !self.making.plan.spec.schedule.is_empty() => {
                    self.warnings.push(setback.message().to_owned());
                    continue;
                }
                pods => pods?,
            };
            for pod in pods {
                let mut concerned = claims::of_pod(&pod);
                concerned.retain(|name| self.pending.contains(*name));
                if concerned.iter().any(|name| failed.contains_key(*name)) {
                    continue;
                }
                let Err(setback) = self.run(hook, &path, &pod).await else { continue };
                if concerned.is_empty() {
                    return Err(setback);
                }
                failed.extend(concerned.into_iter().map(|name| (name.to_owned(), setback.clone())));
            }
        }
        Ok(failed)
    }

    /// Returns a sentence for each failure.
    pub async fn after(mut self) -> Vec<String> {
        let failures = if std::mem::take(&mut self.is_armed) { self.run_after().await } else { Vec::new() };
        [std::mem::take(&mut self.warnings), failures].concat()
    }

    async fn run_after(&mut self) -> Vec<String> {
        if self.making.was_interrupted {
            self.settled.clear();
        }
        let mut failures = Vec::new();
        for (index, hook) in self.making.plan.spec.after_hooks.iter().enumerate() {
            let path = format!("spec.afterHooks[{index}]");
            match self.pods(hook) {
                Ok(pods) => {
                    for pod in pods {
                        failures.extend(self.run(hook, &path, &pod).await.err());
                    }
                }
                Err(setback) => failures.push(setback.about(&path)),
            }
        }
        failures.iter().map(|setback| setback.message().to_owned()).collect()
    }

    fn is_here(&self, hook: &Hook) -> bool {
        !self.making.plan.metadata.namespace.is_empty() || hook.namespace == self.namespace
    }

    /// The hook's running pods. If it has none, its other pods, in which it then fails.
    fn pods(&self, hook: &Hook) -> Attempt<Vec<Pod>> {
        if !self.is_here(hook) {
            return Ok(Vec::new());
        }
        let selector = LabelSelector::from_message(&hook.selector).map_err(|error| Setback::Fail(error.to_string()))?;
        let selected = self.making.shelf.view().select(Kind::Pod, &self.namespace, &selector);
        let mut pods: Vec<Pod> = selected.iter().filter_map(|object| object.as_pod().cloned()).collect();
        if pods.is_empty() {
            return Err(Setback::Retry(format!("no running pod has the labels {selector}")));
        }
        if pods.iter().any(is_running) {
            pods.retain(is_running);
        }
        pods.retain(|pod| uses_any(pod, &self.pending) || !uses_any(pod, &self.settled));
        Ok(pods)
    }

    async fn run(&self, hook: &Hook, path: &str, pod: &Pod) -> Attempt<()> {
        let ran = match is_running(pod) {
            true => self.making.origin.run_hook(hook, pod).await,
            false => Err(Setback::Retry("the pod does not run".to_owned())),
        };
        ran.map_err(|setback| setback.about(&format!("{path} in pod {}", pod.name())))
    }
}

impl Drop for Hooks {
    /// A plan that is deleted during its backup has no next attempt that would run the hooks after the backup.
    fn drop(&mut self) {
        let Making { shelf, plan, .. } = &*self.making;
        if std::mem::take(&mut self.is_armed)
            && !crate::decide::plan::exists(shelf.view(), plan)
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let mut hooks = self.clone();
            runtime.spawn(async move { hooks.run_after().await });
        }
    }
}

fn is_running(pod: &Pod) -> bool {
    pod.phase() == Phase::Running && !pod.is_terminating()
}

fn uses_any(pod: &Pod, names: &BTreeSet<String>) -> bool {
    claims::of_pod(pod).into_iter().any(|name| names.contains(name))
}
