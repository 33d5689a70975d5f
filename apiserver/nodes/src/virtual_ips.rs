//! Sends node agents the list of virtual IPs (`MovingAddresses`), for which the nodes elect owners.

use minipod_apiserver_cache::wire::EncodedMessage;
use minipod_proto::v1::{MovingAddresses, ServerMessage, server_message};
use tokio::sync::watch;

/// The newest list; `None` until this server knows it.
pub type VirtualIpLists = watch::Receiver<Option<MovingAddresses>>;

/// Waits for a list that `lists` has not seen, and returns the message for it. Cancel safe.
pub(super) async fn next(lists: &mut VirtualIpLists) -> EncodedMessage {
    // The sender is dropped only when the server shuts down.
    while lists.changed().await.is_ok() {
        if let Some(list) = lists.borrow_and_update().clone() {
            let message = Some(server_message::Message::MovingAddresses(list));
            return EncodedMessage::Plain(Box::new(ServerMessage { message }));
        }
    }
    std::future::pending().await
}
