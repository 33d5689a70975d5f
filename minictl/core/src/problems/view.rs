//! Formats the output of `minictl problems` (persistent failures that the cluster has diagnosed), in human-readable and
//! machine-readable form.

use std::collections::BTreeMap;

use minipod_proto::v1::{Problem, ProblemList, ProblemSilence, ProblemSubject, Time};
use serde::Serialize;

use crate::view::project_names::ProjectNames;
use crate::view::{age, text};

const WIDTH: usize = 80;
const INDENT: &str = "  ";
/// The remedies of these kinds contain commands, which stay on one line so that the user can copy them.
const KINDS_WITH_SHELL_FIX: [&str; 2] = ["PodTrafficBlocked", "PodNetworkBroken"];

/// The last log line of each problem's container, by problem ID. The lines are not escaped.
pub type LogLines = BTreeMap<String, String>;

/// What the text of problems has beyond the API server's list.
#[derive(Debug, Default)]
pub struct ProblemContext {
    pub log_lines: LogLines,
    pub names: ProjectNames,
}

/// The object of a problem, such as `deployment shop/web`.
pub fn subject(problem: &Problem) -> String {
    // For a namespace's users, a node problem carries the namespace of the affected pods.
    let namespace = if problem.affected_pods.is_empty() { problem.namespace.as_str() } else { "" };
    let slash = if namespace.is_empty() { "" } else { "/" };
    let subject = format!("{} {namespace}{slash}{}", problem.object_kind.to_lowercase(), problem.name);
    subject.trim_end().to_owned()
}

/// Whether the API server is sure that there is no lasting problem, apart from silenced ones.
pub fn is_all_clear(list: &ProblemList) -> bool {
    list.problems.iter().all(|problem| problem.silence.is_some()) && list.left_out == 0 && list.doubts.is_empty()
}

/// The list for a terminal. `namespace` is that of the request, or empty.
pub fn render(list: &ProblemList, namespace: &str, context: &ProblemContext) -> String {
    // The caveats (`doubts`) come first, because `--watch` truncates the output to fit the screen.
    let doubts = list.doubts.iter().map(|doubt| wrap(&format!("This list may be old or incomplete: {doubt}."), ""));
    let now = list.now.unwrap_or_default();
    let mut blocks: Vec<String> =
        doubts.chain(list.problems.iter().map(|problem| block(problem, context, now))).collect();
    if list.left_out > 0 {
        blocks.push(format!("The list leaves out {} more. With -n it shows one namespace.\n", list.left_out));
    }

    blocks.extend(list.pending.iter().map(|problem| pending_block(problem, context, now)));
    if !list.pending.is_empty() {
        blocks.push("A pending problem sends an alert only if it lasts.\n".to_owned());
    } else if list.problems.is_empty() {
        let verdict = if list.doubts.is_empty() { "No problems" } else { "No problem is known" };
        let scope = if namespace.is_empty() { String::new() } else { format!(" in the namespace {namespace}") };
        let permission_note = if list.is_partial { ", as far as you may see" } else { "" };
        blocks.push(wrap(&format!("{verdict}{scope}{permission_note}."), ""));
    }

    blocks.join("\n")
}

/// One lasting problem, for a terminal.
pub fn block(problem: &Problem, context: &ProblemContext, now: Time) -> String {
    marked_block(problem, "", context, now)
}

/// One problem that has not lasted long enough to alert, for a terminal.
pub fn pending_block(problem: &Problem, context: &ProblemContext, now: Time) -> String {
    marked_block(problem, " (pending)", context, now)
}

fn marked_block(problem: &Problem, mark: &str, context: &ProblemContext, now: Time) -> String {
    let age = problem.since.map(|since| format!(", for {}", age::human((now.seconds - since.seconds).max(0))));
    let severity = problem.severity.to_uppercase();
    let kind = &problem.kind;
    let named = context.names.title(&problem.object_kind, &problem.namespace, &problem.name);
    let object = named.map_or_else(|| subject(problem), |(title, app)| format!("{title} of {app}"));
    let title = wrap(&format!("{severity} {kind}: {object}{}{mark}", age.unwrap_or_default()), "");

    let mut details = wrap(&problem.cause, INDENT);
    if let Some(line) = context.log_lines.get(&problem.id) {
        // Wrapping would let a container print a line that looks like a suggested command.
        details += &format!("{INDENT}last log line: {}\n", text::line(line));
    }
    if KINDS_WITH_SHELL_FIX.contains(&kind.as_str()) && !problem.remedy.is_empty() {
        details += &format!("{INDENT}fix: {}\n", text::line(&problem.remedy));
    } else if !problem.remedy.is_empty() {
        details += &wrap(&format!("fix: {}", problem.remedy), INDENT);
    }
    if let Some(silence) = &problem.silence {
        details += &wrap(&describe_silence(silence), INDENT);
    }

    // The command stays on one line, so that the user can copy it.
    format!("{title}{details}{INDENT}$ {}\n", text::line(&problem.command))
}

fn describe_silence(silence: &ProblemSilence) -> String {
    let until = silence.until.map(|time| format!(" until {time}")).unwrap_or_default();
    let separator = if silence.comment.is_empty() { "" } else { ": " };
    format!("silenced{until}{separator}{}", silence.comment)
}

/// Word-wraps a string, and escapes control characters. Words are never split.
fn wrap(sentence: &str, indent: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in text::line(sentence).split_whitespace() {
        match lines.last_mut().filter(|line| line.chars().count() + word.chars().count() < WIDTH) {
            Some(line) => line.extend([" ", word]),
            None => lines.push(format!("{indent}{word}")),
        }
    }
    lines.into_iter().map(|line| line + "\n").collect()
}

/// The output schema for `-o json` and `-o yaml`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PrintedList<'a> {
    problems: Vec<PrintedProblem<'a>>,
    pending: Vec<PrintedProblem<'a>>,
    left_out: u32,
    doubts: &'a [String],
    is_partial: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PrintedProblem<'a> {
    id: &'a str,
    kind: &'a str,
    severity: &'a str,
    object_kind: &'a str,
    namespace: &'a str,
    name: &'a str,
    since: Option<Time>,
    cause: &'a str,
    command: &'a str,
    count: u32,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    affected_pods: &'a BTreeMap<String, u32>,
    #[serde(skip_serializing_if = "str::is_empty")]
    pod: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    container: &'a str,
    reason: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    remedy: &'a str,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    related: Vec<PrintedSubject<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    silence: Option<PrintedSilence<'a>>,
}

#[derive(Serialize)]
pub struct PrintedSubject<'a> {
    kind: &'a str,
    namespace: &'a str,
    name: &'a str,
}

#[derive(Serialize)]
struct PrintedSilence<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    until: Option<Time>,
    comment: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    source: Option<PrintedSubject<'a>>,
}

impl PrintedSubject<'_> {
    pub fn of(subject: &ProblemSubject) -> PrintedSubject<'_> {
        PrintedSubject { kind: &subject.kind, namespace: &subject.namespace, name: &subject.name }
    }
}

impl PrintedSilence<'_> {
    fn of(silence: &ProblemSilence) -> PrintedSilence<'_> {
        let source = silence.source.as_ref().map(PrintedSubject::of);
        PrintedSilence { until: silence.until, comment: &silence.comment, source }
    }
}

impl PrintedList<'_> {
    pub fn of(list: &ProblemList) -> PrintedList<'_> {
        let problems = list.problems.iter().map(PrintedProblem::of).collect();
        let pending = list.pending.iter().map(PrintedProblem::of).collect();
        PrintedList { problems, pending, left_out: list.left_out, doubts: &list.doubts, is_partial: list.is_partial }
    }
}

impl PrintedProblem<'_> {
    pub fn of(problem: &Problem) -> PrintedProblem<'_> {
        PrintedProblem {
            id: &problem.id,
            kind: &problem.kind,
            severity: &problem.severity,
            object_kind: &problem.object_kind,
            namespace: &problem.namespace,
            name: &problem.name,
            since: problem.since,
            cause: &problem.cause,
            command: &problem.command,
            count: problem.count,
            affected_pods: &problem.affected_pods,
            pod: &problem.pod,
            container: &problem.container,
            reason: &problem.reason,
            remedy: &problem.remedy,
            related: problem.related.iter().map(PrintedSubject::of).collect(),
            silence: problem.silence.as_ref().map(PrintedSilence::of),
        }
    }
}
