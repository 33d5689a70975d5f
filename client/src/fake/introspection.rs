//! The fake API server's version, its user and the timelines of its pods. The other methods of these services fail.

use futures_util::stream::BoxStream;
use minipod_component_base::grpc_service;
use minipod_component_base::version::VERSION;
use minipod_proto::v1::identities_server::Identities;
use minipod_proto::v1::inspections_server::Inspections;
use minipod_proto::v1::versions_server::Versions;
use minipod_proto::v1::{
    CanIRequest, CanIResponse, CreateJoinTokenRequest, CreateJoinTokenResponse, CreateTokenRequest,
    DeleteJoinTokenRequest, DeleteJoinTokenResponse, InspectMembersRequest, InspectNodeRequest, InspectStoreRequest,
    JoinRequest, JoinResponse, ListJoinTokensRequest, ListJoinTokensResponse, ListScrubServersRequest,
    MembersInspection, NodeInspection, PodTokenRequest, PodUse, PodUseRequest, RenewRequest, ReviewTokenRequest,
    ReviewTokenResponse, ScrubRequest, ScrubServerList, ScrubStatus, ServerVersion, StorePiece, Timeline,
    TimelineRequest, TokenResponse, UsageReport, UsageRequest, VersionRequest, WhoAmIRequest, WhoAmIResponse,
};
use tonic::{Request, Response, Status};

use super::{RpcResult, Shared};

type StoreStream = BoxStream<'static, Result<StorePiece, Status>>;

grpc_service! {
    impl Versions for Shared {
        fn get(VersionRequest) -> ServerVersion = server_version;
    }
}

grpc_service! {
    impl Identities for Shared {
        fn who_am_i(WhoAmIRequest) -> WhoAmIResponse;
        fn can_i(CanIRequest) -> CanIResponse = unimplemented;
        fn create_join_token(CreateJoinTokenRequest) -> CreateJoinTokenResponse = unimplemented;
        fn list_join_tokens(ListJoinTokensRequest) -> ListJoinTokensResponse = unimplemented;
        fn delete_join_token(DeleteJoinTokenRequest) -> DeleteJoinTokenResponse = unimplemented;
        fn join(JoinRequest) -> JoinResponse = unimplemented;
        fn renew(RenewRequest) -> JoinResponse = unimplemented;
        fn create_token(CreateTokenRequest) -> TokenResponse = unimplemented;
        fn pod_token(PodTokenRequest) -> TokenResponse = unimplemented;
        fn review_token(ReviewTokenRequest) -> ReviewTokenResponse = unimplemented;
    }
}

grpc_service! {
    impl Inspections for Shared {
        type StoreStream;
        fn store(InspectStoreRequest) -> StoreStream = unimplemented;
        fn members(InspectMembersRequest) -> MembersInspection = unimplemented;
        fn node(InspectNodeRequest) -> NodeInspection = unimplemented;
        fn node_usage(UsageRequest) -> UsageReport = unimplemented;
        fn pod_usage(UsageRequest) -> UsageReport = unimplemented;
        fn pod_timeline(TimelineRequest) -> Timeline;
        fn get_pod_use(PodUseRequest) -> PodUse = unimplemented;
        fn list_scrub_servers(ListScrubServersRequest) -> ScrubServerList = unimplemented;
        fn scrub(ScrubRequest) -> ScrubStatus = unimplemented;
    }
}

impl Shared {
    async fn server_version(&self, _: Request<VersionRequest>) -> RpcResult<ServerVersion> {
        Ok(Response::new(ServerVersion { version: VERSION.to_owned() }))
    }

    async fn who_am_i(&self, _: Request<WhoAmIRequest>) -> RpcResult<WhoAmIResponse> {
        Ok(Response::new(WhoAmIResponse { user: "dev".to_owned(), ..WhoAmIResponse::default() }))
    }

    async fn pod_timeline(&self, _: Request<TimelineRequest>) -> RpcResult<Timeline> {
        Ok(Response::new(Timeline { node_problem: "the fake has no nodes to ask".to_owned(), ..Timeline::default() }))
    }

    async fn unimplemented<R, T>(&self, _: Request<R>) -> RpcResult<T> {
        Err(Status::unimplemented("the fake lacks this method"))
    }
}
