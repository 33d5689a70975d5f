//! Rust types for the AlarmTarget kind, which configures an alert receiver. In these names, *alarm* means alert.
//! `libs/kube-schema/own/alerts.proto` describes each field.
#![allow(missing_docs, reason = "alerts.proto describes the fields")]

use std::ops::{Not, RangeInclusive};

use serde::{Deserialize, Serialize};

use crate::{data_kinds::Typed, v1::Time};

/// The keys in a target's Secret: the URL, and optionally a bearer token or SMTP password, and private CA certificates.
pub const URL_KEY: &str = "url";
pub const TOKEN_KEY: &str = "token";
pub const CA_KEY: &str = "ca.crt";
/// The allowed ranges and defaults of `groupSeconds` and `heartbeatSeconds`.
pub const GROUP_SECONDS: RangeInclusive<u32> = 1..=60;
pub const HEARTBEAT_SECONDS: RangeInclusive<u32> = 1..=86_400;
pub const DEFAULT_GROUP_SECONDS: u32 = 10;
pub const DEFAULT_HEARTBEAT_SECONDS: u32 = 60;

pub type AlarmTarget = Typed<AlarmTargetSpec, AlarmTargetStatus>;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum AlertFormat {
    #[default]
    Alertmanager,
    Slack,
    Ntfy,
    Heartbeat,
    Email,
    Telegram,
    Discord,
    Gotify,
}

impl AlertFormat {
    /// The feature level that an API server needs to send this format.
    #[must_use]
    pub fn level(self) -> Option<u32> {
        match self {
            AlertFormat::Alertmanager | AlertFormat::Slack | AlertFormat::Ntfy | AlertFormat::Heartbeat => None,
            AlertFormat::Email | AlertFormat::Telegram | AlertFormat::Discord | AlertFormat::Gotify => Some(1),
        }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MinSeverity {
    #[default]
    Warning,
    Critical,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct AlarmTargetSpec {
    pub format: AlertFormat,
    pub secret_name: String,
    pub cluster_name: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub namespaces: Vec<String>,
    pub min_severity: MinSeverity,
    #[serde(skip_serializing_if = "Not::not")]
    pub with_logs: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group_seconds: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub heartbeat_seconds: Option<u32>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct AlarmTargetStatus {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub sender: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sender_level: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delivered_at: Option<Time>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failing_since: Option<Time>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub failure: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub alarms: Vec<Alert>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Alert {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub id: String,
    pub kind: String,
    pub severity: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    pub object: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,
    pub cause: String,
    pub command: String,
    #[serde(skip_serializing_if = "Not::not")]
    pub announced: bool,
    #[serde(skip_serializing_if = "Not::not")]
    pub flapping: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<Time>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub further: Vec<String>, // Digests of the additional problems that this alert summarizes.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub remedy: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub escalated_at: Option<Time>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub notified_at: Option<Time>,
    #[serde(skip_serializing_if = "Not::not")]
    pub reminder_due: bool,
    #[serde(skip_serializing_if = "Not::not")]
    pub silenced: bool,
}

impl Alert {
    /// Whether the receiver has yet to be notified that the alert fired, is still firing, or resolved.
    pub fn is_news(&self) -> bool {
        !self.announced || self.reminder_due || self.ended_at.is_some()
    }
}
