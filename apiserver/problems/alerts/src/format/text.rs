//! Renders an alert message as text, for people. It is
//! `announced` once the receiver has been told that it is firing.

use std::collections::HashMap;

use minipod_columns::age;
use minipod_component_base::log_line;
use minipod_proto::{Kind, alerts::Alert};

use super::{AlertMessage, LIST_COMMAND};
use crate::{
    clipped,
    findings::{CRITICAL, INFO},
};

pub(super) const TEST_KIND: &str = "AlarmTest";
/// The maximum number of alerts that a message describes.
const SHOWN_ALERTS: usize = 10;
/// The space reserved for the last paragraph, which counts the remaining alerts.
const FOOTER_BYTES: usize = 120;

/// The maximum number of alerts that a title names, and its maximum size.
const TITLE_ALERTS: usize = 2;
const TITLE_BYTES: usize = 400;

/// What a message says about an alert, the most important first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    Escalated,
    Fired,
    Reminder,
    Notice,
    Resolved,
}

impl Change {
    fn of(alert: &Alert) -> Change {
        if is_notice(alert) {
            Change::Notice
        } else if alert.ended_at.is_some() {
            Change::Resolved
        } else if alert.escalated_at.is_some() {
            Change::Escalated
        } else if alert.announced {
            Change::Reminder
        } else {
            Change::Fired
        }
    }
}

/// Whether an alert reports a success.
pub(super) fn is_notice(alert: &Alert) -> bool {
    alert.severity == INFO && alert.kind != TEST_KIND
}

/// How a receiver's text is kept from being interpreted.
#[derive(Clone, Copy)]
pub(super) struct Markup {
    pub escape: fn(&str) -> String,
    /// Added before and after a log.
    pub log_fence: &'static str,
}

impl Markup {
    pub const PLAIN: Markup = Markup { escape: str::to_owned, log_fence: "" };
}

/// The kind and the object, such as `PodCrashing deployment/web in shop`.
pub(super) fn subject(alert: &Alert) -> String {
    // When a tenant is notified of a node's problem, the alert carries the namespace of the tenant's pods.
    let object_kind = alert.object.split('/').next().unwrap_or_default();
    let is_outside = Kind::ALL.iter().any(|kind| !kind.namespaced() && kind.name().eq_ignore_ascii_case(object_kind));
    let location = match alert.namespace.as_str() {
        "" => String::new(),
        namespace if is_outside => format!(" (affects {namespace})"),
        namespace => format!(" in {namespace}"),
    };
    log_line::escape(&format!("{} {}{location}", alert.kind, alert.object))
}

/// The number of problems that these alerts cover. An overflow alert, which stands for the problems beyond a per-kind
/// limit (`further`), has no ids once it is resolved.
fn count<'a>(alerts: impl Iterator<Item = &'a Alert>) -> usize {
    alerts.map(|alert| alert.further.len().max(1)).sum()
}

/// The message's one-line title. It names the most important changes, because a phone may show nothing else.
pub(super) fn title(message: &AlertMessage) -> String {
    let mut changes = changes_in_order(message);
    let first = changes.iter().map(|alert| Change::of(alert)).min().unwrap_or(Change::Fired);
    changes.retain(|alert| Change::of(alert) == first);

    let prefix = match first {
        Change::Escalated => "now critical: ",
        Change::Fired | Change::Notice => "",
        Change::Reminder => "still open: ",
        Change::Resolved => "ended: ",
    };
    let subjects: Vec<String> = changes.iter().take(TITLE_ALERTS).map(|alert| subject(alert)).collect();
    let more = match count(changes.into_iter().skip(TITLE_ALERTS)) {
        0 => String::new(),
        others => format!(" and {others} more"),
    };
    clipped(&format!("{}: {prefix}{}{more}", log_line::escape(&message.cluster), subjects.join(", ")), TITLE_BYTES)
}

/// The changed alerts, with the first of each kind at the top, so that many alerts of one kind do not crowd out the
/// others.
pub(super) fn changes_in_order(message: &AlertMessage) -> Vec<&Alert> {
    let mut changes: Vec<&Alert> = message.alarms.iter().filter(|alert| alert.is_news()).collect();
    changes.sort_by_key(|alert| (alert.ended_at.is_some(), alert.severity != CRITICAL, Change::of(alert)));
    let mut seen = HashMap::new();
    let mut ranked = Vec::new();
    for alert in changes {
        let rank: &mut usize = seen.entry((&alert.kind, alert.ended_at.is_some())).or_default();
        *rank += 1;
        ranked.push((*rank > 1, alert));
    }

    ranked.sort_by_key(|(is_later, _)| *is_later);
    ranked.into_iter().map(|(_, alert)| alert).collect()
}

fn paragraph(alert: &Alert) -> String {
    let subject = subject(alert);
    let cause = log_line::escape(&alert.cause);
    let since = alert.since.unwrap_or_default();
    if is_notice(alert) {
        return format!("INFO {subject}, at {since}\n{cause}");
    }

    let Some(end) = alert.ended_at else {
        let note = match Change::of(alert) {
            Change::Escalated => " (was a warning)",
            Change::Reminder => " (still open)",
            _ if alert.flapping => " (again)",
            _ => "",
        };
        let remedy = match alert.remedy.as_str() {
            "" => String::new(),
            remedy => format!("\nFix: {}", log_line::escape(remedy)),
        };
        let severity = log_line::escape(&alert.severity.to_uppercase());
        let command = log_line::escape(&alert.command);
        return format!("{severity}{note} {subject}, since {since}\n{cause}{remedy}\n$ {command}");
    };

    // A clock jump can put the end before the start.
    let length = age::human(end.seconds.saturating_sub(since.seconds).max(0));
    match alert.announced {
        true => format!("ENDED {subject}, after {length}"),
        false => format!("BEGAN AND ENDED {subject}, from {since} for {length}\n{cause}"),
    }
}

/// One paragraph per changed alert. The result has at most `limit_bytes` after escaping.
pub(super) fn body(message: &AlertMessage, limit_bytes: usize, markup: Markup) -> String {
    let Markup { escape, log_fence } = markup;
    let changes = changes_in_order(message);
    let mut bytes_left = limit_bytes - FOOTER_BYTES;
    let mut paragraphs = Vec::new();
    for alert in changes.iter().take(SHOWN_ALERTS) {
        let text = clipped(&escape(&paragraph(alert)), limit_bytes * 2 / 3);
        let Some(left) = bytes_left.checked_sub(text.len() + 2) else { break };
        bytes_left = left;
        paragraphs.push(text);
    }

    // Logs get only the space that the alerts leave. The prefix keeps a log line from posing as an alert.
    for (text, alert) in paragraphs.iter_mut().zip(&changes) {
        let Some(lines) = message.logs.get(&alert.id) else { continue };
        let log: String = lines.iter().map(|line| escape(&format!("\n| {line}"))).collect();
        let log = format!("{log_fence}{log}{log_fence}");
        if let Some(left) = bytes_left.checked_sub(log.len()) {
            bytes_left = left;
            text.push_str(&log);
        }
    }

    let left_out = &changes[paragraphs.len()..];
    let left_out_ends = || left_out.iter().filter(|alert| Change::of(alert) == Change::Resolved);
    let ended = left_out_ends().count();
    let least = if left_out_ends().any(|alert| alert.id.is_empty()) { "at least " } else { "" };
    let unnamed = message.alarms.iter().filter(|alert| !alert.is_news()).chain(left_out.iter().copied());
    let open = count(unnamed.filter(|alert| alert.ended_at.is_none() && !is_notice(alert)));
    let mut footer = Vec::new();
    let notices = count(left_out.iter().copied().filter(|alert| is_notice(alert)));
    footer.extend((notices > 0).then(|| format!("Other updates: {notices}")));
    footer.extend((ended > 0).then(|| format!("Other ended problems: {least}{ended}")));
    footer.extend((open > 0).then(|| format!("Other open problems: {open}\n$ {LIST_COMMAND}")));
    paragraphs.extend((!footer.is_empty()).then(|| footer.join("\n")));
    paragraphs.join("\n\n")
}
