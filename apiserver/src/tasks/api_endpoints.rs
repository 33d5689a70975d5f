//! Publishes where the API servers run: in the Endpoints and the EndpointSlices of the Service `kubernetes`, and as a
//! label on their nodes. The nodes do not use these objects for routing.
//!
//! A server writes when its own list of the running servers changes, and when one of the objects is deleted. It does
//! not react to the writes of others. So two servers that disagree for a while do not overwrite each other forever.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use futures_util::{StreamExt, stream::BoxStream};
use minipod_api_types::{
    AddressType, Endpoint, EndpointAddress, EndpointConditions, EndpointPort, EndpointSlice, EndpointSubset,
    EndpointSubsetPort, Endpoints, KindContent, Protocol,
};
use minipod_apiserver_cache::{Filter, entry::CachedObject};
use minipod_apiserver_nodes::control_plane;
use minipod_apiserver_runtime::{Controller, ObjectChange, TaskOutcome, TaskQueue};
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_tunnels::{servers::second_addresses, sessions::Sessions};
use minipod_apiserver_write::{
    chain::WriteChain,
    registry::{Registry, UpdateDecision, addresses::API_SERVICE},
    request::{Operation, WriteRequest},
};
use minipod_proto::{
    Kind,
    v1::{Document, Object, ObjectMeta},
};
use tokio_stream::wrappers::WatchStream;

const SERVICE_NAME_LABEL: &str = "kubernetes.io/service-name";
const SERVICE_NAME: &str = "kubernetes";
const MANAGED_BY_LABEL: &str = "endpointslice.kubernetes.io/managed-by";
const MANAGER: &str = "apiserver.minipod.dev";
const SKIP_MIRROR_LABEL: &str = "endpointslice.kubernetes.io/skip-mirror";
/// Timeout for resolving one API server's host name.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// The addresses of the API servers, by their port.
type Addresses = BTreeMap<u16, BTreeSet<Ipv4Addr>>;

/// Reconciles all API servers in a single task. `sessions`, which tracks node agent connections, also knows which
/// servers are running. `chain` runs writes through admission and validation.
pub(crate) struct ApiEndpointController {
    pub chain: Arc<WriteChain>,
    pub sessions: Arc<Sessions>,
}

impl Controller for ApiEndpointController {
    type Key = ();

    const NAME: &'static str = "api_endpoints";
    const WARNING: Option<&'static str> = Some("the API servers are not listed as endpoints yet");

    fn watches(kind: Kind) -> bool {
        matches!(kind, Kind::Endpoints | Kind::EndpointSlice)
    }

    fn signals(&self) -> BoxStream<'_, ()> {
        WatchStream::from_changes(self.sessions.watch_servers()).map(drop).boxed()
    }

    fn after_relist(&self, _: &mut Vec<Arc<CachedObject>>, queue: &mut TaskQueue<()>) {
        queue.push(());
    }

    fn on_change(&self, change: &ObjectChange, queue: &mut TaskQueue<()>) {
        if change.after.is_none() && change.last.key.starts_with(API_SERVICE) {
            queue.push(());
        }
    }

    async fn reconcile(&self, (): &(), _: Option<String>) -> Result<TaskOutcome, ApiError> {
        self.chain.registry.catch_up().await?;
        let servers = self.sessions.running_servers();

        // The Service is IPv4-only, but a server that advertises an IPv6 address may have an IPv4 address too.
        let seconds = second_addresses(self.sessions.identity(), &self.chain.registry.cache);
        let all = Vec::from_iter(servers.iter().chain(servers.iter().filter_map(|first| seconds.get(first))).cloned());
        let written = write_endpoints(&self.chain, &resolve(&all).await).await;
        match written.and(label_nodes(&self.chain.registry, &servers).await) {
            // A retry would fail in the same way.
            Err(error @ (ApiError::Invalid(_) | ApiError::Forbidden(_) | ApiError::ForbiddenBecause { .. })) => {
                tracing::warn!(%error, "the API servers are not listed as endpoints");
                Ok(TaskOutcome::DONE)
            }
            other => other.map(|()| TaskOutcome::DONE),
        }
    }
}

/// The IPv4 addresses of servers that are given as `HOST:PORT`.
async fn resolve(servers: &[String]) -> Addresses {
    let mut addresses = Addresses::new();
    for server in servers {
        let Ok(Ok(found)) = tokio::time::timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host(server)).await else {
            tracing::warn!(server, "an API server is not listed as an endpoint, because its name has no address");
            continue;
        };
        for address in found {
            if let SocketAddr::V4(address) = address {
                addresses.entry(address.port()).or_default().insert(*address.ip());
            }
        }
    }

    addresses
}

async fn write_endpoints(chain: &WriteChain, addresses: &Addresses) -> Result<(), ApiError> {
    if addresses.is_empty() {
        return Ok(());
    }

    let cache = &chain.registry.cache;
    let wanted = objects(addresses);
    for (kind, document) in &wanted {
        let object = Object::from(document.clone());
        match cache.get(*kind, &object.key()) {
            None => chain.create_if_missing(object).await?,
            Some(stored) if stored.object.as_document().is_some_and(|stored| stored.content == document.content) => {}
            Some(_) => chain.update_as_server(object).await?,
        }
    }

    let own = Filter::parse(Kind::EndpointSlice, "default", &format!("{MANAGED_BY_LABEL}={MANAGER}"), "")?;
    for slice in cache.list(Kind::EndpointSlice, &own).0 {
        if wanted.iter().all(|(_, document)| document.meta().name != slice.object.meta().name) {
            chain.delete_entry(WriteRequest::by_server(Operation::Delete, Kind::EndpointSlice), slice).await?;
        }
    }

    Ok(())
}

/// The Endpoints object, and an EndpointSlice for each port. The first slice has the name of the Service, as in
/// Kubernetes.
fn objects(addresses: &Addresses) -> Vec<(Kind, Document)> {
    let mut objects = Vec::new();
    let mut subsets = Vec::new();
    for (port, ips) in addresses {
        let name = if objects.is_empty() { SERVICE_NAME.to_owned() } else { format!("{SERVICE_NAME}-{port}") };
        let labels = [(SERVICE_NAME_LABEL, SERVICE_NAME), (MANAGED_BY_LABEL, MANAGER)];
        objects.push(document(&name, &labels, &slice(i64::from(*port), ips)));
        subsets.push(subset(i64::from(*port), ips));
    }
    objects.push(document(
        SERVICE_NAME,
        &[(SKIP_MIRROR_LABEL, "true")],
        &Endpoints { subsets, ..Endpoints::default() },
    ));
    objects
}

fn slice(port: i64, ips: &BTreeSet<Ipv4Addr>) -> EndpointSlice {
    let port = EndpointPort { name: "https".into(), port: Some(port), protocol: Protocol::TCP, ..Default::default() };
    let conditions = Some(EndpointConditions { ready: Some(true), ..Default::default() });
    let ready = Endpoint { conditions, ..Default::default() };
    let endpoints = ips.iter().map(|ip| Endpoint { addresses: vec![ip.to_string()], ..ready.clone() }).collect();
    EndpointSlice { address_type: AddressType::IPv4, endpoints, ports: vec![port], ..Default::default() }
}

fn subset(port: i64, ips: &BTreeSet<Ipv4Addr>) -> EndpointSubset {
    let port = EndpointSubsetPort { name: "https".into(), port, protocol: Protocol::TCP, ..Default::default() };
    let addresses = ips.iter().map(|ip| EndpointAddress { ip: ip.to_string(), ..Default::default() }).collect();
    EndpointSubset { addresses, ports: vec![port], ..Default::default() }
}

fn document<T: KindContent>(name: &str, labels: &[(&str, &str)], content: &T) -> (Kind, Document) {
    let labels = labels.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())).collect();
    let meta = ObjectMeta { namespace: "default".into(), name: name.into(), labels, ..ObjectMeta::default() };
    (T::KIND, content.to_document(meta))
}

/// Labels the nodes that registered before an API server was started on their machine.
async fn label_nodes(registry: &Registry, servers: &[String]) -> Result<(), ApiError> {
    let labelled = |object: &Object| control_plane::labelled(object.as_node()?, servers, &registry.cache);
    for entry in registry.cache.all(Kind::Node) {
        if labelled(&entry.object.peek()).is_some() {
            let decide = |stored: &Object| Ok(labelled(stored).map_or(UpdateDecision::Keep, UpdateDecision::put));
            registry.modify_without_admission(Kind::Node, &entry.key, decide).await?;
        }
        tokio::task::coop::consume_budget().await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn servers_with_the_same_port_share_a_slice() {
        let servers = ["192.0.2.2:6443", "192.0.2.1:7443", "192.0.2.1:6443", "[2001:db8::1]:8443"].map(String::from);
        let objects = objects(&resolve(&servers).await);
        let names: Vec<String> = objects.iter().map(|(kind, it)| format!("{kind} {}", it.meta().name)).collect();
        assert_eq!(names, ["EndpointSlice kubernetes", "EndpointSlice kubernetes-7443", "Endpoints kubernetes"]);
        let stored = r#"{"addressType":"IPv4","endpoints":[{"addresses":["192.0.2.1"],"conditions":{"ready":true}}],"#;
        let ports = r#""ports":[{"name":"https","port":7443,"protocol":"TCP"}]}"#;
        assert_eq!(objects[1].1.content, [stored, ports].concat(), "other bytes would be written at each start");
        assert_eq!(objects[0].1.to_json()["endpoints"][1]["addresses"], json!(["192.0.2.2"]));
        assert_eq!(objects[2].1.to_json()["subsets"][1]["addresses"], json!([{"ip": "192.0.2.1"}]));
    }
}
