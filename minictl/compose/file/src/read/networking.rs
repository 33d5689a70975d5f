//! Reads the ports, networks and DNS names of a Compose service.

use super::field::{FieldReader, MapReader, last_of_each};
use crate::{
    model::{ComposeService, ExtraHost, Located, PortMapping, ServiceLink},
    syntax::ports,
};

pub(super) fn read_networking(fields: &MapReader, service: &mut ComposeService) {
    service.ports = distinct_ports(fields.items("ports").iter().filter_map(published_ports).flatten().collect());
    service.expose = distinct_ports(fields.items("expose").iter().filter_map(exposed_ports).flatten().collect());
    for (name, field) in fields.entries("networks") {
        let aliases = field.fields(|network| Some(network.plain_texts("aliases")));
        service.networks.insert(name.to_owned(), field.node.located(aliases.unwrap_or_default()));
    }

    service.network_mode = fields.text("network_mode");
    match fields.get("network_mode").filter(|_| service.network_mode.is_some()) {
        Some(mode) if !service.networks.is_empty() => mode.report("want either network_mode or networks"),
        None if service.networks.is_empty() => {
            let default = Located { location: service.location.clone(), ..Located::default() };
            service.networks.insert("default".to_owned(), default);
        }
        _ => {}
    }

    service.links = last_of_each(fields.list("links", &link), |link| (link.service.clone(), link.alias.clone()));
    service.container_name = fields.text("container_name");
    service.hostname = fields.text("hostname");
    service.domainname = fields.text("domainname");
    service.extra_hosts = extra_hosts(fields);
    service.dns = fields.texts("dns");
    service.dns_search = fields.texts("dns_search");
    service.dns_opt = fields.texts("dns_opt");
}

fn distinct_ports(ports: Vec<Located<PortMapping>>) -> Vec<Located<PortMapping>> {
    last_of_each(ports, |port| {
        let address = port.host_ip.unwrap_or([0, 0, 0, 0].into());
        (address, port.published.clone().map(std::ops::RangeInclusive::into_inner), port.target, port.protocol)
    })
}

fn published_ports(item: &FieldReader) -> Option<Vec<Located<PortMapping>>> {
    if item.node.map().is_none() {
        return short_ports(item);
    }

    let port = item.fields(|fields| {
        let port = PortMapping {
            target: 0,
            published: fields.value("published", &|field| field.checked(ports::published)).flatten(),
            host_ip: fields.value("host_ip", &|field| field.checked(ports::host_ip)).flatten(),
            protocol: fields.value("protocol", &|field| field.checked(ports::protocol)).unwrap_or_default(),
            name: fields.value("name", &FieldReader::non_empty_text),
            app_protocol: fields.value("app_protocol", &FieldReader::non_empty_text),
            is_host_mode: fields
                .value("mode", &|mode| mode.one_of(&["host", "ingress"]))
                .is_some_and(|mode| mode == "host"),
        };
        let target: std::num::NonZeroU16 = fields.required("target")?.number("a port from 1 to 65535")?;
        Some(PortMapping { target: target.get(), ..port })
    })?;
    Some(vec![item.node.located(port)])
}

fn short_ports(item: &FieldReader) -> Option<Vec<Located<PortMapping>>> {
    let mappings = item.checked(ports::mappings)?;
    item.owner.loading.charge(&item.node.location(), mappings.len(), 0)?;
    Some(mappings.map(|port| item.node.located(port)).collect())
}

/// Docker ignores a published port in `expose`.
fn exposed_ports(item: &FieldReader) -> Option<Vec<Located<PortMapping>>> {
    let mut ports = short_ports(item)?;
    for port in &mut ports {
        (port.value.published, port.value.host_ip) = (None, None);
    }
    Some(ports)
}

fn link(item: &FieldReader) -> Option<ServiceLink> {
    let text = item.text()?;
    let (service, alias) =
        text.split_once(':').map_or((text.as_str(), None), |(service, alias)| (service, Some(alias)));
    Some(ServiceLink { service: service.to_owned(), alias: alias.map(str::to_owned) })
}

pub(super) fn extra_hosts(fields: &MapReader) -> Vec<Located<ExtraHost>> {
    let hosts = fields.list("extra_hosts", &|item| item.parsed("HOST=ADDRESS, such as db=10.0.0.5", extra_host));
    last_of_each(hosts, |extra| (extra.host.clone(), extra.address.clone()))
}

fn extra_host(text: &str) -> Option<ExtraHost> {
    let (host, address) = text.split_once('=').or_else(|| text.split_once(':'))?;
    let address = address.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(address);
    (!host.is_empty() && !address.is_empty()).then(|| ExtraHost { host: host.to_owned(), address: address.to_owned() })
}
