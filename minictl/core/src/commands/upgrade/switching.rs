//! Tells machines to switch to a release, and follows them. A machine completes or rolls back its switch without
//! minictl.

use std::time::Duration;

use futures_util::future::join_all;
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
/// A machine allows this long for the preflight check and a snapshot.
const CHECK_TIMEOUT: Duration = Duration::from_secs(660);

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

/// Switches one wave after the other. After a failure, the running switches complete and no other one starts. Returns
/// the names of the machines that still have a problem from before their switch.
pub(super) async fn run(
    client: &Client,
    waves: &[Wave],
    timeout: Duration,
    observe: Duration,
) -> Result<Vec<String>, SwitchFailure> {
    let mut unhealthy = Vec::new();
    for batch in waves.iter().flat_map(|wave| wave.chunks(MAX_SWITCHES)) {
        if batch.iter().any(|switch| switch.machine.has_server()) {
            wait_for_members(client, timeout).await?;
        }

        let outcomes = join_all(batch.iter().map(|switch| perform(client, switch, timeout, observe))).await;
        let mut failures = Vec::new();
        for (switch, outcome) in batch.iter().zip(outcomes) {
            match outcome {
                Ok(report) if report.cause.is_empty() => {}
                Ok(_) => unhealthy.push(switch.machine.name.clone()),
                Err(failure) => failures.push(failure),
            }
        }

        if let Some(failure) =
            failures.into_iter().min_by_key(|failure| matches!(failure, SwitchFailure::Interrupted(_)))
        {
            return Err(failure);
        }
    }
    Ok(unhealthy)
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

/// Returns the report of a successful switch.
async fn perform(
    client: &Client,
    switch: &Switch,
    timeout: Duration,
    observe: Duration,
) -> Result<SwitchReport, SwitchFailure> {
    let Switch { machine, to } = switch;
    let name = text::line(&machine.name);
    let seconds = |duration: Duration| u32::try_from(crate::args::seconds(duration)).unwrap_or(u32::MAX);
    let request = SwitchRelease {
        version: to.to_string(),
        id: super::lease::random_id(),
        timeout_seconds: seconds(timeout),
        observe_seconds: seconds(observe),
    };

    let silence_limit = timeout * 2 + MARGIN;
    let mut last_response = Instant::now();
    let mut phase_start = Instant::now();
    let mut phase = Phase::Unspecified;
    let mut shown_problem = String::new();
    loop {
        // A repeated request starts no second switch, so it is sent until the machine has confirmed it.
        let action = match phase {
            Phase::Unspecified => Action::Switch(request.clone()),
            _ => Action::Status(MachineStatusRequest {}),
        };

        let problem = match machine.call(client, &action).await.map(|status| status.last_switch) {
            Err(error) => error.message_with_causes(),
            Ok(Some(report)) if report.id == request.id => {
                last_response = Instant::now();
                if report.phase() != phase {
                    phase = report.phase();
                    phase_start = Instant::now();
                    print_progress!("{name}: {}", progress(&report, observe));
                }

                match phase {
                    Phase::Refused | Phase::RolledBack => return Err(SwitchFailure::Rejected(failure(&name, &report))),
                    Phase::Succeeded => match check_daemons(client, switch).await {
                        Ok(()) => return Ok(report),
                        Err(problem) => problem,
                    },
                    _ => "it makes no progress; read `journalctl -u minipod-switch` there".to_owned(),
                }
            }
            Ok(_) => return Err(SwitchFailure::Interrupted(format!("another switch has run on {name}"))),
        };

        if phase == Phase::Unspecified && problem != shown_problem {
            print_progress!("{name}: has not started its switch yet: {}", text::line(&problem));
            shown_problem.clone_from(&problem);
        }

        let phase_limit = silence_limit + if phase == Phase::Checking { CHECK_TIMEOUT } else { observe };
        if last_response.elapsed() > silence_limit || phase_start.elapsed() > phase_limit {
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
