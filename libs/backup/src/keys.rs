//! Passwords, and restic's key files: the master key, encrypted with a key that scrypt derives from a password.
//! Nothing can be read without that key, so a repository keeps it in two files.

use std::{collections::BTreeSet, io};

use ring::hmac;
use serde::{Deserialize, Serialize};

use crate::{
    error::{Context, Error},
    format::{
        Base64,
        cipher::{Cipher, random},
        id::Id,
    },
    storage::Storage,
};

/// The advice for a repository whose key files are all lost.
pub(crate) const WITHOUT_KEY: &str =
    "put back its directory keys from a copy, or move the whole repository away so that the next backup begins anew";
/// scrypt's N, which takes 4 MiB with r = 8. A password of 256 random bits needs no slow derivation.
const COST: u32 = 4096;
/// The maximum scrypt memory that a key file may require. Key files written by rustic need 128 MiB.
const MAX_MEMORY_BYTES: u64 = 256 << 20;
/// scrypt's run time is proportional to p. restic chooses about 10 on a fast machine.
const MAX_PARALLELISM: u32 = 256;
/// Key files have about 450 bytes. The search for a flipped bit takes a time that grows with the square of the size.
const MAX_CORRECTED_BYTES: usize = 1024;

/// A master key, and the intact key file that holds it.
pub(crate) struct UnlockedKey {
    pub master: Cipher,
    pub file: Vec<u8>,
}

#[derive(Deserialize, Serialize)]
struct KeyFile {
    #[serde(skip_deserializing)]
    username: String,
    #[serde(skip_deserializing)]
    created: jiff::Timestamp,
    kdf: String,
    #[serde(rename = "N")]
    n: u32,
    r: u32,
    p: u32,
    salt: Base64,
    data: Base64,
}

#[derive(Deserialize, Serialize)]
struct MasterKey {
    encrypt: Base64,
    mac: MacKey,
}

#[derive(Deserialize, Serialize)]
struct MacKey {
    k: Base64,
    r: Base64,
}

/// 256 random bits, as hexadecimal digits.
pub fn new_password() -> String {
    hex::encode(random::<32>())
}

/// Derives the password of a namespace's repository. It reveals nothing about the cluster password.
pub fn namespace_password(cluster_password: &str, namespace: &str) -> String {
    let key = hmac::Key::new(hmac::HMAC_SHA256, cluster_password.as_bytes());
    hex::encode(hmac::sign(&key, namespace.as_bytes()))
}

fn cipher(file: &KeyFile, password: &str) -> Result<Cipher, Error> {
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
    let mut key = [0; 64];
    scrypt::scrypt(password.as_bytes(), &file.salt.0, &parameters, &mut key).map_err(|_| unusable())?;
    Ok(Cipher::new(&key))
}

/// Writes the key file of a new master key.
pub(crate) fn create(storage: &dyn Storage, password: &str) -> Result<UnlockedKey, Error> {
    let key = random::<64>();
    let [encrypt, k, r] = [0..32, 32..48, 48..64].map(|part| Base64(key[part].to_vec()));
    let plain = serde_json::to_vec(&MasterKey { encrypt, mac: MacKey { k, r } }).context("encode the master key")?;
    let mut file = KeyFile {
        username: "minipod".to_owned(),
        created: crate::now(),
        kdf: "scrypt".to_owned(),
        n: COST,
        r: 8,
        p: 1,
        salt: Base64(random::<64>().to_vec()),
        data: Base64::default(),
    };
    file.data.0 = cipher(&file, password)?.seal(&plain);

    let content = serde_json::to_vec(&file).context("encode the key file")?;
    write(storage, &content)?;
    Ok(UnlockedKey { master: Cipher::new(&key), file: content })
}

fn name_of(content: &[u8]) -> String {
    format!("keys/{}", Id::of(content))
}

fn write(storage: &dyn Storage, content: &[u8]) -> Result<(), Error> {
    let name = name_of(content);

    storage.write(&name, vec![content.to_vec().into()]).context(format_args!("write {name}"))
}

/// Makes sure that the storage has a key file and its twin, which differs by a final line break. Either one determines
/// the name and the content of the other. Returns the names of the files that were damaged.
pub(crate) fn keep_twins(storage: &dyn Storage, file: &[u8]) -> Result<Vec<String>, Error> {
    let first = file.strip_suffix(b"\n").unwrap_or(file);
    let mut damaged = Vec::new();

    for content in [first, &[first, b"\n"].concat()] {
        let name = name_of(content);
        match storage.read(&name, None) {
            Ok(stored) if stored == content => continue,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            _ => damaged.push(name),
        }
        write(storage, content)?;
    }

    Ok(damaged)
}

/// Returns `None` if the password does not match this key file.
fn unlock(content: &[u8], password: &str) -> Result<Option<Cipher>, Error> {
    let file: KeyFile = serde_json::from_slice(content).context("decode the file")?;
    let Some(plain) = cipher(&file, password)?.open(&file.data.0) else { return Ok(None) };
    let master = serde_json::from_slice::<MasterKey>(&plain).ok();
    let key = master.and_then(|master| [master.encrypt.0, master.mac.k.0, master.mac.r.0].concat().try_into().ok());
    Ok(Some(Cipher::new(&key.ok_or_else(|| Error::new("the file holds no master key"))?)))
}

/// The first key file that the password opens. `None` if the password is wrong, or there is no key file.
///
/// # Errors
/// When no file opens, and one of them is unusable or all are damaged.
pub(crate) fn find(storage: &dyn Storage, password: &str) -> Result<Option<UnlockedKey>, Error> {
    let listed = storage.list("keys").context("list keys")?;
    let ids: BTreeSet<Id> = listed.iter().filter_map(|(name, _)| Id::parse(name)).collect();

    let mut has_intact_file = false;
    let mut unusable = None;
    let mut damage = None;
    for id in ids {
        let file = match read_intact(storage, id) {
            Ok(file) => file,
            Err(error) => {
                damage = Some(error);
                continue;
            }
        };

        has_intact_file = true;
        match unlock(&file, password).context(format_args!("use keys/{id}")) {
            Ok(Some(master)) => return Ok(Some(UnlockedKey { master, file })),
            Ok(None) => {}
            // Another key file may still match.
            Err(error) => unusable = Some(error),
        }
    }

    let failure = if has_intact_file { unusable } else { damage };
    failure.map_or(Ok(None), Err)
}

/// Reads a key file. Its name is its hash, which reveals a single flipped bit.
fn read_intact(storage: &dyn Storage, id: Id) -> Result<Vec<u8>, Error> {
    let mut content = storage.read(&format!("keys/{id}"), None).context(format_args!("read keys/{id}"))?.to_vec();
    if Id::of(&content) == id {
        return Ok(content);
    }

    let bits = if content.len() <= MAX_CORRECTED_BYTES { content.len() * 8 } else { 0 };
    for bit in 0..bits {
        content[bit / 8] ^= 1 << (bit % 8);
        if Id::of(&content) == id {
            return Ok(content);
        }
        content[bit / 8] ^= 1 << (bit % 8);
    }

    Err(Error::damage(format!("its file keys/{id} is damaged, and it has no other key; {WITHOUT_KEY}")))
}
