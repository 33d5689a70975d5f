//! Computes the addresses and flags of a local cluster's API servers: a single one, several with one etcd, or several
//! as members of the embedded datastore. Each API server has a *plaintext* port, without TLS, and a *secure* port, with
//! TLS.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use minipod_store::members::Members;

use super::error::LocalError;
use super::process;

/// Name and addresses of an API server.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) struct ServerAddresses {
    /// The daemon's name: `apiserver`, or one of `apiserver-0`, `apiserver-1`, ….
    pub(super) name: String,
    /// The plaintext port on 127.0.0.1, which only root processes on this machine may use.
    local_port: u16,
    /// The address of the secure port.
    secure: SocketAddr,
    /// The address at which the other datastore members reach this server.
    peer: SocketAddr,
}

impl ServerAddresses {
    /// The URL of the plaintext port.
    pub(super) fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.local_port)
    }

    /// The URL of the secure port.
    pub(super) fn secure_url(&self) -> String {
        format!("https://{}", self.secure)
    }

    fn member(&self) -> String {
        format!("{}=https://{}", self.name, self.peer)
    }
}

/// Names and addresses for `count` API servers, at least one. `host` returns the IP address for a server's index. The
/// chosen ports are free at the time of the call.
pub(super) fn choose_addresses(
    host: impl Fn(usize) -> Ipv4Addr,
    count: usize,
) -> Result<Vec<ServerAddresses>, LocalError> {
    let addresses = |index: usize| {
        let name = if count <= 1 { "apiserver".to_owned() } else { format!("apiserver-{index}") };
        let address = || process::free_port().map(|port| SocketAddr::from((host(index), port)));
        Ok(ServerAddresses { name, local_port: process::free_port()?, secure: address()?, peer: address()? })
    };
    (0..count.max(1)).map(addresses).collect()
}

fn members(all: &[ServerAddresses]) -> String {
    all.iter().map(ServerAddresses::member).collect::<Vec<_>>().join(",")
}

/// An API server's address and datastore flags. `etcd` is the `etcd://HOST:PORT` address, if etcd is used.
pub(super) fn arguments(
    server: &ServerAddresses,
    all: &[ServerAddresses],
    etcd: Option<&str>,
    data: &Path,
) -> Vec<String> {
    let mut arguments =
        vec![format!("--local-port={}", server.local_port), format!("--secure-listen={}", server.secure)];
    if let Some(etcd) = etcd {
        arguments.push(format!("--store={etcd}"));
        // Even with etcd, the server needs a data directory: it writes the administrator's kubeconfig there.
        arguments.push(format!("--data-dir={}", data.join(&server.name).display()));
        return arguments;
    }

    arguments.push("--store=embedded".to_owned());
    if all.len() == 1 {
        arguments.push(format!("--data-dir={}", data.join("store").display()));
        return arguments;
    }

    let name = &server.name;
    let certs = data.join("certs");
    let file = |name: String| certs.join(name).display().to_string();
    arguments.extend([
        format!("--data-dir={}", data.join(format!("store-{name}")).display()),
        format!("--name={name}"),
        format!("--peers={}", members(all)),
        format!("--peer-cert-file={}", file(format!("{name}.pem"))),
        format!("--peer-key-file={}", file(format!("{name}-key.pem"))),
        format!("--peer-trusted-ca-file={}", file("ca.pem".to_owned())),
    ]);
    arguments
}

/// The members of the embedded datastore that need certificates. A single API server needs none.
pub(super) fn peers(all: &[ServerAddresses]) -> Members {
    let several = all.iter().filter(|_| all.len() > 1);
    several.map(|server| (server.name.clone(), vec![format!("https://{}", server.peer)])).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_follow_from_the_store_and_the_number() {
        let addresses = |index: u16| ServerAddresses {
            name: format!("apiserver-{index}"),
            local_port: 50 + index,
            secure: SocketAddr::from(([10, 0, 0, 1], 100 + index)),
            peer: SocketAddr::from(([10, 0, 0, 1], 200 + index)),
        };

        let shown = |all: &[ServerAddresses], etcd| arguments(&all[0], all, etcd, Path::new("/d")).join(" ");
        let one = [addresses(0)];
        let two = [addresses(0), addresses(1)];
        assert_eq!(
            shown(&one, None),
            "--local-port=50 --secure-listen=10.0.0.1:100 --store=embedded --data-dir=/d/store"
        );

        for all in [&one[..], &two] {
            assert_eq!(
                shown(all, Some("etcd://h:1")),
                "--local-port=50 --secure-listen=10.0.0.1:100 --store=etcd://h:1 --data-dir=/d/apiserver-0"
            );
        }

        assert_eq!(
            shown(&two, None),
            "--local-port=50 --secure-listen=10.0.0.1:100 --store=embedded --data-dir=/d/store-apiserver-0 \
             --name=apiserver-0 \
             --peers=apiserver-0=https://10.0.0.1:200,apiserver-1=https://10.0.0.1:201 \
             --peer-cert-file=/d/certs/apiserver-0.pem --peer-key-file=/d/certs/apiserver-0-key.pem \
             --peer-trusted-ca-file=/d/certs/ca.pem"
        );

        let names = |count| {
            choose_addresses(|_| Ipv4Addr::LOCALHOST, count).expect("ports").into_iter().map(|server| server.name)
        };
        assert_eq!(names(0).collect::<Vec<_>>(), ["apiserver"]);
        assert_eq!(names(2).collect::<Vec<_>>(), ["apiserver-0", "apiserver-1"]);
    }
}
