//! Renders an alert message as an HTTP request or an e-mail, in its target's format.
//! Each alert is about a *problem*, a lasting bad state in the cluster.

mod alertmanager;
mod log;
mod services;
mod text;

use std::collections::BTreeMap;

use minipod_proto::{
    alerts::{AlarmTarget, Alert, AlertFormat},
    v1::Time,
};

use crate::{LogSource, TargetProblems, clipped};

/// The command that shows the problems that a message leaves out.
pub(crate) const LIST_COMMAND: &str = "minictl problems";
/// The maximum number of container logs in one message, of lines per log, and of bytes per line.
const LOGS: usize = 3;
const LOG_LINES: usize = 5;
const LOG_LINE_BYTES: usize = 160;
/// Logs are requested for at most this many containers, since some have no output.
const MAX_LOG_REQUESTS: usize = 30;

/// A message for one target.
#[derive(Debug, Clone, PartialEq)]
pub struct AlertMessage {
    format: AlertFormat,
    cluster: String,
    target: String,
    /// The changed alerts, and all others that are firing.
    pub(crate) alarms: Vec<Alert>,
    /// Whether the message omits the cluster's other alerts. Its resolution must then not close them at the receiver.
    is_standalone: bool,
    /// The logs to fetch, each with the id of its alert. The most important one comes first.
    pub wanted_logs: Vec<(String, LogSource)>,
    logs: BTreeMap<String, Vec<String>>,
}

/// An HTTP request without its URL, or an e-mail without its addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlertRequest {
    /// The kind of receiver.
    pub format: AlertFormat,
    /// For HTTP, the values are ASCII.
    pub headers: Vec<(&'static str, String)>,
    /// The body of a POST or an e-mail; `None` for a GET.
    pub body: Option<String>,
}

impl AlertMessage {
    pub(crate) fn standalone(target: &AlarmTarget, alarms: Vec<Alert>) -> AlertMessage {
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

    pub(crate) fn of_problems(target: &AlarmTarget, alerts: &[Alert], findings: &TargetProblems) -> AlertMessage {
        let message = AlertMessage::standalone(target, alerts.to_vec());
        let new =
            text::changes_in_order(&message).into_iter().filter(|alert| !alert.announced && target.spec.with_logs);
        let logs = new.filter_map(|alert| Some((alert.id.clone(), findings.logs.get(&alert.id)?.clone())));
        let wanted_logs = logs.take(MAX_LOG_REQUESTS).collect();
        AlertMessage { is_standalone: false, wanted_logs, ..message }
    }

    /// The message of `minictl alerts test`.
    #[must_use]
    pub fn test(target: &AlarmTarget, now: Time) -> AlertMessage {
        let alert = Alert {
            id: "test".to_owned(),
            kind: text::TEST_KIND.to_owned(),
            severity: "info".to_owned(),
            object: format!("alarmtarget/{}", target.metadata.name),
            since: Some(now),
            cause: "this is a test, and the cluster's alerts will arrive here".to_owned(),
            command: LIST_COMMAND.to_owned(),
            ..Alert::default()
        };
        AlertMessage::standalone(target, vec![alert])
    }

    /// The message that resolves this test alert. `None` unless the receiver keeps track of firing alerts.
    #[must_use]
    pub fn test_resolution(mut self, now: Time) -> Option<AlertMessage> {
        for alert in &mut self.alarms {
            alert.ended_at = Some(now);
        }
        (self.format == AlertFormat::Alertmanager).then_some(self)
    }

    /// Adds the tail of one of the [wanted logs](AlertMessage::wanted_logs). Only the first few non-empty logs are
    /// kept.
    pub fn add_log(&mut self, alert_id: &str, log: &[u8]) {
        let log = String::from_utf8_lossy(log);
        let last = log.lines().rev().map(log::clean).filter(|line| !line.trim().is_empty()).take(LOG_LINES);
        let mut lines: Vec<String> = last.map(|line| clipped(&line, LOG_LINE_BYTES)).collect();
        lines.reverse();
        self.logs.extend((!lines.is_empty() && self.logs.len() < LOGS).then(|| (alert_id.to_owned(), lines)));
    }

    /// The request in the target's format.
    #[must_use]
    pub fn request(&self) -> AlertRequest {
        let json = |body: String| (vec![("content-type", "application/json".to_owned())], Some(body));
        let (headers, body) = match self.format {
            AlertFormat::Alertmanager => json(alertmanager::body(self)),
            AlertFormat::Slack => json(services::slack_body(self)),
            AlertFormat::Discord => json(services::discord_body(self)),
            AlertFormat::Telegram => json(services::telegram_body(self)),
            AlertFormat::Gotify => json(services::gotify_body(self)),
            AlertFormat::Ntfy => (services::ntfy_headers(self), Some(services::ntfy_body(self))),
            AlertFormat::Email => (services::email_headers(self), Some(services::long_text(self))),
            // Older releases of Uptime Kuma accept only GET.
            AlertFormat::Heartbeat => (Vec::new(), None),
        };
        AlertRequest { format: self.format, headers, body }
    }
}
