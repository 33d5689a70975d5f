//! `compose ps`: lists a project's containers.

use std::collections::BTreeSet;

use clap::{Args, ValueEnum};
use minictl_core::args::JsonArgs;
use minictl_core::connection::Connection;
use minictl_core::console::{print, print_json_items, print_json_line};
use minictl_core::error::CliError;
use minictl_core::view::pod_status::summary;
use minictl_core::view::table::Table;
use minictl_core::view::text;
use minipod_api_types::{Service, ServiceType};
use minipod_compose::object_name;
use minipod_compose_file::{ComposeOptions, ComposeProject};
use minipod_proto::publishing::Publication;
use minipod_proto::v1::{Object, Pod, Time};
use minipod_proto::{Kind, Resource, node_loss, templates};
use serde::Serialize;

use super::command_line::CommandSecrets;
use super::containers::{self, ContainerPlace, ServiceContainer};
use super::deployed::DeployedProject;
use super::run_pods::run_of;
use crate::annotations;
use crate::exits::{DockerState, Health};
use crate::handover::number_in;
use crate::publishing::publishes_ports;
use crate::stored;

/// The width of the column COMMAND without `--no-trunc`.
const COMMAND_CHARS: usize = 20;
/// Docker's container states. minipod has no container in the last two.
const STATES: [&str; 7] = ["running", "paused", "restarting", "created", "exited", "removing", "dead"];

#[derive(Debug, Args)]
pub struct ComposePsArgs {
    /// Limit to these services.
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Also show containers that have exited or not yet started, and those of `compose run`.
    #[arg(short, long)]
    all: bool,
    /// Print only the names of the pods.
    #[arg(short, long)]
    quiet: bool,
    /// Print only the names of the services.
    #[arg(long = "services")]
    services_only: bool,
    /// Show only containers in this state. Can be repeated.
    #[arg(long, value_name = "STATE", value_parser = STATES)]
    status: Vec<String>,
    /// Same as --status, written as status=STATE.
    #[arg(long, value_name = "FILTER", value_parser = status_filter)]
    filter: Option<String>,
    /// Output format. json prints one line for each container, as Docker does.
    #[arg(long, value_enum, value_name = "FORMAT", default_value = "table")]
    format: DockerFormat,
    /// Don't shorten commands and images.
    #[arg(long)]
    no_trunc: bool,
    #[command(flatten)]
    output: JsonArgs,
}

/// The values of `--format`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum DockerFormat {
    Table,
    Json,
}

fn status_filter(text: &str) -> Result<String, &'static str> {
    let state = text.strip_prefix("status=").filter(|state| STATES.contains(state));
    state.map(str::to_owned).ok_or("want status=STATE, such as status=running")
}

/// One container, with the field names of Docker's JSON.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ContainerReport {
    #[serde(rename = "ID")]
    id: String,
    name: String,
    image: String,
    command: String,
    project: String,
    service: String,
    created_at: Option<Time>,
    state: &'static str,
    status: String,
    health: String,
    exit_code: i32,
    node: String,
    ports: String,
    publishers: Vec<PublishedPort>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct PublishedPort {
    #[serde(rename = "URL")]
    address: String,
    #[serde(rename = "TargetPort")]
    target: i64,
    #[serde(rename = "PublishedPort")]
    published: i64,
    #[serde(rename = "Protocol")]
    protocol: String,
}

pub async fn run(connection: &Connection, project: &ComposeOptions, options: &ComposePsArgs) -> Result<(), CliError> {
    let project = DeployedProject::read(connection, project, &options.services).await?;
    let services = connection.client.list_objects(Kind::Service, &stored::query(&project.namespace)).await?.items;

    let now = Time::from(minipod_clock::now());
    annotations::warn_of_unreadable(&project.workloads);
    let secrets = CommandSecrets::read(connection, &project).await;
    let reports = options.reports(&project, &services, &secrets, now);
    if options.output.is_json() {
        print_json_items(reports)
    } else if options.format == DockerFormat::Json && !options.quiet && !options.services_only {
        reports.iter().try_for_each(print_json_line)
    } else {
        print(&options.render(&reports, now))
    }
}

impl ComposePsArgs {
    fn shows(&self, container: &ServiceContainer<'_>) -> bool {
        let is_named = self.services.is_empty() || self.services.iter().any(|name| object_name(name) == container.name);
        let states = Vec::from_iter(self.status.iter().chain(&self.filter).map(String::as_str));

        if states.is_empty() {
            let is_run = container.pod().is_some_and(|pod| run_of(pod.meta()).is_some());
            is_named && (self.all || (container.is_up() && !is_run))
        } else {
            is_named && states.contains(&container.state.name())
        }
    }

    /// `services` are the project's Service objects.
    pub fn reports(
        &self,
        project: &DeployedProject,
        services: &[Object],
        secrets: &CommandSecrets,
        now: Time,
    ) -> Vec<ContainerReport> {
        let shown = containers::of_project(project).into_iter().filter(|container| self.shows(container));
        shown.map(|container| report(&project.files, &container, services, secrets, now)).collect()
    }

    pub fn render(&self, reports: &[ContainerReport], now: Time) -> String {
        if self.quiet || self.services_only {
            let names = reports.iter().map(|report| if self.services_only { &report.service } else { &report.name });
            let mut seen = BTreeSet::new();
            return names.filter(|name| seen.insert(*name)).map(|name| text::line(name).into_owned() + "\n").collect();
        }

        let mut table = Table::new(&["NAME", "IMAGE", "COMMAND", "SERVICE", "CREATED", "STATUS", "PORTS"]);
        for report in reports {
            let mut image = report.image.as_str();
            let mut command = report.command.clone();
            if !self.no_trunc {
                image = image.split_once('@').map_or(image, |(name, _)| name);
                if command.chars().count() > COMMAND_CHARS {
                    command = command.chars().take(COMMAND_CHARS - 1).chain(['…']).collect();
                }
            }

            table.row([
                report.name.clone(),
                image.to_owned(),
                format!("\"{command}\""),
                report.service.clone(),
                format!("{} ago", age(report.created_at, now)),
                report.status.clone(),
                report.ports.clone(),
            ]);
        }
        table.render(true)
    }
}

fn report(
    files: &ComposeProject,
    container: &ServiceContainer<'_>,
    services: &[Object],
    secrets: &CommandSecrets,
    now: Time,
) -> ContainerReport {
    let (mut pod, meta) = match &container.place {
        ContainerPlace::Pod(pod) => ((*pod).clone(), pod.meta()),
        ContainerPlace::Stopped(workload, _) | ContainerPlace::Asleep(workload) => {
            (templates::pod_of(workload).unwrap_or_default(), workload.meta())
        }
    };
    if let ContainerPlace::Stopped(_, stopped) = &container.place {
        pod.meta_mut().name.clone_from(&stopped.name);
    }

    let spec = pod.spec().container(&container.name).cloned().unwrap_or_default();
    let publishers =
        if container.is_up() { published_ports(services, stored::service_of(meta), &pod) } else { Vec::new() };
    let ports =
        publishers.iter().map(|port| format!("{}:{}->{}/{}", port.address, port.published, port.target, port.protocol));

    ContainerReport {
        id: pod.name().to_owned(),
        name: pod.name().to_owned(),
        command: secrets.command_line(&spec, files.services.get(&container.service)),
        image: spec.image,
        project: files.name.clone(),
        service: container.service.clone(),
        created_at: meta.creation_timestamp,
        state: container.state.name(),
        status: status_text(container, now) + &caveat(container),
        health: match container.state {
            DockerState::Running { health: Some(health), .. } => health.to_string(),
            _ => String::new(),
        },
        exit_code: match container.state {
            DockerState::Exited { code, .. } | DockerState::Restarting { code, .. } => code,
            _ => 0,
        },
        node: pod.spec().node_name.clone(),
        ports: Vec::from_iter(ports).join(", "),
        publishers,
    }
}

fn age(then: Option<Time>, now: Time) -> String {
    minipod_columns::age::since(then, now)
}

fn status_text(container: &ServiceContainer<'_>, now: Time) -> String {
    match (container.state, &container.place) {
        (_, ContainerPlace::Asleep(_)) => "Asleep".to_owned(),
        (DockerState::Created, ContainerPlace::Pod(pod)) => format!("Created ({})", summary(pod).status),
        (DockerState::Created, _) => "Created".to_owned(),
        (DockerState::Running { since, health }, _) => match health {
            None => format!("Up {}", age(Some(since), now)),
            Some(Health::Starting) => format!("Up {} (health: starting)", age(Some(since), now)),
            Some(health) => format!("Up {} ({health})", age(Some(since), now)),
        },
        (DockerState::Paused { since }, _) => format!("Up {} (Paused)", age(Some(since), now)),
        (DockerState::Restarting { code, since }, _) => format!("Restarting ({code}) {} ago", age(since, now)),
        (DockerState::Exited { code, since }, _) => format!("Exited ({code}) {} ago", age(since, now)),
    }
}

/// Why the state of a container that is up may not be true for long, or any more.
fn caveat(container: &ServiceContainer<'_>) -> String {
    let Some(pod) = container.pod() else { return String::new() };
    let mut text = String::new();
    if container.is_up() && pod.is_terminating() {
        text.push_str(", stopping");
    }
    if container.is_up() && node_loss::has_stale_status(pod) {
        text = format!("{text}, node {} is unreachable", pod.spec().node_name);
    }
    text
}

/// The ports that the Services of a workload request on the nodes.
fn published_ports(services: &[Object], workload: Option<&str>, pod: &Pod) -> Vec<PublishedPort> {
    let mut found = BTreeSet::new();
    for object in services.iter().filter(publishes_ports).filter(|object| stored::service_of(object.meta()) == workload)
    {
        let spec = Service::of(object).spec;
        let chosen = Publication::of(object.meta()).ok().and_then(|publication| publication.address);
        let mut addresses = spec.external_ips.clone();
        if addresses.is_empty() {
            addresses.push(chosen.map_or_else(|| "0.0.0.0".to_owned(), |address| address.to_string()));
        }

        for port in &spec.ports {
            found.extend(addresses.iter().map(|address| PublishedPort {
                address: address.clone(),
                target: port.target_port.as_ref().and_then(|target| number_in(pod, target)).unwrap_or(port.port),
                published: if spec.r#type == ServiceType::NodePort { port.node_port } else { port.port },
                protocol: port.protocol.as_str().to_ascii_lowercase(),
            }));
        }
    }

    found.into_iter().collect()
}
