//! Assembles the API server's gRPC services (documented in api.proto) and its Kubernetes HTTP API, and serves them.
//!
//! Services that write objects use the *write chain*, which applies defaults, admission and validation. Those that need
//! data from a node use *tunnels*: streams that the node's agent opens to serve one request each.

use std::{io, sync::Arc, time::Duration};

use minipod_apiserver_auth::{listener::Connection, middleware::AuthLayer};
use minipod_apiserver_volumes::service::ClaimDataApi;
use minipod_apiserver_grpc::{
    REQUEST_LIMIT_BYTES,
    cluster_features::ClusterFeaturesApi,
    cluster_images::ClusterImagesApi,
    cluster_keys::ClusterKeysApi,
    containers::ContainersApi,
    encoded,
    encryption::EncryptionApi,
    explaining::ExplainingApi,
    gateway::GatewayApi,
    identities::IdentitiesApi,
    image_tags::ImageTagsApi,
    images::ImagesApi,
    inspections::InspectionsApi,
    levels::ClusterLevelsApi,
    node_images::NodeImagesApi,
    node_pages::NodePagesApi,
    node_volumes::NodeVolumesApi,
    nodes::{NodeAccessApi, NodesApi},
    objects::ObjectsApi,
    open_ports::OpenPortsApi,
    pod_access::PodAccessApi,
    restores::RestoresApi,
    retained_logs::RetainedLogsApi,
    routing::RoutingApi,
    scheduling::SchedulingApi,
    scrubbing::{ScrubPeersApi, ScrubbingApi},
    stores::StoresApi,
    timelines::TimelinesApi,
    upgrades::{UpgradePeersApi, UpgradesApi},
    usage::UsageApi,
    versions::VersionsApi,
    workloads::WorkloadsApi,
};
use minipod_apiserver_kubernetes::{KubernetesApi, KubernetesLayer, NodeLeases, ProcessPages};
use minipod_apiserver_nodes::{deleted_pods::DeletedPodLogs, pod_streams::PodStreams, register::Registrar, session};
use minipod_apiserver_tunnels::{relay::RelayApi, routing::RoutingBarrier};
use minipod_component_base::{shutdown::Shutdown, window::CONNECTION_WINDOW_BYTES};
use minipod_proto::{
    FILE_DESCRIPTOR_SET,
    v1::{
        alarms_server::AlarmsServer, backup_care_server::BackupCareServer, volume_data_server::ClaimDataServer,
        cluster_features_server::ClusterFeaturesServer, cluster_images_server::ClusterImagesServer,
        cluster_keys_server::ClusterKeysServer, cluster_levels_server::ClusterLevelsServer,
        containers_server::ContainersServer, encryption_server::EncryptionServer, explaining_server::ExplainingServer,
        gateway_server::GatewayServer, host_path_locator_server::HostPathLocatorServer,
        identities_server::IdentitiesServer, image_blobs_server::ImageBlobsServer,
        image_configs_server::ImageConfigsServer, image_recovery_server::ImageRecoveryServer,
        image_tags_server::ImageTagsServer, image_usage_server::ImageUsageServer, images_server::ImagesServer,
        inspections_server::InspectionsServer, kept_logs_server::KeptLogsServer, key_peers_server::KeyPeersServer,
        node_access_server::NodeAccessServer, node_images_server::NodeImagesServer, node_pages_server::NodePagesServer,
        node_volumes_server::NodeVolumesServer, open_ports_server::OpenPortsServer, pod_access_server::PodAccessServer,
        problems_server::ProblemsServer, recoverability_server::RecoverabilityServer, relays_server::RelaysServer,
        restores_server::RestoresServer, routing_peers_server::RoutingPeersServer, routing_server::RoutingServer,
        scheduling_server::SchedulingServer, scrub_peers_server::ScrubPeersServer, scrubbing_server::ScrubbingServer,
        store_admin_server::StoreAdminServer, stores_server::StoresServer, timelines_server::TimelinesServer,
        traffic_server::TrafficServer, upgrade_peers_server::UpgradePeersServer, upgrades_server::UpgradesServer,
        usage_server::UsageServer, versions_server::VersionsServer, volume_directories_server::VolumeDirectoriesServer,
        volume_transfers_server::VolumeTransfersServer, workloads_server::WorkloadsServer,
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

use super::{Components, Config, StartError, StoreBackend, upgrades};
use crate::{problems::ProblemsApi, tasks::alerts::AlertsApi};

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
pub fn services(
    components: &Components,
    config: &Config,
    of_sessions: session::SessionContext,
    health: HealthReporter,
) -> Result<Services, StartError> {
    let registry = || Arc::clone(&components.registry);
    let tunnels = || Arc::clone(&components.tunnels);
    let chain = || Arc::clone(&components.chain);
    let objects = Arc::new(ObjectsApi { registry: registry(), chain: chain() });
    let scheduling = SchedulingApi { chain: chain() };
    let explaining = ExplainingApi::new(chain(), components.scheduler_link.clone());
    let pod_access = PodAccessApi(PodStreams::new(chain(), tunnels()));
    let images = ImagesApi {
        access: Arc::clone(&components.chain.access),
        registry: registry(),
        tunnels: tunnels(),
        replicas: components.image_replicas.clone(),
    };
    let stores = StoresApi { registry: registry(), members: components.members.clone() };
    let gateway = GatewayApi {
        chain: chain(),
        tunnels: tunnels(),
        tables: components.gateway.subscribe(),
        problem_haste: config.problem_time_scale.divisor(),
    };
    let inspections = InspectionsApi { registry: registry(), members: components.members.clone(), tunnels: tunnels() };
    let reflection = tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET);

    let mut services = Routes::builder();
    services.add_service(HealthServer::new(HealthService::from_health_reporter(health)));
    services.add_service(reflection.build_v1()?);
    services.add_service(encoded::Objects::new(objects));
    services.add_service(encoded::Nodes::new(Arc::new(nodes(components, of_sessions))));
    services.add_service(SchedulingServer::new(scheduling).max_decoding_message_size(REQUEST_LIMIT_BYTES));
    services.add_service(ExplainingServer::new(explaining).max_decoding_message_size(EXPLANATION_LIMIT_BYTES));
    services.add_service(PodAccessServer::new(pod_access).max_decoding_message_size(REQUEST_LIMIT_BYTES));
    services.add_service(ImageUsageServer::new(images.clone()).max_decoding_message_size(REQUEST_LIMIT_BYTES));
    services.add_service(ImagesServer::new(images).max_decoding_message_size(REQUEST_LIMIT_BYTES));
    let cluster_images = ClusterImagesApi { replicas: components.image_replicas.clone(), chain: chain() };
    services.add_service(ClusterImagesServer::new(cluster_images.clone()));
    services.add_service(ImageBlobsServer::new(cluster_images));
    services.add_service(ImageConfigsServer::new(ImageTagsApi { registry: registry(), tunnels: tunnels() }));
    services.add_service(ImageTagsServer::new(ImageTagsApi { registry: registry(), tunnels: tunnels() }));
    services.add_service(NodeImagesServer::new(NodeImagesApi(registry())));
    services.add_service(TimelinesServer::new(TimelinesApi { registry: registry(), tunnels: tunnels() }));
    services.add_service(UsageServer::new(UsageApi { registry: registry(), tunnels: tunnels() }));
    services
        .add_service(KeptLogsServer::new(RetainedLogsApi(DeletedPodLogs { registry: registry(), tunnels: tunnels() })));
    services.add_service(TrafficServer::new(gateway.clone()));
    services.add_service(GatewayServer::new(gateway));
    services.add_service(NodePagesServer::new(NodePagesApi(Arc::clone(&components.chain.access))));
    add_volume_services(&mut services, components);
    services.add_service(ContainersServer::new(ContainersApi { registry: registry(), tunnels: tunnels() }));
    services.add_service(RoutingServer::new(RoutingApi(RoutingBarrier::new(tunnels()))));
    services.add_service(WorkloadsServer::new(WorkloadsApi(registry())));
    services.add_service(EncryptionServer::new(EncryptionApi(registry())));
    services.add_service(RestoresServer::new(RestoresApi(registry())));
    let problems =
        ProblemsApi { finder: Arc::clone(&components.problems), access: Arc::clone(&components.chain.access) };
    services.add_service(ProblemsServer::new(problems));
    services.add_service(AlarmsServer::new(AlertsApi(registry())));
    services.add_service(VersionsServer::new(VersionsApi));
    services.add_service(ClusterFeaturesServer::new(ClusterFeaturesApi(registry())));
    services.add_service(NodeAccessServer::new(NodeAccessApi { registry: registry(), tunnels: tunnels() }));
    services.add_service(StoresServer::new(stores.clone())).add_service(StoreAdminServer::new(stores));
    services.add_service(InspectionsServer::new(inspections));
    add_daemon_services(&mut services, components);
    services.add_service(ClusterKeysServer::new(ClusterKeysApi(Arc::clone(&components.key_manager))));
    let own = components.sessions.identity().clone();
    let open_ports = OpenPortsApi { chain: chain(), own: own.clone(), members: components.members.clone() };
    services.add_service(OpenPortsServer::new(open_ports));
    let identities = Arc::new(IdentitiesApi {
        chain: chain(),
        pki: components.pki.clone(),
        own,
        members: components.members.clone(),
    });
    services.add_service(IdentitiesServer::from_arc(Arc::clone(&identities)));
    services.add_service(NodeVolumesServer::new(NodeVolumesApi { chain: chain(), identities }));
    // Other API servers relay requests for the nodes that are connected here. With a replicated embedded datastore,
    // those arrive at the datastore's peer address instead.
    if !matches!(config.store, StoreBackend::Replica(_)) {
        let relays = RelayApi::new(tunnels(), components.pki.clone());
        services.add_service(RoutingPeersServer::new(relays.clone()));
        services.add_service(ScrubPeersServer::new(ScrubPeersApi(Arc::clone(&components.scrubber))));
        services.add_service(UpgradePeersServer::new(UpgradePeersApi));
        services.add_service(RelaysServer::new(relays.clone())).add_service(KeyPeersServer::new(relays));
    }
    let kubernetes = KubernetesApi {
        outbound: Arc::clone(&components.outbound),
        pods: PodStreams::new(chain(), tunnels()),
        tunnels: tunnels(),
        node_leases: NodeLeases {
            cache: Arc::clone(&components.registry.cache),
            sessions: Arc::clone(&components.sessions),
            grace: config.node_grace,
        },
        process: ProcessPages::new(config.shown_flags.clone()),
        metrics: Arc::clone(&components.metrics),
        chain: chain(),
    };
    Ok(Services(services.routes(), KubernetesLayer(Arc::new(kubernetes))))
}

/// Adds the services that concern the daemons themselves: their files, their releases and their levels.
fn add_daemon_services(services: &mut RoutesBuilder, components: &Components) {
    let daemons = components.daemons();
    let scrubber = Arc::clone(&components.scrubber);

    services.add_service(ScrubbingServer::new(ScrubbingApi { scrubber, daemons: daemons.clone() }));
    services.add_service(UpgradesServer::new(UpgradesApi(daemons)));
    services.add_service(ClusterLevelsServer::new(ClusterLevelsApi {
        registry: Arc::clone(&components.registry),
        own: components.sessions.identity().clone(),
        members: components.members.clone(),
    }));
}

/// Adds the services for volume data and backups.
fn add_volume_services(services: &mut RoutesBuilder, components: &Components) {
    let api = || ClaimDataApi(Arc::clone(&components.volume_data));
    services.add_service(ClaimDataServer::new(api()));
    services.add_service(ImageRecoveryServer::new(api()));
    services.add_service(HostPathLocatorServer::new(api()));
    services.add_service(VolumeDirectoriesServer::new(api()));
    services.add_service(VolumeTransfersServer::new(api()));
    services.add_service(BackupCareServer::new(api()));
    services.add_service(RecoverabilityServer::new(api()));
}

/// The service for the nodes' agents.
fn nodes(components: &Components, shared: session::SessionContext) -> NodesApi {
    let heartbeat = (shared.grace / 3).min(Duration::from_secs(5));
    let heartbeat_ms = i64::try_from(heartbeat.as_millis()).unwrap_or(5_000);
    let registrar = Registrar::new(
        Arc::clone(&components.chain),
        Arc::clone(&components.sessions),
        Arc::clone(&components.copies),
        shared.routes.clone(),
        heartbeat_ms,
    );
    let access = Arc::clone(&components.chain.access);
    let tunnels = Arc::clone(&components.tunnels);
    NodesApi { registrar, access, shared: Arc::new(shared), tunnels }
}
