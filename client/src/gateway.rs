//! Client calls about the gateway, the built-in reverse proxy on each node that serves Ingresses and Gateways.
//!
//! Every call can fail with `Unreachable`, `Unavailable`, `Timeout` or `Denied`, among others; see [`ClientError`].

use minipod_proto::Kind;
use minipod_proto::v1::gateway_client::GatewayClient;
use minipod_proto::v1::{
    AccessLogRequest, AccessLogResponse, ExplainRouteRequest, RouteExplanation, TrafficReport, TrafficRequest,
};

use crate::calls::subject;
use crate::client::Client;
use crate::error::{ClientError, Operation};
use crate::servers::Retry;

fn route_subject(kind: &str, namespace: &str, name: &str) -> String {
    if kind.is_empty() {
        subject(Kind::Ingress, namespace, name)
    } else {
        format!("{} {namespace}/{name}", kind.to_lowercase())
    }
}

impl Client {
    /// Traces a request from the nodes to the pods, or checks each rule of an Ingress or of a route.
    ///
    /// # Errors
    /// `NotFound`, `Invalid`, and the errors common to all calls.
    pub async fn explain_route(&self, request: ExplainRouteRequest) -> Result<RouteExplanation, ClientError> {
        let ExplainRouteRequest { namespace, name, url, kind } = &request;
        let object = if url.is_empty() { route_subject(kind, namespace, name) } else { "the URL".to_owned() };
        let call = |channel| async { GatewayClient::new(channel).explain(request.clone()).await };
        self.call(Operation::new("explain", object), Retry::Always, call).await
    }

    /// Reads the last hour's request counts of the Ingresses and routes that the caller may read.
    ///
    /// # Errors
    /// `Invalid`, and the errors common to all calls.
    pub async fn traffic(&self, request: TrafficRequest) -> Result<TrafficReport, ClientError> {
        let call = |channel| async { GatewayClient::new(channel).traffic(request.clone()).await };
        self.call(Operation::new("read", "the traffic history".to_owned()), Retry::Always, call).await
    }

    /// Reads the newest requests that the nodes' gateways have served for an Ingress or a route.
    ///
    /// # Errors
    /// `NotFound`, `Refused` for an Ingress owned by another controller, and the errors common to all calls.
    pub async fn access_log(&self, request: AccessLogRequest) -> Result<AccessLogResponse, ClientError> {
        let operation =
            Operation::new("read the log of", route_subject(&request.kind, &request.namespace, &request.name));
        let call = |channel| async { GatewayClient::new(channel).access_log(request.clone()).await };
        self.call(operation, Retry::Always, call).await
    }
}
