//! Saves snapshots of the store by a schedule, and deletes the oldest ones. The files are the same as those of
//! `minictl store snapshot`: `NAME.db` with the content, and `NAME.db.keys` with the cluster's keys.

use std::{
    fs, io,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime},
};

use minipod_apiserver_members::cluster_keys::Keeper;
use minipod_apiserver_write::events::Recorder;
use minipod_fs::replace::{Fsync, ReadableBy, replace};
use minipod_identity::cluster_keys;
use minipod_proto::v1::Time;
use minipod_store::{remote::Arriving, replica::run::with_causes};
use tokio::task::spawn_blocking;

use super::data_facts::OwnFailures;

/// Longest pause after a failure.
const RETRY: Duration = Duration::from_secs(60);
/// A snapshot's file name is this prefix, the time in UTC, and [`SUFFIX`].
const PREFIX: &str = "scheduled-";
const SUFFIX: &str = ".db";

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// When and where the server saves snapshots.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Schedule {
    /// The time between two snapshots.
    pub every: Duration,
    /// The number of snapshots to keep, at least 1.
    pub keep: usize,
    /// The directory of the files.
    pub dir: PathBuf,
}

/// Saves snapshots for ever. The schedule continues from the newest file, so restarts neither delay nor add snapshots.
pub async fn run(schedule: Schedule, keeper: Arc<Keeper>, recorder: Recorder, failures: Arc<OwnFailures>) {
    keeper.slot.wait().await;
    let newest =
        saved(&schedule.dir, &file_of_now(&schedule.dir)).pop().and_then(|file| file.metadata().ok()?.modified().ok());
    let mut pause = first_pause(schedule.every, newest, minipod_clock::now());
    loop {
        tokio::time::sleep(pause).await;
        pause = match save(&schedule, &keeper).await {
            Ok(file) => {
                tracing::info!(file = %file.display(), "the server has saved a snapshot");
                failures.note_snapshot(None);
                schedule.every
            }
            Err(error) => {
                let (server, dir, why) = (&keeper.identity.address, schedule.dir.display(), with_causes(&*error));
                let message = format!("the API server at {server} cannot save a snapshot in {dir}: {why}");
                tracing::warn!("{message}");
                failures.note_snapshot(Some(message.clone()));
                recorder.of_cluster(("Warning", "SnapshotFailed", message));
                schedule.every.min(RETRY)
            }
        };
    }
}

/// The time until the first snapshot is due. `newest` is the modification time of the newest existing snapshot.
fn first_pause(every: Duration, newest: Option<SystemTime>, now: SystemTime) -> Duration {
    newest.and_then(|newest| now.duration_since(newest).ok()).map_or(Duration::ZERO, |age| every.saturating_sub(age))
}

async fn save(schedule: &Schedule, keeper: &Keeper) -> Result<PathBuf, Failure> {
    // This read fails on a store member that is cut off from the others. Such a member's outdated snapshots must not
    // replace good ones.
    keeper.storage.revision().await?;
    fs::DirBuilder::new().recursive(true).mode(0o700).create(&schedule.dir)?;
    // Each attempt uses the same temporary file, so that the leftovers of crashed attempts do not fill the disk.
    let draft = schedule.dir.join("draft");
    let (mut pieces, mut download) = (keeper.members.snapshot().await?, Arriving::create(&draft)?);
    while let Some(piece) = pieces.message().await? {
        download = spawn_blocking(move || download.take(piece.blob()).map(|()| download)).await??;
    }
    // The keys are read after the content, so that they include a key that was made meanwhile.
    let (keys, schedule) = (cluster_keys::backup(&keeper.export()?), schedule.clone());
    let finish = move || {
        download.finish("the store")?;
        let file = file_of_now(&schedule.dir);
        replace(&keys_file(&file), &keys_file(&draft), keys.as_bytes(), ReadableBy::Owner, Fsync::Content)?;
        fs::rename(&draft, &file)?;
        fs::File::open(&schedule.dir)?.sync_all()?;
        remove_old(&schedule, &file)?;
        Ok(file)
    };
    spawn_blocking(finish).await?
}

fn file_of_now(dir: &Path) -> PathBuf {
    let time = Time::from(minipod_clock::now()).to_string().replace(':', "");
    dir.join(format!("{PREFIX}{time}{SUFFIX}"))
}

fn keys_file(snapshot: &Path) -> PathBuf {
    snapshot.with_added_extension("keys")
}

/// The scheduled snapshots in a directory, the oldest first. A name after `of_now` is from before the clock was set
/// back. Such files count as the oldest, because they would otherwise displace all later snapshots.
fn saved(dir: &Path, of_now: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let is_ours = |name: &str| name.starts_with(PREFIX) && name.ends_with(SUFFIX);
    let mut files: Vec<_> =
        entries.filter(|entry| entry.file_name().to_str().is_some_and(is_ours)).map(|entry| entry.path()).collect();
    files.sort_by_cached_key(|file| (file.as_path() <= of_now, file.clone()));
    files
}

/// Deletes the snapshots beyond the number to keep. `new` stays.
fn remove_old(schedule: &Schedule, new: &Path) -> io::Result<()> {
    for file in saved(&schedule.dir, new).into_iter().rev().skip(schedule.keep.max(1)) {
        fs::remove_file(&file)?;
        // The operator may have moved the keys to a safer place.
        let _ = fs::remove_file(keys_file(&file));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_continues_the_schedule() {
        let at = |seconds| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
        for (newest, pause) in [(None, 0), (Some(990), 50), (Some(900), 0), (Some(5_000), 0)] {
            assert_eq!(first_pause(Duration::from_secs(60), newest.map(at), at(1_000)).as_secs(), pause, "{newest:?}");
        }
    }

    #[test]
    fn the_new_snapshot_and_foreign_files_stay() {
        let dir = tempfile::tempdir().expect("a directory");
        for name in ["scheduled-1.db", "scheduled-2.db", "scheduled-2.db.keys", "scheduled-3.db", "mine.db"] {
            fs::write(dir.path().join(name), "").expect("written");
        }
        let schedule = Schedule { every: RETRY, keep: 2, dir: dir.path().to_owned() };
        remove_old(&schedule, &dir.path().join("scheduled-1.db")).expect("removed");
        let mut left: Vec<_> =
            fs::read_dir(dir.path()).expect("listed").flatten().map(|file| file.file_name()).collect();
        left.sort();
        assert_eq!(left, ["mine.db", "scheduled-1.db", "scheduled-3.db"]);
    }

    #[test]
    fn snapshots_from_the_future_displace_no_later_ones() {
        let dir = tempfile::tempdir().expect("a directory");
        let schedule = Schedule { every: RETRY, keep: 3, dir: dir.path().to_owned() };
        let file = |time| dir.path().join(format!("scheduled-{time}.db"));
        for time in [7, 8, 9, 1, 2] {
            fs::write(file(time), "").expect("written");
            remove_old(&schedule, &file(time)).expect("removed");
        }
        assert_eq!(saved(dir.path(), &file(2)), [9, 1, 2].map(file));
    }
}
