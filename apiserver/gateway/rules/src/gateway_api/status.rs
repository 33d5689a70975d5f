//! The conditions of the Gateway API, and their stored form. A write keeps what other controllers have written. A
//! *shared* Gateway serves on the nodes' ports 80 and 443 alongside the Ingresses.

use std::net::IpAddr;

use minipod_routing::{
    CONTROLLER,
    gateway_api::{ApiKind, GROUP},
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json};

use super::{
    ApiObject, Gateway, GatewayApiOutcome,
    listeners::Listener,
    objects::{Address, GroupKind, ParentRef},
};
use crate::note::{Note, Stage};

/// The types of conditions. Each is also the reason of a condition that is true.
pub const ACCEPTED: &str = "Accepted";
/// See [`ACCEPTED`].
pub const PROGRAMMED: &str = "Programmed";
pub(super) const RESOLVED_REFS: &str = "ResolvedRefs";
pub(super) const PARTIALLY_INVALID: &str = "PartiallyInvalid";
const CONFLICTED: &str = "Conflicted";
/// Only a route of a shared Gateway has this condition, and only while it is denied a host on the nodes' ports.
pub(super) const HAS_HOSTS: &str = "minipod.dev/HasHosts";
/// Only a shared Gateway has this condition, and only while its Service has source ranges, which it ignores.
const LIMITS_CLIENTS: &str = "minipod.dev/LimitsClients";
const OWN_TYPES: [&str; 7] =
    [ACCEPTED, PROGRAMMED, RESOLVED_REFS, PARTIALLY_INVALID, CONFLICTED, HAS_HOSTS, LIMITS_CLIENTS];
pub(super) const UNSUPPORTED_VALUE: &str = "UnsupportedValue";
/// The maximum number of addresses in the status of a Gateway.
const ADDRESSES: usize = 16;
/// The maximum number of messages in one condition.
const MESSAGES: usize = 10;

/// The supported Gateway API features, in the order that the specification requires.
const FEATURES: &[&str] = &[
    "GRPCRoute",
    "GRPCRouteNamedRouteRule",
    "Gateway",
    "GatewayAddressEmpty",
    "GatewayHTTPListenerIsolation",
    "GatewayHTTPSListenerDetectMisdirectedRequests",
    "GatewayInfrastructurePropagation",
    "GatewayPort8080",
    "HTTPRoute",
    "HTTPRoute303RedirectStatusCode",
    "HTTPRoute307RedirectStatusCode",
    "HTTPRoute308RedirectStatusCode",
    "HTTPRouteBackendProtocolH2C",
    "HTTPRouteBackendProtocolWebSocket",
    "HTTPRouteBackendRequestHeaderModification",
    "HTTPRouteBackendTimeout",
    "HTTPRouteCORS",
    "HTTPRouteDestinationPortMatching",
    "HTTPRouteHostRewrite",
    "HTTPRouteMethodMatching",
    "HTTPRouteNamedRouteRule",
    "HTTPRouteParentRefPort",
    "HTTPRoutePathRedirect",
    "HTTPRoutePathRewrite",
    "HTTPRoutePortRedirect",
    "HTTPRouteQueryParamMatching",
    "HTTPRouteRequestTimeout",
    "HTTPRouteResponseHeaderModification",
    "HTTPRouteSchemeRedirect",
    "ReferenceGrant",
    "TLSRoute",
    "TLSRouteModeMixed",
    "TLSRouteModeTerminate",
];

/// Why a condition is false.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConditionFailure {
    /// One of the Gateway API's reasons.
    pub reason: &'static str,
    /// What is wrong, and how to fix it.
    pub message: String,
}

impl ConditionFailure {
    pub(super) fn new(reason: &'static str, message: String) -> ConditionFailure {
        ConditionFailure { reason, message }
    }

    /// Combines several failures into one, with the first reason and the first few messages.
    pub(super) fn joined(all: &[ConditionFailure]) -> Option<ConditionFailure> {
        let mut messages: Vec<&str> = Vec::new();
        for problem in all {
            if messages.len() < MESSAGES && !messages.contains(&problem.message.as_str()) {
                messages.push(&problem.message);
            }
        }
        Some(ConditionFailure::new(all.first()?.reason, messages.join("; ")))
    }

    pub(super) fn pending(message: &str) -> ConditionFailure {
        ConditionFailure::new("Pending", message.to_owned())
    }

    pub(super) fn note(&self, stage: Stage, subject: &str) -> Note {
        Note::fatal(stage, self.reason, format!("{subject}{}", self.message))
    }
}

#[derive(Debug, Clone)]
pub(super) struct Condition {
    pub r#type: &'static str,
    pub is_true: bool,
    pub reason: &'static str,
    pub message: String,
}

impl Condition {
    /// A condition that is true unless it has a problem.
    pub fn of(r#type: &'static str, problem: Option<ConditionFailure>) -> Condition {
        let is_true = problem.is_none();
        let ConditionFailure { reason, message } = problem.unwrap_or(ConditionFailure::new(r#type, String::new()));
        Condition { r#type, is_true, reason, message }
    }

    fn problem(&self) -> Option<ConditionFailure> {
        (!self.is_true).then(|| ConditionFailure::new("Invalid", self.message.clone()))
    }
}

/// A condition in its stored form.
#[derive(Debug, Clone, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
#[expect(missing_docs, reason = "the fields are those of Kubernetes")]
pub struct StoredCondition {
    pub r#type: String,
    pub status: String,
    pub reason: String,
    pub message: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    pub last_transition_time: String,
}

/// The status of a class, a Gateway or a route.
#[derive(Debug, Clone, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct GatewayApiStatus {
    /// The conditions of a GatewayClass or a Gateway.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<StoredCondition>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    supported_features: Vec<Feature>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    addresses: Vec<Address>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    listeners: Vec<ListenerStatus>,
    #[serde(skip_serializing_if = "Option::is_none")]
    parents: Option<Vec<ParentStatus>>,
    #[serde(flatten)]
    others: Map<String, Json>,
}

#[derive(Debug, Clone, PartialEq, Deserialize, Serialize)]
struct Feature {
    name: String,
}

#[derive(Debug, Clone, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
struct ListenerStatus {
    name: String,
    supported_kinds: Vec<GroupKind>,
    attached_routes: usize,
    conditions: Vec<StoredCondition>,
}

#[derive(Debug, Clone, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
struct ParentStatus {
    parent_ref: ParentRef,
    controller_name: String,
    conditions: Vec<StoredCondition>,
}

/// The fields that each written condition gets.
#[derive(Clone, Copy)]
struct Stamp<'a> {
    generation: i64,
    now: &'a str,
}

impl Stamp<'_> {
    fn conditions(self, new: &[Condition], old: &[StoredCondition]) -> Vec<StoredCondition> {
        let stored = |condition: &Condition| {
            let status = if condition.is_true { "True" } else { "False" };
            let same = old.iter().find(|old| old.r#type == condition.r#type && old.status == status);
            StoredCondition {
                r#type: condition.r#type.to_owned(),
                status: status.to_owned(),
                reason: condition.reason.to_owned(),
                message: condition.message.clone(),
                observed_generation: Some(self.generation),
                last_transition_time: same.map_or(self.now, |same| &same.last_transition_time).to_owned(),
            }
        };
        let foreign = old.iter().filter(|old| !OWN_TYPES.contains(&old.r#type.as_str())).cloned();
        new.iter().map(stored).chain(foreign).collect()
    }
}

impl GatewayApiStatus {
    /// Whether a third-party controller has accepted a route.
    #[must_use]
    pub fn has_foreign_parent(&self) -> bool {
        self.parents.iter().flatten().any(|parent| parent.controller_name != CONTROLLER)
    }

    /// The addresses of a Gateway.
    pub fn addresses(&self) -> impl Iterator<Item = &str> {
        self.addresses.iter().map(|address| address.value.as_str())
    }

    /// The status that a class or a route should have. `now` is the time as RFC 3339.
    #[must_use]
    pub fn next(&self, object: &ApiObject, outcome: &GatewayApiOutcome, now: &str) -> GatewayApiStatus {
        let stamp = Stamp { generation: object.generation, now };
        let mut next = self.clone();
        if let Some(accepted) = outcome.classes.get(&object.source.name).filter(|_| object.controller().is_some()) {
            next.conditions = stamp.conditions(std::slice::from_ref(accepted), &self.conditions);
            next.supported_features = FEATURES.iter().map(|name| Feature { name: (*name).to_owned() }).collect();
        }

        let new = outcome.routes.get(&object.source).map_or(&[][..], Vec::as_slice);
        if ApiKind::ROUTES.contains(&object.source.kind) && (self.parents.is_some() || !new.is_empty()) {
            // The entries keep their positions, because another controller would see reordering as a change.
            let parents = next.parents.get_or_insert_default();
            parents.retain(|old| old.controller_name != CONTROLLER || new.iter().any(|(it, _)| *it == old.parent_ref));
            for (parent, conditions) in new {
                match parents.iter_mut().find(|old| old.controller_name == CONTROLLER && old.parent_ref == *parent) {
                    Some(old) => old.conditions = stamp.conditions(conditions, &old.conditions),
                    None => parents.push(ParentStatus {
                        parent_ref: parent.clone(),
                        controller_name: CONTROLLER.to_owned(),
                        conditions: stamp.conditions(conditions, &[]),
                    }),
                }
            }
        }

        next
    }

    /// The status that a Gateway should have. `addresses` are those of its [plan](Gateway::plan).
    #[must_use]
    pub fn next_of_gateway(
        &self,
        object: &ApiObject,
        gateway: &Gateway,
        addresses: Result<Vec<String>, ConditionFailure>,
        now: &str,
    ) -> GatewayApiStatus {
        let stamp = Stamp { generation: object.generation, now };
        let problem = gateway.accepted.problem().or(addresses.as_ref().err().cloned());
        let of_listener = |listener: &Listener| {
            let old = self.listeners.iter().find(|old| old.name == listener.name);
            let kind = |kind: &ApiKind| GroupKind { group: GROUP.to_owned(), kind: kind.name().to_owned() };
            let conditions = listener_conditions(listener, problem.as_ref());
            ListenerStatus {
                name: listener.name.clone(),
                supported_kinds: listener.kinds.iter().map(kind).collect(),
                attached_routes: listener.attached_routes,
                conditions: stamp.conditions(&conditions, old.map_or(&[][..], |old| &old.conditions)),
            }
        };
        let listeners = gateway.listeners.iter().map(of_listener).collect();
        let is_idle = gateway.listeners.iter().all(|listener| defect(listener).is_some());
        let problem = problem.or(is_idle.then(|| ConditionFailure::new("Invalid", "no listener works".to_owned())));
        let mut conditions = vec![gateway.accepted.clone(), Condition::of(PROGRAMMED, problem)];
        conditions.extend(gateway.ignored_ranges.clone().map(|problem| Condition::of(LIMITS_CLIENTS, Some(problem))));

        let address = |value: String| {
            let kind = if value.parse::<IpAddr>().is_ok() { "IPAddress" } else { "Hostname" };
            Address { r#type: kind.to_owned(), value }
        };

        // A DNS record must not disappear while a Service update is in flight, or because of a mistake in the spec.
        let addresses = match addresses {
            _ if !gateway.accepted.is_true => self.addresses.clone(),
            Err(problem) if problem.reason == "Pending" => self.addresses.clone(),
            addresses => addresses.unwrap_or_default().into_iter().take(ADDRESSES).map(address).collect(),
        };
        GatewayApiStatus {
            conditions: stamp.conditions(&conditions, &self.conditions),
            addresses,
            listeners,
            ..self.clone()
        }
    }

    /// The status of a Gateway that minipod used to serve, and whose class is gone or invalid.
    #[must_use]
    pub fn without_class(&self, object: &ApiObject, now: &str) -> GatewayApiStatus {
        let message =
            format!("the GatewayClass {} does not exist, or is not accepted", object.class().unwrap_or_default());
        let conditions =
            [ACCEPTED, PROGRAMMED].map(|name| Condition::of(name, Some(ConditionFailure::pending(&message))));
        let conditions = Stamp { generation: object.generation, now }.conditions(&conditions, &self.conditions);
        GatewayApiStatus { conditions, ..GatewayApiStatus::default() }
    }
}

/// Why a listener serves no client.
fn defect(listener: &Listener) -> Option<&ConditionFailure> {
    listener.refusal.as_ref().or(listener.unresolved.as_ref().filter(|_| listener.lacks_certificate))
}

fn listener_conditions(listener: &Listener, of_gateway: Option<&ConditionFailure>) -> [Condition; 4] {
    let invalid = defect(listener).map(|problem| ConditionFailure::new("Invalid", problem.message.clone()));
    let waiting = of_gateway.map(|problem| ConditionFailure::pending(&problem.message));
    let conflict = listener.conflict.clone().unwrap_or(ConditionFailure::new("NoConflicts", String::new()));
    [
        Condition::of(ACCEPTED, listener.refusal.clone()),
        Condition::of(PROGRAMMED, invalid.or(waiting)),
        Condition::of(RESOLVED_REFS, listener.unresolved.clone()),
        Condition { is_true: listener.conflict.is_some(), ..Condition::of(CONFLICTED, Some(conflict)) },
    ]
}
