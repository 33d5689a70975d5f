//! Verifies and prunes backup repositories, on request and in each BackupDestination's daily maintenance (*care* in the
//! API).

use std::{collections::BTreeMap, time::Duration};

use minipod_backup::{PruneReport, Repository, VerifyReport};
use minipod_proto::data_kinds::{CareRecord, DestinationSpec};

use super::{Destination, JobResult, LockedRepository, UNLIMITED, report};

/// For verification, stored files are split into this many parts by the first byte of their hash.
const PARTS: u16 = 256;
/// One part is verified per interval: ten parts a day, and all of them in 26 days.
const PART_SECONDS: i64 = 8_640;
/// A repository that stays busy for longer is skipped until the next maintenance run.
const LOCK_TIMEOUT: Duration = Duration::from_secs(600);

/// The `count` parts that come before the part `end`.
fn parts_before(end: u8, count: u16) -> Vec<u8> {
    (0..=u8::MAX).take(count.into()).map(|back| end.wrapping_sub(back).wrapping_sub(1)).collect()
}

/// Walks all backups of a repository, and reads a percentage of its data. Each call starts at a different position.
///
/// # Errors
/// When the repository cannot be read. Damage is not an error.
pub async fn verify(destination: &dyn Destination, namespace: &str, percent: u8) -> JobResult<VerifyReport> {
    let first = destination.now().unix_ms() as u8;
    let locked = destination.lock(namespace, UNLIMITED).await?;
    let verified = locked.call(move |repository| repository.verify_percent(first, percent)).await?;
    report::refresh_verified(destination, &locked, namespace, Some(verified)).await.map(|()| verified)
}

/// Like `verify`, but reads the given parts of the stored files.
///
/// # Errors
/// As [`verify`].
pub async fn verify_parts(destination: &dyn Destination, namespace: &str, parts: Vec<u8>) -> JobResult<VerifyReport> {
    let locked = destination.lock(namespace, UNLIMITED).await?;
    let verified = locked.call(move |repository| repository.verify(&parts)).await?;
    report::refresh_verified(destination, &locked, namespace, Some(verified)).await.map(|()| verified)
}

/// Frees the space in a repository that no backup needs.
///
/// # Errors
/// When the repository cannot be read or changed.
pub async fn prune(destination: &dyn Destination, namespace: &str) -> JobResult<PruneReport> {
    let locked = destination.lock(namespace, UNLIMITED).await?;
    let pruned = sweep(&locked).await;
    report::refresh(destination, &locked, namespace, &BTreeMap::new()).await.and(pruned)
}

async fn sweep(locked: &LockedRepository) -> JobResult<PruneReport> {
    locked.call(|repository| repository.forget(&[]).and_then(|_| repository.prune())).await
}

/// Maintains all repositories, including those of deleted namespaces. Returns the next maintenance record. Its `damage`
/// and `contents` are outdated, because [`Destination::record_damage`] and [`Destination::record_contents`] own them.
pub async fn maintain(destination: &dyn Destination, spec: &DestinationSpec, mut record: CareRecord) -> CareRecord {
    let began = destination.now();
    let namespaces = match destination.namespaces().await {
        Ok(namespaces) => namespaces,
        Err(error) => return CareRecord { cared_at: Some(began), problem: error.message().to_owned(), ..record },
    };

    let mut due = None;
    if spec.verify == Some(true) {
        // Catch up on days when maintenance did not run.
        let passed = record.verified_at.map(|last| began.seconds - last.seconds).filter(|seconds| *seconds > 0);
        let count = (passed.unwrap_or(86_400) / PART_SECONDS + 1).min(PARTS.into()) as u16;
        record.next_part = record.next_part.wrapping_add(count as u8);
        record.verified_at = Some(began);
        due = Some(count);
    }

    for gone in record.damage.keys() {
        if !gone.is_empty() && !namespaces.contains(gone) {
            destination.record_damage(gone, None).await;
        }
    }

    report::record_missing_repositories(destination, &namespaces).await;
    let unread = std::mem::take(&mut record.unread_parts);
    record.used_bytes = 0;
    record.problem.clear();
    for namespace in namespaces.into_iter().chain([String::new()]) {
        let mut owed = due.map(|count| unread.get(&namespace).unwrap_or(&0).saturating_add(count).min(PARTS));
        match maintain_repository(destination, &namespace, record.next_part, &mut owed).await {
            Ok(used_bytes) => record.used_bytes += used_bytes,
            Err(error) => record.problem = format!("{}: {}", report::owner(&namespace), error.message()),
        }
        record.unread_parts.extend(owed.map(|count| (namespace, count)));
    }

    CareRecord { cared_at: Some(destination.now()), ..record }
}

/// Verifies the `owed` (overdue) parts before `end`, and then resets that count. Returns the repository's size.
async fn maintain_repository(
    destination: &dyn Destination,
    namespace: &str,
    end: u8,
    owed: &mut Option<u16>,
) -> JobResult<u64> {
    let locked = destination.lock(namespace, LOCK_TIMEOUT).await?;
    // Prune first, because verification needs space for its findings. Skip a repository without backups: its first one
    // may be half uploaded, or its snapshot directory may be unavailable.
    let pruned = match locked.call(Repository::backups).await?.is_empty() {
        true => locked.used_bytes().await,
        false => sweep(&locked).await.map(|pruned| pruned.used_bytes),
    };

    let check = match owed.map(|count| parts_before(end, count)) {
        Some(parts) => Some(locked.call(move |repository| repository.verify(&parts)).await?),
        None => locked.call(Repository::repair_index).await.map(|()| None)?,
    };

    *owed = None;
    report::refresh_verified(destination, &locked, namespace, check).await.and(pruned)
}
