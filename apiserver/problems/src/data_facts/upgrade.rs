//! Notices that all API servers support a higher level than the cluster's. A datastore key records since when, so that
//! all servers agree, and restarts do not reset the time.

use minipod_apiserver_storage::{CommitOutcome, Guard, Item, KeyWrite, Storage, StoreError, keys};
use minipod_proto::v1::Time;

/// Returns since when the cluster could have reached `level`. Records `now` if the datastore has no such time.
pub(super) async fn record_start(storage: &Storage, level: i32, now: Time) -> Result<Time, StoreError> {
    loop {
        let (item, _) = storage.get(keys::UNFINISHED_UPGRADE).await?;
        if let Some(since) = item.as_ref().and_then(|item| start_in(item, level)) {
            return Ok(since);
        }

        let unchanged = Guard::new(keys::UNFINISHED_UPGRADE, item.map_or(0, |item| item.revision));
        let write = KeyWrite::Put(keys::UNFINISHED_UPGRADE.into(), format!("{level} {}", now.seconds).into_bytes());
        if matches!(storage.txn(vec![unchanged], vec![write]).await?, CommitOutcome::Done { .. }) {
            return Ok(now);
        }
    }
}

/// Deletes the time, after the upgrade has been finished or undone. Writes nothing if there is none.
pub(super) async fn forget_start(storage: &Storage) -> Result<(), StoreError> {
    if storage.get(keys::UNFINISHED_UPGRADE).await?.0.is_some() {
        storage.put(vec![KeyWrite::Delete(keys::UNFINISHED_UPGRADE.into())]).await?;
    }
    Ok(())
}

fn start_in(item: &Item, level: i32) -> Option<Time> {
    let (stored_level, seconds) = std::str::from_utf8(&item.value).ok()?.split_once(' ')?;
    if stored_level.parse() != Ok(level) {
        return None;
    }

    Some(Time::from_unix(seconds.parse().ok()?, 0))
}
