//! Converts the output of `minictl problems` into dashboard rows, and finds the apps (top-level workloads) and the
//! other objects that each concerns.

use std::collections::{BTreeMap, BTreeSet};

use minictl_core::view::age;
use minipod_dashboard_html::{AppName, Health, PageRoute, ProblemCount, ProblemRow, StateText};
use minipod_proto::Kind;
use minipod_proto::v1::{Problem, ProblemList, ProblemSilence, Time};

use super::links::{AppLinks, ObjectName};

/// The lasting and the pending problems.
#[derive(Default)]
pub struct ProblemIndex {
    pub rows: Vec<ProblemRow>,
    /// The position in `rows` of each object's worst problem, whether its own or a related one.
    worst: BTreeMap<ObjectName, usize>,
}

impl ProblemIndex {
    pub fn new(list: &ProblemList, links: &AppLinks) -> ProblemIndex {
        let now = list.now.unwrap_or_default();
        let mut index = ProblemIndex::default();
        for (problems, is_pending) in [(list.problems.as_slice(), false), (list.pending.as_slice(), true)] {
            for problem in problems {
                let objects = concerned_objects(problem);
                let apps = links.apps_concerned(&objects);

                let mut row = ProblemRow { is_pending, ..row(problem, apps, now) };
                if let Some((title, _)) = links.names.title(&problem.object_kind, &problem.namespace, &problem.name) {
                    row.object = title;
                }
                index.add(row, objects);
            }
        }
        index
    }

    fn add(&mut self, row: ProblemRow, mut objects: Vec<ObjectName>) {
        objects.extend(row.apps.iter().map(ObjectName::of_app));
        for object in objects {
            if self.worst_of(&object).is_none_or(|known| rank(&row) < rank(known)) {
                self.worst.insert(object, self.rows.len());
            }
        }
        self.rows.push(row);
    }

    pub fn worst_of(&self, object: &ObjectName) -> Option<&ProblemRow> {
        self.rows.get(*self.worst.get(object)?)
    }

    /// The objects that have, cause or suffer from a problem.
    pub fn objects(&self) -> impl Iterator<Item = &ObjectName> {
        self.worst.keys()
    }

    /// An object is no healthier than its worst problem. If its own status looks healthy, the text names the problem.
    pub fn state_of(&self, object: &ObjectName, own: &StateText) -> StateText {
        let Some(problem) = self.worst_of(object) else { return own.clone() };
        let StateText { health, text } = as_state(problem);
        match problem.kind.as_str() {
            _ if own.health <= Health::Warning => StateText::new(health.min(own.health), &own.text),
            _ if own.text.is_empty() => StateText::new(health, text),
            "JobFailed" => StateText::new(health, format!("last run failed, {}", own.text)),
            _ => StateText::new(health, format!("{}, {text}", own.text)),
        }
    }
}

/// The count for the tab's title.
pub fn count(list: &ProblemList) -> ProblemCount {
    let unsilenced = |problems: &[Problem]| problems.iter().filter(|problem| problem.silence.is_none()).count();
    let lasting = unsilenced(&list.problems) + list.left_out as usize;
    let pending = unsilenced(&list.pending);
    if lasting + pending == 0 && !list.doubts.is_empty() {
        return ProblemCount::Unknown;
    }
    ProblemCount::Known { lasting, pending }
}

/// A problem as the status of an object that it concerns.
pub fn as_state(problem: &ProblemRow) -> StateText {
    let health = if problem.is_critical { Health::Failing } else { Health::Warning };
    match problem.silence {
        Some(_) => StateText::new(Health::Warning, format!("{} (silenced)", problem.kind)),
        None if problem.is_pending => StateText::new(health, format!("{} (pending)", problem.kind)),
        None => StateText::new(health, &problem.kind),
    }
}

/// The worst problem has the lowest rank.
fn rank(problem: &ProblemRow) -> (bool, bool, bool) {
    (problem.silence.is_some(), !problem.is_critical, problem.is_pending)
}

fn concerned_objects(problem: &Problem) -> Vec<ObjectName> {
    let own = ObjectName::new(&problem.object_kind, &problem.namespace, &problem.name);
    let related = problem.related.iter().map(|other| ObjectName::new(&other.kind, &other.namespace, &other.name));
    std::iter::once(own).chain(related).collect()
}

fn row(problem: &Problem, apps: BTreeSet<AppName>, now: Time) -> ProblemRow {
    let Problem { namespace, name, .. } = problem;
    let route = match Kind::from_name(&problem.object_kind) {
        Some(Kind::Node) => Some(PageRoute::Node(name.clone())),
        Some(Kind::Pod) => Some(PageRoute::pod(namespace, name)),
        _ if namespace.is_empty() => None,
        _ => apps.iter().find(|app| app.name == *name).or(apps.first()).cloned().map(PageRoute::App),
    };
    ProblemRow {
        is_critical: problem.severity == "critical",
        kind: problem.kind.clone(),
        namespace: namespace.clone(),
        object: format!("{}/{name}", problem.object_kind.to_lowercase()).trim_end_matches('/').to_owned(),
        route,
        age: problem.since.map(|since| time_between(since, now)).unwrap_or_default(),
        cause: problem.cause.clone(),
        command: problem.command.clone(),
        remedy: problem.remedy.clone(),
        is_pending: false,
        silence: problem.silence.as_ref().map(|silence| describe_silence(silence, now)),
        apps: apps.into_iter().collect(),
    }
}

fn describe_silence(silence: &ProblemSilence, now: Time) -> String {
    let duration = match silence.until {
        Some(until) => format!("for another {}", time_between(now, until)),
        None => "indefinitely".to_owned(),
    };
    if silence.comment.is_empty() { duration } else { format!("{duration}: {}", silence.comment) }
}

fn time_between(start: Time, end: Time) -> String {
    age::human(end.seconds.saturating_sub(start.seconds).max(0))
}

#[cfg(test)]
mod tests {
    use minipod_dashboard_html::Health::{Failing, Good, Neutral, Warning};
    use minipod_proto::v1::ProblemSubject;

    use super::*;

    fn problem(kind: &str, severity: &str) -> Problem {
        let related = vec![ProblemSubject { kind: "Deployment".into(), namespace: "shop".into(), name: "web".into() }];
        Problem { kind: kind.to_owned(), severity: severity.to_owned(), related, ..Problem::default() }
    }

    fn state_of_web(list: &ProblemList, own: &StateText) -> StateText {
        ProblemIndex::new(list, &AppLinks::default()).state_of(&ObjectName::new("deployment", "shop", "web"), own)
    }

    #[test]
    fn a_problem_indicator_has_explanatory_text() {
        for (own, kind, severity, expected) in [
            ((Neutral, "suspended"), "JobFailed", "warning", (Warning, "last run failed, suspended")),
            ((Good, "1 of 1 ready"), "PodOutOfMemory", "warning", (Warning, "1 of 1 ready, PodOutOfMemory")),
            ((Warning, "0 of 1 ready"), "PodCrashing", "critical", (Failing, "0 of 1 ready")),
        ] {
            let list = ProblemList { problems: vec![problem(kind, severity)], ..ProblemList::default() };
            let [own, expected] = [own, expected].map(|(health, text)| StateText::new(health, text));
            assert_eq!(state_of_web(&list, &own), expected);
        }
    }

    #[test]
    fn a_silenced_problem_is_not_green_and_not_counted_and_hides_no_other() {
        let ready = StateText::new(Good, "ready");
        let silenced = Problem { silence: Some(ProblemSilence::default()), ..problem("PodCrashing", "critical") };
        let mut list = ProblemList { problems: vec![silenced], ..ProblemList::default() };
        assert_eq!(state_of_web(&list, &ready), StateText::new(Warning, "ready, PodCrashing (silenced)"));
        assert_eq!(count(&list), ProblemCount::Known { lasting: 0, pending: 0 });

        list.doubts.push("no quorum".to_owned());
        assert_eq!(count(&list), ProblemCount::Unknown);

        list.pending.push(problem("RouteFailing", "critical"));
        assert_eq!(state_of_web(&list, &ready), StateText::new(Failing, "ready, RouteFailing (pending)"));
        assert_eq!(count(&list), ProblemCount::Known { lasting: 0, pending: 1 });
    }
}
