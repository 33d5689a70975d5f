//! `compose ls`: lists the projects of a cluster, each with Docker's columns and its [status](AppStatus).

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use clap::Args;
use minictl_core::apps::{self, AppStatus};
use minictl_core::args::JsonArgs;
use minictl_core::connection::Connection;
use minictl_core::console::{print, print_json_items, print_json_line};
use minictl_core::error::CliError;
use minictl_core::view::project_names::AppId;
use minictl_core::view::table::Table;
use minictl_core::view::text;
use minipod_client::{ClientError, Query};
use minipod_compose::{PROJECT_LABEL, object_name};
use minipod_proto::annotation_record::AnnotationRecord;
use minipod_proto::v1::{Object, Pod};
use minipod_proto::{Kind, Resource};
use serde::Serialize;

use super::containers::{self, ServiceContainer};
use super::deployed::DeployedProject;
use super::ps::DockerFormat;
use crate::annotations;
use crate::origin::ObjectOrigin;

#[derive(Debug, Args)]
pub struct ComposeLsArgs {
    /// Also show projects that run no container.
    #[arg(short, long)]
    all: bool,
    /// Print only the names of the projects.
    #[arg(short, long)]
    quiet: bool,
    /// Output format. json prints one list, as Docker does.
    #[arg(long, value_enum, value_name = "FORMAT", default_value = "table")]
    format: DockerFormat,
    #[command(flatten)]
    output: JsonArgs,
}

/// One project, with the field names of Docker's JSON.
#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ProjectReport {
    pub name: String,
    pub status: String,
    pub config_files: String,
    /// Docker lacks these fields.
    #[serde(flatten)]
    app: Option<AppReport>,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
struct AppReport {
    state: &'static str,
    faults: Vec<String>,
    recoverable: &'static str,
    versions: BTreeSet<String>,
    #[serde(skip)]
    cells: [String; 3],
}

impl AppReport {
    fn new(status: &AppStatus) -> AppReport {
        AppReport {
            state: status.availability.word(),
            faults: status.faults.clone(),
            recoverable: status.recovery.answer.word(),
            versions: status.versions.clone(),
            cells: [status.state_text(), status.recovery.to_string(), status.versions_text()],
        }
    }
}

/// `project` is the name from `-p` or `-n`. A user who may not list all namespaces gets only that one, or the context's.
pub async fn run(connection: &Connection, project: Option<&str>, options: &ComposeLsArgs) -> Result<(), CliError> {
    let mut namespace = String::new();
    let (workloads, pods) = match list(connection, Query::all()).await {
        Err(ClientError::Denied { .. }) => {
            namespace = project.map_or_else(|| connection.namespace.clone(), object_name);
            list(connection, Query::namespace(&namespace)).await?
        }
        listed => listed?,
    };
    annotations::warn_of_unreadable(&workloads);

    let has_only_names = options.quiet && !options.output.is_json();
    let statuses =
        if has_only_names { Vec::new() } else { apps::of_objects(connection, &namespace, &workloads, &pods).await };
    let reports = reports(workloads, pods, &statuses, options.all);

    if options.output.is_json() {
        print_json_items(reports)
    } else if options.quiet {
        print(&String::from_iter(reports.iter().map(|report| text::line(&report.name).into_owned() + "\n")))
    } else if options.format == DockerFormat::Json {
        print_json_line(&reports)
    } else {
        let mut table = Table::new(&["NAME", "STATUS", "CONFIG FILES", "STATE", "RECOVERABLE", "VERSIONS"]);
        for report in reports {
            let of_app = report.app.into_iter().flat_map(|app| app.cells);
            table.row([report.name, report.status, report.config_files].into_iter().chain(of_app));
        }
        print(&table.render(true))
    }
}

async fn list(connection: &Connection, scope: Query) -> Result<(Vec<Object>, Vec<Pod>), ClientError> {
    let client = &connection.client;
    let query = scope.with_labels(PROJECT_LABEL);
    let (deployments, jobs, pods) = tokio::try_join!(
        client.list_objects(Kind::Deployment, &query),
        client.list_objects(Kind::Job, &query),
        client.list::<Pod>(&query)
    )?;

    Ok(([deployments.items, jobs.items].concat(), pods.items))
}

pub fn reports(workloads: Vec<Object>, pods: Vec<Pod>, statuses: &[AppStatus], shows_all: bool) -> Vec<ProjectReport> {
    let mut projects: BTreeMap<String, DeployedProject> = BTreeMap::new();
    for workload in workloads.into_iter().filter(|workload| AppId::of(workload.meta()).is_project) {
        projects.entry(workload.meta().namespace.clone()).or_default().workloads.push(workload);
    }
    for pod in pods.into_iter().filter(|pod| AppId::of(pod.meta()).is_project) {
        projects.entry(pod.namespace().to_owned()).or_default().pods.push(pod);
    }

    let mut reports = Vec::new();
    for (namespace, project) in &projects {
        let mut containers = containers::of_project(project);
        if !shows_all {
            containers.retain(ServiceContainer::is_up);
        }
        if containers.is_empty() && (!shows_all || project.workloads.is_empty()) {
            continue;
        }

        let mut origins = Vec::new();
        let mut files = BTreeSet::new();
        for workload in &project.workloads {
            match ObjectOrigin::read(workload.meta()) {
                Ok(origin) => origins.extend(origin),
                Err(_) => _ = files.insert(PathBuf::from("<unreadable>")),
            }
        }
        files.extend(origins.iter().flat_map(ObjectOrigin::paths));

        let status = statuses.iter().find(|status| status.app.is_project && status.app.namespace == *namespace);
        reports.push(ProjectReport {
            app: status.map(AppReport::new),
            name: origins.first().map_or(namespace, |origin| &origin.project).clone(),
            status: count_states(&containers),
            config_files: Vec::from_iter(files.iter().map(|file| file.to_string_lossy())).join(","),
        });
    }

    reports
}

/// Such as `exited(1), running(2)`.
fn count_states(containers: &[ServiceContainer<'_>]) -> String {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for container in containers {
        *counts.entry(container.state.name()).or_default() += 1;
    }

    Vec::from_iter(counts.iter().map(|(state, count)| format!("{state}({count})"))).join(", ")
}
