//! Passwords, and restic's key files: the master key, encrypted with a key that scrypt derives from a password.

use aes256ctr_poly1305aes::{Aes256CtrPoly1305Aes, Key, Nonce, aead::Aead};
use bytes::Bytes;
use ring::hmac;
use rustic_core::{
    Id, jiff,
    repofile::{KeyFile, MasterKey},
};

use crate::{
    error::{Context, Error},
    storage::{Storage, names},
};

/// scrypt's N, which takes 4 MiB with r = 8. A password of 256 random bits needs no slow derivation.
const COST: u32 = 4096;
/// The most memory that a key file may ask for. rustic's own files need 128 MiB.
const MAX_MEMORY_BYTES: u64 = 256 << 20;
/// scrypt's p multiplies the time. restic chooses about 10 on a fast machine.
const MAX_PARALLELISM: u32 = 256;
const NONCE_BYTES: usize = 16;

/// 256 random bits, as hexadecimal digits.
pub fn new_password() -> String {
    Id::random().to_hex().to_string()
}

/// The password of a namespace's repository. It tells nothing about the cluster's password.
pub fn namespace_password(cluster_password: &str, namespace: &str) -> String {
    let key = hmac::Key::new(hmac::HMAC_SHA256, cluster_password.as_bytes());
    names::hex(hmac::sign(&key, namespace.as_bytes()).as_ref())
}

fn cipher(file: &KeyFile, password: &str) -> Result<Aes256CtrPoly1305Aes, Error> {
    let memory_bytes = u64::from(file.n.max(file.p)).saturating_mul(u64::from(file.r) * 128);
    let is_usable = file.n.is_power_of_two() && memory_bytes <= MAX_MEMORY_BYTES && file.p <= MAX_PARALLELISM;
    let unusable = || {
        let KeyFile { n, r, p, .. } = file;
        Error::new(format!("scrypt with N={n}, r={r}, p={p} is invalid, too slow or needs more than 256 MiB"))
    };
    if !is_usable {
        return Err(unusable());
    }
    let parameters = scrypt::Params::new(file.n.ilog2() as u8, file.r, file.p).map_err(|_| unusable())?;
    let mut key = Key::default();
    scrypt::scrypt(password.as_bytes(), &file.salt, &parameters, &mut key).map_err(|_| unusable())?;
    Ok(Aes256CtrPoly1305Aes::new(&key))
}

/// Writes the key file of a new master key.
pub(crate) fn create(storage: &dyn Storage, password: &str) -> Result<MasterKey, Error> {
    let master = MasterKey::new();
    // rustic's keys come from a generator for cryptography, so they also serve as random bytes.
    let random = || MasterKey::new().encrypt;
    let mut file = KeyFile {
        hostname: None,
        username: Some("minipod".to_owned()),
        created: Some(jiff::Zoned::now()),
        kdf: "scrypt".to_owned(),
        n: COST,
        r: 8,
        p: 1,
        data: random()[..NONCE_BYTES].to_vec(),
        salt: [random(), random()].concat(),
    };
    let plain = serde_json::to_vec(&master).context("encode the master key")?;
    let sealed = cipher(&file, password)?.encrypt(Nonce::from_slice(&file.data), plain.as_slice());
    file.data.extend(sealed.map_err(|_| Error::new("encrypt the master key: the cipher refused"))?);
    let content = vec![Bytes::from(serde_json::to_vec(&file).context("encode the key file")?)];
    let name = format!("keys/{}", names::content_id(&content));
    storage.write(&name, content).context(format_args!("write {name}"))?;
    Ok(master)
}

/// `None`: the file belongs to another password.
fn unlock(content: &[u8], password: &str) -> Result<Option<MasterKey>, Error> {
    let file: KeyFile = serde_json::from_slice(content).context("decode the file")?;
    let (nonce, sealed) = file.data.split_at_checked(NONCE_BYTES).ok_or_else(|| Error::new("the key is too short"))?;
    let Ok(plain) = cipher(&file, password)?.decrypt(Nonce::from_slice(nonce), sealed) else { return Ok(None) };
    // rustic panics on other lengths.
    let is_whole = |key: &MasterKey| (key.encrypt.len(), key.mac.k.len(), key.mac.r.len()) == (32, 16, 16);
    let master = serde_json::from_slice(&plain).ok().filter(is_whole);
    master.map(Some).ok_or_else(|| Error::new("the file holds no master key"))
}

/// The master key of the first key file that the password opens.
pub(crate) fn find(storage: &dyn Storage, password: &str) -> Result<Option<MasterKey>, Error> {
    let mut files = storage.list("keys").context("list keys")?;
    files.sort();
    let mut outcome = Ok(None);
    for (id, _) in files.iter().filter(|(name, _)| names::is_id(name)) {
        let content = storage.read(&format!("keys/{id}"), None).context(format_args!("read keys/{id}"))?;
        match unlock(&content, password).context(format_args!("use keys/{id}")) {
            Ok(Some(master)) => return Ok(Some(master)),
            Ok(None) => {}
            // Another file may still fit.
            Err(error) => outcome = Err(error),
        }
    }
    outcome
}
