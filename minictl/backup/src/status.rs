//! `minictl backup status`: whether each app would survive the loss of a machine. The API server decides.

use clap::Args;
use minictl_core::acceptance;
use minictl_core::args::JsonArgs;
use minictl_core::connection::Connection;
use minictl_core::console::{print, print_json_items, print_note, print_stderr, print_warning};
use minictl_core::error::CliError;
use minictl_core::projects;
use minictl_core::view::project_names::ProjectNames;
use minictl_core::volumes::view::recovery::{self, Recoverable};
use minipod_proto::Kind;
use minipod_proto::v1::{AppRecovery, ProblemSubject, RecoveryReport};

use crate::view::status_json;

#[derive(Debug, Args)]
pub struct StatusArgs {
    /// Show all copies of one app, given as NAME or KIND/NAME. A service of a Compose project selects its project.
    #[arg(conflicts_with = "all_namespaces")]
    app: Option<String>,
    /// List the apps of all namespaces that you can access.
    #[arg(short = 'A', long, alias = "cluster")]
    all_namespaces: bool,
    /// Exit with 1 unless every listed app is known to be recoverable.
    #[arg(long)]
    check: bool,
    #[command(flatten)]
    output: JsonArgs,
}

pub async fn run(connection: &Connection, options: &StatusArgs) -> Result<(), CliError> {
    let namespace = connection.scope(options.all_namespaces);
    let mut report = connection.client.recovery_report(namespace, true).await?;
    if let Some(wanted) = &options.app {
        report.apps = select(report.apps, wanted)?;
    }

    let printed = if options.output.is_json() {
        print_json_items(report.apps.iter().map(status_json::app))
    } else if options.app.is_some() {
        print_text(&report, options, namespace, &projects::read_names(connection, &[namespace]).await)
    } else {
        print_text(&report, options, namespace, &ProjectNames::default())
    };
    if report.is_partial {
        print_note!("you may not see the apps of some namespaces");
    }

    if acceptance::waiting_nodes(&connection.client).await.is_ok_and(|nodes| !nodes.is_empty()) {
        print_warning!(
            "the datastore does not match its nodes, so this may be incomplete. First run: minictl problems"
        );
    }

    // A closed stdout must not hide the answer from the exit code.
    if options.check && report.apps.iter().any(|app| Recoverable::of(app) != Recoverable::Yes) {
        return Err(CliError::Exit(1));
    }
    printed
}

/// After a backup, tells the user if it was not enough. The empty namespace means the cluster.
pub async fn note_losses(connection: &Connection, namespace: &str) {
    let Ok(report) = connection.client.recovery_report(namespace, false).await else { return };

    if let Some(losses) = recovery::losses(&report.apps) {
        let scope = if namespace.is_empty() { "-A".to_owned() } else { format!("-n {namespace}") };
        print_note!("{losses}. See why: minictl backup status {scope}");
    }
}

fn print_text(
    report: &RecoveryReport,
    options: &StatusArgs,
    namespace: &str,
    names: &ProjectNames,
) -> Result<(), CliError> {
    let apps = &report.apps;
    let now = report.now.unwrap_or_default();
    if apps.is_empty() {
        match namespace {
            "" => print_stderr!("no apps"),
            _ => print_stderr!("no apps in namespace {namespace}; for all namespaces, add -A"),
        }
        return Ok(());
    }

    let overview = if options.app.is_some() {
        Vec::from_iter(apps.iter().map(|app| recovery::details(app, names, now))).join("\n")
    } else {
        recovery::table(apps, options.all_namespaces, now).render(true)
    };
    print(&(overview + &recovery::next_steps(apps, options.all_namespaces, now)))
}

/// The apps that `NAME` or `KIND/NAME` stands for.
fn select(apps: Vec<AppRecovery>, wanted: &str) -> Result<Vec<AppRecovery>, CliError> {
    let names: Vec<String> = apps.iter().map(recovery::name).collect();
    let mut selected = apps;
    selected.retain(|app| app.app.iter().chain(&app.members).any(|subject| is_named(subject, wanted)));

    if selected.is_empty() {
        let known: Vec<&str> = names.iter().map(String::as_str).collect();
        return Err(CliError::unknown("app", wanted, &known, "minictl backup status -A lists all apps"));
    }
    Ok(selected)
}

fn is_named(subject: &ProblemSubject, wanted: &str) -> bool {
    let Some((kind, name)) = wanted.split_once('/') else { return subject.name == wanted };
    let kind = Kind::parse(kind).map_or(kind, |known| known.name());

    subject.name == name && subject.kind.eq_ignore_ascii_case(kind)
}
