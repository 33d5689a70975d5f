//! The client call that lists the ports that the cluster opens on its machines.

use minipod_proto::v1::network_client::NetworkClient;
use minipod_proto::v1::{ListOpenPortsRequest, OpenPortList};

use crate::client::{Client, MAX_MESSAGE_BYTES};
use crate::error::{ClientError, Operation};
use crate::servers::Retry;

impl Client {
    /// The ports that the cluster opens on its machines, those at public addresses first.
    ///
    /// # Errors
    /// `Denied` unless the user may list nodes and all Services, `NotFound` for an unknown node, and the errors common
    /// to all calls.
    pub async fn open_ports(&self, request: &ListOpenPortsRequest) -> Result<OpenPortList, ClientError> {
        let call = |channel| async move {
            let mut api = NetworkClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
            api.list_open_ports(request.clone()).await
        };
        self.call(Operation::new("list", "open ports"), Retry::Always, call).await
    }
}
