//! Reduces a pod to its *symptoms*: what it waits for, and which containers keep failing. The problem tracker keeps
//! only those, so that an evaluation reads just one pod per problem.

mod causes;
mod streak;
mod wait;

use minipod_clock::Timers;
use minipod_diagnosis::{Context, status::all_containers};
use minipod_proto::{Kind, Resource, v1::Pod};

pub(crate) use self::{
    causes::{describe, is_blocked, is_fault},
    streak::FailureStreak,
    wait::Wait,
};
use crate::{ProblemKind, ProblemObject, TimeScale};

/// A pod that is not serving, or has failed recently.
pub(crate) struct SuspectPod {
    pub uid: String,
    /// The pod's controller, or else the pod itself.
    pub owner: ProblemObject,
    /// Empty for a pod without a node.
    pub node: String,
    pub created_ms: i64,
    wait: Option<Wait>,
    streaks: Vec<FailureStreak>,
}

/// One thing that is wrong with a pod.
#[derive(Clone, Copy)]
pub(crate) enum Symptom<'a> {
    Waits(&'a Wait),
    Fails(&'a FailureStreak),
}

impl<'a> Symptom<'a> {
    /// The kind of problem that the symptom can become.
    pub fn kind(self) -> Option<ProblemKind> {
        match self {
            Symptom::Waits(wait) => wait.kind,
            Symptom::Fails(streak) if streak.is_out_of_memory => Some(ProblemKind::PodOutOfMemory),
            Symptom::Fails(_) => Some(ProblemKind::PodCrashing),
        }
    }

    /// From when the symptom is a fault. `None` for progress without a limit, and for a container that has recovered.
    pub fn fault_from_ms(self) -> Option<i64> {
        match self {
            Symptom::Waits(wait) => wait.fault_from_ms(),
            Symptom::Fails(streak) => streak.is_fault().then_some(i64::MIN),
        }
    }

    /// Whether the symptom belongs to a problem of this kind. A container that is short of memory may be killed in one
    /// run, and exit with an error in the next.
    pub fn fits(self, kind: ProblemKind) -> bool {
        match self {
            Symptom::Waits(wait) => wait.kind == Some(kind),
            Symptom::Fails(_) => matches!(kind, ProblemKind::PodCrashing | ProblemKind::PodOutOfMemory),
        }
    }

    /// The Sidecar object, if the symptom belongs to the container that it injected.
    pub fn sidecar(self) -> Option<&'a ProblemObject> {
        match self {
            Symptom::Waits(wait) => wait.sidecar.as_deref(),
            Symptom::Fails(streak) => streak.sidecar.as_deref(),
        }
    }
}

impl SuspectPod {
    /// `None` for a pod without symptoms. `before` is the result for the previous state of the pod.
    pub fn of(pod: &Pod, before: Option<SuspectPod>, time_scale: TimeScale) -> Option<SuspectPod> {
        let before = before.filter(|before| before.uid == pod.uid());
        let (earlier_wait, earlier_streaks) = before.map(|before| (before.wait, before.streaks)).unwrap_or_default();
        let wait = Wait::of(pod, earlier_wait.as_ref(), time_scale);
        let streaks: Vec<FailureStreak> = all_containers(pod)
            .filter_map(|(spec, status)| FailureStreak::of(pod, spec, status, &earlier_streaks, time_scale))
            .collect();
        (wait.is_some() || !streaks.is_empty()).then(|| SuspectPod {
            uid: pod.uid().to_owned(),
            owner: ProblemObject::controller_of(pod.meta()).unwrap_or_else(|| ProblemObject::of(Kind::Pod, pod.meta())),
            node: pod.node_name().unwrap_or_default().to_owned(),
            created_ms: pod.meta().creation_timestamp.map_or(0, |time| time.unix_ms()),
            wait,
            streaks,
        })
    }

    /// Replaces unusable timestamps, and drops the failure streaks that are over. Returns whether any symptoms remain.
    pub fn refresh(&mut self, timers: Timers, is_first_evaluation: bool) -> bool {
        if is_first_evaluation {
            self.streaks.iter_mut().for_each(|streak| streak.estimate_earlier_failures(self.created_ms));
        }
        if let Some(wait) = &mut self.wait {
            wait.refresh(timers);
        }
        self.streaks.retain_mut(|streak| streak.refresh(timers));
        self.wait.is_some() || !self.streaks.is_empty()
    }

    pub fn symptoms(&self) -> impl Iterator<Item = Symptom<'_>> {
        self.streaks.iter().map(Symptom::Fails).chain(self.wait.iter().map(Symptom::Waits))
    }
}

/// The context for diagnosing from the pod alone.
fn context_of(time_scale: TimeScale) -> Context<'static> {
    Context { time_divisor: time_scale.divisor(), ..Context::default() }
}

/// The Sidecar or ClusterSidecar that injected this container.
fn sidecar_of(pod: &Pod, container: &str) -> Option<Box<ProblemObject>> {
    let (kind, name) = pod.spec().helper(container)?.source.split_once('/')?;
    let namespace = if kind == Kind::Sidecar.name() { pod.namespace() } else { "" };
    Some(Box::new(ProblemObject { kind: kind.to_owned(), namespace: namespace.to_owned(), name: name.to_owned() }))
}
