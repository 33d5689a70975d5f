//! Tries an unproved revision on the pods that workloads would make, where no pod is there to get it.

use std::collections::{HashMap, HashSet};

use minipod_proto::{
    Kind, Resource,
    resources::{node_allocatable, pod_requests},
    sidecars::{Revision, Sidecar},
    templates,
    v1::{Object, Pod},
};

use super::{
    history,
    member::{Member, State},
    selection::{Injectors, Selection},
    versions,
};
use crate::View;

/// A question to admission: does it refuse a new pod only because of the revision?
#[derive(Debug)]
pub struct TemplateTrial {
    /// The pod with the revision.
    pub with: Pod,
    /// The pod as it would be after a rollback.
    pub without: Pod,
    /// Whether the quotas must have room for the pod. Otherwise it would replace a pod that they count already.
    pub needs_quota: bool,
    subject: Subject,
}

/// A state of a workload, or a pod that stands for later ones of its kind.
#[derive(Debug)]
struct Subject {
    uid: String,
    /// A wake changes the workload's status, so the trial is repeated when it matters.
    resource_version: String,
    name: String,
}

#[derive(Debug)]
enum Outcome {
    NotSelected,
    Passed,
    /// The pod would start without the helper.
    Skipped {
        why: String,
        had_helper: bool,
    },
    /// The pod would not start.
    Failed(String),
}

/// The results for one generation of a Sidecar, by the subject's uid.
#[derive(Debug, Default)]
pub struct Tried {
    generation: (String, i64),
    outcomes: HashMap<String, (Subject, Outcome)>,
}

/// The state of the trials.
#[derive(Debug, Default)]
pub(super) struct Survey {
    pub due: Vec<TemplateTrial>,
    /// Whether a workload has not been tried at all.
    pub is_open: bool,
    pub failure: Option<String>,
    /// Names a workload whose pods would start without the helper.
    pub skipped: Option<String>,
}

impl Tried {
    /// Notes the answer of admission.
    pub fn note(&mut self, trial: TemplateTrial, refusal: Option<String>) {
        let subject = trial.subject;
        let failed = |why| Outcome::Failed(format!("admission refuses {} with it: {why}", subject.name));
        let outcome = refusal.map_or(Outcome::Passed, failed);
        self.outcomes.insert(subject.uid.clone(), (subject, outcome));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.outcomes.is_empty()
    }

    pub(super) fn survey(&mut self, sidecar: &Sidecar, members: &[Member], view: &dyn View) -> Survey {
        let (mut known, mut survey) = (std::mem::take(&mut self.outcomes), Survey::default());
        let Some(revision) = history::unproved(&sidecar.status) else {
            return survey;
        };
        let generation = (sidecar.metadata.uid.clone(), sidecar.metadata.generation);
        if self.generation != generation {
            known.clear();
            self.generation = generation;
        }
        let (left_out, reached): (Vec<&Member>, Vec<&Member>) =
            members.iter().partition(|member| matches!(member.state, State::LeftOut));
        let (with_old_pods, with_reached_pods) = (workloads(&left_out), workloads(&reached));
        let mut fitter = Fitter { sidecar, revision, view, selection: Selection::of(sidecar), others: HashMap::new() };
        let mut visit = |subject: Subject, needs_quota: bool, pod: &dyn Fn() -> Option<Pod>| {
            let outcome = match known.remove(&subject.uid) {
                Some((old, outcome)) if old.resource_version == subject.resource_version => outcome,
                Some((_, failed @ Outcome::Failed(_))) => failed,
                old => match fitter.fit(pod(), &subject.name) {
                    Ok((with, without)) => {
                        survey.is_open |= old.is_none();
                        return survey.due.push(TemplateTrial { with, without, needs_quota, subject });
                    }
                    Err(outcome) => outcome,
                },
            };
            self.outcomes.insert(subject.uid.clone(), (subject, outcome));
        };
        for kind in templates::KINDS {
            for workload in view.list(kind, &sidecar.metadata.namespace) {
                let uid = workload.meta().uid.as_str();
                if templates::is_current(&workload) && !with_reached_pods.contains(uid) {
                    let subject = Subject::of_workload(kind, &workload);
                    visit(subject, !with_old_pods.contains(uid), &|| templates::first_pod_of(&workload));
                }
            }
        }
        let mut bare: Vec<&Pod> = left_out.iter().filter(|it| it.workload.is_none()).map(|it| it.pod).collect();
        bare.dedup_by_key(|pod| pod.namespace().to_owned());
        for pod in bare {
            let name = format!("a new pod like {}", pod.key());
            let subject = Subject { uid: pod.uid().to_owned(), resource_version: String::new(), name };
            visit(subject, false, &|| Some(pod.clone()));
        }
        self.sum_up(&mut survey, !reached.is_empty());
        survey
    }

    /// Takes the least of several messages, so that the status does not change with the order of a hash table.
    fn sum_up(&self, survey: &mut Survey, has_pods: bool) {
        let (mut failures, mut skips, mut losses) = (Vec::new(), Vec::new(), Vec::new());
        let mut fits_somewhere = has_pods || !survey.due.is_empty();
        for (_, outcome) in self.outcomes.values() {
            match outcome {
                Outcome::NotSelected => {}
                Outcome::Passed => fits_somewhere = true,
                Outcome::Skipped { why, had_helper } => {
                    skips.push(why);
                    losses.extend(had_helper.then_some(why));
                }
                Outcome::Failed(why) => failures.push(why),
            }
        }
        let misfit =
            losses.into_iter().min().filter(|_| !fits_somewhere).map(|why| format!("no pod can get it; {why}"));
        survey.failure = failures.into_iter().min().cloned().or(misfit);
        survey.skipped = skips.into_iter().min().cloned();
    }
}

impl Subject {
    fn of_workload(kind: Kind, workload: &Object) -> Subject {
        let (meta, name) = (workload.meta(), format!("the pods of {kind} {}", workload.key()));
        Subject { uid: meta.uid.clone(), resource_version: meta.resource_version.clone(), name }
    }
}

fn workloads<'a>(members: &[&'a Member]) -> HashSet<&'a str> {
    members.iter().filter_map(|member| Some(member.workload.as_ref()?.uid.as_str())).collect()
}

struct Fitter<'a> {
    sidecar: &'a Sidecar,
    revision: &'a Revision,
    view: &'a dyn View,
    selection: Selection,
    /// The other Sidecars, by namespace.
    others: HashMap<String, Injectors>,
}

impl Fitter<'_> {
    /// The pod with the revision and without it, or the outcome if that needs no admission.
    fn fit(&mut self, pod: Option<Pod>, name: &str) -> Result<(Pod, Pod), Outcome> {
        let Fitter { sidecar, view, .. } = *self;
        let mut pod = pod.filter(|pod| self.selection.has(pod, view)).ok_or(Outcome::NotSelected)?;
        let others = self.others.entry(pod.namespace().to_owned());
        let others = others.or_insert_with_key(|namespace| Injectors::of(view, namespace).without(&sidecar.source()));
        others.add_helpers(&mut pod, view);
        let with = |revision| versions::new_pod_with(&pod, versions::of(sidecar, revision, false));
        let stable = sidecar.status.find(sidecar.status.stable_revision).filter(|stable| stable.released);
        let before = stable.and_then(|stable| with(stable).ok());
        let after = with(self.revision).map_err(|obstacle| Outcome::Skipped {
            why: format!("{name} would be skipped: {}", obstacle.message),
            had_helper: before.is_some(),
        })?;
        let before = before.unwrap_or(pod);
        if let (Ok(old), Ok(new)) = (pod_requests(before.spec()), pod_requests(after.spec()))
            && !new.fits(&old)
        {
            let nodes = view.list(Kind::Node, "");
            let sizes = || nodes.iter().filter_map(|node| node_allocatable(node.as_node()?).ok());
            if !sizes().any(|size| new.fits(&size)) && sizes().any(|size| old.fits(&size)) {
                return Err(Outcome::Failed(format!("{name} would request more with it than any node has")));
            }
        }
        Ok((after, before))
    }
}
