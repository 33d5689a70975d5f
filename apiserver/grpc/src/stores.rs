//! The `Stores` and `StoreAdmin` gRPC services: datastore status, snapshots, membership changes, and what
//! follows a restore or a migration.

use std::{pin::Pin, sync::Arc, time::Duration};

use minipod_apiserver_members::{Members, joining::MemberAdmission};
use minipod_apiserver_migrate::set_aside;
use minipod_apiserver_nodes::history;
use minipod_apiserver_storage::{error::ApiError, keys};
use minipod_apiserver_tunnels::Tunnels;
use minipod_apiserver_write::registry::Registry;
use minipod_component_base::grpc_service;
use minipod_proto::{
    Kind,
    v1::{
        AcceptNodeRequest, AcceptNodeResponse, DiscardSetAsideRequest, DiscardSetAsideResponse, ListSetAsideRequest,
        ReopenClusterRequest, ReopenClusterResponse, SetAsideList, StoreAddMemberRequest, StoreMembers,
        StoreRemoveMemberRequest, StoreSnapshotPiece, StoreSnapshotRequest, StoreStatus, StoreStatusRequest,
        store_admin_server::StoreAdmin, stores_server::Stores,
    },
};
use minipod_store::replica::run::with_causes;
use tokio_stream::Stream;
use tonic::{Request, Response, Status};

use crate::machine_names;

/// Timeout for the agent's response to `AcceptNode`. The agent only has to write a small file.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(10);

/// The gRPC services Stores and StoreAdmin.
#[derive(Clone)]
pub struct StoresApi {
    /// The cluster's objects.
    pub registry: Arc<Registry>,
    /// The datastore's members.
    pub members: Members,
    /// The tunnels to the node agents.
    pub tunnels: Arc<Tunnels>,
}

grpc_service! {
    impl Stores for StoresApi {
        fn status(StoreStatusRequest) -> StoreStatus;
    }
}

impl StoresApi {
    async fn status(&self, _: Request<StoreStatusRequest>) -> Result<Response<StoreStatus>, Status> {
        let kind = if self.members.is_embedded() { "embedded" } else { "etcd" }.to_owned();
        Ok(Response::new(StoreStatus { kind, members: self.members.report().await? }))
    }
}

type SnapshotStream = Pin<Box<dyn Stream<Item = Result<StoreSnapshotPiece, Status>> + Send>>;

grpc_service! {
    impl StoreAdmin for StoresApi {
        type SnapshotStream;
        fn snapshot(StoreSnapshotRequest) -> SnapshotStream;
        fn add_member(StoreAddMemberRequest) -> StoreMembers;
        fn remove_member(StoreRemoveMemberRequest) -> StoreMembers;
        fn reopen(ReopenClusterRequest) -> ReopenClusterResponse;
        fn accept_node(AcceptNodeRequest) -> AcceptNodeResponse;
        fn list_set_aside(ListSetAsideRequest) -> SetAsideList;
        fn discard_set_aside(DiscardSetAsideRequest) -> DiscardSetAsideResponse;
    }
}

impl StoresApi {
    async fn snapshot(&self, _: Request<StoreSnapshotRequest>) -> Result<Response<SnapshotStream>, Status> {
        // The snapshot may come from a member that is behind the others. This read waits until such a member has caught
        // up, and fails if the member is cut off from the others.
        let warning = match self.registry.storage.revision().await {
            Ok(_) => String::new(),
            Err(error) => format!("the snapshot may lack the latest changes: {error}"),
        };

        let unavailable = |problem: String| Status::from(ApiError::Unavailable(problem));
        let chunks = self.members.snapshot().await.map_err(|error| unavailable(with_causes(&error)))?;
        let first = StoreSnapshotPiece { warning, ..StoreSnapshotPiece::default() };
        let rest = futures_util::stream::unfold(Some(chunks), move |chunks| async move {
            let mut chunks = chunks?;
            match chunks.message().await {
                Ok(chunk) => {
                    let data = chunk?.blob().to_vec().into();
                    Some((Ok(StoreSnapshotPiece { data, ..StoreSnapshotPiece::default() }), Some(chunks)))
                }
                Err(error) => Some((Err(unavailable(format!("read the snapshot: {error}"))), None)),
            }
        });
        Ok(Response::new(Box::pin(futures_util::StreamExt::chain(tokio_stream::once(Ok(first)), rest))))
    }

    async fn add_member(&self, request: Request<StoreAddMemberRequest>) -> Result<Response<StoreMembers>, Status> {
        let members = self.members.add(&request.into_inner().member).await?;
        Ok(Response::new(StoreMembers { members }))
    }

    async fn remove_member(
        &self,
        request: Request<StoreRemoveMemberRequest>,
    ) -> Result<Response<StoreMembers>, Status> {
        let before = self.members.member_admission().map(MemberAdmission::named_members).unwrap_or_default();
        let members = self.members.remove(&request.into_inner().member).await?;

        let mut removed_urls: Vec<String> = before.into_iter().flat_map(|member| member.urls).collect();
        removed_urls.retain(|url| members.iter().all(|member| !member.peer_urls.contains(url)));
        if !removed_urls.is_empty()
            && let Err(error) = machine_names::release(&self.registry.storage, &removed_urls).await
        {
            tracing::warn!(%error, "the name of the removed member may stay reserved for two minutes");
        }

        Ok(Response::new(StoreMembers { members }))
    }

    async fn reopen(&self, _: Request<ReopenClusterRequest>) -> Result<Response<ReopenClusterResponse>, Status> {
        let was_closed = self.registry.storage.reopen_cluster().await.map_err(ApiError::from)?;
        self.registry.catch_up().await?;

        Ok(Response::new(ReopenClusterResponse { was_closed }))
    }

    async fn accept_node(&self, request: Request<AcceptNodeRequest>) -> Result<Response<AcceptNodeResponse>, Status> {
        let request = request.into_inner();
        let node = keys::object_key(Kind::Node, "", &request.node)?;
        history::accept_loss(&self.registry, &node).await?;

        self.tunnels.call(&node, request, ACCEPT_TIMEOUT).await?;
        Ok(Response::new(AcceptNodeResponse {}))
    }

    async fn list_set_aside(&self, _: Request<ListSetAsideRequest>) -> Result<Response<SetAsideList>, Status> {
        Ok(Response::new(SetAsideList { entries: set_aside::list(&self.registry.storage).await? }))
    }

    async fn discard_set_aside(
        &self,
        request: Request<DiscardSetAsideRequest>,
    ) -> Result<Response<DiscardSetAsideResponse>, Status> {
        set_aside::discard(&self.registry.storage, &request.get_ref().id).await?;
        Ok(Response::new(DiscardSetAsideResponse {}))
    }
}
