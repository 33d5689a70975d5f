//! Decides, when a datastore member starts with an empty data directory, whether its cluster is new or the member has
//! lost its data.
//!
//! The member cannot know this by itself. If it has lost its data, it may have acknowledged entries and cast votes that
//! it no longer remembers, and a second vote under the old id can lose acknowledged writes. So a member with an empty
//! directory does not take part in Raft until the other members have responded:
//!
//! - Each data directory is identified by a random *directory number*, chosen when it is created.
//! - Of the members in the configuration, the one with the smallest id waits until all others report, in two rounds,
//!   that their directories are empty too. The second round shows that no disk was lost during the first. Then this
//!   member records the directory number of each member, and bootstraps the cluster.
//! - Every other member starts when it finds its own directory number in that record.
//! - If the cluster is running and a directory is not in the record, that directory replaces a lost directory. Its
//!   member joins under a new id.
//!
//! [`decide`] implements these rules. `bootstrap` queries the other members and carries out the decision.

use crate::disk::{Disk, DiskError, read_all};
use crate::records::{DirectoryRecord, InitialDirectory};
use prost::Message as _;
use std::collections::BTreeMap;
use std::path::Path;

/// The random number of each member's data directory, by member id.
pub type Directories = BTreeMap<u64, u64>;

/// The state reported by a peer from `--initial-cluster`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PeerState {
    /// The peer is also waiting with an empty data directory, which has this number.
    Waiting(u64),
    /// The peer's cluster was bootstrapped with these directories. The map is empty if the peer does not know them,
    /// because it joined later or an earlier release bootstrapped the cluster.
    Running(Directories),
}

/// The responses of one polling round, by member id. Peers that did not respond are absent.
pub type PeerStates = BTreeMap<u64, PeerState>;

/// The next step of a member with an empty data directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FirstStartDecision {
    /// Poll the peers again.
    Wait,
    /// Persist these directory numbers, then bootstrap the cluster.
    Bootstrap(Directories),
    /// Join the cluster under a new id, because this directory replaces one that was lost.
    Replace,
}

/// Decides the next step for the member `me`, whose data directory is empty and has the number `directory`. `listed`
/// contains the ids of all members in the configuration. `before` and `now` are their responses in the last two polling
/// rounds.
#[must_use]
pub fn decide(
    me: u64,
    directory: u64,
    listed: &[u64],
    (before, now): (&PeerStates, &PeerStates),
) -> FirstStartDecision {
    let running = now.values().filter_map(|response| match response {
        PeerState::Running(directories) => Some(directories),
        PeerState::Waiting(_) => None,
    });

    let mut is_running = false;
    for directories in running {
        if directories.get(&me) == Some(&directory) {
            return FirstStartDecision::Bootstrap(directories.clone());
        }
        is_running = true;
    }

    if is_running {
        return FirstStartDecision::Replace;
    }

    let have_all_responded = listed.iter().all(|id| *id == me || now.contains_key(id));
    if listed.iter().min() != Some(&me) || !have_all_responded || before != now {
        return FirstStartDecision::Wait;
    }

    let others = now.iter().filter_map(|(id, response)| match response {
        PeerState::Waiting(number) => Some((*id, *number)),
        PeerState::Running(_) => None,
    });
    FirstStartDecision::Bootstrap(others.chain([(me, directory)]).collect())
}

/// Name of the file that holds the `DirectoryRecord`. It is in the WAL directory, so that it is lost together with the
/// WAL.
const FILE: &str = "directory";

/// Reads the record from the WAL directory `dir`; `None` if the record is missing or invalid.
///
/// # Errors
/// When disk I/O fails.
pub fn load(disk: &dyn Disk, dir: &Path) -> Result<Option<DirectoryRecord>, DiskError> {
    if !disk.list(dir)?.iter().any(|name| name == FILE) {
        return Ok(None);
    }
    let path = dir.join(FILE);
    let bytes = read_all(&*disk.open(&path)?, &path)?;
    // An invalid record counts as missing. The directory then gets a new number, and counts as a different directory.
    Ok(DirectoryRecord::decode(bytes.as_slice()).ok().filter(|record| record.number != 0))
}

/// Durably writes the record to `dir`.
///
/// # Errors
/// When disk I/O fails. The file then contains either the old record or the new one, never a partial record.
pub fn save(disk: &dyn Disk, dir: &Path, record: &DirectoryRecord) -> Result<(), DiskError> {
    let temporary = dir.join(format!("{FILE}.tmp"));
    let file = disk.create(&temporary, 0)?;
    file.write_at(0, &record.encode_to_vec())?;
    file.sync()?;
    disk.rename(&temporary, &dir.join(FILE))?;
    disk.sync_dir(dir)
}

/// Loads the record of the data directory whose log is in `dir`. If there is no record, creates one with the number
/// `new`. The new record is durable before this function returns, and so before other members can learn the number.
///
/// # Errors
/// When disk I/O fails.
pub fn load_or_create(disk: &dyn Disk, dir: &Path, new: u64) -> Result<DirectoryRecord, DiskError> {
    if let Some(record) = load(disk, dir)? {
        return Ok(record);
    }
    let record = DirectoryRecord { number: new.max(1), initial: Vec::new() };
    save(disk, dir, &record)?;
    Ok(record)
}

impl DirectoryRecord {
    /// The cluster's initial directories; empty when they are not known.
    #[must_use]
    pub fn directories(&self) -> Directories {
        self.initial.iter().map(|initial| (initial.member_id, initial.number)).collect()
    }

    /// A copy of this record that also lists the cluster's initial directories.
    #[must_use]
    pub fn with_initial_directories(&self, directories: &Directories) -> Self {
        let initial = |(member_id, number): (&u64, &u64)| InitialDirectory { member_id: *member_id, number: *number };
        Self { number: self.number, initial: directories.iter().map(initial).collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::PeerState::{Running, Waiting};
    use super::*;

    #[test]
    fn only_a_new_cluster_bootstraps_and_only_with_its_known_data_directories() {
        let listed = [1, 2, 3];
        let responses = |all: &[(u64, PeerState)]| -> PeerStates { all.iter().cloned().collect() };
        let directories = Directories::from([(1, 10), (2, 20), (3, 30)]);
        let runs = || Running(directories.clone());
        let begin = || FirstStartDecision::Bootstrap(directories.clone());
        let same = |all: &[(u64, PeerState)]| (responses(all), responses(all));
        let all_wait = [(2, Waiting(20)), (3, Waiting(30))];
        let table = [
            ("nobody answers", (1, 10), same(&[]), FirstStartDecision::Wait),
            (
                "one is missing: it may have what this one has lost",
                (1, 10),
                same(&all_wait[..1]),
                FirstStartDecision::Wait,
            ),
            ("all are new", (1, 10), same(&all_wait), begin()),
            ("all are new, heard once", (1, 10), (responses(&[]), responses(&all_wait)), FirstStartDecision::Wait),
            (
                "a disk was lost between the rounds",
                (1, 10),
                (responses(&[(2, Waiting(19)), (3, Waiting(30))]), responses(&all_wait)),
                FirstStartDecision::Wait,
            ),
            (
                "all are new, and another one decides",
                (2, 20),
                same(&[(1, Waiting(10)), (3, Waiting(30))]),
                FirstStartDecision::Wait,
            ),
            ("the decision is there", (2, 20), same(&[(1, runs()), (3, Waiting(30))]), begin()),
            ("the decision is there, and its maker is away", (2, 20), same(&[(3, runs())]), begin()),
            (
                "another directory was there before",
                (2, 21),
                same(&[(1, runs()), (3, runs())]),
                FirstStartDecision::Replace,
            ),
            (
                "the first one has lost its disk",
                (1, 11),
                same(&[(2, runs()), (3, Waiting(30))]),
                FirstStartDecision::Replace,
            ),
            (
                "an earlier release began it",
                (3, 30),
                same(&[(1, Running(Directories::new()))]),
                FirstStartDecision::Replace,
            ),
            (
                "one that joined later does not know, another one does",
                (3, 30),
                same(&[(1, Running(Directories::new())), (2, runs())]),
                begin(),
            ),
        ];
        for (what, (me, directory), (before, now), expected) in table {
            assert_eq!(decide(me, directory, &listed, (&before, &now)), expected, "{what}");
        }
    }

    #[test]
    fn a_data_directory_keeps_its_id() {
        let root = tempfile::tempdir().expect("a directory");
        let disk = crate::disk::RealDisk;
        assert_eq!(load(&disk, root.path()).expect("read"), None);
        let created = load_or_create(&disk, root.path(), 7).expect("made");
        assert_eq!((created.number, load_or_create(&disk, root.path(), 8).expect("read")), (7, created.clone()));
        let directories = Directories::from([(1, 7), (2, 9)]);
        save(&disk, root.path(), &created.with_initial_directories(&directories)).expect("written");
        let found = load(&disk, root.path()).expect("read").expect("it is there");
        assert_eq!((found.number, found.directories()), (7, directories));
    }
}
