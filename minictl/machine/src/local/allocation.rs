//! Assigns a free number to a new cluster on this machine. The cluster's directories and addresses are derived from the
//! number, so several clusters can run side by side. A [`ClusterSlot`] is a number with a file lock on it. A number is
//! in use while a process holds its lock, while its cluster has saved data, or while its cluster is *detached*. A
//! detached cluster keeps running without an owning process, as after `minictl up`.

use std::fs::File;

use super::directories::{self, BaseDir};
use super::error::LocalError;
use super::network;
use super::remove::remove;
use super::slot::{ClusterSlot, SLOTS, clusters, make_dir, make_private_dir, saved_file};

/// Lock file for assigning names, so that two clusters never get the same name.
const NAMES_LOCK: &str = "names.lock";

/// Reserves the first free number, and also `name` unless it is empty. If an earlier cluster with this name has left
/// saved data, reserves the number of that cluster instead. First removes the leftovers of a crashed cluster with this
/// number or name.
///
/// # Errors
/// When no number is free, another cluster has the name, or the directories cannot be created.
pub(super) fn allocate(name: &str) -> Result<ClusterSlot, LocalError> {
    if name.is_empty() {
        return allocate_number();
    }

    directories::prepare()?;
    let path = BaseDir::Run.path().join(NAMES_LOCK);
    make_dir(&BaseDir::Run.path())?;
    let lock = File::options().create(true).truncate(false).write(true).open(&path);
    let locked = lock.and_then(|lock| lock.lock().map(|()| lock));
    let _names = locked.map_err(LocalError::file("lock", path))?;

    for known in clusters().into_iter().filter(|known| known.name == name) {
        match ClusterSlot::lock(known.number)?.filter(|slot| !slot.is_detached()) {
            // The cluster is neither locked nor detached, so the process that owned it has crashed.
            Some(slot) => remove(&slot)?,
            None => return Err(LocalError::NameTaken { name: name.to_owned(), number: known.number }),
        }
    }

    let slot = match clusters().into_iter().find(|known| known.name == name && known.keeps_data()) {
        Some(saved) => ClusterSlot::lock(saved.number)?.ok_or(LocalError::Owned(saved.number))?,
        None => allocate_number()?,
    };
    slot.set_name(name)?;
    Ok(slot)
}

fn allocate_number() -> Result<ClusterSlot, LocalError> {
    for number in (0..SLOTS).filter(|number| !saved_file(*number).exists()) {
        let Some(slot) = ClusterSlot::lock(number)? else { continue };
        if slot.is_detached() || saved_file(number).exists() {
            continue;
        }

        remove(&slot)?;
        if network::is_subnet_in_use(&slot) {
            continue;
        }

        // `remove` has also deleted the lock file, so the old lock no longer excludes other processes. Create and lock
        // a new file. If another process was faster, try the next number.
        let Some(slot) = ClusterSlot::lock(number)? else { continue };
        make_private_dir(&slot.data())?;
        return Ok(slot);
    }

    Err(LocalError::Full(SLOTS))
}
