//! Opens a TLS connection to a pod, for `https:NAME:PORT`.
//!
//! As in Kubernetes, the pod's certificate is not checked: no CA is known for it. The tunnel through the pod's node
//! already proves who the peer is, and the pod receives neither the caller's nor the API server's credentials.

use std::{sync::Arc, time::Duration};

use minipod_apiserver_outbound::dial::Connection;
use minipod_component_base::unverified_tls::AnyCertificate;
use rustls::{ClientConfig, pki_types::ServerName};
use tokio_rustls::TlsConnector;

use super::links::HOST;

/// Timeout for the handshake. A port that does not speak TLS may wait for more bytes forever.
const TIMEOUT: Duration = Duration::from_secs(10);

pub async fn connect(connection: impl Connection) -> Result<impl Connection, String> {
    let failed = |error: &dyn std::fmt::Display| format!("TLS: {error}");
    let builder = ClientConfig::builder_with_provider(Arc::new(minipod_tls::provider()));
    let builder = builder.with_safe_default_protocol_versions().map_err(|error| failed(&error))?;
    let config = builder.dangerous().with_custom_certificate_verifier(Arc::new(AnyCertificate)).with_no_client_auth();
    let name = ServerName::try_from(HOST).map_err(|error| failed(&error))?;
    let handshake = TlsConnector::from(Arc::new(config)).connect(name, connection);
    tokio::time::timeout(TIMEOUT, handshake).await.map_err(|error| failed(&error))?.map_err(|error| failed(&error))
}
