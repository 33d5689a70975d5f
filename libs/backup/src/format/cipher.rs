//! restic's authenticated encryption: a nonce, the AES-256-CTR ciphertext, and a Poly1305-AES tag.

use aes256ctr_poly1305aes::{
    Aes256CtrPoly1305Aes, Key, Nonce,
    aead::{Aead, AeadInPlace},
};

const NONCE_BYTES: usize = 16;
/// The nonce and the tag.
pub(crate) const OVERHEAD_BYTES: usize = 32;

pub(crate) fn random<const BYTES: usize>() -> [u8; BYTES] {
    let mut bytes = [0; BYTES];
    ring::rand::SecureRandom::fill(&ring::rand::SystemRandom::new(), &mut bytes)
        .expect("the kernel gives random bytes");
    bytes
}

#[derive(Clone)]
pub(crate) struct Cipher(Aes256CtrPoly1305Aes);

impl Cipher {
    pub(crate) fn new(key: &[u8; 64]) -> Cipher {
        Cipher(Aes256CtrPoly1305Aes::new(Key::from_slice(key)))
    }

    pub(crate) fn seal(&self, plain: &[u8]) -> Vec<u8> {
        let nonce = random::<NONCE_BYTES>();
        let mut sealed = Vec::with_capacity(plain.len() + OVERHEAD_BYTES);
        sealed.extend_from_slice(&nonce);
        sealed.extend_from_slice(plain);
        let tag = self.0.encrypt_in_place_detached(Nonce::from_slice(&nonce), &[], &mut sealed[NONCE_BYTES..]);
        sealed.extend_from_slice(&tag.expect("the cipher refuses only associated data"));
        sealed
    }

    /// Returns `None` if the content is damaged or was encrypted with another key.
    pub(crate) fn open(&self, sealed: &[u8]) -> Option<Vec<u8>> {
        let (nonce, rest) = sealed.split_at_checked(NONCE_BYTES)?;
        self.0.decrypt(Nonce::from_slice(nonce), rest).ok()
    }
}
