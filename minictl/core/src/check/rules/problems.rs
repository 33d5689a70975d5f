//! A rule of `minictl check`: turns the list behind `minictl problems` and alerts into warnings. Users run `check`
//! right after a change, so pending problems are included.

use std::collections::BTreeSet;

use minipod_proto::v1::{Problem, ProblemList};

use crate::check::cluster_state::ClusterState;
use crate::check::finding::{CoverageGap, Evaluation, Source};
use crate::problems::view::subject;

pub(super) fn evaluate(cluster_state: &ClusterState, out: &mut Evaluation) {
    match &cluster_state.problems {
        Some(Ok(list)) => {
            out.warnings.extend(warnings(list));
            if list.left_out > 0 {
                out.warnings.push(format!(
                    "the cluster has {} more problems. See: minictl problems -n NAMESPACE",
                    list.left_out
                ));
            }
            out.notes.extend(list.doubts.iter().map(|doubt| format!("warnings may be missing: {doubt}")));
        }
        Some(Err(why)) => {
            let text = format!("failed rollouts, damaged backups and other problems are missing here: {}", why.reason);
            out.warnings.push(text.clone());
            out.gaps.push(CoverageGap {
                invariants: &[],
                source: Source::Objects,
                text,
                is_transient: why.is_transient,
            });
        }
        None => {}
    }
}

/// The critical problems come first, and silenced ones last.
fn warnings(list: &ProblemList) -> Vec<String> {
    let pending_ids = BTreeSet::from_iter(list.pending.iter().map(|problem| &problem.id));
    let early_reports = list.early_reports.iter().filter(|problem| !pending_ids.contains(&problem.id));
    let mut problems = Vec::from_iter(list.problems.iter().chain(&list.pending).chain(early_reports));
    problems.sort_by_key(|problem| (problem.silence.is_some(), problem.severity != "critical"));
    problems.into_iter().map(|problem| warning(problem, pending_ids.contains(&problem.id))).collect()
}

fn warning(problem: &Problem, is_pending: bool) -> String {
    let severity = if problem.severity == "critical" { "CRITICAL " } else { "" };
    let mark = match problem.silence {
        Some(_) => " (silenced)",
        None if is_pending => " (pending)",
        None => "",
    };
    format!("{severity}{}: {}{mark}. See: {}", subject(problem), problem.cause, problem.command)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::cluster_state::SourceError;

    fn evaluated(problems: Result<ProblemList, SourceError>) -> Evaluation {
        let mut out = Evaluation::default();
        evaluate(&ClusterState { problems: Some(problems), ..ClusterState::default() }, &mut out);
        assert!(out.findings.is_empty(), "a problem must not change the exit code");
        out
    }

    #[test]
    fn pending_and_silenced_problems_are_marked_and_appear_once() {
        let problem = |name: &str| Problem {
            id: name.into(),
            object_kind: "Node".into(),
            name: name.into(),
            cause: "it is off".into(),
            command: "why".into(),
            ..Problem::default()
        };
        let problems = vec![Problem { silence: Some(Default::default()), ..problem("a") }];
        let list = ProblemList {
            problems,
            pending: vec![problem("b")],
            early_reports: vec![problem("b")],
            ..Default::default()
        };
        let wanted = ["node b: it is off (pending). See: why", "node a: it is off (silenced). See: why"];
        assert_eq!(evaluated(Ok(list)).warnings, wanted);
    }

    #[test]
    fn each_problem_is_a_warning_and_so_is_a_missing_list() {
        let problem = Problem {
            object_kind: "Deployment".into(),
            namespace: "shop".into(),
            name: "web".into(),
            cause: "it cannot wake".into(),
            command: "minictl why".into(),
            ..Problem::default()
        };
        let early_reports = vec![problem.clone()];
        let critical = Problem { severity: "critical".into(), ..problem.clone() };
        let mixed = evaluated(Ok(ProblemList {
            problems: early_reports.clone(),
            early_reports: vec![critical],
            ..Default::default()
        }));
        assert!(mixed.warnings[0].starts_with("CRITICAL deployment shop/web: "), "{mixed:?}");

        let list =
            ProblemList { problems: vec![problem], left_out: 7, doubts: vec!["young".into()], ..Default::default() };
        let out = evaluated(Ok(list));
        assert_eq!(out.warnings[0], "deployment shop/web: it cannot wake. See: minictl why");
        assert!(out.warnings[1].contains("7 more") && out.notes[0].ends_with(": young"), "{out:?}");
        assert_eq!(evaluated(Ok(ProblemList { early_reports, ..Default::default() })).warnings, out.warnings[..1]);
        assert!(evaluated(Ok(ProblemList::default())).warnings.is_empty());

        let out = evaluated(Err(SourceError { reason: "denied".into(), is_transient: false }));
        assert!(out.warnings[0].ends_with("are missing here: denied") && !out.gaps[0].is_transient, "{out:?}");
    }
}
