//! Performs TLS handshakes on the secure port while the embedded datastore is still opening, to speed up restarts.
//!
//! A large datastore takes seconds to open, on one core. Meanwhile all nodes reconnect, and their handshakes take
//! seconds too. These connections are parked until the datastore confirms the server's CA.

use std::{io, time::Duration};

use minipod_apiserver_auth::listener::{Acceptor, Connection, ListenerKind};
use minipod_apiserver_members::joining::MemberRecord;
use minipod_apiserver_pki::{Pki, tls_certificates};
use minipod_apiserver_write::settings::SettingsSlot;
use minipod_identity::authority::CertificateAuthority;
use tokio::{
    net::TcpListener,
    sync::mpsc,
    time::{Instant, timeout_at},
};

use super::{Config, StoreBackend};

/// How long the listener accepts connections. A server that never gets the cluster CA must not accumulate them forever.
const OPEN_FOR: Duration = Duration::from_secs(30);

/// Accepts connections using the CA on this server's disk, and parks them.
pub struct EarlyListener {
    listener_kind: ListenerKind,
    /// The certificate of that CA.
    authority: String,
    closes_at: Instant,
    acceptor: Acceptor,
    held: mpsc::Receiver<io::Result<Connection>>,
}

impl EarlyListener {
    /// `None` if the server's files have no usable CA. Also `None` if the cluster may have other API servers: a client
    /// that gets no handshake tries the next server sooner.
    pub fn new(config: &Config) -> Option<EarlyListener> {
        let StoreBackend::Embedded(dir) = &config.store else { return None };
        if config.secure.is_none() || !matches!(MemberRecord::read(dir), Ok(None)) {
            return None;
        }
        let files = config.pki.shared_files().ok()??;
        let authority = CertificateAuthority::from_pem(&files.authority_certificate, &files.authority_key).ok()?;
        EarlyListener::of(&authority, config.hosts(SettingsSlot::new(config.settings.values))())
    }

    fn of(authority: &CertificateAuthority, hosts: Vec<String>) -> Option<EarlyListener> {
        let (own, clients) = tls_certificates(authority, hosts).ok()?;
        let listener_kind = ListenerKind::secure(own, clients).ok()?;
        let (acceptor, held) = Acceptor::new();
        Some(EarlyListener {
            listener_kind,
            authority: authority.certificate().to_owned(),
            closes_at: Instant::now() + OPEN_FOR,
            acceptor,
            held,
        })
    }

    /// Accepts connections until `work` is done, and returns its result.
    pub async fn accept_during<T>(&self, listener: &TcpListener, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        // Accepting is cancel safe.
        tokio::select! {
            biased;
            done = &mut work => done,
            _ = timeout_at(self.closes_at, self.acceptor.accept(listener, self.listener_kind.clone())) => work.await,
        }
    }

    /// Hands the connections to `acceptor` if `pki` has the same CA, and otherwise closes them. Returns when the last
    /// handshake has finished.
    pub async fn hand_over(self, pki: &Pki, acceptor: &Acceptor) {
        let EarlyListener { authority, acceptor: early_acceptor, mut held, .. } = self;
        drop(early_acceptor);
        while authority == pki.authority.certificate()
            && let Some(connection) = held.recv().await
        {
            acceptor.pass(connection).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use minipod_identity::tls::{self, Trust};
    use tokio::{io::AsyncReadExt, net::TcpStream};
    use tokio_rustls::{TlsConnector, rustls::pki_types::ServerName};

    use super::*;
    use minipod_apiserver_pki::create;

    fn new_pki() -> Pki {
        Pki::new(create(SystemTime::now()).expect("files"), vec!["localhost".to_owned()]).expect("a PKI")
    }

    #[tokio::test]
    async fn early_connections_are_served_only_if_the_store_confirms_their_ca() {
        let own = new_pki();
        let other = new_pki();
        for (confirmed, is_served) in [(&own, true), (&other, false)] {
            let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
            let early = EarlyListener::of(&own.authority, vec!["localhost".to_owned()]).expect("a door");
            let handshake = async {
                let config = tls::client(&Trust::Authorities(own.authority.certificate().to_owned()), None);
                let stream = TcpStream::connect(listener.local_addr()?).await?;
                let name = ServerName::try_from("localhost").expect("a name");
                TlsConnector::from(config.expect("TLS")).connect(name, stream).await
            };
            let mut client = early.accept_during(&listener, handshake).await.expect("a handshake");

            let (acceptor, mut connections) = Acceptor::new();
            early.hand_over(confirmed, &acceptor).await;
            assert_eq!(connections.try_recv().is_ok(), is_served);
            assert!(!matches!(client.read(&mut [0]).await, Ok(1)), "the connection is closed by now");
        }
    }
}
