//! Turns the list of problems into the rows of the page, and finds the app of each problem.

use minipod_page::{AppName, Health, PageRoute, ProblemRow};
use minipod_proto::Kind;
use minipod_proto::v1::{Problem, ProblemList};

use super::workloads::{AppIndex, WorkloadName};
use crate::view::age;

/// The rows in the order of the list. The problem of a workload or of a claim leads to its app.
pub fn rows(list: &ProblemList, apps: &AppIndex<'_>) -> Vec<ProblemRow> {
    let (now, claim_users) = (list.now.unwrap_or_default(), apps.claim_users());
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

/// The app to which a row leads.
pub fn app_of(row: &ProblemRow) -> Option<&AppName> {
    if let Some(PageRoute::App(app)) = &row.route { Some(app) } else { None }
}

/// An app with this problem is no better than the result.
pub fn health_of(row: &ProblemRow) -> Health {
    if row.is_critical { Health::Failing } else { Health::Warning }
}
