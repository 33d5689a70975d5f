//! Access control for the dashboard: decides which local users, origins and `Host` headers are served.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};

use http::header::{HOST, ORIGIN};
use http::{HeaderMap, Method, Request, StatusCode};

/// Browsers resolve these names to loopback without a DNS lookup.
const LOOPBACK_NAMES: [&str; 3] = ["127.0.0.1", "localhost", "[::1]"];

/// The local users whose connections the dashboard serves.
pub struct LocalUsers(Vec<u32>);

impl LocalUsers {
    /// `None` if the kernel does not report the owner of a connection.
    pub fn of_this_process() -> Option<LocalUsers> {
        owner_of_own_connection().ok()??;
        // With sudo or su, the browser and the SSH tunnel belong to the user who has logged in.
        let before_sudo = [std::env::var("SUDO_UID").ok(), std::fs::read_to_string("/proc/self/loginuid").ok()];
        let before_sudo = before_sudo.into_iter().flatten().filter_map(|uid| uid.trim().parse().ok());
        // Root can read the memory of this process anyway.
        Some(LocalUsers(before_sudo.chain([0, rustix::process::geteuid().as_raw()]).collect()))
    }

    /// Whether one of the users has made this connection. False whenever that is uncertain.
    pub fn have_connected(&self, client: SocketAddr, server: SocketAddr) -> bool {
        owner(client, server).is_ok_and(|uid| uid.is_some_and(|uid| self.0.contains(&uid)))
    }
}

#[cfg(target_os = "linux")]
fn owner(client: SocketAddr, server: SocketAddr) -> io::Result<Option<u32>> {
    use minipod_socket_owner::{ClientSocket, client_socket};

    Ok(client_socket(client, server)?.filter(ClientSocket::is_open).map(|socket| socket.uid))
}

/// Only Linux has sock_diag(7). Elsewhere the dashboard warns that it relies on its key alone.
#[cfg(not(target_os = "linux"))]
fn owner(_: SocketAddr, _: SocketAddr) -> io::Result<Option<u32>> {
    Err(io::ErrorKind::Unsupported.into())
}

/// A kernel without `inet_diag` responds as if the client had disconnected. Only a connection that is known to exist
/// distinguishes the two cases.
fn owner_of_own_connection() -> io::Result<Option<u32>> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let client = TcpStream::connect(listener.local_addr()?)?;
    owner(client.local_addr()?, client.peer_addr()?)
}

/// Why a request is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AccessError {
    User,
    HostName,
    Site,
    Writing,
}

impl AccessError {
    pub fn status(self) -> StatusCode {
        if self == AccessError::Writing { StatusCode::METHOD_NOT_ALLOWED } else { StatusCode::FORBIDDEN }
    }

    pub fn text(self) -> &'static str {
        match self {
            AccessError::User => "Only the user who has started this dashboard may open it.\n",
            AccessError::HostName => "The dashboard answers only at 127.0.0.1 and localhost. From afar, use ssh -L.\n",
            AccessError::Site => "Another site cannot open this dashboard. Paste the address into a new tab.\n",
            AccessError::Writing => "The dashboard only reads, so it answers only GET.\n",
        }
    }
}

/// Checks the method, the host name and the origin of a request.
pub fn check<B>(request: &Request<B>) -> Result<(), AccessError> {
    let headers = request.headers();
    let host = only_host(headers).filter(|host| is_loopback(host) && request.uri().authority().is_none());
    let own_origin = format!("http://{}", host.ok_or(AccessError::HostName)?);
    // Requests from other loopback ports are `same-site`. A URL that the user typed is `none`.
    let is_own_site = headers.get_all("sec-fetch-site").iter().all(|site| site == "same-origin" || site == "none");
    if !is_own_site || headers.get_all(ORIGIN).iter().any(|origin| origin != own_origin.as_str()) {
        return Err(AccessError::Site);
    }
    if request.method() == Method::GET { Ok(()) } else { Err(AccessError::Writing) }
}

fn only_host(headers: &HeaderMap) -> Option<&str> {
    let mut hosts = headers.get_all(HOST).iter();
    hosts.next().filter(|_| hosts.next().is_none())?.to_str().ok()
}

/// Any port is accepted, because an SSH tunnel may use a different one.
fn is_loopback(host: &str) -> bool {
    let is_port = |rest: &str| rest.strip_prefix(':').is_some_and(|port| port.parse::<u16>().is_ok());
    LOOPBACK_NAMES.iter().any(|name| host.strip_prefix(name).is_some_and(|rest| rest.is_empty() || is_port(rest)))
}

#[cfg(test)]
mod tests {
    use super::AccessError::{HostName, Site, Writing};
    use super::*;

    #[test]
    fn only_same_origin_read_requests_are_allowed() {
        for (line, headers, expected) in [
            ("GET /", "host=127.0.0.1:8001", Ok(())),
            ("GET /", "host=localhost:9 sec-fetch-site=none", Ok(())),
            ("GET /", "host=[::1]:9 origin=http://[::1]:9 sec-fetch-site=same-origin", Ok(())),
            ("GET /", "host=localhost", Ok(())),
            ("GET /", "", Err(HostName)),
            ("GET /", "host=rebound.example:8001 sec-fetch-site=same-origin", Err(HostName)),
            ("GET /", "host=127.0.0.1.example", Err(HostName)),
            ("GET /", "host=localhost:1@example.org", Err(HostName)),
            ("GET /", "host=shop.localhost:8001", Err(HostName)),
            ("GET /", "host=localhost host=example.org", Err(HostName)),
            ("GET http://example.org/", "host=localhost", Err(HostName)),
            ("GET /", "host=localhost:9 origin=http://localhost:10", Err(Site)),
            ("GET /", "host=localhost:9 origin=null", Err(Site)),
            ("GET /", "host=localhost:9 sec-fetch-site=same-site", Err(Site)),
            ("GET /", "host=localhost:9 sec-fetch-site=cross-site", Err(Site)),
            ("GET /", "host=localhost:9 sec-fetch-site=new-word", Err(Site)),
            ("POST /", "host=localhost:9", Err(Writing)),
            ("OPTIONS /", "host=localhost:9", Err(Writing)),
        ] {
            let (method, target) = line.split_once(' ').expect("two words");
            let mut request = Request::builder().method(method).uri(target);
            for (name, value) in headers.split(' ').filter_map(|header| header.split_once('=')) {
                request = request.header(name, value);
            }
            assert_eq!(check(&request.body(()).expect("a request")), expected, "{line} {headers}");
        }
    }

    #[test]
    fn a_connection_is_accepted_only_while_an_allowed_user_owns_it() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        let server = listener.local_addr().expect("an address");
        let connection = TcpStream::connect(server).expect("a connection");
        let client = connection.local_addr().expect("an address");
        let users = LocalUsers::of_this_process().expect("the kernel names owners");
        assert!(users.have_connected(client, server));
        assert!(!LocalUsers(vec![rustix::process::geteuid().as_raw() + 1]).have_connected(client, server));
        drop(connection);
        assert!(!users.have_connected(client, server));
    }
}
