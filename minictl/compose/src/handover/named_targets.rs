//! Makes a port whose container port has changed target the port's name from then on. So it also reaches the pods that
//! `rollout undo` brings back. Other ports keep their number, which suits pods without that name too. No I/O.

use minipod_api_types::{Ingress, IntOrString, NetworkPolicy, NetworkPolicyPort, Protocol, Service, ServicePort};
use minipod_compose::ComposePlan;
use minipod_proto::v1::Object;
use minipod_proto::{Kind, templates};
use serde_json::json;

use super::super::changes::find_by_kind_and_name;
use super::super::closing::accepts_external_traffic;
use super::super::stored::service_of;
use super::port_names::name_in;
use super::{PodVersions, merged, predecessor_of};

/// A port of a Service that targets a name.
struct NamedTarget {
    /// The target in the stored Service.
    before: IntOrString,
    /// The container port of the new pods.
    number: i64,
    name: IntOrString,
}

/// Call it after [`super::name_ports`]. `stored` are the project's objects from before `up`.
pub fn target_changed_ports_by_name(plan: &mut ComposePlan, stored: &[Object]) {
    let planned: Vec<&Object> = plan.objects.iter().map(|planned| &planned.object).collect();
    let deployments = planned.iter().filter(|object| object.kind_of() == Some(Kind::Deployment));
    let changed: Vec<Object> =
        deployments.flat_map(|deployment| changed_objects(deployment, &planned, stored)).collect();

    for planned in &mut plan.objects {
        if let Some(object) = find_by_kind_and_name(&changed, &planned.object) {
            planned.object = object.clone();
        }
    }
}

/// The Services and the NetworkPolicy of a Deployment that get a name.
fn changed_objects(deployment: &Object, planned: &[&Object], stored: &[Object]) -> Vec<Object> {
    let old = find_by_kind_and_name(stored, deployment).and_then(templates::pod_of);
    let Some((old, new)) = old.zip(templates::pod_of(deployment)) else { return Vec::new() };
    let pods = PodVersions { old, new };

    let workload = Some(deployment.meta().name.as_str());
    let own: Vec<&Object> = planned.iter().copied().filter(|object| service_of(object.meta()) == workload).collect();
    let of_kind = |kind| own.iter().copied().filter(move |object| object.kind_of() == Some(kind));

    let mut changed = Vec::new();
    let mut targets = Vec::new();
    for service in of_kind(Kind::Service) {
        let is_backend = of_kind(Kind::Ingress).any(|ingress| Ingress::of(ingress).spec.leads_to(&service.meta().name));
        let Some(old) = find_by_kind_and_name(stored, service) else { continue };

        if is_backend || accepts_external_traffic(service) {
            changed.extend(service_with_names(old, service, is_backend, &pods, &mut targets));
        }
    }

    changed.extend(of_kind(Kind::NetworkPolicy).filter_map(|policy| policy_with_names(policy, stored, &targets)));
    changed
}

/// `None` if no port gets a name. Adds those that do to `targets`.
fn service_with_names(
    old: &Object,
    planned: &Object,
    is_backend: bool,
    pods: &PodVersions,
    targets: &mut Vec<NamedTarget>,
) -> Option<Object> {
    let old_ports = Service::of(old).spec.ports;
    let planned_ports = Service::of(planned).spec.ports;
    let mut ports = planned_ports.clone();

    for port in ports.iter_mut().filter(|port| port.protocol == Protocol::TCP) {
        if let Some(target) = predecessor_of(port, &old_ports, is_backend).and_then(|old| named_target(old, port, pods))
        {
            port.target_port = Some(target.name.clone());
            targets.push(target);
        }
    }

    if ports == planned_ports { None } else { merged(planned, &json!({"spec": {"ports": ports}})) }
}

fn named_target(old: &ServicePort, planned: &ServicePort, pods: &PodVersions) -> Option<NamedTarget> {
    let Some(IntOrString::Int(number)) = planned.target_port else { return None };
    let name = name_in(&pods.new, number)?;
    let before = old.target_port.clone()?;

    let needs_name = match &before {
        IntOrString::Int(old_number) => *old_number != number && name_in(&pods.old, *old_number) == Some(name),
        IntOrString::String(old_name) => old_name == name,
    };
    needs_name.then(|| NamedTarget { before, number, name: IntOrString::String(name.to_owned()) })
}

/// Opens each name for the clients that could reach its earlier target. `None` if nothing changes.
fn policy_with_names(planned: &Object, stored: &[Object], targets: &[NamedTarget]) -> Option<Object> {
    let old_rules = NetworkPolicy::of(find_by_kind_and_name(stored, planned)?).spec.ingress;
    let planned_rules = NetworkPolicy::of(planned).spec.ingress;
    let mut rules = planned_rules.clone();

    for rule in &mut rules {
        for target in targets {
            let before = tcp_port(target.before.clone());
            let was_open = old_rules.iter().any(|old| old.from == rule.from && old.ports.contains(&before));
            let named = tcp_port(target.name.clone());

            if was_open
                && rule.ports.contains(&tcp_port(IntOrString::Int(target.number)))
                && !rule.ports.contains(&named)
            {
                rule.ports.push(named);
            }
        }
    }

    if rules == planned_rules { None } else { merged(planned, &json!({"spec": {"ingress": rules}})) }
}

fn tcp_port(port: IntOrString) -> NetworkPolicyPort {
    NetworkPolicyPort { protocol: Some(Protocol::TCP.to_string()), port: Some(port), ..NetworkPolicyPort::default() }
}
