//! Chooses the pods in which the hooks of one namespace run, and the claims that a failed hook costs.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use minipod_proto::{Kind, Resource, claims, data_kinds::Hook, selector::LabelSelector, v1::Pod};

use super::{
    Attempt, Setback,
    attempt::Making,
    sleepers::{Sleepers, SleepingPods, is_running},
};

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
    sleepers: Sleepers,
}

/// The pods that a hook selects.
#[derive(Default)]
struct HookPods {
    /// The running pods. If there is none, the other pods, in which the hook then fails.
    pods: Vec<Pod>,
    /// See [`SleepingPods::unwoken`].
    unwoken: Vec<(Pod, Setback)>,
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
            sleepers: Sleepers::default(),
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
        let making = Arc::clone(&self.making);
        for (index, hook) in making.plan.spec.hooks.iter().enumerate() {
            let path = format!("spec.hooks[{index}]");
            let HookPods { pods, unwoken } = match self.pods(hook).await {
                Ok(found) => found,
                Err(setback) => {
                    self.go_on_without_pod(setback.about(&path))?;
                    continue;
                }
            };

            for (stand_in, setback) in unwoken {
                let concerned = self.pending_of(&stand_in);
                let setback = setback.about(&path);
                if concerned.is_empty() {
                    self.go_on_without_pod(setback.clone())?;
                }
                failed.extend(concerned.into_iter().map(|name| (name.to_owned(), setback.clone())));
            }

            for pod in pods {
                let concerned = self.pending_of(&pod);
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

    /// An application that is scaled down, or that cannot wake, must not end the scheduled backups of its namespace.
    fn go_on_without_pod(&mut self, setback: Setback) -> Attempt<()> {
        if self.making.plan.spec.schedule.is_empty() {
            return Err(setback);
        }
        self.warnings.push(setback.message().to_owned());
        Ok(())
    }

    fn pending_of<'a>(&self, pod: &'a Pod) -> BTreeSet<&'a str> {
        claims::of_pod(pod).into_iter().filter(|name| self.pending.contains(*name)).collect()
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
        let making = Arc::clone(&self.making);
        for (index, hook) in making.plan.spec.after_hooks.iter().enumerate() {
            let path = format!("spec.afterHooks[{index}]");
            match self.pods(hook).await {
                Ok(HookPods { pods, unwoken }) => {
                    failures.extend(unwoken.into_iter().map(|(_, setback)| setback.about(&path)));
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

    /// Wakes the pods that sleep.
    async fn pods(&mut self, hook: &Hook) -> Attempt<HookPods> {
        if !self.is_here(hook) {
            return Ok(HookPods::default());
        }

        let selector = LabelSelector::from_message(&hook.selector).map_err(|error| Setback::Fail(error.to_string()))?;
        let needs_hook = |pod: &Pod| uses_any(pod, &self.pending) || !uses_any(pod, &self.settled);
        let SleepingPods { has_stopped, unwoken } =
            self.sleepers.wake(&self.making, &self.namespace, &selector, &needs_hook).await;
        let selected = self.making.shelf.view().select(Kind::Pod, &self.namespace, &selector);
        let mut pods: Vec<Pod> = selected.iter().filter_map(|object| object.as_pod().cloned()).collect();
        if pods.is_empty() && !has_stopped {
            return Err(Setback::Retry(format!("no running pod has the labels {selector}")));
        }
        if has_stopped || pods.iter().any(is_running) {
            pods.retain(is_running);
        }

        pods.retain(needs_hook);
        Ok(HookPods { pods, unwoken })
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

fn uses_any(pod: &Pod, names: &BTreeSet<String>) -> bool {
    claims::of_pod(pod).into_iter().any(|name| names.contains(name))
}
