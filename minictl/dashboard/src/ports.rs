//! Collects the dashboard's list of open ports.

use minictl_core::error::CliError;
use minictl_core::network::view::ports;
use minipod_client::ClientError;
use minipod_dashboard_html::{PageRoute, PortList, PortRow, ViewPart};
use minipod_proto::v1::open_port::Scope;
use minipod_proto::v1::{ListOpenPortsRequest, OpenPort, OpenPortList};

use super::cache::RefreshPolicy;
use super::sources::{ViewContext, map_part};

/// The ports of the node that `route` selects, or else of all machines.
pub async fn list(context: &ViewContext<'_>, route: &PageRoute) -> ViewPart<PortList> {
    let node = match route {
        PageRoute::Node(node) => node.clone(),
        _ => String::new(),
    };

    let client = context.sources.connection.client.clone();
    let request = ListOpenPortsRequest { node: node.clone(), only_public: false };
    let call = async move {
        match client.open_ports(&request).await {
            Err(ClientError::NotFound { .. }) => Ok(OpenPortList::default()),
            response => response.map_err(CliError::from),
        }
    };

    // The API server reads all pods and Services for this.
    let response = context.part(context.caches.open_ports.fetch(node, RefreshPolicy::RARE, call).await);
    map_part(&response, |list| PortList {
        rows: list.ports.iter().map(row).collect(),
        omitted: list.omitted as usize,
        caveats: list.warnings.clone(),
    })
}

fn row(port: &OpenPort) -> PortRow {
    PortRow {
        node: port.node.clone(),
        address: port.address.clone(),
        scope: ports::scope(port).unwrap_or_default().to_owned(),
        port: ports::number(port),
        via: port.via.clone(),
        owner: ports::owner(port),
        namespace: port.owner.split_once('/').map(|(namespace, _)| namespace.to_owned()).unwrap_or_default(),
        firewall: ports::firewall(port),
        clients: ports::clients(port),
        is_unprotected: port.scope() == Scope::Public && !port.host_firewall_applies && !port.has_source_ranges,
    }
}
