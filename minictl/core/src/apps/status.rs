//! Sums up each app in one line. It judges nothing anew: the state of a pod is its diagnosis, and whether an app could
//! be recovered is the answer of `minictl backup status`. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use minipod_diagnosis::State;
use minipod_proto::v1::{AppRecovery, Problem, ProblemList, RecoveryReport};

use super::facts::{Demand, Member, PodFacts, WorkloadFacts};
use crate::view::project_names::AppId;
use crate::view::text;
use crate::volumes::view::recovery::{self, RecoveryVerdict};

/// How many faults, and how many versions, a line lists.
const MAX_LISTED: usize = 3;
/// A problem of the cluster that keeps all clients out, while the pods are ready.
const CLOSED_CLUSTER: &str = "ClosedAfterRestore";
/// The critical problem that is no outage.
const BACKUP_DAMAGED: &str = "BackupDamaged";

/// What [`summarize`] reads.
pub struct AppInputs<'a> {
    /// The top-level workloads.
    pub workloads: Vec<&'a WorkloadFacts>,
    /// All pods of their namespaces.
    pub pods: Vec<&'a PodFacts>,
    /// `None` if it cannot be read. Only the pods then say whether an app serves.
    pub problems: Option<&'a ProblemList>,
    /// `None` if it cannot be read.
    pub recovery: Option<&'a RecoveryReport>,
}

/// Whether an app serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Availability {
    /// Each workload that should serve has a ready pod, or is asleep.
    Serving,
    /// Some of it serves, or its pods are ready despite a critical problem.
    Degraded,
    /// It should serve, and nothing does.
    Down,
    /// A request wakes it.
    Asleep,
    /// Nothing should run.
    Stopped,
    /// Nothing but Jobs and CronJobs should run.
    JobsOnly,
}

impl Availability {
    /// The state, as tables show it.
    pub fn word(self) -> &'static str {
        match self {
            Availability::Serving => "serving",
            Availability::Degraded => "degraded",
            Availability::Down => "down",
            Availability::Asleep => "asleep",
            Availability::Stopped => "stopped",
            Availability::JobsOnly => "jobs only",
        }
    }
}

/// The status of one app. It displays as one line, whose names are not escaped.
#[derive(Debug, Clone)]
pub struct AppStatus {
    /// The app.
    pub app: AppId,
    /// Whether it serves.
    pub availability: Availability,
    /// What keeps it from serving, such as `db: Crashed`.
    pub faults: Vec<String>,
    /// The images that run, such as `ghcr.io/team/web:2@0123456789ab`. A rollout has the old and the new one.
    pub versions: BTreeSet<String>,
    /// Whether it would survive the loss of a machine.
    pub recovery: RecoveryVerdict,
}

impl AppStatus {
    /// Such as `serving` or `degraded (db: Crashed)`.
    pub fn state_text(&self) -> String {
        let word = self.availability.word();
        if self.faults.is_empty() {
            return word.to_owned();
        }

        format!("{word} ({})", text::first_few(&self.faults, MAX_LISTED))
    }

    /// The first versions, without their registries and paths. Empty if none runs.
    pub fn versions_text(&self) -> String {
        let short = self.versions.iter().filter_map(|version| version.rsplit('/').next());

        text::first_few(BTreeSet::from_iter(short), MAX_LISTED)
    }
}

impl fmt::Display for AppStatus {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}: {}", self.app, self.state_text())?;
        if !self.versions.is_empty() {
            write!(out, "; runs {}", self.versions_text())?;
        }
        write!(out, "; recoverable: {}", self.recovery)
    }
}

/// What belongs to one app.
#[derive(Default)]
struct AppParts<'a> {
    members: BTreeMap<&'a Member, MemberParts<'a>>,
    outages: BTreeSet<&'a str>,
    recovery: Vec<&'a AppRecovery>,
}

struct MemberParts<'a> {
    demand: Demand,
    pods: Vec<&'a PodFacts>,
}

/// The status of each app that has a workload, a pod or data, sorted by namespace.
pub fn summarize(inputs: &AppInputs<'_>) -> Vec<AppStatus> {
    let mut apps = BTreeMap::<AppId, AppParts<'_>>::new();

    for WorkloadFacts { member, demand } in inputs.workloads.iter().copied() {
        let parts = MemberParts { demand: *demand, pods: Vec::new() };
        apps.entry(member.app.clone()).or_default().members.insert(member, parts);
    }

    // After a restore, a workload may join a project before its pods have the label.
    let workloads = BTreeMap::from_iter(inputs.workloads.iter().map(|facts| (facts.member.key(), &facts.member)));
    for pod in inputs.pods.iter().copied() {
        let member = workloads.get(&pod.member.key()).copied().unwrap_or(&pod.member);
        let parts = apps.entry(member.app.clone()).or_default().members.entry(member);
        parts.or_insert(MemberParts { demand: Demand::Serve, pods: Vec::new() }).pods.push(pod);
    }

    for entry in inputs.recovery.into_iter().flat_map(|report| &report.apps) {
        apps.entry(recovery::app_id(entry)).or_default().recovery.push(entry);
    }

    let problems = inputs.problems.into_iter().flat_map(|list| list.problems.iter().chain(&list.pending));
    for problem in problems.filter(|problem| problem.severity == "critical" && problem.kind != BACKUP_DAMAGED) {
        for app in affected_apps(problem, &apps) {
            apps.entry(app).or_default().outages.insert(&problem.kind);
        }
    }

    let now = inputs.recovery.and_then(|report| report.now).unwrap_or_default();
    let mut statuses = Vec::new();
    for (app, parts) in apps {
        let (availability, faults) = parts.availability();
        let pods = parts.members.values().flat_map(|member| &member.pods).filter(|pod| pod.state != State::Done);
        let versions = pods.flat_map(|pod| &pod.versions).cloned().collect();

        let recovery = RecoveryVerdict::new(&parts.recovery, now);
        statuses.push(AppStatus { app, availability, faults, versions, recovery });
    }
    statuses
}

/// A problem that names no workload, such as that of an Ingress, affects all apps of its namespace.
fn affected_apps(problem: &Problem, apps: &BTreeMap<AppId, AppParts<'_>>) -> Vec<AppId> {
    let nearby = apps.iter().filter(|(app, _)| app.namespace == problem.namespace || problem.kind == CLOSED_CLUSTER);
    let (named, others): (Vec<_>, Vec<_>) =
        nearby.partition(|(_, parts)| parts.members.keys().any(|member| problem.concerns(&member.to_subject())));

    let affected = if named.is_empty() { others } else { named };
    affected.into_iter().map(|(app, _)| app.clone()).collect()
}

/// The state of one workload.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MemberState {
    Serving,
    Asleep,
    /// With the reason.
    Down(&'static str),
    /// The other services of its project may need it.
    Stopped,
    /// It is scaled to zero, or has done its work.
    Idle,
    Job,
}

impl MemberParts<'_> {
    fn state(&self) -> MemberState {
        let pod_in = |state| self.pods.iter().find(|pod| pod.state == state);

        match self.demand {
            Demand::Complete => MemberState::Job,
            Demand::Nothing => MemberState::Idle,
            Demand::Stopped => MemberState::Stopped,
            Demand::CannotWake => MemberState::Down("CannotWake"),
            _ if pod_in(State::Ready).is_some() => MemberState::Serving,
            Demand::Asleep => MemberState::Asleep,
            Demand::Serve if pod_in(State::Asleep).is_some() => MemberState::Asleep,
            Demand::Serve => match pod_in(State::Fault).or_else(|| pod_in(State::Progress)) {
                Some(pod) => MemberState::Down(pod.reason),
                None if self.pods.is_empty() => MemberState::Down("no pod"),
                None => MemberState::Idle,
            },
        }
    }
}

impl AppParts<'_> {
    /// The availability, and the faults that explain it.
    fn availability(&self) -> (Availability, Vec<String>) {
        let states = Vec::from_iter(self.members.iter().map(|(member, parts)| (&member.name, parts.state())));
        let has = |wanted| states.iter().any(|(_, state)| *state == wanted);
        let responds = has(MemberState::Serving) || has(MemberState::Asleep);

        let mut faults = Vec::new();
        for (name, state) in &states {
            match state {
                MemberState::Down(reason) => faults.push(format!("{name}: {reason}")),
                MemberState::Stopped if responds => faults.push(format!("{name}: stopped")),
                _ => {}
            }
        }
        if faults.is_empty() && responds {
            faults.extend(self.outages.iter().copied().map(str::to_owned));
        }

        let availability = match (faults.is_empty(), responds) {
            (false, true) => Availability::Degraded,
            (false, false) => Availability::Down,
            (true, true) if has(MemberState::Serving) => Availability::Serving,
            (true, true) => Availability::Asleep,
            (true, false) if has(MemberState::Job) && !has(MemberState::Stopped) => Availability::JobsOnly,
            (true, false) => Availability::Stopped,
        };
        (availability, faults)
    }
}
