//! Calls to a node that have a single response. [`NodeCall`] pairs each request with the frame that answers it.

use std::time::Duration;

use futures_util::future::BoxFuture;
use minipod_proto::v1::{
    AcceptNodeRequest, ClaimDirectories, ClaimDirectoriesRequest, ClaimRemoveRequest, ConfirmPodsRequest,
    ContainerRestartStart, FindRetainedPodsRequest, ImageListRequest, ImageListResponse, ImagePruneRequest,
    ImageRemoveRequest, InspectNodeRequest, MachineRequest, MachineStatus, MachineStatusRequest, MeasureRequest,
    NodeInspection, NodeUsage, PodUse, PodUseRequest, RemoveVolumeDirectoryRequest, RetainedLogsQuery, RetainedPodList,
    ScrubRequest, ScrubStatus, SurveyVolumesRequest, Timeline, TimelineRequest, VolumeDirectoryList,
    open_stream::Request, retained_logs_query::Question, tunnel_frame::Frame,
};
use tonic::Status;

use crate::{Tenant, Tunnels, frame, unreachable};

/// A request to a node's agent, and the type of its response.
pub trait NodeCall {
    /// What the agent responds with.
    type Response;

    /// The request that opens the tunnel, and a frame that follows it if the request may be too large for the session.
    fn encode(self) -> (Request, Option<Frame>);

    /// The response, from the last frame before the tunnel's end. `None` if that frame is not the expected one.
    fn decode(last_frame: Option<Frame>) -> Option<Self::Response>;
}

/// Implements [`NodeCall`] for `request: its variant -> response: its frame`. A call without `->` only succeeds or fails.
macro_rules! node_calls {
    ($($request:ty: $variant:ident $(-> $response:ty: $frame:ident)?;)*) => {$(
        impl NodeCall for $request {
            fn encode(self) -> (Request, Option<Frame>) {
                (Request::$variant(self), None)
            }

            node_calls!(@response $($response: $frame)?);
        }
    )*};
    (@response) => {
        type Response = ();

        fn decode(_: Option<Frame>) -> Option<()> {
            Some(())
        }
    };
    (@response $response:ty: $frame:ident) => {
        type Response = $response;

        fn decode(last_frame: Option<Frame>) -> Option<$response> {
            if let Some(Frame::$frame(response)) = last_frame { Some(response) } else { None }
        }
    };
}

node_calls! {
    AcceptNodeRequest: Accept;
    ClaimDirectoriesRequest: ClaimDirectories -> ClaimDirectories: ClaimDirectories;
    ClaimRemoveRequest: ClaimRemove;
    ConfirmPodsRequest: ConfirmPods;
    ContainerRestartStart: RestartContainer;
    ImageListRequest: ImageList -> ImageListResponse: Images;
    ImagePruneRequest: ImagePrune -> ImageListResponse: Images;
    ImageRemoveRequest: ImageRemove -> ImageListResponse: Images;
    InspectNodeRequest: Inspect -> NodeInspection: Inspection;
    MeasureRequest: Measure -> NodeUsage: Usage;
    PodUseRequest: PodUse -> PodUse: PodUse;
    RemoveVolumeDirectoryRequest: RemoveVolumeDirectory;
    ScrubRequest: Scrub -> ScrubStatus: ScrubStatus;
    SurveyVolumesRequest: SurveyVolumes -> VolumeDirectoryList: VolumeDirectories;
    TimelineRequest: Timeline -> Timeline: Timeline;
}

/// Asks a node for the deleted pods whose logs it retains.
#[derive(Debug, Clone)]
pub struct FindRetainedPods {
    /// The current uid of the request's namespace.
    pub namespace_uid: String,
    /// The pods to find.
    pub request: FindRetainedPodsRequest,
}

impl NodeCall for FindRetainedPods {
    type Response = RetainedPodList;

    fn encode(self) -> (Request, Option<Frame>) {
        let question = Some(Question::Find(self.request));
        (Request::RetainedLogs(RetainedLogsQuery { namespace_uid: self.namespace_uid, question }), None)
    }

    fn decode(last_frame: Option<Frame>) -> Option<RetainedPodList> {
        if let Some(Frame::RetainedPods(list)) = last_frame { Some(list) } else { None }
    }
}

impl NodeCall for MachineRequest {
    type Response = MachineStatus;

    fn encode(self) -> (Request, Option<Frame>) {
        (Request::Machine(MachineStatusRequest {}), Some(Frame::MachineRequest(self)))
    }

    fn decode(last_frame: Option<Frame>) -> Option<MachineStatus> {
        if let Some(Frame::MachineStatus(status)) = last_frame { Some(status) } else { None }
    }
}

/// Where a call goes, and on whose behalf. A node's name converts to a call of the API server itself.
#[derive(Debug, Clone)]
pub struct CallTarget<'a> {
    node: &'a str,
    pod_uid: &'a str,
    tenant: Tenant,
}

impl<'a> CallTarget<'a> {
    /// A call of the API server itself to this node.
    #[must_use]
    pub fn node(node: &'a str) -> CallTarget<'a> {
        CallTarget { node, pod_uid: "", tenant: Tenant::SERVER }
    }

    /// The call concerns the pod with this uid, and not a later one with the same name.
    #[must_use]
    pub fn pod(self, pod_uid: &'a str) -> CallTarget<'a> {
        CallTarget { pod_uid, ..self }
    }

    /// The call counts against this tenant's share of the node's tunnels.
    #[must_use]
    pub fn tenant(self, tenant: Tenant) -> CallTarget<'a> {
        CallTarget { tenant, ..self }
    }
}

impl<'a, S: AsRef<str> + ?Sized> From<&'a S> for CallTarget<'a> {
    fn from(node: &'a S) -> CallTarget<'a> {
        CallTarget::node(node.as_ref())
    }
}

impl Tunnels {
    /// Sends a request to a node's agent, and waits for its response. `timeout` includes opening the tunnel.
    ///
    /// # Errors
    /// The agent's own error. UNAVAILABLE with [`ErrorReason::NodeUnreachable`] when the node has no session, or does
    /// not respond in time. INTERNAL when it responds with another frame than the call expects.
    ///
    /// [`ErrorReason::NodeUnreachable`]: minipod_proto::error_reason::ErrorReason::NodeUnreachable
    pub async fn call<'a, C: NodeCall>(
        &self,
        target: impl Into<CallTarget<'a>>,
        request: C,
        timeout: Duration,
    ) -> Result<C::Response, Status> {
        let target = target.into();
        let node = target.node;

        let Ok(last_frame) = tokio::time::timeout(timeout, self.exchange(target, request.encode())).await else {
            let status =
                Status::unavailable(format!("node {node} did not respond within {:.0} s", timeout.as_secs_f64()));
            return Err(unreachable(node).attach(status));
        };

        C::decode(last_frame?).ok_or_else(|| Status::internal(format!("node {node} has sent an unexpected response")))
    }

    /// Not generic, so that it is compiled once. Returns the last frame before the tunnel's end.
    fn exchange<'a>(
        &'a self,
        CallTarget { node, pod_uid, tenant }: CallTarget<'a>,
        (request, first_frame): (Request, Option<Frame>),
    ) -> BoxFuture<'a, Result<Option<Frame>, Status>> {
        Box::pin(async move {
            let tunnel = self.open_for(tenant, node, request, pod_uid).await?;
            if let Some(first_frame) = first_frame {
                // An agent that has closed the tunnel has sent the reason.
                let _ = tunnel.outbound.send(frame(first_frame)).await;
            }

            tunnel.finish().await
        })
    }
}
