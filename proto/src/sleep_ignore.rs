//! Annotations for traffic that should not keep a workload from sleeping (scaling to zero or pausing), such as metrics
//! scrapes and uptime checks.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
    ops::RangeInclusive,
};

use serde::{Deserialize, Serialize};

use crate::{
    annotation_record::AnnotationRecord,
    cidr, names,
    problem::Problem,
    selector::LabelSelector,
    v1::{ObjectMeta, Pod},
};

/// Workload annotation: the pod ports to ignore, by number or name.
pub const PORTS: &str = "minipod.dev/sleep-ignore-ports";
/// Workload annotation: the request paths to ignore at the gateway, each node's built-in reverse proxy.
pub const PATHS: &str = "minipod.dev/sleep-ignore-paths";
/// Workload annotation: the [`Client`]s to ignore.
pub const CLIENTS: &str = "minipod.dev/sleep-ignore-clients";
/// EndpointSlice annotation that holds its [`ServiceSleep`].
pub const OF_SLICE: &str = "minipod.dev/sleep-ignored";
/// The name of the address group for all gateways in a [`PolicySet`](crate::policies::PolicySet). The group for a
/// [`Client::Pods`] entry is named after the entry itself.
pub const GATEWAYS: &str = "gateways";

/// The maximum length of one annotation. Each pod of the workload gets a copy.
pub const MAX_BYTES: usize = 4_096;

const WANT_PORT: &str = "want the number or the name of a container's port, such as 9100 or metrics";
const WANT_PATH: &str = "want a path without a query, such as /healthz, or /status/* for all paths below /status";
const WANT_CLIENT: &str =
    "want an address, a range such as 192.0.2.0/24, or pods as NAMESPACE/* or NAMESPACE/LABEL=VALUE";

/// The entries of the three annotations.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Ignored {
    /// [`PORTS`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<String>,
    /// [`PATHS`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub paths: Vec<String>,
    /// [`CLIENTS`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub clients: Vec<String>,
}

impl Ignored {
    /// The entries in effect for a workload. One invalid entry disables its whole annotation.
    #[must_use]
    pub fn of(workload: &ObjectMeta) -> Ignored {
        let [ports, paths, clients] = read(&workload.annotations).map(Result::unwrap_or_default);
        Ignored { ports, paths, clients }
    }

    /// The first invalid entry of each annotation.
    #[must_use]
    pub fn problems(annotations: &BTreeMap<String, String>) -> Vec<Problem> {
        read(annotations).into_iter().filter_map(Result::err).collect()
    }

    /// Whether nothing is ignored, so that all traffic counts as activity.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.ports.is_empty() && self.paths.is_empty() && self.clients.is_empty()
    }

    /// Resolves the ports to numbers for this pod, including all versions of its injected sidecars (`helpers`). Unknown
    /// port names are skipped.
    #[must_use]
    pub fn ports_of(&self, pod: &Pod) -> Vec<u16> {
        let sidecars = pod.spec().helpers.iter().filter_map(|sidecar| sidecar.container.as_ref());
        let declared = pod.spec().all_containers().chain(sidecars).flat_map(|container| &container.ports);
        let named = declared.filter(|port| self.ports.contains(&port.name));
        let named = named.filter_map(|port| u16::try_from(port.container_port).ok());
        self.ports.iter().filter_map(|port| port.parse().ok()).chain(named).collect()
    }
}

/// An entry of [`CLIENTS`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Client {
    /// An address and a prefix length.
    Range(IpAddr, u8),
    /// The pods of a namespace that have certain labels.
    Pods(String, LabelSelector),
}

impl Client {
    /// `None` for an invalid entry.
    #[must_use]
    pub fn parse(text: &str) -> Option<Client> {
        if let Some(range) = cidr::parse_range_or_address(text) {
            return Some(Client::Range(range.addr(), range.prefix_len()));
        }

        // An invalid range fails here too, because an address is not a DNS label.
        let (namespace, selector) = text.split_once('/')?;
        names::dns_label(namespace).ok()?;
        let mut labels = LabelSelector::default();
        if selector != "*" {
            let (key, value) = selector.split_once('=')?;
            labels = labels.and(key, value, false).ok()?;
        }

        Some(Client::Pods(namespace.to_owned(), labels))
    }

    /// The addresses in an IPv4 range.
    #[must_use]
    pub fn addresses(&self) -> Option<RangeInclusive<Ipv4Addr>> {
        let Client::Range(IpAddr::V4(address), bits) = self else { return None };
        let range = cidr::Ipv4Net::new(*address, (*bits).min(32)).ok()?;
        Some(range.network()..=range.broadcast())
    }
}

/// What the gateway needs to know about the sleep settings and state of a Service's workloads.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ServiceSleep {
    /// The Service's own ports that target ignored ports.
    pub ports: Vec<u16>,
    /// The ignored paths.
    pub paths: Vec<String>,
    /// The ignored client address ranges.
    pub ranges: Vec<String>,
    /// Whether sleep is the only reason that no pod is serving, so that a request would wake one.
    pub is_asleep: bool,
}

impl AnnotationRecord for ServiceSleep {
    const KEY: &'static str = OF_SLICE;
    const MAX_BYTES: usize = 8 * MAX_BYTES;
}

fn read(annotations: &BTreeMap<String, String>) -> [Result<Vec<String>, Problem>; 3] {
    let list = |name: &str, is_valid: fn(&str) -> bool, wanted: &str| {
        let text = annotations.get(name).map_or("", String::as_str);
        let path = || format!("metadata.annotations[{name}]");
        if text.len() > MAX_BYTES {
            return Err(Problem::forbidden(
                path(),
                format_args!("it has {} bytes: want at most {MAX_BYTES}", text.len()),
            ));
        }

        let entries = text.split([',', '\n']).map(str::trim).filter(|entry| !entry.is_empty());
        match entries.clone().find(|entry| !is_valid(entry)) {
            Some(wrong) => Err(Problem::invalid(path(), wrong, format_args!("{wanted}. Commas separate the entries"))),
            None => Ok(entries.map(str::to_owned).collect::<Vec<_>>()),
        }
    };
    [
        list(PORTS, |port| port.parse::<u16>().is_ok_and(|it| it > 0) || names::port_name(port).is_ok(), WANT_PORT),
        list(PATHS, is_path, WANT_PATH),
        list(CLIENTS, |client| Client::parse(client).is_some(), WANT_CLIENT),
    ]
}

/// The gateway removes empty segments and dots from a request's path, so an entry with them would never match.
fn is_path(text: &str) -> bool {
    let path = text.strip_suffix('*').filter(|start| start.ends_with('/')).unwrap_or(text);
    path.starts_with('/')
        && !path.contains("//")
        && path.split('/').all(|segment| !matches!(segment, "." | ".."))
        && path.bytes().all(|byte| byte.is_ascii_graphic() && !b"?#*\\".contains(&byte))
}
