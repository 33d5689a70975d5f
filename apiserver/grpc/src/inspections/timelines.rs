//! The `Timelines` gRPC service: reports when the stages of a pod's startup happened, and which clients have used a pod
//! that sleeps (is paused or stopped) when idle.
//!
//! The datastore stores none of these timestamps, so they cost no writes. The commit time is in this server's cache,
//! and the stages on the node are in the agent's record of the pod.

use std::{
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use minipod_apiserver_storage::{error::ApiError, keys};
use minipod_apiserver_tunnels::Tunnels;
use minipod_apiserver_write::registry::Registry;
use minipod_component_base::grpc_service;
use minipod_decisions::sleep::name_client;
use minipod_proto::{
    Kind,
    v1::{PodUse, PodUseRequest, Timeline, TimelineRequest, open_stream, timelines_server, tunnel_frame::Frame},
};
use tonic::{Code, Request, Response, Status};

/// Timeout for the agent's response. It is longer than the time that a tunnel waits for an agent to reconnect, and
/// shorter than the client timeout.
const NODE_TIMEOUT: Duration = Duration::from_secs(8);

/// The `Timelines` gRPC service.
pub struct TimelinesApi {
    /// The cluster's objects.
    pub registry: Arc<Registry>,
    /// The tunnels to the node agents.
    pub tunnels: Arc<Tunnels>,
}

impl TimelinesApi {
    /// Queries the agent for its `records` of a pod. `extract` finds the response in a frame. The error is a message
    /// for the user.
    async fn ask<T: Default>(
        &self,
        node: &str,
        query: open_stream::Request,
        uid: &str,
        records: &str,
        extract: fn(Frame) -> Option<T>,
    ) -> Result<T, String> {
        let ask = async { self.tunnels.open(node, query, uid).await?.last_response(extract).await };
        match tokio::time::timeout(NODE_TIMEOUT, ask).await {
            Ok(Ok(response)) => Ok(response.unwrap_or_default()),
            Ok(Err(status)) if status.code() == Code::Unimplemented => {
                Err(format!("the agent of node {node} is too old to record {records}"))
            }
            Ok(Err(status)) => Err(status.message().to_owned()),
            Err(_) => Err(format!("node {node} did not respond within {} s", NODE_TIMEOUT.as_secs())),
        }
    }
}

grpc_service! {
    impl timelines_server::Timelines for TimelinesApi {
        fn get(TimelineRequest) -> Timeline;
        fn get_use(PodUseRequest) -> PodUse;
    }
}

impl TimelinesApi {
    async fn get(&self, request: Request<TimelineRequest>) -> Result<Response<Timeline>, Status> {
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

        let stages_in = |frame| if let Frame::Timeline(found) = frame { Some(found.stages) } else { None };
        match self.ask(node, open_stream::Request::Timeline(request), uid, "stages", stages_in).await {
            Ok(stages) => timeline.stages = stages,
            Err(problem) => timeline.node_problem = problem,
        }
        Ok(Response::new(timeline))
    }

    async fn get_use(&self, request: Request<PodUseRequest>) -> Result<Response<PodUse>, Status> {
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

        let use_in = |frame| if let Frame::PodUse(found) = frame { Some(found) } else { None };
        let response = self.ask(node, open_stream::Request::PodUse(request), &meta.uid, "clients", use_in).await;
        let mut found = response.unwrap_or_else(|node_problem| PodUse { node_problem, ..PodUse::default() });
        found.clients.iter_mut().for_each(|client| name_client(client, &meta.namespace, cache));
        Ok(Response::new(found))
    }
}
