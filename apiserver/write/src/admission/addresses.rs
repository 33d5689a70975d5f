//! Admission step that allocates the cluster IP and the node ports of a Service. The commit reserves them, see
//! [`crate::registry::addresses`].

use std::{collections::BTreeSet, net::Ipv4Addr, ops::Range};

use minipod_api_types::{
    Service, ServiceSpec, ServiceType,
    service_traffic::{self, HEALTH_PORT},
};
use minipod_apiserver_http::notes;
use minipod_apiserver_kinds::ObjectDraft;
use minipod_apiserver_storage::{error::ApiError, keys};
use minipod_decisions::{
    exposure::{ADDED_AT, ExposedAt, Exposure},
    service_ranges::additional_ranges,
};
use minipod_proto::{Kind, problem::Problem};
use serde_json::Value as Json;

use super::{exposure, publishing};
use crate::{
    registry::{
        Registry,
        addresses::{API_SERVICE, AddressChange, NODE_PORTS, addresses_of, addresses_of_stored},
    },
    settings::Settings,
};

/// Number of candidate addresses that are checked with one datastore read.
const TRIED_AT_ONCE: usize = 16;

/// Validates the addresses that a Service requests, and allocates the missing ones. An `Exposure` describes the ports
/// that it requests outside its cluster IP.
pub async fn assign(
    registry: &Registry,
    old: Option<&ObjectDraft>,
    new: &mut ObjectDraft,
    is_edited_by_client: bool,
) -> Result<AddressChange, ApiError> {
    let content = new.typed_with_faults::<Service>();
    let exposure = Exposure::with_spec(new.maybe_without_text(), &content.value.spec);
    let mut old_exposure = Exposure::default();
    let mut before = BTreeSet::new();
    let mut lacks_health_port = false;

    if let Some(old) = old {
        let stored = old.typed::<Service>().spec;
        old_exposure = Exposure::with_spec(old.maybe_without_text(), &stored);
        before = addresses_of(&stored);
        lacks_health_port = service_traffic::needs_health_port(&stored) && stored.health_check_node_port == 0;
    }

    notes::add(|notes| notes.warnings.extend(service_traffic::warnings(new.meta(), &content)));
    let mut spec = content.value.spec;
    exposure::check(registry, &old_exposure, &exposure)?;
    publishing::check_service(registry, old.map(ObjectDraft::meta), new.meta(), &spec).await?;
    publishing::limit_loopback(registry, new.meta_mut()).await?;
    let own = match old {
        Some(_) => before.clone(),
        // If a Service of this name has the requested address, the error must be about the name. The commit reports it.
        None => addresses_of_stored(registry.read(Kind::Service, &exposure.key).await?.as_ref()),
    };
    spec.cluster_ip = cluster_ip(registry, &exposure.key, &spec, &own).await?;

    // A status update must not open a port that the Service has done without.
    let gets_health_port = service_traffic::needs_health_port(&spec) && (is_edited_by_client || !lacks_health_port);
    assign_ports(registry, &exposure, gets_health_port, &mut spec, &own).await?;
    new.edit_content(|content| copy_addresses(&spec, &mut content["spec"]));

    // A Service that moves to other nodes or addresses must not take the port of one that is there already.
    if old.is_some() && publishing::reaches_further(&registry.cache, &old_exposure, &exposure) {
        old_exposure.places.retain(|place| *place != ExposedAt::Nodes);
    }

    // Only the API server writes this annotation.
    let added_at = old.and_then(|_| exposure.added_at(&old_exposure, registry.now().unix_ms()));
    let annotations = &mut new.meta_mut().annotations;
    annotations.remove(ADDED_AT);
    annotations.extend(added_at.map(|record| (ADDED_AT.to_owned(), record)));
    Ok(AddressChange { before, after: addresses_of(&spec) })
}

/// The cluster IP of a Service; empty for an ExternalName Service. `own` has the addresses that are reserved for the
/// Service.
async fn cluster_ip(
    registry: &Registry,
    key: &str,
    spec: &ServiceSpec,
    own: &BTreeSet<String>,
) -> Result<String, ApiError> {
    let settings = registry.settings.known().await?;
    Ok(match spec.cluster_ip.as_str() {
        _ if spec.r#type == ServiceType::ExternalName => String::new(),
        requested if spec.is_headless() || own.contains(requested) => requested.to_owned(),
        _ if key == API_SERVICE => settings.services.api_address().to_string(),
        "" => format_ip(choose_cluster_ip(registry, settings).await?),
        requested => format_ip(check_cluster_ip(registry, settings, requested).await?),
    })
}

fn format_ip(number: u32) -> String {
    Ipv4Addr::from_bits(number).to_string()
}

/// The addresses of one kind that Services can get. Each address is a number.
#[derive(Clone, Copy)]
enum AddressSpace<'a> {
    ClusterIps(&'a [Range<u32>]),
    NodePorts,
}

impl<'a> AddressSpace<'a> {
    fn ranges(self) -> &'a [Range<u32>] {
        match self {
            AddressSpace::ClusterIps(ranges) => ranges,
            AddressSpace::NodePorts => &[NODE_PORTS],
        }
    }

    /// `None` if the text is not an address of this space.
    fn number(self, text: &str) -> Option<u32> {
        let number = match self {
            AddressSpace::ClusterIps(_) => text.parse::<Ipv4Addr>().ok()?.to_bits(),
            AddressSpace::NodePorts => text.parse::<u32>().ok()?,
        };
        self.ranges().iter().any(|range| range.contains(&number)).then_some(number)
    }

    /// The form of an address in messages and in the datastore's keys.
    fn text(self, number: u32) -> String {
        match self {
            AddressSpace::ClusterIps(_) => format_ip(number),
            AddressSpace::NodePorts => number.to_string(),
        }
    }
}

/// The addresses that ServiceCIDRs add to those of `--service-cidr`.
struct AdditionalAddresses {
    ranges: Vec<Range<u32>>,
    /// No Service gets these, even within the ranges.
    withheld: BTreeSet<Ipv4Addr>,
}

impl AdditionalAddresses {
    /// Waits for the cache, because one `apply` may create a ServiceCIDR and its Services.
    async fn read(registry: &Registry, settings: Settings) -> Result<AdditionalAddresses, ApiError> {
        registry.catch_up().await?;
        let all = additional_ranges(&*registry.cache, settings.pods.addresses());
        let networks = all.into_iter().filter(|range| !range.is_terminating).map(|range| range.network);
        let ranges = networks.map(|it| it.network().to_bits() + 1..it.broadcast().to_bits()).collect();
        let mut withheld = exposure::external_addresses(registry);
        withheld.insert(settings.services.api_address());
        Ok(AdditionalAddresses { ranges, withheld })
    }
}

/// Falls back to an additional ServiceCIDR only if `--service-cidr` is exhausted.
async fn choose_cluster_ip(registry: &Registry, settings: Settings) -> Result<u32, ApiError> {
    let own = [settings.services.others()];
    if let Some(free) = choose_free(registry, AddressSpace::ClusterIps(&own), |_| false).await? {
        return Ok(free);
    }

    let AdditionalAddresses { ranges, withheld } = AdditionalAddresses::read(registry, settings).await?;
    let is_withheld = |number: u32| withheld.contains(&Ipv4Addr::from_bits(number));
    if let Some(free) = choose_free(registry, AddressSpace::ClusterIps(&ranges), is_withheld).await? {
        return Ok(free);
    }
    Err(ApiError::Precondition("--service-cidr has nothing free: delete a Service, or create a ServiceCIDR".to_owned()))
}

async fn check_cluster_ip(registry: &Registry, settings: Settings, requested: &str) -> Result<u32, ApiError> {
    let field = "spec.clusterIP";
    let address = requested.parse::<Ipv4Addr>().ok();
    let mut ranges = Vec::from([settings.services.others()]);
    if let Some(ip) = address.filter(|ip| !settings.services.contains(*ip)) {
        let additional = AdditionalAddresses::read(registry, settings).await?;
        ranges.extend(additional.ranges);
        if additional.withheld.contains(&ip) && ranges.iter().any(|range| range.contains(&ip.to_bits())) {
            let why = "provided IP is in use outside of the Services: a node, an API server, the pool or an external \
                       IP has it: want another one, or none";
            return Err(ApiError::invalid([Problem::invalid(field, requested, why)]));
        }
    }

    check_free(registry, AddressSpace::ClusterIps(&ranges), field, requested).await
}

/// Validates or allocates the node ports and the health check port.
async fn assign_ports(
    registry: &Registry,
    exposure: &Exposure,
    gets_health_port: bool,
    spec: &mut ServiceSpec,
    own: &BTreeSet<String>,
) -> Result<(), ApiError> {
    let is_external = matches!(spec.r#type, ServiceType::NodePort | ServiceType::LoadBalancer);
    let needs_ports = is_external && spec.allocate_load_balancer_node_ports != Some(false);
    let mut taken = addresses_of(spec);
    for (index, port) in spec.ports.iter_mut().enumerate() {
        let field = format!("spec.ports[{index}].nodePort");
        match port.node_port {
            0 if needs_ports => port.node_port = choose_node_port(registry, exposure, &mut taken).await?,
            0 => {}
            requested if is_external => check_node_port(registry, &field, requested, own).await?,
            _ => return Err(ApiError::invalid([Problem::forbidden(field, "want none, or the type NodePort")])),
        }
    }

    match spec.health_check_node_port {
        _ if !gets_health_port => {}
        0 => spec.health_check_node_port = choose_node_port(registry, exposure, &mut taken).await?,
        _ => check_health_port(registry, spec, own).await?,
    }
    Ok(())
}

/// Copies only the addresses, so that the other fields stay as they are written, including those of the wrong type.
fn copy_addresses(from: &ServiceSpec, spec: &mut Json) {
    let Some(fields) = spec.as_object_mut() else { return };
    let cluster_ip = Some(from.cluster_ip.as_str()).filter(|ip| !ip.is_empty());
    fields.insert("clusterIPs".into(), cluster_ip.into_iter().collect());
    fields.insert("clusterIP".into(), cluster_ip.into());
    fields.insert(HEALTH_PORT.into(), from.health_check_node_port.into());
    let ports = fields.get_mut("ports").and_then(Json::as_array_mut).into_iter().flatten();
    for (port, assigned) in ports.zip(&from.ports).filter(|(port, _)| port.is_object()) {
        port["nodePort"] = assigned.node_port.into();
    }
}

async fn check_health_port(registry: &Registry, spec: &ServiceSpec, own: &BTreeSet<String>) -> Result<(), ApiError> {
    let field = "spec.healthCheckNodePort";
    let requested = spec.health_check_node_port;
    if spec.ports.iter().any(|port| port.node_port == requested) {
        let why = "provided port is already allocated: it is a nodePort of this Service: want another one, or none";
        return Err(ApiError::invalid([Problem::invalid(field, requested, why)]));
    }
    check_node_port(registry, field, requested, own).await
}

async fn check_node_port(registry: &Registry, field: &str, port: i64, own: &BTreeSet<String>) -> Result<(), ApiError> {
    let requested = port.to_string();
    if !own.contains(&requested) {
        check_free(registry, AddressSpace::NodePorts, field, &requested).await?;
    }
    Ok(())
}

/// `taken` has the addresses that the Service has already, and gets the chosen port.
async fn choose_node_port(
    registry: &Registry,
    service: &Exposure,
    taken: &mut BTreeSet<String>,
) -> Result<i64, ApiError> {
    let is_taken =
        |port: u32| taken.contains(&port.to_string()) || exposure::is_exposed(registry, service, port.into());
    let Some(port) = choose_free(registry, AddressSpace::NodePorts, is_taken).await? else {
        return Err(ApiError::Precondition("the range of node ports has nothing free: delete a Service".to_owned()));
    };
    taken.insert(port.to_string());
    Ok(port.into())
}

async fn check_free(
    registry: &Registry,
    space: AddressSpace<'_>,
    field: &str,
    requested: &str,
) -> Result<u32, ApiError> {
    // Clients look for Kubernetes' wording, which differs for an IP and a port.
    let (what, value) = match requested.parse::<u32>() {
        Ok(port) => ("port", Json::from(port)),
        Err(_) => ("IP", Json::from(requested)),
    };
    let wrong = |why: String| ApiError::invalid([Problem::invalid(field, &value, format!("provided {what} {why}"))]);
    let Some(number) = space.number(requested) else {
        let shown = |range: &Range<u32>| format!("{} to {}", space.text(range.start), space.text(range.end - 1));
        let wanted: Vec<String> = space.ranges().iter().map(shown).collect();
        return Err(wrong(format!("is not in the valid range: want {}", wanted.join(", or "))));
    };

    match registry.storage.get(keys::service_address(&space.text(number))).await?.0 {
        Some(holder) => {
            let holder = String::from_utf8_lossy(&holder.value);
            Err(wrong(format!("is already allocated: service {holder} has it: want another one, or none")))
        }
        None => Ok(number),
    }
}

/// Chooses a free address from the first range that has one.
async fn choose_free(
    registry: &Registry,
    space: AddressSpace<'_>,
    is_taken: impl Fn(u32) -> bool,
) -> Result<Option<u32>, ApiError> {
    for range in space.ranges() {
        let mut untried = search_order(range.clone()).filter(|number| !is_taken(*number)).peekable();
        while untried.peek().is_some() {
            let candidates: Vec<u32> = untried.by_ref().take(TRIED_AT_ONCE).collect();
            let keys = candidates.iter().map(|number| keys::service_address(&space.text(*number))).collect();
            let holders = registry.storage.get_many(keys).await?;
            if let Some((free, _)) = candidates.iter().zip(holders).find(|(_, holder)| holder.is_none()) {
                return Ok(Some(*free));
            }
        }
    }

    Ok(None)
}

/// Starts at a random position in the range. The lowest addresses come last, so that they stay free for Services that
/// request a specific address.
fn search_order(range: Range<u32>) -> impl Iterator<Item = u32> {
    let end_of_reserved = range.start + ((range.end - range.start) / 32).min(256);
    let start = end_of_reserved + uuid::Uuid::new_v4().as_fields().0 % (range.end - end_of_reserved);
    (start..range.end).chain(end_of_reserved..start).chain(range.start..end_of_reserved)
}
