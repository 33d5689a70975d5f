//! `compose logs`: prints the logs of a project's containers, with the name of each before its lines.
//!
//! [`reader`] prints one container's log. With `--follow`, [`follow`] starts a reader whenever a container starts.

mod follow;
mod reader;

use std::cell::RefCell;
use std::io::IsTerminal;
use std::path::PathBuf;

use clap::Args;
use clap::builder::RangedU64ValueParser;
use minictl_core::args::duration;
use minictl_core::commands::logs::LogOutput;
use minictl_core::connection::Connection;
use minictl_core::console::{self, print_note};
use minictl_core::error::CliError;
use minictl_core::view::text;
use minipod_compose_file::ComposeOptions;
use minipod_proto::v1::{FindRetainedPodsRequest, RetainedPod, Time};

use self::reader::{LogPosition, LogReader};
use super::containers::{self, ContainerPlace, ServiceContainer, not_running_error};
use super::deployed::DeployedProject;

/// The ANSI colors of the prefixes.
const COLORS: [u8; 5] = [36, 33, 32, 35, 34];

#[derive(Debug, Args)]
pub struct ComposeLogsArgs {
    /// Limit to these services.
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Stream new lines, also across restarts and rollouts, until all containers have stopped.
    #[arg(short, long)]
    pub follow: bool,
    /// Number of recent lines to show for each container, or `all`.
    #[arg(short = 'n', long, value_name = "LINES", default_value = "all", allow_negative_numbers = true,
        value_parser = TailLines::parse)]
    pub tail: TailLines,
    /// Prefix each line with its timestamp.
    #[arg(short, long)]
    timestamps: bool,
    /// Show only lines after a time, such as 2026-01-31T12:00:00Z, or newer than a duration, such as 10m.
    #[arg(long, value_name = "TIME", value_parser = point_in_time)]
    since: Option<Time>,
    /// Show only lines before a time, or older than a duration.
    #[arg(long, value_name = "TIME", value_parser = point_in_time, conflicts_with = "follow")]
    until: Option<Time>,
    /// Don't print the container's name before each line.
    #[arg(long)]
    no_log_prefix: bool,
    /// Don't color the names.
    #[arg(long)]
    no_color: bool,
    /// Limit to one replica of one service, from 1 for the oldest.
    #[arg(long, value_name = "NUMBER", value_parser = RangedU64ValueParser::<usize>::new().range(1..))]
    index: Option<usize>,
    // These two replace the global flags of the same id, which have the short names that Docker gives to other flags.
    /// Compose file. After `logs`, -f means --follow.
    #[arg(long = "file", value_name = "FILE", help_heading = "Project")]
    pub compose_files: Vec<PathBuf>,
    /// Namespace, which is the project's name. After `logs`, -n means --tail.
    #[arg(long, value_name = "NAME", help_heading = "Connection")]
    pub namespace: Option<String>,
}

/// The value of `--tail`. `None` means all lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TailLines(pub Option<i64>);

impl TailLines {
    fn parse(text: &str) -> Result<TailLines, &'static str> {
        if text == "all" {
            return Ok(TailLines(None));
        }

        let lines: i64 = text.parse().map_err(|_| "want a number or `all`. To name the project here, use -p")?;
        Ok(TailLines((lines >= 0).then_some(lines)))
    }
}

/// Reads an RFC 3339 time, a date, seconds since 1970, or a duration before now. A time without a zone is in UTC.
pub fn point_in_time(text: &str) -> Result<Time, &'static str> {
    if let Ok(seconds) = text.parse::<u32>() {
        return Ok(Time::from_unix(seconds.into(), 0));
    }

    let written = ["", "Z", ":00Z", "T00:00:00Z"].iter().find_map(|rest| format!("{text}{rest}").parse::<Time>().ok());
    let relative = || minipod_clock::now().checked_sub(duration(text).ok()?).map(Time::from);
    written.or_else(relative).ok_or("want a duration such as 10m, or a time such as 2026-01-31T12:00:00Z")
}

impl ComposeLogsArgs {
    fn containers<'a>(&self, project: &'a DeployedProject) -> Vec<ServiceContainer<'a>> {
        let services = project.select(&self.services);
        let all = services.iter().flat_map(|service| containers::of_service(project, service));
        all.filter(|container| self.index.is_none() || container.number == self.index).collect()
    }
}

/// What all readers of one command share.
struct LogSession<'a> {
    connection: &'a Connection,
    options: &'a ComposeLogsArgs,
    namespace: String,
    output: RefCell<LogOutput>,
    /// The selected services. A service's position decides its color.
    services: Vec<String>,
    /// The length of the longest container title.
    width: usize,
}

impl LogSession<'_> {
    fn reader(&self, container: &ServiceContainer<'_>, pod: &str) -> LogReader<'_> {
        LogReader {
            session: self,
            pod: pod.to_owned(),
            container: container.name.clone(),
            prefix: self.prefix(container),
        }
    }

    fn prefix(&self, container: &ServiceContainer<'_>) -> String {
        if self.options.no_log_prefix {
            return String::new();
        }

        let plain = format!("{:width$}  | ", text::line(&container.title()), width = self.width);
        if self.options.no_color || !std::io::stdout().is_terminal() || std::env::var_os("NO_COLOR").is_some() {
            return plain;
        }

        let position = self.services.iter().position(|name| *name == container.service).unwrap_or_default();
        format!("\x1b[{}m{plain}\x1b[0m", COLORS[position % COLORS.len()])
    }

    /// Prints what the nodes have retained of the containers that `compose stop` has removed.
    async fn print_stopped(&self, containers: &[ServiceContainer<'_>]) -> Result<(), CliError> {
        if !containers.iter().any(|container| matches!(container.place, ContainerPlace::Stopped(..))) {
            return Ok(());
        }

        let retained = self.retained_pods().await?;
        for container in containers {
            let ContainerPlace::Stopped(_, stopped) = &container.place else { continue };
            match retained.iter().find(|pod| pod.uid == stopped.uid) {
                Some(pod) => self.reader(container, &pod.name).print_retained(pod).await?,
                None => print_note!("{} is stopped, and no node has retained its log", container.title()),
            }
        }
        Ok(())
    }

    async fn retained_pods(&self) -> Result<Vec<RetainedPod>, CliError> {
        let request =
            FindRetainedPodsRequest { namespace: self.namespace.clone(), ..FindRetainedPodsRequest::default() };
        Ok(self.connection.client.find_gone_pods(request).await?.pods)
    }

    /// One unreachable node must not hide the other logs.
    async fn print_present(&self, containers: &[ServiceContainer<'_>]) -> Result<(), CliError> {
        let mut errors = Vec::new();
        for container in containers {
            let Some(run) = follow::LatestRun::of(container) else { continue };
            let mut position = LogPosition::first(self.options);
            match self.reader(container, &run.pod).print(&mut position, run.restart_count).await {
                Err(error @ CliError::Client(_)) => errors.push(error),
                printed => printed?,
            }
        }

        console::report_all(errors, containers.len())
    }
}

pub async fn run(connection: &Connection, project: &ComposeOptions, options: &ComposeLogsArgs) -> Result<(), CliError> {
    if options.index.is_some() && options.services.len() != 1 {
        return Err(CliError::usage("--index needs one service", "such as: minictl compose logs --index 2 web"));
    }

    let project = DeployedProject::read(connection, project, &options.services).await?;
    let containers = options.containers(&project);
    if options.index.is_some() && containers.is_empty() {
        return Err(not_running_error(&options.services[0], options.index));
    }

    let session = LogSession {
        connection,
        options,
        namespace: project.namespace.clone(),
        output: RefCell::new(LogOutput::new(false)),
        services: project.select(&options.services).into_iter().map(|service| service.name).collect(),
        width: containers.iter().map(|container| container.title().chars().count()).max().unwrap_or_default(),
    };
    session.print_stopped(&containers).await?;

    let printed =
        if options.follow { follow::run(&session, project).await } else { session.print_present(&containers).await };
    printed.and(session.output.into_inner().finish())
}
