//! The result of `minictl why`, as text and as JSON.

use minipod_diagnosis::Diagnosis;
use minipod_proto::v1::route_explanation::Step;
use minipod_proto::v1::{Explanation, ProblemList, ProblemSubject};
use serde::Serialize;

use super::cron_job::CronJobRuns;
use crate::problems::view::{PrintedProblem, PrintedSubject, ProblemContext};
use crate::view::{explanation, text};
use crate::{gateway, problems};

/// The maximum number of problems in the text. JSON has all.
const MAX_PROBLEMS: usize = 10;

/// Everything that is known about one object or URL.
#[derive(Debug, Default)]
pub struct WhyReport {
    /// `None` for a URL.
    pub object: Option<ProblemSubject>,
    /// Without credentials, query and fragment.
    pub url: Option<String>,
    pub problems: ProblemList,
    /// Only the text shows it.
    pub(crate) problem_context: ProblemContext,
    pub pods: Vec<Diagnosis>,
    /// The path of a request.
    pub steps: Vec<Step>,
    pub runs: Option<CronJobRuns>,
    /// For a pod, the scheduler's response.
    pub scheduling: Option<Explanation>,
    /// Lines that are safe to print. The first one has the object's state.
    pub details: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct PrintedReport<'a> {
    #[serde(flatten)]
    scheduling: Option<serde_json::Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    object: Option<PrintedSubject<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    url: Option<&'a str>,
    problems: Vec<PrintedProblem<'a>>,
    pending: Vec<PrintedProblem<'a>>,
    doubts: &'a [String],
    is_partial: bool,
    pods: &'a [Diagnosis],
    steps: Vec<PrintedStep<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    runs: Option<&'a CronJobRuns>,
    details: Vec<&'a str>,
}

#[derive(Serialize)]
struct PrintedStep<'a> {
    name: &'a str,
    result: &'static str,
    message: &'a str,
}

impl PrintedStep<'_> {
    fn of(step: &Step) -> PrintedStep<'_> {
        let result = match step {
            Step { is_wrong: true, .. } => "failed",
            Step { is_warning: true, .. } => "warning",
            _ => "ok",
        };
        PrintedStep { name: &step.name, result, message: &step.text }
    }
}

impl WhyReport {
    /// The object's state or the steps of a request. The problems belong above it.
    pub(crate) fn state_text(&self) -> String {
        let count = self.problems.problems.len() + self.problems.pending.len();
        // An object can be ready between two failures, so its state must not read as a verdict.
        let reminder = match count {
            0 => None,
            1 => Some("1 problem affects it (see above)".to_owned()),
            _ => Some(format!("{count} problems affect it (see above)")),
        };

        match (self.details.split_once('\n'), reminder) {
            (Some((first, rest)), Some(reminder)) => format!("{first}; {reminder}\n{rest}"),
            (Some(_), None) => self.details.clone(),
            (None, Some(reminder)) if self.steps.iter().all(|step| !step.is_wrong) => {
                format!("{}The request passes each step, but {reminder}.\n", gateway::view::step_lines(&self.steps))
            }
            (None, _) => gateway::view::steps(&self.steps),
        }
    }

    /// The problems, and then the object's state or the steps of a request.
    pub fn text(&self) -> String {
        let count = self.problems.problems.len() + self.problems.pending.len();
        let now = self.problems.now.unwrap_or_default();
        let lasting =
            self.problems.problems.iter().map(|problem| problems::view::block(problem, &self.problem_context, now));
        let pending = self
            .problems
            .pending
            .iter()
            .map(|problem| problems::view::pending_block(problem, &self.problem_context, now));
        let mut blocks: Vec<String> = lasting.chain(pending).take(MAX_PROBLEMS).collect();
        if count > MAX_PROBLEMS {
            blocks.push(format!("and {} more; -o json lists all\n", count - MAX_PROBLEMS));
        }

        blocks.push(self.state_text());
        blocks.join("\n")
    }

    /// The output of `-o json`.
    pub fn json(&self) -> impl Serialize {
        PrintedReport {
            scheduling: self.scheduling.as_ref().map(explanation::value),
            object: self.object.as_ref().map(PrintedSubject::of),
            url: self.url.as_deref(),
            problems: self.problems.problems.iter().map(PrintedProblem::of).collect(),
            pending: self.problems.pending.iter().map(PrintedProblem::of).collect(),
            doubts: &self.problems.doubts,
            is_partial: self.problems.is_partial,
            pods: &self.pods,
            steps: self.steps.iter().map(PrintedStep::of).collect(),
            runs: self.runs.as_ref(),
            details: self.details.lines().collect(),
        }
    }
}

/// Escapes the lines and joins them, for [`WhyReport::details`].
pub fn joined(lines: &[String]) -> String {
    lines.iter().map(|line| format!("{}\n", text::line(line))).collect()
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::Problem;

    use super::*;

    #[test]
    fn a_route_with_a_problem_is_never_called_healthy() {
        let step = Step { name: "service".into(), ..Step::default() };
        let mut report = WhyReport { steps: vec![step], ..WhyReport::default() };
        assert!(report.text().ends_with("No step is wrong.\n"));

        report.problems.pending.push(Problem { cause: "all requests get 502".into(), ..Problem::default() });
        let text = report.text();
        assert!(text.contains("all requests get 502") && !text.contains("No step is wrong"), "{text}");

        report.steps[0].is_wrong = true;
        assert!(report.text().ends_with("The first wrong step is: service\n"));
        let json = serde_json::to_value(report.json()).expect("JSON");
        assert_eq!(json["steps"][0]["result"], "failed");
        assert_eq!(json["pending"][0]["cause"], "all requests get 502");
    }
}
