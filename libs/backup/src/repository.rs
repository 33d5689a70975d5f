//! Opens and creates restic repositories. A backup destination (a directory or S3 bucket) has one for the cluster and
//! one per namespace.

use std::{
    io,
    sync::{Mutex, PoisonError},
};

use serde::{Deserialize, Serialize, de::IgnoredAny};

use crate::{
    error::{Context, Error},
    files::{INDEX, PACKS, RepositoryFiles, SNAPSHOTS},
    format::{
        cipher::{Cipher, random},
        id::Id,
    },
    keys::{self, UnlockedKey, WITHOUT_KEY},
    save::rabin::Polynomial,
    storage::{SharedStorage, Storage},
};

const CONFIG: &str = "config";
/// The directory of the cluster's repository in a destination.
pub const CLUSTER_REPOSITORY: &str = "cluster";

/// The directory of a namespace's repository in a destination.
pub fn namespace_repository(namespace: &str) -> String {
    format!("namespaces/{namespace}")
}

#[derive(Deserialize, Serialize)]
struct Config {
    /// Version 1 has no compression.
    version: u32,
    id: Id,
    chunker_polynomial: String,
}

impl Config {
    fn new() -> Config {
        Config { version: 2, id: Id(random()), chunker_polynomial: format!("{:x}", Polynomial::random().0) }
    }

    fn seal(&self, master: &Cipher) -> Result<Vec<u8>, Error> {
        Ok(master.seal(&serde_json::to_vec(self).context("encode the config")?))
    }
}

/// An unlocked restic repository. It caches no index between calls, so it uses little memory.
///
/// Reads may run concurrently with anything, and saves with each other. Any other call must be the only writer.
pub struct Repository {
    pub(crate) files: RepositoryFiles,
    pub(crate) polynomial: Polynomial,
    /// The content of the key file that has opened the repository.
    key_file: Vec<u8>,
    /// The replacement for a config that is damaged or missing.
    new_config: Option<Vec<u8>>,
}

impl Repository {
    /// Returns `None` if the storage has no repository. Writes nothing.
    ///
    /// A lost config is no obstacle: it only tunes new backups, which then share fewer blocks with the earlier ones.
    pub fn open(storage: SharedStorage, password: &str) -> Result<Option<Repository>, Error> {
        let config = match storage.read(CONFIG, None) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            read => Some(read.context("read the repository's config")?),
        };
        if config.is_none() && is_empty(&*storage, SNAPSHOTS)? {
            return Ok(None);
        }

        let key = match keys::find(&*storage, password).context("open the repository")? {
            Some(key) => key,
            None if is_empty(&*storage, "keys")? => {
                return Err(Error::damage(format!("open the repository: its key files are missing; {WITHOUT_KEY}")));
            }
            None => return Err(Error::wrong_password()),
        };
        Repository::with_config(storage, key, &config.unwrap_or_default()).map(Some).context("open the repository")
    }

    fn with_config(storage: SharedStorage, key: UnlockedKey, sealed: &[u8]) -> Result<Repository, Error> {
        let files = RepositoryFiles { storage, cipher: key.master, may_compress: false, may_use_reserve: false };
        let (config, new_config) = match files.decode::<Config>(sealed, 1 << 20) {
            Some(config) => (config, None),
            None => {
                check_key_fits(&files)?;
                let config = Config::new();
                let sealed = config.seal(&files.cipher)?;
                (config, Some(sealed))
            }
        };

        let version = config.version;
        if !matches!(version, 1 | 2) {
            return Err(Error::new(format!("it has version {version}, and this minipod reads 1 and 2")));
        }
        let polynomial = Polynomial::parse(&config.chunker_polynomial);
        let polynomial = polynomial.ok_or_else(|| Error::damage("its file config has an invalid polynomial"))?;

        let files = RepositoryFiles { may_compress: version == 2, ..files };
        Ok(Repository { files, polynomial, key_file: key.file, new_config })
    }

    /// Rewrites a damaged config or key file, and adds the second key file if it is missing. Returns the names of the
    /// files that were damaged.
    pub fn repair_keys_and_config(&self) -> Result<Vec<String>, Error> {
        let storage = &*self.files.storage;
        let mut repaired = keys::keep_twins(storage, &self.key_file)?;

        if let Some(sealed) = &self.new_config {
            storage.write(CONFIG, vec![sealed.clone().into()]).context("write the config")?;
            repaired.push(CONFIG.to_owned());
        }

        Ok(repaired)
    }

    /// Creates the repository if the storage has none. Two processes must not create the same one at the same time.
    ///
    /// The password must be random, like that of [`new_password`](crate::new_password): the key derivation is cheap, so
    /// guessing is fast.
    pub fn open_or_create(storage: SharedStorage, password: &str) -> Result<Repository, Error> {
        static CREATING: Mutex<()> = Mutex::new(());
        if let Some(repository) = Repository::open(storage.clone(), password)? {
            return Ok(repository);
        }
        let _alone = CREATING.lock().unwrap_or_else(PoisonError::into_inner);
        match Repository::open(storage.clone(), password)? {
            Some(repository) => Ok(repository),
            None => Repository::create(storage, password).context("create the repository"),
        }
    }

    fn create(storage: SharedStorage, password: &str) -> Result<Repository, Error> {
        // The key is written before the config. After a crash between the two, the next attempt reuses that key.
        let key = match keys::find(&*storage, password)? {
            Some(key) => key,
            None if is_empty(&*storage, INDEX)? && is_empty(&*storage, PACKS)? => keys::create(&*storage, password)?,
            None => return Err(Error::new("the storage has data, but no config and no key for this password")),
        };

        let sealed = Config::new().seal(&key.master)?;
        storage.write(CONFIG, vec![sealed.clone().into()]).context("write the config")?;
        Repository::with_config(storage, key, &sealed)
    }
}

fn is_empty(storage: &dyn Storage, dir: &str) -> Result<bool, Error> {
    Ok(storage.list(dir).context(format_args!("list {dir}"))?.is_empty())
}

/// A config that cannot be decrypted may be intact, and the key file that of another repository with this password.
fn check_key_fits(files: &RepositoryFiles) -> Result<(), Error> {
    let snapshots = files.read_all::<IgnoredAny>(SNAPSHOTS, |_| true)?;
    if snapshots.is_empty() || snapshots.values().any(Option::is_some) {
        return Ok(());
    }

    Err(Error::damage(format!("its key decrypts neither its file config nor any snapshot; {WITHOUT_KEY}")))
}
