//! Renders an alert message as an HTTP request in its target's format: Alertmanager webhook, Slack, ntfy or heartbeat.
//! The API calls an alert an `Alarm`. Each alert is about a *problem*, a lasting bad state in the cluster.

mod alertmanager;
mod text;

use std::collections::BTreeMap;

use base64::{Engine, prelude::BASE64_STANDARD};
use minipod_component_base::log_line;
use minipod_proto::{
    alarms::{Alarm, AlarmFormat, AlarmTarget},
    v1::Time,
};
use serde_json::json;

use crate::{LogSource, TargetProblems, clipped, findings::CRITICAL};

/// The command that shows the problems that a message leaves out.
pub(crate) const LIST_COMMAND: &str = "minictl problems";
/// The maximum number of container logs in one message, of lines per log, and of bytes per line.
const LOGS: usize = 3;
const LOG_LINES: usize = 5;
const LOG_LINE_BYTES: usize = 160;
/// Logs are requested for at most this many containers, since some have no output.
const MAX_LOG_REQUESTS: usize = 30;
/// ntfy turns a body of 4,096 bytes or more into an attachment.
const NTFY_BYTES: usize = 4_000;
/// Slack advises at most 4,000 characters. Some other receivers of its format reject more than 2,000.
const SLACK_BYTES: usize = 2_000;

/// A message for one target.
#[derive(Debug, Clone, PartialEq)]
pub struct AlertMessage {
    format: AlarmFormat,
    cluster: String,
    target: String,
    /// The changed alerts, and all others that are firing.
    pub(crate) alarms: Vec<Alarm>,
    /// Whether the message omits the cluster's other alerts. Its resolution must then not close them at the receiver.
    is_standalone: bool,
    /// The logs to fetch, each with the id of its alert. The most important one comes first.
    pub wanted_logs: Vec<(String, LogSource)>,
    logs: BTreeMap<String, Vec<String>>,
}

/// An HTTP request without its URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlertRequest {
    /// The values are ASCII.
    pub headers: Vec<(&'static str, String)>,
    /// The body of a POST; `None` for a GET.
    pub body: Option<String>,
}

impl AlertMessage {
    pub(crate) fn standalone(target: &AlarmTarget, alarms: Vec<Alarm>) -> AlertMessage {
        AlertMessage {
            format: target.spec.format,
            cluster: target.spec.cluster_name.clone(),
            target: target.metadata.name.clone(),
            alarms,
            is_standalone: true,
            wanted_logs: Vec::new(),
            logs: BTreeMap::new(),
        }
    }

    pub(crate) fn of_problems(target: &AlarmTarget, alerts: &[Alarm], findings: &TargetProblems) -> AlertMessage {
        let message = AlertMessage::standalone(target, alerts.to_vec());
        let new =
            text::changes_in_order(&message).into_iter().filter(|alert| !alert.announced && target.spec.with_logs);
        let logs = new.filter_map(|alert| Some((alert.id.clone(), findings.logs.get(&alert.id)?.clone())));
        let wanted_logs = logs.take(MAX_LOG_REQUESTS).collect();
        AlertMessage { is_standalone: false, wanted_logs, ..message }
    }

    /// The message of `minictl alarms test`.
    #[must_use]
    pub fn test(target: &AlarmTarget, now: Time) -> AlertMessage {
        let alert = Alarm {
            id: "test".to_owned(),
            kind: text::TEST_KIND.to_owned(),
            severity: "info".to_owned(),
            object: format!("alarmtarget/{}", target.metadata.name),
            since: Some(now),
            cause: "this is a test, and the cluster's alarms will arrive here".to_owned(),
            command: LIST_COMMAND.to_owned(),
            ..Alarm::default()
        };
        AlertMessage::standalone(target, vec![alert])
    }

    /// Adds the tail of one of the [wanted logs](AlertMessage::wanted_logs). Only the first few non-empty logs are
    /// kept.
    pub fn add_log(&mut self, alert_id: &str, log: &[u8]) {
        let log = String::from_utf8_lossy(log);
        let last = log.lines().rev().filter(|line| !line.trim().is_empty()).take(LOG_LINES);
        let shown = |line: &str| clipped(&log_line::escape(&line.replace('\t', "  ")), LOG_LINE_BYTES);
        let mut lines: Vec<String> = last.map(shown).collect();
        lines.reverse();
        self.logs.extend((!lines.is_empty() && self.logs.len() < LOGS).then(|| (alert_id.to_owned(), lines)));
    }

    /// The request in the target's format.
    #[must_use]
    pub fn request(&self) -> AlertRequest {
        let of_json =
            |body| AlertRequest { headers: vec![("content-type", "application/json".to_owned())], body: Some(body) };
        match self.format {
            AlarmFormat::Alertmanager => of_json(alertmanager::body(self)),
            AlarmFormat::Slack => of_json(self.slack_body()),
            AlarmFormat::Ntfy => self.ntfy_request(),
            // Older releases of Uptime Kuma accept only GET.
            AlarmFormat::Heartbeat => AlertRequest { headers: Vec::new(), body: None },
        }
    }

    fn slack_body(&self) -> String {
        let title = clipped(&slack_escape(&text::title(self)), SLACK_BYTES / 4);
        let text = format!("{title}\n\n{}", text::body(self, SLACK_BYTES - title.len() - 2, slack_escape));
        let body = json!({
            "text": text, "mrkdwn": false, "parse": "none", "link_names": false, "unfurl_links": false,
            "unfurl_media": false,
        });
        body.to_string()
    }

    fn ntfy_request(&self) -> AlertRequest {
        let title = text::title(self);
        // Headers must be ASCII. ntfy decodes RFC 2047 encoded words, including any that a user wrote.
        let title = match title.is_ascii() && !title.contains("=?") {
            true => title,
            false => format!("=?UTF-8?B?{}?=", BASE64_STANDARD.encode(title)),
        };

        let mut begun = self.alarms.iter().filter(|alert| !alert.announced && alert.ended_at.is_none()).peekable();
        let (priority, tag) = match begun.peek() {
            None => ("low", "white_check_mark"),
            Some(alert) if alert.kind == text::TEST_KIND => ("default", "wave"),
            Some(_) => match begun.any(|alert| alert.severity == CRITICAL) {
                true => ("high", "rotating_light"),
                false => ("default", "warning"),
            },
        };
        let fixed = [("content-type", "text/plain; charset=utf-8"), ("x-priority", priority), ("x-tags", tag)];
        let headers = fixed.map(|(name, value)| (name, value.to_owned())).into_iter().chain([("x-title", title)]);
        AlertRequest { headers: headers.collect(), body: Some(text::body(self, NTFY_BYTES, str::to_owned)) }
    }
}

/// Slack builds links and mentions from `<`, `>` and `&`. Other receivers of its format also ping for a plain `@all`,
/// so an invisible character follows an `@` at the start of a word.
fn slack_escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for letter in text.chars() {
        match letter {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '@' if !escaped.ends_with(|before: char| before.is_ascii_alphanumeric()) => escaped.push_str("@\u{2060}"),
            _ => escaped.push(letter),
        }
    }

    escaped
}
