//! The fake API server's `OpenPorts` service. It behaves like an older server without the service until a test sets a
//! list.

use minipod_component_base::grpc_service;
use minipod_proto::v1::open_port::Scope;
use minipod_proto::v1::open_ports_server::OpenPorts;
use minipod_proto::v1::{ListOpenPortsRequest, OpenPortList};
use tonic::{Request, Response, Status};

use super::{Fake, RpcResult, Shared};

/// A separate type, because other services also have a `list` method.
pub(super) struct FakeOpenPorts(pub Shared);

impl Fake {
    /// Sets the list of open ports. A request gets those that match its filters.
    pub fn put_open_ports(&self, list: OpenPortList) {
        self.shared.lock().open_ports = Some(list);
    }
}

grpc_service! {
    impl OpenPorts for FakeOpenPorts {
        fn list(ListOpenPortsRequest) -> OpenPortList;
    }
}

impl FakeOpenPorts {
    async fn list(&self, request: Request<ListOpenPortsRequest>) -> RpcResult<OpenPortList> {
        let unknown = || Status::permission_denied("user \"dev\" cannot call /minipod.v1.OpenPorts/List");
        let mut list = self.0.lock().open_ports.clone().ok_or_else(unknown)?;

        let ListOpenPortsRequest { node, only_public } = request.into_inner();
        list.ports.retain(|port| node.is_empty() || port.node == node);
        list.ports.retain(|port| !only_public || port.scope() == Scope::Public);
        Ok(Response::new(list))
    }
}
