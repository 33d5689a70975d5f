//! Minimal HTTP and TLS servers for the tests.

use std::sync::Arc;

use rustls::{
    ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    sign::{CertifiedKey, SingleCertAndKey},
};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio_rustls::TlsAcceptor;

/// A self-signed certificate for an address and its key, as PEM.
pub fn identity(address: &str) -> (String, String) {
    let made = rcgen::generate_simple_self_signed([address.to_owned()]).expect("a certificate");
    (made.cert.pem(), made.signing_key.serialize_pem())
}

pub fn acceptor(chain: &str, key: &str, protocol: &str) -> TlsAcceptor {
    let provider = Arc::new(minipod_tls::provider());
    let key = provider.key_provider.load_private_key(PrivateKeyDer::from_pem_slice(key.as_bytes()).expect("PEM"));
    // `with_single_cert` would refuse the critical extension of a challenge's certificate.
    let chain = vec![CertificateDer::from_pem_slice(chain.as_bytes()).expect("PEM")];
    let certificate = SingleCertAndKey::from(CertifiedKey::new(chain, key.expect("a key")));
    let config = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().expect("TLS");
    let mut config = config.with_no_client_auth().with_cert_resolver(Arc::new(certificate));
    config.alpn_protocols = vec![protocol.into()];
    Arc::new(config).into()
}

/// Answers one request. `respond` gets the path and the whole request. It returns the status with additional header
/// lines, and the body.
pub async fn answer_once(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    respond: impl FnOnce(&str, &str) -> (String, String),
) -> std::io::Result<()> {
    let mut stream = BufReader::new(stream);
    let mut head = String::new();
    while stream.read_line(&mut head).await? > 2 {}
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    (&mut stream).take(length.unwrap_or(0)).read_to_string(&mut head).await?;
    let (status, body) = respond(head.split(' ').nth(1).unwrap_or_default(), &head);
    let text = format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    stream.write_all(text.as_bytes()).await?;
    stream.shutdown().await
}
