//! `upgrade`: moves all machines of a cluster to another release. Each machine verifies the release, tries it, and
//! rolls back by itself; minictl only decides the order. It stores no plan, so a rerun continues. See
//! docs/design/upgrades.md.
//!
//! | module | purpose |
//! |---|---|
//! | `source` | reads a release from a folder or a URL |
//! | `survey` | finds the machines, and what they have installed |
//! | `plan` | decides what prevents an upgrade, and the order of the machines, without I/O |
//! | `checks` | the checks before an upgrade |
//! | `transfer` | sends the release to the machines |
//! | `switching` | switches machines to a release, and follows their progress |
//! | `lease` | keeps two commands from running at once |
//! | `status`, `finish`, `keys`, `set_aside` | these subcommands |

mod checks;
mod finish;
pub mod keys;
mod lease;
mod plan;
mod set_aside;
mod source;
mod status;
mod survey;
mod switching;
mod transfer;

use std::time::Duration;

use clap::{Args, Subcommand};
use minipod_client::Client;
use minipod_component_base::version::VERSION;
use minipod_release::Version;

use self::source::Release;
use self::survey::Survey;
use self::switching::SwitchFailure;
use crate::args::{self, JsonArgs};
use crate::connection::Connection;
use crate::console::{print, print_note, print_progress};
use crate::error::CliError;
use crate::upgrade_notes::{self, NotesArgs};

const TIMEOUT: Duration = Duration::from_secs(60);
const OBSERVE: Duration = Duration::from_secs(60);
/// A release that a machine has run before needs no long observation.
const OBSERVE_EARLIER_RELEASE: Duration = Duration::from_secs(5);
const MAX_DURATION: Duration = Duration::from_secs(86_400);

/// The arguments of `minictl upgrade`.
#[derive(Debug, Args)]
#[command(subcommand_negates_reqs = true)]
pub struct UpgradeArgs {
    #[command(subcommand)]
    command: Option<UpgradeCommand>,
    /// Folder or URL with the files of a signed release.
    #[arg(value_name = "FOLDER|URL", required = true)]
    release: Option<String>,
    #[command(flatten)]
    options: SwitchArgs,
}

#[derive(Debug, Subcommand)]
enum UpgradeCommand {
    /// Show the release of each machine, and the outcome of its last switch.
    Status(JsonArgs),
    /// Return all machines to their previous release.
    Undo(SwitchArgs),
    /// Enable the new release's stored formats, and delete the previous release. This cannot be undone.
    Finish {
        #[command(flatten)]
        scope: ScopeArgs,
        /// Accept the changes for clients that `minictl problems` lists. A run without this flag prints the number.
        #[arg(long, value_name = "NUMBER")]
        acknowledge: Option<u32>,
    },
    /// Show the upgrade or downgrade notes that concern this cluster.
    Notes(NotesArgs),
    /// List what a migration of the datastore has set aside, print it for `apply`, or discard it.
    ///
    /// These are objects and fields that were stored, but never had an effect. Review each one before you apply it: it
    /// may grant permissions or delete data.
    SetAside(set_aside::SetAsideArgs),
    /// Add, list or remove the keys with which the machines verify a release.
    #[command(subcommand)]
    Key(keys::KeyCommand),
}

#[derive(Debug, Default, PartialEq, Args)]
struct ScopeArgs {
    /// Only run the checks, and show what would change.
    #[arg(long)]
    dry_run: bool,
    /// Continue without the nodes that are unreachable. Run `minictl upgrade` again when they are back.
    #[arg(long)]
    ignore_absent_nodes: bool,
}

#[derive(Debug, Default, PartialEq, Args)]
struct SwitchArgs {
    #[command(flatten)]
    scope: ScopeArgs,
    /// How long a machine's services may take to become healthy after their restart [default: 60s].
    #[arg(long, value_name = "DURATION", value_parser = timeout)]
    timeout: Option<Duration>,
    /// How long they must then run without a crash [default: 60s, or 5s for a return to the previous release].
    #[arg(long, value_name = "DURATION", value_parser = up_to_a_day)]
    observe: Option<Duration>,
}

impl SwitchArgs {
    fn timeout(&self) -> Duration {
        self.timeout.unwrap_or(TIMEOUT)
    }
}

fn up_to_a_day(text: &str) -> Result<Duration, String> {
    let duration = args::duration(text)?;
    if duration > MAX_DURATION { Err("want at most 24h".to_owned()) } else { Ok(duration) }
}

fn timeout(text: &str) -> Result<Duration, String> {
    let duration = up_to_a_day(text)?;
    if duration.is_zero() { Err("want at least 1s".to_owned()) } else { Ok(duration) }
}

/// Runs the upgrade, or a subcommand.
pub async fn run(connection: &Connection, arguments: &UpgradeArgs) -> Result<(), CliError> {
    // Otherwise `upgrade --dry-run finish` would finish the upgrade.
    if arguments.command.is_some() && (arguments.release.is_some() || arguments.options != SwitchArgs::default()) {
        return Err(CliError::usage(
            "the subcommand of `upgrade` comes after an argument",
            "put it first, as in `minictl upgrade finish --dry-run`",
        ));
    }

    let client = &connection.client;
    match &arguments.command {
        Some(UpgradeCommand::Status(output)) => status::run(client, output).await,
        Some(UpgradeCommand::Key(command)) => keys::run(client, command).await,
        Some(UpgradeCommand::Notes(options)) => upgrade_notes::run(connection, options).await,
        Some(UpgradeCommand::SetAside(options)) => set_aside::run(connection, options).await,
        Some(UpgradeCommand::Undo(options)) => {
            lease::hold(client, &options.scope, undo(client, options)).await.map_err(with_local_undo_hint)
        }
        Some(UpgradeCommand::Finish { scope, acknowledge }) => {
            lease::hold(client, scope, finish::run(client, scope, acknowledge.unwrap_or_default())).await
        }
        None => {
            let release = Release::open(arguments.release.as_deref().unwrap_or_default()).await?;
            lease::hold(client, &arguments.options.scope, upgrade(connection, release, &arguments.options)).await
        }
    }
}

async fn upgrade(connection: &Connection, mut release: Release, options: &SwitchArgs) -> Result<(), CliError> {
    let client = &connection.client;
    let version = release.version().clone();
    let survey = Survey::take_when_settled(client, &options.scope).await?;
    checks::before_upgrade(client, &survey, &mut release, &options.scope).await?;

    let waves = plan::upgrade_waves(&survey.machines, &version);
    if waves.is_empty() {
        checks::require_manual_upgrades(&survey, &version)?;
        return print(&format!("{} {version} already\n", subject(&survey)));
    }

    print_notes(connection, &version).await?;
    checks::warn_of_interruptions(client, &survey).await?;
    print(&plan::describe(&waves))?;
    if options.scope.dry_run {
        return print("nothing has changed (dry run); the release checks each machine's options after its upload\n");
    }

    transfer::send(client, &release, &waves).await?;
    checks::after_upload(client, &waves, &release).await?;

    let observe = options.observe.unwrap_or(OBSERVE);
    let unhealthy = match switching::run(client, &waves, options.timeout(), observe).await {
        Ok(unhealthy) => unhealthy,
        Err(SwitchFailure::Rejected(cause)) => return Err(take_back(client, &version, options, &cause).await),
        Err(failure) => return Err(failure.into()),
    };

    checks::require_manual_upgrades(&survey, &version)?;
    print(&format!("{} {version}\n", subject(&survey)))?;
    require_health(&unhealthy)?;
    print("next: `minictl upgrade finish` once your apps work, or `minictl upgrade undo`\n")
}

/// Only a minictl that is as new as the release knows its notes.
async fn print_notes(connection: &Connection, version: &Version) -> Result<(), CliError> {
    let [own, target] = [VERSION, version.as_str()].map(|text| plan::without_build(text).parse::<Version>().ok());
    if own >= target {
        return upgrade_notes::run(connection, &NotesArgs::default()).await;
    }

    print_note!("for the changes that concern this cluster, run `upgrade notes` with the minictl of {version}");
    Ok(())
}

/// Fails if machines have switched, but are not healthy.
fn require_health(unhealthy: &[String]) -> Result<(), CliError> {
    if unhealthy.is_empty() {
        return Ok(());
    }

    let message = format!("these machines still have a problem from before their switch: {}", plan::list(unhealthy));
    Err(CliError::failed(message, "`minictl upgrade status` shows the problems"))
}

/// The start of a sentence about the release of the machines that were surveyed.
fn subject(survey: &Survey) -> &'static str {
    if survey.missing.is_empty() { "all machines run" } else { "all reachable machines run" }
}

/// Returns the machines that run a failed release to their previous one. Returns the error of the whole command.
async fn take_back(client: &Client, failed: &Version, options: &SwitchArgs, cause: &str) -> CliError {
    let taken_back = async {
        let survey = Survey::take_when_settled(client, &options.scope).await?;
        checks::refuse("take it back", &plan::absence_blockers(&survey, options.scope.ignore_absent_nodes))?;

        let waves = plan::return_waves(&survey.machines, failed);
        if !waves.is_empty() {
            print_progress!("returning the other machines to their previous release");
        }

        let observe = options.observe.unwrap_or(OBSERVE).min(OBSERVE_EARLIER_RELEASE);
        switching::run(client, &waves, options.timeout(), observe).await?;
        Ok::<_, CliError>(plan::without_previous(&survey.machines, failed))
    };

    let hint = match taken_back.await {
        Ok(remaining) if remaining.is_empty() => format!("no machine runs {failed}; fix the cause, and upgrade again"),
        Ok(remaining) => {
            format!("these machines have no previous release, and keep {failed}: {}", remaining.join(", "))
        }
        Err(error) => {
            format!("some machines still run {failed} ({}); run `minictl upgrade undo`", error.message_with_causes())
        }
    };
    CliError::failed(format!("the upgrade to {failed} has failed: {cause}"), hint)
}

/// The release that needs an undo may be why no API server responds.
fn with_local_undo_hint(error: CliError) -> CliError {
    match error {
        CliError::Client(error) if survey::is_outage(&error) => CliError::failed(
            error.to_string(),
            "without an API server, run on each machine: /opt/minipod/previous/bin/minictl switch-release undo",
        ),
        other => other,
    }
}

async fn undo(client: &Client, options: &SwitchArgs) -> Result<(), CliError> {
    let survey = Survey::take_when_settled(client, &options.scope).await?;
    let level = client.cluster_level().await?.level;

    let mut blockers = plan::absence_blockers(&survey, options.scope.ignore_absent_nodes);
    blockers.extend(checks::running_operations(client).await?);
    checks::refuse("undo the upgrade", &blockers)?;

    let waves = plan::undo_waves(&survey.machines, level).map_err(|reason| {
        CliError::failed(
            format!("cannot undo an upgrade: {reason}"),
            "`minictl upgrade status` shows the releases; `install.sh --downgrade` works without a previous one",
        )
    })?;
    checks::warn_of_interruptions(client, &survey).await?;
    print(&plan::describe(&waves))?;
    if options.scope.dry_run {
        return print("nothing has changed (dry run)\n");
    }

    let observe = options.observe.unwrap_or(OBSERVE_EARLIER_RELEASE);
    let unhealthy = switching::run(client, &waves, options.timeout(), observe).await?;
    print(&format!("{} their previous release\n", subject(&survey)))?;
    require_health(&unhealthy)
}
