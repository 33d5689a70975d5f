//! `minictl why` for a kind without an explanation of its own, such as a BackupPlan or a custom resource.

use minipod_proto::v1::{Event, Object, ProblemList};

use super::problems;
use crate::fields;
use crate::view::columns;

/// The object's state, its conditions and its last warning. `problems` and `events` are those of the object.
pub fn lines(object: &Object, problems: &ProblemList, events: &[Event]) -> Vec<String> {
    let meta = object.meta();
    let kind = problems::subject_of(object).kind.to_ascii_lowercase();
    let state = match meta.deletion_timestamp {
        Some(since) => format!("is being deleted since {since}"),
        None if problems.problems.is_empty() && problems.pending.is_empty() => "no problem is known".to_owned(),
        None => "needs attention".to_owned(),
    };
    let mut lines = vec![format!("{kind} {}: {state}", object.key())];
    if meta.deletion_timestamp.is_some() {
        lines.extend(meta.finalizers.iter().map(|name| format!("  it waits for the finalizer {name}")));
    }

    for condition in fields::conditions(object) {
        let line = format!("  {}={} {}: {}", condition.r#type, condition.status, condition.reason, condition.message);
        lines.push(line.trim_end_matches([' ', ':']).to_owned());
    }

    let newest = events.iter().max_by_key(|event| columns::last_seen(event).map(|time| time.unix_ms()));
    if let Some(warning) = newest.filter(|event| event.r#type == "Warning") {
        lines.push(format!("  last event: {}: {}", warning.reason, warning.message));
    }

    let namespace = if meta.namespace.is_empty() { String::new() } else { format!(" -n {}", meta.namespace) };
    lines.push(format!("more: minictl describe {kind}/{}{namespace}", meta.name));
    lines
}
