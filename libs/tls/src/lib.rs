//! Chooses the cryptography of all TLS connections.
#![forbid(unsafe_code)]

use rustls::crypto::CryptoProvider;

/// The algorithms of ring, which also signs minipod's certificates and encrypts its Secrets. They include no
/// post-quantum key exchange.
#[must_use]
#[expect(deprecated, reason = "the alternative, aws-lc-rs, would be a second C library in every static binary")]
pub fn provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}
