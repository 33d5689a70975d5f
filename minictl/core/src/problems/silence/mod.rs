//! `minictl silence`: manages the annotations that keep problems from alerting.

mod holder;
mod kinds;
mod list;

use std::time::Duration;

use clap::{Args, Subcommand};
use minipod_proto::silences::{ALL_KINDS, Silence};
use minipod_proto::v1::Time;

use self::holder::{Holder, HolderArgs};
use crate::args::{duration, seconds};
use crate::connection::Connection;
use crate::console::print;
use crate::error::CliError;

const MAX_LENGTH: Duration = Duration::from_secs(365 * 86_400);

/// The subcommands of `minictl silence`.
#[derive(Debug, Subcommand)]
pub enum SilenceCommand {
    /// Silence one kind of problem, or all problems during planned work. Replaces an earlier silence of that kind.
    Add(AddSilenceArgs),
    /// List the silences that you may see, in all namespaces unless you specify one.
    #[command(visible_alias = "ls")]
    List(list::ListSilencesArgs),
    /// Remove a silence. Problems that still exist then alert.
    #[command(visible_aliases = ["rm", "delete"])]
    Remove(SilenceArgs),
}

/// Identifies a silence.
#[derive(Debug, Args)]
pub struct SilenceArgs {
    #[command(flatten)]
    holder: HolderArgs,
    /// Problem kind as `minictl problems` shows it, such as PodNotReady.
    #[arg(long, value_name = "PROBLEM", default_value = ALL_KINDS)]
    kind: String,
}

/// The arguments of `minictl silence add`.
#[derive(Debug, Args)]
pub struct AddSilenceArgs {
    #[command(flatten)]
    silence: SilenceArgs,
    /// How long the silence lasts, such as 2h or 7d.
    #[arg(long = "for", value_name = "DURATION", value_parser = length, conflicts_with = "until")]
    length: Option<Duration>,
    /// When the silence ends, such as 2027-01-15T10:00:00Z.
    #[arg(long, value_name = "TIME")]
    until: Option<Time>,
    /// Reason to show with the silenced problems.
    #[arg(long, value_name = "TEXT")]
    comment: Option<String>,
}

fn length(text: &str) -> Result<Duration, String> {
    if !text.ends_with(char::is_alphabetic) {
        return Err("want a duration with a unit, such as 2h".to_owned());
    }

    let length = duration(text).ok().filter(|length| (Duration::from_secs(1)..=MAX_LENGTH).contains(length));
    length.ok_or_else(|| "want a duration from 1s to 365d, such as 2h".to_owned())
}

/// Runs a subcommand of `silence`.
pub async fn run(connection: &Connection, command: &SilenceCommand) -> Result<(), CliError> {
    match command {
        SilenceCommand::Add(options) => add(connection, options).await,
        SilenceCommand::List(options) => list::run(connection, options).await,
        SilenceCommand::Remove(options) => remove(connection, options).await,
    }
}

/// The API server's clock decides when a silence ends, and this machine's may differ.
async fn server_time(connection: &Connection) -> Result<Time, CliError> {
    let list = connection.client.problems("").await?;
    Ok(Time::from_unix(list.now.unwrap_or_else(|| minipod_clock::now().into()).seconds, 0))
}

async fn add(connection: &Connection, options: &AddSilenceArgs) -> Result<(), CliError> {
    let kind = &options.silence.kind;
    if kind == ALL_KINDS && options.length.is_none() && options.until.is_none() {
        let hint = "add --for 2h, or silence only one kind of problem with --kind";
        return Err(CliError::usage("a silence of all problems needs an end time", hint));
    }

    let now = server_time(connection).await?;
    let until = options.until.or(options.length.map(|length| Time::from_unix(now.seconds + seconds(length), 0)));
    let silence = Silence { from: until.and(Some(now)), until, comment: options.comment.clone().unwrap_or_default() };
    let value = silence.to_value();
    Silence::parse(kind, &value)
        .map_err(|wanted| CliError::usage(format!("the silence {value} is invalid"), wanted))?;

    let holder = Holder::find(connection, &options.silence.holder).await?;
    holder.check_can_have_problems()?;
    holder.check_is_not_only_affected(connection, kind).await?;
    holder.check_can_have(kind)?;
    holder.annotate(connection, kind, Some(value)).await?;

    let end = until.map_or_else(|| "you remove the silence".to_owned(), |until| until.to_string());
    print(&format!("{} silenced: {kind} problems, until {end}\n", holder.name()))
}

async fn remove(connection: &Connection, options: &SilenceArgs) -> Result<(), CliError> {
    let holder = Holder::find(connection, &options.holder).await?;
    let kind = &options.kind;
    let existing = holder.silenced_kinds();
    if !existing.contains(&kind.as_str()) {
        let hint = match existing.as_slice() {
            [] => "see: minictl silence list".to_owned(),
            kinds => format!("use --kind with one of: {}", kinds.join(", ")),
        };
        return Err(CliError::failed(format!("{} has no silence of {kind} problems", holder.name()), hint));
    }

    holder.annotate(connection, kind, None).await?;
    print(&format!("{} no longer silenced: {kind} problems\n", holder.name()))
}
