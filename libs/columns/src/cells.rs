//! Computes individual cells of `get` tables for JSON-encoded objects.
//!
//! Some kinds stay JSON here. Roles, ComponentStatuses and the status of a ResourceClaim have no generated type. The
//! types of minipod's own kinds would show a phase for an object that has none yet.

use minipod_api_types::{
    CertificateSigningRequest, Endpoints, HorizontalPodAutoscaler, Job, KindContent, MetricSpec, MetricStatus,
    MetricTarget, MetricValueStatus, MutatingAdmissionPolicy, MutatingAdmissionPolicyBinding, ParamRef, ParsedContent,
    PersistentVolume, ResourceQuota, Service, ServicePort, ServiceType,
};
use minipod_proto::selector::LabelSelector;
use serde_json::Value as Json;

use crate::{SHORT_MODES, jsonpath, or_none};

fn typed<T: KindContent>(object: &Json) -> T {
    ParsedContent::of_json(object.clone()).value
}

fn elements(list: &Json) -> impl Iterator<Item = &Json> {
    list.as_array().into_iter().flatten()
}

fn is_deleted(object: &Json) -> bool {
    !object["metadata"]["deletionTimestamp"].is_null()
}

/// Joins the strings that are not empty.
fn join<'a>(texts: impl IntoIterator<Item = &'a String>, between: &str) -> String {
    texts.into_iter().filter(|text| !text.is_empty()).map(String::as_str).collect::<Vec<_>>().join(between)
}

pub(super) fn plan_status(plan: &Json) -> String {
    let is_suspended = plan["spec"]["suspend"] == true;
    or_none(if is_suspended { "Suspended" } else { plan["status"]["phase"].as_str().unwrap_or_default() })
}

/// The rollout phase of a Sidecar, an object that injects a container into pods. A rollout also counts as complete if
/// there was no pod to verify its revision (mark it `released`).
pub(super) fn rollout_status(sidecar: &Json) -> String {
    let status = &sidecar["status"];
    let is_proof = |revision: &Json| revision["number"] == status["revision"] && revision["released"] == true;
    let is_untried = status["phase"] == "Complete" && !elements(&status["revisions"]).any(is_proof);
    or_none(if is_untried { "Complete,Untried" } else { status["phase"].as_str().unwrap_or_default() })
}

pub(super) fn health(component: &Json) -> String {
    if component["conditions"][0]["status"] == "True" { "Healthy" } else { "Unhealthy" }.to_owned()
}

/// The state of a ResourceClaim, such as `allocated,reserved`.
pub(super) fn claim_state(claim: &Json) -> String {
    let is_allocated = !claim["status"]["allocation"].is_null();
    let states = [
        ("deleted", is_deleted(claim)),
        ("pending", !is_deleted(claim) && !is_allocated),
        ("allocated", is_allocated),
        ("reserved", is_allocated && elements(&claim["status"]["reservedFor"]).next().is_some()),
    ];
    states.iter().filter(|(_, holds)| *holds).map(|(word, _)| *word).collect::<Vec<_>>().join(",")
}

pub(super) fn role(binding: &Json) -> String {
    jsonpath::join(&[&binding["roleRef"]["kind"], &binding["roleRef"]["name"]], "/")
}

/// The names of a binding's subjects of this kind.
pub(super) fn subjects(binding: &Json, kind: &str) -> String {
    let subjects = elements(&binding["subjects"]).filter(|subject| subject["kind"] == kind);
    let names = subjects.map(|subject| match (subject["namespace"].as_str(), subject["name"].as_str()) {
        (Some(namespace), Some(name)) => format!("{namespace}/{name}"),
        (_, name) => name.unwrap_or_default().to_owned(),
    });
    names.collect::<Vec<_>>().join(", ")
}

pub(super) fn access_modes(volume: &Json) -> String {
    let modes = typed::<PersistentVolume>(volume).spec.access_modes;
    let own = SHORT_MODES.iter().filter(|(long, _)| modes.iter().any(|mode| mode == long));
    own.map(|(_, short)| *short).collect::<Vec<_>>().join(",")
}

/// Reads the raw JSON, because the generated type would show the default phase for a volume that has none.
pub(super) fn volume_status(volume: &Json) -> String {
    if is_deleted(volume) { "Terminating" } else { volume["status"]["phase"].as_str().unwrap_or_default() }.to_owned()
}

pub(super) fn claim_of_volume(volume: &Json) -> String {
    let claim = typed::<PersistentVolume>(volume).spec.claim_ref.unwrap_or_default();
    join([&claim.namespace, &claim.name], "/")
}

pub(super) fn external_addresses(service: &Json) -> String {
    let Service { spec, status, .. } = typed(service);
    let balanced = status.load_balancer.ingress.iter().flat_map(|ingress| [&ingress.ip, &ingress.hostname]);
    match join(balanced.chain(&spec.external_ips).chain([&spec.external_name]), ",") {
        none if none.is_empty() && spec.r#type == ServiceType::LoadBalancer => "<pending>".to_owned(),
        addresses => or_none(&addresses),
    }
}

pub(super) fn ports(service: &Json) -> String {
    let shown = |ServicePort { port, node_port, protocol, .. }: &ServicePort| match node_port {
        0 => format!("{port}/{protocol}"),
        _ => format!("{port}:{node_port}/{protocol}"),
    };
    or_none(&typed::<Service>(service).spec.ports.iter().map(shown).collect::<Vec<_>>().join(","))
}

/// The ready addresses with their ports: `10.42.0.5:80,10.42.1.7:80`.
pub(super) fn endpoints(object: &Json) -> String {
    let mut all = Vec::new();
    for subset in typed::<Endpoints>(object).subsets {
        let addresses = || subset.addresses.iter().map(|address| address.ip.as_str());
        if subset.ports.is_empty() {
            all.extend(addresses().map(str::to_owned));
        }
        for port in subset.ports.iter().map(|port| port.port) {
            let shown = |ip: &str| if ip.contains(':') { format!("[{ip}]:{port}") } else { format!("{ip}:{port}") };
            all.extend(addresses().map(shown));
        }
    }

    or_none(&all.join(","))
}

pub(super) fn job_status(job: &Json) -> String {
    let status = typed::<Job>(job).status;
    let holds = |name: &&str| status.conditions.iter().any(|found| found.r#type == *name && found.status == "True");
    let otherwise = if status.start_time.is_none() { "Pending" } else { "Running" };
    ["Complete", "Failed", "Suspended"].into_iter().find(holds).unwrap_or(otherwise).to_owned()
}

/// A Job without `completions` is complete when one pod has succeeded.
pub(super) fn completions(job: &Json) -> String {
    let Job { spec, status, .. } = typed(job);
    format!("{}/{}", status.succeeded, spec.completions.unwrap_or(1))
}

/// The current and the target value of each metric of an autoscaler: `cpu: 35%/80%`.
pub(super) fn targets(scaler: &Json) -> String {
    let HorizontalPodAutoscaler { spec, status, .. } = typed(scaler);
    spec.metrics.iter().map(|wanted| metric(wanted, &status.current_metrics)).collect::<Vec<_>>().join(", ")
}

fn metric(wanted: &MetricSpec, measured: &[MetricStatus]) -> String {
    let (name, target) = match wanted {
        MetricSpec { resource: Some(source), .. } => (source.name.as_str(), &source.target),
        MetricSpec { container_resource: Some(source), .. } => (source.name.as_str(), &source.target),
        MetricSpec { pods: Some(source), .. } => (source.metric.name.as_str(), &source.target),
        MetricSpec { object: Some(source), .. } => (source.metric.name.as_str(), &source.target),
        MetricSpec { external: Some(source), .. } => (source.metric.name.as_str(), &source.target),
        _ => ("other", &MetricTarget::default()),
    };

    let current = measured.iter().find_map(|status| value_for(wanted, status)).cloned().unwrap_or_default();
    let current = amount(current.average_utilization, current.average_value.or(current.value));
    let target = amount(target.average_utilization, target.average_value.as_ref().or(target.value.as_ref()).cloned());
    format!("{name}: {current}/{target}")
}

/// The value in `status`, if it belongs to the wanted metric.
fn value_for<'a>(wanted: &MetricSpec, status: &'a MetricStatus) -> Option<&'a MetricValueStatus> {
    let (value, is_same) = match status {
        MetricStatus { resource: Some(found), .. } => (&found.current, found.name == wanted.resource().name),
        MetricStatus { container_resource: Some(found), .. } => {
            let source = wanted.container_resource();
            (&found.current, found.name == source.name && found.container == source.container)
        }
        MetricStatus { pods: Some(found), .. } => (&found.current, found.metric == wanted.pods().metric),
        MetricStatus { object: Some(found), .. } => {
            let source = wanted.object();
            (&found.current, found.metric == source.metric && found.described_object == source.described_object)
        }
        _ => (&status.external().current, status.external().metric == wanted.external().metric),
    };
    is_same.then_some(value)
}

fn amount(percent: Option<i64>, quantity: Option<String>) -> String {
    percent.map(|percent| format!("{percent}%")).or(quantity).unwrap_or_else(|| "<unknown>".to_owned())
}

/// The state of a CertificateSigningRequest: `Approved,Issued`.
pub(super) fn request_state(request: &Json) -> String {
    let status = typed::<CertificateSigningRequest>(request).status;
    let has = |name: &str| status.conditions.iter().any(|condition| condition.r#type == name);
    let mut words = vec![["Denied", "Approved"].into_iter().find(|name| has(name)).unwrap_or("Pending")];
    words.extend(has("Failed").then_some("Failed"));
    words.extend((!status.certificate.is_empty()).then_some("Issued"));
    words.join(",")
}

/// The used and the allowed amounts of a quota: `pods: 2/10`.
pub(super) fn used(quota: &Json) -> String {
    let ResourceQuota { spec, status, .. } = typed(quota);
    let used = |name: &str| status.used.get(name).map_or("?", String::as_str);
    spec.hard.iter().map(|(name, hard)| format!("{name}: {}/{hard}", used(name))).collect::<Vec<_>>().join(", ")
}

/// The kind of a mutating policy's parameters: `v1/ConfigMap`.
pub(super) fn param_kind(policy: &Json) -> String {
    let wanted = typed::<MutatingAdmissionPolicy>(policy).spec.param_kind;
    wanted.map_or_else(|| "<unset>".to_owned(), |wanted| format!("{}/{}", wanted.api_version, wanted.kind))
}

/// The parameters that a binding refers to: `default/limits`, `*/limits` without a namespace, or a selector.
pub(super) fn param_ref(binding: &Json) -> String {
    match typed::<MutatingAdmissionPolicyBinding>(binding).spec.param_ref {
        None => "<unset>".to_owned(),
        Some(ParamRef { selector: Some(selector), .. }) => {
            let text = LabelSelector::from_message(&selector).map(|parsed| parsed.to_string()).unwrap_or_default();
            if text.is_empty() { "<all>".to_owned() } else { text }
        }
        Some(ParamRef { namespace, name, .. }) if namespace.is_empty() => format!("*/{name}"),
        Some(ParamRef { namespace, name, .. }) => format!("{namespace}/{name}"),
    }
}

/// The owner that controls an object: `statefulset.apps/db`.
pub(super) fn controller(object: &Json) -> String {
    let owner = elements(&object["metadata"]["ownerReferences"]).find(|owner| owner["controller"] == true);
    let Some(owner) = owner else { return or_none("") };
    let [version, kind, name] = ["apiVersion", "kind", "name"].map(|field| owner[field].as_str().unwrap_or_default());
    let group = version.split_once('/').map(|(group, _)| format!(".{group}")).unwrap_or_default();
    format!("{}{group}/{name}", kind.to_lowercase())
}

/// The workload of an autoscaler: `Deployment/shop`.
pub(super) fn scale_target(scaler: &Json) -> String {
    let target = &scaler["spec"]["scaleTargetRef"];
    jsonpath::join(&[&target["kind"], &target["name"]], "/")
}

/// The Service behind an APIService: `keda/metrics`.
pub(super) fn api_backend(api: &Json) -> String {
    let service = &api["spec"]["service"];
    if service.is_null() { "Local".to_owned() } else { jsonpath::join(&[&service["namespace"], &service["name"]], "/") }
}

/// Whether an APIService responds, and why not: `False (MissingEndpoints)`.
pub(super) fn availability(api: &Json) -> String {
    let condition = elements(&api["status"]["conditions"]).find(|condition| condition["type"] == "Available");
    let field = |name: &str| condition.and_then(|condition| condition[name].as_str()).filter(|text| !text.is_empty());
    match (field("status").unwrap_or("Unknown"), field("reason")) {
        (status, Some(reason)) if status != "True" => format!("{status} ({reason})"),
        (status, _) => status.to_owned(),
    }
}
