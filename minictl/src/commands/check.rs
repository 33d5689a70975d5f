//! `check`: checks the invariants of the cluster, see [`crate::check`].

use clap::{Args, ValueEnum};

use crate::connection::Connection;
use crate::console::{print, print_escaped};
use crate::error::CliError;

#[derive(Debug, Args)]
pub struct CheckArgs {
    /// How to print the result [default: a line for each invariant].
    #[arg(short, long, value_enum)]
    output: Option<CheckFormat>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum CheckFormat {
    /// JSON, with all violations.
    Json,
}

/// Prints the report. Fails if an invariant is broken.
pub async fn run(connection: &Connection, options: &CheckArgs) -> Result<(), CliError> {
    let report = crate::check::run(&connection.client).await?;
    let printed = match options.output {
        Some(CheckFormat::Json) => print_escaped(&format!("{:#}\n", report.json())),
        None => print(&report.to_string()),
    };
    // The report has said what is broken. The exit code must say it too, even if the reader has gone.
    if report.broken().is_empty() { printed } else { Err(CliError::Exit(1)) }
}
