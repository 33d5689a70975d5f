//! The `NodePages` gRPC service: authorizes requests to a node's kubelet-compatible HTTP endpoints.

use std::sync::Arc;

use minipod_apiserver_auth::AccessControl;
use minipod_component_base::grpc_service;
use minipod_proto::v1::{ReviewPageRequest, ReviewPageResponse, node_pages_server::NodePages};
use tonic::{Code, Request, Response, Status};

/// The `NodePages` gRPC service.
pub struct NodePagesApi(pub Arc<AccessControl>);

grpc_service! {
    impl NodePages for NodePagesApi {
        fn review(ReviewPageRequest) -> ReviewPageResponse;
    }
}

impl NodePagesApi {
    async fn review(&self, request: Request<ReviewPageRequest>) -> Result<Response<ReviewPageResponse>, Status> {
        let review = match self.0.review_page(request.get_ref()).await {
            Ok(()) => ReviewPageResponse { authenticated: true, allowed: true, reason: String::new() },
            Err(refusal) if matches!(refusal.code(), Code::Unauthenticated | Code::PermissionDenied) => {
                let authenticated = refusal.code() == Code::PermissionDenied;
                ReviewPageResponse { authenticated, allowed: false, reason: refusal.message().to_owned() }
            }
            Err(other) => return Err(other),
        };
        Ok(Response::new(review))
    }
}
