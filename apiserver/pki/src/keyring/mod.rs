//! The keys that encrypt Secrets, and the format of an encrypted value. Nothing here reads a file or the datastore.
//!
//! ```text
//! value   0x00 0x01, id of the key (8 bytes), nonce (12), AES-256-GCM of the whole object, tag (16)
//! file    one line for each key, oldest first: a number, a space, 32 bytes in base64
//! ```
//!
//! An unencrypted value is a protobuf message, which never begins with a zero byte. So the first byte shows whether a
//! value is encrypted.

use std::{fmt, str::FromStr};

use minipod_proto::base64;
use ring::{
    aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    rand::{SecureRandom as _, SystemRandom},
};
use sha2::{Digest as _, Sha256};
use tokio::sync::watch;

const MAGIC: [u8; 2] = [0, 1];

/// Advice for the users of a server that lacks a key.
pub const RESTORE_KEYS_ADVICE: &str = "start an API server that has the cluster's keys, or put secrets.key, tokens.key, ca-key.pem and ca.pem (or a \
    backup's FILE.keys, as backup.keys) back into the directory pki of --data-dir; if they are lost for good: minictl secrets rotate-key --discard-lost";

/// The keys that this server has. Keys are added, but never removed.
pub type SharedKeyring = watch::Sender<Keyring>;

/// Why a key cannot be read or used.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// This line of the key file is invalid. The message does not quote the line, because it may contain most of a key.
    #[error(
        "line {0} is no key: want a number, a space, and 32 bytes in base64, as from: echo 1 $(head -c 32 /dev/urandom | base64)"
    )]
    Line(usize),
    /// The system's random number generator failed.
    #[error("the system has no randomness")]
    Random,
}

/// One key.
#[derive(Clone, PartialEq, Eq)]
pub struct Key {
    /// The first 8 bytes of the key's SHA-256 hash. A counter would not do: after a restore of a backup, it could give
    /// the same id to a second key.
    pub id: u64,
    bytes: [u8; 32],
}

impl Key {
    fn new(bytes: [u8; 32]) -> Key {
        let id = Sha256::digest(bytes).iter().take(8).fold(0, |id, byte| id << 8 | u64::from(*byte));
        Key { id, bytes }
    }

    /// Generates a random key.
    ///
    /// # Errors
    /// When the system's random number generator fails.
    pub fn generate() -> Result<Key, KeyError> {
        random().map(Key::new)
    }

    /// Derives a key from `secret`, which must be random itself. The same secret always gives the same key.
    pub fn derive(secret: &str) -> Key {
        Key::new(Sha256::new().chain_update("minipod derived key\n").chain_update(secret).finalize().into())
    }

    fn cipher(&self) -> Option<LessSafeKey> {
        UnboundKey::new(&AES_256_GCM, &self.bytes).ok().map(LessSafeKey::new)
    }

    /// Encrypts a value. `store_key` is the name of the value in the datastore. Decryption needs the same name, so a
    /// value that is copied to another object is unreadable.
    ///
    /// # Errors
    /// When the system's random number generator fails.
    pub fn encrypt(&self, store_key: &[u8], plain: &[u8]) -> Result<Vec<u8>, KeyError> {
        let nonce = random::<NONCE_LEN>()?;
        let mut body = plain.to_vec();
        let unique = Nonce::assume_unique_for_key(nonce);
        // This cannot fail in practice: the crate `ring` refuses only keys of a wrong length, and values of 64 GiB.
        let sealed =
            self.cipher().and_then(|key| key.seal_in_place_append_tag(unique, Aad::from(store_key), &mut body).ok());
        sealed.ok_or(KeyError::Random)?;
        Ok([&MAGIC[..], &self.id.to_be_bytes(), &nonce, &body].concat())
    }

    /// Decrypts a value; `None` if it is unencrypted, damaged, or was encrypted with another key or `store_key`.
    pub fn decrypt(&self, store_key: &[u8], value: &[u8]) -> Option<Vec<u8>> {
        let (nonce, body) = value.strip_prefix(&MAGIC)?.strip_prefix(&self.id.to_be_bytes())?.split_first_chunk()?;
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let mut body = body.to_vec();
        let length = self.cipher()?.open_in_place(nonce, Aad::from(store_key), &mut body).ok()?.len();
        body.truncate(length);
        Some(body)
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "key {:016x}", self.id)
    }
}

fn random<const N: usize>() -> Result<[u8; N], KeyError> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).map(|()| bytes).map_err(|_| KeyError::Random)
}

/// Whether the value of an object is encrypted, in this format or a later one.
pub fn is_encrypted(value: &[u8]) -> bool {
    value.first() == MAGIC.first()
}

/// Keys, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Keyring(Vec<Key>);

impl Keyring {
    /// The keys in the valid lines of a key file that may be damaged.
    pub fn salvage(file: &[u8]) -> Keyring {
        Keyring(String::from_utf8_lossy(file).lines().filter_map(parse_line).collect())
    }

    /// The key with this id.
    pub fn get(&self, id: u64) -> Option<&Key> {
        self.0.iter().find(|key| key.id == id)
    }

    /// The ids of all keys, oldest first.
    pub fn ids(&self) -> Vec<u64> {
        self.0.iter().map(|key| key.id).collect()
    }

    /// Adds the keys of `more` that this keyring lacks. Returns whether it added any.
    pub fn add(&mut self, more: &Keyring) -> bool {
        let before = self.0.len();
        for key in &more.0 {
            if !self.0.contains(key) {
                self.0.push(key.clone());
            }
        }
        self.0.len() > before
    }

    /// The keys that `others` lacks.
    #[must_use]
    pub fn without(&self, others: &Keyring) -> Keyring {
        Keyring(self.0.iter().filter(|key| !others.0.contains(key)).cloned().collect())
    }

    /// Same as [`Key::decrypt`], with the key whose id is in the value.
    pub fn decrypt(&self, store_key: &[u8], value: &[u8]) -> Option<Vec<u8>> {
        self.0.iter().rev().find_map(|key| key.decrypt(store_key, value))
    }

    /// The text of the file `secrets.key`.
    pub fn to_text(&self) -> String {
        self.0.iter().zip(1..).map(|(key, number)| format!("{number} {}\n", base64::encode(&key.bytes))).collect()
    }
}

impl From<Key> for Keyring {
    fn from(key: Key) -> Keyring {
        Keyring(vec![key])
    }
}

impl FromStr for Keyring {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Keyring, KeyError> {
        let lines = text.lines().zip(1..).filter(|(line, _)| !line.trim().is_empty());
        lines
            .map(|(line, number)| parse_line(line).ok_or(KeyError::Line(number)))
            .collect::<Result<_, _>>()
            .map(Keyring)
    }
}

fn parse_line(line: &str) -> Option<Key> {
    let (_, bytes) = line.trim().split_once(' ').filter(|(number, _)| number.parse::<u32>().is_ok())?;
    base64::decode(bytes)?.try_into().ok().map(Key::new)
}

#[cfg(test)]
mod tests;
