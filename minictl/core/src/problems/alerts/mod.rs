//! `minictl alerts`: manages alert targets (`AlarmTarget`), the receivers that are notified of cluster problems. A
//! target's URL is a secret, so no command prints it.

mod add;
mod json;

use clap::Subcommand;
use minipod_client::Query;
use minipod_proto::alerts::{
    AlarmTarget, AlertFormat, CA_KEY, DEFAULT_HEARTBEAT_SECONDS, MinSeverity, TOKEN_KEY, URL_KEY,
};
use minipod_proto::data_kinds::SECRETS_NAMESPACE;
use minipod_proto::v1::{AlertTestRequest, AlertTestResult, Secret, Time};
use minipod_proto::{Kind, Resource};

use crate::args::JsonArgs;
use crate::connection::Connection;
use crate::console::{print, print_json, print_json_items, print_table_or, print_warning};
use crate::error::CliError;
use crate::view::table::Table;
use crate::view::{age, text};
use crate::volumes::operations::{self, find_system_secret};

const HOW_TO_ADD: &str = "minictl alerts add NAME URL";
/// Annotation with the time of a failing target's last successful test. Changing it resets the API server's back-off.
const TESTED_AT: &str = "minipod.dev/tested-at";

/// The subcommands of `minictl alerts`.
#[derive(Debug, Subcommand)]
pub enum AlertsCommand {
    /// Add or replace an alert target, after verifying that its URL accepts a test alert.
    Add(add::AddTargetArgs),
    /// List alert targets with their last delivery and failures.
    #[command(visible_alias = "ls")]
    List(JsonArgs),
    /// Send a test alert from the API server and show the receiver's response.
    Test {
        /// Name of the alert target.
        target: String,
        /// The output format.
        #[command(flatten)]
        output: JsonArgs,
    },
    /// Delete an alert target and its URL. The receiver is not notified when open problems resolve.
    #[command(visible_aliases = ["rm", "delete"])]
    Remove {
        /// Name of the alert target.
        target: String,
    },
}

/// Runs a subcommand of `alerts`.
pub async fn run(connection: &Connection, command: &AlertsCommand) -> Result<(), CliError> {
    match command {
        AlertsCommand::Add(options) => add::run(connection, options).await,
        AlertsCommand::List(output) if output.is_json() => {
            print_json_items(targets(connection).await?.iter().map(json::ListedTarget::of))
        }
        AlertsCommand::List(_) => list(&targets(connection).await?),
        AlertsCommand::Test { target, output } => {
            test_stored(connection, find(&targets(connection).await?, target)?, *output).await
        }
        AlertsCommand::Remove { target } => remove(connection, target).await,
    }
}

/// The name of the Secret that `add` writes.
fn secret_name(target: &str) -> String {
    format!("alarm-{target}")
}

/// Whether `add` writes this key of a Secret.
fn is_own_key(key: &str) -> bool {
    [URL_KEY, TOKEN_KEY, CA_KEY].contains(&key)
}

fn has_unmanaged_keys(secret: &Secret) -> bool {
    secret.data.keys().any(|key| !is_own_key(key))
}

async fn targets(connection: &Connection) -> Result<Vec<AlarmTarget>, CliError> {
    let listed = connection.client.list_objects(Kind::AlarmTarget, &Query::all()).await?;
    Ok(listed.items.iter().filter_map(AlarmTarget::read).collect())
}

/// Warns about the alert targets of a recovered cluster, because the recovery may only be a drill.
pub async fn warn_of_recovered_targets(connection: &Connection) {
    for AlarmTarget { metadata, .. } in targets(connection).await.unwrap_or_default() {
        let name = &metadata.name;
        print_warning!("alarmtarget/{name} is in use again; if you only practise: minictl alerts remove {name}");
    }
}

fn find<'a>(all: &'a [AlarmTarget], name: &str) -> Result<&'a AlarmTarget, CliError> {
    add::check_name(name)?;
    all.iter().find(|target| target.metadata.name == name).ok_or_else(|| {
        let names: Vec<&str> = all.iter().map(|target| target.metadata.name.as_str()).collect();
        CliError::unknown("alert target", name, &names, HOW_TO_ADD)
    })
}

/// The annotation to set after a successful test. `None` unless the target is currently failing.
fn backoff_reset_annotation(target: &AlarmTarget) -> Option<(String, String)> {
    target.status.failing_since.map(|_| (TESTED_AT.to_owned(), Time::from(minipod_clock::now()).to_string()))
}

async fn test_stored(connection: &Connection, target: &AlarmTarget, output: JsonArgs) -> Result<(), CliError> {
    let name = &target.metadata.name;
    let request = AlertTestRequest { name: name.clone(), ..AlertTestRequest::default() };
    let result = send_test(connection, &request).await?;
    if output.is_json() {
        print_json(&json::TestReport::of(name, &result))?;
    }

    let response = accepted_response(&request, &result)?;
    if !output.is_json() {
        print(&format!("alarmtarget/{name} has taken the test: {response}\n"))?;
    }

    let Some((key, time)) = backoff_reset_annotation(target) else { return Ok(()) };
    let patch = serde_json::json!({"metadata": {"annotations": {key: time}}}).to_string();
    match connection.client.patch_object(Kind::AlarmTarget, "", name, &patch).await {
        Ok(_) if output.is_json() => {}
        Ok(_) => return print("the API server repeats the failed delivery now; see: minictl alerts list\n"),
        Err(error) => print_warning!("the failed delivery waits for its next attempt: {error}"),
    }

    Ok(())
}

/// Returns the status and the start of the receiver's response.
async fn test(connection: &Connection, request: &AlertTestRequest) -> Result<String, CliError> {
    accepted_response(request, &send_test(connection, request).await?)
}

async fn send_test(connection: &Connection, request: &AlertTestRequest) -> Result<AlertTestResult, CliError> {
    Ok(connection.client.test_alarm_target(request).await?)
}

fn accepted_response(request: &AlertTestRequest, result: &AlertTestResult) -> Result<String, CliError> {
    let response = text::line(&result.answer);
    if result.failure.is_empty() {
        return Ok(format!("{} {response}", result.status).trim_end().to_owned());
    }

    let outcome = if request.target.is_some() { "is not saved" } else { "has not taken the test" };
    let quoted = if result.failure.contains(&*response) { String::new() } else { format!(": {response}") };
    let failure = text::line(&result.failure);
    Err(CliError::failed(format!("target {} {outcome}: {failure}{quoted}", request.name), text::line(&result.advice)))
}

fn open_problems(target: &AlarmTarget) -> usize {
    let open = target.status.alarms.iter().filter(|alert| alert.ended_at.is_none() && alert.severity != "info");
    open.map(|alert| alert.further.len().max(1)).sum()
}

fn list(all: &[AlarmTarget]) -> Result<(), CliError> {
    let now: Time = minipod_clock::now().into();
    let mut table = Table::new(&["NAME", "FORMAT", "GETS", "OPEN", "STATE"]);
    for target in all {
        let name = target.metadata.name.clone();
        let format = format!("{:?}", target.spec.format).to_lowercase();
        table.row([name, format, scope(target), open_problems(target).to_string(), state(target, now)]);
    }

    print_table_or(&table, &format!("there are no alert targets; add one: {HOW_TO_ADD}"))?;
    for AlarmTarget { metadata, status, .. } in all.iter().filter(|target| target.status.failing_since.is_some()) {
        print_warning!("{}: {}; try minictl alerts test {}", metadata.name, status.failure, metadata.name);
    }
    Ok(())
}

/// Describes which alerts a target receives, such as `critical problems of shop, with logs`.
fn scope(target: &AlarmTarget) -> String {
    let spec = &target.spec;
    if spec.format == AlertFormat::Heartbeat {
        let seconds = spec.heartbeat_seconds.unwrap_or(DEFAULT_HEARTBEAT_SECONDS);
        return format!("a call every {}", age::human(seconds.into()));
    }
    let which = if spec.min_severity == MinSeverity::Critical { "critical" } else { "all" };
    let places = if spec.namespaces.is_empty() { String::new() } else { format!(" of {}", spec.namespaces.join(",")) };
    format!("{which} problems{places}{}", if spec.with_logs { ", with logs" } else { "" })
}

fn state(target: &AlarmTarget, now: Time) -> String {
    let status = &target.status;
    let waiting = if status.alarms.iter().any(|alert| alert.is_news()) { "; a message waits" } else { "" };
    let state = match (status.failing_since, status.delivered_at) {
        (Some(_), _) => format!("failing for {}", age::since(status.failing_since, now)),
        (None, None) => "nothing sent yet".to_owned(),
        (None, time) if target.spec.format == AlertFormat::Heartbeat => {
            format!("working for {}", age::since(time, now))
        }
        (None, time) => format!("last message {} ago", age::since(time, now)),
    };
    state + waiting
}

async fn remove(connection: &Connection, name: &str) -> Result<(), CliError> {
    let all = targets(connection).await?;
    let target = find(&all, name)?;
    let secret = &target.spec.secret_name;
    let is_shared = all.iter().filter(|other| other.spec.secret_name == *secret).count() > 1;
    let may_be_own = *secret == secret_name(name) && !is_shared;

    let stored = match find_system_secret(connection, secret).await {
        Err(error) if may_be_own => return Err(error.into()),
        found => found.unwrap_or_default(),
    };
    operations::delete(connection, Kind::AlarmTarget, &target.metadata).await?;

    if let Some(stored) = stored {
        if !may_be_own || has_unmanaged_keys(&stored) {
            return print(&format!("alarmtarget/{name} deleted; the Secret {SECRETS_NAMESPACE}/{secret} stays\n"));
        }
        operations::delete(connection, Kind::Secret, stored.meta()).await?;
    }
    print(&format!("alarmtarget/{name} deleted\n"))
}
