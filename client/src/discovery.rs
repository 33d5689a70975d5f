//! Discovery of the API servers' version and addresses, through the Kubernetes HTTP API.

use crate::{Client, ClientError, HttpRequest, Operation};

impl Client {
    /// The `gitVersion` of `/version`, which needs no authentication. minipod's contains `+minipod`.
    ///
    /// # Errors
    /// When no server can be reached, or the server does not report its version.
    pub async fn kubernetes_version(&self) -> Result<String, ClientError> {
        let response = self.http(Operation::new("ask for", "the version"), &HttpRequest::get("/version")).await?;
        Ok(response["gitVersion"].as_str().unwrap_or_default().to_owned())
    }

    /// The `https://` addresses of all API servers of the cluster.
    ///
    /// # Errors
    /// The errors common to all calls.
    pub async fn cluster_servers(&self) -> Result<Vec<String>, ClientError> {
        let response = self.http(Operation::new("list", "the API servers"), &HttpRequest::get("/api")).await?;
        let entries = response["serverAddressByClientCIDRs"].as_array().into_iter().flatten();
        Ok(entries.filter_map(|entry| Some(format!("https://{}", entry["serverAddress"].as_str()?))).collect())
    }
}
