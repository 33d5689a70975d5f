//! Requests from a controller to a node. Controllers are pure, so a plan only lists the queries that it needs. The
//! controller manager sends them in the background, and runs the task again when a response arrives.
//!
//! A response is kept for as long as every plan of the task repeats its query. A query that a plan omits is cancelled
//! and forgotten. Nothing is stored, so a new leader sends the queries again.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use minipod_api_types::image_pins::ImagePin;
use minipod_proto::v1::Pod;
use minipod_routing::samples::EndpointSamples;

/// A request to one node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct NodeQuery {
    /// The node's name. Empty for a request to the API server itself.
    pub node: String,
    /// What the node should do.
    pub request: NodeRequest,
    /// Distinguishes otherwise equal queries, such as by the time when each became due. A new value sends the request
    /// again.
    pub attempt: i64,
}

/// What a controller can ask of a node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum NodeRequest {
    /// Finds the content that a new pod on this node would get, without downloading layers. The pull policy `Always`
    /// asks the registry. The response is [`NodeResponse::Image`].
    ResolveImage(WantedImage),
    /// Pulls or fetches an image, so that a pod can start without the registry. Without a pin, the node first resolves
    /// the reference. The response is [`NodeResponse::Image`].
    ProvideImage(WantedImage, Option<ImagePin>),
    /// Waits until the controllers' view shows all that had happened to the pods with these uids when the node received
    /// the request. The response is [`NodeResponse::Confirmed`].
    ConfirmPods(Vec<String>),
    /// Has the API server admit the next pod of the ReplicaSet with this key, in a dry run without quotas. The response
    /// is [`NodeResponse::Admitted`]. A refusal is the error [`NodeQueryErrorKind::AccessDenied`].
    AdmitPod(String),
    /// Has the API server ask all gateways for a sample of their requests. The response is [`NodeResponse::Requests`].
    SampleRequests {
        /// The backends' Services, as `NAMESPACE/NAME`.
        services: Vec<String>,
        /// Earlier requests are not needed.
        since_ms: i64,
    },
    /// Sends a request after this many seconds.
    Delayed(u32, Box<NodeRequest>),
}

impl NodeRequest {
    /// The delay in seconds, and the request that is sent after it.
    #[must_use]
    pub fn split_delay(&self) -> (u32, &NodeRequest) {
        match self {
            NodeRequest::Delayed(delay_s, request) => (*delay_s, request),
            request => (0, request),
        }
    }
}

/// An image as a pod would request it.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct WantedImage {
    /// The reference, as the template spells it.
    pub reference: String,
    /// The `imagePullPolicy`, with its default applied.
    pub pull_policy: String,
    /// The pull Secrets as `NAMESPACE/NAME`, including those of the service account.
    pub pull_secrets: Vec<String>,
}

/// A node's response to a [`NodeRequest`].
#[derive(Debug, Clone, PartialEq)]
pub enum NodeResponse {
    /// The content of the requested image.
    Image(ImagePin),
    /// The pods' statuses are up to date.
    Confirmed,
    /// Admission accepts the pod.
    Admitted(Box<AdmittedPod>),
    /// What the gateways have sampled. It is shared, because each reconcile pass gets a copy of the responses.
    Requests(Arc<SampledRequests>),
}

/// The result of [`NodeRequest::SampleRequests`].
#[derive(Debug, Clone, Default, PartialEq)]
pub struct SampledRequests {
    /// When the gateways were asked. The samples' ages refer to this time.
    pub taken_ms: i64,
    /// The reports of all gateways that have responded.
    pub endpoints: Vec<EndpointSamples>,
}

/// The result of [`NodeRequest::AdmitPod`].
#[derive(Debug, Clone, PartialEq)]
pub struct AdmittedPod {
    /// The pod as it would be stored.
    pub pod: Pod,
    /// The nodes that have no room for it even without the other pods of its Deployment.
    pub full_nodes: BTreeSet<String>,
}

/// Why a query has failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeQueryError {
    /// The cause, for decisions.
    pub kind: NodeQueryErrorKind,
    /// The cause, for users.
    pub message: String,
}

/// The causes of a [`NodeQueryError`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeQueryErrorKind {
    /// The node has no session, or has not responded in time.
    NodeUnreachable,
    /// The image does not exist, or not for the node's architecture.
    ImageNotFound,
    /// The registry has refused the credentials, or admission the pod.
    AccessDenied,
    /// The reference or the image's content is invalid.
    InvalidImage,
    /// The registry has asked for fewer requests.
    RateLimited {
        /// How long to wait before the next request.
        retry_after_s: u32,
    },
    /// A cause that can pass: a registry outage, unreachable replica holders or a full disk.
    Unavailable,
}

/// The outcome of a query.
pub type NodeQueryResult = Result<NodeResponse, NodeQueryError>;

/// The outcomes of a task's finished queries.
pub type NodeResponses = BTreeMap<NodeQuery, NodeQueryResult>;

/// The responses of a task that has sent no query.
pub static NO_RESPONSES: NodeResponses = NodeResponses::new();
