//! Lists the addresses of the datastore's members (replicas).

use minipod_store::remote::RemoteError;

use crate::{Backend, Members};

impl Members {
    /// All members' client and peer addresses, each as a URL or as `host:port`.
    ///
    /// # Errors
    /// When no member responds with the list of members.
    pub async fn addresses(&self) -> Result<Vec<String>, RemoteError> {
        let (_, member_list) = self.first_responding_member().await?;
        let mut all: Vec<String> =
            member_list.into_iter().flat_map(|it| [it.peer_urls, it.client_urls]).flatten().collect();
        if let Backend::Etcd(members) = &*self.0 {
            all.extend(members.iter().map(|member| member.address.clone()));
        }
        Ok(all)
    }
}
