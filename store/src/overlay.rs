//! A copy-on-write `Disk` that reads the real files but keeps all writes in memory. Used to examine the datastore's
//! data directory without changing it.

use crate::disk::{Disk, DiskError, DiskFile, RealDisk, Result};
use crate::replica::{BootMode, Core, NullSink, ReplicaError, Settings, wal_dir};
use crate::state::StateMachine;
use crate::wal;
use minipod_scrub::Pass;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The content of a file that was opened or created.
type Content = Arc<Mutex<Vec<u8>>>;

#[derive(Debug, Default)]
struct Layer {
    written: BTreeMap<PathBuf, Content>,
    removed: BTreeSet<PathBuf>,
}

/// A disk with an in-memory layer over the real files. Clones share the layer.
#[derive(Debug, Clone, Default)]
pub struct Overlay(Arc<Mutex<Layer>>);

#[derive(Debug)]
struct OverlayFile(Content);

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Disk for Overlay {
    /// Does nothing, because the real disk must not change.
    fn create_dir(&self, _dir: &Path) -> Result<()> {
        Ok(())
    }

    fn list(&self, dir: &Path) -> Result<Vec<String>> {
        let layer = lock(&self.0);
        let mut names: BTreeSet<String> =
            RealDisk.list(dir)?.into_iter().filter(|name| !layer.removed.contains(&dir.join(name))).collect();
        let written = layer.written.keys().filter(|path| path.parent() == Some(dir));
        names.extend(written.filter_map(|path| Some(path.file_name()?.to_str()?.to_owned())));
        Ok(names.into_iter().collect())
    }

    fn create(&self, path: &Path, len: u64) -> Result<Box<dyn DiskFile>> {
        let len = usize::try_from(len).map_err(|_| too_large(path))?;
        let content = Content::new(Mutex::new(vec![0; len]));
        let mut layer = lock(&self.0);
        layer.removed.remove(path);
        layer.written.insert(path.to_owned(), Arc::clone(&content));
        Ok(Box::new(OverlayFile(content)))
    }

    fn open(&self, path: &Path) -> Result<Box<dyn DiskFile>> {
        let mut layer = lock(&self.0);
        if let Some(content) = layer.written.get(path) {
            return Ok(Box::new(OverlayFile(Arc::clone(content))));
        }
        if layer.removed.contains(path) {
            return Err(DiskError::new("open", path, io::Error::from(io::ErrorKind::NotFound)));
        }

        // The page cache could hide damage on the disk.
        let bytes = Pass::unlimited().read(path).map_err(|source| DiskError::new("read", path, source))?;
        let content = Content::new(Mutex::new(bytes));
        layer.written.insert(path.to_owned(), Arc::clone(&content));
        Ok(Box::new(OverlayFile(content)))
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<()> {
        self.open(from)?;
        let mut layer = lock(&self.0);
        if let Some(content) = layer.written.remove(from) {
            layer.removed.insert(from.to_owned());
            layer.removed.remove(to);
            layer.written.insert(to.to_owned(), content);
        }
        Ok(())
    }

    fn remove(&self, path: &Path) -> Result<()> {
        let mut layer = lock(&self.0);
        layer.written.remove(path);
        layer.removed.insert(path.to_owned());
        Ok(())
    }

    fn sync_dir(&self, _dir: &Path) -> Result<()> {
        Ok(())
    }
}

/// Recovers the replica in `data_dir` as a start would, but changes no file. `None` if there is no log.
pub(crate) fn open_in_memory<W>(
    overlay: Overlay,
    data_dir: &Path,
    machine: StateMachine,
) -> std::result::Result<Option<Core<StateMachine, W>>, ReplicaError> {
    let disk: Arc<dyn Disk> = Arc::new(overlay);
    let dir = wal_dir(data_dir);
    let identity = if dir.is_dir() { wal::identity(&*disk, &dir)? } else { None };
    let Some(identity) = identity else { return Ok(None) };

    let mut core = Core::open(&disk, data_dir, Settings::new(identity), &BootMode::Join, machine)?;
    core.advance(&mut NullSink)?;
    Ok(Some(core))
}

fn too_large(path: &Path) -> DiskError {
    DiskError::new("write", path, io::Error::from(io::ErrorKind::FileTooLarge))
}

impl DiskFile for OverlayFile {
    fn len(&self) -> Result<u64> {
        Ok(lock(&self.0).len() as u64)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> Result<()> {
        let offset = usize::try_from(offset).map_err(|_| too_large(Path::new("")))?;
        let mut content = lock(&self.0);
        if content.len() < offset + bytes.len() {
            content.resize(offset + bytes.len(), 0);
        }
        if let Some(target) = content.get_mut(offset..offset + bytes.len()) {
            target.copy_from_slice(bytes);
        }
        Ok(())
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> Result<usize> {
        let content = lock(&self.0);
        let rest = usize::try_from(offset).ok().and_then(|offset| content.get(offset..)).unwrap_or_default();
        let read = rest.len().min(buffer.len());
        if let (Some(to), Some(from)) = (buffer.get_mut(..read), rest.get(..read)) {
            to.copy_from_slice(from);
        }
        Ok(read)
    }

    fn sync(&self) -> Result<()> {
        Ok(())
    }
}
