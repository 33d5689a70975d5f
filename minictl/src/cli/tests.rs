//! Tests of minictl's command-line definition as a whole.

use std::ffi::OsString;

use minictl_core::upgrade_notes::page;

use super::*;

#[test]
fn the_definitions_are_sound() {
    Cli::command().debug_assert();
}

/// If a subcommand's argument has the same id as a global one, clap assigns its value to the global one. For example,
/// `create secret docker-registry --docker-server` could then override the API server address.
#[test]
fn no_argument_has_the_name_of_a_global_one_above_it() {
    fn find_shadowed(command: &clap::Command, above: &[String], found: &mut Vec<String>) {
        let mut globals = above.to_vec();
        for argument in command.get_arguments() {
            let name = argument.get_id().to_string();
            if above.contains(&name) {
                found.push(format!("{} {name}", command.get_name()));
            }
            if argument.is_global_set() {
                globals.push(name);
            }
        }

        command.get_subcommands().for_each(|command| find_shadowed(command, &globals, found));
    }

    let mut found = Vec::new();
    find_shadowed(&Cli::command(), &[], &mut found);
    found.sort();
    let intended = ["fit namespace", "logs compose_files", "logs namespace", "run project_name"];
    assert_eq!(found, intended, "there it is meant to be so");
}

/// The values that a `compose` command line gives to the arguments with these ids, at the level that minictl reads.
fn compose_values(line: &str, ids: &[&str]) -> Option<String> {
    let root = Cli::command().try_get_matches_from(format!("minictl {line}").split(' ')).ok()?;
    let (_, compose) = root.subcommand()?;
    let (_, command) = compose.subcommand()?;

    let mut values = Vec::new();
    for id in ids {
        let level = match *id {
            "namespace" => &root,
            "compose_files" | "project_name" => compose,
            _ => command,
        };
        let raw = level.get_raw(id).into_iter().flatten().map(|value| value.to_string_lossy());
        values.push(Vec::from_iter(raw).join(","));
    }
    Some(values.join("|"))
}

#[test]
fn compose_has_the_short_flags_of_docker_and_of_earlier_releases() {
    let of_project = ["compose_files", "namespace", "project_name"];
    let of_logs = ["compose_files", "namespace", "follow", "tail", "services"];
    let of_process = ["project_name", "user", "service_and_command"];

    for (line, ids, expected) in [
        ("compose up -f a -f b -n shop", &of_project[..], Some("a,b|shop|")),
        ("-n shop compose down -p shop -f a", &of_project, Some("a|shop|shop")),
        ("compose pull -f a -q", &of_project, Some("a||")),
        ("compose ps -f a -n shop", &of_project, Some("a|shop|")),
        ("compose -f a -n shop logs -f -n 5 web", &of_logs, Some("a|shop|true|5|web")),
        ("compose logs --file a --namespace shop -tf", &of_logs, Some("a|shop|true|all|")),
        ("compose logs -n shop", &of_logs, None),
        ("compose exec -it -u 0 web ls -p -u -f", &of_process, Some("|0|web,ls,-p,-u,-f")),
        ("compose exec web", &of_process, None),
        ("compose -p shop run --rm web -p x", &of_process, Some("shop||web,-p,x")),
        ("compose run -p 80:80 web", &of_process, Some("||web")),
    ] {
        assert_eq!(compose_values(line, ids).as_deref(), expected, "{line}");
    }

    let error = Cli::command().try_get_matches_from(["minictl", "compose", "up", "-V"]).expect_err("not supported");
    assert_eq!(error.exit_code(), 2);
    let error = Cli::command().try_get_matches_from(["minictl", "compose", "up", "--version"]).expect_err("no command");
    assert_eq!(error.kind(), clap::error::ErrorKind::DisplayVersion);
}

#[test]
fn fit_has_n_for_the_number_and_keeps_the_namespace() {
    let cli = Cli::try_parse_from(["minictl", "fit", "-f", "x", "-n", "40", "--namespace", "other"]);
    let cli = cli.unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(cli.connection.namespace.as_deref(), Some("other"));
    assert!(matches!(cli.command, Command::Fit(fit::FitArgs { copies: 40, .. })));
    let cli = Cli::try_parse_from(["minictl", "-n", "first", "fit", "-f", "x"]).expect("it parses");
    assert_eq!(cli.connection.namespace.as_deref(), Some("first"));
    assert!(Cli::try_parse_from(["minictl", "fit", "-f", "x", "-n", "0"]).is_err());
}

#[test]
fn wait_is_a_switch_with_a_value() {
    let parse = |words: &[&str]| match Cli::try_parse_from(words).map(|cli| cli.command) {
        Ok(Command::Delete(delete)) => Ok(delete.wait),
        Ok(other) => panic!("{other:?}"),
        Err(error) => Err(error.to_string()),
    };
    assert_eq!(parse(&["minictl", "delete", "pod", "a"]), Ok(true));
    assert_eq!(parse(&["minictl", "delete", "pod", "a", "--wait=false"]), Ok(false));
    assert_eq!(parse(&["minictl", "delete", "--wait", "pod", "a"]), Ok(true), "pod is no value of it");
    assert!(parse(&["minictl", "delete"]).is_err());
}

#[test]
fn a_switch_may_have_a_value() {
    for (words, expected) in [
        ("-l app=web --all-containers=true --prefix", Some((true, true))),
        ("a --prefix=true --all-containers=false", Some((false, true))),
        ("a --prefix=maybe", None),
        ("a --tail=true", None),
    ] {
        let words = ["minictl", "logs"].into_iter().chain(words.split(' ')).map(OsString::from);
        let found = match bool_flags::parse(Cli::command(), words.collect()).map(|cli: Cli| cli.command) {
            Ok(Command::Logs(options)) => Some((options.all_containers, options.prefix)),
            _ => None,
        };
        assert_eq!(found, expected);
    }
}

#[test]
fn dry_run_accepts_a_mode() {
    for (words, expected) in [
        ("", Some(false)),
        ("--dry-run", Some(true)),
        ("--dry-run=client", Some(true)),
        ("--dry-run=none", Some(false)),
        ("--dry-run=x", None),
    ] {
        let parsed = Cli::try_parse_from(["minictl", "apply", "-f", "x"].into_iter().chain(words.split_whitespace()));
        let found =
            parsed.ok().map(|cli| matches!(cli.command, Command::Apply(apply::ApplyArgs { dry_run: true, .. })));
        assert_eq!(found, expected, "{words}");
    }
}

#[test]
fn a_command_of_another_tool_gets_a_tip() {
    for (line, has_tip) in [("ps", true), ("node ps", true), ("ls", true), ("list", true), ("config ls", false)] {
        let words: Vec<OsString> = format!("minictl {line}").split(' ').map(OsString::from).collect();
        let mut error = Cli::try_parse_from(&words).expect_err("no command of minictl");
        super::tips::add(&mut error, &words);
        assert_eq!(error.to_string().contains("tip: to list pods: minictl get pods"), has_tip, "{error}");
    }
}

/// The names of all commands that have no subcommands, such as `top pods`.
fn leaves(command: &clap::Command, path: &str) -> Vec<String> {
    let below = command.get_subcommands().flat_map(|sub| leaves(sub, format!("{path} {}", sub.get_name()).trim()));
    if command.has_subcommands() { below.collect() } else { vec![path.to_owned()] }
}

#[test]
fn each_command_has_examples_that_minictl_accepts() {
    let token = format!("abcdef.0123456789abcdef:{}@10.0.0.1:6443", "0".repeat(64));
    let mut all = leaves(&Cli::command(), "");
    all.retain(|path| help::examples_of(path).next().is_none());
    assert!(all.is_empty(), "examples.txt has no line for {all:?}");
    for (_, example) in help::examples_of("") {
        let words = example.split(" |").next().unwrap_or_default().replace("TOKEN", &token).replace('\'', "");
        let parsed = bool_flags::parse::<Cli>(Cli::command(), words.split(' ').map(OsString::from).collect());
        assert!(parsed.is_ok(), "{example}: {}", parsed.expect_err("refused"));
    }
}

#[test]
fn the_help_has_each_command_in_one_group() {
    let help = help::with_groups(command()).render_help().to_string();
    for name in Cli::command().get_subcommands().map(clap::Command::get_name) {
        assert_eq!(help.lines().filter(|line| line.starts_with(&format!("  {name}  "))).count(), 1, "{name}: {help}");
    }
    assert!(
        help.contains("Deploy commands:") && help.contains("Exit codes:") && help.contains("--kubeconfig"),
        "{help}"
    );
}

#[test]
fn a_command_that_accepts_one_synonym_accepts_them_all() {
    const SYNONYMS: [&[&str]; 4] =
        [&["rm", "remove", "delete"], &["ls", "list"], &["alarms", "alerts"], &["ui", "dashboard"]];

    let root = Cli::command();
    let mut parents = vec![&root];
    let mut checked = 0;
    while let Some(parent) = parents.pop() {
        for command in parent.get_subcommands() {
            parents.push(command);

            let name = command.get_name();
            let Some(synonyms) = SYNONYMS.iter().find(|synonyms| synonyms.contains(&name)) else { continue };
            for synonym in *synonyms {
                let resolved = parent.find_subcommand(synonym).map(clap::Command::get_name);
                assert_eq!(resolved, Some(name), "{} {synonym}", parent.get_name());
            }
            checked += 1;
        }
    }

    assert!(checked >= 17, "only {checked} commands have synonyms");
}

#[test]
fn each_command_of_an_upgrade_note_is_accepted() {
    let commands: Vec<String> = page::parse(page::PAGE).into_iter().flat_map(|note| note.commands).collect();
    assert!(commands.len() > 5);

    let mut minictl = command();
    for command in commands.iter().flat_map(|line| line.split(" | ")) {
        let parsed = minictl.try_get_matches_from_mut(command.split(' '));
        assert!(parsed.is_ok(), "{command}: {}", parsed.expect_err("rejected"));
    }
}
