//! Converts a Service into the form that nodes need: addresses and ports instead of selectors and names.

use std::{collections::BTreeMap, mem::take};

use minipod_api_types::{
    AddressType, ClusterView, Endpoint, EndpointHints, EndpointSlice, IntOrString, IpMode, Protocol, Service,
    ServicePort, ServiceSpec, ServiceType, SessionAffinity, SharedObject, TrafficPolicy, service_traffic,
};
use minipod_decisions::exposure::{self, ExposedAt, Exposure};
use minipod_proto::{
    Kind,
    annotation_record::AnnotationRecord,
    network_names::{ALL_PORTS, ALSO_AT_LOOPBACK, PROJECT_LABEL},
    planned_gaps::PlannedGap,
    publishing,
    selector::LabelSelector,
    sleep,
    v1::{
        ServiceRoute,
        service_route::{self, Gap, LimitedBalancer, Preference, RestrictedPorts},
    },
};

use crate::short_names;

/// The label of an EndpointSlice that names its Service.
pub const SERVICE_NAME: &str = "kubernetes.io/service-name";

type HintedEndpoint = (service_route::Endpoint, EndpointHints);

fn number(value: i64) -> u32 {
    u32::try_from(value).unwrap_or(0)
}

/// The key of the Service that an EndpointSlice belongs to.
#[must_use]
pub fn service_of(slice: &minipod_proto::v1::Object) -> Option<String> {
    Some(format!("{}/{}", slice.meta().namespace, slice.meta().labels.get(SERVICE_NAME)?))
}

/// The EndpointSlices of the Service with this key.
#[must_use]
pub fn slices_of(key: &str, view: &dyn ClusterView) -> Vec<SharedObject> {
    let (namespace, name) = key.split_once('/').unwrap_or_default();
    let selector = LabelSelector::default().and(SERVICE_NAME, name, false);
    selector.map(|selector| view.select(Kind::EndpointSlice, namespace, &selector)).unwrap_or_default()
}

/// The Service with this key and the endpoints of its `slices`; `None` if it does not exist.
#[must_use]
pub fn route(key: &str, slices: &[SharedObject], view: &dyn ClusterView) -> Option<ServiceRoute> {
    let service = view.get_typed::<Service>(key)?;
    let spec = &service.spec;
    let wake_timeout_s = slices.iter().filter_map(|slice| sleep::wake_timeout_of(slice.meta())).max();

    // A headless Service's endpoints are used only for DNS.
    let used = slices.iter().filter(|slice| spec.is_headless() || !service_traffic::is_slice_unproxied(slice.meta()));

    // Compose publishes unready addresses only so that a starting pod finds its own name. Its last pod stays listed.
    let overrides_publishing = spec.is_headless()
        && spec.publish_not_ready_addresses
        && service.meta().labels.contains_key(PROJECT_LABEL)
        && endpoint_count(slices) > 1;

    // If connections can be held until a scaled-to-zero workload starts a new pod, terminating pods are not needed as a
    // fallback.
    let mut endpoints = endpoints(&spec.ports, used.clone(), wake_timeout_s.is_none(), overrides_publishing);

    // A workload that sleeps holds its connections until a pod is ready, and is never stopped by its user.
    let has_docker_names = short_names::has_short_names(service.meta()) && wake_timeout_s.is_none();
    let is_served = endpoints.iter().any(|(endpoint, _)| !(endpoint.is_ending && spec.is_headless()));
    if has_docker_names && !is_served {
        endpoints.extend(starting_endpoints(&spec.ports, used));
        endpoints.sort_by(|(a, _), (b, _)| a.ip.cmp(&b.ip));
    }

    let is_enabled = |key: &str| service.meta().annotations.get(key).is_some_and(|value| value == "true");
    let has_selector = service.parsed().pod_selector().is_some();
    let forwards_all_ports = is_enabled(ALL_PORTS) && has_selector && !spec.is_headless();
    let is_proxied = !spec.is_headless() && spec.r#type != ServiceType::ExternalName;
    let is_stopped = has_docker_names && endpoints.is_empty() && short_names::is_stopped(key, view);
    let mut route = ServiceRoute {
        key: key.to_owned(),
        cluster_ip: spec.cluster_ip.clone(),
        external_name: spec.external_name.clone(),
        is_sticky: spec.session_affinity == SessionAffinity::ClientIP,
        sticky_seconds: service_traffic::own_affinity_s(spec).unwrap_or(0),
        is_internal_local: spec.internal_traffic_policy == TrafficPolicy::Local,
        is_external_local: spec.external_traffic_policy == TrafficPolicy::Local,
        ports: spec.ports.iter().map(routed_port).collect(),
        by_node: preferences(&endpoints, |hints| hints.for_nodes.iter().map(|node| node.name.as_str()).collect()),
        by_zone: preferences(&endpoints, |hints| hints.for_zones.iter().map(|zone| zone.name.as_str()).collect()),
        endpoints: endpoints.into_iter().map(|(endpoint, _)| endpoint).collect(),
        wake_timeout_seconds: wake_timeout_s.unwrap_or(0),
        health_check_node_port: number(spec.health_check_node_port),
        withdraws_deleted_pods: spec.is_headless()
            && has_selector
            && (overrides_publishing || !spec.publish_not_ready_addresses),
        is_of_other_proxy: is_proxied && service_traffic::other_proxy(service.meta()).is_some(),
        forwards_all_ports,
        is_stopped,
        is_also_at_loopback: is_enabled(ALSO_AT_LOOPBACK),
        short_names: short_names::of_service(service.meta(), view),
        planned_gap: planned_gap(spec, slices),
        ..ServiceRoute::default()
    };

    let exposure = Exposure::in_cluster(service.object(), spec, view);
    let exposure = if exposure.places.is_empty() { exposure } else { exposure.with_pool(&exposure::pool(view)) };
    let balancer = balancer(&service, &exposure, exposure::is_balancer_on(view));
    let ranges = service_traffic::source_ranges(service.meta(), service.parsed());
    expose(&exposure, balancer, ranges, &mut route);
    if exposure.is_restricted() {
        restrict(&exposure, &mut route);
    }
    Some(route)
}

/// The route without anything that is reachable outside its cluster IP.
#[must_use]
pub fn unpublished(mut route: ServiceRoute) -> ServiceRoute {
    route.ports.iter_mut().for_each(|port| port.node_port = 0);

    ServiceRoute {
        external_ips: Vec::new(),
        external_ips_since_ms: Vec::new(),
        is_load_balancer: false,
        moving_address: String::new(),
        limited_balancer: None,
        restricted_ports: None,
        health_check_node_port: 0,
        is_also_at_loopback: false,
        ..route
    }
}

/// Moves the ports that all nodes would open into [`RestrictedPorts`].
fn restrict(exposure: &Exposure, route: &mut ServiceRoute) {
    let is_limited_balancer = route.limited_balancer.as_mut().is_some_and(|limited| take(&mut limited.is_on_nodes));
    let ports = RestrictedPorts {
        is_load_balancer: take(&mut route.is_load_balancer) || is_limited_balancer,
        node_ports: route.ports.iter_mut().map(|port| take(&mut port.node_port)).collect(),
        health_check_node_port: take(&mut route.health_check_node_port),
        ..RestrictedPorts::default()
    };

    let Some(publication) = &exposure.publication else { return };
    let nodes = match &publication.nodes {
        None => String::new(),
        Some(selector) if selector.is_everything() => publishing::ALL_NODES.to_owned(),
        Some(selector) => selector.to_string(),
    };
    let address = publication.address.map(|address| address.to_string()).unwrap_or_default();
    route.restricted_ports = Some(RestrictedPorts { nodes, address, ..ports });
}

/// With an unreadable record, no connection waits.
fn planned_gap(spec: &ServiceSpec, slices: &[SharedObject]) -> Option<Gap> {
    let record = slices.iter().find_map(|slice| PlannedGap::read(slice.meta()).ok()?)?;
    let mut gap = Gap {
        exempt_clients: record.exempt_clients.iter().map(ToString::to_string).collect(),
        selector: spec.selected_labels()?.clone(),
        ..Gap::default()
    };

    for port in spec.ports.iter().filter(|port| port.protocol == Protocol::TCP) {
        match &port.target_port {
            Some(IntOrString::Int(target)) => gap.target_ports.push(number(*target)),
            Some(IntOrString::String(name)) => gap.target_port_names.push(name.clone()),
            None => {}
        }
    }
    Some(gap)
}

fn endpoint_count(slices: &[SharedObject]) -> usize {
    slices.iter().filter_map(SharedObject::content::<EndpointSlice>).map(|slice| slice.endpoints.len()).sum()
}

fn routed_port(port: &ServicePort) -> service_route::Port {
    service_route::Port {
        name: port.name.clone(),
        protocol: port.protocol.to_string(),
        port: number(port.port),
        node_port: number(port.node_port),
    }
}

/// The ready IPv4 endpoints, sorted by address string. `with_ending` adds the terminating ones that still serve.
/// With `overrides_publishing`, a terminating endpoint is not ready even if its slice says so.
fn endpoints<'a>(
    ports: &[ServicePort],
    slices: impl Iterator<Item = &'a SharedObject>,
    with_ending: bool,
    overrides_publishing: bool,
) -> Vec<HintedEndpoint> {
    let mut endpoints = Vec::new();
    for slice in slices.filter_map(SharedObject::content::<EndpointSlice>) {
        if slice.address_type != AddressType::IPv4 {
            continue;
        }

        let targets = target_ports(ports, slice);
        for endpoint in &slice.endpoints {
            let is_last_resort = endpoint.conditions().serving() && endpoint.is_terminating();
            let is_ready = endpoint.is_ready() && !(overrides_publishing && endpoint.is_terminating());
            if is_ready || (is_last_resort && with_ending) {
                let routed = service_route::Endpoint { is_ending: !is_ready, ..routed_endpoint(endpoint, &targets) };
                endpoints.push((routed, endpoint.hints().clone()));
            }
        }
    }

    endpoints.sort_by(|(a, _), (b, _)| a.ip.cmp(&b.ip));
    endpoints
}

/// The IPv4 endpoints that are not terminating, whether they are ready or not.
fn starting_endpoints<'a>(
    ports: &[ServicePort],
    slices: impl Iterator<Item = &'a SharedObject>,
) -> Vec<HintedEndpoint> {
    let mut endpoints = Vec::new();
    for slice in slices.filter_map(SharedObject::content::<EndpointSlice>) {
        if slice.address_type != AddressType::IPv4 {
            continue;
        }

        let targets = target_ports(ports, slice);
        let starting = slice.endpoints.iter().filter(|endpoint| !endpoint.is_terminating());
        endpoints.extend(starting.map(|endpoint| (routed_endpoint(endpoint, &targets), EndpointHints::default())));
    }
    endpoints
}

/// The port number of a slice's endpoints for each of the Service's ports; 0: they lack that port.
fn target_ports(ports: &[ServicePort], slice: &EndpointSlice) -> Vec<u32> {
    let target = |port: &ServicePort| slice.ports.iter().find(|target| target.name == port.name);
    ports.iter().map(|port| target(port).map_or(0, |target| number(target.port()))).collect()
}

fn routed_endpoint(endpoint: &Endpoint, targets: &[u32]) -> service_route::Endpoint {
    service_route::Endpoint {
        ip: endpoint.address().to_owned(),
        is_ending: false,
        node: endpoint.node_name().to_owned(),
        hostname: endpoint.hostname().to_owned(),
        ports: targets.to_vec(),
    }
}

/// The ready endpoints for each node, or for each zone. As in Kubernetes, the hints count only if every ready endpoint
/// has one. Otherwise the endpoints without a hint would get no connections.
fn preferences(endpoints: &[HintedEndpoint], places_of: fn(&EndpointHints) -> Vec<&str>) -> Vec<Preference> {
    let mut positions: BTreeMap<&str, Vec<u32>> = BTreeMap::new();
    for (position, (_, hints)) in (0..).zip(endpoints).filter(|(_, (endpoint, _))| !endpoint.is_ending) {
        let places = places_of(hints);
        if places.is_empty() {
            return Vec::new();
        }
        for place in places {
            positions.entry(place).or_default().push(position);
        }
    }

    positions.into_iter().map(|(name, endpoints)| Preference { name: name.to_owned(), endpoints }).collect()
}

/// The addresses at which nodes serve a LoadBalancer, without its source ranges.
fn balancer(service: &Service, exposure: &Exposure, is_balancer_on: bool) -> LimitedBalancer {
    let mut balancer = LimitedBalancer::default();
    if !is_balancer_on {
        balancer.addresses = assigned_addresses(service);
    } else if let Some(address) = exposure.virtual_ip {
        balancer.moving_address = address.to_string();
        balancer.addresses.push(address.to_string());
    } else {
        balancer.is_on_nodes = exposure.places.contains(&ExposedAt::Nodes);
    }

    balancer
}

/// Adds the addresses at which nodes serve the Service besides its cluster IP, and when the Service first requested
/// them.
fn expose(exposure: &Exposure, mut balancer: LimitedBalancer, ranges: Option<Vec<&str>>, route: &mut ServiceRoute) {
    for ip in exposure.external_ips() {
        route.external_ips.push(ip.to_string());
        route.external_ips_since_ms.push(exposure.since_ms(&ip));
    }

    let has_balancer = balancer.is_on_nodes || !balancer.addresses.is_empty();
    if has_balancer || !route.external_ips.is_empty() {
        route.ports_since_ms = exposure.ports.iter().map(|port| exposure.since_ms(port)).collect();
    }
    if !has_balancer {
        return;
    }

    route.load_balancer_since_ms = exposure.since_ms(&ExposedAt::Nodes);
    if let Some(ranges) = ranges {
        let valid = ranges.into_iter().filter(|range| service_traffic::is_range(range));
        balancer.source_ranges = valid.map(str::to_owned).collect();
        route.limited_balancer = Some(balancer);
    } else {
        route.is_load_balancer = balancer.is_on_nodes;
        route.moving_address = balancer.moving_address;
        route.external_ips.extend(balancer.addresses);
        route.external_ips_since_ms.resize(route.external_ips.len(), route.load_balancer_since_ms);
    }
}

/// The addresses that another controller has assigned to a LoadBalancer, and whose traffic it leaves to the nodes.
fn assigned_addresses(service: &Service) -> Vec<String> {
    if service.spec.r#type != ServiceType::LoadBalancer {
        return Vec::new();
    }
    let ingress = service.status.load_balancer.ingress.iter();
    let forwarded = ingress.filter(|entry| entry.ip_mode != IpMode::Proxy && !entry.ip.is_empty());
    forwarded.map(|entry| entry.ip.clone()).collect()
}

#[cfg(test)]
mod tests {
    use minipod_decisions::fake::Objects;
    use minipod_proto::{manifest, v1::Object};

    use super::*;

    fn object(kind: Kind, yaml: &str) -> SharedObject {
        let mut json = manifest::parse_value(yaml).expect(yaml);
        json["kind"] = kind.name().into();
        Object::from_json(kind, json).expect("an object").into()
    }

    /// The route of a Service whose status has the address 203.0.113.1. The strings are YAML without braces.
    fn route_of(meta: &str, spec: &str, switch: &str, slices: &[SharedObject]) -> ServiceRoute {
        let service = format!(
            "{{metadata: {{namespace: n, name: s, {meta}}}, \
             spec: {{clusterIP: 10.43.0.9, ports: [{{port: 80}}], {spec}}}, \
             status: {{loadBalancer: {{ingress: [{{ip: 203.0.113.1}}]}}}}}}"
        );

        let system =
            format!("{{metadata: {{name: kube-system, annotations: {{minipod.dev/load-balancer: '{switch}'}}}}}}");
        let all = [(Kind::Service, service), (Kind::Namespace, system)].map(|(kind, yaml)| (kind, object(kind, &yaml)));
        let view = Objects(all.map(|(kind, object)| ((kind, object.key()), object)).into());
        route("n/s", slices, &view).expect("a route")
    }

    #[test]
    fn a_balancer_with_source_ranges_has_no_open_address() {
        let field = "loadBalancerSourceRanges: [' 192.0.2.0/24', wrong]";
        let annotation = "service.beta.kubernetes.io/load-balancer-source-ranges: '10.0.0.0/8, 10.0.0.0/+8'";

        // The annotations, the source ranges field, the load balancer setting, the unrestricted addresses, and the
        // restricted addresses with their ranges.
        for (annotations, field, switch, open, limited) in [
            ("", "", "on", "nodes", ""),
            ("", field, "on", "", "nodes for 192.0.2.0/24"),
            (annotation, "", "on", "", "nodes for 10.0.0.0/8"),
            (annotation, field, "on", "", "nodes for 192.0.2.0/24"),
            (annotation, "loadBalancerSourceRanges: [0.0.0.0/0]", "on", "nodes", ""),
            ("", "loadBalancerSourceRanges: 192.0.2.0/24", "on", "", "nodes for "),
            ("", "", "off", "203.0.113.1", ""),
            ("", field, "off", "", "203.0.113.1 for 192.0.2.0/24"),
        ] {
            let meta = format!("annotations: {{{annotations}}}");
            let route = route_of(&meta, &format!("type: LoadBalancer, {field}"), switch, &[]);
            let found = route.limited_balancer.map(|balancer| {
                let places = shown(balancer.is_on_nodes, &balancer.addresses);
                format!("{places} for {}", balancer.source_ranges.join(" "))
            });
            let found = (shown(route.is_load_balancer, &route.external_ips), found.unwrap_or_default());
            assert_eq!(found, (open.to_owned(), limited.to_owned()), "{annotations} {field} {switch}");
        }
    }

    #[test]
    fn a_restricted_service_has_no_open_port() {
        let open = "type: LoadBalancer, externalTrafficPolicy: Local, healthCheckNodePort: 31000";
        let limited = format!("{open}, loadBalancerSourceRanges: [192.0.2.0/24]");
        for spec in [open, &limited] {
            for (annotation, want) in [
                ("minipod.dev/publish-on: ' disk = ssd'", Some(("disk=ssd", ""))),
                ("minipod.dev/publish-on: '*'", Some(("*", ""))),
                ("minipod.dev/publish-at: 127.0.0.1", Some(("", "127.0.0.1"))),
                ("minipod.dev/publish-at: localhost", None),
            ] {
                let route = route_of(&format!("annotations: {{{annotation}}}"), spec, "on", &[]);
                assert!(!route.is_load_balancer && route.health_check_node_port == 0, "{annotation}");
                assert!(route.limited_balancer.is_none_or(|balancer| !balancer.is_on_nodes), "{annotation}");

                let want = want.map(|(nodes, address)| RestrictedPorts {
                    nodes: nodes.into(),
                    address: address.into(),
                    is_load_balancer: true,
                    node_ports: vec![0],
                    health_check_node_port: 31_000,
                });
                assert_eq!(route.restricted_ports, want, "{annotation}");
            }
        }
    }

    fn shown(is_on_nodes: bool, addresses: &[String]) -> String {
        addresses.concat() + if is_on_nodes { "nodes" } else { "" }
    }

    #[test]
    fn only_a_service_with_a_cluster_ip_can_belong_to_another_proxy() {
        for label in ["service-proxy-name", "headless"] {
            for (spec, want) in
                [("clusterIP: 10.43.0.9", true), ("clusterIP: None", false), ("type: ExternalName", false)]
            {
                let meta = format!("namespace: n, name: s, labels: {{service.kubernetes.io/{label}: ''}}");
                let service = object(Kind::Service, &format!("{{metadata: {{{meta}}}, spec: {{{spec}}}}}"));
                let view = Objects([((Kind::Service, service.key()), service)].into());

                assert_eq!(route("n/s", &[], &view).expect("a route").is_of_other_proxy, want, "{label} {spec}");
            }
        }
    }

    #[test]
    fn a_slice_with_the_headless_label_serves_only_a_headless_service() {
        let label = "service.kubernetes.io/headless: ''";
        for (ip, labels, want) in [("10.43.0.9", label, 0), ("10.43.0.9", "", 1), ("None", label, 1)] {
            let service =
                object(Kind::Service, &format!("{{metadata: {{namespace: n, name: s}}, spec: {{clusterIP: {ip}}}}}"));
            let view = Objects([((Kind::Service, service.key()), service)].into());
            let meta = format!("name: s, labels: {{{labels}}}");
            let slice = format!("{{metadata: {{{meta}}}, addressType: IPv4, endpoints: [{{addresses: [10.42.0.9]}}]}}");
            let found = route("n/s", &[object(Kind::EndpointSlice, &slice)], &view).expect("a route");
            assert_eq!(found.endpoints.len(), want, "{ip} {meta}");
        }
    }

    #[test]
    fn nodes_get_only_a_timeout_of_affinity_that_a_client_has_chosen() {
        for (affinity, seconds, want) in [
            ("ClientIP", 60, (true, 60)),
            ("ClientIP", 10_800, (true, 0)),
            ("ClientIP", 86_401, (true, 0)),
            ("None", 60, (false, 0)),
        ] {
            let config = format!("sessionAffinityConfig: {{clientIP: {{timeoutSeconds: {seconds}}}}}");
            let spec = format!("sessionAffinity: {affinity}, {config}");
            let route = route_of("", &spec, "on", &[]);
            assert_eq!((route.is_sticky, route.sticky_seconds), want, "{spec}");
        }
    }

    #[test]
    fn hints_count_only_if_all_ready_endpoints_have_them() {
        let near = "hints: {forNodes: [{name: a}], forZones: [{name: east}]}";
        let ending = "conditions: {ready: false, serving: true, terminating: true}";

        // The second endpoint, whose address comes first, and the preferences.
        for (second, want) in [
            ("hints: {forNodes: [{name: b}], forZones: [{name: east}]}", "a[1] b[0] east[0, 1]"),
            ("hints: {forZones: [{name: west}, {name: north}]}", "east[1] north[0] west[0]"),
            ("", ""),
            ("conditions: {ready: false}", "a[0] east[0]"),
            (ending, "a[1] east[1]"),
            (&format!("{ending}, {near}"), "a[1] east[1]"),
        ] {
            let endpoints = format!("[{{addresses: [10.42.0.9], {near}}}, {{addresses: [10.42.0.2], {second}}}]");
            let slice = format!("{{metadata: {{name: s}}, addressType: IPv4, endpoints: {endpoints}}}");
            let route = route_of("", "", "on", &[object(Kind::EndpointSlice, &slice)]);
            let preferences = route.by_node.iter().chain(&route.by_zone);
            let found: Vec<_> = preferences.map(|place| format!("{}{:?}", place.name, place.endpoints)).collect();
            assert_eq!(found.join(" "), want, "{second}");
        }
    }
}
