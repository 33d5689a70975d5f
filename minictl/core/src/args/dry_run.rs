//! Parses the `--dry-run` flag.

use clap::ValueEnum;

/// Parses `--dry-run` for commands that treat kubectl's values `client` and `server` alike: both change nothing.
pub fn dry_run(text: &str) -> Result<bool, String> {
    match text {
        "server" | "client" | "true" => Ok(true),
        "none" | "false" => Ok(false),
        _ => Err("want server, client or none".to_owned()),
    }
}

/// The suffix for a line that reports a change.
pub fn dry_run_note(is_dry_run: bool) -> &'static str {
    if is_dry_run { " (dry run)" } else { "" }
}

/// Whether a command is a dry run, and if so, whether it involves the server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum DryRun {
    /// Apply the change.
    #[value(name = "none", alias = "false")]
    Off,
    /// Only print the object, and send nothing.
    Client,
    /// Validate on the server without persisting anything.
    #[value(alias = "true")]
    Server,
}

impl DryRun {
    /// Whether the command must store nothing.
    pub(crate) fn is_on(self) -> bool {
        self != Self::Off
    }
}
