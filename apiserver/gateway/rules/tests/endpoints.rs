//! Tests which endpoint addresses receive requests. These tests send no traffic.

use std::net::Ipv4Addr;

use minipod_api_types::{ParsedContent, Service, ServiceBackendPort};
use minipod_apiserver_gateway_rules::{
    endpoints::{AddressOwner, BackendRef, EndpointAddressError, Network, ServiceEndpoints},
    objects::{BackendService, BackendSlice},
};
use serde_json::{Value as Json, json};

fn network(allows_outside: bool) -> Network {
    let ranges = ["10.42.0.0/16", "10.43.0.0/16"].map(|range| range.parse().expect("a range")).into();
    Network {
        ranges,
        nodes: [Ipv4Addr::new(192, 0, 2, 1), Ipv4Addr::new(10, 42, 0, 1)].into(),
        allows_outside,
        ..Network::default()
    }
}

#[test]
fn only_own_pods_and_allowed_outside_addresses_get_requests() {
    use EndpointAddressError::{Foreign, Node, Outside, Special};
    for (address, holder, by_default, if_allowed) in [
        ("10.42.0.5", AddressOwner::Pod, Ok(()), Ok(())),
        ("10.42.0.6", AddressOwner::Nobody, Err(Foreign), Err(Foreign)),
        ("10.43.0.1", AddressOwner::Nobody, Err(Foreign), Err(Foreign)),
        ("198.51.100.1", AddressOwner::Nobody, Err(Outside), Ok(())),
        ("192.0.2.1", AddressOwner::Nobody, Err(Node), Err(Node)),
        ("10.42.0.1", AddressOwner::Pod, Err(Node), Err(Node)),
        ("198.51.100.1", AddressOwner::HostNetworkPod, Err(Node), Err(Node)),
        ("127.0.0.2", AddressOwner::Pod, Err(Special), Err(Special)),
        ("169.254.1.1", AddressOwner::Nobody, Err(Special), Err(Special)),
        ("0.0.0.0", AddressOwner::Nobody, Err(Special), Err(Special)),
        ("224.0.0.1", AddressOwner::Nobody, Err(Special), Err(Special)),
        ("255.255.255.255", AddressOwner::Nobody, Err(Special), Err(Special)),
    ] {
        let found = [false, true].map(|allows| network(allows).admit(address.parse().expect("an address"), holder));
        assert_eq!(found, [by_default, if_allowed], "{address}");
    }
}

/// The endpoints for port 80, and the reason in the note (diagnostic). The namespace's pods are in 10.42.1.0/24.
fn resolve(service: Option<&Json>, endpoints: &[Json]) -> (Vec<String>, Option<&'static str>) {
    let ports = json!([{"name": "dns", "port": 53, "protocol": "UDP"}, {"name": "http", "port": 8080}]);
    let slice = |endpoint| read_slice(json!({"ports": ports, "endpoints": [endpoint]}));
    let slices: Vec<BackendSlice> = endpoints.iter().map(slice).collect();
    let service = service.cloned().map(read_service);
    let backend =
        BackendRef::new("a", "web", ServiceBackendPort { number: 80, ..Default::default() }).expect("valid names");
    let source = ServiceEndpoints { service: service.as_ref(), slices: &slices, network: &network(false) };
    let mut holder = |address: Ipv4Addr, _: Option<&str>| {
        if address.octets()[2] == 1 { AddressOwner::Pod } else { AddressOwner::Nobody }
    };
    let (row, note) = source.resolve(&backend, &mut holder);
    assert!(
        note.iter().all(|note| note.is_fatal == row.endpoints.is_empty() && note.backend == Some(row.name.clone()))
    );
    (row.endpoints.iter().map(ToString::to_string).collect(), note.map(|note| note.reason))
}

fn read_service(json: Json) -> BackendService {
    BackendService { spec: ParsedContent::<Service>::of_json(json).value.spec, ..BackendService::default() }
}

fn read_slice(json: Json) -> BackendSlice {
    BackendSlice { content: ParsedContent::of_json(json).value, ..BackendSlice::default() }
}

fn service() -> Json {
    json!({"spec": {"ports": [{"name": "dns", "port": 80, "protocol": "UDP"}, {"name": "http", "port": 80}]}})
}

#[test]
fn all_ready_pods_get_requests_and_else_those_that_still_serve() {
    let endpoint =
        |last: u8, conditions: Json| json!({"addresses": [format!("10.42.1.{last}")], "conditions": conditions});
    let mut endpoints = vec![
        endpoint(20, json!({"ready": false, "serving": true, "terminating": true})),
        endpoint(21, json!({"ready": false, "serving": false, "terminating": true})),
        endpoint(22, json!({"ready": false})),
    ];
    assert_eq!(resolve(Some(&service()), &endpoints[1..]), (Vec::new(), Some("NoEndpoints")));
    assert_eq!(resolve(Some(&service()), &endpoints), (vec!["10.42.1.20:8080".to_owned()], None));

    endpoints.extend((1..=10).rev().map(|last| endpoint(last, json!({"ready": true}))));
    endpoints.push(endpoint(1, Json::Null));
    let all: Vec<String> = (1..=10).map(|last| format!("10.42.1.{last}:8080")).collect();
    assert_eq!(resolve(Some(&service()), &endpoints), (all, None));
}

#[test]
fn a_backend_without_usable_endpoints_gets_a_note_with_the_cause() {
    let own = json!({"addresses": ["10.42.1.1"]});
    for address in ["10.42.2.1", "198.51.100.7", "::ffff:10.42.1.1", "web.example"] {
        let found = resolve(Some(&service()), &[json!({"addresses": [address]}), own.clone()]);
        assert_eq!(found, (vec!["10.42.1.1:8080".to_owned()], Some("EndpointRefused")), "{address}");
    }

    let ended = json!({"addresses": ["10.42.2.1"], "targetRef": {"name": "web-1"}});
    assert_eq!(resolve(Some(&service()), &[ended]), (Vec::new(), Some("NoEndpoints")));
    let external = json!({"spec": {"type": "ExternalName", "ports": [{"name": "http", "port": 80}]}});
    let other_port = json!({"spec": {"ports": [{"name": "http", "port": 81}]}});
    for (service, reason) in
        [(None, "ServiceMissing"), (Some(&external), "ExternalName"), (Some(&other_port), "PortMissing")]
    {
        assert_eq!(resolve(service, std::slice::from_ref(&own)), (Vec::new(), Some(reason)));
    }
}

#[test]
fn a_pod_with_host_network_needs_the_setting_for_its_namespace() {
    let service = read_service(service());
    let backend =
        BackendRef::new("a", "web", ServiceBackendPort { number: 80, ..Default::default() }).expect("valid names");
    for (setting, holder, port, want) in [
        ("b, a", AddressOwner::HostNetworkPod, 8123, 1),
        ("*", AddressOwner::HostNetworkPod, 8123, 1),
        ("b", AddressOwner::HostNetworkPod, 8123, 0),
        ("*", AddressOwner::Nobody, 8123, 0),
        ("*", AddressOwner::HostNetworkPod, 80, 0),
    ] {
        let slice = json!({"ports": [{"name": "http", "port": port}], "endpoints": [{"addresses": ["192.0.2.1"]}]});
        let slices = &[read_slice(slice)];
        let network = &Network { host_network_namespaces: setting.into(), ..network(true) };
        let (row, _) =
            ServiceEndpoints { service: Some(&service), slices, network }.resolve(&backend, &mut |_, _| holder);
        assert_eq!(row.endpoints.len(), want, "{setting} {holder:?} {port}");
    }
}

#[test]
fn only_the_row_of_an_app_that_scales_to_zero_shows_a_change_of_its_service() {
    let digest = |wake_timeout_s, app: &str, target_port: u16| {
        let spec = json!({"selector": {"app": app}, "ports": [{"port": 80, "targetPort": target_port}]});
        let service = read_service(json!({"spec": spec}));
        let slices = [BackendSlice { wake_timeout_s, ..BackendSlice::default() }];
        let port = ServiceBackendPort { number: 80, ..ServiceBackendPort::default() };
        let backend = BackendRef::new("a", "web", port).expect("valid names");
        let source = ServiceEndpoints { service: Some(&service), slices: &slices, network: &network(false) };
        source.resolve(&backend, &mut |_, _| AddressOwner::Pod).0.service_digest
    };

    let original = digest(Some(60), "web", 3000);
    assert_eq!(original, digest(Some(30), "web", 3000));
    assert_ne!(original, digest(Some(60), "web", 8080));
    assert_ne!(original, digest(Some(60), "wiki", 3000));
    assert_eq!(digest(None, "web", 3000), None);
}
