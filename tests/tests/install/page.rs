//! Extracts the commands from the installation guides, runs them on machines, and tracks which have not run.

use std::collections::BTreeSet;
use std::sync::Mutex;

use crate::machine::Machine;

/// The pages whose commands must all run. Their code blocks have no language.
const PAGES: [&str; 4] = [
    include_str!("../../../docs/guides/install.md"),
    include_str!("../../../docs/guides/api-servers.md"),
    include_str!("../../../docs/guides/remove-a-machine.md"),
    include_str!("../../../docs/reference/installation.md"),
];
/// Only this page's steps must run. Its later sections need a cluster of an earlier release.
const UPGRADE: &str = include_str!("../../../docs/guides/upgrade.md");
/// The notes for clusters of earlier releases.
pub const UPGRADE_NOTES: &str = include_str!("../../../docs/reference/upgrade-notes.md");

/// Inline code counts as a command if it begins with one of these names.
const PROGRAMS: [&str; 8] = [
    "minictl ",
    "minipod-apiserver ",
    "minipod-scheduler ",
    "minipod-nodeagent ",
    "systemctl ",
    "journalctl ",
    "apt-get ",
    "cargo ",
];

fn texts() -> impl Iterator<Item = &'static str> {
    let (steps, _) = UPGRADE.split_once("\n## Without ").expect("a section on the installation script");
    PAGES.into_iter().chain([steps])
}

/// The pages' code blocks.
fn blocks() -> impl Iterator<Item = &'static str> {
    texts().flat_map(|text| text.split("```\n").skip(1).step_by(2))
}

/// The code block that contains `part`.
pub fn block(part: &str) -> &'static str {
    blocks().find(|block| block.contains(part)).unwrap_or_else(|| panic!("no code block has {part:?}"))
}

/// The commands of a block, without their comments. A block of environment variables has none.
fn commands_of(block: &str) -> Vec<String> {
    let joined = block.replace("\\\n", "");
    let lines = joined.lines().filter(|line| !line.starts_with("MINIPOD_"));
    lines.filter_map(|line| line.split(" #").next()).map(|line| line.trim().to_owned()).collect()
}

fn commands() -> BTreeSet<String> {
    let prose = texts().flat_map(|text| text.split("```\n").step_by(2));
    let code = prose.flat_map(|prose| prose.split('`').skip(1).step_by(2));
    let in_sentences = code.filter(|code| PROGRAMS.iter().any(|program| code.starts_with(program)));
    blocks().flat_map(commands_of).chain(in_sentences.map(str::to_owned)).collect()
}

/// Remembers the commands that have run.
#[derive(Default)]
pub struct Page {
    has_run: Mutex<BTreeSet<String>>,
}

impl Page {
    /// Returns the page's shortest command that contains `part`, and counts it as run.
    pub fn take(&self, part: &str) -> String {
        let found = commands().into_iter().filter(|command| command.contains(part)).min_by_key(String::len);
        let command = found.unwrap_or_else(|| panic!("no command has {part:?}"));
        self.has_run.lock().expect("a lock").insert(command.clone());
        command
    }

    /// Runs the command that contains `part`, and returns its output.
    pub fn run(&self, machine: &Machine, part: &str) -> String {
        machine.run(&self.take(part))
    }

    /// Like [`Page::run`]. `values` maps the guide's placeholders to their values.
    pub fn run_with(&self, machine: &Machine, part: &str, values: &[(&str, &str)]) -> String {
        machine.run(&values.iter().fold(self.take(part), |command, (word, value)| command.replace(word, value.trim())))
    }

    /// The commands that have not run.
    pub fn left(&self) -> Vec<String> {
        let has_run = self.has_run.lock().expect("a lock");
        commands().into_iter().filter(|command| !has_run.iter().any(|run| is_form_of(command, run))).collect()
    }
}

/// Whether a command equals the one that ran, or just refers to it by name, such as `minictl join`.
fn is_form_of(command: &str, run: &str) -> bool {
    command == run || (command.split(' ').count() == 2 && run.starts_with(command))
}
