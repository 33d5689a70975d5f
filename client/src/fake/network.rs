//! The fake API server's `Network` service. Its nodes do not encrypt.

use minipod_component_base::grpc_service;
use minipod_proto::v1::network_server::Network;
use minipod_proto::v1::open_port::Scope;
use minipod_proto::v1::{
    ClusterEncryption, GetEncryptionStageRequest, ListOpenPortsRequest, OpenPortList, SetEncryptionStageRequest,
};
use tonic::{Request, Response, Status};

use super::{Fake, RpcResult, Shared};

impl Fake {
    /// Sets the list of open ports. A request gets those that match its filters.
    pub fn put_open_ports(&self, list: OpenPortList) {
        self.shared.lock().open_ports = list;
    }
}

grpc_service! {
    impl Network for Shared {
        fn get_encryption_stage(GetEncryptionStageRequest) -> ClusterEncryption;
        fn set_encryption_stage(SetEncryptionStageRequest) -> ClusterEncryption;
        fn list_open_ports(ListOpenPortsRequest) -> OpenPortList;
    }
}

impl Shared {
    async fn get_encryption_stage(&self, _: Request<GetEncryptionStageRequest>) -> RpcResult<ClusterEncryption> {
        Ok(Response::new(ClusterEncryption::default()))
    }

    async fn set_encryption_stage(&self, _: Request<SetEncryptionStageRequest>) -> RpcResult<ClusterEncryption> {
        Err(Status::unimplemented("the fake encrypts nothing"))
    }

    async fn list_open_ports(&self, request: Request<ListOpenPortsRequest>) -> RpcResult<OpenPortList> {
        let mut list = self.lock().open_ports.clone();

        let ListOpenPortsRequest { node, only_public } = request.into_inner();
        list.ports.retain(|port| node.is_empty() || port.node == node);
        list.ports.retain(|port| !only_public || port.scope() == Scope::Public);
        Ok(Response::new(list))
    }
}
