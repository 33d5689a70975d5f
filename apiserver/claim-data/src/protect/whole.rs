//! Saves all namespaces, the cluster's store and the loaded images. A slow namespace delays neither the others, nor the
//! store, nor the schedule's next backup.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use minipod_backup::{Manifest, Repository};
use minipod_proto::Kind;
use tokio::task::JoinSet;

use super::{Attempt, Setback, UNLIMITED, attempt::Making, images, part};
use crate::decide::plan::{AttemptOutcome, next_time};

/// The next namespace begins when one ends, or after this time. So small namespaces do not load the nodes all at once.
const HEAD_START: Duration = Duration::from_secs(15);
/// If namespaces take longer after the last one has begun, the store is saved without them.
const STORE_AFTER: Duration = Duration::from_secs(60);
/// While a slow namespace goes on, the failed ones are tried again after this time.
const RETRY_EVERY: Duration = Duration::from_secs(900);

struct Whole<'a> {
    making: &'a Arc<Making>,
    /// How long the attempt waits for a namespace.
    patience: Duration,
    running: JoinSet<(String, AttemptOutcome)>,
    parts: BTreeMap<String, AttemptOutcome>,
    /// The namespaces that have failed for a reason that may pass.
    to_retry: Vec<String>,
    /// The manifest that the cluster's repository has.
    stored: Option<Manifest>,
}

/// `earlier` is the manifest of an earlier attempt.
pub(super) async fn save(making: &Arc<Making>, earlier: Option<Manifest>) -> AttemptOutcome {
    let (running, parts, to_retry) = Default::default();
    let mut whole = Whole { making, patience: patience(making), running, parts, to_retry, stored: earlier };
    for namespace in whole.namespaces() {
        whole.parts.insert(namespace.clone(), Setback::Wait("its backup has not ended yet".to_owned()).into());
        whole.start(namespace);
        whole.next_part(&mut making.shelf.timer(HEAD_START)).await;
    }

    whole.wait(STORE_AFTER).await;
    let mut rest = whole.patience.saturating_sub(STORE_AFTER);
    while !whole.running.is_empty() && !rest.is_zero() {
        // The last call reports a failure.
        let _ = whole.save_store().await;
        let _ = whole.save_images().await;
        for namespace in std::mem::take(&mut whole.to_retry) {
            whole.start(namespace);
        }
        whole.wait(rest.min(RETRY_EVERY)).await;
        rest = rest.saturating_sub(RETRY_EVERY);
    }

    // A namespace that is still being saved goes on, so that a large claim gets its backup in the end.
    whole.running.detach_all();
    let failures = match whole.save_store().await {
        Ok(()) => whole.save_images().await.unwrap_or_else(|setback| vec![setback.about("the loaded images")]),
        Err(setback) => vec![setback.about("the cluster's store")],
    };
    let mut outcome = AttemptOutcome { manifest: whole.stored, failures, ..AttemptOutcome::default() };

    for (namespace, part) in whole.parts {
        let subject = format!("namespace {namespace}");
        outcome.failures.extend(part.failures.into_iter().map(|setback| setback.about(&subject)));
        outcome.tolerated.extend(part.tolerated.into_iter().map(|setback| setback.about(&subject)));
        outcome.too_slow.extend(part.too_slow);
        outcome.warnings.extend(part.warnings);
    }

    outcome
}

/// A schedule waits for its namespaces until its next time, and at least as long as a backup may take.
fn patience(making: &Making) -> Duration {
    let now = making.shelf.now();
    let Some(next) = next_time(&making.plan, now) else { return UNLIMITED };
    let overdue = making.plan.overdue_at().zip(making.plan.status.due_at);
    let allowed_seconds = overdue.map_or(0, |(overdue, due)| overdue.seconds - due.seconds);
    Duration::from_secs((next.seconds - now.seconds).max(allowed_seconds).unsigned_abs()).min(UNLIMITED)
}

impl Whole<'_> {
    /// A further attempt has the namespaces of the first one, whose store it keeps.
    fn namespaces(&self) -> Vec<String> {
        if let Some(stored) = &self.stored {
            let lacking = stored.missing.iter().filter_map(|key| key.strip_suffix('/'));
            return lacking.map(str::to_owned).chain(stored.namespaces.iter().cloned()).collect();
        }
        let all = self.making.shelf.view().list(Kind::Namespace, "");
        all.iter().map(|object| object.key()).filter(|name| !self.making.plan.spec.excludes(name, "")).collect()
    }

    fn start(&mut self, namespace: String) {
        let making = Arc::clone(self.making);
        let patience = self.patience;
        self.running.spawn(async move {
            let exists = making.shelf.view().get(Kind::Namespace, &namespace).is_some();
            let outcome = if exists { part::save(&making, &namespace, patience).await } else { Default::default() };
            (namespace, outcome)
        });
    }

    /// Waits until all namespaces have ended, but not for longer than this.
    async fn wait(&mut self, time: Duration) {
        let mut deadline = self.making.shelf.timer(time);
        while self.next_part(&mut deadline).await {}
    }

    /// Returns whether a namespace has ended before the deadline.
    async fn next_part(&mut self, deadline: &mut BoxFuture<'_, ()>) -> bool {
        let joined = tokio::select! {
            biased;
            joined = self.running.join_next() => joined,
            () = deadline => None,
        };
        let Some(Ok((namespace, outcome))) = joined else { return false };
        if outcome.too_slow.is_empty() && outcome.failures.iter().any(|setback| matches!(setback, Setback::Wait(_))) {
            self.to_retry.push(namespace.clone());
        }

        self.parts.insert(namespace, outcome);
        true
    }

    fn manifest(&self, lacking_images: images::LackingImages) -> Manifest {
        let mut whole = self.making.manifest("");
        for (namespace, outcome) in &self.parts {
            let Some(part) = &outcome.manifest else {
                let prefix = format!("{namespace}/");
                // A manifest never says less than the one before it.
                if let Some(stored) = self.stored.as_ref().filter(|stored| stored.namespaces.contains(namespace)) {
                    whole.namespaces.push(namespace.clone());
                    whole.missing.extend(stored.missing.iter().filter(|key| key.starts_with(&prefix)).cloned());
                    continue;
                }

                // A namespace that is gone before the store is saved does not belong into the backup.
                if self.stored.is_none() && self.making.shelf.view().get(Kind::Namespace, namespace).is_none() {
                    continue;
                }

                whole.is_partial = true;
                whole.missing.push(prefix);
                let reason =
                    outcome.failures.first().or(outcome.tolerated.first()).map_or("it is deleted", Setback::message);
                whole.left_out.push(format!("namespace {namespace}: {reason}"));
                continue;
            };

            whole.is_partial |= !outcome.failures.is_empty() && !part.missing.is_empty();
            whole.namespaces.push(namespace.clone());
            whole.missing.extend(part.missing.iter().map(|claim| format!("{namespace}/{claim}")));
            whole.left_out.extend(part.left_out.iter().cloned());
            whole.total_claims += part.claims.len() as u64;
            whole.total_bytes += part.claims.iter().map(|copy| copy.bytes).sum::<u64>();
        }

        whole.missing.extend(lacking_images.keys().cloned());
        whole.left_out.extend(lacking_images.values().cloned());
        whole.reasons = lacking_images;
        whole
    }

    /// Writes a manifest of the namespaces that have ended, unless it would say nothing new. The first has the store.
    async fn save_store(&mut self) -> Attempt<()> {
        let new = self.manifest(images::unsaved(self.making.shelf.view(), self.stored.as_ref()));
        if let Some(old) = &self.stored
            && (&old.namespaces, &old.missing, old.is_partial) == (&new.namespaces, &new.missing, new.is_partial)
        {
            return Ok(());
        }

        let locked = self.making.shelf.lock("", UNLIMITED).await?;
        locked.call(Repository::repair_index).await?;
        let written = match self.stored {
            Some(_) => locked.call(move |repository| repository.amend(&new)).await,
            None => self.making.origin.finish(&locked, new).await,
        };

        locked.make_room().await;
        self.stored = Some(written?);
        Ok(())
    }

    /// Adds the images to a stored backup that lacks some. Returns the failures that another attempt may get past.
    async fn save_images(&mut self) -> Attempt<Vec<Setback>> {
        let shelf = &self.making.shelf;
        let stored = self.stored.as_ref();
        let lacking = images::unsaved(shelf.view(), stored);
        if stored.is_none() || lacking.is_empty() {
            return Ok(Vec::new());
        }

        let locked = shelf.lock("", UNLIMITED).await?;
        let saved = images::save(shelf.view(), &self.making.origin, &locked).await?;
        if saved.lacking != lacking {
            let new = self.manifest(saved.lacking);
            let blobs = saved.blobs;
            let written = locked.call(move |repository| repository.amend_with_blobs(&new, blobs)).await;
            locked.make_room().await;
            self.stored = Some(written?);
            // This deletes the hidden manifest, which says that all images are missing. Any later deletion does so too.
            let _ = locked.call(|repository| repository.forget(&[])).await;
        }

        Ok(saved.failures)
    }
}
