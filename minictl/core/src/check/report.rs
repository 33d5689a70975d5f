//! The report of `minictl check`, as text and as JSON.

use std::fmt;

use serde_json::{Value, json};

use super::cluster_state::ClusterState;
use super::finding::{CoverageGap, Evaluation, Invariant};
use crate::view::text;

/// The text output shows at most this many violations and coverage gaps (things that could not be checked) per
/// invariant. The JSON output includes all of them.
const SHOWN: usize = 10;

/// The result of [`super::run`]. Its text has a line for each invariant.
#[derive(Debug, Clone)]
pub struct Report {
    violations: Vec<(Invariant, String)>,
    gaps: Vec<(Invariant, String)>,
    warnings: Vec<String>,
    notes: Vec<String>,
    settings: Vec<String>,
    revision: i64,
    nodes: usize,
    inspected_nodes: usize,
    pods: usize,
}

impl Report {
    pub(super) fn new(
        cluster_state: &ClusterState,
        violations: Vec<(Invariant, String)>,
        evaluation: &Evaluation,
    ) -> Report {
        let of_gap = |gap: &CoverageGap| gap.invariants.iter().map(|one| (*one, gap.text.clone())).collect::<Vec<_>>();
        let mut gaps: Vec<_> = evaluation.gaps.iter().flat_map(of_gap).collect();
        gaps.sort();
        Report {
            violations,
            gaps,
            warnings: evaluation.warnings.clone(),
            notes: evaluation.notes.clone(),
            settings: cluster_state.store.settings.clone(),
            revision: cluster_state.store.revision,
            nodes: cluster_state.store.nodes.len(),
            inspected_nodes: cluster_state.kernels.values().filter(|response| response.is_ok()).count(),
            pods: cluster_state.store.pods.len(),
        }
    }

    /// All violations. Each begins with its invariant's letter, a colon and a space.
    #[must_use]
    pub fn broken(&self) -> Vec<String> {
        lettered(&self.violations)
    }

    /// All reasons why an invariant could not be checked completely, in the form of [`Report::broken`].
    #[must_use]
    pub fn unchecked(&self) -> Vec<String> {
        lettered(&self.gaps)
    }

    /// Risks that break no invariant.
    #[must_use]
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// The report as JSON.
    #[must_use]
    pub fn json(&self) -> Value {
        let of_invariant = |invariant: Invariant| {
            let (letter, statement) = invariant.words();
            json!({
                "letter": letter,
                "statement": statement,
                "result": self.result(invariant),
                "broken": texts(&self.violations, invariant),
                "unchecked": texts(&self.gaps, invariant),
            })
        };
        json!({
            "revision": self.revision,
            "nodes": self.nodes,
            "inspectedNodes": self.inspected_nodes,
            "pods": self.pods,
            "invariants": Invariant::ALL.map(of_invariant),
            "warnings": self.warnings,
            "notes": self.notes,
            "settings": self.settings,
        })
    }

    fn result(&self, invariant: Invariant) -> &'static str {
        let names = |list: &[(Invariant, String)]| list.iter().any(|(one, _)| *one == invariant);
        match (names(&self.violations), names(&self.gaps)) {
            (true, _) => "broken",
            (false, true) => "unchecked",
            (false, false) => "holds",
        }
    }
}

fn lettered(list: &[(Invariant, String)]) -> Vec<String> {
    list.iter().map(|(invariant, text)| format!("{}: {text}", invariant.words().0)).collect()
}

fn texts(list: &[(Invariant, String)], invariant: Invariant) -> Vec<&str> {
    list.iter().filter(|(one, _)| *one == invariant).map(|(_, text)| text.as_str()).collect()
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for invariant in Invariant::ALL {
            let (letter, statement) = invariant.words();
            writeln!(f, "{letter}  {:<9}  {statement}", self.result(invariant))?;
            for (list, prefix) in [(&self.violations, ""), (&self.gaps, "not checked: ")] {
                let all = texts(list, invariant);
                for one in all.iter().take(SHOWN) {
                    writeln!(f, "     {prefix}{}", text::line(one))?;
                }
                if all.len() > SHOWN {
                    writeln!(f, "     {prefix}and {} more; -o json shows all", all.len() - SHOWN)?;
                }
            }
        }

        let problems = ", and minictl problems lists the problems";
        for (title, sentences, more) in [("warning", &self.warnings, problems), ("note", &self.notes, "")] {
            for sentence in sentences.iter().take(SHOWN) {
                writeln!(f, "{title}: {}", text::line(sentence))?;
            }
            if sentences.len() > SHOWN {
                writeln!(f, "{title}: and {} more; -o json shows all{more}", sentences.len() - SHOWN)?;
            }
        }

        if !self.settings.is_empty() {
            writeln!(f, "settings: {}", text::line(&self.settings.join(" ")))?;
        }

        let Report { revision, nodes, inspected_nodes, pods, .. } = self;
        writeln!(f, "revision {revision}, pods: {pods}, nodes: {nodes}, kernels read: {inspected_nodes}")?;
        writeln!(f, "Each letter names a rule that a healthy cluster keeps. `minictl check --help` explains them.")?;
        writeln!(f, "The check sees only the present: no past restart, and no lost write that no node remembers.")
    }
}

#[cfg(test)]
mod tests {
    use super::super::finding::Source;
    use super::*;

    #[test]
    fn each_invariant_has_a_line() {
        let invariants = &[Invariant::Orphans, Invariant::Alive];
        let gap = CoverageGap { invariants, source: Source::Lists, text: "node a: old".into(), is_transient: false };
        let violations = (0..12).map(|n| (Invariant::Orphans, format!("\x1b[2J{n}"))).collect();
        let warnings = vec!["a\x1b risk".into(); 15];
        let notes = vec!["plain".into()];
        let evaluation = Evaluation { gaps: vec![gap], warnings, notes, ..Evaluation::default() };
        let report = Report::new(&ClusterState::default(), violations, &evaluation);
        let shown = report.to_string();
        let results: Vec<&str> =
            shown.lines().filter(|line| line[1..].starts_with("  ") && !line.starts_with(' ')).collect();
        let results: Vec<&str> = results.iter().map(|line| line[..12].trim_end()).collect();
        assert_eq!(
            results[..8],
            ["S  holds", "D  holds", "C  holds", "O  broken", "I  holds", "A  unchecked", "B  holds", "R  holds"]
        );
        assert_eq!(results[8..], ["N  holds", "V  holds", "E  holds"]);
        assert!(shown.contains("\nwarning: a") && report.broken().len() == 12, "{shown}");
        assert!(shown.contains("\nnote: plain\n") && report.json()["notes"] == json!(["plain"]), "{shown}");
        assert_eq!(report.json()["warnings"], json!(report.warnings()));
        assert!(shown.contains("and 2 more") && !shown.contains('\x1b'), "{shown}");
        assert!(shown.contains("warning: and 5 more; -o json shows all, and minictl problems lists"), "{shown}");
        assert_eq!(report.unchecked(), ["O: node a: old", "A: node a: old"]);
        assert_eq!(report.broken()[0], "O: \x1b[2J0");
        assert_eq!(report.json()["invariants"][3]["broken"].as_array().map(Vec::len), Some(12));
    }
}
