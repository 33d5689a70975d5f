//! Issues the peer certificates with which API servers authenticate each other as members of the embedded datastore.
//!
//! The datastore accepts any certificate signed by the peer CA, so that CA must differ from the cluster CA, which also
//! signs for nodes and users. The peer CA's key is derived from the cluster CA's key. Every API server can compute it,
//! and no additional secret has to be distributed or backed up.

use std::time::SystemTime;

use crate::authority::{CaError, CertificateAuthority, KeyAndCertificate, MILLENNIUM, Subject};

/// The name of the peer CA. It is also an input of the key derivation, so servers of all versions must use the same
/// name.
const CA_NAME: &str = "minipod joined members";

/// The certificates of one member.
pub struct MemberCertificates {
    /// The member's own certificate.
    pub own: KeyAndCertificate,
    /// The certificate of the peer CA, as PEM.
    pub authority: String,
}

/// Issues the certificate of a member that others reach at `host`. `cluster_key` is the PEM key of the cluster's CA. A
/// member generates its certificate at each start and never renews it, so the certificate is valid regardless of the
/// clock.
///
/// # Errors
/// When the key or the host is invalid.
pub fn issue(cluster_key: &str, host: &str) -> Result<MemberCertificates, CaError> {
    let ca = CertificateAuthority::derived(cluster_key, CA_NAME, SystemTime::UNIX_EPOCH)?;
    let name = host.to_owned();
    let hosts = vec![host.to_owned()];
    let subject = Subject { name, group: String::new(), hosts, lifetime: MILLENNIUM };
    let own = ca.issue(&subject, SystemTime::UNIX_EPOCH)?;
    Ok(MemberCertificates { own, authority: ca.certificate().to_owned() })
}

#[cfg(test)]
mod tests {
    use x509_parser::pem::parse_x509_pem;

    use super::*;

    fn public_key(certificate: &str) -> Vec<u8> {
        let (_, pem) = parse_x509_pem(certificate.as_bytes()).expect("PEM");
        pem.parse_x509().expect("a certificate").public_key().raw.to_vec()
    }

    #[test]
    fn the_members_of_a_cluster_share_a_dedicated_ca() {
        let now = SystemTime::now();
        let [ours, theirs] = [(); 2].map(|()| CertificateAuthority::create(now).expect("a CA"));
        let key =
            |cluster: &CertificateAuthority, host| public_key(&issue(&cluster.key(), host).expect("issued").authority);
        assert_eq!(key(&ours, "10.0.0.1"), key(&ours, "b.example"));
        assert_ne!(key(&ours, "10.0.0.1"), key(&theirs, "10.0.0.1"));
        assert_ne!(key(&ours, "10.0.0.1"), public_key(ours.certificate()));
    }
}
