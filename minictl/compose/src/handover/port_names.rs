//! Names the container ports that published ports and hosts lead to. A Service that targets such a name reaches old and
//! new pods at their own port numbers. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use minipod_api_types::{Ingress, IntOrString, Protocol, Service};
use minipod_compose::{ComposePlan, SERVICE_LABEL};
use minipod_proto::v1::{ContainerPort, Object, Pod};
use minipod_proto::{Kind, templates};
use serde_json::json;

use super::super::closing::accepts_external_traffic;
use super::merged;

/// Bounds the size of a pod template. The other ports change over without a name.
const MAX_NAMES: usize = 32;
/// The name of the port that an Ingress leads to.
const HTTP: &str = "http";

/// Port names by container port. A patch identifies a container port by its number, so each has only one name.
type PortNames = BTreeMap<i32, String>;

/// Adds the names to the Deployments, except those in `kept_templates`.
pub fn name_ports(plan: &mut ComposePlan, kept_templates: &BTreeSet<String>) {
    let names = names_by_workload(plan);

    for planned in &mut plan.objects {
        let name = &planned.object.meta().name;
        if planned.object.kind_of() == Some(Kind::Deployment)
            && !kept_templates.contains(name)
            && let Some(named) = names.get(name).and_then(|names| with_names(&planned.object, names))
        {
            planned.object = named;
        }
    }
}

fn names_by_workload(plan: &ComposePlan) -> BTreeMap<String, PortNames> {
    let of_kind =
        |kind| plan.objects.iter().map(|planned| &planned.object).filter(move |object| object.kind_of() == Some(kind));
    let ingresses: Vec<Ingress> = of_kind(Kind::Ingress).map(Ingress::of).collect();
    let mut by_workload: BTreeMap<String, PortNames> = BTreeMap::new();

    for object in of_kind(Kind::Service) {
        let is_published = accepts_external_traffic(object);
        if !is_published && !ingresses.iter().any(|ingress| ingress.spec.leads_to(&object.meta().name)) {
            continue;
        }

        let spec = Service::of(object).spec;
        let Some(workload) = spec.selector.get(SERVICE_LABEL) else { continue };
        let names = by_workload.entry(workload.clone()).or_default();

        for port in spec.ports.iter().filter(|port| port.protocol == Protocol::TCP) {
            let Some(IntOrString::Int(target)) = port.target_port else { continue };
            let Ok(target) = i32::try_from(target) else { continue };

            let name = if is_published { format!("tcp-{}", port.port) } else { HTTP.to_owned() };
            if names.len() < MAX_NAMES && !names.values().any(|taken| *taken == name) {
                names.entry(target).or_insert(name);
            }
        }
    }

    by_workload
}

/// `None` in the node's network, where a container port would reserve a port of the node.
fn with_names(deployment: &Object, names: &PortNames) -> Option<Object> {
    let mut spec = templates::pod_of(deployment)?.spec().clone();
    if spec.host_network || spec.all_containers().any(|container| !container.ports.is_empty()) {
        return None;
    }

    let ports = names.iter().map(|(number, name)| ContainerPort {
        name: name.clone(),
        container_port: *number,
        ..ContainerPort::default()
    });
    spec.containers.first_mut()?.ports.extend(ports);

    merged(deployment, &json!({"spec": {"template": {"spec": {"containers": spec.containers}}}}))
}

/// The number of the port that a Service's target means in this pod.
pub fn number_in(pod: &Pod, target: &IntOrString) -> Option<i64> {
    match target {
        IntOrString::Int(number) => Some(*number),
        IntOrString::String(name) => {
            pod.serving_ports().find(|port| port.name == *name).map(|port| port.container_port.into())
        }
    }
}

/// The name of a pod's TCP port.
pub fn name_in(pod: &Pod, number: i64) -> Option<&str> {
    let mut named = pod.serving_ports().filter(|port| !port.name.is_empty());
    named.find(|port| i64::from(port.container_port) == number).map(|port| port.name.as_str())
}
