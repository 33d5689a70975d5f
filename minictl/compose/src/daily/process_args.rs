//! The flags that `compose exec` and `compose run` share.

use std::collections::BTreeMap;
use std::io::IsTerminal;

use clap::{ArgAction, Args};
use minictl_core::error::CliError;

#[derive(Debug, Args)]
pub struct ProcessArgs {
    /// Run the command in the background.
    #[arg(short, long)]
    pub detach: bool,
    /// Environment variable to set. Without =VALUE, it gets the value that it has in your shell. Can be repeated.
    #[arg(short, long, value_name = "NAME=VALUE")]
    env: Vec<String>,
    /// Run as this user, given as a name or a number, optionally with :GROUP.
    #[arg(short, long, value_name = "USER")]
    pub user: Option<String>,
    /// Working directory in the container.
    #[arg(short, long, value_name = "DIRECTORY", value_parser = absolute_path)]
    pub workdir: Option<String>,
    /// Don't allocate a TTY. By default, the command gets one if stdin and stdout are terminals.
    #[arg(short = 'T', long, alias = "no-TTY")]
    no_tty: bool,
    /// Accepted for compatibility.
    #[arg(short, long, hide = true)]
    tty: bool,
    /// Pass stdin to the command.
    #[arg(short, long, action = ArgAction::Set, default_value_t = true, num_args = 0..=1, require_equals = true,
        default_missing_value = "true", value_name = "BOOL")]
    pub interactive: bool,
}

fn absolute_path(text: &str) -> Result<String, &'static str> {
    if text.starts_with('/') { Ok(text.to_owned()) } else { Err("want an absolute path, such as /app") }
}

impl ProcessArgs {
    pub fn wants_tty(&self) -> bool {
        let has_terminal = std::io::stdin().is_terminal() && std::io::stdout().is_terminal();
        has_terminal && self.interactive && !self.no_tty && !self.detach
    }

    pub fn environment(&self) -> Result<BTreeMap<String, String>, CliError> {
        variables("--env", &self.env)
    }
}

/// Reads the `NAME=VALUE` pairs of a flag. A `NAME` alone gets its value from this process, or is left out.
pub fn variables(flag: &str, pairs: &[String]) -> Result<BTreeMap<String, String>, CliError> {
    let mut variables = BTreeMap::new();
    for pair in pairs {
        if pair.is_empty() || pair.starts_with('=') {
            let hint = "want NAME=VALUE, such as LEVEL=debug";
            return Err(CliError::usage(format!("a value of {flag} has no name"), hint));
        }

        let (name, value) = match pair.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => (pair.as_str(), std::env::var(pair).ok()),
        };
        variables.extend(value.map(|value| (name.to_owned(), value)));
    }

    Ok(variables)
}

/// Splits `SERVICE [--] [COMMAND...]`.
pub fn split_words(words: &[String]) -> (&str, &[String]) {
    match words {
        [service, dashes, command @ ..] if dashes == "--" => (service, command),
        [service, command @ ..] => (service, command),
        [] => ("", &[]),
    }
}
