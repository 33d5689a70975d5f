//! The fields, labels and annotations by which a Service limits or steers its traffic.

use minipod_proto::{cidr, v1::ObjectMeta};

use crate::{ParsedContent, Service, ServiceSpec, ServiceType, SessionAffinity, TrafficPolicy};

/// The spec field with the port on which nodes report to a load balancer whether they run a pod of the Service.
pub const HEALTH_PORT: &str = "healthCheckNodePort";
/// The older form of `loadBalancerSourceRanges`: a comma-separated list. The field takes precedence.
pub const SOURCE_RANGES: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";
/// The label on a headless Service's EndpointSlices and Endpoints.
pub const HEADLESS: &str = "service.kubernetes.io/headless";
/// The node label for the zone.
pub const ZONE: &str = "topology.kubernetes.io/zone";
/// The default and maximum value of `sessionAffinityConfig.clientIP.timeoutSeconds`.
const DEFAULT_AFFINITY_S: u32 = 10_800;
const LONGEST_AFFINITY_S: u32 = 86_400;
/// kube-proxy creates no rules for a Service with one of these labels.
const OTHER_PROXY_LABELS: [&str; 2] = ["service.kubernetes.io/service-proxy-name", HEADLESS];
/// With the value `Auto`, Kubernetes divides the endpoints among the zones by their CPUs. minipod does not.
const TOPOLOGY_ANNOTATIONS: [&str; 2] =
    ["service.kubernetes.io/topology-mode", "service.kubernetes.io/topology-aware-hints"];

/// The timeout of a Service's session affinity, if it is valid and not the default.
#[must_use]
pub fn own_affinity_s(spec: &ServiceSpec) -> Option<u32> {
    let seconds = u32::try_from(spec.session_affinity_config().client_ip().timeout_seconds()).ok()?;
    let is_own = seconds != DEFAULT_AFFINITY_S && (1..=LONGEST_AFFINITY_S).contains(&seconds);
    (is_own && spec.session_affinity == SessionAffinity::ClientIP).then_some(seconds)
}

/// Whether a Service with this spec gets a `healthCheckNodePort`.
#[must_use]
pub fn needs_health_port(spec: &ServiceSpec) -> bool {
    spec.r#type == ServiceType::LoadBalancer && spec.external_traffic_policy == TrafficPolicy::Local
}

/// The label that delegates a Service to another proxy.
#[must_use]
pub fn other_proxy(service: &ObjectMeta) -> Option<&'static str> {
    OTHER_PROXY_LABELS.into_iter().find(|label| service.labels.contains_key(*label))
}

/// Whether nodes skip this EndpointSlice when they proxy its Service.
#[must_use]
pub fn is_slice_unproxied(slice: &ObjectMeta) -> bool {
    slice.labels.contains_key(HEADLESS)
}

/// The entries of the annotation [`SOURCE_RANGES`], including invalid ones.
#[must_use]
pub fn annotated_ranges(service: &ObjectMeta) -> Vec<&str> {
    let list = service.annotations.get(SOURCE_RANGES).filter(|list| !list.trim().is_empty());
    list.into_iter().flat_map(|list| list.split(',')).map(str::trim).collect()
}

/// The client ranges that a LoadBalancer accepts, including invalid ones. `None`: it accepts all clients.
#[must_use]
pub fn source_ranges<'a>(service: &'a ObjectMeta, content: &'a ParsedContent<Service>) -> Option<Vec<&'a str>> {
    let spec = &content.value.spec;
    let ranges = match spec.load_balancer_source_ranges.as_slice() {
        // A field that is not a list counts as one invalid range.
        [] if content.type_errors.iter().any(|type_error| type_error.is_within("spec.loadBalancerSourceRanges")) => {
            vec![""]
        }
        [] => annotated_ranges(service),
        listed => listed.iter().map(|range| range.trim()).collect(),
    };
    (spec.r#type == ServiceType::LoadBalancer && !ranges.is_empty() && !ranges.contains(&"0.0.0.0/0")).then_some(ranges)
}

/// Whether a string is a range of IPv4 or IPv6 addresses, such as `192.0.2.0/24`.
#[must_use]
pub fn is_range(text: &str) -> bool {
    cidr::parse(text).is_some() && !text.contains('+')
}

/// Warnings for the client about Service settings that may not work as expected.
#[must_use]
pub fn warnings(service: &ObjectMeta, content: &ParsedContent<Service>) -> Vec<String> {
    let spec = &content.value.spec;
    let mut warnings = Vec::new();
    for key in TOPOLOGY_ANNOTATIONS {
        if service.annotations.get(key).is_some_and(|mode| mode.eq_ignore_ascii_case("auto")) {
            warnings.push(format!("the annotation {key} has no effect: use spec.trafficDistribution: PreferSameZone"));
        }
    }

    let Some(ranges) = source_ranges(service, content).filter(|_| spec.load_balancer_class.is_none()) else {
        return warnings;
    };
    if let Some(wrong) = ranges.iter().find(|range| !is_range(range)) {
        warnings.push(format!("the source range \"{wrong:.50}\" allows no client: want one such as 192.0.2.0/24"));
    } else if ranges.iter().all(|range| range.contains(':')) {
        warnings.push("the source ranges allow no client, because this cluster has only IPv4".to_owned());
    }

    warnings
}
