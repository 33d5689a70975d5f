//! `upgrade notes`: prints the caveats of an upgrade or a downgrade that concern this cluster.
//!
//! | file | purpose |
//! |---|---|
//! | `page.rs` | reads the notes from `docs/reference/upgrade-notes.md`, the only source of their text |
//! | `checks.rs` | the table that says which objects a note is about |
//! | `release.rs` | finds the release that a version belongs to |
//! | `facts.rs` | reads the cluster, with calls that the previous release has too; the only file with I/O |
//! | `report.rs` | selects and formats the notes |

mod checks;
mod facts;
pub mod page;
mod release;
mod report;
#[cfg(test)]
mod tests;

use clap::Args;
use minipod_release::Version;

use self::release::Release;
use self::report::{Direction, Outcome, Report};
use crate::args::JsonArgs;
use crate::connection::Connection;
use crate::console::{print, print_json, print_warning};
use crate::error::CliError;

/// The exit code if a feature in use prevents the downgrade.
const EXIT_PREVENTED: i32 = 3;

#[derive(Debug, Default, Args)]
pub(crate) struct NotesArgs {
    /// Show the notes for an upgrade from this version [default: that of the oldest daemon].
    #[arg(long, value_name = "VERSION")]
    pub from: Option<Version>,
    /// List the features in use that this earlier version would misread or expose. Exits with 3 if any prevents the
    /// downgrade.
    #[arg(long, value_name = "VERSION", conflicts_with = "from")]
    pub downgrade: Option<Version>,
    #[command(flatten)]
    pub output: JsonArgs,
}

/// Prints the notes. For a downgrade, fails unless the cluster is known to have no obstacle.
pub(crate) async fn run(connection: &Connection, args: &NotesArgs) -> Result<(), CliError> {
    let client = &connection.client;
    let direction = match (&args.downgrade, &args.from) {
        (Some(version), _) => Direction::DowngradeTo(Release::of_version(version.as_str())),
        (None, Some(version)) => Direction::UpgradeFrom(Release::of_version(version.as_str()).max(Release::PREVIOUS)),
        (None, None) => Direction::UpgradeFrom(facts::oldest_release(client).await?.max(Release::PREVIOUS)),
    };

    let notes = direction.notes();
    let facts = facts::read(client, notes.iter().filter_map(|note| checks::find(&note.check))).await?;
    let report = Report::new(direction, notes, &facts);

    if args.output.is_json() {
        print_json(&report)?;
    } else {
        for reason in &report.unread {
            print_warning!("{reason}");
        }
        print(&report.to_text())?;
    }

    match report.outcome() {
        Outcome::Possible => Ok(()),
        Outcome::Prevented => Err(CliError::Exit(EXIT_PREVENTED)),
        Outcome::Unknown => Err(CliError::failed(
            "cannot tell whether a feature in use prevents the downgrade",
            "run this command again as a cluster administrator",
        )),
    }
}
