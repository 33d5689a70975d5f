//! The columns and cells of the table for each kind of object. `minictl get` prints these tables, and the API server
//! sends them to kubectl.
//!
//! | module | contents |
//! |---|---|
//! | this file | columns of the protobuf kinds, such as pods and nodes |
//! | `documents`, `cells` | columns of the JSON-encoded kinds |
//! | `pod_status` | READY, STATUS and RESTARTS of a pod |
//! | `age`, `sleep` | durations, and the state of workloads that are paused or scaled to zero while idle |
//! | `jsonpath` | kubectl's JSONPath templates |
#![forbid(unsafe_code)]

pub mod age;
mod cells;
mod documents;
pub mod jsonpath;
pub mod pod_status;
pub mod sleep;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use minipod_proto::selector::LabelSelector;
use minipod_proto::v1::{
    Event, IntOrString, Node, Object, PersistentVolumeClaim, Pod, PodDisruptionBudget, Time, object,
};
use minipod_proto::{Kind, Resource, claims, encryption, node_loss};

pub use documents::last_check;
use pod_status::summary;

/// kubectl's abbreviations of the access modes, in its order.
const SHORT_MODES: [(&str, &str); 4] =
    [(claims::ONE_NODE, "RWO"), ("ReadOnlyMany", "ROX"), ("ReadWriteMany", "RWX"), (claims::ONE_POD, "RWOP")];

/// The optional columns of a table.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Columns<'a> {
    /// Whether the first column is NAMESPACE.
    pub namespace: bool,
    /// Whether to add the columns of `-o wide`.
    pub wide: bool,
    /// Labels that get a column for their values.
    pub keys: &'a [String],
    /// Whether the last column is LABELS.
    pub labels: bool,
    /// Whether each name begins with its kind, as in `pod/web`.
    pub kind: bool,
    /// For the nodes' ROLES column: the `HOST:PORT` of each API server. `None` leaves the column out, because scripts
    /// rely on minictl's column positions.
    pub api_servers: Option<&'a [String]>,
}

/// The titles of the columns whose cells are numbers in Kubernetes.
#[must_use]
pub fn number_columns(kind: Kind) -> &'static [&'static str] {
    match kind {
        Kind::ConfigMap | Kind::Secret => &["DATA"],
        Kind::ControllerRevision => &["REVISION"],
        Kind::CronJob => &["ACTIVE"],
        Kind::DaemonSet | Kind::ReplicaSet | Kind::ReplicationController => {
            &["DESIRED", "CURRENT", "READY", "UP-TO-DATE", "AVAILABLE"]
        }
        Kind::Deployment => &["UP-TO-DATE", "AVAILABLE"],
        Kind::HorizontalPodAutoscaler => &["MAXPODS", "REPLICAS"],
        Kind::MutatingAdmissionPolicy => &["MUTATIONS"],
        Kind::PodDisruptionBudget => &["ALLOWED DISRUPTIONS"],
        Kind::PriorityClass => &["VALUE"],
        Kind::ServiceAccount => &["SECRETS"],
        _ => &[],
    }
}

/// The titles of the columns for objects of a kind.
#[must_use]
pub fn titles(kind: Kind, columns: Columns<'_>) -> Vec<String> {
    let mut header: Vec<&str> = Vec::new();
    if columns.namespace && kind.namespaced() {
        header.push("NAMESPACE");
    }

    let (narrow, wide): (&[&str], &[&str]) = match kind {
        Kind::Pod => {
            (&["NAME", "READY", "STATUS", "RESTARTS", "AGE"], &["IP", "NODE", "NOMINATED NODE", "READINESS GATES"])
        }
        Kind::Node => (
            if columns.api_servers.is_some() {
                &["NAME", "STATUS", "ROLES", "AGE", "VERSION"]
            } else {
                &["NAME", "STATUS", "AGE", "VERSION"]
            },
            &["INTERNAL-IP", "POD-CIDR", "CPU", "MEMORY", "OS-IMAGE", "KERNEL-VERSION", "NETWORK"],
        ),
        Kind::Namespace => (&["NAME", "STATUS", "AGE"], &[]),
        Kind::Event => (&["LAST SEEN", "TYPE", "REASON", "OBJECT", "MESSAGE"], &["SOURCE", "COUNT", "NAME"]),
        Kind::ConfigMap => (&["NAME", "DATA", "AGE"], &[]),
        Kind::Secret => (&["NAME", "TYPE", "DATA", "AGE"], &[]),
        Kind::PriorityClass => (&["NAME", "VALUE", "GLOBAL-DEFAULT", "AGE", "PREEMPTIONPOLICY"], &[]),
        Kind::PodDisruptionBudget => (
            &["NAME", "MIN AVAILABLE", "MAX UNAVAILABLE", "ALLOWED DISRUPTIONS", "AGE"],
            &["HEALTHY", "DESIRED", "EXPECTED", "SELECTOR"],
        ),
        Kind::PersistentVolumeClaim => {
            (&["NAME", "STATUS", "NODE", "CAPACITY", "ACCESS MODES", "AGE"], &["VOLUME", "STORAGECLASS"])
        }
        _ => (&["NAME"], &[]),
    };

    header.extend(narrow);
    if columns.wide {
        header.extend(wide);
    }
    if kind.is_document() {
        header.extend(documents::titles(kind, columns.wide));
    }

    let keys: Vec<String> = columns.keys.iter().map(|key| title(key)).collect();
    header.extend(keys.iter().map(String::as_str));
    if columns.labels {
        header.push("LABELS");
    }
    header.into_iter().map(str::to_owned).collect()
}

/// The cells of an object's row, in the order of [`titles`].
#[must_use]
pub fn row(object: &Object, columns: Columns<'_>, now: Time) -> Vec<String> {
    let meta = object.meta();
    let mut cells = Vec::new();
    if columns.namespace && object.kind_of().is_some_and(Kind::namespaced) {
        cells.push(meta.namespace.clone());
    }

    let name = match object.kind_of() {
        Some(kind) if columns.kind => format!("{}/{}", kind.name().to_ascii_lowercase(), meta.name),
        _ => meta.name.clone(),
    };

    let age_cell = age::since(meta.creation_timestamp, now);
    let wide = match &object.kind {
        Some(object::Kind::Pod(pod)) => {
            cells.push(name);
            cells.extend(pod_cells(pod, now));
            let status = pod.status();
            let nodes = [&status.pod_ip, &pod.spec().node_name, &status.nominated_node_name];
            nodes.into_iter().map(|text| or_none(text)).chain([gates(pod)]).collect()
        }
        Some(object::Kind::Node(node)) => {
            cells.extend([name, node_status(node)]);
            cells.extend(columns.api_servers.map(|servers| roles(node, servers)));
            cells
                .extend([age_cell, or_none(node.status().node_info.as_ref().map_or("", |info| &info.kubelet_version))]);
            node_wide(node)
        }
        Some(object::Kind::Namespace(namespace)) => {
            let phase = namespace.status.as_ref().map(|status| status.phase.clone()).filter(|phase| !phase.is_empty());
            cells.extend([name, phase.unwrap_or_else(|| "Active".to_owned()), age_cell]);
            Vec::new()
        }
        Some(object::Kind::Event(event)) => {
            cells.extend(event_cells(event, now));
            vec![event_source(event), event.count.max(1).to_string(), name]
        }
        Some(object::Kind::ConfigMap(map)) => {
            cells.extend([name, (map.data.len() + map.binary_data.len()).to_string(), age_cell]);
            Vec::new()
        }
        Some(object::Kind::Secret(secret)) => {
            cells.extend([name, secret.r#type.clone(), secret.data.len().to_string(), age_cell]);
            Vec::new()
        }
        Some(object::Kind::PriorityClass(class)) => {
            let policy = if class.preemption_policy.is_empty() {
                "PreemptLowerPriority".to_owned()
            } else {
                class.preemption_policy.clone()
            };
            cells.extend([name, class.value.to_string(), class.global_default.to_string(), age_cell, policy]);
            Vec::new()
        }
        Some(object::Kind::PodDisruptionBudget(budget)) => {
            let amount = |amount: &Option<IntOrString>| amount.as_ref().map_or("N/A".to_owned(), ToString::to_string);
            let spec = budget.spec();
            let status = budget.status.clone().unwrap_or_default();
            let min_available = amount(&spec.min_available);
            let max_unavailable = amount(&spec.max_unavailable);
            cells.extend([name, min_available, max_unavailable, status.disruptions_allowed.to_string(), age_cell]);

            let counts = [status.current_healthy, status.desired_healthy, status.expected_pods];
            counts.iter().map(ToString::to_string).chain([budget_selector(budget)]).collect()
        }
        Some(object::Kind::PersistentVolumeClaim(claim)) => {
            let node = claim.node().unwrap_or_default();
            let capacity = claim.status.as_ref().and_then(|status| status.capacity.get(claims::STORAGE));
            let size = capacity.map(String::as_str).or(claims::size(claim)).unwrap_or_default();

            cells.extend([name, claim_status(claim), or_none(node), size.to_owned(), access_modes(claim), age_cell]);
            vec![or_none(claim.volume_name()), or_none(claim.class())]
        }
        Some(object::Kind::Document(document)) => {
            let annotation = meta.annotations.get("storageclass.kubernetes.io/is-default-class");
            let is_default =
                object.kind_of() == Some(Kind::StorageClass) && annotation.is_some_and(|value| value == "true");
            cells.push(if is_default { format!("{name} (default)") } else { name });
            cells.extend(documents::cells(document, columns.wide, now));
            Vec::new()
        }
        None => Vec::new(),
    };
    if columns.wide {
        cells.extend(wide);
    }

    cells.extend(columns.keys.iter().map(|key| meta.labels.get(key).cloned().unwrap_or_default()));
    if columns.labels {
        let labels: Vec<String> = meta.labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
        cells.push(or_none(&labels.join(",")));
    }
    cells
}

/// The title of a label's column: NAME for `app.kubernetes.io/name`.
fn title(key: &str) -> String {
    key.rsplit('/').next().unwrap_or(key).to_uppercase()
}

/// How many of a pod's readiness gates are true, and how many it has: `1/2`.
fn gates(pod: &Pod) -> String {
    let gates = &pod.spec().readiness_gates;
    let open = gates.iter().filter(|gate| pod.condition_true(&gate.condition_type)).count();
    if gates.is_empty() { "<none>".to_owned() } else { format!("{open}/{}", gates.len()) }
}

fn pod_cells(pod: &Pod, now: Time) -> [String; 4] {
    let summary = summary(pod);
    [
        format!("{}/{}", summary.ready, summary.total),
        summary.status.clone(),
        summary.restarts_text(now),
        age::since(pod.meta().creation_timestamp, now),
    ]
}

/// `Ready`, `NotReady` (also if the node is unreachable, or `silent`), or `Unknown` if the node has never reported its
/// state. A cordoned node gets a suffix, as in `Ready,SchedulingDisabled`.
#[must_use]
pub fn node_status(node: &Node) -> String {
    let ready = match node.condition("Ready").map(|condition| condition.status.as_str()) {
        Some("True") => "Ready",
        Some(_) => "NotReady",
        None => "Unknown",
    };
    if node.spec().unschedulable { format!("{ready},SchedulingDisabled") } else { ready.to_owned() }
}

/// The roles of a node: those from its labels, and `control-plane` if an API server has one of its addresses.
fn roles(node: &Node, api_servers: &[String]) -> String {
    let labels = &node.meta().labels;
    let mut roles: BTreeSet<&str> =
        labels.keys().filter_map(|key| key.strip_prefix("node-role.kubernetes.io/")).collect();
    roles.extend(labels.get("kubernetes.io/role").map(String::as_str));

    let mut hosts = api_servers.iter().filter_map(|server| Some(server.rsplit_once(':')?.0.trim_matches(['[', ']'])));
    if hosts.any(|host| host == node.name() || node.status().addresses.iter().any(|own| own.address == host)) {
        roles.insert("control-plane");
    }

    or_none(&roles.into_iter().filter(|role| !role.is_empty()).collect::<Vec<_>>().join(","))
}

fn node_wide(node: &Node) -> Vec<String> {
    let allocatable = |resource: &str| or_none(node.status().allocatable.get(resource).map_or("", String::as_str));
    let info = node.status().node_info.clone().unwrap_or_default();
    vec![
        or_none(node.address("InternalIP").unwrap_or_default()),
        or_none(&node.spec().pod_cidr),
        allocatable("cpu"),
        allocatable("memory"),
        or_none(&info.os_image),
        or_none(&info.kernel_version),
        if node_loss::is_marked_silent(node) { "<unknown>" } else { encryption::network_word(node) }.to_owned(),
    ]
}

/// When an event was last seen.
#[must_use]
pub fn last_seen(event: &Event) -> Option<Time> {
    let series = event.series.as_ref().and_then(|series| series.last_observed_time);
    let micro = |time: minipod_proto::v1::MicroTime| Time { seconds: time.seconds, nanos: time.nanos };
    let times = [series.map(micro), event.last_timestamp, event.event_time.map(micro), event.first_timestamp];
    times.into_iter().flatten().next().or(event.meta().creation_timestamp)
}

/// The component that has reported an event, and its host.
#[must_use]
pub fn event_source(event: &Event) -> String {
    let source = event.source.clone().unwrap_or_default();
    let component = if source.component.is_empty() { event.reporting_component.clone() } else { source.component };
    if source.host.is_empty() { component } else { format!("{component}, {}", source.host) }
}

fn event_cells(event: &Event, now: Time) -> [String; 5] {
    let about = event.involved_object.clone().unwrap_or_default();
    [
        age::since(last_seen(event), now),
        event.r#type.clone(),
        event.reason.clone(),
        format!("{}/{}", about.kind.to_ascii_lowercase(), about.name),
        event.message.trim_end().to_owned(),
    ]
}

/// `Pending`, `Bound`, or `Terminating` while pods still use the PVC or its data is being removed.
#[must_use]
pub fn claim_status(claim: &PersistentVolumeClaim) -> String {
    if claim.meta().deletion_timestamp.is_some() {
        return "Terminating".to_owned();
    }
    claim.status.as_ref().map(|status| status.phase.clone()).unwrap_or_default()
}

/// The abbreviated access modes of a PVC, such as `RWO,ROX`.
fn access_modes(claim: &PersistentVolumeClaim) -> String {
    claim.spec.iter().flat_map(|spec| &spec.access_modes).map(|mode| short_mode(mode)).collect::<Vec<_>>().join(",")
}

/// An access mode without an abbreviation stays as it is.
fn short_mode(mode: &str) -> &str {
    SHORT_MODES.into_iter().find(|(long, _)| *long == mode).map_or(mode, |(_, short)| short)
}

/// A PodDisruptionBudget's label selector.
#[must_use]
pub fn budget_selector(budget: &PodDisruptionBudget) -> String {
    match budget.spec().selector.as_ref().map(LabelSelector::from_message) {
        None => "<none>".to_owned(),
        Some(Ok(all)) if all.is_everything() => "<all>".to_owned(),
        Some(Ok(selector)) => selector.to_string(),
        Some(Err(error)) => error.to_string(),
    }
}

fn or_none(text: &str) -> String {
    if text.is_empty() { "<none>".to_owned() } else { text.to_owned() }
}

/// Formats bytes in powers of 1024, with one decimal place.
#[must_use]
pub fn size(bytes: u64) -> String {
    let mut whole = bytes;
    let mut rest = 0;
    let mut unit = 0;
    let units = ["B", "KiB", "MiB", "GiB", "TiB"];
    while whole >= 1024 && unit + 1 < units.len() {
        rest = whole % 1024;
        whole /= 1024;
        unit += 1;
    }

    let name = units.get(unit).copied().unwrap_or_default();
    if unit == 0 { format!("{whole}{name}") } else { format!("{whole}.{}{name}", rest * 10 / 1024) }
}
