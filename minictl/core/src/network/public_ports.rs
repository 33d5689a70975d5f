//! The note about public ports that `check` and `network status` add to their reports.

use minipod_client::Client;
use minipod_proto::v1::ListOpenPortsRequest;

use crate::network::view::ports;

/// Says how many ports of Services are open at public addresses. `None` if there are none. The note is only an
/// addition, so it is also `None` if the user lacks the permission.
pub async fn note(client: &Client) -> Option<String> {
    let request = ListOpenPortsRequest { only_public: true, ..ListOpenPortsRequest::default() };
    ports::public_summary(&client.open_ports(&request).await.ok()?)
}
