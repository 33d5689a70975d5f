//! Kubernetes' validation rules for the kinds that are stored as JSON, one file for each family of kinds. The rules
//! assume that schema validation has passed: an object has its defaults, the right types and its required fields.

mod autoscaler;
mod cluster;
mod endpoints;
mod field;
mod flow_control;
pub(crate) mod formats;
mod ingress;
mod job;
mod limits;
mod network_policy;
mod service;
mod status;
#[cfg(test)]
mod tests;
mod workload;

use minipod_proto::{Kind, problem::Problem};
use serde_json::Value as Json;

use self::field::collect;
use crate::Message;

/// Validates an object, except for its status. `old` is the stored object, or null.
pub(crate) fn of_spec(kind: Kind, old: &Json, new: &Json) -> Vec<Problem> {
    let Some(message) = Message::of(kind) else { return Vec::new() };
    collect(message, new, |object| {
        workload::pods(kind, object);
        match kind {
            Kind::Deployment => workload::deployment(&object.get("spec")),
            Kind::ReplicaSet | Kind::ReplicationController => workload::replicated(kind, &object.get("spec")),
            Kind::StatefulSet => workload::stateful_set(object),
            Kind::DaemonSet => workload::daemon_set(&object.get("spec")),
            Kind::ControllerRevision => workload::revision(object),
            Kind::PodTemplate => workload::pod_template(&object.get("template")),
            Kind::Job => job::job(object),
            Kind::CronJob => job::cron_job(object),
            Kind::HorizontalPodAutoscaler => autoscaler::autoscaler(&object.get("spec")),
            Kind::Service => service::service(old, object),
            Kind::Endpoints => endpoints::endpoints(object),
            Kind::EndpointSlice => endpoints::slice(object),
            Kind::Ingress => ingress::ingress(old, object),
            Kind::IngressClass => ingress::class(&object.get("spec")),
            Kind::NetworkPolicy => network_policy::policy(&object.get("spec")),
            Kind::ResourceQuota => limits::quota(old, &object.get("spec")),
            Kind::LimitRange => limits::limit_range(&object.get("spec")),
            Kind::FlowSchema => flow_control::schema(&object.get("spec")),
            Kind::PriorityLevelConfiguration => flow_control::level(&object.get("spec")),
            Kind::APIService => cluster::api_service(object),
            Kind::CertificateSigningRequest => cluster::certificate_request(&object.get("spec")),
            Kind::IPAddress => cluster::ip_address(object),
            Kind::Lease => cluster::lease(&object.get("spec")),
            Kind::RuntimeClass => cluster::runtime_class(object),
            Kind::ServiceCIDR => cluster::service_range(old, &object.get("spec.cidrs")),
            _ => {}
        }
    })
}

/// The subset of [`of_spec`] that ensures that a workload can create pods and selects only its own.
pub(crate) fn of_pods(kind: Kind, new: &Json) -> Vec<Problem> {
    Message::of(kind).map(|message| collect(message, new, |object| workload::pods(kind, object))).unwrap_or_default()
}

/// Validates an object's status. `old` is the stored object.
pub(crate) fn of_status(kind: Kind, old: &Json, new: &Json) -> Vec<Problem> {
    let Some(message) = Message::of(kind) else { return Vec::new() };
    collect(message, new, |object| match kind {
        Kind::Deployment | Kind::ReplicaSet | Kind::ReplicationController | Kind::StatefulSet => {
            status::replicas(old, &object.get("status"));
        }
        Kind::DaemonSet | Kind::HorizontalPodAutoscaler => status::counters(old, &object.get("status")),
        Kind::Job => status::job(old, object),
        Kind::Service => status::service(object),
        Kind::Ingress => status::balancer_addresses(&object.get("status.loadBalancer.ingress")),
        Kind::ResourceQuota => {
            limits::quota_amounts(&object.get("status.hard"));
            limits::quota_amounts(&object.get("status.used"));
        }
        Kind::CertificateSigningRequest => status::certificate_request(old, &object.get("status")),
        _ => {}
    })
}
