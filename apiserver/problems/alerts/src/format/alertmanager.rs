//! Formats alerts as the body of an Alertmanager webhook, version 4.
//!
//! All of a cluster's alerts form one *group*. As in Alertmanager, each message contains every firing alert of the
//! group, and is `resolved` only if none is firing. Receivers close their whole incident on that status.

use std::collections::BTreeMap;

use minipod_component_base::hash::fnv1a;
use minipod_proto::alerts::Alert;
use serde::Serialize;

use super::{AlertMessage, text};
use crate::findings::WARNING;

/// Go's zero time, which Alertmanager sends as the end of a firing alert.
const NO_END: &str = "0001-01-01T00:00:00Z";

type Pairs = BTreeMap<&'static str, String>;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Notification<'a> {
    receiver: &'a str,
    status: &'static str,
    alerts: &'a [WebhookAlert],
    group_labels: &'a Pairs,
    common_labels: Pairs,
    common_annotations: Pairs,
    #[serde(rename = "externalURL")]
    external_url: &'static str,
    version: &'static str,
    group_key: String,
    truncated_alerts: u32,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct WebhookAlert {
    status: &'static str,
    labels: Pairs,
    annotations: Pairs,
    starts_at: String,
    ends_at: String,
    #[serde(rename = "generatorURL")]
    generator_url: &'static str,
    fingerprint: String,
}

fn status(is_open: bool) -> &'static str {
    if is_open { "firing" } else { "resolved" }
}

/// Alertmanager drops a label with an empty value.
fn pairs<const N: usize>(all: [(&'static str, String); N]) -> Pairs {
    all.into_iter().filter(|(_, value)| !value.is_empty()).collect()
}

fn alert(message: &AlertMessage, alert: &Alert) -> WebhookAlert {
    let Alert { kind, severity, namespace, object, cause, remedy, command, since, ended_at, .. } = alert.clone();
    let cluster = message.cluster.clone();
    let labels = pairs([
        ("alertname", kind),
        ("cluster", cluster),
        ("namespace", namespace),
        ("object", object),
        ("severity", severity),
    ]);

    let log = message.logs.get(&alert.id).map(|lines| lines.join("\n")).unwrap_or_default();
    let annotations = pairs([
        ("summary", text::subject(alert)),
        ("description", cause),
        ("remedy", remedy),
        ("command", command),
        ("log", log),
    ]);

    // Prometheus hashes the sorted names and values, each followed by the byte 255.
    let words = labels.iter().flat_map(|(name, value)| [*name, value.as_str()]);
    let fingerprint = format!("{:016x}", fnv1a(words.flat_map(|word| word.bytes().chain([255]))));
    let since = since.unwrap_or_default();

    // Alertmanager rejects an end before the start, which a clock jump could produce.
    let end = ended_at.map(|end| if end.seconds < since.seconds { since } else { end });
    WebhookAlert {
        status: status(end.is_none()),
        labels,
        annotations,
        starts_at: since.to_string(),
        ends_at: end.map_or_else(|| NO_END.to_owned(), |end| end.to_string()),
        generator_url: "",
        fingerprint,
    }
}

fn common(alerts: &[WebhookAlert], part: fn(&WebhookAlert) -> &Pairs) -> Pairs {
    let mut shared = alerts.first().map(part).cloned().unwrap_or_default();
    shared.retain(|name, value| alerts.iter().all(|alert| part(alert).get(name) == Some(value)));
    shared
}

pub(super) fn body(message: &AlertMessage) -> String {
    let mut alerts = Vec::new();
    for stored in &message.alarms {
        // The severity is part of an alert's identity, so an escalation resolves one alert and fires another.
        if stored.escalated_at.is_some() {
            let warning = Alert { severity: WARNING.to_owned(), ended_at: stored.escalated_at, ..stored.clone() };
            alerts.push(alert(message, &warning));
        }
        alerts.push(alert(message, stored));
    }

    let common_labels = common(&alerts, |alert| &alert.labels);
    let mut group_labels = common_labels.clone();
    group_labels.retain(|name, _| message.is_standalone || *name == "cluster");
    let quoted = |(name, value): (&&str, &String)| format!("{name}={}", serde_json::Value::from(value.as_str()));
    let notification = Notification {
        receiver: &message.target,
        status: status(message.alarms.iter().any(|alert| alert.ended_at.is_none())),
        alerts: &alerts,
        group_labels: &group_labels,
        common_labels,
        common_annotations: common(&alerts, |alert| &alert.annotations),
        external_url: "",
        version: "4",
        group_key: format!("{{}}:{{{}}}", group_labels.iter().map(quoted).collect::<Vec<_>>().join(", ")),
        truncated_alerts: 0,
    };

    // Strings and maps of strings always serialize.
    serde_json::to_string(&notification).unwrap_or_default()
}
