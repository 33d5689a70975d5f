//! Assigns user and group ids to pods with `hostUsers: false`. Such a pod has its own user namespace, and each pod gets
//! a separate range of the node's ids for it (KEP-127). All ranges come from one interval of ids, the [`IdPool`].
//!
//! [`choose`] picks a free range. [`UserRanges`] keeps the assignments on disk, in `<data-dir>/users`: a file for each
//! range, with the first id as its name and the pod's uid as its content. The agent creates this file before the pod
//! gets the ids, in the same way as for addresses in [`crate::net`]. So no assignment is lost, no matter when the agent
//! dies. The agent releases a range when nothing of the pod is left.

use std::collections::{BTreeMap, HashSet};
use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use minipod_podshim::protocol::IdRange;

use minipod_fs::replace::Fsync;
use minipod_fs::{FileError, file_error, remove};
use minipod_scrub::protected::ProtectedFile;

/// Number of ids that each pod gets, as in Kubernetes: the ids that fit into 16 bits.
pub const IDS_PER_POD: u32 = 65_536;
/// Prefix of a file that is still being written.
const TEMP_PREFIX: &str = ".draft-";

/// The host ids that can be assigned to pods.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IdPool {
    first: u32,
    last: u32,
}

impl IdPool {
    /// Number of pods that can get a range of these ids.
    fn pods(self) -> u32 {
        // Computes with the number of ids minus one, because the number itself can overflow. An incomplete range at the
        // end does not count.
        let last_offset = self.last - self.first;
        last_offset / IDS_PER_POD + u32::from(last_offset % IDS_PER_POD == IDS_PER_POD - 1)
    }

    fn range(self, number: u32) -> u32 {
        self.first + number * IDS_PER_POD
    }
}

impl Default for IdPool {
    /// Ids that are unused according to systemd's list (UIDS-GIDS). They are above the ids of systemd's own containers,
    /// and above those that `useradd` writes to /etc/subuid.
    fn default() -> Self {
        Self { first: 0x7000_0000, last: 0x7ffd_ffff }
    }
}

impl fmt::Display for IdPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.first, self.last)
    }
}

impl FromStr for IdPool {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let format_error = || {
            format!("want FIRST-LAST of at least {IDS_PER_POD} ids from {IDS_PER_POD} on, such as {}", Self::default())
        };
        let (first, last) = text.split_once('-').ok_or_else(format_error)?;
        let number = |text: &str| text.parse::<u32>().map_err(|_| format_error());
        let first = number(first)?;
        let last = number(last)?;

        // The kernel reserves the highest number to mean "no id".
        let is_valid = first >= IDS_PER_POD && last < u32::MAX && last.checked_sub(first) >= Some(IDS_PER_POD - 1);
        if is_valid { Ok(Self { first, last }) } else { Err(format_error()) }
    }
}

/// The first id of the next free range. The search begins at the range with the index `cursor` and wraps around.
///
/// `owners` has the first id of each assigned range. The agent may have had a different pool before its last restart,
/// so an assigned range can overlap two ranges of this pool.
fn choose(span: IdPool, owners: &BTreeMap<u32, String>, cursor: u32) -> Option<u32> {
    let is_free = |first: u32| {
        let reach = IDS_PER_POD - 1;
        owners.range(first.saturating_sub(reach)..=first.saturating_add(reach)).next().is_none()
    };
    let pods = span.pods();
    let from_cursor = (cursor.min(pods)..pods).chain(0..cursor.min(pods));
    from_cursor.map(|number| span.range(number)).find(|first| is_free(*first))
}

/// Ids could not be assigned or released.
#[derive(Debug, thiserror::Error)]
pub enum UsersError {
    /// All ranges are assigned.
    #[error("hostUsers: false: all {pods} ranges of {IDS_PER_POD} ids in --pod-user-ids {span} are taken")]
    Exhausted {
        /// The ids that pods may get.
        span: IdPool,
        /// The number of ranges.
        pods: u32,
    },
    /// A file operation failed.
    #[error(transparent)]
    File(#[from] FileError),
}

/// The ranges that are assigned to pods.
#[derive(Debug)]
pub struct UserRanges {
    dir: PathBuf,
    span: IdPool,
    /// The pods' uids, by the first id of their ranges.
    owners: BTreeMap<u32, String>,
    /// The index of the range after the one that was assigned last. The next search begins here, so that a released
    /// range stays unused as long as possible.
    cursor: u32,
}

impl UserRanges {
    /// Reads the assignments in `dir`, and removes invalid files that a crash has left.
    ///
    /// # Errors
    /// When the directory cannot be read, or a file in it cannot be removed.
    pub fn open(dir: PathBuf, span: IdPool) -> Result<Self, UsersError> {
        fs::create_dir_all(&dir).map_err(file_error("create directory", &dir))?;
        let mut ranges = Self { owners: BTreeMap::new(), cursor: 0, dir, span };
        let mut newest = None;
        for path in ProtectedFile::list(&ranges.dir).map_err(file_error("list", &ranges.dir))? {
            let first = path.file_name().and_then(|name| name.to_str()?.parse::<u32>().ok());
            let uid = String::from_utf8(protected(&path).read().unwrap_or_default()).unwrap_or_default();
            let known = |uid: &String| ranges.owners.values().any(|other| other == uid);
            let Some(first) = first.filter(|_| !uid.is_empty() && !known(&uid)) else {
                tracing::warn!(path = %path.display(), "remove a broken entry of the book of user ids");
                minipod_fs::ignore_disk_failure(protected(&path).remove()).map_err(file_error("remove", &path))?;
                continue;
            };
            ranges.owners.insert(first, uid);
            newest = newest.max(Some((path.metadata().and_then(|meta| meta.modified()).ok(), first)));
        }

        let after = newest.and_then(|(_, first)| first.checked_sub(span.first));
        ranges.cursor = after.map_or(0, |offset| offset / IDS_PER_POD + 1);
        Ok(ranges)
    }

    /// The ids of a pod, if it has any.
    #[must_use]
    pub fn get(&self, uid: &str) -> Option<IdRange> {
        let first = self.owners.iter().find(|(_, other)| *other == uid).map(|(first, _)| *first)?;
        Some(IdRange { first, count: IDS_PER_POD })
    }

    /// The ids of a pod. Assigns a new range if the pod has none.
    ///
    /// # Errors
    /// When no range is free, or a file cannot be written.
    pub fn reserve(&mut self, uid: &str) -> Result<IdRange, UsersError> {
        if let Some(range) = self.get(uid) {
            return Ok(range);
        }

        let exhausted = UsersError::Exhausted { span: self.span, pods: self.span.pods() };
        let first = choose(self.span, &self.owners, self.cursor).ok_or(exhausted)?;
        let temp_path = self.dir.join(format!("{TEMP_PREFIX}{uid}"));
        let range_file = self.dir.join(first.to_string());
        fs::write(&temp_path, uid).map_err(file_error("write", &temp_path))?;

        // This fails if the file exists. Only a second agent with the same directory could have created it.
        fs::hard_link(&temp_path, &range_file).map_err(file_error("create", &range_file))?;
        remove::file(&temp_path)?;

        // The first read makes the copy.
        let _ = protected(&range_file).read();
        self.owners.insert(first, uid.to_owned());
        self.cursor = (first - self.span.first) / IDS_PER_POD + 1;
        Ok(IdRange { first, count: IDS_PER_POD })
    }

    /// Releases a pod's ids, if it has any. All processes and files of the pod must be gone.
    ///
    /// # Errors
    /// When a file cannot be removed.
    pub fn release(&mut self, uid: &str) -> Result<(), UsersError> {
        let Some(IdRange { first, .. }) = self.get(uid) else { return Ok(()) };
        let path = self.dir.join(first.to_string());
        protected(&path).remove().map_err(file_error("remove", &path))?;
        self.owners.remove(&first);
        Ok(())
    }

    /// Releases the ids of all pods that are not in `live`, and returns the uids of these pods.
    ///
    /// # Errors
    /// When a file cannot be removed.
    pub fn reconcile(&mut self, live: &HashSet<String>) -> Result<Vec<String>, UsersError> {
        let stale: Vec<String> = self.owners.values().filter(|uid| !live.contains(*uid)).cloned().collect();
        stale.iter().try_for_each(|uid| self.release(uid))?;
        Ok(stale)
    }
}

/// The file of a range.
fn protected(path: &Path) -> ProtectedFile {
    ProtectedFile::new(path).with_fsync(Fsync::Nothing)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(text: &str) -> IdPool {
        text.parse().unwrap_or_else(|error| panic!("{text}: {error}"))
    }

    #[test]
    fn id_ranges_are_validated() {
        for (text, pods) in [
            ("65536-131071", 1),
            ("65536-196606", 1),
            ("65536-196607", 2),
            ("100000-4294967294", 65_534),
            (&IdPool::default().to_string(), 4_094),
        ] {
            assert_eq!(span(text).pods(), pods, "{text}");
        }

        for bad in ["", "1", "0-65535", "65536-131070", "65536-4294967295", "131072-65536", "a-b", "65536-131071-"] {
            let error = bad.parse::<IdPool>().expect_err(bad);
            assert!(error.starts_with("want FIRST-LAST"), "{error}");
        }
    }

    #[test]
    fn the_next_free_range_is_chosen() {
        let k = IDS_PER_POD;
        // Ranges in the pool, first ids of assigned ranges, cursor, expected choice.
        for (pods, owners, cursor, choice) in [
            (3, vec![], 0, Some(k)),
            (3, vec![k], 0, Some(2 * k)),
            (3, vec![k, 3 * k], 0, Some(2 * k)),
            (3, vec![], 2, Some(3 * k)),
            (3, vec![3 * k], 2, Some(k)),
            (3, vec![3 * k], 3, Some(k)),
            (3, vec![k], 99, Some(2 * k)),
            (3, vec![k, 2 * k, 3 * k], 1, None),
            // Ranges of another pool. They overlap two ranges of this pool, or none.
            (3, vec![2 * k - 1], 0, Some(3 * k)),
            (2, vec![k + 1], 0, None),
            (2, vec![4 * k], 0, Some(k)),
            (1, vec![2 * k], 0, Some(k)),
        ] {
            let span = IdPool { first: k, last: k + pods * k - 1 };
            let owners: BTreeMap<u32, String> = owners.into_iter().map(|first| (first, "u".to_owned())).collect();
            assert_eq!(choose(span, &owners, cursor), choice, "{pods} {owners:?} {cursor}");
        }
    }

    #[test]
    fn a_pod_keeps_its_id_range_and_a_dead_pod_releases_it() {
        let dir = tempfile::tempdir().expect("tempdir");
        let open = || UserRanges::open(dir.path().to_owned(), span("65536-262143")).expect("open");
        let mut ranges = open();
        let a = ranges.reserve("a").expect("hold").first;
        let b = ranges.reserve("b").expect("hold").first;
        assert_eq!((a, b), (65_536, 131_072));

        // Files that can be left: a temporary file whose hard link is missing, a temporary file whose hard link exists,
        // an empty file after a power failure, a second range for the same pod, and an unrelated file.
        for (name, text) in [(".draft-c", "c"), (".draft-a", "a"), ("196608", ""), ("999999", "b"), ("notes", "x")] {
            fs::write(dir.path().join(name), text).expect("write");
        }

        let mut ranges = open();
        assert_eq!(ranges.reserve("a").expect("again").first, a);
        let b = ranges.get("b").expect("one of the two that it had").first;
        assert!(b == 131_072 || b == 999_999);

        ranges.release("a").expect("release");
        ranges.release("a").expect("release twice");

        // A released range is used again only if no other one is free.
        let c = ranges.reserve("c").expect("hold").first;
        assert!(c != a || b == 999_999, "the freed one rests");

        let live = HashSet::from(["c".to_owned()]);
        assert_eq!(ranges.reconcile(&live).expect("reconcile"), ["b"]);
        let mut ranges = open();
        assert_eq!((ranges.get("a"), ranges.get("b")), (None, None));

        for uid in ["d", "e"] {
            ranges.reserve(uid).expect("hold");
        }

        let error = ranges.reserve("f").expect_err("there are three").to_string();
        assert_eq!(error, "hostUsers: false: all 3 ranges of 65536 ids in --pod-user-ids 65536-262143 are taken");
    }

    /// Pods come and go, and the agent restarts with other pools. Two pods must never share an id.
    #[test]
    fn no_id_is_allocated_to_two_pods() {
        for seed in 0..40 {
            let mut random = fastrand::Rng::with_seed(seed);
            let dir = tempfile::tempdir().expect("tempdir");
            let mut ranges = UserRanges::open(dir.path().to_owned(), span("65536-720895")).expect("open");
            let mut expected: BTreeMap<String, IdRange> = BTreeMap::new();
            for step in 0..120 {
                let uid = format!("pod-{}", random.u32(0..14));
                match random.u32(0..10) {
                    0..=5 => match ranges.reserve(&uid) {
                        Ok(range) => {
                            let before = expected.insert(uid, range);
                            assert!(before.is_none_or(|before| before == range), "seed {seed}, step {step}");
                        }
                        Err(UsersError::Exhausted { .. }) => assert!(expected.len() >= 5, "seed {seed}, step {step}"),
                        Err(error) => panic!("seed {seed}, step {step}: {error}"),
                    },
                    6..=8 => {
                        ranges.release(&uid).expect("release");
                        expected.remove(&uid);
                    }
                    _ => {
                        let first = 65_536 + random.u32(0..65_536);
                        let other = IdPool { first, last: first + 10 * IDS_PER_POD };
                        ranges = UserRanges::open(dir.path().to_owned(), other).expect("open");
                    }
                }

                let assigned: Vec<IdRange> = expected.values().copied().collect();
                for (index, one) in assigned.iter().enumerate() {
                    let apart = |other: &IdRange| one.first.abs_diff(other.first) >= IDS_PER_POD;
                    assert!(assigned[index + 1..].iter().all(apart), "seed {seed}, step {step}: {assigned:?}");
                }
                for (uid, range) in &expected {
                    assert_eq!(ranges.get(uid), Some(*range), "seed {seed}, step {step}");
                }
            }
        }
    }
}
