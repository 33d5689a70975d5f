//! Keeps a service's old pods reachable while new ones try to take over. No I/O.
//!
//! A rollback restores only the pods and their files. So until the rollout has succeeded, `up` writes *interim* Services
//! and NetworkPolicies that suit both versions. A rollback then has nothing to restore, even if `up` is no longer
//! running. Interim objects never publish a port or a host that the Compose files lack.

mod bridges;
mod named_targets;
mod port_names;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use minictl_core::error::CliError;
use minictl_core::objects;
use minipod_api_types::{
    Ingress, IntOrString, NetworkPolicy, NetworkPolicyEgressRule, NetworkPolicyIngressRule, NetworkPolicyPort,
    NetworkPolicyType, Protocol, Service, ServicePort,
};
use minipod_proto::annotation_record::{AnnotationRecord, RecordError};
use minipod_proto::guarded_rollouts::GuardVerdict;
use minipod_proto::network_names::{ALL_PORTS, SHORT_NAMES};
use minipod_proto::v1::{Object, Pod};
use minipod_proto::{Kind, Resource, templates};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

pub use self::bridges::NetworkBridges;
pub use self::named_targets::target_changed_ports_by_name;
use self::port_names::name_in;
pub use self::port_names::{name_ports, number_in};
use super::annotations;
use super::changes::{ServiceGroup, find_by_kind_and_name, needs_new_service};
use super::closing::accepts_external_traffic;
use super::stored::service_of;

/// The names of a Service, by the pod label of the clients that may use them.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShortNames(BTreeMap<String, BTreeSet<String>>);

impl AnnotationRecord for ShortNames {
    const KEY: &'static str = SHORT_NAMES;
}

/// The objects of one group that get their planned content only after its rollout.
#[derive(Default)]
pub struct Handover<'a> {
    pub held: Vec<HeldObject<'a>>,
    /// Whether the new pods lack something until then. If they cannot be rolled back, they must get it at once.
    pub hinders_new_pods: bool,
}

pub struct HeldObject<'a> {
    pub planned: &'a Object,
    /// What to write before the rollout. `None` leaves the stored object alone.
    pub interim: Option<Object>,
}

/// A port of a Service that leads to another container port than before.
struct ChangedTarget {
    protocol: Protocol,
    old: i64,
    new: i64,
    /// A name that both versions define, or else the old number.
    interim: IntOrString,
}

/// The two versions of a group's pods.
struct PodVersions {
    old: Pod,
    new: Pod,
}

impl<'a> Handover<'a> {
    /// `last_good` is the group's [`last_good_revision`], and `stored` are the project's objects from before `up`.
    pub fn decide(group: &ServiceGroup<'a>, last_good: Option<&Object>, stored: &[Object]) -> Result<Self, CliError> {
        let mut handover = Handover::default();
        let old = last_good.and_then(templates::pod_of);
        let Some((old, new)) = old.zip(templates::pod_of(group.workload)) else { return Ok(handover) };
        let pods = PodVersions { old, new };

        let mut targets = Vec::new();
        for planned in needs_of_kind(group, Kind::Service) {
            let Some(old) = find_by_kind_and_name(stored, planned) else { continue };

            if is_alias_of_another(old, planned) {
                handover.held.push(HeldObject { planned, interim: None });
                handover.hinders_new_pods = true;
            } else if !needs_new_service(old, planned) {
                let is_backend = needs_of_kind(group, Kind::Ingress)
                    .any(|ingress| Ingress::of(ingress).spec.leads_to(&planned.meta().name));
                handover.hold(planned, interim_service(old, planned, is_backend, &pods, &mut targets)?);
            }
        }

        for planned in needs_of_kind(group, Kind::NetworkPolicy).filter(|policy| service_of(policy.meta()).is_some()) {
            handover.hold(planned, interim_policy(planned, stored, &pods.old, &targets));
        }

        handover.hinders_new_pods |= targets.iter().any(|target| matches!(target.interim, IntOrString::Int(_)));
        Ok(handover)
    }

    fn hold(&mut self, planned: &'a Object, interim: Option<Object>) {
        if interim.is_some() {
            self.held.push(HeldObject { planned, interim });
        }
    }

    /// What to write for a planned object before the rollout.
    pub fn before_rollout<'b>(&'b self, planned: &'b Object) -> Option<&'b Object> {
        match self.held.iter().find(|held| std::ptr::eq(held.planned, planned)) {
            Some(held) => held.interim.as_ref(),
            None => Some(planned),
        }
    }
}

fn needs_of_kind<'a>(group: &ServiceGroup<'a>, kind: Kind) -> impl Iterator<Item = &'a Object> {
    group.needs.iter().copied().filter(move |object| object.kind_of() == Some(kind))
}

/// The ReplicaSet that a rollback would return to. If `sets` lacks it, the Deployment's template is the best guess.
pub fn last_good_revision<'a>(deployment: &'a Object, sets: &'a [Object]) -> Result<Option<&'a Object>, RecordError> {
    let verdict = GuardVerdict::of(deployment.meta())?;
    let stable = verdict.map(|verdict| verdict.stable).filter(|stable| !stable.is_empty());

    Ok(stable.map(|stable| sets.iter().find(|set| set.meta().name == stable).unwrap_or(deployment)))
}

/// Whether a name moves here from another service, which can go on answering to it.
fn is_alias_of_another(old: &Object, planned: &Object) -> bool {
    let owner = service_of(planned.meta());
    service_of(old.meta()) != owner && owner != Some(&planned.meta().name) && !accepts_external_traffic(planned)
}

/// `None` if the planned Service suits the old pods. Adds its changed ports to `targets`.
fn interim_service(
    old: &Object,
    planned: &Object,
    is_backend: bool,
    pods: &PodVersions,
    targets: &mut Vec<ChangedTarget>,
) -> Result<Option<Object>, CliError> {
    let old_ports = Service::of(old).spec.ports;
    let planned_ports = Service::of(planned).spec.ports;
    let mut ports = planned_ports.clone();

    for port in &mut ports {
        let predecessor = predecessor_of(port, &old_ports, is_backend);
        if let Some(target) = predecessor.and_then(|old| changed_target(old, port, pods)) {
            port.target_port = Some(target.interim.clone());
            targets.push(target);
        }
    }

    if !accepts_external_traffic(planned) && !ports.is_empty() {
        ports.extend(old_ports.into_iter().filter(|old| !planned_ports.iter().any(|new| is_same_port(old, new))));
    }

    let mut patch = Value::Null;
    if ports != planned_ports && !planned.meta().annotations.contains_key(ALL_PORTS) {
        patch["spec"]["ports"] = json!(ports);
    }
    if let Some(names) = with_old_names(old, planned)? {
        patch["metadata"]["annotations"][SHORT_NAMES] = names.to_annotation().into();
    }

    Ok(if patch.is_null() { None } else { merged(planned, &patch) })
}

/// The short names of both states of a Service. `None` if the planned one has them all.
fn with_old_names(old: &Object, planned: &Object) -> Result<Option<ShortNames>, CliError> {
    let Some((old_names, planned_names)) = short_names(old)?.zip(short_names(planned)?) else { return Ok(None) };

    let mut names = planned_names.clone();
    for (clients, old_names) in old_names.0 {
        names.0.entry(clients).or_default().extend(old_names);
    }

    Ok((names != planned_names).then_some(names))
}

fn short_names(service: &Object) -> Result<Option<ShortNames>, CliError> {
    annotations::read(service)
}

/// The port of an Ingress's backend has the container port's number, so both change together.
fn predecessor_of<'a>(port: &ServicePort, old_ports: &'a [ServicePort], is_backend: bool) -> Option<&'a ServicePort> {
    let same = old_ports.iter().find(|old| is_same_port(old, port));
    if is_backend { same.or(old_ports.first()) } else { same }
}

fn is_same_port(old: &ServicePort, new: &ServicePort) -> bool {
    old.port == new.port && old.protocol == new.protocol
}

fn changed_target(old: &ServicePort, planned: &ServicePort, pods: &PodVersions) -> Option<ChangedTarget> {
    let protocol = planned.protocol.clone();
    let old = number_in(&pods.old, old.target_port.as_ref()?)?;
    let new = number_in(&pods.new, planned.target_port.as_ref()?)?;
    if old == new {
        return None;
    }

    let interim = match name_in(&pods.new, new) {
        Some(name) if protocol == Protocol::TCP && name_in(&pods.old, old) == Some(name) => {
            IntOrString::String(name.to_owned())
        }
        _ => IntOrString::Int(old),
    };
    Some(ChangedTarget { protocol, old, new, interim })
}

/// `None` if a service's own planned NetworkPolicy suits the old pods.
fn interim_policy(planned: &Object, stored: &[Object], old_pod: &Pod, targets: &[ChangedTarget]) -> Option<Object> {
    let planned_spec = NetworkPolicy::of(planned).spec;
    let old_rules = find_by_kind_and_name(stored, planned).map(|old| NetworkPolicy::of(old).spec.ingress);
    let mut patch = Value::Null;

    let mut ingress = planned_spec.ingress.clone();
    for rule in &mut ingress {
        for target in targets {
            // Clients that could not reach the old port must not gain it.
            let mut same_clients = old_rules.iter().flatten().filter(|old| old.from == rule.from);
            let was_open = same_clients.any(|old| admits(old, old_pod, &target.protocol, target.old));

            let interim = NetworkPolicyPort {
                protocol: Some(target.protocol.to_string()),
                port: Some(target.interim.clone()),
                ..NetworkPolicyPort::default()
            };

            if was_open && admits(rule, old_pod, &target.protocol, target.new) && !rule.ports.contains(&interim) {
                rule.ports.push(interim);
            }
        }
    }
    if ingress != planned_spec.ingress {
        patch["spec"]["ingress"] = json!(ingress);
    }

    if planned_spec.policy_types.contains(&NetworkPolicyType::Egress)
        && let Some(rule) = rule_for_old_networks(stored, old_pod, &planned_spec.egress)
    {
        patch["spec"]["egress"] = json!([planned_spec.egress, vec![rule]].concat());
    }

    if patch.is_null() { None } else { merged(planned, &patch) }
}

fn admits(rule: &NetworkPolicyIngressRule, pod: &Pod, protocol: &Protocol, number: i64) -> bool {
    let same_protocol = rule.ports.iter().filter(|port| port.protocol.as_deref() == Some(protocol.as_str()));
    same_protocol.filter_map(|port| port.port.as_ref()).any(|port| number_in(pod, port) == Some(number))
}

/// Lets the old pods call the members of the networks that the service leaves. The new pods gain nothing by it, because
/// the policies of those networks admit only members.
fn rule_for_old_networks(
    stored: &[Object],
    old_pod: &Pod,
    planned: &[NetworkPolicyEgressRule],
) -> Option<NetworkPolicyEgressRule> {
    let shared = stored.iter().filter(|object| service_of(object.meta()).is_none());
    let mut peers = Vec::new();

    for policy in shared.filter(|object| object.kind_of() == Some(Kind::NetworkPolicy)) {
        let spec = NetworkPolicy::of(policy).spec;
        if spec.pod_selector.match_labels.iter().all(|(key, value)| old_pod.meta().labels.get(key) == Some(value)) {
            peers.extend(spec.ingress.into_iter().flat_map(|rule| rule.from));
        }
    }
    peers.retain(|peer| !planned.iter().any(|rule| rule.to.contains(peer)));

    // A rule without peers would allow everything.
    (!peers.is_empty()).then(|| NetworkPolicyEgressRule { to: peers, ..NetworkPolicyEgressRule::default() })
}

/// The object after a merge patch. Unlike a round trip through its Rust type, this adds no default values.
fn merged(object: &Object, patch: &Value) -> Option<Object> {
    let mut json = objects::json(object);
    json_patch::merge(&mut json, patch);
    Object::from_json(object.kind_of()?, json).ok()
}
