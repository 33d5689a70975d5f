//! The `Containers` gRPC service, which restarts one container of a pod. The request goes straight to the pod's node,
//! and changes no object.

use std::{sync::Arc, time::Duration};

use minipod_apiserver_auth::Caller;
use minipod_apiserver_storage::{error::ApiError, keys};
use minipod_apiserver_tunnels::Tunnels;
use minipod_apiserver_write::registry::Registry;
use minipod_component_base::grpc_service;
use minipod_decisions::container_restart;
use minipod_proto::{
    Kind, Resource, features,
    v1::{
        ContainerRestartStart, Pod, RestartContainerRequest, RestartContainerResponse, containers_server::Containers,
        open_stream,
    },
};
use tonic::{Code, Request, Response, Status};

/// Timeout for the agent's response. It is shorter than the client timeout.
const NODE_TIMEOUT: Duration = Duration::from_secs(8);

/// The `Containers` gRPC service.
pub struct ContainersApi {
    /// The cluster's objects.
    pub registry: Arc<Registry>,
    /// The tunnels to the node agents.
    pub tunnels: Arc<Tunnels>,
}

grpc_service! {
    impl Containers for ContainersApi {
        fn restart(RestartContainerRequest) -> RestartContainerResponse;
    }
}

impl ContainersApi {
    async fn restart(
        &self,
        request: Request<RestartContainerRequest>,
    ) -> Result<Response<RestartContainerResponse>, Status> {
        let user = Caller::of(&request).user.name.clone();
        let RestartContainerRequest { namespace, pod, container, container_id, grace_period_seconds } =
            request.into_inner();
        let key = keys::object_key(Kind::Pod, &namespace, &pod)?;

        self.registry.catch_up().await?;
        let entry = self.registry.cache.get(Kind::Pod, &key);
        let Some(pod) = entry.as_ref().and_then(|entry| entry.object.as_pod()) else {
            return Err(ApiError::NotFound { kind: Kind::Pod, key }.into());
        };

        let node_name = &pod.spec().node_name;
        let node = self.registry.cache.get(Kind::Node, node_name);
        let node = node.as_ref().and_then(|node| node.object.as_node());
        if let Some(reason) = container_restart::refusal(pod, &container, node) {
            return Err(Status::failed_precondition(reason));
        }
        if grace_period_seconds.is_some() && !node.is_some_and(|node| node.declares(features::COMMAND_OPTIONS)) {
            let message = format!("the agent of node {node_name} is too old for a restart with a timeout: upgrade it");
            return Err(Status::failed_precondition(message));
        }

        let start = ContainerRestartStart { container, container_id, user, grace_period_seconds };
        let message = match tokio::time::timeout(NODE_TIMEOUT, self.forward(pod, start)).await {
            Ok(Ok(())) => return Ok(Response::new(RestartContainerResponse {})),
            Ok(Err(status)) if matches!(status.code(), Code::Unimplemented | Code::InvalidArgument) => {
                format!("node {node_name} or its API server is too old to restart a container: upgrade it")
            }
            Ok(Err(status)) => status.message().to_owned(),
            Err(_) => format!(
                "node {node_name} did not respond within {} s, and may still restart the container",
                NODE_TIMEOUT.as_secs()
            ),
        };

        // A client would take UNAVAILABLE for a failure of this API server.
        Err(Status::failed_precondition(message))
    }

    async fn forward(&self, pod: &Pod, start: ContainerRestartStart) -> Result<(), Status> {
        let request = open_stream::Request::RestartContainer(start);
        let mut tunnel = self.tunnels.open(&pod.spec().node_name, request, pod.uid()).await?;
        while tunnel.next().await?.is_some() {}
        Ok(())
    }
}
