//! The last step of `minictl compose up`: checks that the project really got its published ports, and prints each
//! service's address, including the URLs of its Ingress hosts ("sites").

use std::time::Duration;

use minipod_api_types::Service;
use minipod_compose::{AccessPoint, ComposePlan};
use minipod_proto::Kind;
use minipod_proto::v1::Object;
use tokio::time::sleep;

use super::changes::{ServiceSelection, find_by_kind_and_name};
use super::stages::WatchedProject;
use crate::connection::Connection;
use crate::console::{print, print_warning};
use crate::error::CliError;
use crate::local::SitePorts;
use crate::view::{access_points, text};
use crate::{sites, waiting};

/// How long to wait for the ports. A node needs up to 5 s to notice that another process has released a port.
const ADDRESS_WAIT: Duration = Duration::from_secs(10);
/// How long nodes may take to reject a port added to a Service. Until then, its status describes its previous ports.
const PORT_REJECTION_WINDOW: Duration = Duration::from_secs(2);

/// The address of a published port and a warning, or the reason why the port is unreachable.
pub fn checked_address(
    access_point: &AccessPoint,
    service: &Object,
    node: &str,
) -> Result<(String, Option<String>), String> {
    let service = Service::of(service);
    match (access_points::published(access_point, &service, node), access_points::port_conflict(&service)) {
        (Some(address), None) => Ok((address, None)),
        (Some(address), Some((why, true))) => Ok((address, Some(why.to_owned()))),
        (_, Some((why, _))) => Err(why.to_owned()),
        (None, None) => Err("no node and no load balancer answers at its ports".to_owned()),
    }
}

/// Whether the planned object adds a port to an existing LoadBalancer Service.
pub fn gains_port(stored: &[Object], planned: &Object) -> bool {
    let Some(old) = find_by_kind_and_name(stored, planned).filter(|old| old.kind_of() == Some(Kind::Service)) else {
        return false;
    };
    let old = Service::of(old);
    let new = Service::of(planned);
    !old.status.load_balancer.ingress.is_empty()
        && new.spec.ports.iter().any(|port| old.spec.ports.iter().all(|known| known.name != port.name))
}

/// Prints the addresses that work, and fails if a published port has none. `stored` are the objects from before `up`.
pub async fn print_all(
    connection: &Connection,
    (plan, choice): (&ComposePlan, &ServiceSelection),
    stored: &[Object],
    watched: &WatchedProject,
) -> Result<(), CliError> {
    let namespace = &plan.namespace;
    let site_ports = SitePorts::of_cluster(&connection.client.servers());
    let mut nodes = watched.pods.by_name.values().filter_map(|pod| Some(pod.as_pod()?.status().host_ip.as_str()));
    let node = nodes.find(|address| !address.is_empty()).unwrap_or("NODE");
    if choice.objects(plan).any(|planned| gains_port(stored, planned)) {
        sleep(PORT_REJECTION_WINDOW).await;
    }

    let deadline = waiting::deadline(ADDRESS_WAIT);
    let mut failures = Vec::new();
    let mut warnings = Vec::new();
    let mut first_failed = None;
    for service in choice.services(plan) {
        let about = |why: &str| text::line(&format!("service {}: {why}", service.name)).into_owned();
        for access_point in &service.access_points {
            let way = match access_point {
                AccessPoint::Host { host, path } => sites::url(host, path, site_ports),
                AccessPoint::Loopback { port, target } => {
                    format!("minictl port-forward deployment/{} {port}:{target} -n {namespace}", service.workload)
                }
                AccessPoint::Published { service_object: name, .. } => {
                    let mut lack = "its Service cannot be read".to_owned();
                    let found = waiting::within(connection, Kind::Service, (namespace, name), deadline, |object| {
                        checked_address(access_point, object?, node).map_err(|why| lack = why).ok()
                    })
                    .await?;
                    let Some((address, warning)) = found else {
                        failures.push(about(&lack));
                        first_failed.get_or_insert(name);
                        continue;
                    };
                    warnings.extend(warning.as_deref().map(about));
                    address
                }
            };
            print(&format!("{}: {}\n", text::line(&service.name), text::line(&way)))?;
        }
    }

    // All ports of a Service share one status condition, so their messages repeat.
    warnings.dedup();
    failures.dedup();
    for warning in warnings {
        print_warning!("{warning}");
    }

    let Some(name) = first_failed else { return Ok(()) };
    let hint =
        format!("free the port or choose another, and run `up` again; see: minictl why service/{name} -n {namespace}");
    Err(CliError::failed(failures.join("\n"), hint))
}
