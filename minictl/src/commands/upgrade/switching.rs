//! Tells machines to switch to a release, and follows them. A machine completes or rolls back its switch without minictl.

use std::time::Duration;

use futures_util::StreamExt;
use minipod_client::Client;
use minipod_proto::v1::machine_request::Action;
use minipod_proto::v1::switch_report::Phase;
use minipod_proto::v1::{MachineStatusRequest, SwitchRelease, SwitchReport};
use tokio::time::{Instant, sleep};

use super::plan::{Switch, Wave};
use crate::console::print_progress;
use crate::error::CliError;
use crate::members::is_responsive;
use crate::view::text;

/// The most machines that switch at a time. Each is polled.
const MAX_SWITCHES: usize = 100;
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Added to the time that a machine may take for a failed start and its rollback.
const MARGIN: Duration = Duration::from_secs(30);

/// Why a machine does not run the release.
#[derive(Debug)]
pub(super) enum SwitchFailure {
    /// The machine has refused the release, or has rolled back.
    Rejected(String),
    /// The outcome is unknown, or the cluster is not healthy enough for another restart.
    Interrupted(String),
}

impl From<SwitchFailure> for CliError {
    fn from(failure: SwitchFailure) -> CliError {
        match failure {
            SwitchFailure::Rejected(cause) => CliError::failed(cause, "fix the cause, and run the command again"),
            SwitchFailure::Interrupted(cause) => CliError::failed(
                cause,
                "a machine rolls back an interrupted switch by itself; when all respond, run the command again",
            ),
        }
    }
}

/// Switches one wave after the other. After a failure, the running switches complete and no other one starts.
pub(super) async fn run(
    client: &Client,
    waves: &[Wave],
    timeout: Duration,
    observe: Duration,
) -> Result<(), SwitchFailure> {
    for batch in waves.iter().flat_map(|wave| wave.chunks(MAX_SWITCHES)) {
        if batch.iter().any(|switch| switch.machine.has_server()) {
            wait_for_members(client, timeout).await?;
        }

        let switches = futures_util::stream::iter(batch).map(|switch| perform(client, switch, timeout, observe));
        let outcomes: Vec<_> = switches.buffered(MAX_SWITCHES).collect().await;

        let failures = outcomes.into_iter().filter_map(Result::err);
        if let Some(failure) = failures.min_by_key(|failure| matches!(failure, SwitchFailure::Interrupted(_))) {
            return Err(failure);
        }
    }
    Ok(())
}

/// Waits until all members of the embedded datastore respond, so that it keeps its quorum during a restart.
async fn wait_for_members(client: &Client, timeout: Duration) -> Result<(), SwitchFailure> {
    let deadline = Instant::now() + timeout;
    loop {
        let problem = match client.store_status().await {
            Ok(store) => match store.members.iter().find(|member| !is_responsive(member)) {
                Some(member) if store.kind == "embedded" => format!("API server {} does not respond", member.name),
                _ => return Ok(()),
            },
            Err(error) => error.to_string(),
        };

        if Instant::now() > deadline {
            return Err(SwitchFailure::Interrupted(format!("no further API server can restart: {problem}")));
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn perform(client: &Client, switch: &Switch, timeout: Duration, observe: Duration) -> Result<(), SwitchFailure> {
    let Switch { machine, to } = switch;
    let name = text::line(&machine.name);
    let seconds = |duration: Duration| u32::try_from(crate::args::seconds(duration)).unwrap_or(u32::MAX);
    let request = SwitchRelease {
        version: to.to_string(),
        id: super::lease::random_id(),
        timeout_seconds: seconds(timeout),
        observe_seconds: seconds(observe),
    };

    // The response may get lost although the switch has started, so only the machine's report counts.
    let start_error = machine.call(client, &Action::Switch(request.clone())).await.err();

    let silence_limit = timeout * 2 + MARGIN;
    let mut last_progress = Instant::now();
    let mut shown = Phase::Unspecified;
    loop {
        let problem = match machine.call(client, &Action::Status(MachineStatusRequest {})).await {
            Err(error) => error.message_with_causes(),
            Ok(status) => {
                let Some(report) = status.last_switch.filter(|report| report.id == request.id) else {
                    let cause =
                        start_error.map_or("another switch has run".to_owned(), |error| error.message_with_causes());
                    return Err(SwitchFailure::Rejected(format!("{name} has not switched: {cause}")));
                };

                if report.phase() != shown {
                    shown = report.phase();
                    last_progress = Instant::now();
                    print_progress!("{name}: {}", progress(&report, observe));
                }

                match report.phase() {
                    Phase::Refused | Phase::RolledBack => return Err(SwitchFailure::Rejected(failure(&name, &report))),
                    Phase::Succeeded => match check_daemons(client, switch).await {
                        Ok(()) => return Ok(()),
                        Err(problem) => problem,
                    },
                    _ => {
                        last_progress = Instant::now();
                        String::new()
                    }
                }
            }
        };

        if last_progress.elapsed() > silence_limit {
            return Err(SwitchFailure::Interrupted(format!("{name} has not confirmed its switch to {to}: {problem}")));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Checks that each daemon of the machine responds with the new release.
async fn check_daemons(client: &Client, switch: &Switch) -> Result<(), String> {
    for daemon in &switch.machine.daemons {
        let status = client.call_machine(daemon, Action::Status(MachineStatusRequest {})).await;
        let running = status.map_err(|error| error.to_string())?.running;
        if running != switch.to.as_str() {
            return Err(format!("a daemon still runs {running}; check for a unit of your own in /etc/systemd/system"));
        }
    }
    Ok(())
}

fn progress(report: &SwitchReport, observe: Duration) -> String {
    let [from, to, cause] = [&report.from, &report.to, &report.cause].map(|field| text::line(field));
    match report.phase() {
        Phase::Unspecified | Phase::Checking => format!("checking the machine with {to}"),
        Phase::Starting => format!("restarting its services with {to}"),
        Phase::Observing => format!("healthy, watching for {} s", observe.as_secs()),
        Phase::Succeeded if cause.is_empty() => format!("runs {to}"),
        Phase::Succeeded => format!("runs {to}, and still has an earlier problem: {cause}"),
        Phase::Refused => format!("stays with {from}"),
        Phase::RollingBack => format!("rolling back to {from}"),
        Phase::RolledBack => format!("has rolled back to {from}"),
    }
}

fn failure(name: &str, report: &SwitchReport) -> String {
    let mut message = format!("{name}: {}", text::line(&report.cause));
    for line in report.log.lines() {
        message += &format!("\n  | {}", text::line(line));
    }
    message
}
