//! The ports of the API: binds them, and accepts connections there. The *secure* port speaks TLS and needs a login. The
//! *plain* port has neither.

use std::{io, net::SocketAddr};

use futures_util::future::OptionFuture;
use minipod_apiserver_auth::listener::{Acceptor, Connection, ListenerKind, PlaintextAccess};
use minipod_apiserver_pki::PkiSlot;
use minipod_component_base::{ip, shutdown::Shutdown};
use tokio::{net::TcpListener, sync::mpsc};

use super::{Config, SecureListen, StartError, early::EarlyDoor};
use crate::tasks;

/// The bound ports.
pub struct Ports {
    plain: Option<(TcpListener, PlaintextAccess)>,
    secure: Option<TcpListener>,
    early: Option<EarlyDoor>,
    /// The address of the plain port.
    pub plain_address: Option<SocketAddr>,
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

        let plain = config.listen.map(|(address, rule)| bind(address, config).map(|listener| (listener, rule)));
        let plain = plain.transpose()?;
        let secure = config.secure.map(|wanted| bind_secure(wanted, config)).transpose()?;
        let address = |listener: &TcpListener| listener.local_addr().ok();
        let plain_address = plain.as_ref().and_then(|(listener, _)| address(listener));
        let secure_address = secure.as_ref().and_then(address);

        if let (Some(address), Some((_, PlaintextAccess::Everybody))) = (plain_address, &plain) {
            tracing::warn!(
                %address,
                "--listen needs no login: everybody who reaches this address is root on every node; remove the flag when all \
                 clients use the secure port"
            );
        }

        let early = EarlyDoor::new(config);
        Ok(Ports { plain, secure, early, plain_address, secure_address })
    }

    /// Waits for `work`. Meanwhile the secure port may begin its handshakes, see [`EarlyDoor`].
    pub async fn prepare_during<T>(&self, work: impl Future<Output = T>) -> T {
        match (&self.early, &self.secure) {
            (Some(early), Some(listener)) => early.accept_during(listener, work).await,
            _ => work.await,
        }
    }

    /// Accepts connections until the shutdown. The secure port opens as soon as this server has the cluster's CA. Until
    /// then its clients wait.
    pub fn open(mut self, pki: PkiSlot, shutdown: &Shutdown) -> mpsc::Receiver<io::Result<Connection>> {
        let (doors, connections) = Acceptor::new();
        if let Some((listener, rule)) = self.plain.take() {
            let doors = doors.clone();
            tasks::spawn(async move { doors.accept(&listener, ListenerKind::Plaintext(rule)).await }, shutdown);
        }
        tasks::spawn(self.open_secure(pki, doors), shutdown);
        connections
    }

    async fn open_secure(self, pki: PkiSlot, doors: Acceptor) {
        let Some(listener) = &self.secure else { return };
        let pki = self.prepare_during(pki.wait()).await;
        let door = match ListenerKind::secure(pki.own.clone(), pki.clients.clone()) {
            Ok(door) => door,
            Err(error) => return tracing::error!(%error, "the secure port stays closed"),
        };
        let handed_over = OptionFuture::from(self.early.map(|early| early.hand_over(&pki, &doors)));
        tokio::join!(handed_over, doors.accept(listener, door));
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
