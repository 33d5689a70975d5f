//! Adds the parts of `--help` that clap cannot derive from the definitions: command groups, examples and exit codes.

use clap::Command;

const EXAMPLES: &str = include_str!("examples.txt");

/// The title of each group in the list of commands, and its commands.
const GROUPS: [(&str, &str); 10] = [
    ("Local cluster commands", "up down demo"),
    ("Basic commands", "apply run create edit patch label annotate replace resize delete"),
    ("Deploy commands", "compose rollout scale autoscale expose wake"),
    ("Inspection commands", "dashboard get describe events top wait api-resources explain"),
    ("Troubleshooting and alerting commands", "problems alerts silence why timeline fit check scrub"),
    ("Container commands", "logs exec attach cp port-forward debug restart"),
    ("Storage and backup commands", "volume backup"),
    ("Node management commands", "node cordon uncordon taint drain evict image"),
    (
        "Cluster management commands",
        "init token join preflight network address upgrade switch-release uninstall auth secrets gateway store",
    ),
    ("Settings commands", "config kubeconfig completion version"),
];

const EXIT_CODES: &str = "\
Exit codes:
  0  Success.
  1  The command failed. See the error message.
  2  Invalid usage.
  exec, attach, run and debug exit with the exit code of the container process.

Use `minictl COMMAND --help` for a command's options and examples.";

/// The examples for a command and its subcommands, each as a description and a command line. `path` is the command's
/// name, such as `top pods`.
pub(super) fn examples_of(path: &str) -> impl Iterator<Item = (&'static str, &'static str)> {
    let start = format!("{} ", format!("minictl {path}").trim_end());
    let examples =
        EXAMPLES.lines().filter_map(|line| line.split_once("  # ")).map(|(words, why)| (why, words.trim_end()));
    examples.filter(move |(_, words)| format!("{words} ").starts_with(&start))
}

/// Appends the examples to each command's help, and the exit codes to the top-level help.
pub(super) fn with_examples(root: Command) -> Command {
    fn add(command: Command, above: &str) -> Command {
        let path = format!("{above} {}", command.get_name()).trim_start().to_owned();
        let examples: Vec<String> = examples_of(&path).map(|(why, words)| format!("  # {why}\n  {words}")).collect();
        command.after_help(format!("Examples:\n{}", examples.join("\n\n"))).mut_subcommands(|sub| add(sub, &path))
    }
    root.after_help(EXIT_CODES).mut_subcommands(|command| add(command, ""))
}

/// Replaces the flat command list with one list per group.
pub(super) fn with_groups(root: Command) -> Command {
    let title_style = *root.get_styles().get_header();
    let mut lists = String::new();
    for (title, names) in GROUPS {
        // A dummy command with only these subcommands lets clap align the list, and wrap it at the terminal's width.
        let entries = names.split(' ').map(|name| list_entry(&root, name));
        let mut group =
            Command::new("group").disable_help_subcommand(true).subcommands(entries).help_template("{subcommands}");
        lists += &format!("{title_style}{title}:{title_style:#}\n{}\n", group.render_help().ansi());
    }

    let options = format!("{title_style}Global options:{title_style:#}\n{{options}}");
    root.help_template(format!("{{about}}\n\n{{usage-heading}} {{usage}}\n\n{lists}{options}{{after-help}}"))
}

/// A copy of the subcommand `name` with only what the command list shows: its summary and its aliases.
fn list_entry(root: &Command, name: &'static str) -> Command {
    let Some(command) = root.find_subcommand(name) else { return Command::new(name) };

    let mut summary = command.get_about().map(ToString::to_string).unwrap_or_default();
    for alias in command.get_visible_aliases() {
        summary += &format!(" [alias: {alias}]");
    }
    Command::new(name).about(summary)
}
