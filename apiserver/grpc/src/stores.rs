//! The `Stores` and `StoreAdmin` gRPC services: datastore status, snapshots and membership changes.

use std::{pin::Pin, sync::Arc};

use minipod_apiserver_members::{Members, compat::is_old_version, joining::MemberAdmission};
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::registry::Registry;
use minipod_component_base::grpc_service;
use minipod_proto::v1::{
    StoreAddMemberRequest, StoreMembers, StoreRemoveMemberRequest, StoreSnapshotPiece, StoreSnapshotRequest,
    StoreStatus, StoreStatusRequest, store_admin_server::StoreAdmin, stores_server::Stores,
};
use minipod_store::replica::run::with_causes;
use tokio_stream::Stream;
use tonic::{Request, Response, Status};

use crate::machine_names;

/// The gRPC services Stores and StoreAdmin.
#[derive(Clone)]
pub struct StoresApi {
    /// The cluster's objects.
    pub registry: Arc<Registry>,
    /// The datastore's members.
    pub members: Members,
}

grpc_service! {
    impl Stores for StoresApi {
        fn status(StoreStatusRequest) -> StoreStatus;
    }
}

impl StoresApi {
    async fn status(&self, _: Request<StoreStatusRequest>) -> Result<Response<StoreStatus>, Status> {
        let kind = if self.members.is_embedded() { "embedded" } else { "etcd" }.to_owned();
        let mut store_status = StoreStatus { kind, members: self.members.report().await?, servers: Vec::new() };
        if store_status.members.iter().any(is_old_version) {
            store_status.servers =
                self.registry.cache.replicas().into_values().map(|replica| replica.address).collect();
            store_status.servers.sort_unstable();
            store_status.servers.dedup();
        }
        Ok(Response::new(store_status))
    }
}

type SnapshotStream = Pin<Box<dyn Stream<Item = Result<StoreSnapshotPiece, Status>> + Send>>;

grpc_service! {
    impl StoreAdmin for StoresApi {
        type SnapshotStream;
        fn snapshot(StoreSnapshotRequest) -> SnapshotStream;
        fn add_member(StoreAddMemberRequest) -> StoreMembers;
        fn remove_member(StoreRemoveMemberRequest) -> StoreMembers;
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
}
