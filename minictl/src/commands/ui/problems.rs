//! Converts the output of `minictl problems` into dashboard rows, and finds the app (top-level workload) of each.

use std::collections::BTreeMap;

use minipod_page::{AppName, Health, PageRoute, ProblemRow, StateText};
use minipod_proto::Kind;
use minipod_proto::v1::{Problem, ProblemList};

use super::workloads::{AppIndex, WorkloadName};
use crate::view::age;

/// The rows in list order. A workload's or PVC's problem links to its app.
pub fn rows(list: &ProblemList, apps: &AppIndex<'_>) -> Vec<ProblemRow> {
    let now = list.now.unwrap_or_default();
    let claim_users = apps.claim_users();
    let mut rows = Vec::new();
    for problem in &list.problems {
        let Problem { namespace, name, .. } = problem;
        let route = match Kind::from_name(&problem.object_kind) {
            None => None,
            Some(Kind::Node) => Some(PageRoute::Node(name.clone())),
            Some(Kind::Pod) => Some(PageRoute::pod(namespace, name)),
            Some(Kind::PersistentVolumeClaim) => {
                claim_users.get(&(namespace.as_str(), name.as_str())).map(|app| PageRoute::App(app.name.clone()))
            }
            Some(kind) => {
                let workload = WorkloadName { namespace: namespace.clone(), kind, name: name.clone() };
                apps.name_of(Some(&workload)).map(PageRoute::App)
            }
        };
        rows.push(ProblemRow {
            is_critical: problem.severity == "critical",
            kind: problem.kind.clone(),
            namespace: namespace.clone(),
            object: format!("{}/{name}", problem.object_kind.to_lowercase()).trim_end_matches('/').to_owned(),
            route,
            age: problem
                .since
                .map(|since| age::human(now.seconds.saturating_sub(since.seconds).max(0)))
                .unwrap_or_default(),
            cause: problem.cause.clone(),
            command: problem.command.clone(),
        });
    }

    rows
}

/// The app to which a row links.
pub fn app_of(row: &ProblemRow) -> Option<&AppName> {
    if let Some(PageRoute::App(app)) = &row.route { Some(app) } else { None }
}

/// The worst problem of each app.
pub fn worst_by_app(rows: &[ProblemRow]) -> BTreeMap<&AppName, &ProblemRow> {
    let mut worst = BTreeMap::new();
    for (row, app) in rows.iter().filter_map(|row| Some((row, app_of(row)?))) {
        let known = worst.entry(app).or_insert(row);
        if row.is_critical && !known.is_critical {
            *known = row;
        }
    }
    worst
}

/// An app is no healthier than its worst problem. If its own status text looks healthy, it gets the problem's text.
pub fn app_state(own: &StateText, worst: Option<&ProblemRow>) -> StateText {
    let Some(problem) = worst else { return own.clone() };
    let health = own.health.min(if problem.is_critical { Health::Failing } else { Health::Warning });
    match problem.kind.as_str() {
        _ if own.health <= Health::Warning => StateText::new(health, &own.text),
        "JobFailed" => StateText::new(health, format!("last run failed, {}", own.text)),
        kind => StateText::new(health, format!("{}, {kind}", own.text)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_indicator_has_explanatory_text() {
        use Health::{Failing, Good, Neutral, Warning};
        for (own, kind, is_critical, expected) in [
            ((Neutral, "suspended"), "JobFailed", false, (Warning, "last run failed, suspended")),
            ((Good, "1 of 1 ready"), "PodOutOfMemory", false, (Warning, "1 of 1 ready, PodOutOfMemory")),
            ((Warning, "0 of 1 ready"), "PodCrashing", true, (Failing, "0 of 1 ready")),
        ] {
            let problem = ProblemRow { kind: kind.to_owned(), is_critical, ..ProblemRow::default() };
            let [own, expected] = [own, expected].map(|(health, text)| StateText::new(health, text));
            assert_eq!(app_state(&own, Some(&problem)), expected);
        }
    }
}
