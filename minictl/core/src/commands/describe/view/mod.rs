//! `minictl describe`: formats an object in detail for the user.

#[cfg(test)]
mod injected_sidecar_tests;
mod parts;
mod roles;
mod sidecars;

pub use sidecars::sidecar;

use std::collections::BTreeMap;
use std::fmt::Write as _;

use minipod_proto::Resource;
use minipod_proto::guarded_rollouts::GuardVerdict;
use minipod_proto::resize::{IN_PROGRESS, PENDING};
use minipod_proto::resources::{self, Resources};
use minipod_proto::v1::{
    Condition, Container, ContainerState, ContainerStatus, Event, Node, NodeCondition, Object, ObjectMeta,
    PersistentVolumeClaim, Pod, PodCondition, PodDisruptionBudget, ProblemList, ResourceRequirements, Time,
    measured_claims, object,
};

use crate::network;
use crate::network::view::{NetworkReports, status};
use crate::rollouts::view::guarded_rollout;
use crate::view::pod_status::summary;
use crate::view::table::Table;
use crate::view::{age, columns, injected_sidecars, text};
use crate::volumes::view::volume_data;
use parts::{environment, environment_from, port, probe, toleration, volume};

/// The width to which a field's label is padded, in characters, so that the values line up.
const COLUMN: usize = 18;

/// The output for one object, and the indentation of its next line.
struct Page {
    out: String,
    depth: usize,
}

impl Page {
    /// A page that begins with the metadata of its object.
    fn begin(meta: &ObjectMeta, now: Time) -> Page {
        let mut page = Page { out: String::new(), depth: 0 };
        page.field("Name", &meta.name);
        page.field_if_set("Namespace", &meta.namespace);
        page.map("Labels", &meta.labels);
        page.map("Annotations", &meta.annotations);
        page.time("Created", meta.creation_timestamp, now);
        page.list("Image updates", &crate::why::view::image_updates::lines(meta, now), |page, line| page.line(line));
        page
    }

    fn field(&mut self, name: &str, value: &str) {
        let value = text::line(value);
        let label = format!("{}{name}:", "  ".repeat(self.depth));
        let _ = writeln!(self.out, "{}", format!("{label:COLUMN$} {value}").trim_end());
    }

    fn field_if_set(&mut self, name: &str, value: &str) {
        if !value.is_empty() {
            self.field(name, value);
        }
    }

    fn time(&mut self, name: &str, time: Option<Time>, now: Time) {
        if let Some(time) = time {
            self.field(name, &format!("{time} ({} ago)", age::since(Some(time), now)));
        }
    }

    fn line(&mut self, content: &str) {
        let _ = writeln!(self.out, "{}{}", "  ".repeat(self.depth), text::line(content));
    }

    fn within(&mut self, title: &str, fill: impl FnOnce(&mut Page)) {
        self.line(&format!("{title}:"));
        self.depth += 1;
        fill(self);
        self.depth -= 1;
    }

    /// Like [`Page::within`], for the items of a list. An empty list gets no title.
    fn list<T>(&mut self, title: &str, items: &[T], add: impl Fn(&mut Page, &T)) {
        if !items.is_empty() {
            self.within(title, |page| items.iter().for_each(|item| add(page, item)));
        }
    }

    fn table(&mut self, table: &Table) {
        for line in table.render(true).lines() {
            let _ = writeln!(self.out, "{}{line}", "  ".repeat(self.depth));
        }
    }

    fn map(&mut self, name: &str, map: &BTreeMap<String, String>) {
        let mut pairs = map.iter().filter(|(key, _)| !key.ends_with("last-applied-configuration"));
        match pairs.next() {
            None => self.field(name, "<none>"),
            Some((key, value)) => {
                self.field(name, &format!("{key}={value}"));
                for (key, value) in pairs {
                    let _ = writeln!(self.out, "{:COLUMN$} {}", "", text::line(&format!("{key}={value}")));
                }
            }
        }
    }

    /// `fields` extracts a condition's type, status, reason, message and time.
    fn conditions<C>(&mut self, conditions: &[C], fields: fn(&C) -> ([&String; 4], Option<Time>), now: Time) {
        let mut table = Table::new(&["Type", "Status", "Since", "Reason", "Message"]);
        for ([kind, status, reason, message], time) in conditions.iter().map(fields) {
            table.row([kind, status, &age::since(time, now), reason, message].map(String::clone));
        }
        if !table.is_empty() {
            self.within("Conditions", |page| page.table(&table));
        }
    }

    /// Adds the events, and returns the whole text.
    fn end(mut self, events: &[Event], now: Time) -> String {
        if events.is_empty() {
            self.field("Events", "<none>");
            return self.out;
        }

        let mut sorted: Vec<&Event> = events.iter().collect();
        sorted.sort_by_key(|event| columns::last_seen(event).map(|time| (time.seconds, time.nanos)));
        let mut table = Table::new(&["Type", "Reason", "Age", "From", "Message"]);
        for event in sorted {
            let last = age::since(columns::last_seen(event), now);
            let first = age::since(event.first_timestamp.or(event.meta().creation_timestamp), now);
            let when = if event.count > 1 { format!("{last} (x{} over {first})", event.count) } else { last };
            let cells = [&event.r#type, &event.reason, &when, &columns::event_source(event), &event.message];
            table.row(cells.map(|cell| cell.trim_end().to_owned()));
        }

        self.within("Events", |page| page.table(&table));
        self.out
    }
}

fn pod_condition(condition: &PodCondition) -> ([&String; 4], Option<Time>) {
    ([&condition.r#type, &condition.status, &condition.reason, &condition.message], condition.last_transition_time)
}

fn node_condition(condition: &NodeCondition) -> ([&String; 4], Option<Time>) {
    ([&condition.r#type, &condition.status, &condition.reason, &condition.message], condition.last_transition_time)
}

fn object_condition(condition: &Condition) -> ([&String; 4], Option<Time>) {
    ([&condition.r#type, &condition.status, &condition.reason, &condition.message], condition.last_transition_time)
}

/// Describes a pod with its events.
pub fn pod(pod: &Pod, events: &[Event], now: Time) -> String {
    let mut page = Page::begin(pod.meta(), now);
    let spec = pod.spec();
    let status = pod.status();
    page.field("UID", pod.uid());
    let address = Some(&status.host_ip).filter(|address| !address.is_empty());
    let address = address.map(|address| format!("/{address}")).unwrap_or_default();
    page.field("Node", &format!("{}{address}", pod.node_name().unwrap_or("<none>")));
    page.time("Start time", status.start_time, now);
    page.field_if_set("Nominated node", &status.nominated_node_name);
    if let Some(deleted) = pod.meta().deletion_timestamp {
        let grace = pod.meta().deletion_grace_period_seconds.unwrap_or_default();
        page.field("Terminating", &format!("until {deleted} (grace period {grace} s)"));
    }

    page.field("Status", &summary(pod).status);
    page.field("Phase", pod.phase().as_str());
    page.field_if_set("Reason", &status.reason);
    page.field_if_set("Message", &status.message);
    page.field_if_set("IP", &status.pod_ip);
    page.field_if_set("QoS", &status.qos_class);
    page.field("Restart policy", if spec.restart_policy.is_empty() { "Always" } else { &spec.restart_policy });
    page.field_if_set("Scheduler", &spec.scheduler_name);
    if let Some(priority) = spec.priority {
        page.field("Priority", &format!("{priority} {}", spec.priority_class_name));
    }
    if let Ok(requests) = resources::pod_requests(spec) {
        page.field("Requests", &resources_line(&requests));
    }

    if spec.resources.is_some() {
        page.within("Shared by the containers", |page| {
            amounts(page, "", spec.resources.as_deref());
            let is_resizing = [PENDING, IN_PROGRESS].iter().any(|kind| pod.condition_true(kind));
            amounts(page, " in force", status.resources.as_deref().filter(|_| is_resizing));
        });
    }

    handovers(&mut page, pod);
    page.list("Init containers", &spec.init_containers, |page, init| init_container(page, pod, init, now));
    page.within("Containers", |page| containers(page, &spec.containers, &status.container_statuses, now));
    if !spec.ephemeral_containers.is_empty() {
        let debug: Vec<Container> = spec.ephemeral_containers.iter().map(|debug| debug.as_container()).collect();
        page.within("Debug containers", |page| containers(page, &debug, &status.ephemeral_container_statuses, now));
    }

    page.conditions(&status.conditions, pod_condition, now);
    page.list("Volumes", &spec.volumes, |page, source| page.field(&source.name, &volume(source)));
    page.map("Node selector", &spec.node_selector);
    page.list("Tolerations", &spec.tolerations, |page, tolerated| page.line(&toleration(tolerated)));
    page.end(events, now)
}

/// Adds the versions of injected sidecars (`helpers` in the API) that are in a handover: starting, or being replaced.
fn handovers(page: &mut Page, pod: &Pod) {
    let mut lines = Vec::new();
    for sidecar in &pod.spec().helpers {
        if let Some(part) = injected_sidecars::handover(pod, sidecar) {
            let state = injected_sidecars::problem(pod, sidecar).unwrap_or_else(|| "ready".to_owned());
            lines.push(format!("{} {part}; state: {state}", injected_sidecars::title(sidecar)));
        }
    }
    page.list("Hand-over", &lines, |page, line| page.line(line));
}

/// Adds an init container. For an injected sidecar it adds the version that the status describes, so that the fields
/// agree.
fn init_container(page: &mut Page, pod: &Pod, container: &Container, now: Time) {
    let status = pod.status().init_container_statuses.iter().find(|status| status.name == container.name);
    let sidecar =
        status.map_or(pod.spec().helper(&container.name), |status| injected_sidecars::shown_version(pod, status));
    page.within(&container.name, |page| {
        if let Some(sidecar) = sidecar {
            let need = if sidecar.required { "required" } else { "not required" };
            page.field("From", &format!("{} ({need})", injected_sidecars::origin(sidecar)));
        }
        one_container(page, sidecar.and_then(|sidecar| sidecar.container.as_ref()).unwrap_or(container), status, now);
    });
}

fn containers(page: &mut Page, containers: &[Container], statuses: &[ContainerStatus], now: Time) {
    for container in containers {
        let status = statuses.iter().find(|status| status.name == container.name);
        page.within(&container.name, |page| one_container(page, container, status, now));
    }
}

fn one_container(page: &mut Page, container: &Container, status: Option<&ContainerStatus>, now: Time) {
    page.field("Image", &container.image);
    if let Some(status) = status {
        page.field_if_set("Image ID", &status.image_id);
        page.field_if_set("Container ID", &status.container_id);
    }

    page.field_if_set("Command", &container.command.join(" "));
    page.field_if_set("Args", &container.args.join(" "));
    page.field_if_set("Ports", &container.ports.iter().map(port).collect::<Vec<String>>().join(", "));
    if let Some(status) = status {
        state(page, "State", status.state.as_ref(), now);
        if status.last_state.as_ref().is_some_and(|state| *state != ContainerState::default()) {
            state(page, "Last state", status.last_state.as_ref(), now);
        }
        page.field("Ready", if status.ready { "True" } else { "False" });
        page.field("Restarts", &status.restart_count.to_string());
    }

    amounts(page, "", container.resources.as_ref());
    // During a resize, the resources that the container really has can differ from its spec. Only then are both shown.
    let in_force = status.and_then(|status| status.resources.as_ref());
    if in_force.is_some_and(|in_force| *in_force != container.resources.clone().unwrap_or_default()) {
        amounts(page, " in force", in_force);
    }

    for (name, is) in [
        ("Liveness", &container.liveness_probe),
        ("Readiness", &container.readiness_probe),
        ("Startup", &container.startup_probe),
    ] {
        if let Some(is) = is {
            page.field(name, &probe(is));
        }
    }

    let sources = Vec::from_iter(container.env_from.iter().map(environment_from));
    page.list("Environment from", &sources, |page, (name, what)| page.field(name, what));
    page.list("Environment", &container.env, |page, variable| page.field(&variable.name, &environment(variable)));
    for mount in &container.volume_mounts {
        let mode = if mount.read_only { "ro" } else { "rw" };
        page.field("Mount", &format!("{} from {} ({mode})", mount.mount_path, mount.name));
    }
}

fn amounts(page: &mut Page, suffix: &str, resources: Option<&ResourceRequirements>) {
    let Some(ResourceRequirements { limits, requests }) = resources else { return };
    for (name, map) in [("Limits", limits), ("Requests", requests)] {
        let pairs: Vec<String> = map.iter().map(|(name, amount)| format!("{name} {amount}")).collect();
        page.field_if_set(&format!("{name}{suffix}"), &pairs.join(", "));
    }
}

fn state(page: &mut Page, name: &str, state: Option<&ContainerState>, now: Time) {
    let state = state.cloned().unwrap_or_default();
    if let Some(running) = state.running {
        page.field(name, &format!("Running for {}", age::since(running.started_at, now)));
    } else if let Some(ended) = state.terminated {
        let how = if ended.signal > 0 { format!(", signal {}", ended.signal) } else { String::new() };
        let when = age::since(ended.finished_at, now);
        page.field(name, &format!("Terminated {when} ago: {} (exit code {}{how})", ended.reason, ended.exit_code));
        page.field_if_set("  Message", ended.message.trim_end());
    } else {
        let waiting = state.waiting.unwrap_or_default();
        let text = [waiting.reason.as_str(), waiting.message.as_str()].join(" ");
        page.field(name, format!("Waiting {}", text.trim()).trim_end());
    }
}

fn resources_line(resources: &Resources) -> String {
    // Leaves out the resource `pods`, because every pod requests exactly one of it.
    let amounts = resources.iter().filter(|(name, amount)| *amount > 0 && *name != "pods");
    let words: Vec<String> =
        amounts.map(|(name, amount)| format!("{name} {}", resources::amount_text(name, amount))).collect();
    if words.is_empty() { "<none>".to_owned() } else { words.join(", ") }
}

/// Describes a node with its pods and events. `reports` has the network status of its peers.
pub fn node(node: &Node, reports: &NetworkReports<'_>, pods: &[Pod], events: &[Event], now: Time) -> String {
    let mut page = Page::begin(node.meta(), now);
    page.field("Status", &columns::node_status(node));
    page.field("Unschedulable", &node.spec().unschedulable.to_string());
    let taint = |taint: &minipod_proto::v1::Taint| match taint.value.as_str() {
        "" => format!("{}:{}", taint.key, taint.effect),
        value => format!("{}={value}:{}", taint.key, taint.effect),
    };
    let taints: Vec<String> = node.spec().taints.iter().map(taint).collect();
    page.field("Taints", if taints.is_empty() { "<none>".to_owned() } else { taints.join(", ") }.as_str());
    page.field("Pod CIDR", &node.spec().pod_cidr);
    for address in &node.status().addresses {
        page.field(&address.r#type, &address.address);
    }

    if let Some(info) = &node.status().node_info {
        page.field("OS image", &info.os_image);
        page.field("Kernel", &format!("{} {}", info.kernel_version, info.architecture));
        page.field("Agent", &info.kubelet_version);
    }

    page.field_if_set("Network", &status::summary(node).unwrap_or_default());
    page.list("Paths", &network::view::shortened(reports.findings_for(node)), |page, finding| page.line(&finding.text));
    page.conditions(&node.status().conditions, node_condition, now);
    node_resources(&mut page, node, pods);
    node_pods(&mut page, pods, now);
    page.end(events, now)
}

/// Adds a table with the node's resources, and the requests of the pods on it that have not terminated.
fn node_resources(page: &mut Page, node: &Node, pods: &[Pod]) {
    let mut used = Resources::default();
    let living: Vec<&Pod> = pods.iter().filter(|pod| !pod.is_terminal()).collect();
    for pod in &living {
        if let Ok(sum) = minipod_proto::resize::bound_requests(pod).and_then(|requests| used.checked_add(&requests)) {
            used = sum;
        }
    }

    let mut table = Table::new(&["Resource", "Capacity", "Allocatable", "Requested"]);
    for (name, allocatable) in &node.status().allocatable {
        let capacity = node.status().capacity.get(name).cloned().unwrap_or_default();
        let requested = match name.as_str() {
            "pods" => living.len().to_string(),
            name => resources::amount_text(name, used.get(name)),
        };
        table.row([name.clone(), capacity, allocatable.clone(), requested]);
    }

    page.within("Resources", |page| page.table(&table));
}

fn node_pods(page: &mut Page, pods: &[Pod], now: Time) {
    if pods.is_empty() {
        return page.field("Pods", "<none>");
    }

    let mut table = Table::new(&["Namespace", "Name", "Status", "Requests", "Age"]);
    for pod in pods {
        let requests =
            minipod_proto::resize::bound_requests(pod).map(|requests| resources_line(&requests)).unwrap_or_default();
        let age = age::since(pod.meta().creation_timestamp, now);
        table.row([pod.namespace().to_owned(), pod.name().to_owned(), summary(pod).status, requests, age]);
    }

    page.within("Pods", |page| page.table(&table));
}

/// Describes a disruption budget with its events.
pub fn budget(budget: &PodDisruptionBudget, events: &[Event], now: Time) -> String {
    let mut page = Page::begin(budget.meta(), now);
    let spec = budget.spec();
    let status = budget.status.clone().unwrap_or_default();
    for (name, amount) in [("Min available", &spec.min_available), ("Max unavailable", &spec.max_unavailable)] {
        if let Some(amount) = amount {
            page.field(name, &amount.to_string());
        }
    }

    page.field("Selector", &columns::budget_selector(budget));
    let policy = &spec.unhealthy_pod_eviction_policy;
    page.field("Unhealthy pods", if policy.is_empty() { "IfHealthyBudget" } else { policy });
    page.within("Status", |page| {
        page.field("Allowed", &format!("{} disruptions", status.disruptions_allowed));
        page.field("Healthy", &format!("{} (want {})", status.current_healthy, status.desired_healthy));
        page.field("Pods", &status.expected_pods.to_string());
    });
    page.conditions(&status.conditions, object_condition, now);
    page.end(events, now)
}

/// Describes a PVC with the pods that use it, and its events.
pub fn claim(
    claim: &PersistentVolumeClaim,
    measured: Option<&measured_claims::Claim>,
    problems: &ProblemList,
    pods: &[Pod],
    events: &[Event],
    now: Time,
) -> String {
    let mut page = Page::begin(claim.meta(), now);
    page.field("Status", &columns::claim_status(claim));
    match claim.why_no_directory() {
        Some(why) => page.field("Node", &format!("<none>: {why}")),
        None if !claim.is_directory() => page.field("Class", claim.class()),
        None => page.field("Node", claim.node().unwrap_or("<none>: that of the first pod that uses it")),
    }

    page.field_if_set("Volume", claim.volume_name());
    if claim.node().is_some() {
        page.field("Directory", &crate::view::placement::directory(claim));
    }

    page.field(
        "Size",
        &claim.capacity().map_or_else(|_| volume_data::UNREADABLE.to_owned(), Option::unwrap_or_default),
    );
    volume_data::facts(claim, measured, now).iter().for_each(|(title, fact)| page.field(title, fact));

    let subject = crate::why::view::problems::subject_of(&claim.clone().into());
    for problem in problems.problems.iter().chain(&problems.pending).filter(|problem| problem.concerns(&subject)) {
        page.field("Problem", &problem.cause);
    }

    page.field("Access modes", &claim.spec.as_ref().map(|spec| spec.access_modes.join(", ")).unwrap_or_default());
    let users = volume_data::users(claim, pods);
    page.field("Used by", &if users.is_empty() { "<none>".to_owned() } else { users.join(", ") });
    page.end(events, now)
}

/// Describes an object of any other kind: its metadata, its content as YAML, and its events. For a Secret it shows only
/// the sizes of the values. For a role or a binding it shows a table instead of YAML.
pub fn other(object: &Object, events: &[Event], now: Time) -> String {
    let mut page = Page::begin(object.meta(), now);
    if let Some(object::Kind::Secret(secret)) = &object.kind {
        page.field("Type", &secret.r#type);
        page.within("Data", |page| {
            secret.data.iter().for_each(|(key, value)| page.field(key, &format!("{} bytes", value.len())));
        });
        return page.end(events, now);
    }

    if object.as_document().and_then(|document| roles::add(&mut page, document)).is_some() {
        return page.end(events, now);
    }

    match GuardVerdict::of(object.meta()) {
        Ok(Some(verdict)) => page.within("Guarded rollout", |page| rollout(page, &verdict)),
        Ok(None) => {}
        Err(error) => page.field("Guarded rollout", &error.to_string()),
    }

    let mut bare = object.clone();
    if let Some(meta) = bare.meta_mut() {
        *meta = ObjectMeta::default();
    }

    // `to_yaml` escapes control characters itself.
    for line in minipod_proto::manifest::to_yaml(&bare).lines().filter(|line| !line.starts_with("metadata:")) {
        page.line(line);
    }
    page.end(events, now)
}

fn rollout(page: &mut Page, verdict: &GuardVerdict) {
    page.field("Phase", verdict.phase.reason());
    page.field_if_set("ReplicaSet", &verdict.set);
    page.field_if_set("Last good", &verdict.stable);
    page.field_if_set("Waiting", &guarded_rollout::wait(verdict).unwrap_or_default());

    for (title, problem) in guarded_rollout::problems(verdict) {
        page.field(title, &problem);
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::manifest;

    use super::*;

    const CASES: &str = include_str!("../../../../testdata/describe.txt");

    #[test]
    fn the_pages() {
        let mut checked = 0;
        for case in CASES.split("\n=====\n") {
            let (objects, expected) = case.split_once("\n-----\n").expect("objects and text");
            let objects: Vec<Object> = manifest::parse(objects).unwrap_or_else(|problems| panic!("{problems}\n{case}"));
            let now = Time::from_unix(1_790_000_000, 0);
            let mut pods = Vec::new();
            let mut events = Vec::new();

            for object in &objects {
                match &object.kind {
                    Some(object::Kind::Pod(pod)) => pods.push(pod.clone()),
                    Some(object::Kind::Event(event)) => events.push(event.clone()),
                    _ => {}
                }
            }

            let found = match &objects[0].kind {
                Some(object::Kind::Pod(one)) => pod(one, &events, now),
                Some(object::Kind::Node(one)) => node(one, &NetworkReports::default(), &pods, &events, now),
                Some(object::Kind::PodDisruptionBudget(one)) => budget(one, &events, now),
                Some(object::Kind::PersistentVolumeClaim(one)) => {
                    claim(one, None, &ProblemList::default(), &pods, &events, now)
                }
                _ => other(&objects[0], &events, now),
            };
            assert_eq!(found.trim_end(), expected.trim_end());
            checked += 1;
        }

        assert_eq!(checked, 5);
    }
}
