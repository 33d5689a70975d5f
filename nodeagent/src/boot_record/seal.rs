//! Encrypts the Secrets of the boot record with a random key, which `systemd-creds` seals to this machine: with its TPM if
//! it has one, and with systemd's host key. A TPM is slow and a credential is small, so only the key goes through it.

use std::io::{self, Write};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::rand::{SecureRandom, SystemRandom};

/// A TPM that does not respond must not keep the pods without Secrets from starting.
const TIMEOUT: &str = "10s";
const KEY_BYTES: usize = 32;

/// Runs `systemd-creds`.
pub(super) struct SystemdCreds {
    /// Another place for systemd's host key.
    pub host_key: Option<PathBuf>,
}

/// The key of the record's Secrets.
pub(super) struct RecordKey(LessSafeKey);

impl SystemdCreds {
    pub fn installed() -> SystemdCreds {
        SystemdCreds { host_key: None }
    }

    /// A new key, and its sealed form.
    pub fn new_key(&self) -> io::Result<(RecordKey, Vec<u8>)> {
        let key = random::<KEY_BYTES>()?;
        Ok((RecordKey::from_bytes(&key)?, self.run("encrypt", &key)?))
    }

    pub fn unseal(&self, sealed: &[u8]) -> io::Result<RecordKey> {
        RecordKey::from_bytes(&self.run("decrypt", sealed)?)
    }

    fn run(&self, verb: &str, input: &[u8]) -> io::Result<Vec<u8>> {
        let mut command = Command::new("timeout");
        command.args([TIMEOUT, "systemd-creds", "--name=minipod-boot-record", verb, "-", "-"]);
        command.envs(self.host_key.iter().map(|path| ("SYSTEMD_CREDENTIAL_SECRET", path)));

        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        // If it has exited already, its own error says more.
        let _ = child.stdin.take().map(|mut stdin| stdin.write_all(input));
        let output = child.wait_with_output()?;
        if output.status.success() {
            return Ok(output.stdout);
        }

        let errors = String::from_utf8_lossy(&output.stderr);
        let cause = errors.lines().last().map_or_else(|| output.status.to_string(), str::to_owned);
        Err(io::Error::other(format!("systemd-creds {verb}: {cause}")))
    }
}

impl RecordKey {
    fn from_bytes(bytes: &[u8]) -> io::Result<RecordKey> {
        let key =
            UnboundKey::new(&CHACHA20_POLY1305, bytes).map_err(|_| io::Error::other("the key has a wrong size"))?;
        Ok(RecordKey(LessSafeKey::new(key)))
    }

    /// The result decrypts only under the same file name.
    pub fn encrypt(&self, name: &str, plain: &[u8]) -> io::Result<Vec<u8>> {
        let nonce = random::<NONCE_LEN>()?;
        let mut sealed = plain.to_vec();
        self.0
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(name), &mut sealed)
            .map_err(|_| io::Error::other("it is too large to encrypt"))?;

        Ok([&nonce[..], &sealed].concat())
    }

    pub fn decrypt(&self, name: &str, stored: &[u8]) -> Option<Vec<u8>> {
        let (nonce, sealed) = stored.split_first_chunk::<NONCE_LEN>()?;
        let mut sealed = sealed.to_vec();
        let plain = self.0.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(name), &mut sealed).ok()?;
        Some(plain.to_vec())
    }
}

fn random<const BYTES: usize>() -> io::Result<[u8; BYTES]> {
    let mut bytes = [0; BYTES];
    SystemRandom::new().fill(&mut bytes).map_err(|_| io::Error::other("the kernel gives no random numbers"))?;
    Ok(bytes)
}
