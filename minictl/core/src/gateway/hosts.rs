//! The hostname ownership records of the gateway (the built-in ingress proxy), which assign each hostname to a
//! namespace. A record's key is the host with `_` in place of `*`, which is not allowed in a ConfigMap key. Its value
//! is a [`Record`].

use std::collections::BTreeMap;

use minipod_apiserver_gateway_rules::hosts::{Record, RecordState};
use minipod_proto::names;
use minipod_proto::v1::Time;
use serde::Serialize;

use crate::gateway::sites;
use crate::view::table::Table;

/// Parses the host of a record.
pub fn parse(text: &str) -> Result<String, String> {
    if text == "*" { Ok(text.to_owned()) } else { sites::host(text) }
}

/// Parses a namespace name.
pub fn namespace(text: &str) -> Result<String, String> {
    names::dns_label(text).map(|()| text.to_owned()).map_err(|_| "want the name of a namespace".to_owned())
}

pub fn key(host: &str) -> String {
    host.replace('*', "_")
}

/// Extracts the namespace from a record's value.
pub fn owner(record: &str) -> Option<String> {
    Record::read(record).map(|record| record.namespace)
}

pub fn is_in_use(record: &str) -> bool {
    Record::read(record).is_some_and(|record| record.tenure == RecordState::Used)
}

pub fn table(records: &BTreeMap<String, String>) -> Table {
    let mut table = Table::new(&["HOST", "NAMESPACE", "STATE"]);
    for (key, record) in records {
        let state = match Record::read(record).map(|record| record.tenure) {
            Some(RecordState::Granted) => "given".to_owned(),
            Some(RecordState::Used) => "in use".to_owned(),
            Some(RecordState::Until(end_s)) => format!("unused, kept until {}", Time::from_unix(end_s, 0)),
            Some(RecordState::Unreadable(_)) | None => format!("invalid: {record:?}"),
        };
        table.row([key.replace('_', "*"), owner(record).unwrap_or_default(), state]);
    }

    table
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct HostJson {
    host: String,
    namespace: Option<String>,
    state: HostState,
    /// When the namespace loses an unused host.
    kept_until: Option<Time>,
}

#[derive(Serialize)]
enum HostState {
    Given,
    InUse,
    Unused,
    Invalid,
}

pub fn json(records: &BTreeMap<String, String>) -> Vec<HostJson> {
    let mut hosts = Vec::new();
    for (key, record) in records {
        let (state, kept_until) = match Record::read(record).map(|record| record.tenure) {
            Some(RecordState::Granted) => (HostState::Given, None),
            Some(RecordState::Used) => (HostState::InUse, None),
            Some(RecordState::Until(end_s)) => (HostState::Unused, Some(Time::from_unix(end_s, 0))),
            Some(RecordState::Unreadable(_)) | None => (HostState::Invalid, None),
        };
        hosts.push(HostJson { host: key.replace('_', "*"), namespace: owner(record), state, kept_until });
    }
    hosts
}
