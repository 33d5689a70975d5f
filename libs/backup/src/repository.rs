//! Opens and creates repositories.

use std::{
    io,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

use rustic_core::{
    ConfigOptions, Credentials, IndexedFullStatus, KeyOptions, OpenStatus, Progress, ProgressBars, ProgressType,
    RepositoryBackends, RepositoryOptions, RusticProgress, WriteBackend,
};

use crate::{
    backend::Backend,
    error::{Context, Error},
    keys,
    storage::Shared,
};

/// The directory of the cluster's repository in a destination.
pub const CLUSTER_REPOSITORY: &str = "cluster";

/// The directory of a namespace's repository in a destination.
pub fn namespace_repository(namespace: &str) -> String {
    format!("namespaces/{namespace}")
}

pub(crate) type Opened = rustic_core::Repository<OpenStatus>;
pub(crate) type Indexed = rustic_core::Repository<IndexedFullStatus>;

/// A repository of restic, with its key. It keeps no index between calls, so it takes little memory.
pub struct Repository {
    storage: Shared,
    credentials: Credentials,
}

impl Repository {
    /// Returns `None` if the storage has no repository.
    pub fn open(storage: Shared, password: &str) -> Result<Option<Repository>, Error> {
        match storage.read("config", None) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.context("read the repository's config")?,
        };
        let master = keys::find(&*storage, password).context("open the repository")?;
        let master = master.ok_or_else(|| Error::new("open the repository: the password is wrong"))?;
        Ok(Some(Repository { storage, credentials: Credentials::Masterkey(master) }))
    }

    /// Creates the repository if the storage has none. Two processes must not create the same one at the same time.
    ///
    /// The password must be random, like that of [`new_password`](crate::new_password): a guess costs little.
    pub fn open_or_create(storage: Shared, password: &str) -> Result<Repository, Error> {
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

    fn create(storage: Shared, password: &str) -> Result<Repository, Error> {
        // The key comes before the config. After a crash between the two, the next try goes on with that key.
        let master = match keys::find(&*storage, password)? {
            Some(master) => master,
            None if storage.list("index").context("list index")?.is_empty() => keys::create(&*storage, password)?,
            None => return Err(Error::new("the storage has data, but no config and no key for this password")),
        };
        let repository = Repository { storage, credentials: Credentials::Masterkey(master) };
        let mut config = ConfigOptions::default();
        // zstd's fastest regular level.
        config.set_compression = Some(1);
        // A save has about five packs in memory, so packs are small and do not grow with the repository.
        config.set_datapack_size = "8 MiB".parse().ok();
        config.set_datapack_growfactor = Some(0);
        config.set_treepack_growfactor = Some(0);
        let closed = closed(repository.backend(), Arc::default())?;
        closed.init(&repository.credentials, &KeyOptions::default(), &config).context("write the config")?;
        Ok(repository)
    }

    pub(crate) fn backend(&self) -> Backend {
        Backend::new(self.storage.clone())
    }

    /// Opens the repository for one operation. `progress` counts the bytes of a save.
    pub(crate) fn opened_with(&self, backend: impl WriteBackend, progress: Arc<AtomicU64>) -> Result<Opened, Error> {
        closed(backend, progress)?.open(&self.credentials).context("open the repository")
    }

    pub(crate) fn opened(&self) -> Result<Opened, Error> {
        self.opened_with(self.backend(), Arc::default())
    }

    pub(crate) fn indexed(&self) -> Result<Indexed, Error> {
        self.opened()?.to_indexed().context("read the index")
    }
}

fn closed(backend: impl WriteBackend, progress: Arc<AtomicU64>) -> Result<rustic_core::Repository<()>, Error> {
    let options = RepositoryOptions::default().no_cache(true);
    let backends = RepositoryBackends::new(Arc::new(backend), None);
    rustic_core::Repository::new_with_progress(&options, &backends, ByteCounter(progress)).context("use the storage")
}

#[derive(Clone, Debug)]
struct ByteCounter(Arc<AtomicU64>);

impl ProgressBars for ByteCounter {
    fn progress(&self, kind: ProgressType, _title: &str) -> Progress {
        if matches!(kind, ProgressType::Bytes) { Progress::new(self.clone()) } else { Progress::hidden() }
    }
}

impl RusticProgress for ByteCounter {
    fn is_hidden(&self) -> bool {
        false
    }

    fn set_length(&self, _bytes: u64) {}

    fn set_title(&self, _title: &str) {}

    fn inc(&self, bytes: u64) {
        self.0.fetch_add(bytes, Ordering::Relaxed);
    }

    fn finish(&self) {}
}
