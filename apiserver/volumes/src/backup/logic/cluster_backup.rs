//! Runs a cluster backup: all namespaces, the datastore and the cluster images (from `minictl image load`). A slow
//! namespace delays neither the others, nor the datastore, nor the next scheduled backup.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use minipod_backup::{Manifest, Repository};
use minipod_proto::Kind;
use tokio::task::JoinSet;

use super::{JobError, JobErrorKind, JobResult, UNLIMITED, attempt::BackupAttempt, images, namespace_backup, report};
use crate::decide::plan::{AttemptOutcome, next_time};

/// The next namespace starts when one finishes, or after this time, so that small namespaces do not all load the nodes
/// at once.
const HEAD_START: Duration = Duration::from_secs(15);
/// If namespaces are still running this long after the last one started, the datastore is saved without them.
const STORE_AFTER: Duration = Duration::from_secs(60);
/// While a slow namespace continues, the failed ones are retried after this time.
const RETRY_EVERY: Duration = Duration::from_secs(900);

struct ClusterBackup<'a> {
    attempt: &'a Arc<BackupAttempt>,
    /// How long the attempt waits for a namespace.
    timeout: Duration,
    running: JoinSet<(String, AttemptOutcome)>,
    parts: BTreeMap<String, AttemptOutcome>,
    /// The namespaces that failed with a transient error.
    to_retry: Vec<String>,
    /// The manifest currently in the cluster repository.
    stored: Option<Manifest>,
}

/// `earlier` is the manifest of an earlier attempt.
pub(super) async fn save(attempt: &Arc<BackupAttempt>, earlier: Option<Manifest>) -> AttemptOutcome {
    let (running, parts, to_retry) = Default::default();
    let mut cluster_backup =
        ClusterBackup { attempt, timeout: namespace_timeout(attempt), running, parts, to_retry, stored: earlier };
    for namespace in cluster_backup.namespaces() {
        cluster_backup
            .parts
            .insert(namespace.clone(), JobError::wait("its backup has not ended yet".to_owned()).into());
        cluster_backup.start(namespace);
        cluster_backup.next_part(&mut attempt.destination.timer(HEAD_START)).await;
    }

    cluster_backup.wait(STORE_AFTER).await;
    let mut remaining = cluster_backup.timeout.saturating_sub(STORE_AFTER);
    while !cluster_backup.running.is_empty() && !remaining.is_zero() {
        // Errors are reported by the final calls, after the loop.
        let _ = cluster_backup.save_store().await;
        let _ = cluster_backup.save_images().await;
        for namespace in std::mem::take(&mut cluster_backup.to_retry) {
            cluster_backup.start(namespace);
        }
        cluster_backup.wait(remaining.min(RETRY_EVERY)).await;
        remaining = remaining.saturating_sub(RETRY_EVERY);
    }

    // Unfinished namespaces continue in the background, so that a large PVC is eventually backed up.
    cluster_backup.running.detach_all();
    let failures = match cluster_backup.save_store().await {
        Ok(()) => cluster_backup.save_images().await.unwrap_or_else(|error| vec![error.context("the loaded images")]),
        Err(error) => vec![error.context("the cluster's datastore")],
    };
    // The backup is saved regardless, and the daily maintenance reports a repository that cannot be read.
    let _ = cluster_backup.record().await;

    let mut outcome = AttemptOutcome { manifest: cluster_backup.stored, failures, ..AttemptOutcome::default() };

    for (namespace, part) in cluster_backup.parts {
        let subject = format!("namespace {namespace}");
        outcome.failures.extend(part.failures.into_iter().map(|error| error.context(&subject)));
        outcome.tolerated.extend(part.tolerated.into_iter().map(|error| error.context(&subject)));
        outcome.too_slow.extend(part.too_slow);
        outcome.warnings.extend(part.warnings);
    }

    let unsaved_images = images::node_local_warnings(attempt.destination.view());
    outcome.warnings.extend(unsaved_images.into_iter().map(|warning| ("ImageNotBackedUp", warning)));
    outcome
}

/// A schedule waits for its namespaces until its next run, and at least as long as a backup may take.
fn namespace_timeout(attempt: &BackupAttempt) -> Duration {
    let now = attempt.destination.now();
    let Some(next) = next_time(&attempt.plan, now) else { return UNLIMITED };
    let overdue = attempt.plan.overdue_at().zip(attempt.plan.status.due_at);
    let allowed_seconds = overdue.map_or(0, |(overdue, due)| overdue.seconds - due.seconds);
    Duration::from_secs((next.seconds - now.seconds).max(allowed_seconds).unsigned_abs()).min(UNLIMITED)
}

impl ClusterBackup<'_> {
    /// A retry covers the same namespaces as the first attempt, whose datastore snapshot it keeps.
    fn namespaces(&self) -> Vec<String> {
        if let Some(stored) = &self.stored {
            let lacking = stored.missing.iter().filter_map(|key| key.strip_suffix('/'));
            return lacking.map(str::to_owned).chain(stored.namespaces.iter().cloned()).collect();
        }
        let all = self.attempt.destination.view().list(Kind::Namespace, "");
        all.iter().map(|object| object.key()).filter(|name| !self.attempt.plan.spec.excludes(name, "")).collect()
    }

    fn start(&mut self, namespace: String) {
        let attempt = Arc::clone(self.attempt);
        let timeout = self.timeout;
        self.running.spawn(async move {
            let exists = attempt.destination.view().get(Kind::Namespace, &namespace).is_some();
            let outcome =
                if exists { namespace_backup::save(&attempt, &namespace, timeout).await } else { Default::default() };
            (namespace, outcome)
        });
    }

    /// Waits up to `time` for all namespaces to finish.
    async fn wait(&mut self, time: Duration) {
        let mut deadline = self.attempt.destination.timer(time);
        while self.next_part(&mut deadline).await {}
    }

    /// Returns whether a namespace has finished before the deadline.
    async fn next_part(&mut self, deadline: &mut BoxFuture<'_, ()>) -> bool {
        let joined = tokio::select! {
            biased;
            joined = self.running.join_next() => joined,
            () = deadline => None,
        };
        let Some(Ok((namespace, outcome))) = joined else { return false };
        if outcome.too_slow.is_empty() && outcome.failures.iter().any(|error| error.kind == JobErrorKind::Wait) {
            self.to_retry.push(namespace.clone());
        }

        self.parts.insert(namespace, outcome);
        true
    }

    fn manifest(&self, lacking_images: images::MissingImages) -> Manifest {
        let mut cluster_backup = self.attempt.manifest("");
        for (namespace, outcome) in &self.parts {
            let Some(part) = &outcome.manifest else {
                let prefix = format!("{namespace}/");
                // A manifest always includes everything from the previous one.
                if let Some(stored) = self.stored.as_ref().filter(|stored| stored.namespaces.contains(namespace)) {
                    cluster_backup.namespaces.push(namespace.clone());
                    cluster_backup
                        .missing
                        .extend(stored.missing.iter().filter(|key| key.starts_with(&prefix)).cloned());
                    continue;
                }

                // A namespace that is deleted before the datastore is saved does not belong in the backup.
                if self.stored.is_none() && self.attempt.destination.view().get(Kind::Namespace, namespace).is_none() {
                    continue;
                }

                cluster_backup.is_partial = true;
                cluster_backup.missing.push(prefix);
                let reason =
                    outcome.failures.first().or(outcome.tolerated.first()).map_or("it is deleted", JobError::message);
                cluster_backup.left_out.push(format!("namespace {namespace}: {reason}"));
                continue;
            };

            cluster_backup.is_partial |= !outcome.failures.is_empty() && !part.missing.is_empty();
            cluster_backup.namespaces.push(namespace.clone());
            cluster_backup.missing.extend(part.missing.iter().map(|claim| format!("{namespace}/{claim}")));
            cluster_backup.left_out.extend(part.left_out.iter().cloned());
            cluster_backup.total_claims += part.claims.len() as u64;
            cluster_backup.total_bytes += part.claims.iter().map(|copy| copy.bytes).sum::<u64>();
        }

        cluster_backup.missing.extend(lacking_images.keys().cloned());
        cluster_backup.left_out.extend(lacking_images.values().cloned());
        cluster_backup.left_out.extend(images::node_local_warnings(self.attempt.destination.view()));
        cluster_backup.reasons = lacking_images;
        cluster_backup
    }

    /// Writes a manifest of the finished namespaces, unless nothing has changed. The first call also saves the
    /// datastore.
    async fn save_store(&mut self) -> JobResult<()> {
        let new = self.manifest(images::unsaved(self.attempt.destination.view(), self.stored.as_ref()));
        if let Some(old) = &self.stored
            && (&old.namespaces, &old.missing, old.is_partial) == (&new.namespaces, &new.missing, new.is_partial)
        {
            return Ok(());
        }

        let locked = self.attempt.destination.lock("", UNLIMITED).await?;
        locked.call(Repository::repair_index).await?;
        let written = match self.stored {
            Some(_) => locked.call(move |repository| repository.amend(&new)).await,
            None => self.attempt.environment.finish(&locked, new).await,
        };

        locked.free_space().await;
        self.stored = Some(written?);
        Ok(())
    }

    /// Records what the cluster's repository could restore now.
    async fn record(&self) -> JobResult<()> {
        if self.stored.is_none() {
            return Ok(());
        }

        let destination = &*self.attempt.destination;
        let locked = destination.lock("", UNLIMITED).await?;
        report::refresh(destination, &locked, "", &BTreeMap::new()).await
    }

    /// Adds the images to a stored backup that lacks some. Returns the retryable failures.
    async fn save_images(&mut self) -> JobResult<Vec<JobError>> {
        let destination = &self.attempt.destination;
        let stored = self.stored.as_ref();
        let lacking = images::unsaved(destination.view(), stored);
        if stored.is_none() || lacking.is_empty() {
            return Ok(Vec::new());
        }

        let locked = destination.lock("", UNLIMITED).await?;
        let saved = images::save(destination.view(), &self.attempt.environment, &locked).await?;
        if saved.lacking != lacking {
            let new = self.manifest(saved.lacking);
            let blobs = saved.blobs;
            let written = locked.call(move |repository| repository.amend_with_blobs(&new, blobs)).await;
            locked.free_space().await;
            self.stored = Some(written?);
            // This deletes the superseded manifest, which says that all images are missing. Any later deletion does so
            // too.
            let _ = locked.call(|repository| repository.forget(&[])).await;
        }

        Ok(saved.failures)
    }
}
