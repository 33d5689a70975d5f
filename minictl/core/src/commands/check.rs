//! `check`: checks the invariants of the cluster, see [`crate::check`].

use clap::{Args, ValueEnum};

use crate::connection::Connection;
use crate::console::{print, print_escaped};
use crate::error::CliError;

/// The arguments of `minictl check`.
#[derive(Debug, Args)]
pub struct CheckArgs {
    /// Output format [default: one line per invariant].
    #[arg(short, long, value_enum)]
    output: Option<CheckFormat>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum CheckFormat {
    /// JSON, with all findings and warnings.
    Json,
}

/// Prints the report. Fails if an invariant is broken.
pub async fn run(connection: &Connection, options: &CheckArgs) -> Result<(), CliError> {
    let report = crate::check::run(&connection.client_of_expected_servers().await?).await?;
    let printed = match options.output {
        Some(CheckFormat::Json) => print_escaped(&format!("{:#}\n", report.json())),
        None => print(&report.to_string()),
    };
    // A broken invariant gives exit code 1 even if printing has failed, for example because the pipe is closed.
    if report.broken().is_empty() { printed } else { Err(CliError::Exit(1)) }
}
