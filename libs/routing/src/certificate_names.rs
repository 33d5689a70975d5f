//! Names, keys and annotations of the Secrets and ConfigMaps that hold the TLS certificates of the gateway (minipod's
//! ingress proxy). All of them are in the namespace [`crate::NAMESPACE`].

use ring::digest::{SHA256, digest};

/// The name prefix of Secrets that hold a cluster-managed certificate.
pub const SECRET_PREFIX: &str = "minipod-gateway-tls-";
/// Secret data key: the certificate chain, as PEM.
pub const CHAIN_KEY: &str = "tls.crt";
/// Secret data key: the private key, as PEM.
pub const PRIVATE_KEY: &str = "tls.key";
/// Secret data key: the JSON of a `Row::Challenge`. It exists only during an ACME order.
pub const CHALLENGE_KEY: &str = "challenge";
/// Secret data key: the state of the issuance, as JSON.
pub const NOTES_KEY: &str = "notes";
/// Secret annotation: the host name; empty for the default certificate.
pub const HOST_ANNOTATION: &str = "minipod.dev/host";
/// Secret annotation: a one-sentence summary of the certificate's state.
pub const STATE_ANNOTATION: &str = "minipod.dev/certificate-state";
/// Secret annotation: why the host did not get a better certificate. Present only after a failure.
pub const PROBLEM_ANNOTATION: &str = "minipod.dev/certificate-problem";
/// The annotation with which `minictl gateway renew` requests a new certificate. The next attempt removes it.
pub const RENEW_ANNOTATION: &str = "minipod.dev/renew";
/// The Secret with the administrator's credentials for the ACME CA and the DNS provider.
pub const CREDENTIALS: &str = "minipod-gateway-acme";
/// The ConfigMap with the CA certificate for browsers to trust.
pub const CA_CONFIG_MAP: &str = "minipod-gateway-ca";
/// The key of [`CA_CONFIG_MAP`] with the certificate, as PEM.
pub const CA_KEY: &str = "ca.crt";

/// How many characters of a host name appear in its Secret's name.
const SHOWN: usize = 40;

/// The name of the Secret with the cluster's certificate for a host. An empty host means the default certificate.
#[must_use]
pub fn secret_name(host: &str) -> String {
    if host.is_empty() {
        return format!("{SECRET_PREFIX}default");
    }
    let is_kept = |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit();
    let shown: String = host.chars().take(SHOWN).map(|letter| if is_kept(letter) { letter } else { '-' }).collect();
    // With 128 bits, one tenant cannot find a host name that collides with another tenant's.
    let hash = digest(&SHA256, host.as_bytes()).as_ref().first_chunk().copied().map_or(0, u128::from_be_bytes);
    format!("{SECRET_PREFIX}{}-{hash:032x}", shown.trim_matches('-'))
}

/// Whether no route needs a certificate, according to the value of its [`NOTES_KEY`].
#[must_use]
pub fn is_unused(notes: &[u8]) -> bool {
    #[derive(serde::Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Usage {
        unused_since: Option<i64>,
    }

    serde_json::from_slice::<Usage>(notes).is_ok_and(|usage| usage.unused_since.is_some())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_host_has_a_valid_name_of_its_own() {
        let long = "a.".repeat(126) + "a";
        let other = "a.".repeat(126) + "b";
        let hosts = ["", "default", "a.b", "a-b", "*.a.b", "*", "Ä", &long, &other];
        let names: BTreeSet<String> = hosts.into_iter().map(secret_name).collect();
        assert_eq!(names.len(), hosts.len());
        assert_eq!(secret_name("a.b"), "minipod-gateway-tls-a-b-2e7336dc8eba87ef472df568c35482ab");

        for name in names {
            assert!(name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-')), "{name}");
            assert!(name.len() <= 253 && !name.ends_with('-'), "{name}");
        }
    }
}
