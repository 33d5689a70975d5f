//! The registry of an app's images. Docker and all nodes know it by the same loopback address, so that the images have
//! one name and need no TLS.

use minipod_tests::cluster::image;
use minipod_tests::netns::Netns;
use minipod_tests::registry::Registry;
use tokio::net::{TcpListener, TcpStream};

use super::apps::RealApp;

pub struct Publisher {
    app: &'static RealApp,
    registry: Registry,
}

impl Publisher {
    /// Starts with the database and the old version of the app.
    pub fn start(app: &'static RealApp) -> Publisher {
        let publisher = Publisher { app, registry: Registry::start() };
        publisher.push(app.database_image, "db:1");
        publisher.publish("old");
        publisher
    }

    pub fn host(&self) -> &str {
        &self.registry.host
    }

    /// Moves the app's tag to a version.
    pub fn publish(&self, version: &str) {
        self.push(&format!("{}-{version}", self.app.name), "app:1");
    }

    /// Makes the registry answer in a machine's network namespace, until the test ends.
    pub fn serve_in(&self, netns: &Netns) {
        let host = self.registry.host.clone();
        let listener = netns.within(|| std::net::TcpListener::bind(&host)).expect("a free port");
        listener.set_nonblocking(true).expect("a socket");
        let listener = TcpListener::from_std(listener).expect("a runtime");

        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(forward(client, host.clone()));
            }
        });
    }

    fn push(&self, archive: &str, name: &str) {
        // The layers then stay uncompressed, which saves CPU time.
        self.registry.push_as(&image(archive), name, &["--preserve-digests"]);
    }
}

async fn forward(mut client: TcpStream, host: String) -> std::io::Result<()> {
    let mut registry = TcpStream::connect(host).await?;
    tokio::io::copy_bidirectional(&mut client, &mut registry).await.map(drop)
}
