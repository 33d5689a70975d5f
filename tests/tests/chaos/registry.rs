//! A registry that misbehaves: a proxy in front of Debian's docker-registry. The repository's name says what the proxy
//! does to the blobs of an image.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use minipod_tests::cluster;
use minipod_tests::registry::Registry;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::run::Run;

/// The proxy sends the beginning of a blob, and then nothing.
pub const HANGS: &str = "hangs";
/// The proxy sends the beginning of a blob, and closes the connection.
pub const TRUNCATES: &str = "truncates";
/// The proxy changes a byte of a blob, so that its digest does not match.
pub const LIES: &str = "lies";
/// Smaller blobs are not layers, and pass through unchanged.
const MIN_LAYER_BYTES: usize = 10_000;

pub struct BadRegistry {
    address: SocketAddr,
    is_repaired: watch::Sender<bool>,
    spoiled: Arc<AtomicUsize>,
    _real: Registry,
}

impl BadRegistry {
    /// Starts the registry. Each of the `repositories` has the image toolbox, which the nodes do not have.
    pub async fn start(run: &Run, repositories: &[&str]) -> BadRegistry {
        let real = Registry::start();
        repositories.iter().for_each(|name| real.push(&cluster::image("toolbox"), name));
        let port = run.cluster.local.options().registry_port.expect("a port");
        let address = SocketAddr::from((run.slot().gateway(), port));
        let listener = TcpListener::bind(address).await.expect("the port is free");
        let is_repaired = watch::Sender::new(false);
        let spoiled = Arc::new(AtomicUsize::new(0));
        let proxy =
            Proxy { real: real.host.clone(), is_repaired: is_repaired.subscribe(), spoiled: Arc::clone(&spoiled) };
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(proxy.clone().answer(client));
            }
        });
        BadRegistry { address, is_repaired, spoiled, _real: real }
    }

    pub fn image(&self, repository: &str) -> String {
        format!("{}/{repository}:latest", self.address)
    }

    /// The number of responses that the proxy has tampered with.
    pub fn spoiled(&self) -> usize {
        self.spoiled.load(Ordering::Relaxed)
    }

    /// Makes the proxy forward all further responses unchanged.
    pub fn repair(&self) {
        self.is_repaired.send_replace(true);
    }
}

#[derive(Clone)]
struct Proxy {
    real: String,
    is_repaired: watch::Receiver<bool>,
    spoiled: Arc<AtomicUsize>,
}

impl Proxy {
    /// Handles one request, which has no body.
    async fn answer(mut self, client: TcpStream) -> std::io::Result<()> {
        let mut client = BufReader::new(client);
        let mut request = String::new();
        while client.read_line(&mut request).await? > "\r\n".len() {}
        let mut real = TcpStream::connect(&self.real).await?;
        real.write_all(format!("{}\r\nConnection: close\r\n\r\n", request.trim_end()).as_bytes()).await?;

        let mut answer = Vec::new();
        real.read_to_end(&mut answer).await?;
        let asks = |repository: &&str| request.starts_with(&format!("GET /v2/{repository}/blobs/"));
        let is_spoiled = answer.len() > MIN_LAYER_BYTES && !*self.is_repaired.borrow();
        let Some(fault) = [HANGS, TRUNCATES, LIES].into_iter().find(asks).filter(|_| is_spoiled) else {
            return client.write_all(&answer).await;
        };

        self.spoiled.fetch_add(1, Ordering::Relaxed);
        if fault == LIES {
            let middle = answer.len() / 2;
            answer[middle] ^= 1;
        } else {
            // An agent resumes an interrupted download. With so few bytes each time, it never gets the whole blob.
            answer.truncate(MIN_LAYER_BYTES / 10);
        }

        client.write_all(&answer).await?;
        if fault == HANGS {
            let _ = self.is_repaired.wait_for(|is_repaired| *is_repaired).await;
        }
        Ok(())
    }
}
