//! The last step of `minictl compose up`: checks that the project really got its published ports, and prints each
//! service's addresses, including the URLs of its Ingress hosts ("sites").

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;

use minictl_core::console::{print_progress, print_warning};
use minictl_core::error::CliError;
use minictl_core::gateway::sites;
use minictl_core::local_clusters::SitePorts;
use minictl_core::network::view::access_points::{self, KnownNodes};
use minictl_core::network::view::publication;
use minictl_core::view::text;
use minictl_core::waiting;
use minipod_api_types::Service;
use minipod_compose::{AccessPoint, ComposePlan};
use minipod_proto::Kind;
use minipod_proto::publishing::Publication;
use minipod_proto::v1::Object;
use tokio::time::sleep;

use super::changes::find_by_kind_and_name;
use super::context::UpContext;
use super::publishing::ClusterAddresses;
use super::stages::WatchedProject;

/// How long to wait for the ports. A node needs up to 5 s to notice that another process has released a port.
const ADDRESS_WAIT: Duration = Duration::from_secs(10);
/// How long nodes may take to reject a port added to a Service. Until then, its status describes its previous ports.
const PORT_REJECTION_WINDOW: Duration = Duration::from_secs(2);

/// The addresses of a published port and a warning, or the reason why the port is unreachable.
pub fn checked_addresses(
    access_point: &AccessPoint,
    object: &Object,
    nodes: &KnownNodes,
) -> Result<(Vec<String>, Option<String>), String> {
    let service = Service::of(object);
    if let Some(why) = publication::not_published(&service) {
        return Err(why.to_owned());
    }

    let addresses = access_points::published(access_point, object, nodes);
    match access_points::port_conflict(&service) {
        None if addresses.is_empty() => Err("no node and no load balancer answers at its ports".to_owned()),
        None => Ok((addresses, None)),
        Some((why, true)) if !addresses.is_empty() => Ok((addresses, Some(why.to_owned()))),
        Some((why, _)) => Err(why.to_owned()),
    }
}

/// Whether the planned object adds a port to an existing LoadBalancer Service, or changes its nodes.
pub fn outdates_status(stored: &[Object], planned: &Object) -> bool {
    let Some(old) = find_by_kind_and_name(stored, planned).filter(|old| old.kind_of() == Some(Kind::Service)) else {
        return false;
    };
    let moves = Publication::of(old.meta()).ok() != Publication::of(planned.meta()).ok();

    let old = Service::of(old);
    let new = Service::of(planned);
    let gains_port = new.spec.ports.iter().any(|port| old.spec.ports.iter().all(|known| known.name != port.name));
    !old.status.load_balancer.ingress.is_empty() && (gains_port || moves)
}

/// Prints the addresses that work, and fails if a published port has none. `idle` are the names of the workloads that
/// run no container, and so have no address.
pub async fn print_all(
    context: &UpContext<'_>,
    plan: &ComposePlan,
    idle: &BTreeSet<&str>,
    watched: &WatchedProject,
    cluster: &ClusterAddresses,
) -> Result<(), CliError> {
    let UpContext { connection, namespace, choice, stored, .. } = *context;
    let site_ports = SitePorts::of_cluster(&connection.client.servers());
    let mut hosts = watched.pods.by_name.values().filter_map(|pod| Some(pod.as_pod()?.status().host_ip.as_str()));
    // Services have only IPv4.
    let of_any_pod = hosts.find(|address| address.parse::<Ipv4Addr>().is_ok());
    let nodes = KnownNodes { all: cluster.nodes.as_deref(), of_any_pod };
    if choice.objects(plan).any(|planned| outdates_status(stored, planned)) {
        sleep(PORT_REJECTION_WINDOW).await;
    }

    let deadline = waiting::deadline(ADDRESS_WAIT);
    let mut failures = Vec::new();
    let mut warnings = Vec::new();
    let mut first_failed = None;
    for service in choice.services(plan).filter(|service| !idle.contains(service.workload.as_str())) {
        let about = |why: &str| text::line(&format!("service {}: {why}", service.name)).into_owned();
        for access_point in &service.access_points {
            let ways = match access_point {
                AccessPoint::Host { host, path } => vec![sites::url(host, path, site_ports)],
                AccessPoint::Forwarded { port, target } => {
                    let workload = &service.workload;
                    vec![format!("minictl port-forward deployment/{workload} {port}:{target} -n {namespace}")]
                }
                AccessPoint::Published { service_object: name, .. } => {
                    let mut lack = "its Service cannot be read".to_owned();
                    let found = waiting::within(connection, Kind::Service, (namespace, name), deadline, |object| {
                        checked_addresses(access_point, object?, &nodes).map_err(|why| lack = why).ok()
                    })
                    .await?;
                    let Some((addresses, warning)) = found else {
                        failures.push(about(&lack));
                        first_failed.get_or_insert(name);
                        continue;
                    };
                    warnings.extend(warning.as_deref().map(about));
                    addresses
                }
            };
            for way in ways {
                print_progress!("{}: {}", text::line(&service.name), text::line(&way));
            }
        }
    }

    // All ports of a Service share one status condition, so their messages repeat.
    warnings.dedup();
    failures.dedup();
    for warning in warnings {
        print_warning!("{warning}");
    }

    let Some(name) = first_failed else { return Ok(()) };
    let hint = format!(
        "free the port or choose another port or address, and run `up` again; \
         see: minictl why service/{name} -n {namespace}"
    );
    Err(CliError::failed(failures.join("\n"), hint))
}
