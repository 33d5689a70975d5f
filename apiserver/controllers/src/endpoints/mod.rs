//! The EndpointSlice controller: lists the addresses behind a Service in EndpointSlices, from which the nodes get their
//! routes. Also writes the status of a Service (`status.rs`), and marks the planned gaps between its pods (`gaps`).
//!
//! The addresses come from the pods that the Service selects. They also go into an Endpoints object, for older clients.
//! A Service without a selector takes its addresses from an Endpoints object that the user writes.

mod gaps;
mod hints;
mod slices;
mod status;
mod subsets;
#[cfg(test)]
mod tests;
pub(crate) mod triggers;
mod unpublished;

use std::collections::BTreeMap;

use minipod_api_types::{Endpoint, EndpointConditions, EndpointPort, Service, ServiceType};
use minipod_decisions::target_ports;
use minipod_proto::{
    Kind, Resource,
    container_exits::has_exited,
    sleep_ignore::ServiceSleep,
    v1::{ObjectReference, Pod},
};
use serde_json::json;

use self::slices::SliceAnnotations;
use crate::{
    ControllerPlan, PlanContext,
    owner::StoredDocument,
    pods,
    sleep::{self, ScaleToZeroWorkload, ignored},
    workload::ReconciledObject,
};

type StoredService = ReconciledObject<Service>;

/// The endpoints that have the same ports.
struct Group {
    ports: Vec<EndpointPort>,
    endpoints: Vec<Endpoint>,
}

/// The key is the list of ports as JSON text. It decides the order of the subsets in an Endpoints object.
type Groups = BTreeMap<String, Group>;

fn group_for(groups: &mut Groups, ports: Vec<EndpointPort>) -> &mut Group {
    let key: Vec<_> = ports.iter().map(|port| (&port.name, port.port, &port.protocol, &port.app_protocol)).collect();
    groups.entry(json!(key).to_string()).or_insert(Group { ports, endpoints: Vec::new() })
}

pub(crate) fn plan(key: &str, context: &PlanContext) -> ControllerPlan {
    let mut plan = ControllerPlan::default();
    let stored = context.view.get(Kind::Endpoints, key).and_then(StoredDocument::of);
    let Some(service) = context.view.get(Kind::Service, key) else {
        if let Some(stored) = &stored {
            slices::delete(stored, context, &mut plan);
            if subsets::is_ours(stored) {
                plan.delete(&stored.object);
            }
        }
        return plan;
    };

    let service = StoredDocument::of(service).filter(|service| !service.is_terminating());
    let service =
        service.and_then(|stored| StoredService::read_leniently(stored, "the field counts as empty", &mut plan));
    let Some(service) = service else { return plan };
    status::write(&service, context, &mut plan);

    let has_endpoints = service.spec().r#type != ServiceType::ExternalName;
    match service.typed.parsed().pod_selector() {
        Some(selector) => {
            let mut groups = Groups::new();
            let sleep_enabled = sleep::workloads_of(&service.typed, context.view);
            let ignored = ignored::common_to(&sleep_enabled, &service.typed, context.view);
            let stopping = ScaleToZeroWorkload::among(sleep_enabled);
            let selected = context.view.select(Kind::Pod, &service.meta().namespace, &selector);

            // Services are IPv4-only. A host-network pod on an IPv6-only node has no IPv4 address.
            let has_address = |pod: &Pod| !pod.status().pod_ip.is_empty() && !pod.status().pod_ip.contains(':');
            let has_ended = |pod: &Pod| pod.is_terminal() || has_exited(pod);
            for (_, pod) in pods::pods(&selected).filter(|(_, pod)| !has_ended(pod) && has_address(pod)) {
                let ports = ports_of(&service, pod, context, &mut plan);
                let endpoint = hints::add(endpoint(&service, pod, &stopping), &service, context.view);
                group_for(&mut groups, ports).endpoints.push(endpoint);
            }

            subsets::write(&service, stored.as_ref(), &groups, &mut plan);
            let wake_timeout_s = stopping.iter().map(|workload| workload.settings.wake_timeout_s).max();
            let is_asleep =
                || ignored::is_asleep(&stopping, &selected) && !sleep::denies_gateways(&service.typed, context.view);
            let ignored = ignored.map(|sleep| ServiceSleep { is_asleep: is_asleep(), ..sleep });

            // Connections to a workload that scales to zero wait in any case.
            let is_served = groups.values().flat_map(|group| &group.endpoints).any(Endpoint::is_ready);
            let may_have_gap = !is_served && wake_timeout_s.is_none();
            let mut gap = gaps::of_trial(&service, &selected, context, &mut plan);
            if gap.is_none() && may_have_gap {
                gap = gaps::next(&service, &selected, context, &mut plan);
            }

            let annotations = SliceAnnotations { wake_timeout_s, ignored, gap };
            slices::write(&service, &service, groups, &annotations, context, &mut plan);
            if let Some(stored) = &stored {
                slices::delete(stored, context, &mut plan);
            }
        }
        None => {
            slices::delete(&service, context, &mut plan);
            let Some(stored) = stored.filter(|stored| !stored.is_terminating()) else { return plan };
            match subsets::read(&stored).filter(|_| has_endpoints) {
                Some(groups) => {
                    slices::write(&service, &stored, groups, &SliceAnnotations::default(), context, &mut plan)
                }
                None => slices::delete(&stored, context, &mut plan),
            }
        }
    }

    plan
}

/// The ports at which a Service reaches a pod.
fn ports_of(service: &StoredService, pod: &Pod, context: &PlanContext, plan: &mut ControllerPlan) -> Vec<EndpointPort> {
    let targets = service.spec().ports.iter().map(|port| target_ports::of_pod(service.meta(), port, pod, context.view));
    targets.filter_map(|target| plan.require(target).flatten()).collect()
}

fn endpoint(service: &StoredService, pod: &Pod, stopping: &[ScaleToZeroWorkload]) -> Endpoint {
    let serving = pods::is_ready(pod) && !stopping.iter().any(|workload| workload.withdraws(pod));
    let terminating = pod.is_terminating();
    let ready = service.spec().publish_not_ready_addresses || (serving && !terminating);
    let has_hostname = !pod.spec().hostname.is_empty() && pod.spec().subdomain == service.name();
    Endpoint {
        addresses: vec![pod.status().pod_ip.clone()],
        conditions: Some(EndpointConditions {
            ready: Some(ready),
            serving: Some(serving),
            terminating: Some(terminating),
            ..Default::default()
        }),
        hostname: has_hostname.then(|| pod.spec().hostname.clone()),
        node_name: pod.node_name().map(str::to_owned),
        target_ref: Some(ObjectReference {
            kind: Kind::Pod.name().to_owned(),
            namespace: pod.namespace().to_owned(),
            name: pod.name().to_owned(),
            uid: pod.uid().to_owned(),
            ..ObjectReference::default()
        }),
        ..Endpoint::default()
    }
}
