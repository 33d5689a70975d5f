//! `minictl completion`: prints a shell completion script. The script invokes minictl for each completion; see
//! `cli/complete.rs`.

use std::ffi::OsString;
use std::path::Path;

use clap::Args;
use clap_complete::env::Shells;
use minictl_core::console::print_bytes;
use minictl_core::error::CliError;

/// The script sets this environment variable to the shell's name when it requests completions.
pub const COMPLETE_ENV_VAR: &str = "MINICTL_COMPLETE";

#[derive(Debug, Args)]
pub struct CompletionArgs {
    /// Shell to generate the script for.
    pub shell: clap_complete::Shell,
}

/// Prints the script. `called` is the name or path that minictl was invoked with.
pub fn run(options: &CompletionArgs, called: Option<&OsString>) -> Result<(), CliError> {
    // If minictl was invoked by path, the script gets the absolute path, so that it works in every directory.
    let path = called
        .map(Path::new)
        .filter(|path| path.components().count() > 1)
        .and_then(|path| std::path::absolute(path).ok());
    let program = path.map_or_else(|| "minictl".to_owned(), |path| path.display().to_string());
    let shells = Shells::builtins();
    let name = options.shell.to_string();
    let shell =
        shells.completer(&name).ok_or_else(|| CliError::usage(format!("there is no script for {name}"), "use bash"))?;
    let mut script = Vec::new();
    shell
        .write_registration(COMPLETE_ENV_VAR, "minictl", "minictl", &program, &mut script)
        .map_err(CliError::output)?;
    print_bytes(&script)
}
