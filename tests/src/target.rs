//! The address of an API server together with credentials, for tests that open their own connections.

use std::path::Path;

use minipod_client::{Client, Credentials, Options};
use minipod_identity::kubeconfig::Kubeconfig;
use tonic::transport::{Channel, Endpoint};

/// An API server, and the credentials that its port needs.
#[derive(Debug, Clone, Default)]
pub struct Target {
    url: String,
    credentials: Option<Credentials>,
}

impl Target {
    /// An API server's plaintext port, which needs no credentials.
    pub fn plain(url: String) -> Target {
        Target { url, credentials: None }
    }

    /// The server and the credentials of a kubeconfig file.
    ///
    /// # Errors
    /// When the file is invalid.
    pub fn read(kubeconfig: &Path) -> Result<Target, String> {
        let login = Kubeconfig::read(kubeconfig).and_then(|file| file.login(None, kubeconfig));
        let login = login.map_err(|error| error.to_string())?;
        let credentials = Credentials::of(&login).map_err(|error| error.to_string())?;
        Ok(Target { url: login.server, credentials: Some(credentials) })
    }

    /// The server's address.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// The client credentials; `None` for a plaintext port.
    pub fn credentials(&self) -> Option<Credentials> {
        self.credentials.clone()
    }

    /// Creates a client.
    ///
    /// # Errors
    /// When the address is invalid.
    pub fn client(&self) -> Result<Client, String> {
        let options = Options { credentials: self.credentials.clone(), ..Options::servers(&self.url) };
        Client::new(&options).map_err(|error| error.to_string())
    }

    /// Creates a channel that connects on its first call. `set_up` sets its options.
    ///
    /// # Errors
    /// When the address is invalid.
    pub fn channel(&self, set_up: fn(Endpoint) -> Endpoint) -> Result<Channel, String> {
        if let Some(credentials) = &self.credentials {
            return credentials.channel(&self.url, set_up).map_err(|error| error.to_string());
        }
        let endpoint = Endpoint::from_shared(self.url.clone()).map_err(|error| format!("{}: {error}", self.url))?;
        Ok(set_up(endpoint).connect_lazy())
    }
}
