//! Publishes a daemon's health as the status text of its systemd unit (sd_notify(3)). `systemctl status` shows it, and
//! minictl's wait for health reads it. systemd clears the text at each start, so it never describes an earlier process.

use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

/// The status text of a healthy daemon. Any other text is the reason why it is not healthy. One release reads the text
/// of the next, so this must not change.
pub const HEALTHY: &str = "healthy";

const INTERVAL_WHILE_HEALTHY: Duration = Duration::from_secs(2);
const INTERVAL_WHILE_UNHEALTHY: Duration = Duration::from_millis(100);

/// Starts a task that sends each change of `health`. Does nothing unless systemd listens.
pub fn spawn(health: impl Fn() -> Result<(), String> + Send + 'static) {
    let Ok(socket) = std::env::var("NOTIFY_SOCKET") else { return };

    tokio::spawn(async move {
        let mut sent = String::new();
        loop {
            let text = health().map_or_else(|reason| reason.replace(char::is_control, " "), |()| HEALTHY.to_owned());
            let interval = if text == HEALTHY { INTERVAL_WHILE_HEALTHY } else { INTERVAL_WHILE_UNHEALTHY };

            if text != sent && send(&socket, &text).is_ok() {
                sent = text;
            }
            tokio::time::sleep(interval).await;
        }
    });
}

fn send(socket: &str, text: &str) -> io::Result<()> {
    let address = match socket.strip_prefix('@') {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(socket)?,
    };

    let sender = UnixDatagram::unbound()?;
    sender.set_nonblocking(true)?;
    sender.send_to_addr(format!("STATUS={text}").as_bytes(), &address).map(drop)
}
