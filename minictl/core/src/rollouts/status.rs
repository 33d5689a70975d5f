//! `minictl rollout status`: shows the progress of a rollout until it finishes. A *guarded* rollout rolls back
//! automatically if its new pods fail.

use std::io::{IsTerminal, stdout};
use std::time::Duration;

use minipod_proto::guarded_rollouts::is_guarded;
use minipod_proto::sidecars;
use minipod_proto::v1::Object;
use rustix::termios::tcgetwinsize;
use serde::Serialize;

use super::KINDS;
use crate::args::JsonArgs;
use crate::connection::Connection;
use crate::console::{ERASE_LINE, print, print_json, print_note, print_progress, print_stderr, print_warning};
use crate::error::CliError;
use crate::rollouts::tracking::{self, OutdatedStatus};
use crate::rollouts::view::progress::UpdateProgress;
use crate::rollouts::view::{guarded_rollout, sidecar};
use crate::targets::OneObjectArgs;
use crate::view::{json, pod_problem, text};
use crate::{objects, pod_choice, waiting};

/// The assumed width, in characters, of a terminal that does not report one.
const DEFAULT_WIDTH: usize = 80;
/// How long the search for the cause may delay the error.
const PODS_TIMEOUT: Duration = Duration::from_secs(1);

/// The state of a rollout when the command ends.
#[derive(Serialize)]
struct StatusJson<'a> {
    kind: &'a str,
    namespace: Option<&'a str>,
    name: &'a str,
    status: RolloutState,
    message: Option<String>,
}

#[derive(Serialize)]
enum RolloutState {
    Progressing,
    Complete,
    Failed,
    Deleted,
}

impl StatusJson<'_> {
    fn record(&mut self, progress: &UpdateProgress) {
        (self.status, self.message) = match progress {
            UpdateProgress::InProgress(state) => (RolloutState::Progressing, Some(state.clone())),
            UpdateProgress::Stuck(why) => (RolloutState::Failed, Some(why.clone())),
            UpdateProgress::Done => (RolloutState::Complete, None),
        };
    }
}

pub async fn run(
    connection: &Connection,
    workload: &OneObjectArgs,
    waits: bool,
    timeout: Duration,
    output: JsonArgs,
) -> Result<(), CliError> {
    let (kind, object) = workload.get(connection, &KINDS).await?;
    let name = objects::name(&object);
    let meta = object.meta();
    let hint = format!("see: minictl why {}", text::in_namespace(&name, &meta.namespace));
    let is_sidecar = sidecars::KINDS.contains(&kind);
    let error = |why: &str, hint: &str| match is_sidecar || is_guarded(meta) {
        true => CliError::failed(format!("{name} {}", text::line(why)), hint),
        // For other workloads the exit code is 2, for compatibility with earlier versions.
        false => CliError::usage(format!("{name} {}", text::line(why)), hint),
    };
    let failed = |why: &str| error(why, &hint);
    let is_in_place = waits && is_sidecar && !output.is_json() && stdout().is_terminal();
    let mut line = StateLine { name: &name, is_in_place, uses_stderr: output.is_json(), last: String::new() };
    let outdated = OutdatedStatus::find(connection, &object).await;
    let mut report = StatusJson {
        kind: kind.name(),
        namespace: json::non_empty(&meta.namespace),
        name: &meta.name,
        status: RolloutState::Progressing,
        message: None,
    };
    let mut stuck = None;
    let mut has_warned = false;
    let check = |now: Option<&Object>| {
        let Some(now) = now else {
            report.status = RolloutState::Deleted;
            return Some(Err(error("was deleted", "see: minictl events")));
        };
        if !has_warned && let Some(warning) = guarded_rollout::no_way_back(now.meta()) {
            print_warning!("{warning}");
            has_warned = true;
        }

        match progress_of(now, &outdated).inspect(|progress| report.record(progress)) {
            Err(error) => Some(Err(error)),
            Ok(UpdateProgress::Stuck(why)) => {
                stuck = Some(now.clone());
                Some(Err(failed(&why)))
            }
            Ok(UpdateProgress::Done) => Some(Ok(Some(now.clone()))),
            Ok(UpdateProgress::InProgress(state)) => {
                line.show(state);
                (!waits).then_some(Ok(None))
            }
        }
    };
    let waited = waiting::until(connection, kind, (&meta.namespace, &meta.name), check);
    let ended = tokio::time::timeout_at(waiting::deadline(timeout), waited).await;
    let last = line.finish();
    let printed = if output.is_json() { print_json(&report) } else { Ok(()) };
    let has_failed = stuck.is_some() || ended.is_err();
    if let Some(stuck) = stuck {
        for line in tracking::last_lines(connection, &stuck).await {
            print_stderr!("{line}");
        }
    }

    if has_failed && !is_sidecar && !is_guarded(meta) {
        print_pod_problem(connection, &object).await;
    }

    let ended = ended.map_err(|_| failed(&format!("is not rolled out after {} s: {last}", timeout.as_secs())))?;
    let Some(complete) = ended?? else { return printed };
    printed?;
    if !output.is_json() {
        print(&format!("{name} successfully rolled out\n"))?;
    }
    if let Some(note) = objects::sidecar(&complete)?.as_ref().and_then(sidecar::shortfall) {
        print_note!("{note}");
    }

    Ok(())
}

/// Names the pod that blocks a rollout. The status of a guarded rollout or a Sidecar already has the cause.
async fn print_pod_problem(connection: &Connection, workload: &Object) {
    if let Ok(Ok(pods)) = tokio::time::timeout(PODS_TIMEOUT, pod_choice::pods_of(connection, workload)).await
        && let Some(line) = pod_problem::first_problem(pods.iter().filter(|pod| !pod.is_terminal()))
    {
        print_stderr!("{}", text::line(&line));
    }
}

fn progress_of(object: &Object, outdated: &OutdatedStatus) -> Result<UpdateProgress, CliError> {
    Ok(objects::sidecar(object)?.as_ref().map_or_else(|| outdated.progress(object), sidecar::progress))
}

/// Prints each new state. Ignores errors, because the wait must continue even if the output is closed.
struct StateLine<'a> {
    name: &'a str,
    /// Whether a state overwrites the one before it.
    is_in_place: bool,
    uses_stderr: bool,
    last: String,
}

impl StateLine<'_> {
    fn show(&mut self, state: String) {
        if state == self.last {
            return;
        }

        let line = format!("{}: {}", self.name, text::line(&state));
        self.last = state;
        if self.is_in_place {
            // The terminal would wrap a longer line, and then erase only its last part.
            let width = tcgetwinsize(stdout()).ok().map(|size| usize::from(size.ws_col)).filter(|width| *width > 0);
            let fitting: String = line.chars().take(width.unwrap_or(DEFAULT_WIDTH) - 1).collect();
            let _ = print(&format!("{ERASE_LINE}{fitting}"));
        } else if self.uses_stderr {
            print_stderr!("{line}");
        } else {
            print_progress!("{line}");
        }
    }

    /// Clears the terminal's line, and returns the last state.
    fn finish(self) -> String {
        if self.is_in_place {
            let _ = print(ERASE_LINE);
        }
        self.last
    }
}
