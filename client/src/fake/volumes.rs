//! The fake API server's `Volumes` service. No node has data.

use futures_util::stream::BoxStream;
use minipod_component_base::grpc_service;
use minipod_proto::v1::volumes_server::Volumes;
use minipod_proto::v1::{
    DiscardCopiesRequest, DiscardedCopies, DrainPlan, HostPathLocation, ListVolumeDirectoriesRequest,
    LocateHostPathRequest, MeasureClaimsRequest, MeasuredClaims, PlanDrainRequest, RecoverVolumeRequest,
    RemoveVolumeDirectoryRequest, VolumeDirectory, VolumeDirectoryList, VolumeTransferFrame,
};
use tonic::{Request, Response, Status, Streaming};

use super::{Fake, RpcResult, Shared};

type TransferStream = BoxStream<'static, Result<VolumeTransferFrame, Status>>;

impl Fake {
    /// Sets the response to every search for a host path.
    pub fn put_host_path_location(&self, location: HostPathLocation) {
        self.shared.lock().host_path_location = location;
    }

    /// Sets the plan for every drain.
    pub fn put_drain_plan(&self, plan: DrainPlan) {
        self.shared.lock().drain_plan = plan;
    }
}

grpc_service! {
    impl Volumes for Shared {
        type TransferStream;
        fn measure(MeasureClaimsRequest) -> MeasuredClaims;
        fn discard(DiscardCopiesRequest) -> DiscardedCopies;
        fn list_directories(ListVolumeDirectoriesRequest) -> VolumeDirectoryList;
        fn remove_directory(RemoveVolumeDirectoryRequest) -> VolumeDirectory;
        fn recover(RecoverVolumeRequest) -> VolumeDirectory;
        fn transfer(Streaming<VolumeTransferFrame>) -> TransferStream;
        fn locate_host_path(LocateHostPathRequest) -> HostPathLocation;
        fn plan_drain(PlanDrainRequest) -> DrainPlan;
    }
}

impl Shared {
    async fn measure(&self, _: Request<MeasureClaimsRequest>) -> RpcResult<MeasuredClaims> {
        Ok(Response::new(MeasuredClaims::default()))
    }

    async fn discard(&self, _: Request<DiscardCopiesRequest>) -> RpcResult<DiscardedCopies> {
        Ok(Response::new(DiscardedCopies::default()))
    }

    async fn list_directories(&self, _: Request<ListVolumeDirectoriesRequest>) -> RpcResult<VolumeDirectoryList> {
        Ok(Response::new(VolumeDirectoryList::default()))
    }

    async fn remove_directory(&self, _: Request<RemoveVolumeDirectoryRequest>) -> RpcResult<VolumeDirectory> {
        Err(Status::not_found("there is no such directory"))
    }

    async fn recover(&self, _: Request<RecoverVolumeRequest>) -> RpcResult<VolumeDirectory> {
        Err(Status::not_found("there is no such deleted volume"))
    }

    async fn transfer(&self, _: Request<Streaming<VolumeTransferFrame>>) -> RpcResult<TransferStream> {
        Err(Status::unimplemented("the fake transfers no volumes"))
    }

    async fn locate_host_path(&self, _: Request<LocateHostPathRequest>) -> RpcResult<HostPathLocation> {
        Ok(Response::new(self.lock().host_path_location.clone()))
    }

    async fn plan_drain(&self, _: Request<PlanDrainRequest>) -> RpcResult<DrainPlan> {
        Ok(Response::new(self.lock().drain_plan.clone()))
    }
}
