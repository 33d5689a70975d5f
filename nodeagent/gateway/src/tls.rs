//! The ingress proxy's TLS configuration, as a server for clients and as a client of endpoints.

use std::{fmt, sync::Arc};

use minipod_component_base::unverified_tls::AnyCertificate;
use minipod_routing::matching::host_name;
use rustls::{
    ClientConfig, Error, ServerConfig,
    crypto::ring::Ticketer,
    server::{ClientHello, ResolvesServerCert},
    sign::{CertifiedKey, SingleCertAndKey},
};
use tokio_rustls::TlsConnector;

use crate::table::CurrentTable;

/// The ALPN identifier of HTTP/2.
pub const H2: &[u8] = b"h2";
/// The ALPN protocol of the ACME TLS-ALPN-01 challenge (RFC 8737).
pub const ACME: &[u8] = b"acme-tls/1";
const HTTP1: &[u8] = b"http/1.1";

/// The server configuration: TLS 1.2 and 1.3, with the certificates of the latest routing table. Resumption uses
/// session tickets.
pub struct Server(Arc<ServerConfig>);

impl Server {
    /// Creates the configuration with a new session ticket key.
    pub fn new(table: Arc<CurrentTable>) -> Result<Server, Error> {
        let builder = ServerConfig::builder_with_provider(minipod_tls::provider().into());
        let builder = builder.with_safe_default_protocol_versions()?.with_no_client_auth();
        let mut config = builder.with_cert_resolver(Arc::new(Certificates(table)));
        config.alpn_protocols = [H2, HTTP1, b"http/1.0", ACME].map(Vec::from).into();
        config.ticketer = Ticketer::new()?;
        Ok(Server(Arc::new(config)))
    }

    /// The configuration for the virtual hosts (*sites*) on the node's own HTTPS port.
    pub fn of_sites(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.0)
    }

    /// The configuration for a Gateway listener. A non-HTTP listener negotiates no ALPN protocol, because it does not
    /// know the backend's.
    pub fn of_listener(&self, key: Arc<CertifiedKey>, speaks_http: bool) -> Arc<ServerConfig> {
        let mut config = ServerConfig::clone(&self.0);
        config.cert_resolver = Arc::new(SingleCertAndKey::from(key));
        config.alpn_protocols.retain(|protocol| speaks_http && protocol != ACME);
        Arc::new(config)
    }
}

/// Whether the client is a CA that performs a TLS-ALPN-01 challenge.
pub fn is_challenge(hello: &ClientHello<'_>) -> bool {
    hello.alpn().is_some_and(|protocols| protocols.eq([ACME]))
}

struct Certificates(Arc<CurrentTable>);

impl fmt::Debug for Certificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Certificates")
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let table = self.0.get();
        let host = hello.server_name().map(host_name);
        if is_challenge(&hello) {
            return table.challenge(&host?)?.key.clone();
        }
        table.certificate(host.as_deref()).map(|certificate| Arc::clone(&certificate.key))
    }
}

/// The TLS clients for endpoints, one per HTTP version.
pub struct Connectors {
    /// Offers HTTP/1.1.
    pub http1: TlsConnector,
    /// Offers HTTP/2.
    pub http2: TlsConnector,
}

impl Connectors {
    /// Connectors that accept every certificate, as [`minipod_routing::route::Protocol`] specifies.
    ///
    /// # Errors
    /// When the TLS library lacks a safe version of the protocol.
    pub fn new() -> Result<Connectors, Error> {
        let connector = |protocol: &[u8]| {
            let builder = ClientConfig::builder_with_provider(minipod_tls::provider().into());
            let builder = builder.with_safe_default_protocol_versions()?.dangerous();
            let mut config = builder.with_custom_certificate_verifier(Arc::new(AnyCertificate)).with_no_client_auth();
            config.alpn_protocols = vec![protocol.to_vec()];
            Ok::<_, Error>(TlsConnector::from(Arc::new(config)))
        };
        Ok(Connectors { http1: connector(HTTP1)?, http2: connector(H2)? })
    }
}
