//! The node's WireGuard key pair, and the public keys of other nodes.

use std::path::Path;
use std::str::FromStr;
use std::{fmt, fs, io};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use minipod_fs::{FileError, file_error};
use minipod_scrub::Area;
use minipod_scrub::protected::ProtectedFile;
use ring::rand::{SecureRandom as _, SystemRandom};
use serde::{Deserialize, Serialize};
use x25519_dalek::{X25519_BASEPOINT_BYTES, x25519};

/// A node's public key. It is formatted as base64, as `wg` prints it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct PublicKey(pub [u8; 32]);

impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&STANDARD.encode(self.0))
    }
}

impl fmt::Debug for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for PublicKey {
    type Err = io::Error;

    fn from_str(text: &str) -> io::Result<Self> {
        decode(text.as_bytes()).map(Self).ok_or_else(|| {
            io::Error::new(io::ErrorKind::InvalidData, format!("public key {text:?}: expected 32 bytes in base64"))
        })
    }
}

impl From<PublicKey> for String {
    fn from(key: PublicKey) -> Self {
        key.to_string()
    }
}

impl TryFrom<String> for PublicKey {
    type Error = io::Error;

    fn try_from(text: String) -> io::Result<Self> {
        text.parse()
    }
}

/// This node's key pair. The private key is written only to the key file and to the WireGuard device.
#[derive(Clone)]
pub struct NodeKey {
    secret: [u8; 32],
    public: PublicKey,
}

impl NodeKey {
    /// The name of the key's file in the agent's data directory. The file has the format of `wg genkey`.
    pub const FILE: &str = "wireguard.key";

    /// Reads the node's key, and repairs its file from the second copy. Creates a new key if the file is missing, because
    /// deleting it is how an administrator rotates the key. Other nodes learn the public key from each registration.
    ///
    /// # Errors
    /// When the file cannot be read or written, or it and its copy are both damaged.
    pub fn load_or_create(data_dir: &Path) -> Result<Self, FileError> {
        let path = data_dir.join(Self::FILE);
        let file = ProtectedFile::new(&path)
            .in_area(Area::Keys)
            .validated_by(|text| decode_secret(text).is_some())
            .editable()
            .with_remedy(format!("give the node a new key with `rm {}`, and restart its agent", path.display()));

        if !path.try_exists().map_err(file_error("read", &path))? {
            if file.read_copy().is_some() {
                tracing::warn!(file = %path.display(), "the WireGuard key was deleted, so the node gets a new one");
            }
            return Self::create(&file).map_err(file_error("write", &path));
        }

        let secret = file.read().and_then(|text| decode_secret(&text).ok_or(io::ErrorKind::InvalidData.into()));
        secret.map(Self::from_secret).map_err(file_error("read", &path))
    }

    fn create(file: &ProtectedFile) -> io::Result<Self> {
        let mut random = [0; 32];
        SystemRandom::new().fill(&mut random).map_err(|_| io::Error::other("the kernel gives no random numbers"))?;
        let secret = clamped(random);
        let text = STANDARD.encode(secret) + "\n";
        file.path().parent().map_or(Ok(()), fs::create_dir_all)?;
        file.write(text.as_bytes())?;
        Ok(Self::from_secret(secret))
    }

    fn from_secret(secret: [u8; 32]) -> Self {
        Self { secret, public: PublicKey(x25519(secret, X25519_BASEPOINT_BYTES)) }
    }

    /// The public key.
    #[must_use]
    pub fn public(&self) -> PublicKey {
        self.public
    }

    pub(super) fn secret(&self) -> [u8; 32] {
        self.secret
    }
}

impl fmt::Debug for NodeKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeKey").field("public", &self.public).finish_non_exhaustive()
    }
}

/// Corruption could leave many machines with the same key, such as all zeros. Such a key is not clamped.
fn decode_secret(text: &[u8]) -> Option<[u8; 32]> {
    decode(text.trim_ascii()).filter(|secret| clamped(*secret) == *secret)
}

fn decode(text: &[u8]) -> Option<[u8; 32]> {
    STANDARD.decode(text).ok()?.try_into().ok()
}

/// Sets the five fixed bits of a private key (RFC 7748, section 5). The kernel stores a key in this form. It would
/// treat any other form of the same key as a new key, and drop all WireGuard sessions.
fn clamped(mut secret: [u8; 32]) -> [u8; 32] {
    secret[0] &= 0b1111_1000;
    secret[31] = (secret[31] & 0b0111_1111) | 0b0100_0000;
    secret
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn a_key_is_private_and_stays_the_same() {
        let dir = tempfile::tempdir().expect("a directory");
        let key = NodeKey::load_or_create(dir.path()).expect("a new key");
        assert_eq!(NodeKey::load_or_create(dir.path()).expect("the stored key").public(), key.public());
        let file = dir.path().join(NodeKey::FILE);
        assert_eq!(fs::metadata(&file).expect("the file").permissions().mode() & 0o777, 0o600);
        assert_eq!(format!("{key:?}"), format!("NodeKey {{ public: {}, .. }}", key.public()));
        let text = fs::read_to_string(file).expect("the file");
        let by_wg = crate::programs::run("wg", &["pubkey"], &text).expect("wg; install wireguard-tools");
        assert_eq!(by_wg.trim(), key.public().to_string());
    }

    #[test]
    fn a_damaged_key_is_repaired_or_an_error_and_only_a_deleted_one_is_replaced() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = dir.path().join(NodeKey::FILE);
        let load = || NodeKey::load_or_create(dir.path()).map(|key| key.public());
        let zeros = STANDARD.encode([0; 32]);
        let short = STANDARD.encode([64; 31]);
        for damage in [&b""[..], &[0; 45], &[0xff; 45], zeros.as_bytes(), short.as_bytes()] {
            let key = load().expect("a key");
            fs::write(&file, damage).expect("write");
            assert_eq!(load().expect("the repaired key"), key, "{damage:?}");

            fs::write(&file, damage).expect("write");
            fs::write(file.with_added_extension("copy"), damage).expect("write");
            let error = load().expect_err("no key").source.to_string();
            assert!(error.contains(&format!("`rm {}`", file.display())), "{error}");

            fs::remove_file(&file).expect("removed");
            assert_ne!(load().expect("a new key"), key);
        }

        let key = load().expect("a key");
        fs::remove_file(&file).expect("removed");
        assert_ne!(load().expect("a new key"), key, "the copy must not undo a rotation");
    }

    #[test]
    fn an_unreadable_key_is_an_error() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = dir.path().join(NodeKey::FILE);
        fs::create_dir(&file).expect("a directory in the file's place");
        let error = NodeKey::load_or_create(dir.path()).expect_err("no key");
        assert_eq!(error.to_string(), format!("read {}", file.display()));
    }

    #[test]
    fn a_public_key_is_base64() {
        let text = "AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=";
        let json = serde_json::to_string(&PublicKey([1; 32])).expect("JSON");
        assert_eq!(json, format!("{text:?}"));
        assert_eq!(serde_json::from_str::<PublicKey>(&json).expect("a key"), PublicKey([1; 32]));
        for wrong in ["", "AQEB", &text[..43], &format!("{text}\n")] {
            let error = wrong.parse::<PublicKey>().expect_err(wrong);
            assert_eq!(error.to_string(), format!("public key {wrong:?}: expected 32 bytes in base64"));
        }
    }
}
