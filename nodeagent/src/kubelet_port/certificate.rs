//! The TLS serving certificate of the kubelet-compatible port.
//!
//! The cluster CA does not sign it. A node reports its own name and address, so with such a certificate it could
//! impersonate an API server.

use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use minipod_identity::KeyAndCertificate;
use minipod_identity::authority::{CertificateAuthority, MILLENNIUM, Subject};
use minipod_identity::reload::Reloaded;
use minipod_identity::tls::{self, ClientCertificates, OwnCertificate, TlsError};
use rustls::ServerConfig;
use tokio_rustls::TlsAcceptor;

pub(super) enum ServingCertificate {
    SelfSigned(Arc<ServerConfig>),
    Files(Reloaded<Arc<ServerConfig>>),
}

impl ServingCertificate {
    /// The key is kept only in memory, so the agent generates a new one at each start.
    pub fn self_signed(node: &str, ip: IpAddr) -> Result<Self, String> {
        let start = std::time::UNIX_EPOCH;
        let hosts = vec![node.to_owned(), ip.to_string()];
        let subject = Subject { name: node.to_owned(), group: String::new(), hosts, lifetime: MILLENNIUM };
        let own = CertificateAuthority::create(start).and_then(|authority| authority.issue(&subject, start));
        config(&own.map_err(|error| error.to_string())?).map(Self::SelfSigned).map_err(|error| error.to_string())
    }

    pub fn of_files(certificate: &Path, key: &Path) -> Result<Self, String> {
        let build = |pem: &[String]| config(&KeyAndCertificate { certificate: pem[0].clone(), key: pem[1].clone() });
        Reloaded::new(vec![certificate.to_owned(), key.to_owned()], build).map(Self::Files).map_err(|error| {
            format!("--kubelet-certificate {} with --kubelet-key {}: {error}", certificate.display(), key.display())
        })
    }

    pub fn acceptor(&self) -> TlsAcceptor {
        match self {
            Self::SelfSigned(config) => Arc::clone(config).into(),
            Self::Files(files) => files.current().into(),
        }
    }
}

fn config(own: &KeyAndCertificate) -> Result<Arc<ServerConfig>, TlsError> {
    // The handshake only proves that a client has the key of its certificate, and uses no CA for that. The API server
    // checks who has signed the certificate.
    let clients = ClientCertificates::of(&own.certificate)?;
    let mut config = tls::server(OwnCertificate::new(own)?, clients)?;
    // With HTTP/1.1 a connection has one request at a time, so the connection limit also bounds memory usage.
    Arc::make_mut(&mut config).alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(config)
}
