//! Learns the client's address from a load balancer that speaks the PROXY protocol.

use std::rc::Rc;

use tokio::{io::AsyncReadExt, net::TcpStream};

use super::Connection;
use crate::message::{
    local_reply::LocalReply,
    proxy_protocol::{self, Header, MAX_BYTES},
};

impl Connection {
    /// Reads the header. On `None` the connection must be closed, because access rules would see the load balancer's
    /// address.
    pub(super) async fn read_client_address(&mut self, stream: &mut TcpStream) -> Option<()> {
        let Header::Complete(_, origin) = self.before_deadline(read_header(stream)).await?? else {
            let reason = "the setting proxy-protocol names the sender, but it has sent no valid PROXY header";
            self.worker.shared.record_early(&self.client, [""; 3], &LocalReply::bad(reason));
            return None;
        };
        if let Some(origin) = origin {
            self.client = Rc::new(self.client.with_origin(origin));
        }
        Some(())
    }
}

/// Leaves all bytes after the header in the socket. `None`: the sender has disconnected.
async fn read_header(stream: &mut TcpStream) -> Option<Header> {
    let mut bytes = vec![0; MAX_BYTES];
    let mut taken = 0;
    loop {
        let seen = taken + stream.peek(&mut bytes[taken..]).await.ok().filter(|count| *count > 0)?;
        let header = proxy_protocol::parse(&bytes[..seen]);
        let end = if let Header::Complete(length, _) = header { length } else { seen };
        taken += stream.read_exact(bytes.get_mut(taken..end)?).await.ok()?;
        if header != Header::Partial {
            return Some(header);
        }
    }
}
