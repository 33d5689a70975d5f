//! Dry-runs a new revision of a Sidecar (an object that injects a container into selected pods) against the pod
//! templates of workloads that currently have no pod to update. This applies until a pod has run the revision
//! successfully. A `trial` is one such dry run.

use std::collections::{HashMap, HashSet};

use minipod_api_types::{CronJob, DecodedObject, Job};
use minipod_decisions::{
    jobs::may_create_pods,
    sidecar::{TemplateTrial, TrialSubject},
};
use minipod_proto::{
    Kind, Resource,
    resources::{node_allocatable, pod_requests},
    sidecars::{Revision, Sidecar},
    templates,
    v1::{Pod, Time},
};

use super::{
    history,
    selected_pod::{SelectedPod, UpdateState},
    selection::{Injectors, Selection},
    versions,
};
use crate::{ClusterView, PlanContext, needed_config, rollout_analysis::FailureCause};

#[derive(Debug)]
enum Outcome {
    NotSelected,
    Passed,
    /// The pod would start without the sidecar (`helper` in messages).
    Skipped {
        why: FailureCause,
        had_sidecar: bool,
    },
    /// The pod would wait for a ConfigMap or a Secret, which may come with the same manifest.
    Waits {
        why: FailureCause,
        since: Time,
    },
    /// The pod would not start.
    Failed(FailureCause),
}

/// The results for one generation of a Sidecar, by the uid of the checked object.
#[derive(Debug, Default)]
pub struct TemplateResults {
    generation: (String, i64),
    outcomes: HashMap<String, (TrialSubject, Outcome)>,
}

/// The state of the dry runs.
#[derive(Debug, Default)]
pub(super) struct TemplateChecks {
    pub due: Vec<TemplateTrial>,
    /// Whether a workload has not been tried at all, or would have to wait.
    pub is_open: bool,
    pub failure: Option<FailureCause>,
    /// A message about a workload whose pods would wait, or start without the sidecar.
    pub note: Option<String>,
}

impl TemplateResults {
    /// Records the admission result.
    pub fn note(&mut self, trial: TemplateTrial, refusal: Option<String>) {
        let outcome = refusal.map_or(Outcome::Passed, |why| Outcome::Failed(trial.failure(&why)));
        let subject = trial.subject;
        self.outcomes.insert(subject.uid.clone(), (subject, outcome));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.outcomes.is_empty()
    }

    pub(super) fn template_checks(
        &mut self,
        sidecar: &Sidecar,
        members: &[SelectedPod],
        context: &PlanContext,
    ) -> TemplateChecks {
        let view = context.view;
        let mut known = std::mem::take(&mut self.outcomes);
        let mut template_checks = TemplateChecks::default();
        let Some(revision) = history::unverified(&sidecar.status) else {
            return template_checks;
        };

        let generation = (sidecar.metadata.uid.clone(), sidecar.metadata.generation);
        if self.generation != generation {
            known.clear();
            self.generation = generation;
        }

        let (left_out, reached): (Vec<&SelectedPod>, Vec<&SelectedPod>) =
            members.iter().partition(|member| matches!(member.state, UpdateState::LeftOut));
        let with_old_pods = workloads(&left_out);
        let with_reached_pods = workloads(&reached);

        // A workload that scales up from zero meanwhile still counts as waiting. Otherwise its starting pod would get
        // the revision.
        let waits = |uid: &&str| matches!(known.get(*uid), Some((_, Outcome::Waits { .. })));
        let woken: HashSet<&str> = with_reached_pods.iter().copied().filter(waits).collect();
        let mut fitter =
            TemplateInjector { sidecar, revision, view, selection: Selection::of(sidecar), others: HashMap::new() };
        let mut visit = |subject: TrialSubject, lacks_pods: &dyn Fn() -> bool, pod: &dyn Fn() -> Option<Pod>| {
            let (is_first, since) = match known.remove(&subject.uid) {
                None => (true, context.now),
                Some((_, Outcome::Waits { since, .. })) => (true, context.corrected(since)),
                Some((old, outcome))
                    if old.resource_version == subject.resource_version || matches!(outcome, Outcome::Failed(_)) =>
                {
                    self.outcomes.insert(subject.uid, (old, outcome));
                    return;
                }
                Some(_) => (false, context.now),
            };
            let outcome = match fitter.fit(pod(), &subject.name) {
                Ok((with, without)) => {
                    let lacks_pods = lacks_pods();
                    let needs_quota = lacks_pods && !woken.contains(subject.uid.as_str());
                    let missing = if lacks_pods { needed_config::missing(&with, view) } else { None };
                    let Some(missing) = missing.filter(|_| needed_config::missing(&without, view).is_none()) else {
                        template_checks.is_open |= is_first;
                        return template_checks.due.push(TemplateTrial { with, without, needs_quota, subject });
                    };

                    let why =
                        FailureCause::quoting(format!("the sidecar could not start in {}", subject.name), missing);
                    let deadline = since.plus_seconds(sidecar.spec.rollout.deadline_seconds);
                    if context.is_past(deadline) { Outcome::Failed(why) } else { Outcome::Waits { why, since } }
                }
                Err(outcome) => outcome,
            };
            self.outcomes.insert(subject.uid.clone(), (subject, outcome));
        };

        for kind in templates::KINDS {
            for workload in view.list(kind, &sidecar.metadata.namespace) {
                let uid = workload.meta().uid.as_str();
                if may_create_pods(&workload) && (!with_reached_pods.contains(uid) || woken.contains(uid)) {
                    let subject = TrialSubject::of_workload(kind, &workload);
                    let lacks_pods = || !with_old_pods.contains(uid) && wants_pods(kind, workload.decoded());
                    visit(subject, &lacks_pods, &|| templates::first_pod_of(&workload));
                }
            }
        }

        let mut bare: Vec<&Pod> =
            left_out.iter().filter(|member| member.workload.is_none()).map(|member| member.pod).collect();
        bare.dedup_by_key(|pod| pod.namespace().to_owned());
        for pod in bare {
            let name = format!("a new pod like {}", pod.key());
            let subject = TrialSubject { uid: pod.uid().to_owned(), resource_version: String::new(), name };
            visit(subject, &|| false, &|| Some(pod.clone()));
        }

        self.sum_up(&mut template_checks, !reached.is_empty());
        template_checks
    }

    /// Picks the alphabetically first of several messages, so that the status does not change with the order of a hash
    /// table.
    fn sum_up(&self, template_checks: &mut TemplateChecks, has_pods: bool) {
        let mut failures = Vec::new();
        let mut skips = Vec::new();
        let mut losses = Vec::new();
        let mut fits_somewhere = has_pods || !template_checks.due.is_empty();
        for (_, outcome) in self.outcomes.values() {
            match outcome {
                Outcome::NotSelected => {}
                Outcome::Passed => fits_somewhere = true,
                Outcome::Skipped { why, had_sidecar } => {
                    skips.push(why);
                    losses.extend(had_sidecar.then_some(why));
                }
                Outcome::Waits { why, .. } => {
                    (template_checks.is_open, fits_somewhere) = (true, true);
                    skips.push(why);
                }
                Outcome::Failed(why) => failures.push(why),
            }
        }

        let misfit =
            losses.into_iter().min().filter(|_| !fits_somewhere).map(|why| why.prefixed("no pod can get it; "));
        template_checks.failure = failures.into_iter().min().cloned().or(misfit);
        template_checks.note = skips.into_iter().min().map(|why| why.message.clone());
    }
}

/// Whether a workload is neither scaled to 0 nor suspended.
fn wants_pods(kind: Kind, workload: &DecodedObject) -> bool {
    match kind {
        Kind::Job => workload.content::<Job>().is_some_and(|job| !job.spec.suspend()),
        Kind::CronJob => workload.content::<CronJob>().is_some_and(|cron| !cron.spec.suspend),
        _ => !kind.has_scale() || workload.workload().is_some_and(|fields| fields.replicas != 0),
    }
}

fn workloads<'a>(members: &[&'a SelectedPod]) -> HashSet<&'a str> {
    members.iter().filter_map(|member| Some(member.workload.as_ref()?.uid.as_str())).collect()
}

struct TemplateInjector<'a> {
    sidecar: &'a Sidecar,
    revision: &'a Revision,
    view: &'a dyn ClusterView,
    selection: Selection,
    /// The other Sidecars, by namespace.
    others: HashMap<String, Injectors>,
}

impl TemplateInjector<'_> {
    /// Returns the pod with and without the revision, or the outcome if it is known without running admission.
    fn fit(&mut self, pod: Option<Pod>, name: &str) -> Result<(Pod, Pod), Outcome> {
        let TemplateInjector { sidecar, view, .. } = *self;
        let mut pod = pod.filter(|pod| self.selection.has(pod, view)).ok_or(Outcome::NotSelected)?;
        let others = self.others.entry(pod.namespace().to_owned());
        let others = others.or_insert_with_key(|namespace| Injectors::of(view, namespace).without(&sidecar.source()));
        others.add_sidecars(&mut pod, view);

        let with = |revision| versions::new_pod_with(&pod, versions::of(sidecar, revision, false));
        let stable = sidecar.status.find(sidecar.status.stable_revision).filter(|stable| stable.released);
        let before = stable.and_then(|stable| with(stable).ok());
        let after = with(self.revision).map_err(|blocker| Outcome::Skipped {
            why: FailureCause::quoting(format!("{name} would be skipped"), blocker.message),
            had_sidecar: before.is_some(),
        })?;

        let before = before.unwrap_or(pod);
        if let (Ok(old), Ok(new)) = (pod_requests(before.spec()), pod_requests(after.spec()))
            && !new.fits(&old)
        {
            let nodes = view.list(Kind::Node, "");
            let sizes = || nodes.iter().filter_map(|node| node_allocatable(node.as_node()?).ok());
            if !sizes().any(|size| new.fits(&size)) && sizes().any(|size| old.fits(&size)) {
                let why = format!("{name} would request more with it than any node has");
                return Err(Outcome::Failed(FailureCause::plain(why)));
            }
        }

        Ok((after, before))
    }
}
