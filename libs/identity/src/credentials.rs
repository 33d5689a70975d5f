//! The credentials of a client: which servers it trusts, and how it authenticates.

use std::sync::Arc;

use tonic::transport::{Channel, Endpoint};

use crate::{
    connect,
    kubeconfig::Login,
    tls::{self, OwnCertificate, TlsError, Trust},
};

/// The credentials of a client. Clones share the certificate, so after a renewal all their new connections use the new
/// certificate.
#[derive(Debug, Clone)]
pub struct Credentials {
    /// The servers that the client trusts.
    pub trust: Trust,
    /// The name in the server's certificate, if it is not the host of the address.
    pub server_name: Option<String>,
    /// The certificate that the client presents to the server.
    pub own: Option<Arc<OwnCertificate>>,
    /// The bearer token that the client sends.
    pub token: Option<Secret>,
}

/// A string whose `Debug` output hides the content, to keep it out of logs.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(pub String);

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret")
    }
}

impl Credentials {
    /// The credentials of an anonymous client.
    #[must_use]
    pub fn none(trust: Trust) -> Credentials {
        Credentials { trust, server_name: None, own: None, token: None }
    }

    /// The credentials from a kubeconfig context (`Login`).
    ///
    /// # Errors
    /// When the client certificate or key is invalid.
    pub fn of(login: &Login) -> Result<Credentials, TlsError> {
        Ok(Credentials {
            trust: login.trust.clone(),
            server_name: login.server_name.clone(),
            own: login.certificate.as_ref().map(OwnCertificate::of_user).transpose()?,
            token: login.token.clone().map(Secret),
        })
    }

    /// Creates a channel to an `https://` address. The channel connects lazily, on the first call. It does not add the
    /// bearer token to requests. `set_up` sets the endpoint's timeouts and HTTP/2 window sizes.
    ///
    /// # Errors
    /// When the address or the trusted CA certificates are invalid.
    pub fn channel(&self, address: &str, set_up: impl FnOnce(Endpoint) -> Endpoint) -> Result<Channel, TlsError> {
        let config = tls::client(&self.trust, self.own.clone())?;
        let channel = connect::channel(address, config, self.server_name.clone(), set_up);
        channel.map_err(|error| TlsError::Unusable(format!("{address}: {error}")))
    }
}
