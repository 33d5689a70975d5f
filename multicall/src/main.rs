//! The multicall binary `minipod`: all daemons and minictl in one executable. The name by which it is called selects
//! the component to run, for example through a symbolic link `minipod-apiserver`. If it is called as `minipod`, the
//! first argument selects the component: `minipod apiserver`.
#![forbid(unsafe_code)]

use std::ffi::{CString, OsString};
use std::io::Write as _;
use std::path::Path;
use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: minipod_component_base::memory::Allocator = minipod_component_base::memory::Allocator;

/// A component of the multicall binary.
struct Part {
    /// The name of the symbolic link that runs this component.
    name: &'static str,
    /// The first argument of `minipod` that selects this component.
    word: &'static str,
    about: &'static str,
    main: fn(Vec<OsString>) -> ExitCode,
    command: fn() -> clap::Command,
}

impl Part {
    fn run(&self, words: Vec<OsString>) -> ExitCode {
        minipod_component_base::telemetry::set_program_name(self.name);
        (self.main)(words)
    }
}

const MINICTL: Part = Part {
    name: "minictl",
    word: "ctl",
    about: "minictl, the command line for users",
    main: minictl_machine::main,
    command: minictl_machine::command,
};

const PARTS: [Part; 5] = [
    Part {
        name: "minipod-apiserver",
        word: "apiserver",
        about: "Run the API server",
        main: minipod_apiserver::program::main,
        command: minipod_apiserver::program::command,
    },
    Part {
        name: "minipod-scheduler",
        word: "scheduler",
        about: "Run the scheduler",
        main: minipod_scheduler::program::main,
        command: minipod_scheduler::program::command,
    },
    Part {
        name: "minipod-nodeagent",
        word: "nodeagent",
        about: "Run the node agent",
        main: minipod_nodeagent::program::main,
        command: minipod_nodeagent::program::command,
    },
    Part {
        name: "minipod-store",
        word: "store",
        about: "Run a standalone datastore",
        main: minipod_store::program::main,
        command: minipod_store::program::command,
    },
    MINICTL,
];

fn main() -> ExitCode {
    minipod_component_base::version::set_commit(env!("BUILT_FROM"));
    let words: Vec<OsString> = std::env::args_os().collect();
    let called = words.first().and_then(|word| Path::new(word).file_name());
    if let Some(part) = PARTS.iter().find(|part| called.is_some_and(|name| name == part.name)) {
        return part.run(words);
    }

    let first = words.get(1).map_or("--help".into(), |word| word.to_string_lossy());
    if let Some(part) = PARTS.iter().find(|part| first == part.word || first == part.name) {
        return start(part, &words[2..]);
    }
    match &*first {
        "-h" | "--help" | "-V" | "--version" | "manual-pages" => own_command(words),
        _ => start(&MINICTL, &words[1..]),
    }
}

/// Runs a component as if it had been invoked by its own name.
fn start(part: &Part, arguments: &[OsString]) -> ExitCode {
    // Sets the process name, so that `ps` and `pkill` see the same name as when started through a symbolic link. An
    // error is ignored, because the component also works without that name.
    let _ = CString::new(part.name).map(|name| nix::sys::prctl::set_name(&name));
    part.run(std::iter::once(part.name.into()).chain(arguments.iter().cloned()).collect())
}

/// The command line of `minipod` itself.
fn command() -> clap::Command {
    let directory = clap::Arg::new("DIR").required(true).help("An existing directory");
    clap::Command::new("minipod")
        .version(minipod_component_base::version::full())
        .about("Pods on a cluster of Linux machines: all daemons and minictl in one binary.")
        .arg_required_else_help(true)
        .disable_help_subcommand(true)
        .subcommands(PARTS.iter().map(|part| clap::Command::new(part.word).about(part.about)))
        .subcommand(clap::Command::new("manual-pages").about("Write the manual pages into a directory").arg(directory))
        .after_help(
            "All other commands are passed to minictl: `minipod up` starts a cluster on this machine.\n\
             A symlink named after a component, such as minipod-apiserver or minictl, runs that component.",
        )
}

fn own_command(words: Vec<OsString>) -> ExitCode {
    let matches = command().get_matches_from(words);
    let Some(dir) = matches.subcommand().and_then(|(_, matches)| matches.get_one::<String>("DIR")) else {
        return ExitCode::FAILURE;
    };

    let written = clap_mangen::Man::new(command())
        .generate_to(dir)
        .and_then(|_| PARTS.iter().try_for_each(|part| clap_mangen::generate_to((part.command)(), dir)));
    let Err(error) = written else { return ExitCode::SUCCESS };
    let _ = writeln!(std::io::stderr(), "minipod: write the manual pages into {dir}: {error}");
    ExitCode::FAILURE
}
