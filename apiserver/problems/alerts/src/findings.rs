//! Selects the problems (the cluster's lasting bad states) that one alert target (`AlarmTarget`) is notified about.

use std::collections::{HashMap, HashSet};

use minipod_component_base::hash::fnv1a;
use minipod_proto::{
    Kind,
    alerts::{AlarmTarget, Alert, AlertFormat, MinSeverity},
    v1::{Problem, Time},
};

use crate::clipped;

pub(crate) const CRITICAL: &str = "critical";
pub(crate) const WARNING: &str = "warning";
/// The severity of a *notice*, which reports a success, and of a test.
pub(crate) const INFO: &str = "info";
/// The problem kind of a datastore outage.
pub(crate) const STORE_DOWN: &str = "StoreDown";
/// The problem kind whose count is the number of an object's failing rules. Each may be a site of its own.
const ROUTE_FAILING: &str = "RouteFailing";
/// The maximum size of a cause, a remedy and a command. This bounds the size of a target's status.
const TEXT_BYTES: usize = 600;

/// The list of all problems.
#[derive(Clone, Copy)]
pub struct ProblemSnapshot<'a> {
    /// The most severe first.
    pub problems: &'a [Problem],
    /// The ids of problems that are not in the list, but may still exist.
    pub unconfirmed: &'a [String],
    /// Whether the list is complete, so that all other problems are resolved.
    pub is_certain: bool,
    /// A problem as a namespace's users see it, if it concerns them.
    pub in_namespace: fn(&Problem, &str) -> Option<Problem>,
}

/// A container whose log may show the cause of a problem.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogSource {
    /// `NAMESPACE/NAME`.
    pub pod: String,
    /// The container's name.
    pub container: String,
}

/// The list of problems for one target. The default is a list that is not known yet.
#[derive(Debug, Default)]
pub struct TargetProblems {
    /// The problems that the target subscribes to, each as a new alert.
    pub(crate) wanted: Vec<Alert>,
    /// The problems below the target's severity. They fire no alert, but update the description of one that is firing.
    pub(crate) below_threshold: Vec<Alert>,
    /// The ids of all unresolved alerts. An alert is not resolved just because its problem became less severe.
    pub(crate) lasting: HashSet<String>,
    /// The ids of the silenced problems. They are `lasting`, but not `wanted`.
    pub(crate) silenced: HashSet<String>,
    /// Whether a silence covers the current datastore outage.
    pub(crate) is_outage_silenced: bool,
    pub(crate) is_certain: bool,
    /// Whether the receiver keeps track of firing alerts, so that a notice needs a resolution.
    pub(crate) resolves_notices: bool,
    /// By alert id: how many rules of a route fail.
    pub(crate) failing_rules: HashMap<String, u32>,
    /// Keyed by alert id. Empty unless the target requests logs.
    pub(crate) logs: HashMap<String, LogSource>,
}

impl TargetProblems {
    /// Selects from the whole list.
    #[must_use]
    pub fn new(target: &AlarmTarget, list: ProblemSnapshot<'_>) -> TargetProblems {
        let mut findings = TargetProblems { is_certain: list.is_certain, ..TargetProblems::default() };
        let namespaces = &target.spec.namespaces;
        for id in list.unconfirmed {
            findings.lasting.insert(alert_id(id, ""));
            findings.lasting.extend(namespaces.iter().map(|namespace| alert_id(id, namespace)));
        }

        for problem in list.problems {
            findings.lasting.insert(alert_id(&problem.id, ""));
            findings.lasting.extend(problem.affected_pods.keys().map(|namespace| alert_id(&problem.id, namespace)));

            // A target could only be notified of its own failure once that is over.
            if problem.object_kind == Kind::AlarmTarget.name() && problem.name == target.metadata.name {
                continue;
            }

            if namespaces.is_empty() || namespaces.contains(&problem.namespace) {
                findings.add(target, alert_id(&problem.id, ""), problem);
            } else if problem.namespace.is_empty() {
                for namespace in namespaces {
                    if let Some(mut seen) = (list.in_namespace)(problem, namespace) {
                        seen.silence.clone_from(&problem.silence);
                        findings.add(target, alert_id(&problem.id, namespace), &seen);
                    }
                }
            }
        }

        findings.with_silences_of(list.problems)
    }

    /// Notes whether these problems include a silenced datastore outage. Pass the pending problems, because a server
    /// may alert about its own outage before the list has it.
    #[must_use]
    pub fn with_silences_of(mut self, problems: &[Problem]) -> TargetProblems {
        self.is_outage_silenced |=
            problems.iter().any(|problem| problem.kind == STORE_DOWN && problem.silence.is_some());
        self
    }

    /// Adds the notices for the target's namespaces. Each is announced once.
    #[must_use]
    pub fn with_notices(mut self, target: &AlarmTarget, notices: &[Problem]) -> TargetProblems {
        self.resolves_notices = target.spec.format == AlertFormat::Alertmanager;

        let namespaces = &target.spec.namespaces;
        for notice in notices.iter().filter(|notice| namespaces.is_empty() || namespaces.contains(&notice.namespace)) {
            self.add(target, alert_id(&notice.id, ""), &Problem { severity: INFO.to_owned(), ..notice.clone() });
        }
        self
    }

    /// A complete list with this one alert, or with none.
    pub(crate) fn of(alert: Option<Alert>, is_silenced: bool) -> TargetProblems {
        let lasting: HashSet<String> = alert.iter().map(|alert| alert.id.clone()).collect();
        if is_silenced {
            return TargetProblems {
                silenced: lasting.clone(),
                lasting,
                is_certain: true,
                ..TargetProblems::default()
            };
        }

        TargetProblems { wanted: Vec::from_iter(alert), lasting, is_certain: true, ..TargetProblems::default() }
    }

    fn add(&mut self, target: &AlarmTarget, id: String, problem: &Problem) {
        self.lasting.insert(id.clone());
        if problem.silence.is_some() {
            self.silenced.insert(id);
            return;
        }

        let is_below_threshold = target.spec.min_severity == MinSeverity::Critical && problem.severity != CRITICAL;
        if target.spec.with_logs && !problem.pod.is_empty() && !problem.container.is_empty() {
            let pod = format!("{}/{}", problem.namespace, problem.pod);
            self.logs.insert(id.clone(), LogSource { pod, container: problem.container.clone() });
        }

        if problem.kind == ROUTE_FAILING {
            self.failing_rules.insert(id.clone(), problem.count);
        }

        let kind = problem.object_kind.to_lowercase();
        let alerts = if is_below_threshold { &mut self.below_threshold } else { &mut self.wanted };
        alerts.push(Alert {
            id,
            kind: problem.kind.clone(),
            severity: problem.severity.clone(),
            namespace: problem.namespace.clone(),
            object: if problem.name.is_empty() { kind } else { format!("{kind}/{}", problem.name) },
            since: problem.since.map(|since| Time::from_unix(since.seconds, 0)),
            cause: clipped(&problem.cause, TEXT_BYTES),
            remedy: clipped(&problem.remedy, TEXT_BYTES),
            command: clipped(&problem.command, TEXT_BYTES),
            ..Alert::default()
        });
    }
}

/// `team` is the namespace that is notified of a cluster-level problem, and is otherwise empty.
fn alert_id(problem_id: &str, team: &str) -> String {
    format!("{:016x}", fnv1a(problem_id.bytes().chain([0]).chain(team.bytes())))
}
