//! Issues the front-proxy client certificates that an API server uses to proxy requests to an aggregated API server
//! (APIService).
//!
//! That server trusts the user name in the request headers if the client certificate is signed by the front-proxy CA.
//! So this CA must differ from the cluster CA, which also signs for nodes and users.

use std::time::{Duration, SystemTime};

use crate::authority::{CaError, CertificateAuthority, KeyAndCertificate, Subject};

/// The common name of the client certificate, as in kubeadm clusters.
pub const CLIENT: &str = "front-proxy-client";
/// The name of the CA. Servers of all versions must agree on it.
const CA_NAME: &str = "minipod front proxy";
/// A client certificate is used for an hour. It is valid for longer to allow for clock skew.
const LIFETIME: Duration = Duration::from_secs(2 * 86_400);

/// The front proxy's CA. Its certificate is byte-identical on all of the cluster's API servers and across restarts.
///
/// # Errors
/// When the cluster CA's key is invalid.
pub fn authority(cluster: &CertificateAuthority) -> Result<CertificateAuthority, CaError> {
    CertificateAuthority::derived(&cluster.key(), CA_NAME, SystemTime::UNIX_EPOCH)
}

/// Issues a client certificate signed by the front-proxy CA.
///
/// # Errors
/// When the cluster CA's key is invalid.
pub fn client(cluster: &CertificateAuthority, now: SystemTime) -> Result<KeyAndCertificate, CaError> {
    let subject = Subject { name: CLIENT.to_owned(), group: String::new(), hosts: Vec::new(), lifetime: LIFETIME };
    authority(cluster)?.issue(&subject, now)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cluster_has_one_certificate_for_its_front_proxy() {
        let [ours, theirs] = [(); 2].map(|()| CertificateAuthority::create(SystemTime::now()).expect("a CA"));
        let certificate = |cluster| authority(cluster).expect("derived").certificate().to_owned();
        assert_eq!(certificate(&ours), certificate(&ours));
        assert_ne!(certificate(&ours), certificate(&theirs));
    }
}
