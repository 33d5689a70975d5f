//! Runs Pebble (Let's Encrypt's test CA), its nameserver, and the servers that answer its challenges. Each test has its
//! own loopback address, and Pebble's own nameserver resolves every name to it.

use std::{
    net::Ipv4Addr,
    os::{linux::net::SocketAddrExt, unix::net as unix},
    process::Stdio,
    sync::atomic::{AtomicU8, Ordering},
    time::Duration,
};

use minipod_routing::table::Challenge;
use serde_json::json;
use tempfile::TempDir;
use tokio::{
    net::{TcpListener, TcpStream},
    process::{Child, Command},
    sync::watch,
};

use crate::{
    host::Host,
    servers::{acceptor, answer_once, identity},
};

/// The key of the external account, and that of `knot.conf`.
pub const KEY: &str = "b25seSBmb3IgdGhlIHRlc3Rz";
const ACME_PORT: u16 = 14_000;
const DNS_PORT: u16 = 14_053;

/// Kills its processes when it is dropped.
pub struct Pebble {
    _processes: [Child; 2],
    dir: TempDir,
    /// `ADDRESS:PORT`.
    pub nameserver: String,
    _reservation: unix::UnixDatagram,
}

impl Pebble {
    /// Runs a control command of the Knot DNS server, and returns its output.
    pub fn knotc(&self, arguments: &str) -> String {
        let mut command = std::process::Command::new("/usr/sbin/knotc");
        command.arg("--socket").arg(self.dir.path().join("knot.sock")).args(arguments.split(' '));
        String::from_utf8_lossy(&command.output().expect("knotc starts").stdout).into_owned()
    }
}

#[derive(Clone, Copy, PartialEq)]
pub enum Setup {
    Plain,
    /// The nameserver is Knot, with the zone of `testdata`.
    Knot,
    /// The CA needs the external account `customer`, with [`KEY`].
    ExternalAccount,
}

/// A loopback address, and an abstract socket that reserves it among all test processes. The process id and the counter
/// avoid the address of a test that has just finished, whose processes may still hold their ports.
fn reserve_address() -> (Ipv4Addr, unix::UnixDatagram) {
    static NEXT: AtomicU8 = AtomicU8::new(10);
    let [.., high, low] = std::process::id().to_be_bytes();
    let reserve = |_| {
        // The ingress proxy's tests use the addresses below 127.128.0.0.
        let address = Ipv4Addr::new(127, high | 128, low, NEXT.fetch_add(1, Ordering::Relaxed));
        let name = unix::SocketAddr::from_abstract_name(format!("minipod-test-{address}")).expect("a name");
        Some((address, unix::UnixDatagram::bind_addr(&name).ok()?))
    };
    (0..100).find_map(reserve).expect("a free loopback address")
}

/// Starts a CA, and returns it with a host whose settings point to it.
pub async fn start(setup: Setup) -> (Pebble, Host) {
    let (address, reservation) = reserve_address();
    let published = watch::Sender::new(None);
    let http = TcpListener::bind((address, 0)).await.expect("a port");
    let tls = TcpListener::bind((address, 0)).await.expect("a port");

    let dir = tempfile::tempdir().expect("a directory");
    let (certificate, key) = identity(&address.to_string());
    let config = json!({"pebble": {
        "listenAddress": format!("{address}:{ACME_PORT}"),
        "certificate": "tls.crt",
        "privateKey": "tls.key",
        "httpPort": http.local_addr().expect("bound").port(),
        "tlsPort": tls.local_addr().expect("bound").port(),
        "certificateValidityPeriod": 90 * 86_400,
        "externalAccountBindingRequired": setup == Setup::ExternalAccount,
        "externalAccountMACKeys": {"customer": KEY},
    }});
    let knot = include_str!("../testdata/knot.conf").replace("ADDRESS", &address.to_string());
    for (name, text) in [
        ("example.org.zone", include_str!("../testdata/example.org.zone")),
        ("knot.conf", &knot.replace("DIRECTORY", &dir.path().to_string_lossy())),
        ("tls.crt", &certificate),
        ("tls.key", &key),
        ("config.json", &config.to_string()),
    ] {
        std::fs::write(dir.path().join(name), text).expect("written");
    }
    tokio::spawn(answer_http(http, published.subscribe()));
    tokio::spawn(answer_tls(tls, published.subscribe()));

    let run = |program: &str, arguments: &str| {
        let mut command = Command::new(program);
        command.args(arguments.split(' ')).current_dir(&dir).kill_on_drop(true);
        command.stdout(Stdio::null()).stderr(Stdio::null());
        // Pebble rejects a third of all nonces, so every test exercises the client's retries.
        command.envs([("PEBBLE_VA_NOSLEEP", "1"), ("PEBBLE_WFE_NONCEREJECT", "33")]);
        command.spawn().unwrap_or_else(|error| panic!("start {program}: {error}; run `cargo xtask setup`"))
    };
    let unused = "-http01= -https01= -tlsalpn01= -defaultIPv6=";
    let nameserver = format!("{unused} -management={address}:0 -dns01={address}:{DNS_PORT} -defaultIPv4={address}");
    let nameserver = if setup == Setup::Knot {
        run("/usr/sbin/knotd", "-c knot.conf")
    } else {
        run("pebble-challtestsrv", &nameserver)
    };
    until_open(address, DNS_PORT).await;
    let pebble = run("pebble", &format!("-strict -config=config.json -dnsserver={address}:{DNS_PORT}"));
    until_open(address, ACME_PORT).await;
    let host = Host::new(&format!("https://{address}:{ACME_PORT}/dir"), &certificate, published);
    (
        Pebble {
            _processes: [nameserver, pebble],
            dir,
            nameserver: format!("{address}:{DNS_PORT}"),
            _reservation: reservation,
        },
        host,
    )
}

async fn until_open(address: Ipv4Addr, port: u16) {
    let opened = async {
        while TcpStream::connect((address, port)).await.is_err() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let outcome = tokio::time::timeout(Duration::from_secs(180), opened).await;
    outcome.unwrap_or_else(|_| panic!("nothing listens at {address}:{port}"));
}

async fn answer_http(listener: TcpListener, published: watch::Receiver<Option<Challenge>>) {
    while let Ok((stream, _)) = listener.accept().await {
        let challenge = published.borrow().clone().unwrap_or_default();
        tokio::spawn(answer_once(stream, move |path, _| match path.strip_prefix("/.well-known/acme-challenge/") {
            Some(token) if token == challenge.token => ("200 OK".to_owned(), challenge.answer),
            _ => ("404 Not Found".to_owned(), String::new()),
        }));
    }
}

async fn answer_tls(listener: TcpListener, published: watch::Receiver<Option<Challenge>>) {
    while let Ok((stream, _)) = listener.accept().await {
        if let Some(certificate) = published.borrow().clone().and_then(|challenge| challenge.certificate) {
            tokio::spawn(acceptor(&certificate.chain, &certificate.key, "acme-tls/1").accept(stream));
        }
    }
}
