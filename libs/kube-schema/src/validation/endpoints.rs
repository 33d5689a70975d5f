//! Validation of Endpoints and EndpointSlices.

use std::collections::HashSet;

use minipod_proto::{names, problem::Reason};

use super::{field::Field, formats};

pub(super) fn endpoints(object: &Field) {
    for subset in object.get("subsets").items() {
        let ready = subset.get("addresses");
        let not_ready = subset.get("notReadyAddresses");
        if !ready.is_set() && !not_ready.is_set() {
            subset.with_reason(Reason::Required, "must specify `addresses` or `notReadyAddresses`");
        }
        for address in ready.items().into_iter().chain(not_ready.items()) {
            reachable(&address.get("ip"));
            host_and_node(&address);
        }

        let ports = subset.get("ports");
        for port in ports.items() {
            let name = port.get("name");
            if ports.count() > 1 {
                name.require("want a name for each of several ports");
            }
            name.form(names::dns_label);
            port.get("port").port();
            port.get("appProtocol").form(names::qualified_name);
        }
    }
}

pub(super) fn slice(object: &Field) {
    let address_type = object.get("addressType").text();
    let endpoints = object.get("endpoints");
    endpoints.at_most_items(1_000);
    for endpoint in endpoints.items() {
        let addresses = endpoint.get("addresses");
        addresses.require("must contain at least 1 address").at_most_items(100);
        for address in addresses.items() {
            slice_address(address_type, &address);
        }
        host_and_node(&endpoint);
        hints(&endpoint.get("hints.forZones"), names::label_value);
        hints(&endpoint.get("hints.forNodes"), names::dns_subdomain);
    }

    let ports = object.get("ports");
    ports.at_most_items(20_000);
    let mut seen = HashSet::new();
    for port in ports.items() {
        let name = port.get("name");
        if !name.is("") {
            name.form(names::dns_label);
        }
        name.unique(&mut seen, name.text());
        port.get("appProtocol").form(names::qualified_name);
    }
}

fn slice_address(address_type: &str, address: &Field) {
    if address_type == "FQDN" {
        let name = address.text().strip_suffix('.').unwrap_or(address.text());
        let is_full = name.contains('.') && name.len() <= 253 && name.split('.').all(|it| names::dns_label(it).is_ok());
        return address.check(is_full, "want a domain with at least two parts, such as db.example.com");
    }
    reachable(address);
    let has_family = address.text().contains(':') == (address_type == "IPv6");
    address.check(has_family, format_args!("must be an {address_type} address, as addressType says"));
}

/// Requires a routable address. Any other would reach a process on the client's own node, such as its DNS server.
fn reachable(address: &Field) {
    if let Some(why) = address.ip().and_then(formats::unreachable) {
        address.invalid(why);
    }
}

fn host_and_node(endpoint: &Field) {
    endpoint.get("hostname").form(names::dns_label);
    endpoint.get("nodeName").form(names::dns_subdomain);
}

fn hints(list: &Field, form: fn(&str) -> names::Check) {
    list.at_most_items(8);
    let mut seen = HashSet::new();
    for hint in list.items() {
        let name = hint.get("name");
        name.form(form);
        name.unique(&mut seen, name.text());
    }
}
