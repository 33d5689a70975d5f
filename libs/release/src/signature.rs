//! Verifies Ed25519 signatures, as `openssl pkeyutl -sign -rawin` writes them.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::signature::{ED25519, UnparsedPublicKey};
use sha2::{Digest as _, Sha256};

const PEM_BEGIN: &str = "-----BEGIN PUBLIC KEY-----";
const PEM_END: &str = "-----END PUBLIC KEY-----";
/// The DER encoding that precedes the 32 bytes of every Ed25519 public key (RFC 8410, section 4).
const DER_PREFIX: [u8; 12] = [0x30, 0x2a, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x03, 0x21, 0x00];
const ID_BYTES: usize = 8;

/// A key that releases are verified with.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct PublicKey([u8; 32]);

/// A file has no Ed25519 public key.
#[derive(Debug, thiserror::Error)]
#[error("want an Ed25519 public key in PEM format, as `openssl pkey -pubout` writes it")]
pub struct KeyError;

impl PublicKey {
    /// Parses the first public key in a PEM file.
    ///
    /// # Errors
    /// When there is none, or it is of another algorithm.
    pub fn from_pem(text: &str) -> Result<PublicKey, KeyError> {
        let (_, rest) = text.split_once(PEM_BEGIN).ok_or(KeyError)?;
        let (body, _) = rest.split_once(PEM_END).ok_or(KeyError)?;
        let der = STANDARD.decode(body.split_whitespace().collect::<String>()).map_err(|_| KeyError)?;

        let key = der.strip_prefix(&DER_PREFIX).ok_or(KeyError)?;
        key.try_into().map(PublicKey).map_err(|_| KeyError)
    }

    /// The key as `openssl pkey -pubout` writes it.
    #[must_use]
    pub fn to_pem(&self) -> String {
        format!("{PEM_BEGIN}\n{}\n{PEM_END}\n", self.to_base64())
    }

    /// A short digest. `install.sh` computes the same one to name the key's file.
    #[must_use]
    pub fn id(&self) -> String {
        hex::encode(&Sha256::digest(self.to_base64())[..ID_BYTES])
    }

    fn to_base64(&self) -> String {
        STANDARD.encode([&DER_PREFIX[..], &self.0].concat())
    }

    /// Whether the owner of this key has made `signature` for `message`.
    #[must_use]
    pub fn verifies(&self, message: &[u8], signature: &[u8]) -> bool {
        UnparsedPublicKey::new(&ED25519, self.0).verify(message, signature).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use ring::signature::{Ed25519KeyPair, KeyPair as _};

    use super::*;

    fn pem(der: &[u8]) -> String {
        format!("{PEM_BEGIN}\n{}\n{PEM_END}\n", STANDARD.encode(der))
    }

    #[test]
    fn only_the_signed_message_verifies_and_only_with_its_key() {
        let [signer, other] = [1, 2].map(|seed| Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).expect("a key"));
        let [signer_pem, other_pem] =
            [&signer, &other].map(|pair| pem(&[&DER_PREFIX, pair.public_key().as_ref()].concat()));
        let signature = signer.sign(b"sums");

        for text in [signer_pem.clone(), format!("\u{feff}a comment\r\n{}", signer_pem.replace('\n', "\r\n"))] {
            let key = PublicKey::from_pem(&text).expect("a key");
            assert!(key.verifies(b"sums", signature.as_ref()));
            assert!(!key.verifies(b"sums ", signature.as_ref()));
            assert!(!key.verifies(b"sums", b""));
        }
        assert!(!PublicKey::from_pem(&other_pem).expect("a key").verifies(b"sums", signature.as_ref()));
    }

    #[test]
    fn other_files_are_no_keys() {
        let private = pem(&[0; 48]).replace("PUBLIC", "PRIVATE");
        for text in [String::new(), private, pem(&[0; 44]), pem(&DER_PREFIX), format!("{PEM_BEGIN}\n!\n{PEM_END}")] {
            assert!(PublicKey::from_pem(&text).is_err(), "{text}");
        }
    }
}
