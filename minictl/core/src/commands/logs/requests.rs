//! Decides which logs `logs` prints, and in which order.

use std::time::Duration;

use clap::Args;
use minipod_client::Query;
use minipod_proto::selector::LabelSelector;
use minipod_proto::v1::{LogsRequest, Pod, Time};
use minipod_proto::{Kind, Phase, Resource, templates};
use tokio::time::{Instant, sleep};

use crate::args::{JsonFormat, duration, seconds};
use crate::connection::Connection;
use crate::console::{print_note, print_stderr};
use crate::containers::{self, ContainerArgs};
use crate::error::CliError;
use crate::pod_choice::{self, PodPurpose, PodSelection};
use crate::view::text;
use crate::{sleep_workloads, targets, waiting};

/// With a selector and without `--tail`, `logs` prints this many lines from the end of each log, as kubectl does.
const SELECTED_TAIL: i64 = 10;
/// How often to check whether a selected pod has started.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Flags that do not apply to deleted pods: their records have no labels, and they never start.
const NOT_FOR_DELETED_PODS: [&str; 2] = ["selector", "pod_running_timeout"];

/// The arguments of `minictl logs`.
#[derive(Debug, Args)]
pub struct LogsArgs {
    /// Pod name, a workload or Service to pick a pod from (such as deploy/web), or ingress/NAME for its access log.
    pub pod: Option<String>,
    /// Container name; same as -c.
    #[arg(value_name = "CONTAINER", conflicts_with_all = ["container", "all_containers"])]
    pub named: Option<String>,
    /// Select pods by label instead, such as app=web.
    #[arg(short = 'l', long, value_name = "SELECTOR", default_value = "", hide_default_value = true)]
    pub selector: String,
    /// Print the logs of all pods of the workload, of the selector, or else of the namespace. Implies --prefix.
    #[arg(long)]
    pub all_pods: bool,
    /// Print the retained logs of a deleted pod: the latest with this name, or a workload's latest failed pod (or else
    /// its latest). Without an argument, list deleted pods. Nodes retain the tail of each log for one day.
    #[arg(long, conflicts_with_all = NOT_FOR_DELETED_PODS)]
    pub gone: bool,
    /// List the deleted pods with this name or of this workload, instead of printing logs.
    #[arg(long, conflicts_with_all = NOT_FOR_DELETED_PODS)]
    pub list: bool,
    /// Select a deleted pod by UID prefix.
    #[arg(long, conflicts_with_all = NOT_FOR_DELETED_PODS)]
    pub uid: Option<String>,
    /// Print the logs of all containers, including init and ephemeral containers.
    #[arg(long, conflicts_with = "container")]
    pub all_containers: bool,
    /// Prefix each line with its pod and container name.
    #[arg(long)]
    pub prefix: bool,
    /// Maximum number of logs to follow concurrently.
    #[arg(long, value_name = "NUMBER", default_value_t = 5)]
    pub(crate) max_log_requests: usize,
    /// Warn about logs that cannot be read, and continue with the others.
    #[arg(long)]
    pub ignore_errors: bool,
    /// How long to wait for the container, or one of the selected pods, to start [default: don't wait].
    #[arg(long, value_parser = duration, value_name = "DURATION")]
    pub(crate) pod_running_timeout: Option<Duration>,
    /// Container name [default: from the kubectl.kubernetes.io/default-container annotation, or else the first].
    #[arg(short, long, value_name = "NAME", default_value = "", hide_default_value = true)]
    pub container: String,
    /// Stream new log lines.
    #[arg(short, long)]
    pub follow: bool,
    /// Print the logs of the previous instance of the container.
    #[arg(short, long)]
    pub previous: bool,
    /// Number of recent lines to show; -1 shows all [default: 10 per log with -l, otherwise all].
    #[arg(long, value_name = "LINES", allow_hyphen_values = true, value_parser = clap::value_parser!(i64).range(-1..))]
    pub tail: Option<i64>,
    /// Show only logs newer than a duration, such as 30s, 5m or 1h30m.
    #[arg(long, value_parser = duration, value_name = "DURATION")]
    pub since: Option<Duration>,
    /// Show only logs after an RFC 3339 time, such as 2026-01-31T12:00:00Z.
    #[arg(long, value_name = "TIME", conflicts_with = "since")]
    pub since_time: Option<Time>,
    /// Prefix each line with its timestamp.
    #[arg(long)]
    pub timestamps: bool,
    /// Maximum number of bytes to print.
    #[arg(long, value_name = "BYTES", value_parser = clap::value_parser!(i64).range(1..))]
    pub limit_bytes: Option<i64>,
    /// Don't escape control characters. By default, all but color codes are escaped on a terminal.
    #[arg(long)]
    pub(crate) raw: bool,
    /// Output format for the requests of an Ingress or route, and for the list of deleted pods.
    #[arg(short, long, value_enum, value_name = "FORMAT")]
    pub output: Option<JsonFormat>,
}

impl LogsArgs {
    /// Whether the command lists deleted pods, instead of printing their logs.
    pub(super) fn lists_deleted_pods(&self) -> bool {
        let has_target = self.pod.is_some() || self.uid.is_some() || self.all_pods;
        self.list || (self.gone && !has_target)
    }

    /// Whether the user requested the logs of deleted ("gone") pods.
    pub(super) fn wants_deleted_pods(&self) -> bool {
        self.gone || self.list || self.uid.is_some()
    }

    /// The prefix of each line of a log.
    pub(super) fn prefix_of(&self, request: &LogsRequest) -> Vec<u8> {
        let name = format!("[pod/{}/{}] ", request.pod, request.container);
        if self.prefix || self.all_pods { name.into_bytes() } else { Vec::new() }
    }
}

/// The requests for the logs to print, in the order in which to print them.
pub async fn all(connection: &Connection, options: &LogsArgs) -> Result<Vec<LogsRequest>, CliError> {
    let has_selection = options.all_pods || !options.selector.is_empty();
    let named = options.named.as_ref().unwrap_or(&options.container);
    let pod_running_timeout = options.pod_running_timeout;
    let choice = ContainerArgs { container: named.clone(), quiet: false, pod_running_timeout };
    let pods = match (&options.pod, has_selection) {
        (Some(word), _) if options.selector.is_empty() && targets::pod_name(word).is_err() => {
            workload_pods(connection, options, word, &choice).await?
        }
        (Some(_), true) | (None, false) => {
            return Err(CliError::usage(
                "logs are of a pod, or of the pods of a selector",
                "minictl logs POD; minictl logs -l app=web; minictl logs --all-pods",
            ));
        }
        (Some(pod), false) if options.all_containers => {
            let pod = (connection.namespace.as_str(), targets::pod_name(pod)?);
            vec![waiting::for_start(connection, pod, "", options.pod_running_timeout).await?]
        }
        (Some(pod), false) => {
            let name = targets::pod_name(pod)?;
            let container = containers::choose(connection, (&connection.namespace, name), &choice).await?;
            return Ok(vec![request(connection, options, name, &container)]);
        }
        (None, true) => selected_pods(connection, options).await?,
    };

    let mut requests = Vec::new();
    for pod in &pods {
        let name = &pod.meta().name;
        if options.all_containers {
            requests.extend(all_containers(pod).map(|container| request(connection, options, name, container)));
        } else if named.is_empty() {
            requests.push(request(connection, options, name, pod.default_container()));
        } else {
            requests.push(request(connection, options, name, named));
        }
    }

    if requests.is_empty() {
        print_stderr!("no pods match {:?} in namespace {:?}", options.selector, connection.namespace);
        name_stopped_workloads(connection, &options.selector).await;
    }
    Ok(requests)
}

/// Prints a note for each sleeping (scaled-to-zero) workload whose pods would match the selector.
async fn name_stopped_workloads(connection: &Connection, selector: &str) {
    let Ok(selector) = LabelSelector::parse(selector) else { return };
    for sleep_workload in sleep_workloads::all(connection, &connection.namespace).await {
        if let Some(lack) = sleep_workload.no_pods_error()
            && templates::pods_of(&sleep_workload.object).iter().any(|pod| selector.matches(&pod.meta().labels))
        {
            print_note!("{}", lack.message_with_causes());
        }
    }
}

/// The names of a pod's containers, in the order in which they start.
fn all_containers(pod: &Pod) -> impl Iterator<Item = &str> {
    let spec = pod.spec();
    let own = spec.init_containers.iter().chain(&spec.containers).map(|container| container.name.as_str());
    own.chain(spec.ephemeral_containers.iter().map(|container| container.name.as_str()))
}

/// The preferred pod of a workload or a Service, or with `--all-pods` all its pods, sorted by name.
async fn workload_pods(
    connection: &Connection,
    options: &LogsArgs,
    word: &str,
    choice: &ContainerArgs,
) -> Result<Vec<Pod>, CliError> {
    let timeout = options.pod_running_timeout;
    let job = newest_job(connection, word).await?;
    let word = job.as_deref().unwrap_or(word);
    let PodSelection { first, mut others, .. } =
        pod_choice::select(connection, word, PodPurpose::Logs, timeout).await?;
    if options.all_pods {
        others.push(first);
        others.sort_by(|a, b| a.name().cmp(b.name()));
        return Ok(others);
    }

    if !others.is_empty() {
        print_stderr!("pod {} of {} pods; --all-pods prints all", text::line(first.name()), others.len() + 1);
    }
    if !options.all_containers {
        containers::choose(connection, (first.namespace(), first.name()), choice).await?;
    }

    Ok(vec![first])
}

/// `job/NAME` for the newest Job of `cronjob/NAME`. `None` for any other kind.
async fn newest_job(connection: &Connection, word: &str) -> Result<Option<String>, CliError> {
    let Ok(name) = targets::name_of(Kind::CronJob, word) else { return Ok(None) };
    let cron_job = connection.get(Kind::CronJob, name).await?;
    let jobs = targets::owned(connection, &cron_job, Kind::Job).await?;

    let Some(newest) = jobs.iter().max_by_key(|job| job.meta().creation_timestamp.map(|time| time.unix_ms())) else {
        let hint = format!("see its last runs: minictl why cronjob/{name} -n {}", connection.namespace);
        return Err(CliError::failed(format!("cronjob/{name} has no job"), hint));
    };
    print_stderr!("the newest job is {}", text::line(&newest.meta().name));
    Ok(Some(format!("job/{}", newest.meta().name)))
}

/// The selected pods, sorted by name. With `--pod-running-timeout` it waits until one of them has started.
async fn selected_pods(connection: &Connection, options: &LogsArgs) -> Result<Vec<Pod>, CliError> {
    let query = Query::namespace(&connection.namespace).with_labels(&options.selector);
    let begun = Instant::now();
    loop {
        let mut pods = connection.client.list::<Pod>(&query).await?.items;
        let timeout = options.pod_running_timeout.unwrap_or_default();
        let waits = !timeout.is_zero() && pods.iter().all(|pod| pod.phase() == Phase::Pending);
        if !waits {
            pods.sort_by(|a, b| a.meta().name.cmp(&b.meta().name));
            return Ok(pods);
        }
        if begun.elapsed() >= timeout {
            let last = format!("{} pods, all Pending", pods.len());
            return Err(CliError::Waited { what: "the start of a pod".to_owned(), seconds: timeout.as_secs(), last });
        }
        sleep(POLL_INTERVAL).await;
    }
}

pub(super) fn request(connection: &Connection, options: &LogsArgs, pod: &str, container: &str) -> LogsRequest {
    let selected_tail = (!options.selector.is_empty()).then_some(SELECTED_TAIL);
    LogsRequest {
        namespace: connection.namespace.clone(),
        pod: pod.to_owned(),
        container: container.to_owned(),
        follow: options.follow,
        previous: options.previous,
        tail_lines: options.tail.map_or(selected_tail, |lines| (lines >= 0).then_some(lines)),
        since_seconds: options.since.map(seconds),
        since_time: options.since_time,
        timestamps: options.timestamps,
        limit_bytes: options.limit_bytes,
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{Container, EphemeralContainer};

    use super::*;

    #[test]
    fn all_containers_includes_every_container_type() {
        let mut pod = Pod::default();
        let container = |name: &str| Container { name: name.into(), ..Container::default() };
        pod.spec_mut().containers = vec![container("app"), container("log")];
        pod.spec_mut().init_containers = vec![container("init")];
        pod.spec_mut().ephemeral_containers =
            vec![EphemeralContainer { name: "debugger".into(), ..EphemeralContainer::default() }];
        assert_eq!(all_containers(&pod).collect::<Vec<_>>(), ["init", "app", "log", "debugger"]);
    }
}
