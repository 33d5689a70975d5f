//! Exchanges host paths for staged content, by renames alone. Each [`Stage`] can be repeated after a crash at any
//! point, and nothing is overwritten or deleted.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use minipod_fs::{FileError, file_error, mountinfo};
use minipod_proto::host_paths::{HostPaths, RESTORE_DIRECTORY, WHOLE_ROOT};
use serde::{Deserialize, Serialize};

use super::files;

const STAGED_PREFIX: &str = "incoming-";
pub(super) const REPLACED_PREFIX: &str = "replaced-";

/// How far an exchange has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Stage {
    Staged,
    /// The former content has been moved aside.
    Cleared,
    Done,
}

/// The plan and the state of one exchange. This is a stored format.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Journal {
    pub stage: Stage,
    root: PathBuf,
    /// The names of the directories that have the new and the former content, in each [`RESTORE_DIRECTORY`].
    incoming: String,
    replaced: String,
    swaps: Vec<Swap>,
    /// The absolute paths that the restore leaves alone, because they have files.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub untouched: Vec<String>,
    /// For a restore of one path, or its undo: the uid of the request. A repeated request must not exchange it again.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub by: String,
    /// The uids of the PVCs that move together with the journal's own. Their pods need the paths too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub companions: Vec<String>,
}

/// One entry of an exchange.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Swap {
    entry: String,
    /// The directory that contains the entry's [`RESTORE_DIRECTORY`].
    base: PathBuf,
    /// False for an undo of an entry that did not exist before the restore.
    has_incoming: bool,
    /// Set at [`Stage::Done`].
    has_replaced: bool,
}

/// The absolute paths of a [`Swap`].
struct Places {
    live: PathBuf,
    incoming: PathBuf,
    replaced: PathBuf,
    /// The root or a mount point cannot be renamed, so its children are.
    swaps_children: bool,
}

impl Journal {
    /// Plans a restore of these paths. `id` names its directories.
    pub fn plan(paths: &HostPaths, id: &str) -> Result<Journal, FileError> {
        let root = PathBuf::from(&paths.root);
        let mut swaps = Vec::new();
        for entry in paths.outermost() {
            let base = base_of(&root, &below(&root, entry))?;
            swaps.push(Swap { entry: entry.to_owned(), base, has_incoming: true, has_replaced: false });
        }

        let incoming = format!("{STAGED_PREFIX}{id}");
        let journal = Journal {
            stage: Stage::Staged,
            root,
            incoming,
            replaced: format!("{REPLACED_PREFIX}{id}"),
            swaps,
            untouched: Vec::new(),
            by: String::new(),
            companions: Vec::new(),
        };
        journal.check_no_mounts_inside()?;
        Ok(journal)
    }

    /// Plans the undo of a completed exchange. Fails if the replaced content is gone.
    pub fn reversed(&self, id: &str) -> Result<Journal, FileError> {
        let reverse = |swap: &Swap| Swap { has_incoming: swap.has_replaced, has_replaced: false, ..swap.clone() };
        let journal = Journal {
            stage: Stage::Staged,
            root: self.root.clone(),
            incoming: self.replaced.clone(),
            replaced: format!("{REPLACED_PREFIX}{id}"),
            swaps: self.swaps.iter().map(reverse).collect(),
            untouched: Vec::new(),
            by: String::new(),
            companions: Vec::new(),
        };

        journal.check_incoming()?;
        journal.check_no_mounts_inside()?;
        Ok(journal)
    }

    /// The entries to stage, by base.
    pub fn entries_by_base(&self) -> BTreeMap<&Path, Vec<String>> {
        let mut all = BTreeMap::<&Path, Vec<String>>::new();
        for swap in &self.swaps {
            all.entry(&swap.base).or_default().push(swap.entry.clone());
        }
        all
    }

    /// Creates and opens the empty directory for the new content of a base.
    pub fn make_staging(&self, base: &Path) -> Result<OwnedFd, FileError> {
        files::make_directory(&base.join(RESTORE_DIRECTORY), 0o700)?;

        let staging = base.join(RESTORE_DIRECTORY).join(&self.incoming);
        files::make_directory(&staging, 0o700)?;
        files::open_existing(&staging)
    }

    /// Drops the entries that the backup lacks, so that they stay as they are. A root that was missing or empty
    /// gets its saved owner.
    pub fn end_staging(&mut self) -> Result<(), FileError> {
        if children(&self.root)?.is_empty() {
            files::copy_owner_and_mode(&self.root.join(RESTORE_DIRECTORY).join(&self.incoming), &self.root)?;
        }

        let planned = self.clone();
        self.swaps.clear();
        for swap in &planned.swaps {
            // This fails for a link, which a pod's hostPath volume would follow.
            if files::open(&planned.places(swap).incoming)?.is_some() {
                self.swaps.push(swap.clone());
            }
        }

        for base in planned.entries_by_base().into_keys() {
            if self.swaps.iter().all(|swap| swap.base != base) {
                planned.delete_staged_in(base)?;
            }
        }
        self.check_incoming()
    }

    /// Renames the content that is staged as `staged_entry` to the only entry, in place of an exchange. Fails if that
    /// exists.
    pub fn add(&self, staged_entry: &str) -> Result<(), FileError> {
        for swap in &self.swaps {
            let live = self.places(swap).live;
            let staged = self.places(&Swap { entry: staged_entry.to_owned(), ..swap.clone() }).incoming;

            // This fails for a link, which a pod's hostPath volume would follow.
            files::open_existing(&staged)?;
            make_parent_like(&live, &staged)?;
            files::rename(&staged, &live)?;
            files::sync_file_system(&swap.base)?;
        }

        Ok(())
    }

    /// The paths that the exchange covers.
    pub fn paths(&self) -> Vec<String> {
        self.swaps.iter().map(|swap| self.places(swap).live.display().to_string()).collect()
    }

    /// Where the new content of one of the [`Journal::paths`] is staged.
    pub fn staged_path(&self, live: &Path) -> Option<PathBuf> {
        self.swaps.iter().map(|swap| self.places(swap)).find(|places| places.live == live).map(|places| places.incoming)
    }

    /// The directories that have replaced content.
    pub fn kept_in(&self) -> Vec<String> {
        let bases = self.swaps.iter().filter(|swap| swap.has_replaced).map(|swap| &swap.base);
        let mut kept: Vec<String> =
            bases.map(|base| base.join(RESTORE_DIRECTORY).join(&self.replaced).display().to_string()).collect();

        kept.sort();
        kept.dedup();
        kept
    }

    /// Performs the next stage durably. The caller then stores the journal.
    pub fn advance(&mut self) -> Result<(), FileError> {
        let all: Vec<Places> = self.swaps.iter().map(|swap| self.places(swap)).collect();
        let next = if self.stage == Stage::Staged {
            self.check_incoming()?;
            for (swap, places) in self.swaps.iter().zip(&all) {
                files::make_directory(&swap.base.join(RESTORE_DIRECTORY), 0o700)?;
                places.clear()?;
            }
            Stage::Cleared
        } else {
            for (swap, places) in self.swaps.iter_mut().zip(&all) {
                // After a reboot, the disk may not be mounted yet.
                files::open_existing(&swap.base.join(RESTORE_DIRECTORY))?;
                places.fill()?;
                swap.has_replaced = places.has_replaced()?;
            }
            Stage::Done
        };

        self.entries_by_base().into_keys().try_for_each(files::sync_file_system)?;
        self.stage = next;
        Ok(())
    }

    /// Removes the directories that a completed exchange has left empty.
    pub fn remove_empty_directories(&self) {
        for swap in &self.swaps {
            let places = self.places(swap);
            let replaced = places.replaced.ancestors().skip(usize::from(swap.has_replaced));
            let all = places.incoming.ancestors().chain(replaced);

            for directory in all.filter(|path| path.starts_with(swap.base.join(RESTORE_DIRECTORY))) {
                // It fails for each directory that still has content.
                let _ = files::remove_empty(directory);
            }
        }
    }

    /// Deletes the content that a restore has staged, unless the paths already lack their own. An undo stages nothing.
    pub fn delete_staged(&self) -> Result<(), FileError> {
        if self.stage != Stage::Staged || !self.incoming.starts_with(STAGED_PREFIX) {
            return Ok(());
        }

        self.entries_by_base().into_keys().try_for_each(|base| self.delete_staged_in(base))
    }

    fn delete_staged_in(&self, base: &Path) -> Result<(), FileError> {
        files::remove_tree(&base.join(RESTORE_DIRECTORY).join(&self.incoming))?;

        // It stays if it has content from earlier restores.
        let _ = files::remove_empty(&base.join(RESTORE_DIRECTORY));
        Ok(())
    }

    fn places(&self, swap: &Swap) -> Places {
        let live = below(&self.root, &swap.entry);
        let work = swap.base.join(RESTORE_DIRECTORY);
        Places {
            swaps_children: live == swap.base,
            incoming: below(&work.join(&self.incoming), &swap.entry),
            replaced: below(&work.join(&self.replaced), &swap.entry),
            live,
        }
    }

    pub(super) fn check_incoming(&self) -> Result<(), FileError> {
        for swap in self.swaps.iter().filter(|swap| swap.has_incoming) {
            let places = self.places(swap);
            if !files::exists(&places.incoming)? {
                return Err(refusal(&places.live, format!("its content in {} is gone", places.incoming.display())));
            }
            if places.swaps_children && !files::is_directory(&places.incoming)? {
                return Err(refusal(&places.live, "it is a mount point, but the backup has a file".to_owned()));
            }
        }

        Ok(())
    }

    /// A mounted file system would move aside with its parent, and its restored files would land on another disk.
    fn check_no_mounts_inside(&self) -> Result<(), FileError> {
        let table = Path::new("/proc/thread-self/mountinfo");
        let mounts = std::fs::read(table).map_err(file_error("read", table))?;
        let points: Vec<PathBuf> = mountinfo::parse(&mounts).map(|mount| mount.point()).collect();

        for swap in &self.swaps {
            let live = self.places(swap).live;
            if let Some(point) = points.iter().find(|point| point.starts_with(&live) && **point != swap.base) {
                return Err(refusal(&live, format!("{} is a mount point: unmount it first", point.display())));
            }
        }

        Ok(())
    }
}

impl Places {
    fn clear(&self) -> Result<(), FileError> {
        if !self.swaps_children {
            return set_aside(&self.live, &self.replaced);
        }

        files::make_directory(&self.replaced, 0o700)?;
        files::copy_owner_and_mode(&self.live, &self.replaced)?;
        children(&self.live)?.iter().try_for_each(|name| set_aside(&self.live.join(name), &self.replaced.join(name)))
    }

    fn fill(&self) -> Result<(), FileError> {
        if !files::exists(&self.incoming)? {
            return Ok(());
        }
        if !self.swaps_children {
            make_parent_like(&self.live, &self.incoming)?;
            let put = || set_aside(&self.live, &self.replaced).and_then(|()| files::rename(&self.incoming, &self.live));
            // Another program may create the path between the two renames.
            return put().or_else(|_| put());
        }

        for name in children(&self.incoming)? {
            set_aside(&self.live.join(&name), &self.replaced.join(&name))?;
            files::rename(&self.incoming.join(&name), &self.live.join(&name))?;
        }
        files::copy_owner_and_mode(&self.incoming, &self.live)
    }

    fn has_replaced(&self) -> Result<bool, FileError> {
        if self.swaps_children { Ok(!children(&self.replaced)?.is_empty()) } else { files::exists(&self.replaced) }
    }
}

fn below(directory: &Path, entry: &str) -> PathBuf {
    if entry == WHOLE_ROOT { directory.to_owned() } else { directory.join(entry) }
}

/// The deepest directory from `root` to `live` at which a file system starts, or else the root. Paths below `/` have nothing
/// in common, so there it is the nearest directory.
fn base_of(root: &Path, live: &Path) -> Result<PathBuf, FileError> {
    for path in live.ancestors().take_while(|path| *path != root) {
        let is_near = root == Path::new("/") && path != live;
        if files::is_directory(path)? && (is_near || files::starts_file_system(path)?) {
            return Ok(path.to_owned());
        }
    }

    Ok(root.to_owned())
}

fn children(directory: &Path) -> Result<Vec<OsString>, FileError> {
    let mut names = files::names(directory)?;
    names.retain(|name| name != RESTORE_DIRECTORY);
    Ok(names)
}

/// Moves `live` to `replaced`, if it exists. What somebody has created there during the exchange gets a numbered name.
fn set_aside(live: &Path, replaced: &Path) -> Result<(), FileError> {
    if !files::exists(live)? {
        return Ok(());
    }

    files::make_directory(replaced.parent().unwrap_or(replaced), 0o755)?;
    let mut target = replaced.to_owned();
    let mut number = 1;
    while files::exists(&target)? {
        number += 1;
        target = replaced.with_added_extension(number.to_string());
    }

    files::rename(live, &target)
}

/// Creates the missing parents of `path`, with the owners and modes of those of `model`.
fn make_parent_like(path: &Path, model: &Path) -> Result<(), FileError> {
    let Some((parent, model)) = path.parent().zip(model.parent()) else { return Ok(()) };
    if files::open(parent)?.is_some() {
        return Ok(());
    }

    make_parent_like(parent, model)?;
    files::make_directory(parent, 0o755)?;
    files::copy_owner_and_mode(model, parent)
}

fn refusal(path: &Path, why: String) -> FileError {
    file_error("restore", path)(io::Error::new(io::ErrorKind::InvalidInput, why))
}
