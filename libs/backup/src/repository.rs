//! Opens and creates restic repositories. A backup destination (a directory or S3 bucket) has one for the cluster and
//! one per namespace.

use std::{
    io,
    sync::{Mutex, PoisonError},
};

use serde::{Deserialize, Serialize};

use crate::{
    error::{Context, Error},
    files::RepositoryFiles,
    format::{
        blob::LEVEL,
        cipher::{Cipher, random},
        id::Id,
    },
    keys,
    save::{rabin::Polynomial, writer::PACK_BYTES},
    storage::SharedStorage,
};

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
    /// Only older node agents read this field and the following ones. The values keep their memory use low.
    #[serde(skip_deserializing)]
    compression: i32,
    #[serde(skip_deserializing)]
    datapack_size: usize,
    #[serde(skip_deserializing)]
    datapack_growfactor: u32,
    #[serde(skip_deserializing)]
    treepack_growfactor: u32,
}

/// An unlocked restic repository. It caches no index between calls, so it uses little memory.
///
/// Reads may run concurrently with anything, and saves with each other. Any other call must be the only writer.
pub struct Repository {
    pub(crate) files: RepositoryFiles,
    pub(crate) polynomial: Polynomial,
}

impl Repository {
    /// Returns `None` if the storage has no repository.
    pub fn open(storage: SharedStorage, password: &str) -> Result<Option<Repository>, Error> {
        let config = match storage.read("config", None) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.context("read the repository's config")?,
        };
        let master = keys::find(&*storage, password).context("open the repository")?;
        let master = master.ok_or_else(Error::wrong_password)?;
        Repository::with_config(storage, master, &config).map(Some).context("open the repository")
    }

    fn with_config(storage: SharedStorage, cipher: Cipher, sealed: &[u8]) -> Result<Repository, Error> {
        let files = RepositoryFiles { storage, cipher, may_compress: false, may_use_reserve: false };
        let damaged = || Error::damage("its file config is damaged");
        let Config { version, chunker_polynomial, .. } = files.decode(sealed, 1 << 20).ok_or_else(damaged)?;
        if !matches!(version, 1 | 2) {
            return Err(Error::new(format!("it has version {version}, and this minipod reads 1 and 2")));
        }
        let polynomial = Polynomial::parse(&chunker_polynomial).ok_or_else(damaged)?;
        Ok(Repository { files: RepositoryFiles { may_compress: version == 2, ..files }, polynomial })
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
        let master = match keys::find(&*storage, password)? {
            Some(master) => master,
            None if storage.list("index").context("list index")?.is_empty() => keys::create(&*storage, password)?,
            None => return Err(Error::new("the storage has data, but no config and no key for this password")),
        };

        let config = Config {
            version: 2,
            id: Id(random()),
            chunker_polynomial: format!("{:x}", Polynomial::random().0),
            compression: LEVEL,
            datapack_size: PACK_BYTES,
            datapack_growfactor: 0,
            treepack_growfactor: 0,
        };
        let sealed = master.seal(&serde_json::to_vec(&config).context("encode the config")?);
        storage.write("config", vec![sealed.clone().into()]).context("write the config")?;
        Repository::with_config(storage, master, &sealed)
    }
}
