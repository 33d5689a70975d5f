//! Formats the output of `minictl problems` (persistent failures that the cluster has diagnosed), in human-readable and
//! machine-readable form.

use std::collections::BTreeMap;

use minipod_proto::v1::{Problem, ProblemList, Time};
use serde::Serialize;

use super::{age, text};

const WIDTH: usize = 80;
const INDENT: &str = "  ";

/// The object of a problem, such as `deployment shop/web`.
pub fn subject(problem: &Problem) -> String {
    // For a namespace's users, a node problem carries the namespace of the affected pods.
    let namespace = if problem.affected_pods.is_empty() { problem.namespace.as_str() } else { "" };
    let slash = if namespace.is_empty() { "" } else { "/" };
    let subject = format!("{} {namespace}{slash}{}", problem.object_kind.to_lowercase(), problem.name);
    subject.trim_end().to_owned()
}

/// Whether the API server is sure that there is no problem.
pub fn is_all_clear(list: &ProblemList) -> bool {
    list.problems.is_empty() && list.doubts.is_empty()
}

/// The list for a terminal. `namespace` is that of the request, or empty.
pub fn render(list: &ProblemList, namespace: &str) -> String {
    // The caveats (`doubts`) come first, because `--watch` truncates the output to fit the screen.
    let doubts = list.doubts.iter().map(|doubt| wrap(&format!("This list may be old or incomplete: {doubt}."), ""));
    let now = list.now.unwrap_or_default();
    let mut blocks: Vec<String> = doubts.chain(list.problems.iter().map(|problem| block(problem, now))).collect();
    if list.left_out > 0 {
        blocks.push(format!("The list leaves out {} more. With -n it shows one namespace.\n", list.left_out));
    }

    if list.problems.is_empty() {
        let verdict = if list.doubts.is_empty() { "No problems" } else { "No problem is known" };
        let scope = if namespace.is_empty() { String::new() } else { format!(" in the namespace {namespace}") };
        let permission_note = if list.is_partial { ", as far as your login may see" } else { "" };
        blocks.push(wrap(&format!("{verdict}{scope}{permission_note}."), ""));
    }

    blocks.join("\n")
}

fn block(problem: &Problem, now: Time) -> String {
    let age = problem.since.map(|since| format!(", for {}", age::human((now.seconds - since.seconds).max(0))));
    let severity = problem.severity.to_uppercase();
    let kind = &problem.kind;
    let title = wrap(&format!("{severity} {kind}: {}{}", subject(problem), age.unwrap_or_default()), "");
    // The command stays on one line, so that the user can copy it.
    format!("{title}{}{INDENT}$ {}\n", wrap(&problem.cause, INDENT), text::line(&problem.command))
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
    left_out: u32,
    doubts: &'a [String],
    is_partial: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct PrintedProblem<'a> {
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
}

impl PrintedList<'_> {
    pub fn of(list: &ProblemList) -> PrintedList<'_> {
        let problems = list.problems.iter().map(PrintedProblem::of).collect();
        PrintedList { problems, left_out: list.left_out, doubts: &list.doubts, is_partial: list.is_partial }
    }
}

impl PrintedProblem<'_> {
    fn of(problem: &Problem) -> PrintedProblem<'_> {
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
        }
    }
}
