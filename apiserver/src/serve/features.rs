//! Starts the features, and connects them to each other. Each has a crate with its controllers and gRPC services.

use std::{net::SocketAddr, sync::Arc};

use minipod_apiserver_binding::SchedulerLink;
use minipod_apiserver_image_replicas::ImageReplicas;
use minipod_apiserver_network::NetworkTables;
use minipod_apiserver_nodes::{gateway::GatewayTables, session::SessionContext};
use minipod_apiserver_problems::{ProblemFinder, ProblemInputs};
use minipod_apiserver_runtime::Runtime;
use minipod_apiserver_volumes::Volumes;
use minipod_proto::annotation_record::RecordType;
use tokio::sync::{mpsc, watch};
use tonic::service::RoutesBuilder;

use super::{Components, Config, StoreBackend};

/// Capacity of the channel that reports newly connected nodes to the volume controllers, which drain it promptly.
const NEW_SESSION_QUEUE_SIZE: usize = 256;

/// The records in annotations that the problem scanner checks.
const RECORDS: &[&[RecordType]] = &[
    minipod_proto::RECORDS,
    minipod_api_types::RECORDS,
    minipod_volume_binding::RECORDS,
    minipod_controllers::RECORDS,
    minipod_apiserver_network::RECORDS,
    minipod_apiserver_nodes::RECORDS,
    minipod_apiserver_recovery::RECORDS,
];

/// The running features.
pub(super) struct Features {
    pub gateway: GatewayTables,
    pub network: NetworkTables,
    image_replicas: ImageReplicas,
    volumes: Volumes,
    problems: Arc<ProblemFinder>,
    /// Tells the problem scanner whether a scheduler is connected.
    pub scheduler_link: watch::Sender<SchedulerLink>,
    /// Carries the name of each node whose agent opens a session on this server.
    begun_sessions: mpsc::Sender<String>,
}

impl Features {
    /// `secure` is the address of the secure port.
    pub fn start(components: &Components, config: &Config, secure: Option<SocketAddr>) -> Features {
        let Components { runtime, members, key_manager, own_failures, .. } = components;

        let gateway = minipod_apiserver_gateway::start(runtime);

        let api_port = secure.map_or(0, |address| address.port());
        let network = minipod_apiserver_network::start(runtime, members.clone(), api_port);

        let image_replicas = ImageReplicas::new(&runtime.registry, &runtime.tunnels);
        minipod_apiserver_images::start(runtime, &image_replicas);

        let (begun_sessions, new_sessions) = mpsc::channel(NEW_SESSION_QUEUE_SIZE);
        let volumes = Volumes::new(runtime, &image_replicas, key_manager);
        volumes.start(runtime, new_sessions);

        let scheduler_link = watch::Sender::default();
        let inputs = ProblemInputs {
            members: members.clone(),
            own_failures: Arc::clone(own_failures),
            gateway: gateway.clone(),
            scheduler: scheduler_link.subscribe(),
            records: RECORDS,
            member_certificate: match &config.store {
                StoreBackend::Replica(replica) => replica.tls.as_ref().map(|files| files.cert.clone()),
                StoreBackend::Etcd(_) | StoreBackend::Embedded(_) => None,
            },
            state_dir: config.pki.dir.clone(),
            time_scale: config.problem_time_scale,
            changes_of_finish: minipod_apiserver_network::open_ports::changes_of_finish,
            local_datastore: minipod_apiserver_volumes::local_datastore,
        };
        let problems = minipod_apiserver_problems::start(runtime, inputs);

        Features { gateway, network, image_replicas, volumes, problems, scheduler_link, begun_sessions }
    }

    pub fn add_services(&self, routes: &mut RoutesBuilder, components: &Components, config: &Config) {
        let runtime = &components.runtime;
        let haste = config.problem_time_scale.divisor();

        minipod_apiserver_gateway::add_services(routes, runtime, self.gateway.clone(), haste);
        minipod_apiserver_network::add_services(routes, runtime, components.members.clone());
        minipod_apiserver_images::add_services(routes, runtime, &self.image_replicas);
        self.volumes.add_services(routes);
        minipod_apiserver_problems::add_services(routes, runtime, Arc::clone(&self.problems));
    }

    /// What the sessions of all nodes share, including the features' tables that they send to the agents.
    pub fn session_context(&self, runtime: &Runtime) -> SessionContext {
        SessionContext {
            registry: Arc::clone(&runtime.registry),
            sessions: Arc::clone(&runtime.sessions),
            recorder: runtime.chain.recorder.clone(),
            begun_sessions: self.begun_sessions.clone(),
            routes: self.network.routes.clone(),
            rules: self.network.services.clone(),
            policies: self.network.policies.clone(),
            gateway: self.gateway.clone(),
            addresses: self.network.virtual_ips.clone(),
            grace: runtime.node_grace,
        }
    }
}
