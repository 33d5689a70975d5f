//! The routing table rows for the gateway (minipod's ingress proxy). Each row is one line of its file: the key, a
//! space, and JSON. A row refers to other rows only by their keys, so a new endpoint or certificate changes one line. A
//! *site* is a virtual host. A workload that *sleeps* is paused or scaled to zero while idle, and traffic *wakes* it.

use std::{
    fmt,
    net::{IpAddr, SocketAddr},
    ops::RangeInclusive,
};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use crate::{
    gateway_api::Port,
    publishing::{NODE_ROW, NodePublishing},
    route::Route,
};

/// One row of the table.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Row {
    /// The settings for all sites.
    Settings(Settings),
    /// The routes of a host name.
    Site(Site),
    /// The endpoints of a Service's port.
    Backend(Backend),
    /// A certificate with its key.
    Certificate(Certificate),
    /// The response to an ACME challenge.
    Challenge(Challenge),
    /// A port of a Gateway.
    Port(Port),
    /// What the gateway's own node publishes.
    Node(NodePublishing),
}

/// The key prefix of a [`Site`]. It is followed by the listener name, if any, and the host.
pub const SITE_PREFIX: &str = "site/";
/// The key prefix of a [`Backend`].
pub const BACKEND_PREFIX: &str = "backend/";
/// The key prefix of a [`Port`].
pub const PORT_PREFIX: &str = "port/";

impl Row {
    /// The row's key, which contains no spaces.
    #[must_use]
    pub fn key(&self) -> String {
        match self {
            Row::Settings(_) => "settings".to_owned(),
            Row::Node(_) => NODE_ROW.to_owned(),
            Row::Site(Site { listener: None, host, .. }) => format!("{SITE_PREFIX}{host}"),
            Row::Site(Site { listener: Some(listener), host, .. }) => format!("{SITE_PREFIX}{listener}/{host}"),
            Row::Port(port) => format!("{PORT_PREFIX}{}", Port::name_of(&port.gateway, port.number)),
            Row::Backend(backend) => format!("{BACKEND_PREFIX}{}", backend.name),
            Row::Certificate(certificate) => format!("certificate/{}", certificate.name),
            Row::Challenge(challenge) => format!("challenge/{}", challenge.host),
        }
    }

    /// The row as JSON, without a line break.
    #[must_use]
    pub fn to_json(&self) -> Vec<u8> {
        // Only a map whose keys are not strings could fail, and no row has one.
        serde_json::to_vec(self).unwrap_or_default()
    }

    /// Reads the JSON of a row.
    ///
    /// # Errors
    /// When the row is corrupt, or from a newer release with something that this release must not ignore.
    pub fn from_json(json: &[u8]) -> Result<Row, serde_json::Error> {
        serde_json::from_slice(json)
    }
}

/// The contents of the gateway's file for these keys and their JSON.
pub fn to_file<K: AsRef<str>, J: AsRef<[u8]>>(rows: impl IntoIterator<Item = (K, J)>) -> Vec<u8> {
    let mut file = Vec::new();
    for (key, json) in rows {
        for part in [key.as_ref().as_bytes(), b" ", json.as_ref(), b"\n"] {
            file.extend_from_slice(part);
        }
    }
    file
}

/// The key and the JSON of each row of a file.
pub fn rows_of(file: &str) -> impl Iterator<Item = (&str, &str)> {
    file.lines().filter_map(|line| line.split_once(' '))
}

/// The settings for all sites.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Settings {
    /// The proxies whose `X-Forwarded-*` headers the gateway trusts.
    pub trusted_proxies: Vec<Range>,
    /// The certificate to use when a client sends no SNI, or requests a host without a certificate.
    pub default_certificate: Option<String>,
    /// The senders whose connections must begin with a PROXY protocol header. No other sender may send one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub proxy_protocol: Vec<Range>,
    /// Node addresses that belong to other Services. The gateway closes each connection to them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub foreign_addresses: Vec<IpAddr>,
    /// The ports for HTTP and HTTPS in the gateway's network namespace, which serve the same sites as the nodes' ports.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service_ports: Option<[u16; 2]>,
    /// The format of the access log file. `None`: no such file is written.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access_log: Option<LogFormat>,
}

/// The [`Settings::service_ports`] of a cluster. They are below the range that Gateway API listeners use in that
/// namespace.
pub const SERVICE_PORTS: [u16; 2] = [8_080, 8_443];

/// The format of an access log line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum LogFormat {
    /// The format of Apache and nginx, with more fields at the end.
    Combined,
    /// One JSON object per line. Also the fallback for formats from newer releases.
    #[serde(other)]
    Json,
}

/// The routes of a host name. At the nodes' ports, a request that matches none of them gets 404, and never a route of
/// another site. [`Listener::sites`](crate::gateway_api::Listener::sites) has the rules for the sites of a listener.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Site {
    /// A lower-case host name. In `*.example.org`, the `*` matches one label. Empty for the default site.
    pub host: String,
    /// The name of a [`Certificate`].
    pub certificate: Option<String>,
    /// The first route that matches a path gets the request.
    pub routes: Vec<Route>,
    /// The Gateway listener that the site belongs to. `None`: the site is served on the nodes' ports.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub listener: Option<String>,
    /// `NAMESPACE/NAME` of the Gateway whose ports 80 and 443 get the requests, instead of `routes`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gateway: Option<String>,
    /// The value of `Strict-Transport-Security` for the responses over TLS that have none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hsts: Option<String>,
    /// The TLS passthrough route, whose backend terminates TLS. `routes` then handle only plain HTTP. If this route
    /// requires authentication, it rejects every connection.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub passthrough: Option<Box<Route>>,
}

/// The endpoints of a Service's port.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Backend {
    /// `NAMESPACE/SERVICE:PORT`, with the port's number or name.
    pub name: String,
    /// The addresses that get new requests, in order. Without any and without `wake`, a request gets 503.
    pub endpoints: Vec<SocketAddr>,
    /// Set while the Service has no endpoints because its workload may sleep.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wake: Option<Wake>,
    /// Set while the Service's last ready pod is being replaced on purpose. Requests then wait for the next one,
    /// instead of going to `endpoints`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gap: Option<Gap>,
    /// Set if some requests do not count as activity of a workload that can sleep.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ignored: Option<Box<IgnoredTraffic>>,
    /// Changes with the NetworkPolicies between the gateway and the endpoints, so that a gateway knows when its
    /// earlier failures have become meaningless. `None` without such policies.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy_digest: Option<u64>,
    /// Changes with the Service's selector and target port. Set only if the workload scales to zero, because it may
    /// have no endpoints that would show such a change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service_digest: Option<u64>,
}

/// The source ports from which the gateway sends requests that do not count as activity, so that the pod's node can
/// recognize them. They are above the ephemeral port range of a new network namespace.
pub const IGNORED_SOURCE_PORTS: RangeInclusive<u16> = 61_000..=65_535;

/// The requests that neither wake the workload of a backend, nor keep it awake.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct IgnoredTraffic {
    /// Whether all requests are ignored, because the backend's port is.
    pub is_all: bool,
    /// Exact paths. A trailing `*` matches any suffix.
    pub paths: Vec<String>,
    /// The clients.
    pub clients: Vec<Range>,
    /// Whether the workload sleeps and can wake. The gateway then responds on its behalf.
    pub is_asleep: bool,
}

/// A planned gap between two ready pods of a backend.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Gap {
    /// The clients whose requests do not wait, such as the Service's own pods.
    pub exempt_clients: Vec<IpAddr>,
    /// How long a request may wait, in milliseconds.
    pub timeout_ms: u64,
}

/// How to wake a backend's sleeping workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Wake {
    /// The Service's cluster IP and port. A connection to it wakes the workload.
    pub address: SocketAddr,
    /// How long a request may wait for an endpoint.
    pub timeout_s: u32,
}

/// A certificate with its key.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Certificate {
    /// `NAMESPACE/NAME` of its Secret.
    pub name: String,
    /// The certificate and its issuers, as PEM.
    pub chain: String,
    /// The private key, as PEM.
    pub key: String,
}

impl fmt::Debug for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Certificate").field("name", &self.name).finish_non_exhaustive()
    }
}

/// The response to an ACME challenge (RFC 8555) for a host name. It is served before any access rule is checked.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Challenge {
    /// The host name.
    pub host: String,
    /// For HTTP-01: the last part of the path `/.well-known/acme-challenge/TOKEN`.
    pub token: String,
    /// For HTTP-01: the body of the response.
    pub answer: String,
    /// For TLS-ALPN-01 (RFC 8737): the certificate for a client that offers the protocol `acme-tls/1`.
    pub certificate: Option<Certificate>,
}

/// A range of addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Range(pub IpNet);

impl TryFrom<String> for Range {
    type Error = String;

    /// Reads `192.0.2.0/24`, or a single address.
    fn try_from(text: String) -> Result<Range, String> {
        let range = text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
        range.map(Range).map_err(|_| format!("found {text:?}: write an address, or a range such as 192.0.2.0/24"))
    }
}

impl From<Range> for String {
    fn from(range: Range) -> String {
        range.0.to_string()
    }
}
