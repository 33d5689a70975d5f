//! The scenarios that Docker Compose and minictl both play, and their text format.
//!
//! | line | meaning |
//! |---|---|
//! | `=== TITLE` | begins a scenario |
//! | `--- PATH` | begins a file, which is written before the next command |
//! | `$ COMMAND` | a step: a shell command in the project's directory |
//! | `> LINE` | what the command gave under Docker: its output, and its exit code unless that is 0 |
//! | `+ FACT`, `- FACT` | what became true, or stopped being true, under Docker |
//! | `! DIFFERENCE` | minipod differs after this step, as this row of the documented table says |
//! | `!+ FACT`, `!- FACT` | what is true only in minipod, or only under Docker, from this step on |
//! | `!= FACT` | both agree about this fact again |
//! | `!> LINE` | what the command gives in minipod instead |

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

/// What a user can see of a project, one sentence for each file, process and connection.
pub type Facts = BTreeSet<String>;

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Scenario {
    pub title: String,
    pub steps: Vec<Step>,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Step {
    /// The content of each file to write first, by its path.
    pub files: BTreeMap<String, String>,
    pub command: String,
    pub in_docker: Outcome,
    /// The lines that begin with `!`, without it.
    pub deviations: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Outcome {
    pub output: Vec<String>,
    pub facts: Facts,
}

impl Scenario {
    pub fn parse_all(text: &str) -> Vec<Scenario> {
        let mut scenarios: Vec<Scenario> = Vec::new();
        let mut files: Vec<(String, String)> = Vec::new();

        for line in text.lines().filter(|line| !line.is_empty()) {
            if let Some(title) = line.strip_prefix("=== ") {
                scenarios.push(Scenario { title: title.to_owned(), steps: Vec::new() });
                continue;
            }

            let steps = &mut scenarios.last_mut().expect("a title comes first").steps;
            if let Some(path) = line.strip_prefix("--- ") {
                files.push((path.to_owned(), String::new()));
            } else if let Some(command) = line.strip_prefix("$ ") {
                let facts = steps.last().map(|step| step.in_docker.facts.clone()).unwrap_or_default();
                steps.push(Step {
                    files: files.drain(..).collect(),
                    command: command.to_owned(),
                    in_docker: Outcome { output: Vec::new(), facts },
                    deviations: Vec::new(),
                });
            } else if let Some((_, content)) = files.last_mut() {
                _ = writeln!(content, "{line}");
            } else {
                steps.last_mut().expect("a command comes before its results").read_result(line);
            }
        }

        scenarios
    }

    pub fn to_text(&self) -> String {
        let mut text = format!("=== {}\n", self.title);
        let mut before = &Facts::new();

        for step in &self.steps {
            for (path, content) in &step.files {
                _ = write!(text, "--- {path}\n{content}");
            }
            _ = writeln!(text, "$ {}", step.command);

            let Outcome { output, facts } = &step.in_docker;
            write_lines(&mut text, "> ", output);
            write_lines(&mut text, "- ", before.difference(facts));
            write_lines(&mut text, "+ ", facts.difference(before));
            write_lines(&mut text, "!", &step.deviations);
            before = facts;
        }

        text
    }

    /// Whether both have the same files and commands.
    pub fn has_inputs_of(&self, other: &Scenario) -> bool {
        let own = self.steps.iter().map(|step| (&step.files, &step.command));
        own.eq(other.steps.iter().map(|step| (&step.files, &step.command)))
    }

    /// What each step must give in minipod: Docker's outcome, with the documented deviations.
    pub fn expected_in_minipod(&self) -> Vec<Outcome> {
        let mut overrides: BTreeMap<&str, bool> = BTreeMap::new();
        let mut outcomes = Vec::new();

        for step in &self.steps {
            let mut outcome = step.in_docker.clone();
            let mut own_output = Vec::new();
            for deviation in &step.deviations {
                match deviation.split_once(' ') {
                    Some(("+", fact)) => _ = overrides.insert(fact, true),
                    Some(("-", fact)) => _ = overrides.insert(fact, false),
                    Some(("=", fact)) => _ = overrides.remove(fact),
                    Some((">", line)) => own_output.push(line.to_owned()),
                    Some(("", _)) => {}
                    _ => panic!("{}: cannot read !{deviation}", self.title),
                }
            }

            if !own_output.is_empty() {
                outcome.output = own_output;
            }
            for (fact, is_true) in &overrides {
                if *is_true {
                    outcome.facts.insert((*fact).to_owned());
                } else {
                    outcome.facts.remove(*fact);
                }
            }
            outcomes.push(outcome);
        }

        outcomes
    }
}

impl Step {
    fn read_result(&mut self, line: &str) {
        if let Some(deviation) = line.strip_prefix('!') {
            self.deviations.push(deviation.to_owned());
            return;
        }

        match line.split_once(' ') {
            Some((">", output)) => self.in_docker.output.push(output.to_owned()),
            Some(("+", fact)) => _ = self.in_docker.facts.insert(fact.to_owned()),
            Some(("-", fact)) => _ = self.in_docker.facts.remove(fact),
            _ => panic!("cannot read the result {line:?}"),
        }
    }

    /// The rows of the documented table that this step cites.
    pub fn cited_differences(&self) -> impl Iterator<Item = &str> {
        self.deviations.iter().filter_map(|deviation| deviation.strip_prefix(' '))
    }
}

impl Outcome {
    /// Lists what is missing from `found`, and what it has in excess.
    pub fn compare(&self, found: &Outcome) -> String {
        let mut text = String::new();
        if self.output != found.output {
            write_lines(&mut text, "  want output: ", &self.output);
            write_lines(&mut text, "  got output:  ", &found.output);
        }

        write_lines(&mut text, "  want: ", self.facts.difference(&found.facts));
        write_lines(&mut text, "  got:  ", found.facts.difference(&self.facts));
        text
    }
}

fn write_lines<'a>(text: &mut String, prefix: &str, lines: impl IntoIterator<Item = &'a String>) {
    for line in lines {
        _ = writeln!(text, "{prefix}{line}");
    }
}
