//! Describes the rollout of a Sidecar or ClusterSidecar (objects that inject a container into pods): its
//! progress, its history, and why it is stalled.

mod reasons;
#[cfg(test)]
pub(crate) mod tests;
pub mod why;

use minipod_proto::selector::LabelSelector;
use minipod_proto::sidecars::{Phase, Revision, Sidecar, Status};
use minipod_proto::v1::{self, Time};

use self::reasons::Effect;
use super::progress::UpdateProgress;
use crate::view::age;
use crate::view::table::Table;
use crate::view::text::in_namespace;

/// The arguments that identify the object in a command, such as `sidecar/logs -n shop`.
pub fn argument(sidecar: &Sidecar) -> String {
    in_namespace(&sidecar.source().to_ascii_lowercase(), &sidecar.metadata.namespace)
}

/// A selector such as `app=shop`. `None` if it is absent or selects everything.
pub fn labels(selector: Option<&v1::LabelSelector>) -> Option<String> {
    let selector = LabelSelector::from_message(selector?).ok()?;
    (!selector.is_everything()).then(|| selector.to_string())
}

/// Whether the status describes the current spec.
fn is_observed(sidecar: &Sidecar) -> bool {
    sidecar.status.observed_generation >= sidecar.metadata.generation
}

/// The state of the newest rollout.
pub fn progress(sidecar: &Sidecar) -> UpdateProgress {
    let Status { phase, message, ready_pods, .. } = &sidecar.status;
    let delay = first_blocked_pod(&sidecar.status).map(|text| format!("; {text}")).unwrap_or_default();
    match phase {
        _ if !is_observed(sidecar) => {
            UpdateProgress::InProgress("the controller has not seen the last change yet".to_owned())
        }
        Phase::Complete => UpdateProgress::Done,
        Phase::Progressing | Phase::Paused => {
            UpdateProgress::InProgress(format!("{message}; {ready_pods} ready{delay}"))
        }
        Phase::RollingBack => UpdateProgress::InProgress(format!("{message}{delay}")),
        Phase::RolledBack | Phase::Failed => UpdateProgress::Stuck(format!("is not rolled out: {message}")),
    }
}

/// The first pod whose update is blocked, with the reason.
fn first_blocked_pod(status: &Status) -> Option<String> {
    let problem =
        status.problems.iter().find(|it| reasons::find(&it.reason).is_some_and(|(it, _)| it == Effect::Waits))?;
    Some(format!("pod {} waits: {}", problem.pod, problem.message))
}

/// The pod counts, such as `3 of 9 pods updated, 8 ready, 1 skipped`.
pub fn counts(status: &Status) -> String {
    let mut text = format!("{} of {} pods updated, {} ready", status.updated_pods, status.pods, status.ready_pods);
    for (count, word) in
        [(status.waiting_pods, "waiting"), (status.skipped_pods, "skipped"), (status.left_out_pods, "left out")]
    {
        text.extend((count > 0).then(|| format!(", {count} {word}")));
    }
    text
}

/// A note for a complete rollout that reached no pod, left pods out, has unready sidecars, or is not yet known to be
/// stable.
pub fn shortfall(sidecar: &Sidecar) -> Option<String> {
    let Status { selected_pods, updated_pods, ready_pods, revision, stable_revision, .. } = sidecar.status;
    let fact = match selected_pods {
        0 => "no pod is selected".to_owned(),
        _ if updated_pods < selected_pods => {
            format!("{updated_pods} of {selected_pods} selected pods have this revision")
        }
        _ if ready_pods < updated_pods => format!("{ready_pods} of {updated_pods} sidecars are ready"),
        _ if revision != stable_revision => "no pod has proved this revision yet".to_owned(),
        _ => return None,
    };

    let is_untried = updated_pods == 0 && sidecar.status.find(revision).is_some_and(|it| !it.released);
    let fact = if is_untried { format!("{fact}, so the rollout is untried") } else { fact };
    Some(format!("{fact}; see: minictl why {}", argument(sidecar)))
}

/// The default target of `rollout undo`: the latest earlier revision that has run successfully in pods.
pub fn undo_target(status: &Status) -> Option<&Revision> {
    let is_proved = |revision: &&Revision| revision.released && revision.number != status.revision;
    status
        .find(status.stable_revision)
        .filter(is_proved)
        .or_else(|| status.revisions.iter().rfind(|it| is_proved(it) && it.number < status.revision))
}

/// The table of the revisions, oldest first.
pub fn history(status: &Status, now: Time) -> Table {
    let mut table = Table::new(&["REVISION", "STATUS", "IMAGE", "AGE", "CHANGE-CAUSE"]);
    for revision in &status.revisions {
        table.row([
            revision.number.to_string(),
            outcome(status, revision).to_owned(),
            revision.template.container.image.clone(),
            age::since(revision.created_at, now),
            if revision.change_cause.is_empty() { "<none>".to_owned() } else { revision.change_cause.clone() },
        ]);
    }

    table
}

/// How a revision's rollout went, as one word.
pub fn outcome(status: &Status, revision: &Revision) -> &'static str {
    match revision.number {
        number if number == status.stable_revision && revision.released => "Stable",
        _ if !revision.failure.is_empty() => "Failed",
        number if number == status.revision && status.phase == Phase::Paused => "Paused",
        // No pod has run it yet.
        number if number == status.revision && status.phase == Phase::Complete => "Untried",
        number if number == status.revision => "Progressing",
        _ if revision.released => "Released",
        number if number == status.stable_revision => "Untried",
        _ => "Unfinished",
    }
}
