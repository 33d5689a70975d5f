//! `minictl why` for a workload, an autoscaler or a Service: its state in one line, and what holds it up.

use minipod_kube_schema::{elements, rules::pod_selector, text};
use minipod_proto::sleep::{Sleeping, State};
use minipod_proto::v1::{Event, Pod};
use minipod_proto::{Kind, Resource};
use serde_json::Value as Json;

use super::progress::{self, Progress};
use super::{columns, why};

/// Maximum number of pods whose problem is shown.
const PODS: usize = 5;

/// The lines of the explanation. `pods` are those that the object selects, and `events` those of the object.
#[must_use]
pub fn lines(kind: Kind, object: &Json, pods: &[Pod], events: &[Event]) -> Vec<String> {
    let (spec, status) = (&object["spec"], &object["status"]);
    let int = |value: &Json| value.as_i64().unwrap_or(0);
    let ready = pods.iter().filter(|pod| pod.condition_true("Ready") && !pod.is_terminating()).count();
    let state = match kind {
        Kind::Service => service(spec, pods, ready),
        Kind::Job => job(spec, status),
        Kind::CronJob if spec["suspend"] == true => "is suspended".to_owned(),
        Kind::CronJob => {
            let last = status["lastScheduleTime"]
                .as_str()
                .map_or("none yet".to_owned(), |time| format!("the last for {time}"));
            format!("starts jobs at {}, {last}; {} are running", spec["schedule"], elements(&status["active"]).len())
        }
        Kind::HorizontalPodAutoscaler => {
            format!(
                "wants {} replicas, within {} to {}",
                int(&status["desiredReplicas"]),
                spec["minReplicas"],
                spec["maxReplicas"]
            )
        }
        Kind::DaemonSet
            if status["desiredNumberScheduled"] == 0
                && status["observedGeneration"] == object["metadata"]["generation"] =>
        {
            "has no pods, because no node fits its nodeSelector, affinity and tolerations".to_owned()
        }
        Kind::DaemonSet => format!("{ready} of {} pods are ready", int(&status["desiredNumberScheduled"])),
        _ => format!("{ready} of {} replicas are ready", int(&spec["replicas"])),
    };
    let name = format!("{}/{}", text(&object["metadata"]["namespace"]), text(&object["metadata"]["name"]));
    let mut lines = vec![format!("{} {name}: {state}", kind.name().to_ascii_lowercase())];
    // The pods of a wake are no update.
    let wakes = Sleeping::of(status).is_some_and(|it| it.state.is_down() || it.state == State::Woken);
    if matches!(kind, Kind::Deployment | Kind::StatefulSet | Kind::DaemonSet) && !wakes {
        lines.extend(match progress::of(kind, object) {
            Progress::Done => None,
            Progress::Going(state) => Some(format!("  the update is not complete: {state}")),
            Progress::Stuck(why) => Some(format!("  it {why}")),
        });
    }
    if kind == Kind::Service
        && spec["type"] == "LoadBalancer"
        && elements(&status["loadBalancer"]["ingress"]).is_empty()
    {
        lines.push(match spec["loadBalancerClass"].as_str() {
            Some(class) => format!("  it has no external address: the controller of the class {class} has given none"),
            None => {
                "  it has no external address: no ready node answers for it, and no other controller does".to_owned()
            }
        });
    }
    let is_bad = |it: &&Json| match text(&it["type"]) {
        "PortConflict" | "ReplicaFailure" | "ScalingLimited" | "TemplateChanged" => it["status"] == "True",
        "AbleToScale" | "ScalingActive" => it["status"] == "False",
        _ => false,
    };
    lines.extend(
        elements(&status["conditions"])
            .iter()
            .filter(is_bad)
            .map(|it| format!("  {}: {}", text(&it["reason"]), text(&it["message"]))),
    );
    let troubled: Vec<(&Pod, String)> = pods.iter().filter_map(|pod| Some((pod, why::trouble(pod)?))).collect();
    lines.extend(troubled.iter().take(PODS).map(|(pod, trouble)| format!("  pod {} {trouble}", pod.name())));
    lines.extend((troubled.len() > PODS).then(|| format!("  {} more pods are not ready", troubled.len() - PODS)));
    // Events may be up to an hour old and out of date, so only the newest event is considered.
    let last = events.iter().max_by_key(|event| columns::last_seen(event).map(|time| time.unix_ms()));
    lines.extend(
        last.filter(|event| event.r#type == "Warning")
            .map(|event| format!("  last event: {}: {}", event.reason, event.message)),
    );
    lines.extend(troubled.first().map(|(pod, _)| format!("more: minictl why {}", pod.name())));
    lines
}

fn job(spec: &Json, status: &Json) -> String {
    let int = |field: &str| status[field].as_i64().unwrap_or(0);
    let holding =
        |kind: &str| elements(&status["conditions"]).iter().find(|it| it["type"] == kind && it["status"] == "True");
    let counts = format!(
        "{} pods have succeeded, {} have failed, {} are running",
        int("succeeded"),
        int("failed"),
        int("active")
    );
    match (holding("Complete"), holding("FailureTarget").or(holding("Failed"))) {
        (Some(_), _) => format!("is complete: {counts}"),
        (_, Some(failure)) => format!("has failed, because {}", text(&failure["message"])),
        _ if spec["suspend"] == true => format!("is suspended: {counts}"),
        _ if int("active") == 0 && int("failed") > 0 => format!("pauses after a failure: {counts}"),
        _ => counts,
    }
}

fn service(spec: &Json, pods: &[Pod], ready: usize) -> String {
    let selector = pod_selector(Kind::Service, spec).unwrap_or_default();
    let is_declared = |name: &str| {
        pods.iter().flat_map(|pod| pod.spec().all_containers()).flat_map(|it| &it.ports).any(|it| it.name == name)
    };
    let unknown_port =
        elements(&spec["ports"]).iter().filter_map(|port| port["targetPort"].as_str()).find(|name| !is_declared(name));
    match (ready, unknown_port) {
        _ if spec["type"] == "ExternalName" => format!("is another name for {}", text(&spec["externalName"])),
        _ if selector.is_everything() => {
            "has no selector, so its endpoints are those of your own EndpointSlices".to_owned()
        }
        _ if pods.is_empty() => format!("has no endpoint, because no pod of its namespace has the labels {selector}"),
        (_, Some(name)) => {
            format!("has no endpoint for its targetPort {name}, because no container has a port of that name")
        }
        (0, _) if spec["publishNotReadyAddresses"] != true => {
            format!("has no ready endpoint, because none of its {} pods is ready", pods.len())
        }
        _ => format!("{ready} of its {} pods are ready", pods.len()),
    }
}
