//! Binds the API's ports and accepts connections. The *secure* port requires TLS and authentication. The *plaintext*
//! port has neither.

use std::{io, net::SocketAddr};

use futures_util::future::OptionFuture;
use minipod_apiserver_auth::listener::{Acceptor, Connection, ListenerKind};
use minipod_apiserver_pki::SharedPki;
use minipod_apiserver_runtime::spawn;
use minipod_component_base::{ip, shutdown::Shutdown};
use tokio::{net::TcpListener, sync::mpsc};

use super::{Config, SecureListen, StartError, early_listener::EarlyListener};

/// The bound ports.
pub struct Ports {
    plaintext: Option<TcpListener>,
    secure: Option<TcpListener>,
    early: Option<EarlyListener>,
    /// The address of the plaintext port.
    pub plaintext_address: Option<SocketAddr>,
    /// The address of the secure port.
    pub secure_address: Option<SocketAddr>,
}

impl Ports {
    /// Binds the ports of the configuration.
    ///
    /// # Errors
    /// When a port is in use, or the configuration has none.
    pub fn bind(config: &Config) -> Result<Ports, StartError> {
        if config.listen.is_none() && config.secure.is_none() {
            return Err(StartError::NoPort);
        }

        let plaintext = config.listen.map(|address| bind(address, config)).transpose()?;
        let secure = config.secure.map(|wanted| bind_secure(wanted, config)).transpose()?;
        let address = |listener: &TcpListener| listener.local_addr().ok();
        let plaintext_address = plaintext.as_ref().and_then(address);
        let secure_address = secure.as_ref().and_then(address);

        let early = EarlyListener::new(config);
        Ok(Ports { plaintext, secure, early, plaintext_address, secure_address })
    }

    /// Waits for `work`. Meanwhile the secure port may begin its handshakes, see [`EarlyListener`].
    pub async fn prepare_during<T>(&self, work: impl Future<Output = T>) -> T {
        match (&self.early, &self.secure) {
            (Some(early), Some(listener)) => early.accept_during(listener, work).await,
            _ => work.await,
        }
    }

    /// Accepts connections until the shutdown. The secure port opens as soon as this server has the cluster's CA. Until
    /// then its clients wait.
    pub fn open(mut self, pki: SharedPki, shutdown: &Shutdown) -> mpsc::Receiver<io::Result<Connection>> {
        let (acceptor, connections) = Acceptor::new();
        if let Some(listener) = self.plaintext.take() {
            let acceptor = acceptor.clone();
            spawn(async move { acceptor.accept(&listener, ListenerKind::Plaintext).await }, shutdown);
        }
        spawn(self.open_secure(pki, acceptor), shutdown);
        connections
    }

    async fn open_secure(self, pki: SharedPki, acceptor: Acceptor) {
        let Some(listener) = &self.secure else { return };
        let pki = self.prepare_during(pki.wait()).await;
        let listener_kind = match ListenerKind::secure(pki.own.clone(), pki.clients.clone()) {
            Ok(listener_kind) => listener_kind,
            Err(error) => return tracing::error!(%error, "the secure port stays closed"),
        };
        let handed_over = OptionFuture::from(self.early.map(|early| early.hand_over(&pki, &acceptor)));
        tokio::join!(handed_over, acceptor.accept(listener, listener_kind));
    }
}

fn bind(address: SocketAddr, config: &Config) -> Result<TcpListener, StartError> {
    ip::listen(address, config.serves_both_families).map_err(|source| StartError::Listen { address, source })
}

fn bind_secure(wanted: SecureListen, config: &Config) -> Result<TcpListener, StartError> {
    match bind(wanted.address, config) {
        Err(StartError::Listen { source, .. }) if wanted.or_any_port && source.kind() == io::ErrorKind::AddrInUse => {
            let listener = bind(SocketAddr::new(wanted.address.ip(), 0), config)?;
            let taken = wanted.address.port();
            tracing::warn!(taken, address = ?listener.local_addr().ok(), "the secure port is another one; name one with --secure-listen");
            Ok(listener)
        }
        bound => bound,
    }
}
