//! Reports when the stages of a pod's startup happened, and which clients have used a pod that sleeps
//! (is paused or stopped) when idle.
//!
//! The datastore stores none of these timestamps, so they cost no writes. The commit time is in this server's cache,
//! and the stages on the node are in the agent's record of the pod.

use std::time::{Duration, UNIX_EPOCH};

use minipod_apiserver_storage::{error::ApiError, keys};
use minipod_apiserver_tunnels::CallTarget;
use minipod_decisions::sleep::name_client;
use minipod_proto::{
    Kind,
    v1::{PodUse, PodUseRequest, Timeline, TimelineRequest},
};
use tonic::{Request, Response, Status};

use super::InspectionsApi;

/// Timeout for the agent's response. It is longer than the time that a tunnel waits for an agent to reconnect, and
/// shorter than the client timeout.
const NODE_TIMEOUT: Duration = Duration::from_secs(8);

impl InspectionsApi {
    pub(super) async fn pod_timeline(&self, request: Request<TimelineRequest>) -> Result<Response<Timeline>, Status> {
        let request = request.into_inner();
        let key = keys::object_key(Kind::Pod, &request.namespace, &request.pod)?;
        self.registry.catch_up().await?;
        let entry = self.registry.cache.get(Kind::Pod, &key).ok_or(ApiError::NotFound { kind: Kind::Pod, key })?;
        let uid = &entry.object.meta().uid;
        if !request.uid.is_empty() && request.uid != *uid {
            let text = format!("uid: pod {} has the uid {uid}: it is another pod now", entry.key);
            return Err(Status::failed_precondition(text));
        }

        let committed = (entry.committed_us > 0).then(|| UNIX_EPOCH + Duration::from_micros(entry.committed_us));
        let mut timeline = Timeline { committed: committed.map(Into::into), ..Timeline::default() };
        let node = entry.node();
        if node.is_empty() {
            return Ok(Response::new(timeline));
        }

        match self.daemons.tunnels.call(CallTarget::node(node).pod(uid), request, NODE_TIMEOUT).await {
            Ok(of_node) => timeline.stages = of_node.stages,
            Err(status) => timeline.node_problem = status.message().to_owned(),
        }
        Ok(Response::new(timeline))
    }

    pub(super) async fn get_pod_use(&self, request: Request<PodUseRequest>) -> Result<Response<PodUse>, Status> {
        let request = request.into_inner();
        let key = keys::object_key(Kind::Pod, &request.namespace, &request.pod)?;
        let cache = &*self.registry.cache;
        cache.wait_until_loaded().await?;
        let entry = cache.get(Kind::Pod, &key).ok_or(ApiError::NotFound { kind: Kind::Pod, key })?;
        let node = entry.node();
        let meta = entry.object.meta();
        if node.is_empty() {
            return Ok(Response::new(PodUse::default()));
        }

        let response = self.daemons.tunnels.call(CallTarget::node(node).pod(&meta.uid), request, NODE_TIMEOUT).await;
        let mut found =
            response.unwrap_or_else(|status| PodUse { node_problem: status.message().to_owned(), ..PodUse::default() });
        found.clients.iter_mut().for_each(|client| name_client(client, &meta.namespace, cache));
        Ok(Response::new(found))
    }
}
