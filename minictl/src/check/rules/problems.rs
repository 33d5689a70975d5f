//! A rule of `minictl check`: turns the list behind `minictl problems` and alerts into warnings. Users run `check`
//! right after a change, so failures that are too recent for that list are included.

use crate::check::cluster_state::ClusterState;
use crate::check::finding::{CoverageGap, Evaluation, Source};
use crate::view::problems::subject;

pub(super) fn evaluate(cluster_state: &ClusterState, out: &mut Evaluation) {
    match &cluster_state.problems {
        Some(Ok(list)) => {
            let (critical, other): (Vec<_>, Vec<_>) =
                list.problems.iter().chain(&list.young).partition(|one| one.severity == "critical");
            for (mark, problems) in [("CRITICAL ", critical), ("", other)] {
                let lines =
                    problems.iter().map(|one| format!("{mark}{}: {}. See: {}", subject(one), one.cause, one.command));
                out.warnings.extend(lines);
            }

            if list.left_out > 0 {
                out.warnings.push(format!(
                    "the cluster has {} more problems. See: minictl problems -n NAMESPACE",
                    list.left_out
                ));
            }
            out.notes.extend(list.doubts.iter().map(|doubt| format!("warnings may be missing: {doubt}")));
        }
        Some(Err(why)) => {
            let text = format!("failed releases, damaged backups and other problems are missing here: {}", why.reason);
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

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{Problem, ProblemList};

    use super::*;
    use crate::check::cluster_state::SourceError;

    fn evaluated(problems: Result<ProblemList, SourceError>) -> Evaluation {
        let mut out = Evaluation::default();
        evaluate(&ClusterState { problems: Some(problems), ..ClusterState::default() }, &mut out);
        assert!(out.findings.is_empty(), "a problem must not change the exit code");
        out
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
        let young = vec![problem.clone()];
        let critical = Problem { severity: "critical".into(), ..problem.clone() };
        let mixed = evaluated(Ok(ProblemList { problems: young.clone(), young: vec![critical], ..Default::default() }));
        assert!(mixed.warnings[0].starts_with("CRITICAL deployment shop/web: "), "{mixed:?}");

        let list =
            ProblemList { problems: vec![problem], left_out: 7, doubts: vec!["young".into()], ..Default::default() };
        let out = evaluated(Ok(list));
        assert_eq!(out.warnings[0], "deployment shop/web: it cannot wake. See: minictl why");
        assert!(out.warnings[1].contains("7 more") && out.notes[0].ends_with(": young"), "{out:?}");
        assert_eq!(evaluated(Ok(ProblemList { young, ..Default::default() })).warnings, out.warnings[..1]);
        assert!(evaluated(Ok(ProblemList::default())).warnings.is_empty());

        let out = evaluated(Err(SourceError { reason: "too old".into(), is_transient: false }));
        assert!(out.warnings[0].ends_with("are missing here: too old") && !out.gaps[0].is_transient, "{out:?}");
    }
}
