//! Generates the keys that all API servers of a cluster share, and defines their file names.

use std::time::SystemTime;

use minipod_proto::{base64, v1::SharedFilesResponse as SharedFiles};
use rcgen::KeyPair;
use ring::rand::{SecureRandom, SystemRandom};
use x509_parser::pem::parse_x509_pem;

use crate::{authority::CertificateAuthority, tls::TlsError, token::TokenKey};

/// The file with the certificate of the cluster's CA.
pub const CA_CERTIFICATE: &str = "ca.pem";
/// The file with the CA's private key.
pub const CA_KEY: &str = "ca-key.pem";
/// The file with the keys that encrypt Secrets in the datastore.
pub const SECRETS_KEYS: &str = "secrets.key";
/// The file with the key that signs ServiceAccount tokens.
pub const TOKEN_KEY: &str = "tokens.key";
/// The file that holds the contents of the four files above as JSON, in the format of `minictl store snapshot`.
pub const BACKUP: &str = "backup.keys";

/// Generates the keys of a new cluster.
///
/// # Errors
/// When the system's random number generator fails.
pub fn generate(now: SystemTime) -> Result<SharedFiles, TlsError> {
    let failed = |error: &dyn std::fmt::Display| TlsError::Unusable(format!("make the cluster's keys: {error}"));
    let ca = CertificateAuthority::create(now).map_err(|error| failed(&error))?;
    let mut key = [0; 32];
    SystemRandom::new().fill(&mut key).map_err(|error| failed(&error))?;
    Ok(SharedFiles {
        authority_certificate: ca.certificate().to_owned(),
        authority_key: ca.key(),
        secrets_keys: format!("1 {}\n", base64::encode(&key)),
        token_key: TokenKey::generate().map_err(|error| failed(&error))?,
    })
}

/// Whether the bytes are a certificate in PEM.
#[must_use]
pub fn is_certificate(pem: &[u8]) -> bool {
    public_key_of(pem).is_some()
}

/// Whether the bytes are a private key in PEM. An elliptic curve key contains its public half, so a changed bit in
/// either half makes it invalid.
#[must_use]
pub fn is_private_key(pem: &[u8]) -> bool {
    str::from_utf8(pem).is_ok_and(|pem| KeyPair::from_pem(pem).is_ok())
}

/// Whether `key` is the private key of `certificate`. Both are PEM.
#[must_use]
pub fn is_key_of(key: &str, certificate: &str) -> bool {
    let Ok(key) = KeyPair::from_pem(key) else { return false };
    public_key_of(certificate.as_bytes()).is_some_and(|public_key| public_key == key.public_key_raw())
}

fn public_key_of(certificate: &[u8]) -> Option<Vec<u8>> {
    let (_, pem) = parse_x509_pem(certificate).ok()?;
    let certificate = pem.parse_x509().ok()?;
    Some(certificate.public_key().subject_public_key.data.to_vec())
}

/// The content of [`BACKUP`], and of the file `SNAPSHOT.keys` next to a datastore snapshot.
#[must_use]
pub fn backup(keys: &SharedFiles) -> String {
    let texts = files(keys).into_iter().map(|(name, text)| (name.to_owned(), text.into()));
    format!("{:#}\n", serde_json::Value::Object(texts.collect()))
}

/// The name and content of each file, in the order in which to write them. The CA's certificate comes last, so a
/// directory that contains the certificate also contains the other files.
#[must_use]
pub fn files(keys: &SharedFiles) -> [(&'static str, &str); 4] {
    [
        (SECRETS_KEYS, &keys.secrets_keys),
        (TOKEN_KEY, &keys.token_key),
        (CA_KEY, &keys.authority_key),
        (CA_CERTIFICATE, &keys.authority_certificate),
    ]
}
