//! The state of automatic image updates, for `minictl why` and `minictl describe`.

use minipod_api_types::image_updates::{UpdateOutcome, UpdateRecord, UpdateResult, UpdateStep, short_digest};
use minipod_proto::v1::{ObjectMeta, Time};

use crate::view::text;

/// An indented section. It is empty for an object that has never had automatic updates.
pub fn section(meta: &ObjectMeta, now: Time) -> Vec<String> {
    let mut section: Vec<String> = lines(meta, now).iter().map(|line| format!("    {line}")).collect();
    if !section.is_empty() {
        section.insert(0, "  automatic image updates:".to_owned());
    }
    section
}

/// One line for each fact.
pub fn lines(meta: &ObjectMeta, now: Time) -> Vec<String> {
    let record = match UpdateRecord::of(meta) {
        Ok(Some(record)) => record,
        Ok(None) => return Vec::new(),
        Err(error) => return vec![text::line(&error.to_string()).into_owned()],
    };

    let mut lines = vec![activity(&record)];
    if let Some(backoff) = record.backoff.as_ref().filter(|backoff| backoff.time.seconds > now.seconds) {
        lines.push(format!("waiting until {}: {}", backoff.time, backoff.message));
    }
    for (reference, candidate) in &record.candidates {
        lines.push(format!(
            "new: {reference} at {}, first seen {}",
            short_digest(&candidate.digest),
            candidate.first_seen
        ));
    }
    if let Some(run) = &record.last_run {
        lines.push(format!("last run, {}: {}", run.time, run.message));
    }

    if let Some(result) = &record.last_result {
        lines.push(format!("last update, {}: {}", result.finished_at, result.message()));
        if result.outcome != UpdateOutcome::Succeeded {
            lines.push("after a rollback, only `rollout undo --to-revision N` tries these images again".to_owned());
            lines.extend(backup_lines(result));
        }
    }

    lines.iter().map(|line| text::line(line).into_owned()).collect()
}

/// Once the workload serves again, a restore may be done already, and would only lose new writes. It is then no longer
/// advised.
fn backup_lines(result: &UpdateResult) -> Vec<String> {
    let backups = &result.update.backups;
    let mut lines = Vec::new();
    let needs_restore = result.is_unresolved && !result.update.has_returned();
    if needs_restore && !result.update.no_return.is_empty() {
        lines.push(format!("the data has not returned by itself, because {}", result.update.no_return));
    }

    for backup in backups {
        if needs_restore {
            lines.push(format!("a restore loses {}", backup.loss()));
            lines.push(format!("to restore the earlier data: {}", backup.restore_command()));
        } else {
            lines.push(format!(
                "backup from before it: {} in destination {}, namespace {}",
                backup.name, backup.destination, backup.namespace
            ));
        }
    }

    lines
}

fn activity(record: &UpdateRecord) -> String {
    if let Some((update, trial)) = record.closed_trial() {
        let failure = if trial.restore_failure.is_empty() { "" } else { "; that has failed: " };
        return format!("updating {}: {}{failure}{}", update.summary(), trial.phase.activity(), trial.restore_failure);
    }

    if let Some(update) = &record.pending {
        let step = match update.step {
            UpdateStep::Pulling => "pulling",
            UpdateStep::BackingUp => "backing up the volumes",
            UpdateStep::RollingOut => "rolling out",
        };
        return format!("updating {}: {step}", update.summary());
    }

    match (&record.obstacle, record.due_at) {
        (Some(obstacle), _) => format!("blocked: {}", obstacle.message),
        (None, Some(due_at)) => format!("next run: {due_at}"),
        (None, None) => "no run is scheduled".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::annotation_record::AnnotationRecord;

    use minipod_api_types::image_updates::UpdateBackup;

    use super::*;

    #[test]
    fn a_failed_update_shows_its_restore_command_until_an_undo_and_no_control_character() {
        let cause = "exit code 1\x1b[2J".to_owned();
        let mut result =
            UpdateResult { outcome: UpdateOutcome::Failed, cause, is_unresolved: true, ..UpdateResult::default() };
        result.update.backups.push(UpdateBackup {
            namespace: "shop".into(),
            destination: "nas".into(),
            name: "b".into(),
            time: None,
        });
        let mut meta = ObjectMeta::default();
        assert_eq!(section(&meta, Time::default()), [""; 0]);

        UpdateRecord { last_result: Some(result.clone()), ..UpdateRecord::default() }.write(&mut meta);
        let shown = section(&meta, Time::default()).join("\n");
        assert!(shown.contains("has failed: exit code 1") && !shown.contains('\x1b'), "{shown}");
        assert!(shown.contains("--to-revision") && shown.contains("loses all writes"), "{shown}");
        assert!(shown.ends_with("minictl backup restore b --from nas --overwrite -n shop"), "{shown}");

        result.is_unresolved = false;
        UpdateRecord { last_result: Some(result), ..UpdateRecord::default() }.write(&mut meta);
        let shown = section(&meta, Time::default()).join("\n");
        assert!(shown.ends_with("b in destination nas, namespace shop") && !shown.contains("restore"), "{shown}");
    }
}
