//! `minictl problems`: lists the cluster's problems, lasting and pending, each with a cause and a suggested fix.

pub mod alerts;
pub(crate) mod logs;
pub mod silence;
pub(crate) mod view;

use std::collections::BTreeSet;
use std::io::IsTerminal;
use std::time::Duration;

use clap::{Args, ValueEnum};
use minipod_proto::v1::ProblemList;
use minipod_proto::{Kind, manifest};

use super::containers::terminal::fit_to_screen;
use crate::connection::Connection;
use crate::console::{print, print_escaped, print_note, print_warning};
use crate::error::CliError;
use crate::projects;
use crate::view::project_names::{ProjectNames, SERVICE_KINDS};
use view::{PrintedList, ProblemContext, is_all_clear, render};

/// The polling interval with `--watch`.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The problems of further namespaces keep the API's names.
const MAX_NAMED_NAMESPACES: usize = 20;

/// The arguments of `minictl problems`.
#[derive(Debug, Args)]
pub struct ProblemsArgs {
    /// List problems in all namespaces that you can access. This is the default; -n selects one namespace.
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Output format.
    #[arg(short, long, value_name = "FORMAT")]
    output: Option<ProblemsFormat>,
    /// Print the list again whenever it changes.
    #[arg(short, long)]
    watch: bool,
    /// For cron jobs: print nothing if there are no problems. Exit with 1 if there are any, or if the list may be
    /// incomplete. Pending and silenced problems do not count.
    #[arg(long, conflicts_with = "watch")]
    check: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum ProblemsFormat {
    /// JSON.
    Json,
    /// YAML.
    Yaml,
}

/// Prints the list once, or after each change with `--watch`. Suggests adding an alert target if
/// there is none.
pub async fn run(connection: &Connection, options: &ProblemsArgs) -> Result<(), CliError> {
    // The context's namespace is ignored, because it would hide problems without the user having asked for a filter.
    let namespace = connection.scope(options.all_namespaces || !connection.has_namespace_flag);
    let list = connection.client.problems(namespace).await?;
    if options.watch {
        return watch(connection, namespace, options.output, list).await;
    }
    if options.output.is_none() && !options.check {
        print(&render(&list, namespace, &context_of(connection, &list).await))?;
    } else if options.output.is_some() || !is_all_clear(&list) {
        print_list(connection, &list, namespace, options.output).await?;
    }
    if options.check {
        return if is_all_clear(&list) { Ok(()) } else { Err(CliError::Exit(1)) };
    }
    if list.lacks_alarm_target && options.output.is_none() {
        print_note!("to get a message for each new problem: minictl alerts add NAME URL");
    }

    Ok(())
}

/// The log lines and the names for the text of these problems.
pub(crate) async fn context_of(connection: &Connection, list: &ProblemList) -> ProblemContext {
    let (log_lines, names) = tokio::join!(logs::last_lines(connection, list), names_of(connection, list));

    ProblemContext { log_lines, names }
}

async fn names_of(connection: &Connection, list: &ProblemList) -> ProjectNames {
    let mut namespaces = BTreeSet::new();
    for problem in list.problems.iter().chain(&list.pending) {
        let kind = Kind::from_name(&problem.object_kind);
        if kind.is_some_and(|kind| kind == Kind::PersistentVolumeClaim || SERVICE_KINDS.contains(&kind)) {
            namespaces.insert(problem.namespace.as_str());
        }
    }

    projects::read_names(connection, &Vec::from_iter(namespaces.into_iter().take(MAX_NAMED_NAMESPACES))).await
}

/// The text for `--watch` and `--check`, which read no logs.
async fn render_without_logs(connection: &Connection, list: &ProblemList, namespace: &str) -> String {
    render(list, namespace, &ProblemContext { names: names_of(connection, list).await, ..ProblemContext::default() })
}

async fn print_list(
    connection: &Connection,
    list: &ProblemList,
    namespace: &str,
    format: Option<ProblemsFormat>,
) -> Result<(), CliError> {
    let data = || serde_json::json!(PrintedList::of(list));
    match format {
        None => print(&render_without_logs(connection, list, namespace).await),
        Some(ProblemsFormat::Json) => print_escaped(&format!("{:#}\n", data())),
        Some(ProblemsFormat::Yaml) => print_escaped(&manifest::value_to_yaml(data())),
    }
}

/// Keeps polling while no API server is reachable, and marks the last list as possibly stale.
async fn watch(
    connection: &Connection,
    namespace: &str,
    format: Option<ProblemsFormat>,
    mut list: ProblemList,
) -> Result<(), CliError> {
    let is_redrawn = format.is_none() && std::io::stdout().is_terminal();
    let mut shown = None;
    let mut is_answering = true;
    loop {
        let content = Some(ProblemList { now: None, early_reports: Vec::new(), ..list.clone() });
        if is_redrawn {
            print(&fit_to_screen(&render_without_logs(connection, &list, namespace).await))?;
        } else if content != shown {
            if shown.is_some() && !matches!(format, Some(ProblemsFormat::Json)) {
                print("---\n")?;
            }
            print_list(connection, &list, namespace, format).await?;
        }

        shown = content;
        tokio::time::sleep(POLL_INTERVAL).await;
        match connection.client.problems(namespace).await {
            Ok(newest) => (list, is_answering) = (newest, true),
            Err(error) if !error.is_transient() => return Err(error.into()),
            Err(error) if std::mem::take(&mut is_answering) => {
                print_warning!("{error}");
                list.doubts = vec!["no API server responds".to_owned()];
            }
            Err(_) => {}
        }
    }
}
