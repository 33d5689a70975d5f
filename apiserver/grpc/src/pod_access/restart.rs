//! Restarts one container of a pod. The request goes straight to the pod's node, and changes no object.

use std::time::{Duration, Instant};

use minipod_apiserver_auth::Caller;
use minipod_apiserver_storage::{error::ApiError, keys};
use minipod_apiserver_tunnels::CallTarget;
use minipod_proto::{
    Kind, Resource,
    v1::{ContainerRestartStart, RestartContainerRequest, RestartContainerResponse},
};
use tonic::{Request, Response, Status};

use super::{PodAccessApi, restart_refusal::refusal};

/// Timeout for the agent's response. It is shorter than the client timeout.
const NODE_TIMEOUT: Duration = Duration::from_secs(8);

impl PodAccessApi {
    pub(super) async fn restart_container(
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
        if let Some(reason) = refusal(pod, &container, node) {
            return Err(Status::failed_precondition(reason));
        }

        let target = CallTarget::node(node_name).pod(pod.uid());
        let start = ContainerRestartStart { container, container_id, user, grace_period_seconds };
        let sent = Instant::now();
        let Err(status) = self.tunnels.call(target, start, NODE_TIMEOUT).await else {
            return Ok(Response::new(RestartContainerResponse {}));
        };

        // A client would take UNAVAILABLE for a failure of this API server.
        let outlook = if sent.elapsed() >= NODE_TIMEOUT { ", and may still restart the container" } else { "" };
        Err(Status::failed_precondition(format!("{}{outlook}", status.message())))
    }
}
