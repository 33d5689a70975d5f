//! Assembles the API server's gRPC services (documented in api.proto) and its Kubernetes HTTP API, and serves them.
//!
//! Services that write objects use the *write chain*, which applies defaults, admission and validation. Those that need
//! data from a node use *tunnels*: streams that the node's agent opens to serve one request each.

use std::{io, sync::Arc, time::Duration};

use minipod_apiserver_auth::{listener::Connection, middleware::AuthLayer};
use minipod_apiserver_grpc::{
    cluster_keys::ClusterKeysApi,
    encoded,
    explaining::ExplainingApi,
    identities::IdentitiesApi,
    inspections::{InspectionsApi, scrubbing::ScrubPeersApi},
    levels::ClusterLevelsApi,
    node_pages::NodePagesApi,
    nodes::NodesApi,
    objects::ObjectsApi,
    pod_access::PodAccessApi,
    routing::RoutingApi,
    scheduling::SchedulingApi,
    stores::StoresApi,
    upgrades::{UpgradePeersApi, UpgradesApi},
    versions::VersionsApi,
};
use minipod_apiserver_kubernetes::{KubernetesApi, KubernetesLayer, NodeLeases, ProcessPages};
use minipod_apiserver_network::open_ports;
use minipod_apiserver_nodes::{pod_streams::PodStreams, register::Registrar, session};
use minipod_apiserver_runtime::grpc::REQUEST_LIMIT_BYTES;
use minipod_apiserver_tunnels::{relay::RelayApi, routing::RoutingBarrier};
use minipod_component_base::{shutdown::Shutdown, window::CONNECTION_WINDOW_BYTES};
use minipod_proto::{
    FILE_DESCRIPTOR_SET,
    v1::{
        cluster_keys_server::ClusterKeysServer, cluster_levels_server::ClusterLevelsServer,
        explaining_server::ExplainingServer, identities_server::IdentitiesServer,
        inspections_server::InspectionsServer, key_peers_server::KeyPeersServer, node_pages_server::NodePagesServer,
        pod_access_server::PodAccessServer, relays_server::RelaysServer, routing_peers_server::RoutingPeersServer,
        routing_server::RoutingServer, scheduling_server::SchedulingServer, scrub_peers_server::ScrubPeersServer,
        store_admin_server::StoreAdminServer, stores_server::StoresServer, upgrade_peers_server::UpgradePeersServer,
        upgrades_server::UpgradesServer, versions_server::VersionsServer,
    },
};
use tokio::sync::mpsc;
use tokio_stream::{StreamExt, wrappers::ReceiverStream};
use tonic::{
    service::{Routes, RoutesBuilder},
    transport::Server,
};
use tonic_health::{
    pb::health_server::HealthServer,
    server::{HealthReporter, HealthService},
};
use tower::Layer;

use super::{Components, Config, StartError, StoreBackend, features::Features, upgrades};

/// The keepalive ping interval. If a client does not respond within [`PING_TIMEOUT`], its connection is closed along
/// with its node agent streams (sessions) and watches. The timer wakes even a connection that needs no ping; at this
/// interval, once every three node heartbeats.
const PING_EVERY: Duration = Duration::from_secs(16);
/// How long to wait for the response to a ping.
const PING_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of a scheduler's explanation of why a pod is pending, in bytes. It may have an entry for every node.
const EXPLANATION_LIMIT_BYTES: usize = 64 << 20;

/// The gRPC services, and the layer that handles all other requests.
pub struct Services(Routes, KubernetesLayer);

/// Serves `services` on the connections. The auth middleware authenticates and authorizes each request first. When the
/// shutdown begins, the server stops accepting connections. It returns when the last connection has closed.
pub async fn serve(
    connections: mpsc::Receiver<io::Result<Connection>>,
    Services(services, kubernetes): Services,
    guard: AuthLayer,
    shutdown: Shutdown,
) -> Result<(), tonic::transport::Error> {
    let whole_api = guard.layer(kubernetes.layer(services.clone().prepare()));
    // tonic's server cannot switch a connection to another protocol, so `upgrades` serves those that may switch.
    let connections = ReceiverStream::new(connections).filter_map(move |connection| match connection {
        Ok(connection) if connection.may_upgrade() => {
            tokio::spawn(upgrades::serve(connection, whole_api.clone()));
            None
        }
        other => Some(other),
    });

    let server = Server::builder()
        // Requests that are not gRPC, such as /version, may use HTTP/1.
        .accept_http1(true)
        .http2_max_header_list_size(upgrades::HEADER_LIMIT_BYTES)
        .http2_keepalive_interval(Some(PING_EVERY))
        .http2_keepalive_timeout(Some(PING_TIMEOUT))
        // Many small calls share a connection. With the default window of 64 KiB they would wait for each other.
        .initial_stream_window_size(1 << 20)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .layer(guard)
        .layer(kubernetes)
        .add_routes(services);
    server.serve_with_incoming_shutdown(connections, async move { shutdown.requested().await }).await
}

/// Assembles all services.
pub(super) fn services(
    components: &Components,
    features: &Features,
    config: &Config,
    health: HealthReporter,
) -> Result<Services, StartError> {
    let runtime = &components.runtime;
    let reflection = tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET);

    let mut routes = Routes::builder();
    routes.add_service(HealthServer::new(HealthService::from_health_reporter(health)));
    routes.add_service(reflection.build_v1()?);
    add_workload_services(&mut routes, components, features);
    add_admin_services(&mut routes, components);
    features.add_services(&mut routes, components, config);

    // With a replicated embedded datastore, other API servers call the datastore's peer address instead.
    if !matches!(config.store, StoreBackend::Replica(_)) {
        add_peer_services(&mut routes, components);
    }

    let kubernetes = KubernetesApi {
        schemas: Default::default(),
        outbound: Arc::clone(&components.outbound),
        pods: PodStreams::new(Arc::clone(&runtime.chain), Arc::clone(&runtime.tunnels)),
        tunnels: Arc::clone(&runtime.tunnels),
        node_leases: NodeLeases {
            cache: Arc::clone(&runtime.registry.cache),
            sessions: Arc::clone(&runtime.sessions),
            grace: config.node_grace,
        },
        process: ProcessPages::new(config.shown_flags.clone()),
        metrics: Arc::clone(&runtime.metrics),
        chain: Arc::clone(&runtime.chain),
    };
    Ok(Services(routes.routes(), KubernetesLayer(Arc::new(kubernetes))))
}

/// Adds the services on a pod's way: from its object through a scheduler to a node.
fn add_workload_services(routes: &mut RoutesBuilder, components: &Components, features: &Features) {
    let runtime = &components.runtime;
    let chain = || Arc::clone(&runtime.chain);

    let objects = ObjectsApi { registry: Arc::clone(&runtime.registry), chain: chain() };
    routes.add_service(encoded::Objects::new(Arc::new(objects)));

    let scheduling = SchedulingApi { chain: chain() };
    let explaining = ExplainingApi::new(chain(), features.scheduler_link.clone());
    routes.add_service(SchedulingServer::new(scheduling).max_decoding_message_size(REQUEST_LIMIT_BYTES));
    routes.add_service(ExplainingServer::new(explaining).max_decoding_message_size(EXPLANATION_LIMIT_BYTES));

    routes.add_service(encoded::Nodes::new(Arc::new(nodes(components, features.session_context(runtime)))));
    routes.add_service(NodePagesServer::new(NodePagesApi(Arc::clone(&runtime.chain.access))));
    routes.add_service(RoutingServer::new(RoutingApi(RoutingBarrier::new(Arc::clone(&runtime.tunnels)))));
    routes.add_service(PodAccessServer::new(PodAccessApi::new(runtime)).max_decoding_message_size(REQUEST_LIMIT_BYTES));
}

/// Adds the services that concern the cluster itself: its identities, its datastore, its keys and its releases.
fn add_admin_services(routes: &mut RoutesBuilder, components: &Components) {
    let runtime = &components.runtime;
    let registry = || Arc::clone(&runtime.registry);
    let members = || components.members.clone();
    let own = || runtime.sessions.identity().clone();

    routes.add_service(IdentitiesServer::new(IdentitiesApi {
        chain: Arc::clone(&runtime.chain),
        pki: runtime.pki.clone(),
        own: own(),
        members: members(),
        preview_join: |registry, joining, has_api_server| {
            Box::pin(open_ports::join_preview(registry, joining, has_api_server))
        },
    }));

    let stores = StoresApi { registry: registry(), members: members(), tunnels: Arc::clone(&runtime.tunnels) };
    routes.add_service(StoresServer::new(stores.clone())).add_service(StoreAdminServer::new(stores));
    routes.add_service(ClusterKeysServer::new(ClusterKeysApi(Arc::clone(&components.key_manager))));
    routes.add_service(InspectionsServer::new(InspectionsApi {
        registry: registry(),
        members: members(),
        daemons: components.daemons(),
        scrubber: Arc::clone(&components.scrubber),
    }));

    routes.add_service(VersionsServer::new(VersionsApi));
    routes.add_service(UpgradesServer::new(UpgradesApi(components.daemons())));
    routes.add_service(ClusterLevelsServer::new(ClusterLevelsApi {
        registry: registry(),
        own: own(),
        members: members(),
        changes_of_finish: open_ports::changes_of_finish,
    }));
}

/// Adds the services that other API servers call, for example to reach a node that is connected here.
fn add_peer_services(routes: &mut RoutesBuilder, components: &Components) {
    let relays = RelayApi::new(Arc::clone(&components.runtime.tunnels), components.runtime.pki.clone());

    routes.add_service(RoutingPeersServer::new(relays.clone()));
    routes.add_service(ScrubPeersServer::new(ScrubPeersApi(Arc::clone(&components.scrubber))));
    routes.add_service(UpgradePeersServer::new(UpgradePeersApi));
    routes.add_service(RelaysServer::new(relays.clone())).add_service(KeyPeersServer::new(relays));
}

/// The service for the nodes' agents.
fn nodes(components: &Components, shared: session::SessionContext) -> NodesApi {
    let heartbeat = (shared.grace / 3).min(Duration::from_secs(5));
    let heartbeat_ms = i64::try_from(heartbeat.as_millis()).unwrap_or(5_000);
    let registrar = Registrar::new(
        Arc::clone(&components.runtime.chain),
        Arc::clone(&components.runtime.sessions),
        Arc::clone(&components.copies),
        shared.routes.clone(),
        heartbeat_ms,
    );
    let access = Arc::clone(&components.runtime.chain.access);
    let tunnels = Arc::clone(&components.runtime.tunnels);
    NodesApi { registrar, access, shared: Arc::new(shared), tunnels }
}
